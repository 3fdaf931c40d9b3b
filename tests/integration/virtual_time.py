"""A virtual clock for event loops with real sockets, threads and child processes.

Time passes while the test waits, not while it computes or is denied a CPU. A timer therefore fires
after the work that was possible before it, and on time, however busy the machine is.

When the loop has nothing to do, the speed of the clock depends on the threads and processes that
the test has started:

- There are none: `FAST`. The clock does not simply jump, because the kernel may still be
  delivering a packet.
- All of them sleep: real time, because their own timers are real.
- One runs, or waits for a CPU or a disk: `SLOW`. The clock does not stop, because a program that
  spins must still reach its timeout.

The loop, a timerfd that it sets, `time.monotonic` and `watchdog.timing.clock` agree. The wall clock
stays real, as do the other timers of the kernel, those of other processes, and the timeouts of
blocking calls in threads, except the wait for a reply in `ipc.client`.
"""

import asyncio
import os
import selectors
import threading
import time
from contextlib import suppress
from types import SimpleNamespace

from watchdog.system import libc
from watchdog.system.libc import timerfd_settime
from watchdog.timing import clock
from watchdog.timing.instant import SECOND

FAST = 20
SLOW = 1 / 20
POLL_S = 0.005
TURN_NS = 10_000
"""The cost of a turn of the loop, so that timers also fire in a loop that never waits."""
READ_SIZE = 2048
MANY_CHILDREN = "many children"
"""Stands for the hundreds of children whose pids fill `READ_SIZE`. They count as busy, because
examining them before every wait would cost more than the test."""


def read(path):
    with open(path, "rb", buffering=0) as file:  # noqa: PTH123 this runs before every wait
        return file.read(READ_SIZE)


def tasks_of(pid):
    """Yield the /proc directory of each thread of a process and of its descendants."""
    with suppress(OSError):  # it has exited, or the test has used up the descriptors
        for thread in os.listdir(f"/proc/{pid}/task"):  # noqa: PTH208
            yield (task := f"/proc/{pid}/task/{thread}")
            with suppress(OSError):
                if len(children := read(f"{task}/children")) == READ_SIZE:
                    yield MANY_CHILDREN
                    continue
                for child in children.split():
                    yield from tasks_of(int(child))


def is_busy(task):
    try:
        return task == MANY_CHILDREN or read(f"{task}/stat").rpartition(b") ")[2][:1] in b"RD"
    except OSError:
        return True  # it was running a moment ago


class VirtualClock:
    """The clock of one test. Between its event loops it runs in real time."""

    def __init__(self, patch):
        self._patch = patch
        self._unrelated = set(tasks_of(os.getpid()))
        self._offset_ns = 0
        self._now_ns = None
        self._is_alone = True
        self._loop = None
        self._timers = {}

    def new_event_loop(self):
        """Only a loop of the main thread drives the clock."""
        if threading.current_thread() is not threading.main_thread():
            return asyncio.SelectorEventLoop()
        self._now_ns = self.now_ns()
        self._patch.setattr(time, "monotonic", lambda: self.now_ns() / SECOND)
        if clock.time is time:
            self._patch.setattr(clock, "time", self._time_module())
            self._patch.setattr(libc, "timerfd_settime", self._set_timerfd)
        self._loop = asyncio.SelectorEventLoop(_Selector(self))
        return self._loop

    def now_ns(self):
        return self._now_ns or time.monotonic_ns() + self._offset_ns

    def advance(self, ns):
        self._now_ns += ns

    def release(self):
        """Continue in real time."""
        self._offset_ns, self._now_ns = self._now_ns - time.monotonic_ns(), None

    def speed(self):
        """It never returns to `FAST`: a child may have left a daemon that is not a descendant."""
        tasks = set(tasks_of(os.getpid())) - self._unrelated
        self._is_alone &= not tasks
        if self._is_alone:
            return FAST
        return SLOW if any(map(is_busy, tasks)) else 1

    def _set_timerfd(self, fd, at_ns):
        """The kernel would take `at_ns` for real time: the timer would be late, or always due."""

        def expire():
            with suppress(OSError):  # it has been closed
                timerfd_settime(fd, 1)

        if timer := self._timers.pop(fd, None):
            timer.cancel()
        if at_ns and asyncio._get_running_loop() is self._loop:
            timerfd_settime(fd, 0)
            self._timers[fd] = self._loop.call_later((at_ns - clock.boot_ns()) / SECOND, expire)
        else:
            timerfd_settime(fd, at_ns)

    def _time_module(self):
        ahead_ns = {
            kind: time.clock_gettime_ns(kind) - self._now_ns
            for kind in (time.CLOCK_BOOTTIME, time.CLOCK_MONOTONIC_RAW)
        }
        module = SimpleNamespace(**vars(time))
        module.clock_gettime_ns = lambda kind: self.now_ns() + ahead_ns[kind]
        module.clock_gettime = lambda kind: module.clock_gettime_ns(kind) / SECOND
        return module


class _Selector(selectors.EpollSelector):
    def __init__(self, virtual):
        super().__init__()
        self._clock = virtual

    def select(self, timeout=None):
        """Wait for at most `POLL_S` of real time. The loop calls again if no timer is due."""
        self._clock.advance(TURN_NS)
        if (events := super().select(0)) or timeout == 0:
            return events
        speed = self._clock.speed()
        real_s = POLL_S if timeout is None else min(POLL_S, timeout / speed)
        if not (events := super().select(real_s)):
            self._clock.advance(round(real_s * speed * SECOND))
        return events

    def close(self):
        super().close()
        self._clock.release()
