"""Tags this guardian's descendants with a number (mark), so that the next guardian can find them.

Without a cgroup, only the parent chain shows what a hook has started, and the guardian's death
breaks that chain. So a random number is stored as the RLIMIT_LOCKS limit, which has had no effect
since Linux 2.6. The limit is inherited across exec and setsid, and raising it needs
CAP_SYS_RESOURCE.
"""

import os
import resource
from collections.abc import Iterator
from typing import Final

from watchdog.guardian import scheduling
from watchdog.system import procfs

RLIMIT_LOCKS: Final = 10
FLOOR: Final = 1 << 32
CEILING: Final = 1 << 56
_LINE: Final = b"Max file locks"
_SIZE_MAX: Final = 4096


def set_new() -> int:
    """Tag this process and its future children with a random number. Return it, or 0 on failure."""
    _, hard = resource.getrlimit(RLIMIT_LOCKS)
    ceiling = CEILING if hard == resource.RLIM_INFINITY else min(hard, CEILING)
    if ceiling <= FLOOR:
        return 0
    mark = FLOOR + int.from_bytes(os.urandom(8), "little") % (ceiling - FLOOR)
    try:
        resource.setrlimit(RLIMIT_LOCKS, (mark, mark))
    except (OSError, ValueError):
        return 0
    return mark


def own() -> int:
    return max(0, resource.getrlimit(RLIMIT_LOCKS)[1])


def mark_in(limits: bytes) -> int:
    """Parse the hard RLIMIT_LOCKS, used to tag a guardian's descendants; 0 if it has no number."""
    for line in limits.splitlines():
        if line.startswith(_LINE):
            hard = line[len(_LINE) :].split()[1:2]
            return int(hard[0]) if hard and hard[0].isdigit() else 0
    return 0


def marked(mark: int) -> Iterator[int]:
    return (pid for pid in procfs.pids() if is_marked(pid, mark))


def is_marked(pid: int, mark: int) -> bool:
    return mark != 0 and mark_in(_limits_of(pid)) == mark


def _limits_of(pid: int) -> bytes:
    with scheduling.lowest_priority():
        return procfs.read(f"/proc/{pid}/limits", _SIZE_MAX)
