"""Tests whether this Python interpreter, kernel and installed package can run the daemon.

Commands call this before they import the daemon's modules, which may fail on such an interpreter.
"""

import importlib
import importlib.util
import os
import sys
from typing import Final

from watchdog.cli.common.local import fail
from watchdog.system import libc

EXIT_REFUSED: Final = 2
PARTS: Final = ("guardian", "shell", "core", "wire")
REQUIRED: Final = {
    "os": ("eventfd", "splice"),
    "fcntl": ("F_SETPIPE_SZ",),
    "socket": ("AF_NETLINK", "AF_PACKET", "TCP_USER_TIMEOUT"),
    "select": ("epoll",),
    "time": ("CLOCK_BOOTTIME",),
}
"""Names that CPython omits if it is built with old Linux or C library headers, by module."""
SHOWN_MAX: Final = 2


def require_system_calls() -> None:
    """Exit with 2 if Python or the kernel lacks a system call that the daemon needs."""
    missing = [
        f"{module}.{name}"
        for module, names in REQUIRED.items()
        for name in names
        if not hasattr(importlib.import_module(module), name)
    ]
    if missing:
        names = ", ".join(missing[:SHOWN_MAX]) + (" and more" if missing[SHOWN_MAX:] else "")
        advice = "install quorumdog with the Python of your Linux distribution"
        fail(EXIT_REFUSED, f"{sys.executable} was built without {names}; {advice}")
    call = "memfd_create"
    try:
        os.close(libc.memfd_create("trial"))
        call = "pidfd_open"
        os.close(libc.pidfd_open(os.getpid()))
    except OSError as error:
        advice = "use a newer kernel and systemd, or allow it in a container's seccomp profile"
        fail(EXIT_REFUSED, f"the system call {call} is unavailable ({error.strerror}); {advice}")


def require_package(exit_code: int) -> None:
    """Exit if PyPI's `watchdog` (a file monitor) has overwritten our package."""
    has_ours = all(importlib.util.find_spec(f"watchdog.{part}") for part in PARTS)
    if has_ours and importlib.util.find_spec("watchdog.observers") is None:
        return
    fail(
        exit_code,
        "the package `watchdog` of this environment is (partly) another project's",
        "why: PyPI's `watchdog` (file system events) installs into the same directory",
        f"do:  {sys.executable} -m pip uninstall watchdog, then install quorumdog again;",
        "     or give quorumdog an environment of its own: `make install`",
    )
