"""Runs calls that may hang in the kernel, such as a look at a file, in a daemon thread.

Rule: there is never a second thread while the first hangs. Neither the loop nor the end of the
process waits for it. Until the call has ended, only its thread may use the data that it works on.
"""

import asyncio
import contextlib
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Final, Generic, TypeVar

T = TypeVar("T")
NAME: Final = "probe"


class HangingError(Exception):
    """The previous call has not returned yet; the text says for how long."""


class ThreadRunner(Generic[T]):
    """Runs functions in a thread, one at a time."""

    def __init__(self, doing: str) -> None:
        self._doing = doing
        self._since: float | None = None
        self._ended = threading.Event()
        self._ended.set()

    async def call(self, function: Callable[[], T]) -> T:
        """Return the result of `function`, or raise its OSError or ValueError."""
        if not self._ended.is_set():
            hanging = time.monotonic() - (self._since or 0)
            raise HangingError(f"{self._doing} has been hanging for {hanging:.0f} s")
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()
        self._since = time.monotonic()
        self._ended.clear()

        def work() -> None:
            # For any other exception, which the thread prints.
            settle: Callable[[], object] = future.cancel
            try:
                settle = partial(future.set_result, function())
            except (OSError, ValueError) as error:
                settle = partial(future.set_exception, error)
            finally:
                self._ended.set()
                with contextlib.suppress(RuntimeError):  # the loop has been closed
                    loop.call_soon_threadsafe(_settle, future, settle)

        try:
            threading.Thread(target=work, name=NAME, daemon=True).start()
        except RuntimeError as error:
            self._ended.set()
            raise OSError(f"no thread for {self._doing}: {error}") from None
        return await future

    def afterwards(self, function: Callable[[], None]) -> None:
        """Call `function` after the running call has ended, without waiting for it."""

        def work() -> None:
            self._ended.wait()
            function()

        with contextlib.suppress(RuntimeError):  # no thread can start: the process is ending
            threading.Thread(target=work, name=NAME, daemon=True).start()


def _settle(future: "asyncio.Future[T]", settle: Callable[[], object]) -> None:
    if not future.done():  # it is done if the run was cancelled
        settle()
