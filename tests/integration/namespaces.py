"""Private network namespaces that the test's own thread enters."""

import ctypes
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from harness.deadlines import until

CLONE_NEWNET: Final = 0x40000000
_LIBC: Final = ctypes.CDLL(None, use_errno=True)


@contextmanager
def private_network() -> Iterator[None]:
    """Enter a new network namespace with loopback up. Needs root."""
    home = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    try:
        _checked(_LIBC.unshare(CLONE_NEWNET))
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        yield
    finally:
        _checked(_LIBC.setns(home, CLONE_NEWNET))
        os.close(home)


def ip(words: str) -> str:
    """Run `ip` in this thread's network namespace and return its output."""
    command = ["ip", *words.split()]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


@contextmanager
def private_cable() -> Iterator[None]:
    """Enter a new network namespace with a veth pair, v0 and v1, both up."""
    with private_network():
        ip("link add v0 address 02:00:00:00:00:00 type veth peer name v1")
        for name in ("v0", "v1"):
            ip(f"link set {name} up")
        # The kernel notices the carrier in a worker thread, and drops all frames until then.
        until("the carrier", lambda: all("state UP" in ip(f"link show {x}") for x in ("v0", "v1")))
        yield


def _checked(result: int) -> None:
    assert result == 0, os.strerror(ctypes.get_errno())
