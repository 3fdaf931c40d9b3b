"""Reads the state of processes and CPUs from /proc, with as few system calls as possible.

A process can exit at any time, so a missing process yields an empty result, not an error. So does
an unreadable one, except in the `checked_` functions. Only their empty result is evidence.

If only the main thread has exited, a live process appears as a zombie with an empty command line.
The command line can then be read from its other threads. Kernel threads have no command line.

`StealMeter` measures CPU steal time: how long the hypervisor kept this virtual machine from
running. A stalled virtual machine cannot renew its lease, so the steal time is logged to explain
the failover. The source is the `steal` column of /proc/stat (proc_stat(5)), in 10 ms ticks per CPU.
It is 0 without a hypervisor, and may be updated shortly after the CPU resumes.
"""

import contextlib
import errno
import os
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from watchdog.system import libc
from watchdog.timing.instant import MS, SECOND

COMMAND_SIZE_MAX: Final = 4096
ALL_SIZE_MAX: Final = 1 << 20
TASKS_MAX: Final = 256
FIRST_NS: Final = (("pid", 0xEFFFFFFC), ("user", 0xEFFFFFFD))
"""Inode numbers of the kernel's initial namespaces."""
PF_EXITING: Final = 0x4
PF_FORKNOEXEC: Final = 0x40
PF_SIGNALED: Final = 0x400
"""The /proc/PID/stat flag of a process that a signal has killed, even while it is dumping core."""
GONE: Final = (errno.ENOENT, errno.ESRCH, errno.ENODEV)
"""The errors which show that a process or a cgroup no longer exists."""
_STAT_SIZE: Final = 1024
_PAGE: Final = os.sysconf("SC_PAGE_SIZE")


class ProcStat(NamedTuple):
    state: str
    parent: int
    session: int
    terminal: int
    """Device number of the controlling terminal; 0 if there is none."""
    flags: int
    cpu_ticks: int
    threads: int
    start: int
    """The start time in clock ticks after boot. Together with the pid, it identifies a process."""
    rss: int
    """Resident memory in bytes."""


def read(path: str, size: int) -> bytes:
    """Return the first `size` bytes of a file; b"" if it cannot be read."""
    try:
        fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return b""
    try:
        return os.read(fd, size)
    except OSError:
        return b""
    finally:
        os.close(fd)


def read_all(path: str) -> bytes:
    """Return the contents of a file, up to 1 MiB; b"" if it cannot be read."""
    with contextlib.suppress(OSError), open(path, "rb") as file:
        return file.read(ALL_SIZE_MAX)
    return b""


def completed_writes(device: int) -> list[bytes]:
    """Return a block device's count of completed writes; [] for NFS, ZFS or Btrfs."""
    return read(f"{DEVICES}/{os.major(device)}:{os.minor(device)}/stat", 256).split()[4:5]


def find_cgroup_mount(mountinfo: str) -> str:
    """Return the cgroup2 mount point in the text of /proc/self/mountinfo, or ""."""
    for line in mountinfo.splitlines():
        fields, _, tail = line.partition(" - ")
        parts = fields.split(" ")
        if tail.split(" ", 1)[0] == "cgroup2" and len(parts) > 4:
            return parts[4].replace("\\040", " ")
    return ""


def checked_read(path: str) -> bytes:
    """Return a file of a process or cgroup; b"" only if it is empty or gone. Raises OSError."""
    try:
        with open(path, "rb", 0) as file:
            return file.read()
    except OSError as error:
        if error.errno in GONE:
            return b""
        raise OSError(error.errno, error.strerror, path) from None


def checked_stat(pid: int) -> ProcStat | None:
    """Return the stat fields of a process; None only if it is gone. Raises OSError."""
    path = f"/proc/{pid}/stat"
    for _ in range(2):  # the pid may have been reused after the first read
        if found := parse_stat(checked_read(path)):
            return found
        try:
            os.close(libc.pidfd_open(pid))  # unlike /proc with `hidepid`, this sees every process
        except OSError as error:
            if error.errno in (*GONE, errno.EINVAL):
                return None
            raise
    raise PermissionError(errno.EACCES, "the process exists, but is hidden", path)


