"""Ctrl-C handling: the signal handler only sets a flag, and the demo stops at a safe point.

An exception raised by the handler could strike between creating a namespace and recording it for
clean-up. Instead, every wait in the demo polls the flag many times per second.
"""

import signal
import time
from collections.abc import Callable, Sequence
from types import FrameType
from typing import Final

SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
POLL_S: Final = 0.02
BACKOFF: Final = 0.05
"""With backoff, the pause between two polls is this fraction of the time already waited."""
POLL_MAX_S: Final = 0.1


def backoff_s(waited_s: float) -> float:
    """Return the pause before the next poll, so that a long wait takes little CPU time."""
    return min(max(POLL_S, waited_s * BACKOFF), POLL_MAX_S)


class InterruptedDemoError(Exception):
    """The user interrupted the demo with a signal."""


class TooLateError(Exception):
    """A wait in the demo timed out."""


class Interrupt:
    """Catches termination signals until `release`; `requested` is True once one has arrived."""

    def __init__(
        self, signals: Sequence[signal.Signals] = SIGNALS, *, has_backoff: bool = False
    ) -> None:
        self.requested = False
        self._has_backoff = has_backoff
        self._previous = {number: signal.signal(number, self._on_signal) for number in signals}

    def _on_signal(self, _number: int, _frame: FrameType | None) -> None:
        self.requested = True

    def release(self) -> None:
        for number, handler in self._previous.items():
            signal.signal(number, handler)

    def check(self) -> None:
        if self.requested:
            raise InterruptedDemoError

    def pause(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while (left := deadline - time.monotonic()) > 0:
            self.check()
            time.sleep(min(left, POLL_S))
        self.check()

    def wait(self, what: str, is_so: Callable[[], bool], seconds: float) -> None:
        """Wait until `is_so()` is true. Raises TooLateError, mentioning `what`, after `seconds`."""
        began = time.monotonic()
        while not is_so():
            waited_s = time.monotonic() - began
            if waited_s > seconds:
                raise TooLateError(f"waited {seconds:g} s, but not yet: {what}")
            self.pause(backoff_s(waited_s) if self._has_backoff else POLL_S)
