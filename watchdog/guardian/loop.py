"""The guardian's single-threaded event loop, with descriptor callbacks and timers.

The inputs that a callback produces are processed before the next callback runs. The loop blocks
only in poll(2), and its timers use CLOCK_BOOTTIME.

Blocking work (disk, user database, kernel) runs in a thread; see `BackgroundJobs`. The thread uses
the guardian's scheduling class, so that it is not preempted while holding the GIL.
"""

import _thread
import contextlib
import heapq
import os
import select
from collections.abc import Callable
from itertools import count
from typing import Final

from watchdog.guardian import scheduling
from watchdog.guardian.rules.policy import Due
from watchdog.system import libc
from watchdog.timing import clock
from watchdog.timing.instant import MS

WATCHED_MAX: Final = 256
CALLS_MAX: Final = 1024
TIMER_EARLY_NS: Final = 50 * MS
"""A timer that is already set to fire up to this much before a new deadline is left unchanged. That
saves a system call, and the loop sets the timer again when it wakes."""
CALL_LATE_NS: Final = MS
"""Margin by which a wake-up follows its deadline, so that the deadline has certainly passed."""

Callback = Callable[[], None]


class Timer:
    """A timerfd on CLOCK_BOOTTIME."""

    def __init__(self) -> None:
        self.fd = libc.timerfd_create()
        self._armed: int | None = None

    def arm(self, at_ns: int | None) -> None:
        """Set the timer to `at_ns`; None disarms it. It may fire up to 50 ms early."""
        armed = self._armed
        if at_ns is not None and armed is not None and 0 <= at_ns - armed < TIMER_EARLY_NS:
            return
        if at_ns != armed:
            libc.timerfd_settime(self.fd, 0 if at_ns is None else max(1, at_ns))
            self._armed = at_ns

    def clear(self) -> None:
        self._armed = None
        with contextlib.suppress(BlockingIOError):
            os.read(self.fd, 8)


class EventLoop:
    def __init__(self) -> None:
        self._poll = select.poll()
        self._callbacks: dict[int, Callback] = {}
        self._timer = Timer()
        self._calls: list[tuple[int, int, Callback]] = []
        self._order = count()
        self.watch(self._timer.fd, self._timer.clear)

    def watch(self, fd: int, callback: Callback, events: int = select.POLLIN) -> None:
        """Call `callback` when `fd` is ready, or has an error or hang-up."""
        assert len(self._callbacks) < WATCHED_MAX, "too many descriptors"
        self._callbacks[fd] = callback
        self._poll.register(fd, events)

    def forget(self, fd: int) -> None:
        if self._callbacks.pop(fd, None):
            self._poll.unregister(fd)

    def call_in(self, delay_ns: int, callback: Callback) -> None:
        """Call `callback` once after `delay_ns`. The call cannot be cancelled."""
        assert len(self._calls) < CALLS_MAX, "too many timers"
        at_ns = clock.boot_ns() + delay_ns
        heapq.heappush(self._calls, (at_ns, next(self._order), callback))

    def turn(self, deadline_ns: int | None, after_each: Callback) -> None:
        """Run one iteration: wait until `deadline_ns` at most, then run the ready callbacks.

        `after_each` runs first and after every callback, so an expired lease never waits behind
        other work.
        """
        first = self._calls[0][0] if self._calls else None
        instants = [at for at in (first, deadline_ns) if at is not None]
        self._timer.arm(min(instants) if instants else None)
        ready = [fd for fd, _ in self._poll.poll()]
        after_each()  # expired deadlines come first
        now = clock.boot_ns()
        while self._calls and self._calls[0][0] <= now:
            heapq.heappop(self._calls)[2]()
            after_each()
        for fd in ready:
            callback = self._callbacks.get(fd)  # an earlier callback may have closed it
            if callback:
                callback()
                after_each()


class WakeupTimer:
    """Calls a function shortly after the earliest deadline that `dues()` returns.

    Loop timers cannot be cancelled, so none is added if an earlier one is already pending.
    """

    def __init__(
        self, loop: EventLoop, dues: Callable[[], list[Due]], callback: Callable[[], None]
    ) -> None:
        self._loop = loop
        self._dues = dues
        self._callback = callback
        self._armed: list[int] = []

    def arm(self) -> None:
        """Schedule the next wake-up. Call whenever the deadlines may have changed."""
        now = clock.now()
        dues = self._dues()
        if not dues:
            return
        left = max(0, min(due.left_ns(now) for due in dues)) + CALL_LATE_NS
        at_ns = now.boot_ns + left
        if self._armed and min(self._armed) <= at_ns:
            return
        self._armed.append(at_ns)
        self._loop.call_in(left, lambda: self._fire(at_ns))

    def _fire(self, at_ns: int) -> None:
        self._armed.remove(at_ns)
        self._callback()
        self.arm()


# --- threads

STACK_SIZE: Final = 256 * 1024
NO_THREAD: Final = "the guardian cannot start a thread; see TasksMax of the service"


def start_thread(function: Callable[..., None], *arguments: object) -> None:
    """Run `function` in a new thread with a small stack. Raises RuntimeError.

    Nothing joins the thread, so one that hangs cannot keep the interpreter from exiting.
    """
    _thread.stack_size(STACK_SIZE)
    _thread.start_new_thread(function, arguments)


class BackgroundJobs:
    """Runs one blocking job at a time in a thread, and reports its result to the loop."""

    def __init__(self, loop: EventLoop, scheduling_class: str) -> None:
        self._class = scheduling_class
        self._done: Callable[[str], None] | None = None
        self._why = ""
        self._ended = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        loop.watch(self._ended, self._on_ended)

    @property
    def is_busy(self) -> bool:
        return self._done is not None

    def run(self, work: Callable[[], str], done: Callable[[str], None]) -> None:
        """Run `work` in a thread, then pass its result (an error message or "") to `done`."""
        assert self._done is None, "two background jobs"
        self._done, self._why = done, "a background job of the guardian has failed; see the log"
        try:
            start_thread(self._serve, work)
        except RuntimeError:
            self._why = NO_THREAD
            os.eventfd_write(self._ended, 1)

    def _serve(self, work: Callable[[], str]) -> None:
        try:
            scheduling.apply_to_self(self._class)
            self._why = work()
        finally:
            os.eventfd_write(self._ended, 1)

    def _on_ended(self) -> None:
        os.eventfd_read(self._ended)
        done, self._done = self._done, None
        assert done, "a job that was not started"
        done(self._why)
