"""Lets a release up to 0.5.0 run on a Python that was built for old kernels and C libraries.

Those releases need the calls from the standard library. `harness.release.export` copies this file
and today's `libc` and `spawn` into such a release, and imports it first.
"""

import fcntl
import os
import signal
import socket
from types import ModuleType
from typing import Final

NAMES: Final = {
    os: ("memfd_create", "MFD_CLOEXEC", "MFD_ALLOW_SEALING", "P_PIDFD"),
    signal: ("pidfd_send_signal",),
    fcntl: ("F_ADD_SEALS", "F_SEAL_SEAL", "F_SEAL_SHRINK", "F_SEAL_GROW", "F_SEAL_WRITE"),
    socket: ("TCP_NOTSENT_LOWAT",),
}


def is_needed() -> bool:
    has_names = all(hasattr(module, name) for module, names in NAMES.items() for name in names)
    return not (has_names and hasattr(os, "pidfd_open"))


def supply(libc: ModuleType, spawn: ModuleType) -> None:
    for module, names in NAMES.items():
        for name in names:
            vars(module).setdefault(name, getattr(libc, name))
    # The standard library also calls it, with flags of 0.
    vars(os).setdefault("pidfd_open", lambda pid, _flags=0: libc.pidfd_open(pid))
    vars(os)["posix_spawn"] = spawn.posix_spawn
