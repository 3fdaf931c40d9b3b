"""Finds out how a monitored process exited, after its exit has been reported.

Only the parent of a process is told its exit status. Others can get it from three sources:

- The process connector, on any kernel, but not in a container. Status 0 is filtered out.
- PIDFD_GET_INFO, from Linux 6.15 on, once the parent has reaped the process.
- /proc/PID/stat, until the process is reaped. It shows 0 for the processes of other users.

The exit tracepoint has no status. If no source has one, nothing is reported.
"""

import asyncio
import fcntl
import os
import signal
import struct
from collections.abc import Callable
from typing import Final

from lifecheck.processes.pidfds import TrackedProcess
from watchdog.system import procfs

DELAYS_S: Final = (0.02, 0.2, 0.8, 2.0)
"""The delays before each attempt. The first leaves the CPU to the failover."""
PENDING_MAX: Final = 16
_GET_INFO: Final = 3 << 30 | 64 << 16 | 0xFF << 8 | 11
"""PIDFD_GET_INFO with a struct pidfd_info of 64 bytes (linux/pidfd.h)."""
_WITH_EXIT: Final = 1 << 3
_INFO: Final = struct.Struct("=Q52xi")
"""The `mask` and `exit_code` (a wait(2) status) fields of struct pidfd_info."""
_EXIT_CODE_FIELD: Final = 49
"""The index of `exit_code` in /proc/PID/stat, counted from the field after the process name."""


class ExitStatusReader:
    """Finds out how a process exited, and calls `report(pid, text)`, as with "exit code 1"."""

    def __init__(self, report: Callable[[int, str], None]) -> None:
        self._report = report
        self._pending: dict[int, TrackedProcess] = {}

    def follow(self, process: TrackedProcess, is_needed: Callable[[], bool]) -> None:
        """Schedule a lookup of the exit status, which is skipped if `is_needed()` is then false."""
        if len(self._pending) >= PENDING_MAX or process.pid in self._pending:
            return
        try:
            kept = TrackedProcess(process.pid, os.dup(process.fd), process.targets)
        except OSError:
            return
        kept.status = process.status
        self._pending[kept.pid] = kept
        asyncio.get_running_loop().call_soon(self._begin, kept, is_needed)

    def note(self, pid: int, status: int) -> None:
        """Record a wait(2) status that the process connector has reported."""
        if (process := self._pending.get(pid)) is not None and process.status is None:
            process.status = status

    def close(self) -> None:
        while self._pending:
            self._pending.popitem()[1].close()

    def _begin(self, process: TrackedProcess, is_needed: Callable[[], bool]) -> None:
        self._schedule(process, DELAYS_S if is_needed() else ())

    def _schedule(self, process: TrackedProcess, delays_s: tuple[float, ...]) -> None:
        if delays_s:
            asyncio.get_running_loop().call_later(delays_s[0], self._read, process, delays_s[1:])
        elif self._pending.pop(process.pid, None) is not None:
            process.close()

    def _read(self, process: TrackedProcess, delays_s: tuple[float, ...]) -> None:
        if self._pending.get(process.pid) is not process:
            return  # closed meanwhile
        status = reaped_status(process.fd)
        if status is None:
            status = process.status or zombie_status(process.pid, process.fd)
        if status is not None:
            self._report(process.pid, describe(status))
        self._schedule(process, delays_s if status is None else ())


def describe(status: int) -> str:
    if os.WIFSIGNALED(status):
        return f"signal {os.WTERMSIG(status)}"
    return f"exit code {os.WEXITSTATUS(status)}"


def reaped_status(fd: int) -> int | None:
    """Return the wait status for the pidfd `fd`; None before reaping, or before Linux 6.15."""
    info = bytearray(_INFO.pack(_WITH_EXIT, 0))
    try:
        fcntl.ioctl(fd, _GET_INFO, info)
    except OSError:
        return None
    mask, status = _INFO.unpack(info)
    return int(status) if mask & _WITH_EXIT else None


def zombie_status(pid: int, fd: int) -> int | None:
    """Return a zombie's wait status, or None. /proc shows 0 to other users, so 0 yields None."""
    fields = procfs.read_all(f"/proc/{pid}/stat").rpartition(b")")[2].split()
    if len(fields) <= _EXIT_CODE_FIELD or fields[0] != b"Z":
        return None
    try:
        signal.pidfd_send_signal(fd, 0)
    except OSError:
        return None  # it has been reaped, so the pid may have belonged to another process
    return int(fields[_EXIT_CODE_FIELD]) or None
