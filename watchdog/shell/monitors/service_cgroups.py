"""Reads from the kernel whether the exclusive services have stopped, if no process can report it.

`watchdog.guardian.resources.service_groups` defines the cgroup tree. The guardian or the sentinel
removes an entry only after its processes have exited, and only the runner clears an owed stop.
"""

import contextlib
import os
from pathlib import Path
from typing import Final

from watchdog.system.digest import sha256

MOUNTS: Final = ("/sys/fs/cgroup", "/sys/fs/cgroup/unified")


class ServiceCgroups:
    def __init__(self, data_dir: str, mounts: tuple[str, ...] = MOUNTS) -> None:
        self._roots: list[Path] = []
        with contextlib.suppress(OSError):  # read now, because the disk may hang later
            status = Path(data_dir).stat()
            tag = sha256(f"{status.st_dev}:{status.st_ino}".encode()).hex()[:12]
            self._roots = [Path(mount, f"quorumdog-services-{tag}") for mount in mounts]

    def are_stopped(self) -> bool:
        """Return True if no service runs, may start or owes a stop; False if that is unknown."""
        for root in self._roots:
            with contextlib.suppress(OSError):
                return _is_torn_down(root)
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
