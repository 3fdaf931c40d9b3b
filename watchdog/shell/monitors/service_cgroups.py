"""Reads from the kernel whether the exclusive services have stopped, if no process can report it.

`watchdog.guardian.resources.service_groups` defines the cgroup tree. The guardian or the sentinel
removes an entry only after its processes have exited, and only the runner clears an owed stop.
"""

import contextlib
import os
from pathlib import Path
from typing import Final

from watchdog.core.events import Event, PendingStopsChanged, ServicesGone
from watchdog.system import procfs
from watchdog.system.digest import sha256

USUAL_MOUNT: Final = "/sys/fs/cgroup"
"""Where the guardian mounts cgroup2 if a reload adds the first service."""


class ServiceCgroups:
    def __init__(self, data_dir: str, mount: str = "") -> None:
        mountinfo = os.fsdecode(procfs.read_all("/proc/self/mountinfo"))
        mount = mount or procfs.find_cgroup_mount(mountinfo) or USUAL_MOUNT
        self._root: Path | None = None
        self._pending = PendingStopsChanged(has_any=False)
        with contextlib.suppress(OSError):  # read now, because the disk may hang later
            status = Path(data_dir).stat()
            tag = sha256(f"{status.st_dev}:{status.st_ino}".encode()).hex()[:12]
            self._root = Path(mount, f"quorumdog-services-{tag}")

    def poll(self, *, is_stop_awaited: bool) -> list[Event]:
        """Return what the election must learn about the tree."""
        events: list[Event] = []
        has_stray = self._may_have("stray")
        pending = PendingStopsChanged(has_stray or self._may_have("owed"), has_stray)
        if pending != self._pending:
            self._pending = pending
            events.append(pending)
        if is_stop_awaited and self._are_stopped():
            events.append(ServicesGone())
        return events

    def _may_have(self, kind: str) -> bool:
        """Return True if a service has a marker of this kind, or that is unknown."""
        try:
            return self._root is None or bool(_children(self._root / kind))
        except OSError as error:
            return not isinstance(error, FileNotFoundError)

    def _are_stopped(self) -> bool:
        """Return True if no service runs, may start or owes a stop; False if that is unknown."""
        with contextlib.suppress(OSError):
            return self._root is not None and _is_torn_down(self._root)
        return False


def _is_torn_down(root: Path) -> bool:
    if any(x.name.startswith(("permit-", "held-")) for x in _children(root)):
        return False
    # Nothing can start any more, so a second listing has the markers of every start.
    found = {x.name: _children(x) for x in _children(root) if x.name in ("also", "leased", "owed")}
    has_links = any(map(_children, found.pop("also", [])))
    return not (has_links or any(found.values()))


def _children(path: Path) -> list[Path]:
    with os.scandir(path) as entries:
        return [Path(entry.path) for entry in entries if entry.is_dir()]
