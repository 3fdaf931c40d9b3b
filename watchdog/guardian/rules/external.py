"""Decides when to claim an external address, and when to ask its provider where it is. No I/O.

An *external address* is a cloud IP or DNS name. Its *provider* is a program that routes it to this
node (`claim`), or tells where it points (`report`). Most providers accept no fencing token, so a
request of a former coordinator can take effect at any later time. The coordinator therefore never
stops verifying the address, and claims it whenever it is elsewhere. A failed call says nothing
about the address, and leaves `location` unchanged.

Nothing here affects the lease or the election. Times are CLOCK_BOOTTIME in nanoseconds.
"""

from collections import Counter
from typing import Final, NamedTuple

from watchdog.child.packets import ExternalState
from watchdog.providers.protocol import FAILURES, Action, Answer, State
from watchdog.timing.instant import SECOND

AGE_DIVISOR: Final = 5
"""The interval between provider calls is the time since the address last moved, divided by this
number. Calls can become rarer, because a former coordinator's delayed request becomes less likely
as time passes."""
VERIFY_GAP_MIN_NS: Final = 2 * SECOND
MISSING_GAP_MIN_NS: Final = SECOND // 2
MISSING_GAP_MAX_NS: Final = 5 * SECOND
"""The longest interval between calls while the address is elsewhere. It is multiplied by the number
of addresses, so that all of them together are polled only 720 times per hour during a lasting
fault."""
PENDING_MAX_NS: Final = 30 * SECOND
FAILURES_TOLERATED: Final = 1
LOSSES_TOLERATED: Final = 3
"""How often the address may move away before it counts as contested by another system. Delayed
requests of former coordinators can explain this many moves."""
CONTEST_DELAY_MAX_NS: Final = 300 * SECOND
CONTEST_SHOWN_NS: Final = 60 * SECOND
QUIET_NS: Final = 600 * SECOND


class Budget(NamedTuple):
    """The settings that determine the call rate. The whole cluster shares one API rate limit."""

    every_ns: int
    addresses: int
    standbys: int


