"""Groups the processes started by hooks or other child programs, to kill them together.

The group is a cgroup v2 where possible; that needs no controller and contains double-forking
daemons. Otherwise it consists of the guardian's descendants, and the guardian becomes a subreaper
to inherit orphans. A group counts as empty only when the kernel shows no process in it, not when
the signal was sent.
"""

import contextlib
import errno
import os
import re
import select
from collections.abc import Callable
from typing import Final

from watchdog.guardian.programs import processes
from watchdog.timing import clock

KILLS_MAX: Final = 100
REMOVALS_MAX: Final = 30
REMOVAL_PAUSE_S: Final = 0.01

Watch = Callable[[int, Callable[[], None], int], None]


def find_mount(mountinfo: str) -> str:
    """Return the cgroup2 mount point in the text of /proc/self/mountinfo, or ""."""
    for line in mountinfo.splitlines():
        fields, _, tail = line.partition(" - ")
        parts = fields.split(" ")
        if tail.split(" ", 1)[0] == "cgroup2" and len(parts) > 4:
            return parts[4].replace("\\040", " ")
    return ""


def own_path(cgroup: str) -> str:
    """Return the cgroup v2 path in the text of /proc/PID/cgroup, relative to the mount point."""
    for line in cgroup.splitlines():
        if line.startswith("0::"):
            return line[3:].strip("/")
    return ""


def _own_directory() -> str:
    """Return the directory of this process's cgroup; "" if cgroup2 is not mounted."""
    mount = find_mount(processes.read_text("/proc/self/mountinfo"))
    return mount and os.path.join(mount, own_path(processes.read_text("/proc/self/cgroup")))


def remove_all(tag: str) -> None:
    """Remove the groups of the guardian with `tag`, briefly waiting for killed processes to exit.

    A group that still has processes stays. The caller must hold the guardian's lock, or a successor
    could lose the groups that it has just opened.
    """
    parent = _own_directory()
    # The services' tree has the same kind of name, but its empty directories are state.
    pattern = re.compile(rf"quorumdog-(?!services-).+-{re.escape(tag)}")
    for _ in range(REMOVALS_MAX):
        is_busy = False
        with contextlib.suppress(OSError):
            for name in filter(pattern.fullmatch, os.listdir(parent)):
                try:
                    os.rmdir(os.path.join(parent, name))
                except OSError as error:
                    is_busy |= error.errno == errno.EBUSY
        if not is_busy:
            return
        clock.pause(REMOVAL_PAUSE_S)


class HookGroup:
    """Processes that are killed together: a cgroup if possible, else the guardian's descendants.

    Without a cgroup, `is_spared(pid)` selects children to exclude, along with their descendants. If
    `is_used` is false, no cgroup is created, but one left by a previous guardian is opened.
    """

    def __init__(self, name: str, is_spared: Callable[[int], bool], *, is_used: bool) -> None:
        self.path = ""
        self._is_spared = is_spared
        self._events = -1
        parent = _own_directory()
        self._place = parent and os.path.join(parent, name)
        self._is_used = is_used
        if self._place:
            self._open(self._place, is_used)

    def use(self) -> None:
        """Create the cgroup if `is_used=False` had skipped that. Call `watch` again afterwards."""
        if self._place and not self.path and not self._is_used:
            self._open(self._place, is_used=True)
        self._is_used = True

    def _open(self, path: str, is_used: bool) -> None:
        try:
            if is_used:
                with contextlib.suppress(FileExistsError):
                    os.mkdir(path, 0o755)
            flags = os.O_RDONLY | os.O_CLOEXEC
            self._events = os.open(os.path.join(path, "cgroup.events"), flags)
        except OSError:
            return  # read-only or not delegated: the guardian becomes a subreaper instead
        self.path = path

    @property
    def join_file(self) -> str:
        """The file to which a process writes 0 to join the cgroup; /dev/null without a cgroup."""
        return os.path.join(self.path, "cgroup.procs") if self.path else "/dev/null"

    @property
    def is_empty(self) -> bool:
        if self.path:
            return b"populated 0" in os.pread(self._events, 4096, 0)
        return not processes.descendants(self._is_spared)

    def kill_the_rest(self) -> bool:
        """SIGKILL the group's processes by scanning /proc. Return True if none was found."""
        found = processes.descendants(self._is_spared)
        for pid, start in found.items():
            processes.kill(pid, start)
        return not found

    def kill(self) -> None:
        """SIGKILL all members. They exit asynchronously; see `is_empty`."""
        if not self.path:
            self.kill_the_rest()
            return
        try:
            processes.kill_cgroup(self.path)
        except OSError:
            self._kill_each()  # before Linux 5.14

    def _kill_each(self) -> None:
        for _ in range(KILLS_MAX):
            pids = processes.read_text(os.path.join(self.path, "cgroup.procs")).split()
            if not pids:
                return
            for pid in pids:
                if found := processes.stat_of(int(pid)):
                    processes.kill(int(pid), found.start)

    def watch(self, watch: Watch, changed: Callable[[], None]) -> None:
        """Register with the event loop to call `changed` when the cgroup empties or fills."""
        if not self.path:
            return  # SIGCHLD reports exits instead, because the guardian adopts orphans

        def on_event() -> None:
            os.pread(self._events, 4096, 0)
            changed()

        watch(self._events, on_event, select.POLLPRI)

    def remove(self) -> None:
        if self.path:
            with contextlib.suppress(OSError):
                os.rmdir(self.path)
