"""Runs calls that may hang in the kernel, such as stat() on a dead mount, in a daemon thread.

No second thread is started while the first hangs, and neither the event loop nor process exit waits
for it. Until the call returns, only its thread may touch the data that it works on.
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
            threading.Thread(target=work, name=NAME, daemon=True).start()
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
            threading.Thread(target=work, name=NAME, daemon=True).start()


def _settle(future: "asyncio.Future[T]", settle: Callable[[], object]) -> None:
    if not future.done():  # it is done if the run was cancelled
        settle()
