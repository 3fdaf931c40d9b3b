"""Keeps hung system calls and slow regular expressions from blocking the event loop.

`ThreadRunner` runs calls that may hang in the kernel, such as stat() on a dead mount, in a daemon
thread. No second thread is started while the first hangs, and neither the event loop nor process
exit waits for it. Until the call returns, only its thread may touch the data that it works on.

`BoundedPattern` limits the CPU time of user-supplied regular expressions. Some patterns backtrack
almost indefinitely, which would block the event loop. A timer signal therefore aborts a search
after 50 ms of CPU time, by raising an exception in the signal handler. A wall-clock limit would
fail checks on a busy machine. Python runs signal handlers only in the main thread, where the event
loop runs, so searches in other threads have no limit.
"""

import asyncio
import contextlib
import re
import signal
import threading
import time
from collections.abc import Callable, Iterable
from functools import partial
from types import FrameType
from typing import Final, Generic, TypeVar

T = TypeVar("T")
THREAD_NAME: Final = "probe"


class HangingError(Exception):
    """The previous call in the probe's thread has not returned; the message says for how long."""


class ThreadRunner(Generic[T]):
    """Runs blocking functions in a daemon thread, one at a time."""

    def __init__(self, doing: str) -> None:
        self._doing = doing
        self._since: float | None = None
        self._idle = threading.Event()
        self._idle.set()

    async def call(self, function: Callable[[], T]) -> T:
        """Run `function` in a thread and return its result, or raise its OSError or ValueError.

        Raises HangingError if the previous call has not returned yet.
        """
        if not self._idle.is_set():
            hanging = time.monotonic() - (self._since or 0)
            raise HangingError(f"{self._doing} has been hanging for {hanging:.0f} s")
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()
        self._since = time.monotonic()
        self._idle.clear()

        def work() -> None:
            # The default covers any other exception, which the thread prints.
            settle: Callable[[], object] = future.cancel
            try:
                settle = partial(future.set_result, function())
            except (OSError, ValueError) as error:
                settle = partial(future.set_exception, error)
            finally:
                self._idle.set()
                with contextlib.suppress(RuntimeError):  # the loop has been closed
                    loop.call_soon_threadsafe(_settle, future, settle)

        try:
            threading.Thread(target=work, name=THREAD_NAME, daemon=True).start()
        except RuntimeError as error:
            self._idle.set()
            raise OSError(f"no thread for {self._doing}: {error}") from None
        return await future

    def afterwards(self, function: Callable[[], None]) -> None:
        """Call `function` in the background once the running call has returned."""

        def work() -> None:
            self._idle.wait()
            function()

        with contextlib.suppress(RuntimeError):  # no thread can start: the process is exiting
            threading.Thread(target=work, name=THREAD_NAME, daemon=True).start()


def _settle(future: "asyncio.Future[T]", settle: Callable[[], object]) -> None:
    if not future.done():  # it is done if the run was cancelled
        settle()


SEARCH_BUDGET_MS: Final = 50
TOO_SLOW: Final = f"the pattern takes longer than {SEARCH_BUDGET_MS} ms of CPU: make it simpler"
_LEADING_WILDCARD: Final = re.compile(r"(?P<before>\A(\(\?[a-z]+\))?|\|)\.\*(?!\+)\??")
"""`.*` or `.*?` at the start of a pattern, after its flags, or after `|`."""


class TooSlowError(Exception):
    """A regular expression search exceeded its CPU time limit."""


class BoundedPattern:
    def __init__(self, text: str) -> None:
        self.text = text
        try:
            re.compile(text)  # errors refer to the pattern as it was written
            self._compiled = re.compile(_without_leading_wildcards(text), re.MULTILINE)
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


def _without_leading_wildcards(pattern: str) -> str:
    """Remove `.*` from the start of each top-level alternative.

    It cannot change whether a search matches, but takes time quadratic in the line length.
    """

    def shorten(found: re.Match[str]) -> str:
        try:
            re.compile(pattern[: found.start()])
        except re.error:  # the `|` is escaped, or inside a group or a set
            return found[0]
        return found["before"]

    return _LEADING_WILDCARD.sub(shorten, pattern)


class _CpuTimer:
    """A context manager that raises TooSlowError in the main thread after 50 ms of CPU time."""

    def __init__(self) -> None:
        self._armed = False

    def __enter__(self) -> None:
        self._previous = signal.signal(signal.SIGVTALRM, self._on_alarm)
        self._armed = True
        signal.setitimer(signal.ITIMER_VIRTUAL, SEARCH_BUDGET_MS / 1000)

    def __exit__(self, *_: object) -> None:
        self._armed = False  # a signal that arrives after this line is ignored
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, self._previous)

    def _on_alarm(self, _number: int, _frame: FrameType | None) -> None:
        if self._armed:
            raise TooSlowError
