"""Finds the processes of a systemd unit by its cgroup, trying cgroup v2 before v1."""

import os
from typing import Final

from watchdog.system import procfs

CGROUPS_MAX: Final = 20_000
SUFFIXES: Final = (".service", ".scope", ".slice")


def roots() -> list[str]:
    """Return the cgroup mount points, version 2 first."""
    named = [where for where, options in procfs.mounts("cgroup") if "name=systemd" in options]
    return [where for where, _ in procfs.mounts("cgroup2")] + named


def find(unit: str) -> str | None:
    """Return the cgroup directory of a systemd unit, or None if the unit is not running."""
    names = {unit} if unit.endswith(SUFFIXES) else {f"{unit}.service"}
    seen = 0
    for root in roots():
        for directory, below, _ in os.walk(root):
            for name in names.intersection(below):
                path = f"{directory}/{name}"
                if members(path):
                    return path
            seen += 1
            if seen > CGROUPS_MAX:
                return None
    return None


def members(directory: str) -> frozenset[int]:
    """Return the pids in a cgroup and its descendants."""
    found: set[int] = set()
    for count, (inner, _, _) in enumerate(os.walk(directory)):
        if count > CGROUPS_MAX:
            break
        found.update(_procs(inner))
    return frozenset(found)


def _procs(directory: str) -> list[int]:
    return [int(line) for line in procfs.read_all(f"{directory}/cgroup.procs").split()]
