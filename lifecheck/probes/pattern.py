"""User-supplied regular expressions, with a CPU time limit on each search.

Some patterns backtrack almost indefinitely, which would block the event loop. A timer signal
therefore aborts a search after 50 ms of CPU time, by raising an exception in the signal handler. A
wall-clock limit would fail checks on a busy machine. Python runs signal handlers only in the main
thread, where the event loop runs, so searches in other threads have no limit.
"""

import re
import signal
import threading
from collections.abc import Iterable
from types import FrameType
from typing import Final

BUDGET_MS: Final = 50
TOO_SLOW: Final = f"the pattern takes longer than {BUDGET_MS} ms of CPU: make it simpler"


class TooSlowError(Exception):
    """A regular expression search exceeded its CPU time limit."""


class BoundedPattern:
    def __init__(self, text: str) -> None:
        self.text = text
        try:
            self._compiled = re.compile(text, re.MULTILINE)
        except (re.error, RecursionError, OverflowError) as error:
            raise ValueError(f"pattern {text!r}: {error}") from None

    def search(self, text: str) -> str | None:
        """Return `text` if it matches, else None. Raises TooSlowError after 50 ms of CPU time."""
        return self.first_of((text,))

    def first_of(self, texts: Iterable[str]) -> str | None:
        """Return the first matching text or None. Raises TooSlowError after 50 ms of CPU time."""
        if threading.current_thread() is not threading.main_thread():
            return self._first_match(texts)
        with _CpuTimer():
            return self._first_match(texts)

    def _first_match(self, texts: Iterable[str]) -> str | None:
        return next((text for text in texts if self._compiled.search(text)), None)


class _CpuTimer:
    """A context manager that raises TooSlowError in the main thread after 50 ms of CPU time."""

    def __init__(self) -> None:
        self._armed = False

    def __enter__(self) -> None:
        self._previous = signal.signal(signal.SIGVTALRM, self._on_alarm)
        self._armed = True
        signal.setitimer(signal.ITIMER_VIRTUAL, BUDGET_MS / 1000)

    def __exit__(self, *_: object) -> None:
        self._armed = False  # a signal that arrives after this line is ignored
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, self._previous)

    def _on_alarm(self, _number: int, _frame: FrameType | None) -> None:
        if self._armed:
            raise TooSlowError
