"""Finds the processes of a systemd unit: by the name of its control group below the cgroup2 mount.

Rule: only the control group counts, not the command line. If the unit is not in the cgroup2 tree,
systemd's own v1 tree is searched.
"""

import os
from typing import Final

from watchdog.system import procfs

FOLDERS_MAX: Final = 20_000
"""Maximum number of control groups in a search."""
SUFFIXES: Final = (".service", ".scope", ".slice")


def roots() -> list[str]:
    """Return where control groups are mounted, version 2 first."""
    named = [where for where, options in procfs.mounts("cgroup") if "name=systemd" in options]
    return [where for where, _ in procfs.mounts("cgroup2")] + named


def find(unit: str) -> str | None:
    """Return the folder of the unit's control group; None while the unit is not running."""
    names = {unit} if unit.endswith(SUFFIXES) else {f"{unit}.service"}
    seen = 0
    for root in roots():
        for folder, below, _ in os.walk(root):
            for name in names.intersection(below):
                path = f"{folder}/{name}"
                if members(path):
                    return path
            seen += 1
            if seen > FOLDERS_MAX:
                return None
    return None


def members(folder: str) -> frozenset[int]:
    """Return the processes in a control group and in those below it."""
    found: set[int] = set()
    for count, (inner, _, _) in enumerate(os.walk(folder)):
        if count > FOLDERS_MAX:
            break
        found.update(_procs(inner))
    return frozenset(found)


def _procs(folder: str) -> list[int]:
    return [int(line) for line in procfs.read_all(f"{folder}/cgroup.procs").split()]
