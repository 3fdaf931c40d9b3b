"""The first steps of a process that the guardian starts.

Such a process must end with the guardian: it would be of no use, and a node process could even keep
its lead. The kernel kills it when the guardian dies. If the guardian died before the kernel was
asked, the process notices that here.
"""

import ctypes
import os
import signal
from typing import Final, NoReturn

_PR_SET_PDEATHSIG: Final = 1
_PR_SET_DUMPABLE: Final = 4
_MCL_CURRENT, _MCL_FUTURE, _MCL_ONFAULT = 1, 2, 4


def die_with_the_guardian(name: str) -> None:
    """Ask the kernel to kill this process when its parent dies. `name`: for the error text."""
    guardian = os.getppid()
    ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != guardian:
        refuse(name, "the guardian died while this process started")


def lock_memory() -> bool:
    """Keep used pages in memory, because a page fault may wait for a disk. True if it worked.

    Without privileges this needs CAP_IPC_LOCK, or a limit above the size of the whole process.
    """
    flags = _MCL_CURRENT | _MCL_FUTURE | _MCL_ONFAULT
    return bool(ctypes.CDLL(None, use_errno=True).mlockall(flags) == 0)


def keep_secrets() -> None:
    """Prevent other processes of this user from reading the memory and descriptors of this one.

    The health port and the commands of checks run as the same user as the node process. An attacker
    who controls one of them must not get the authkey. This also turns off core dumps.
    """
    ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0)


def read(descriptor: int, size_max: int) -> bytes:
    """Read and close an inherited memory file. Other processes share its offset: so `pread`."""
    data = os.pread(descriptor, size_max, 0)
    os.close(descriptor)
    return data


def refuse(name: str, why: str) -> NoReturn:
    """End the process `name` with the reason why it cannot run."""
    raise SystemExit(f"{name}: {why}")
