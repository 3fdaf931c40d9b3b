"""The cgroups of the services, and how all that is held is killed (docs/services-internals.md).

Guardian, sentinel, the next guardian and the service runner share only this tree, in memory:
    permit-EPOCH     services may start; the guardian creates it, and it is removed first
    held-EPOCH/NAME  the processes of a service; when it is removed, no late start can enter it
    kept/NAME        the processes of a service that runs on every node
    stopping/NAME    a stop without a lease; the service has not stopped while a process is here
    readers/NAME     processes that drop the output of the service; they end with it
    also/NAME/PATH   the cgroup PATH is killed, too: a unit, or a promoted service
    owed/NAME        a kill is not enough: this node is off only after the agent's stop
"""

import contextlib
import os
from typing import Final

from watchdog.guardian.hooks.hook_group import find_mount
from watchdog.guardian.programs import processes
from watchdog.system import libc
from watchdog.timing import clock
from watchdog.timing.instant import MS

PREFIX: Final = "quorumdog-services-"
USUAL_MOUNT: Final = "/sys/fs/cgroup"
NEEDED: Final = (
    "services need cgroups, so that all their processes can be killed, but {}; "
    "run quorumdog as root, and give a container a writable cgroup2"
)
PERMIT: Final = "permit-"
HELD: Final = "held-"
SLASH: Final = "|"
"""Stands for `/` in PATH. The name of a unit cannot contain it."""
UNIT_QUIET_NS: Final = 50 * MS
"""systemd removes the cgroup of a unit that has ended. One that is only empty may be between two
commands, so it counts only after this time."""


def mount() -> str:
    """Where cgroup2 is; "" if nowhere."""
    found = find_mount(_read("/proc/self/mountinfo"))
    return found if found and os.path.exists(f"{found}/cgroup.procs") else ""


def provide() -> str:
    """Mount cgroup2 if its place is empty, as it is after `ip netns exec`. Returns `fault`."""
    if _is_mountable():
        # Its options apply to the whole machine, so those that are in use must be repeated.
        lines = _read("/proc/1/mountinfo").splitlines()
        options = next((line.split()[-1] for line in lines if " - cgroup2 " in line), "")
        try:
            libc.mount("cgroup2", USUAL_MOUNT, options)
        except OSError as error:
            return NEEDED.format(f"cgroup2 cannot be mounted: {error.strerror}")
    return fault()


def fault() -> str:
    """Why services cannot run on this machine; "" if they can."""
    place = mount()
    if (place and os.access(place, os.W_OK)) or _is_mountable():
        return ""
    return NEEDED.format(f"{place} is not writable" if place else "cgroup2 is not mounted")


def _is_mountable() -> bool:
    is_free = not mount() and os.path.isdir(USUAL_MOUNT) and not os.listdir(USUAL_MOUNT)
    return is_free and os.geteuid() == 0


