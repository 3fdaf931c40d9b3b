"""The guardian's event loop: calls functions when a descriptor is ready or a time has come.

It does one thing at a time. After each call, the inputs that it has produced are processed before
the next call. It waits only in poll, and timers follow CLOCK_BOOTTIME. `WakeupTimer` is for things
that are due again and again.
"""

import contextlib
import heapq
import os
import select
from collections.abc import Callable
from itertools import count
from typing import Final

from watchdog.guardian.rules.due import Due
from watchdog.system import libc
from watchdog.timing import clock
from watchdog.timing.instant import MS

WATCHED_MAX: Final = 256
CALLS_MAX: Final = 1024
TIMER_EARLY_NS: Final = 50 * MS
"""The timer may fire this much early: a new time within this range needs no system call."""
CALL_LATE_NS: Final = MS
"""`WakeupTimer` calls this much later than due. That is still in time."""

Callback = Callable[[], None]


class Timer:
    """A descriptor that becomes readable at a time of CLOCK_BOOTTIME."""

    def __init__(self) -> None:
        self.fd = libc.timerfd_create()
        self._armed: int | None = None

    def arm(self, at_ns: int | None) -> None:
        """Fire at `at_ns`, or up to 50 ms earlier; None: never. A past time fires at once.

        The deadline moves on a little at each look. The loop reads the clock after each wake-up, so
        such a small change is not worth a system call.
        """
        armed = self._armed
        if at_ns is not None and armed is not None and 0 <= at_ns - armed < TIMER_EARLY_NS:
            return
        if at_ns != armed:
            libc.timerfd_settime(self.fd, 0 if at_ns is None else max(1, at_ns))
            self._armed = at_ns

    def clear(self) -> None:
        """Call this after it has fired."""
        self._armed = None
        with contextlib.suppress(BlockingIOError):
            os.read(self.fd, 8)


class EventLoop:
    """poll(2) over all descriptors, with one timer for all times."""

    def __init__(self) -> None:
        self._poll = select.poll()
        self._callbacks: dict[int, Callback] = {}
        self._timer = Timer()
        self._calls: list[tuple[int, int, Callback]] = []
        self._order = count()
        self.watch(self._timer.fd, self._timer.clear)

    def watch(self, fd: int, callback: Callback, events: int = select.POLLIN) -> None:
        """Call `callback` when `fd` is ready, also on an error or a hang-up."""
        assert len(self._callbacks) < WATCHED_MAX, "too many descriptors"
        self._callbacks[fd] = callback
        self._poll.register(fd, events)

    def forget(self, fd: int) -> None:
        """Stop watching `fd`."""
        if self._callbacks.pop(fd, None):
            self._poll.unregister(fd)

    def call_in(self, delay_ns: int, callback: Callback) -> None:
        """Call `callback` once, in `delay_ns`."""
        assert len(self._calls) < CALLS_MAX, "too many timers"
        at_ns = clock.now().boot_ns + delay_ns
        heapq.heappush(self._calls, (at_ns, next(self._order), callback))

    def turn(self, deadline_ns: int | None, after_each: Callback) -> None:
        """Wait for a descriptor or a time, at most until `deadline_ns`. Call what is ready."""
        first = self._calls[0][0] if self._calls else None
        instants = [at for at in (first, deadline_ns) if at is not None]
        self._timer.arm(min(instants) if instants else None)
        ready = [fd for fd, _ in self._poll.poll()]
        after_each()  # deadlines that have passed come first
        now = clock.now().boot_ns
        while self._calls and self._calls[0][0] <= now:
            heapq.heappop(self._calls)[2]()
            after_each()
        for fd in ready:
            callback = self._callbacks.get(fd)  # an earlier callback may have closed it
            if callback:
                callback()
                after_each()


class WakeupTimer:
    """Calls `look` when the earliest of `dues()` has come, or a little later.

    The loop cannot cancel a call. So no call is added if an earlier one will come in time.
    """

    def __init__(
        self, loop: EventLoop, dues: Callable[[], list[Due]], look: Callable[[], None]
    ) -> None:
        self._loop = loop
        self._dues = dues
        self._look = look
        self._armed: list[int] = []

    def arm(self) -> None:
        """Read `dues()` again. Call this whenever they may have changed."""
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
        self._look()
        self.arm()
