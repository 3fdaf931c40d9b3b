"""Wraps system calls that a supported Python may lack. Failures raise OSError.

Python 3.11 has no timerfd, and no version has prctl. A build for old kernels, such as
conda-forge's, also omits memfd, pidfd and their constants.
"""

import contextlib
import ctypes
import os
import struct
from collections.abc import Iterator
from typing import Final

CLOCK_BOOTTIME: Final = 7
TFD_FLAGS: Final = 0o2000000 | 0o4000
TFD_TIMER_ABSTIME: Final = 1
TIMER_ABSTIME: Final = 1
SIGEV_SIGNAL: Final = 0
SIGEVENT_SIZE: Final = 64
MCL_CURRENT: Final = 1
MCL_FUTURE: Final = 2
MCL_ONFAULT: Final = 4
PR_SET_PDEATHSIG: Final = 1
PR_SET_NAME: Final = 15
PR_SET_CHILD_SUBREAPER: Final = 36
MFD_CLOEXEC: Final = 1
MFD_ALLOW_SEALING: Final = 2
F_ADD_SEALS: Final = 1033
F_SEAL_SEAL: Final = 1
F_SEAL_SHRINK: Final = 2
F_SEAL_GROW: Final = 4
F_SEAL_WRITE: Final = 8
P_PIDFD: Final = 3
TCP_NOTSENT_LOWAT: Final = 25
SYS_PIDFD_SEND_SIGNAL: Final = 424
SYS_OPEN_TREE: Final = 428
SYS_PIDFD_OPEN: Final = 434
OPEN_TREE_CLONE: Final = 1
M_TRIM_THRESHOLD: Final = -1
M_MMAP_THRESHOLD: Final = -3
LARGE_BLOCK: Final = 384 << 10
"""Above the 256 KiB that asyncio allocates for each read, which should need no system call."""

_LIBC: Final = ctypes.CDLL(None, use_errno=True)
_LIBRT: Final = (  # a separate library before glibc 2.34
    _LIBC if hasattr(_LIBC, "timer_create") else ctypes.CDLL("librt.so.1", use_errno=True)
)
_TimerSpec: Final = ctypes.c_long * 4
"""struct itimerspec: interval (s, ns), value (s, ns). Assumes that time_t is a long."""


def _checked(result: int, call: str = "") -> int:
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, f"{call}: {os.strerror(code)}" if call else os.strerror(code))
    return result


def _int_argument(value: int) -> ctypes.c_long:
    """Refuse what a C int cannot hold: a truncated pid would name another process."""
    if ctypes.c_int(value).value != value:
        raise OverflowError(f"{value} is too large for a system call")
    return ctypes.c_long(value)


def memfd_create(name: str, flags: int = MFD_CLOEXEC) -> int:
    """Create a file in memory, like `os.memfd_create`."""
    return _checked(_LIBC.memfd_create(os.fsencode(name), flags))


def pidfd_open(pid: int) -> int:
    """Open a descriptor that is readable once the process has exited, like `os.pidfd_open`."""
    return _checked(_LIBC.syscall(*map(_int_argument, (SYS_PIDFD_OPEN, pid, 0))))


def pidfd_send_signal(pidfd: int, number: int) -> None:
    """Signal the process of `pidfd`, like `signal.pidfd_send_signal`."""
    _checked(_LIBC.syscall(*map(_int_argument, (SYS_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0))))


def timerfd_create() -> int:
    """Create a timer descriptor on CLOCK_BOOTTIME, which keeps counting during a suspend."""
    return _checked(_LIBC.timerfd_create(CLOCK_BOOTTIME, TFD_FLAGS), "timerfd_create")


