"""Turns the outcomes of one probe into UP, DOWN or UNKNOWN. Pure.

A probe is DOWN after `fails` failures in a row (with `window`: after that many failures within the
window), and UP again after `rises` successes in a row. While a failure is not confirmed, the probe
runs again after one second at most, so a high `fails` costs about a second per repetition.
The first success after a start counts at once, because the probe was not DOWN before.
"""

from collections import deque
from enum import Enum
from typing import Final, NamedTuple

REPEAT_MS: Final = 1000
"""Milliseconds until an unconfirmed failure is checked again, if `every` is not shorter."""
DETAIL_MAX: Final = 200
"""Maximum length of the text of an outcome, in characters."""


class CheckVerdict(Enum):
    """State of a probe or of a check."""

    UP = "up"
    DOWN = "down"
    UNKNOWN = "unknown"
    DISARMED = "disarmed"
    """Only for checks: the check does not count on this node now."""


class Thresholds(NamedTuple):
    """How many outcomes it takes to change the verdict."""

    fails: int
    rises: int
    window_ms: int
    """0: failures must be in a row; otherwise failures within this time are added up."""
    start_delay_ms: int
    """Failures do not count for this time after a start, an arming or a restart action."""


class Detector:
    """The verdict of one probe, and the outcomes that led to it."""

    def __init__(self, patience: Thresholds, now_ms: int) -> None:
        self.patience = patience
        self.verdict = CheckVerdict.UNKNOWN
        self.detail = ""
        """Text of the latest outcome."""
        self.last_ms: int | None = None
        self.runs = 0
        self.failures = 0
        self._counts_from_ms = now_ms + patience.start_delay_ms
        self._failed_at_ms: deque[int] = deque()
        self._passed = 0
        self._is_next_final = False
        self._was_ok = True
        self._absent_until_ms: int | None = None

    def start_over(self, now_ms: int) -> None:
        """Go back to UNKNOWN, as after a start; `runs` and `failures` stay."""
        self.verdict = CheckVerdict.UNKNOWN
        self.last_ms = None
        self._counts_from_ms = now_ms + self.patience.start_delay_ms
        self._forget()
        self._was_ok = True
        self._absent_until_ms = None

    def reset(self) -> None:
        """Clear all counters.

        The next outcome alone sets the verdict, as `check reset` promises.
        """
        self.runs = self.failures = 0
        self._forget()
        self._counts_from_ms = 0
        self._is_next_final = True

    def change(self, patience: Thresholds) -> None:
        """Use other limits for the next outcomes."""
        self.patience = patience
        self._failed_at_ms.clear()
        self._passed = 0

    def stay_down(self, detail: str) -> None:
        """Begin as DOWN, in place of a probe that was DOWN. The first outcome sets the verdict."""
        self.verdict, self.detail, self._is_next_final = CheckVerdict.DOWN, detail, True

    def record(self, now_ms: int, *, ok: bool, detail: str) -> bool:
        """Record one outcome. True if the verdict changed."""
        before = self.verdict
        self.detail = detail[:DETAIL_MAX]
        self.last_ms = now_ms
        self._absent_until_ms = None
        self.runs += 1
        self._was_ok = ok
        if ok:
            self._passes()
        else:
            self.failures += 1
            self._fails(now_ms)
        return self.verdict is not before

    def record_missing(self, until_ms: int, detail: str) -> None:
        """Record that something is missing. It is a failure if that is still so at `until_ms`."""
        self._absent_until_ms = until_ms
        self.detail = detail[:DETAIL_MAX]

    def pending(self, now_ms: int) -> str:
        """Return the state that does not count yet, for example `failing, 4 of 100`; "" if none."""
        if self._absent_until_ms is not None:
            return f"failing, counts in {_seconds(self._absent_until_ms - now_ms)}"
        if self.last_ms is None:
            return ""
        if self.is_settled:
            return self._flaps(now_ms)
        if self._was_ok:
            return f"works again, {self._passed} of {self.patience.rises}"
        if now_ms < self._counts_from_ms:
            return f"failing, counts in {_seconds(self._counts_from_ms - now_ms)}"
        return f"failing, {len(self._failed_at_ms)} of {self.patience.fails}"

    def _flaps(self, now_ms: int) -> str:
        """Return a note about recent failures within the window, while the probe is UP."""
        since_ms = now_ms - self.patience.window_ms
        count = sum(at_ms >= since_ms for at_ms in self._failed_at_ms)
        if not count or not self.patience.window_ms or self.verdict is not CheckVerdict.UP:
            return ""
        return f"works, but failed {count} of {self.patience.fails} times lately"

    def has_failed(self, fails: int) -> bool:
        """True if the probe is not DOWN although it has failed `fails` times."""
        return self.verdict is not CheckVerdict.DOWN and len(self._failed_at_ms) >= fails

    @property
    def is_settled(self) -> bool:
        """True if the verdict agrees with the latest outcome."""
        if self.last_ms is None:
            return False
        return self.verdict is (CheckVerdict.UP if self._was_ok else CheckVerdict.DOWN)

    def pause_ms(self, every_ms: int) -> int:
        """Return the time from the start of this run to the start of the next one."""
        is_doubted = not self._was_ok and not self.is_settled
        return min(every_ms, REPEAT_MS) if is_doubted else every_ms

    def _passes(self) -> None:
        self._passed += 1
        if not self.patience.window_ms:
            self._failed_at_ms.clear()
        is_first = self.verdict is CheckVerdict.UNKNOWN
        if is_first or self._is_next_final or self._passed >= self.patience.rises:
            self._decide(CheckVerdict.UP)

    def _fails(self, now_ms: int) -> None:
        self._passed = 0
        if now_ms < self._counts_from_ms:
            return
        self._failed_at_ms.append(now_ms)
        if self.patience.window_ms:
            self._drop_before(now_ms - self.patience.window_ms)
        if self._is_next_final or len(self._failed_at_ms) >= self.patience.fails:
            self._decide(CheckVerdict.DOWN)

    def _drop_before(self, limit_ms: int) -> None:
        while self._failed_at_ms and self._failed_at_ms[0] < limit_ms:
            self._failed_at_ms.popleft()

    def _decide(self, verdict: CheckVerdict) -> None:
        if verdict is not self.verdict:
            self._forget()
        elif len(self._failed_at_ms) > self.patience.fails:
            self._failed_at_ms.popleft()
        self.verdict = verdict
        self._is_next_final = False

    def _forget(self) -> None:
        self._failed_at_ms.clear()
        self._passed = 0
        self._is_next_final = False


def _seconds(ms: int) -> str:
    return f"{max(0, ms) / 1000:.1f} s"