class Reconciler:
    """Schedules the provider calls for one external address. Only one call runs at a time."""

    def __init__(self, budget: Budget, now_ns: int) -> None:
        self.epoch = 0
        """The epoch in which this node holds the lease; 0 on a standby."""
        self.location = State.UNKNOWN
        self._budget = budget
        self._detail = self._remedy = ""
        self._report_ns = self._suspended_ns = now_ns
        self._changed_ns = now_ns
        """When the epoch began, or the address last arrived or left."""
        self._needs_claim = False
        self._claim_ns = now_ns
        """The earliest time of the next claim."""
        self._claims = self._losses = 0
        self._is_contested = False
        self._pending_since_ns: int | None = None
        # By action, because a token may permit reports but no claims.
        self._failure_counts = Counter[Action]()
        self._failures: dict[Action, Answer] = {}

    @property
    def due_ns(self) -> int:
        wanted_ns = min(self._report_ns, self._claim_ns) if self._needs_claim else self._report_ns
        return max(wanted_ns, self._suspended_ns)

    def action(self, now_ns: int) -> Action | None:
        """Return the call to start now, if one is due."""
        if now_ns < self.due_ns:
            return None
        return "claim" if self._needs_claim and now_ns >= self._claim_ns else "report"

    def state(self, key: str) -> ExternalState:
        failure = self._failures.get("claim") or self._failures.get("report")
        texts = failure[:3] if failure else ("", self._detail, self._remedy)
        return ExternalState(key, self.epoch, self.location, self._is_contested, *texts)

    def set_epoch(self, epoch: int, now_ns: int) -> None:
        """Record that this node has become coordinator in `epoch`, or a standby if `epoch` is 0.

        The caller must discard the result of any provider call that is still running.
        """
        self.epoch, self._changed_ns, self._claim_ns = epoch, now_ns, now_ns
        # Claim even if the address seems to be here, so that the provider can store the epoch.
        self._needs_claim = epoch != 0
        self._claims = self._losses = 0
        self._is_contested, self._pending_since_ns, self._detail = False, None, ""
        if epoch:
            self.location = State.UNKNOWN
        is_verified = self.location is not State.UNKNOWN and not self._failure_counts
        self._report_ns = now_ns + (self._gap_ns(now_ns) if is_verified else 0)

    def reloaded(self, budget: Budget, now_ns: int) -> None:
        """Call the provider right after a reload, which may have corrected its settings."""
        self._budget, self._report_ns, self._claim_ns = budget, now_ns, now_ns

    @property
    def suspended_until_ns(self) -> int:
        return self._suspended_ns

    def suspend(self, until_ns: int) -> None:
        """Make no call before `until_ns`, because of the provider's rate limit.

        This also holds after an election, since the provider would only reject the claim.
        """
        self._suspended_ns = max(self._suspended_ns, until_ns)

    def answered(self, action: Action, answer: Answer, now_ns: int) -> None:
        self.suspend(now_ns + answer.retry_after_s * SECOND)
        self._count_failure(action, answer)
        if answer.state not in FAILURES:
            self._locate(answer, now_ns)
        gap_ns = self._gap_ns(now_ns)
        if action == "claim":
            self._claims += 1
            # At least two gaps, so that a report shows whether a failed claim has taken effect.
            delay_ns = _backoff_ns(self._claims, 2 * self._missing_gap_max_ns)
            self._claim_ns = now_ns + max(delay_ns, 2 * gap_ns)
        elif answer.state in FAILURES and not self._is_missing:
            gap_ns = _backoff_ns(self._failure_counts[action] - 1, gap_ns)
        self._report_ns = now_ns + gap_ns

    @property
    def _is_missing(self) -> bool:
        return self.epoch != 0 and self.location is not State.HERE

    @property
    def _missing_gap_max_ns(self) -> int:
        return MISSING_GAP_MAX_NS * self._budget.addresses

    def _gap_ns(self, now_ns: int) -> int:
        every_ns, by_age_ns = self._budget.every_ns, (now_ns - self._changed_ns) // AGE_DIVISOR
        if not self.epoch:
            return every_ns * max(1, self._budget.standbys)
        if self._is_missing or self._pending_since_ns is not None:
            return min(max(by_age_ns, MISSING_GAP_MIN_NS), self._missing_gap_max_ns)
        return min(max(by_age_ns, VERIFY_GAP_MIN_NS), every_ns)

    def _count_failure(self, action: Action, answer: Answer) -> None:
        if answer.state in FAILURES:
            self._failure_counts[action] += 1
            is_lasting = answer.state is State.MISCONFIGURED or answer.retry_after_s > 0
            if is_lasting or self._failure_counts[action] > FAILURES_TOLERATED:
                self._failures[action] = answer
        elif action == "claim" or answer.state is State.HERE or not self.epoch:
            self._failure_counts.clear()
            self._failures.clear()
        else:
            del self._failure_counts[action]
            self._failures.pop(action, None)

    def _locate(self, answer: Answer, now_ns: int) -> None:
        state, self._detail, self._remedy = answer.state, answer.detail, answer.remedy
        if not self.epoch:
            self.location = state
            return
        since_ns = now_ns if self._pending_since_ns is None else self._pending_since_ns
        is_stuck = state is State.PENDING and now_ns - since_ns >= PENDING_MAX_NS
        if is_stuck:
            state, self._detail = State.ELSEWHERE, "the provider does not complete the move"
        self._pending_since_ns = since_ns if state is State.PENDING else None
        self._needs_claim = state is State.ELSEWHERE
        if self.location is not State.HERE:
            self.location = state
            if state is State.HERE:
                self._changed_ns = now_ns
        elif state is State.ELSEWHERE:
            self._lose(now_ns)
        elif now_ns - self._changed_ns >= CONTEST_SHOWN_NS + 2 * self._contest_delay_ns:
            self._is_contested = False

    def _lose(self, now_ns: int) -> None:
        self._losses = 1 if now_ns - self._changed_ns >= QUIET_NS else self._losses + 1
        self._is_contested = self._losses > LOSSES_TOLERATED
        self.location, self._changed_ns, self._claims = State.ELSEWHERE, now_ns, 0
        self._claim_ns = now_ns + self._contest_delay_ns

    @property
    def _contest_delay_ns(self) -> int:
        excess = self._losses - LOSSES_TOLERATED
        return _backoff_ns(excess, CONTEST_DELAY_MAX_NS) if excess > 0 else 0


def _backoff_ns(doublings: int, most_ns: int) -> int:
    return min(SECOND << min(doublings, 20), most_ns)
