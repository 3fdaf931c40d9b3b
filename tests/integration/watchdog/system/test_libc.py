"""Wrappers for system calls that Python lacks."""

import errno
import fcntl
import os
import signal
import subprocess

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


def test_a_pidfd_signals_its_process_and_reports_the_exit() -> None:
    with subprocess.Popen(["sleep", "60"]) as child:
        pidfd = libc.pidfd_open(child.pid)
        assert not os.get_inheritable(pidfd)
        libc.pidfd_send_signal(pidfd, signal.SIGKILL)
        assert readable(5, pidfd)
        ended = os.waitid(libc.P_PIDFD, pidfd, os.WEXITED | os.WNOWAIT)
        assert (ended.si_pid, ended.si_status) == (child.pid, signal.SIGKILL)
    with pytest.raises(ProcessLookupError):
        libc.pidfd_send_signal(pidfd, 0)
    with pytest.raises(ProcessLookupError):
        libc.pidfd_open(child.pid)
    os.close(pidfd)


@pytest.mark.parametrize("excess", [2**32, 2**64, -(2**32)])
def test_a_pid_that_is_out_of_range_opens_no_other_process(excess) -> None:
    with pytest.raises(OverflowError):
        libc.pidfd_open(os.getpid() + excess)


@pytest.mark.parametrize(
    ("seal", "change"),
    [
        (libc.F_SEAL_WRITE, lambda fd: os.pwrite(fd, b"x", 0)),
        (libc.F_SEAL_GROW, lambda fd: os.ftruncate(fd, 9)),
        (libc.F_SEAL_SHRINK, lambda fd: os.ftruncate(fd, 1)),
        (libc.F_SEAL_SEAL, lambda fd: fcntl.fcntl(fd, libc.F_ADD_SEALS, libc.F_SEAL_GROW)),
    ],
    ids=["write", "grow", "shrink", "seal"],
)
def test_each_seal_of_a_memfd_forbids_its_change(seal, change) -> None:
    with os.fdopen(libc.memfd_create("test", libc.MFD_ALLOW_SEALING), "rb") as memory:
        os.write(memory.fileno(), b"data")
        fcntl.fcntl(memory, libc.F_ADD_SEALS, seal)
        with pytest.raises(PermissionError, match=os.strerror(errno.EPERM)):
            change(memory.fileno())


def test_a_memfd_is_inherited_only_on_request() -> None:
    private, shared = libc.memfd_create("test"), libc.memfd_create("test", 0)
    assert (os.get_inheritable(private), os.get_inheritable(shared)) == (False, True)
    os.close(private)
    os.close(shared)
