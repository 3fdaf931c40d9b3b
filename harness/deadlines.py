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

from watchdog.cli.demo.lab import TooLateError, backoff_s

TIMEOUTS: Final = (TooLateError, TimeoutError, subprocess.TimeoutExpired)
MISSED_BY_DAEMON: Final = re.compile(
    r"event=(lease_lost|extend_refused|escalate_refused|node_stalled|guardian_stalled)\b"
    r"|lease_ended|gate_shut|timed out|no answer (with)?in"
)
STALL_MS: Final = 500
"""A stall that endangers a lease, after which a test may wait in vain."""
SHORT_STALL_MS: Final = 200
"""A stall that can spoil a measurement. It cannot explain a hang."""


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


def until(what: str, condition: Callable[[], Any], seconds: float = 15.0) -> Any:
    """Poll until `condition` returns a true value, and return it."""
    began = time.monotonic()
    while not (found := condition()):
        waited_s = time.monotonic() - began
        expect_no_timeout(waited_s < seconds, f"did not happen within {seconds} s: {what}")
        time.sleep(backoff_s(waited_s))
    return found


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
