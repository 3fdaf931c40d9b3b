"""All processes that hooks, a helper or restart actions have started, to kill together.

Where possible it is a cgroup v2; it needs no controller, and a daemon that forks twice stays in it.
Otherwise the group is all descendants of the guardian, which is a subreaper then and so inherits
orphans. It counts as empty only if the kernel shows no process in it, not because a signal was
sent.
"""

import contextlib
import os
import select
from collections.abc import Callable
from typing import Final

from watchdog.guardian.programs import processes

KILLS_MAX: Final = 100

Watch = Callable[[int, Callable[[], None], int], None]


def find_mount(mountinfo: str) -> str:
    """Where cgroup2 is mounted, from the text of /proc/self/mountinfo; empty: nowhere."""
    for line in mountinfo.splitlines():
        fields, _, tail = line.partition(" - ")
        words = fields.split(" ")
        if tail.split(" ", 1)[0] == "cgroup2" and len(words) > 4:
            return words[4].replace("\\040", " ")
    return ""


def own_path(cgroup: str) -> str:
    """The path of our cgroup below the mount, from the text of /proc/self/cgroup."""
    for line in cgroup.splitlines():
        if line.startswith("0::"):
            return line[3:].strip("/")
    return ""


def _read(path: str) -> str:
    try:
        with open(path) as file:
            return file.read()
    except OSError:
        return ""


class HookGroup:
    """Without a cgroup: our descendants, except children with `is_spared(pid)` and theirs.

    `is_used`: create the cgroup. Otherwise it is only opened if an earlier guardian has left it.
    """

    def __init__(self, name: str, is_spared: Callable[[int], bool], *, is_used: bool) -> None:
        self.path = ""
        self._is_spared = is_spared
        self._events = -1
        mount = find_mount(_read("/proc/self/mountinfo"))
        self._place = mount and os.path.join(mount, own_path(_read("/proc/self/cgroup")), name)
        self._is_used = is_used
        if self._place:
            self._open(self._place, is_used)

    def use(self) -> None:
        """Create the cgroup of a group that was not used so far. Call `watch` again afterwards."""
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
        """A process that writes 0 here joins the group; /dev/null if there is no cgroup."""
        return os.path.join(self.path, "cgroup.procs") if self.path else "/dev/null"

    @property
    def is_empty(self) -> bool:
        """True if no process of the group is alive."""
        if self.path:
            return b"populated 0" in os.pread(self._events, 4096, 0)
        return not processes.descendants(self._is_spared)

    def kill_the_rest(self) -> bool:
        """Without a cgroup: SIGKILL our processes, found by one look. True if there were none."""
        found = processes.descendants(self._is_spared)
        for pid, start in found.items():
            processes.kill(pid, start)
        return not found

    def kill(self) -> None:
        """SIGKILL all processes in it. They may take a moment to end: see `is_empty`."""
        if not self.path:
            self.kill_the_rest()
            return
        try:
            processes.kill_cgroup(self.path)
        except OSError:
            self._kill_each()  # before Linux 5.14

    def _kill_each(self) -> None:
        for _ in range(KILLS_MAX):
            pids = _read(os.path.join(self.path, "cgroup.procs")).split()
            if not pids:
                return
            for pid in pids:
                found = processes.stat_of(int(pid))
                if found:
                    processes.kill(int(pid), found.start)

    def watch(self, watch: Watch, changed: Callable[[], None]) -> None:
        """Call `changed` when the group may have become empty, or has got a process."""
        if not self.path:
            return  # SIGCHLD reports it, because orphans become our children

        def on_event() -> None:
            os.pread(self._events, 4096, 0)
            changed()

        watch(self._events, on_event, select.POLLPRI)

    def remove(self) -> None:
        """Remove the empty cgroup."""
        if self.path:
            with contextlib.suppress(OSError):
                os.rmdir(self.path)
