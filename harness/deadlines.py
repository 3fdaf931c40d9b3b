"""Missed deadlines: the only failures that a stalled machine can cause.

A test misses a deadline by raising TooLateError, or through a timeout of the standard library. A
daemon can miss one too: it cannot renew a lease while the machine is stalled, so the VIP rightly
moves under a test that expects it to stay. tests/system/failures.py decides which are retried.
"""

import re
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from watchdog.cli.demo.lab import Interrupt, TooLateError, backoff_s

TIMEOUTS: Final = (TooLateError, TimeoutError, subprocess.TimeoutExpired)
MISSED_BY_DAEMON: Final = re.compile(
    r"event=(lease_lost|extend_refused|escalate_refused|node_stalled|guardian_stalled)\b"
    r"|lease_ended|gate_shut|timed out|no answer (with)?in"
)
STALL_MS: Final = 500
"""A stall that endangers a lease, after which a test may wait in vain."""
SHORT_STALL_MS: Final = 200
"""A stall that can spoil a measurement. It cannot explain a hang."""
PAUSE_MAX_S: Final = 0.5


class TooSlowError(TooLateError):
    """Something did happen, but it was measured to be outside of its bound."""

    def __init__(self, message: str, margin_ms: int = SHORT_STALL_MS) -> None:
        super().__init__(message)
        self.margin_ms = margin_ms


def expect_in_time(
    is_in_time: object,
    message: object = "a time limit was exceeded",
    margin_ms: int = SHORT_STALL_MS,
) -> None:
    """Use this instead of `assert` for a measurement that depends on the speed of the machine.

    `margin_ms` is the delay that the bound tolerates. A shorter stall does not excuse a failure.
    """
    __tracebackhide__ = True
    if not is_in_time:
        raise TooSlowError(str(message), margin_ms)


def expect_no_timeout(is_in_time: object, message: object) -> None:
    """Use this to give up a wait for something that may never happen."""
    __tracebackhide__ = True
    if not is_in_time:
        raise TooLateError(str(message))


def pause_s(waited_s: float, poll_s: float) -> float:
    """Return the pause after a poll that took `poll_s`.

    A status request or a query takes CPU time from the cluster that the test is waiting for. Such
    polls get about a tenth of the time, unless that would prolong the wait by more than a tenth.
    """
    return max(backoff_s(waited_s), min(10 * poll_s, waited_s / 10, PAUSE_MAX_S))


def until(
    what: str,
    condition: Callable[[], Any],
    seconds: float = 15.0,
    sleep: Callable[[float], None] | None = None,
) -> Any:
    """Poll until `condition` returns a true value, and return it."""
    began = polled = time.monotonic()
    while not (found := condition()):
        now = time.monotonic()
        left_s = began + seconds - now
        expect_no_timeout(left_s > 0, f"waited {seconds:g} s, but not yet: {what}")
        (sleep or time.sleep)(min(pause_s(now - began, now - polled), left_s))
        polled = time.monotonic()
    return found


class PacedInterrupt(Interrupt):
    """Makes the waits of a demo cluster poll as `until` does."""

    def wait(self, what: str, is_so: Callable[[], bool], seconds: float) -> None:
        until(what, is_so, seconds, self.pause)


def is_timeout(failure: BaseException | None) -> bool:
    """True for a missed deadline, also one that was wrapped with `raise ... from`."""
    if isinstance(failure, BaseExceptionGroup):
        return all(map(is_timeout, failure.exceptions))
    return failure is not None and (isinstance(failure, TIMEOUTS) or is_timeout(failure.__cause__))


class DaemonLogs:
    """Finds the deadlines that daemons report as missed during the current test."""

    def __init__(self) -> None:
        self._offsets: dict[Path, int] = {}
        self._missed = ""

    @contextmanager
    def following(self, files: Iterable[Path]) -> Iterator[None]:
        """Follow these logs. They are read once more on exit, so they may be deleted afterwards."""
        added = dict.fromkeys(files, 0)
        self._offsets |= added
        try:
            yield
        finally:
            self.missed_deadline()
            for file in added:
                self._offsets.pop(file, None)

    def begin_test(self) -> None:
        """Ignore what a shared cluster has logged so far."""
        self.missed_deadline()
        self._missed = ""

    def missed_deadline(self) -> str:
        """The first line that reports one, or ""."""
        for file, offset in self._offsets.items():
            with suppress(FileNotFoundError), file.open("rb") as log:
                log.seek(offset)
                lines = log.read().decode(errors="replace").splitlines()
                self._offsets[file] = log.tell()
                self._missed = self._missed or next(filter(MISSED_BY_DAEMON.search, lines), "")
        return self._missed


daemon_logs: Final = DaemonLogs()
