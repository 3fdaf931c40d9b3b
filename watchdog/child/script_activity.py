"""Tells the health checks until when a hook or notify script may be disturbing their services.

Each process that starts such scripts has a slot in a shared memfd, with a time on the clock of
`clock.now_ms`. It writes the slot before a script starts, and a check reads it after a failure, so
the two cannot race. The slot of a process that dies or hangs expires by itself.
"""

import contextlib
import fcntl
import os
import struct
from collections.abc import Hashable
from typing import Final

from watchdog.system import libc
from watchdog.timing import clock

SLOT: Final = struct.Struct("q")
SLOTS: Final = range(3)
HOOKS, SANDBOXED_SCRIPTS, UNRESTRICTED_SCRIPTS = SLOTS


def create() -> int:
    """Return a new memfd. It is allocated now, and no child can change its size."""
    fd = libc.memfd_create("script-activity", libc.MFD_CLOEXEC | libc.MFD_ALLOW_SEALING)
    os.pwrite(fd, bytes(len(SLOTS) * SLOT.size), 0)
    fcntl.fcntl(fd, libc.F_ADD_SEALS, libc.F_SEAL_SHRINK | libc.F_SEAL_GROW | libc.F_SEAL_SEAL)
    return fd


def active_until_ms(fd: int | None) -> int:
    """Return when the last script has ended, or when a running one will time out."""
    if fd is None:
        return 0
    return int(max(SLOT.iter_unpack(os.pread(fd, len(SLOTS) * SLOT.size, 0)))[0])


class ScriptActivity:
    """Writes one slot. `fd` is None under a guardian older than 0.5.0."""

    def __init__(self, fd: int | None, slot: int) -> None:
        self._fd = fd
        self._slot = slot
        self._timeouts_ms: dict[Hashable, int] = {}
        self._ended_ms = 0

    def begin(self, script: Hashable, timeout_ms: int) -> None:
        self._timeouts_ms[script] = clock.now_ms() + timeout_ms
        self._write()

    def end(self, script: Hashable, linger_ms: int = 0) -> None:
        """Record that `script` has exited, and that its effects may follow within `linger_ms`."""
        ended_ms = min(self._timeouts_ms.pop(script, 0), clock.now_ms()) + linger_ms
        self._ended_ms = max(self._ended_ms, ended_ms)
        self._write()

    def _write(self) -> None:
        if self._fd is not None:
            until_ms = max((self._ended_ms, *self._timeouts_ms.values()))
            with contextlib.suppress(OSError):  # the script must run anyway
                os.pwrite(self._fd, SLOT.pack(until_ms), self._slot * SLOT.size)