def timerfd_settime(fd: int, at_ns: int) -> None:
    """Set the timer to the absolute time `at_ns`; 0 disarms it."""
    spec = _TimerSpec(0, 0, at_ns // 1_000_000_000, at_ns % 1_000_000_000)
    result = _LIBC.timerfd_settime(fd, TFD_TIMER_ABSTIME, spec, None)
    _checked(result, "timerfd_settime")


def timer_create(number: int) -> int:
    """Create a timer on CLOCK_BOOTTIME that sends the signal `number` to this process."""
    event = struct.pack("@Pii", 0, number, SIGEV_SIGNAL).ljust(SIGEVENT_SIZE, b"\0")
    timer = ctypes.c_void_p()
    _checked(_LIBRT.timer_create(CLOCK_BOOTTIME, event, ctypes.byref(timer)), "timer_create")
    return timer.value or 0


def timer_settime(timer: int, at_ns: int) -> None:
    """Set the timer to the absolute time `at_ns`; 0 disarms it."""
    spec = _TimerSpec(0, 0, *divmod(at_ns, 1_000_000_000))
    result = _LIBRT.timer_settime(ctypes.c_void_p(timer), TIMER_ABSTIME, spec, None)
    _checked(result, "timer_settime")


def inotify_init() -> int:
    return _checked(_LIBC.inotify_init1(os.O_CLOEXEC | os.O_NONBLOCK), "inotify_init1")


def inotify_add_watch(fd: int, path: bytes, mask: int) -> None:
    _checked(_LIBC.inotify_add_watch(fd, path, mask), "inotify_add_watch")


def mlockall() -> None:
    """Lock each page of this process in memory once it is touched, so it is never paged out."""
    _checked(_LIBC.mlockall(MCL_CURRENT | MCL_FUTURE | MCL_ONFAULT), "mlockall")


def unmap_large_blocks_when_freed() -> None:
    """Keep glibc from raising its thresholds to the largest block freed so far; see mallopt(3).

    pathlib interns file names, so Python regularly reallocates its table of interned strings, about
    1 MiB, in whichever thread fills it. Each thread's arena would retain several freed tables.
    """
    if hasattr(_LIBC, "mallopt"):  # musl has none
        _LIBC.mallopt(M_MMAP_THRESHOLD, LARGE_BLOCK)
        _LIBC.mallopt(M_TRIM_THRESHOLD, 2 * LARGE_BLOCK)


def open_without_submounts(directory: bytes) -> int:
    """Open an absolute path on a private copy of its mount, which shows what other mounts cover."""
    flags = OPEN_TREE_CLONE | os.O_CLOEXEC
    return _checked(_LIBC.syscall(SYS_OPEN_TREE, -1, directory, flags), "open_tree")


def become_subreaper() -> None:
    _checked(_LIBC.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0), "prctl")


def set_parent_death_signal(number: int) -> None:
    _checked(_LIBC.prctl(PR_SET_PDEATHSIG, number, 0, 0, 0), "prctl")


def set_process_name(name: str) -> None:
    """Set the name that `ps -e` and top show, at most 15 bytes. Call it before threads start."""
    _LIBC.prctl(PR_SET_NAME, name.encode(), 0, 0, 0)


def syscall(number: int, *arguments: int | bytes | ctypes.Array[ctypes.c_char] | None) -> int:
    """Make a system call by number, for calls that the C library may not wrap."""
    values = [ctypes.c_long(value) if isinstance(value, int) else value for value in arguments]
    return _checked(_LIBC.syscall(number, *values), f"system call {number}")


def ioctl(fd: int, request: int, argument: ctypes.c_char_p) -> int:
    """Make an ioctl with a pointer to a string; `fcntl.ioctl` would pass a copy instead."""
    return _checked(_LIBC.ioctl(fd, ctypes.c_ulong(request), argument), "ioctl")


@contextlib.contextmanager
def as_user(uid: int, gid: int) -> Iterator[None]:
    """Access files as `uid` and `gid` within the `with` block. Has no effect unless run as root."""
    if os.geteuid() != 0:
        yield
        return
    _LIBC.setfsgid(gid)
    _LIBC.setfsuid(uid)
    try:
        yield
    finally:
        _LIBC.setfsuid(0)
        _LIBC.setfsgid(os.getegid())


def mount(kind: str, target: str, options: str) -> None:
    name = kind.encode()
    _checked(_LIBC.mount(name, target.encode(), name, ctypes.c_ulong(0), options.encode()), "mount")