class ServiceGroups:
    """The tree of one node. `name`: PREFIX and the tag of the node.

    Nothing here waits for a disk or for another process.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.mount = mount() or USUAL_MOUNT
        self.root = f"{self.mount}/{name}"
        self.has_killed = False
        self._empty_ns: dict[str, int] = {}

    # --- for the guardian

    def permit(self, epoch: int) -> None:
        """Let services start in this epoch. Raises OSError."""
        self.has_killed = False
        for kind in (HELD, PERMIT):
            make(f"{self.root}/{kind}{epoch}")

    def end(self) -> str:
        """End the permit, and SIGKILL all that is held. Returns what is left; "": no process."""
        for permit in _below(self.root, PERMIT):
            remove(permit)
        for held in _below(self.root, HELD):
            self.has_killed |= kill(held)
            remove(held)
        # The runner names a cgroup before it enters `held`. So without `held` the list is complete.
        is_left = is_open = bool(_below(self.root, HELD))
        for service in _below(f"{self.root}/also"):
            for link in _below(service):
                if not self._end_other(self._target(link)):
                    is_left = True
                elif not is_open:
                    remove(link)
        if is_left:
            return "processes of services"
        self._empty_ns.clear()
        return ""

    def owed(self) -> list[str]:
        """The services that the agent must stop before this node is off."""
        return [os.path.basename(path)[1:] for path in _below(f"{self.root}/owed")]

    def tidy(self) -> None:
        """At the end of the daemon: remove the cgroups without processes."""
        if not self.end() and not self.owed():
            remove(self.root)

    def _end_other(self, path: str) -> bool:
        if kill(path):
            self.has_killed = True
            self._empty_ns.pop(path, None)
            return False
        if path.startswith(self.root) or not os.path.isdir(path):
            return True
        now_ns = clock.now().boot_ns
        return now_ns - self._empty_ns.setdefault(path, now_ns) >= UNIT_QUIET_NS

    def _target(self, link: str) -> str:
        return f"{self.mount}/{os.path.basename(link).replace(SLASH, '/')}"

    # --- for the runner

    def is_permitted(self, epoch: int) -> bool:
        """True while services may run in this epoch."""
        return os.path.isdir(f"{self.root}/{PERMIT}{epoch}")

    def held(self, name: str, epoch: int) -> str:
        """The cgroup of a service that ends with the lease."""
        return f"{self.root}/{HELD}{epoch}/{_entry(name)}"

    def hold(self, name: str, epoch: int) -> str:
        """Create that cgroup, and return it. Raises OSError if the lease has ended."""
        path = self.held(name, epoch)
        with contextlib.suppress(FileExistsError):
            os.mkdir(path, 0o755)
        return path

    def start_pattern(self, name: str) -> str:
        """A glob that matches while the unit of this service may start: it is held, or tested."""
        return f"{self.root}/{HELD}*/[_+]{name}"

    def trial_marks(self, name: str) -> list[str]:
        """The directories that let `service test` start its unit; none without a lease."""
        return [f"{held}/+{name}" for held in _below(self.root, HELD)]

    def kept(self, name: str) -> str:
        """The cgroup of a service that runs on every node."""
        return f"{self.root}/kept/{_entry(name)}"

    def readers(self, name: str) -> str:
        """The cgroup of the processes that drop the output of its daemons."""
        return f"{self.root}/readers/{_entry(name)}"

    def stopping(self, name: str) -> str:
        """The cgroup of a stop that needs no lease. The guardian does not kill it."""
        return f"{self.root}/stopping/{_entry(name)}"

    def epoch_of(self, name: str) -> int:
        """The epoch in which this service is held; 0: none."""
        epochs = (int(path.rpartition("-")[2]) for path in _below(self.root, HELD))
        return next((epoch for epoch in epochs if os.path.isdir(self.held(name, epoch))), 0)

    def link(self, name: str, path: str) -> None:
        """Let the cgroup `path` be killed with the lease. Raises OSError."""
        link = os.path.relpath(path, self.mount).replace("/", SLASH)
        make(f"{self.root}/also/{_entry(name)}/{link}")

    def all_of(self, name: str) -> list[str]:
        """Every cgroup in which this service may have processes."""
        others = map(self._target, _below(f"{self.root}/also/{_entry(name)}"))
        return [self.held(name, self.epoch_of(name)), self.kept(name), self.stopping(name), *others]

    def owe(self, name: str) -> None:
        """This node is not off until `release`. Raises OSError."""
        make(f"{self.root}/owed/{_entry(name)}")

    def waive(self, name: str) -> None:
        """A kill is enough to end this service."""
        remove(f"{self.root}/owed/{_entry(name)}")

    def release(self, name: str) -> None:
        """The service is not held any more."""
        remove(self.held(name, self.epoch_of(name)))
        for kind in ("stopping", "also", "owed"):
            remove(f"{self.root}/{kind}/{_entry(name)}")


def make(path: str) -> None:
    """Create a cgroup and those above it. Services read their limits there. Raises OSError."""
    if not os.path.isdir(path):
        make(os.path.dirname(path))
        with contextlib.suppress(FileExistsError):
            os.mkdir(path)
        os.chmod(path, 0o755)  # noqa: S103 as systemd does


def remove(path: str) -> None:
    """Remove a cgroup and those below it, as far as they have no process."""
    for child in _below(path):
        remove(child)
    with contextlib.suppress(OSError):
        os.rmdir(path)


def is_populated(path: str) -> bool:
    """True if a process is in this cgroup, or below it."""
    return "populated 1" in _read(f"{path}/cgroup.events")


def kill(path: str) -> bool:
    """SIGKILL all in a cgroup and below it. False if there was no process."""
    if not is_populated(path):
        return False
    try:
        processes.kill_cgroup(path)
    except OSError:  # before Linux 5.14
        for pid in map(int, _read(f"{path}/cgroup.procs").split()):
            if found := processes.stat_of(pid):
                processes.kill(pid, found.start)
        for child in _below(path):
            kill(child)
    return True


def _entry(name: str) -> str:
    """A name that no file of the kernel has, not even for a service called `cpu.stat`."""
    return f"_{name}"


def _below(path: str, prefix: str = "") -> list[str]:
    try:
        with os.scandir(path) as entries:
            return [one.path for one in entries if one.is_dir() and one.name.startswith(prefix)]
    except (FileNotFoundError, NotADirectoryError):
        return []


def _read(path: str) -> str:
    try:
        with open(path, errors="replace") as file:
            return file.read()
    except OSError:
        return ""