def checked_children(pid: int, search: range | None = None) -> list[int]:
    """Return the children of all threads of a process. Raises OSError.

    If the kernel does not list them, examine the pids in `search`, or else all processes.
    """
    if not os.path.exists("/proc/thread-self/children"):  # no CONFIG_PROC_CHILDREN
        return [x for x in search or pids() if (found := checked_stat(x)) and found.parent == pid]
    try:
        threads = os.listdir(f"/proc/{pid}/task")
    except (FileNotFoundError, ProcessLookupError):
        if checked_stat(pid):
            raise
        return []
    files = (f"/proc/{pid}/task/{thread}/children" for thread in threads)
    return [int(child) for file in files for child in checked_read(file).split()]


def command(pid: int) -> bytes:
    """Return a process's arguments, each followed by a space, even if its main thread exited."""
    line = read(f"/proc/{pid}/cmdline", COMMAND_SIZE_MAX)
    if not line:
        line = _command_of_threads(pid)
    return line.replace(b"\0", b" ")


def is_silent(pid: int) -> bool:
    """True if a process has no command line, as during an exec or after its memory was freed."""
    return not command(pid).strip()


def _command_of_threads(pid: int) -> bytes:
    found = stat(pid)
    if found is None or found.state != "Z" or found.threads < 2:
        return b""
    for task in tasks(pid):
        if line := read(f"/proc/{pid}/task/{task}/cmdline", COMMAND_SIZE_MAX):
            return line
    return b""


def tasks(pid: int) -> list[int]:
    try:
        return [int(name) for name in os.listdir(f"/proc/{pid}/task")[:TASKS_MAX]]
    except OSError:
        return []


def stat(pid: int, task: int | None = None) -> ProcStat | None:
    """Return the stat fields of a process or of its thread `task`; None if it is gone."""
    where = f"/proc/{pid}/stat" if task is None else f"/proc/{pid}/task/{task}/stat"
    return parse_stat(read(where, _STAT_SIZE))


def parse_stat(line: bytes) -> ProcStat | None:
    """Parse a /proc/PID/stat line, whose process name may contain spaces and parentheses."""
    field = line[line.rfind(b")") + 1 :].split(None, 22)
    try:
        return ProcStat(
            field[0].decode(),
            int(field[1]),
            int(field[3]),
            int(field[4]),
            int(field[6]),
            int(field[11]) + int(field[12]),
            int(field[17]),
            int(field[19]),
            int(field[21]) * _PAGE,
        )
    except (ValueError, IndexError):
        return None


def is_exiting(pid: int) -> bool:
    """True if a process has begun to exit: a thread was killed, or all threads are exiting."""
    leader = stat(pid)
    if leader is None:
        return False  # the pidfd decides whether it has exited
    if leader.flags & PF_SIGNALED:
        return True
    if leader.threads == 1:
        return bool(leader.flags & PF_EXITING)
    threads = tasks(pid)
    states = [found for task in threads if (found := stat(pid, task)) is not None]
    if any(found.flags & PF_SIGNALED for found in states):
        return True
    is_complete = len(threads) < TASKS_MAX
    return is_complete and bool(states) and all(found.flags & PF_EXITING for found in states)


def has_pending(pid: int, signal_number: int) -> bool:
    """True if a signal was sent to a process, and has not been handled."""
    lines = read_all(f"/proc/{pid}/status").splitlines()
    masks = (line.split()[1] for line in lines if line.startswith((b"SigPnd:", b"ShdPnd:")))
    return any(int(mask, 16) >> (signal_number - 1) & 1 for mask in masks)


def exists(pid: int) -> bool:
    return os.access(f"/proc/{pid}", os.F_OK)


def pids() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name[0] in "123456789"]


def exe(pid: int) -> str | None:
    """Return the path of a process's executable; "" if it has none, None if access is denied."""
    path = _link(f"/proc/{pid}/exe")
    if path == "" and (found := stat(pid)) is not None and found.state == "Z":
        paths = [_link(f"/proc/{pid}/task/{task}/exe") for task in tasks(pid)]
        return next((path for path in paths if path != ""), "")
    return path


