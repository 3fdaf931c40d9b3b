"""Wrappers for system calls that Python lacks."""

import os

import pytest

from tests.support import readable
from watchdog.guardian.loop import Timer
from watchdog.system import libc
from watchdog.timing import clock
from watchdog.timing.instant import MS


def test_the_timer_fires_at_a_boottime_deadline_and_is_cleared() -> None:
    timer = Timer()
    timer.arm(clock.now().boot_ns + 5 * MS)
    assert readable(5, timer.fd)
    timer.clear()
    timer.clear()
    assert not readable(0, timer.fd)
    timer.arm(clock.now().boot_ns + 5 * MS)
    timer.arm(None)
    assert not readable(0.02, timer.fd)
    os.close(timer.fd)


def test_a_failure_raises_an_os_error_that_names_the_call() -> None:
    with pytest.raises(OSError, match="timerfd_settime"):
        libc.timerfd_settime(-1, 1)
