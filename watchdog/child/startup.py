"""Start-up steps for the child processes of the privileged guardian process.

No child may outlive the guardian: an orphaned node process could even remain coordinator.
"""

import ctypes
import os
import signal
from collections.abc import Sequence
from typing import Final, NoReturn

from watchdog.system import libc

_PR_SET_PDEATHSIG: Final = 1
_PR_SET_DUMPABLE: Final = 4


def read_options(
    name: str, arguments: Sequence[str], needed: Sequence[str], optional: Sequence[str]
) -> dict[str, list[int]]:
    """Parse `--name 3,4` arguments into file descriptor lists; argparse would cost 0.5 MB."""
    found: dict[str, list[int]] = {key: [] for key in (*needed, *optional)}
    for option, value in zip(arguments[::2], arguments[1::2], strict=False):
        key = option.removeprefix("--")
        if key not in found or not all(number.isdecimal() for number in value.split(",")):
            refuse(name, f"unknown argument {option} {value}")
        found[key] = [int(number) for number in value.split(",")]
    missing = [key for key in needed if not found[key]]
    if missing or len(arguments) % 2:
        refuse(name, f"started by the guardian only; missing: {', '.join(missing) or 'a value'}")
    return found


def die_with_the_guardian(name: str) -> None:
    """Ask the kernel to kill this process when its parent dies. `name` prefixes errors."""
    guardian = os.getppid()
    ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != guardian:
        refuse(name, "the guardian died while this process started")


def lock_memory() -> bool:
    """Lock used pages in memory, so that no page fault waits for a disk. Return True on success.

    This needs CAP_IPC_LOCK, or an RLIMIT_MEMLOCK above the size of the whole process.
    """
    try:
        libc.mlockall()
    except OSError:
        return False
    return True


def make_undumpable() -> None:
    """Prevent other processes of the same user from reading this one's memory and descriptors.

    The web process and check commands run as the same user as the node process. An attacker who
    controls one of them must not obtain the authkey. This also disables core dumps.
    """
    ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0)


def read(descriptor: int, size_max: int) -> bytes:
    """Read and close an inherited memfd, using `pread` because other processes share its offset."""
    data = os.pread(descriptor, size_max, 0)
    os.close(descriptor)
    return data


def refuse(name: str, why: str) -> NoReturn:
    raise SystemExit(f"{name}: {why}")