def _link(path: str) -> str | None:
    try:
        return os.readlink(path).removesuffix(" (deleted)")
    except OSError as error:
        return None if error.errno in {errno.EACCES, errno.EPERM} else ""


def hides_others() -> bool:
    """True if /proc is mounted with hidepid (1 or 2), so other users' processes are unreadable."""
    return not read("/proc/1/stat", 1)


def is_first_namespace() -> bool:
    """True if this process is in the host's initial pid and user namespaces (not a container)."""
    try:
        return all(os.stat(f"/proc/self/ns/{kind}").st_ino == inode for kind, inode in FIRST_NS)
    except OSError:
        return False


def newest() -> int:
    """Return the last assigned pid (threads count too); 0 if the kernel does not show it."""
    line = read("/proc/sys/kernel/ns_last_pid", 32) or read("/proc/loadavg", 128)
    with contextlib.suppress(ValueError, IndexError):
        return int(line.split()[-1])
    return 0


def number_max() -> int:
    """Return the kernel's pid_max. Every pid is below it."""
    with contextlib.suppress(ValueError):
        return int(read("/proc/sys/kernel/pid_max", 32))
    return 4_194_304


def mounts(*kinds: str) -> Iterator[tuple[str, str]]:
    """Yield (path, options) of all mounts whose file system type is in `kinds`."""
    text = read_all("/proc/self/mountinfo")
    for line in text.decode(errors="surrogateescape").splitlines():
        left, _, right = line.partition(" - ")
        kind, _, options = right.partition(" ")
        if kind in kinds and left.count(" ") > 3:
            yield left.split(" ")[4].replace("\\040", " "), options


DEVICES: Final = "/sys/dev/block"
CPU_STAT: Final = "/proc/stat"
CPU_STAT_SIZE_MAX: Final = 1 << 17
"""Bytes to read from /proc/stat. The CPU rows come first, and fit even on the largest hosts."""
STEAL: Final = 8
"""Column of the steal time: name, user, nice, system, idle, iowait, irq, softirq, steal."""
STEAL_REFRESH_NS: Final = SECOND
TICK_MS: Final = 1000 // os.sysconf("SC_CLK_TCK")


def parse_steal(stat: bytes) -> dict[bytes, int]:
    """Return each CPU's steal time since boot, in ms; empty if the kernel does not report it."""
    rows = (line.split() for line in stat.splitlines() if line.startswith(b"cpu"))
    return {
        row[0]: int(row[STEAL]) * TICK_MS for row in rows if row[0] != b"cpu" and len(row) > STEAL
    }


def read_steal(path: str = CPU_STAT) -> dict[bytes, int]:
    """Read each CPU's steal time since boot from /proc/stat, in ms; empty if it is unreadable."""
    return parse_steal(read(path, CPU_STAT_SIZE_MAX))


def most_steal_ms(before: dict[bytes, int], after: dict[bytes, int]) -> int:
    """Return the largest steal time of any CPU between two readings, ignoring decreases."""
    return max([0, *(ms - before.get(cpu, ms) for cpu, ms in after.items())])


class StealMeter:
    """Reports scheduling delays of at least `stall_ns`, each with the recent CPU steal time."""

    def __init__(
        self,
        stall_ns: int,
        now_ns: int,
        read: Callable[[], bytes] = lambda: read(CPU_STAT, CPU_STAT_SIZE_MAX),
    ) -> None:
        self._stall_ns = stall_ns
        self._read = read
        self._before = read()
        self._before_ns = now_ns

    def sample(self, now_ns: int, late_ns: int) -> tuple[int, int] | None:
        """Return (delay, steal time) in ms for a timer that fired `late_ns` late; None if on time.

        Call this at every wake-up. Steal time is counted from the previous reading of /proc/stat,
        which is refreshed once a second but parsed only after a delay.
        """
        is_late = late_ns >= self._stall_ns
        if not is_late and now_ns - self._before_ns < STEAL_REFRESH_NS:
            return None
        before, self._before, self._before_ns = self._before, self._read(), now_ns
        if not is_late:
            return None
        return late_ns // MS, most_steal_ms(parse_steal(before), parse_steal(self._before))
