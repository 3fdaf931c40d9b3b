"""Decides where a base backup puts the tablespaces, and checks the space on each file system."""

import os
import shutil
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.owner import AdminError

MIB: Final = 1 << 20
SPARE: Final = 1.1
"""A clone needs this multiple of the primary's data size, because the primary keeps writing."""
RESERVE: Final = 48 * MIB
"""Space for the first WAL segments, and for a server that runs during the copy."""


class Tablespace(NamedTuple):
    oid: str
    origin: Path
    """Its directory on the primary."""
    directory: Path


def links(data: Path) -> dict[str, Path]:
    """Return the tablespace directories of a data directory, by OID."""
    return {x.name: x.parent / x.readlink() for x in data.glob("pg_tblspc/*") if x.is_symlink()}


def contents(directory: Path, instance: Installation) -> set[str]:
    """Return the server's entries in a tablespace, which other major versions may share."""
    return {entry.name for entry in directory.glob(f"PG_{instance.version}_*")}


def nearest(path: Path) -> Path:
    """Return `path`, or the existing directory in which it would be created."""
    return next(one for one in (path, *path.parents) if one.exists())


def tablespaces(
    instance: Installation, origins: Mapping[str, Path], places: Mapping[str, Path]
) -> list[Tablespace]:
    """Place the primary's tablespaces (`origins`) as it does, except for the OIDs in `places`.

    Raises AdminError unless a clone can use those directories.
    """
    own = {path.resolve() for path in links(instance.data).values()}
    found = [Tablespace(oid, path, places.get(oid, path)) for oid, path in origins.items()]
    for _, _, directory in found:
        real, owner = directory.resolve(), instance.owner.name
        if real.is_relative_to(instance.data.resolve()):
            raise AdminError(
                f"the tablespace {directory} is inside the data directory; place it elsewhere "
                "with `quorumdog postgresql clone --tablespace-mapping`"
            )
        if sum(one.directory.resolve() == real for one in found) > 1:
            raise AdminError(f"two tablespaces would share {directory}; give each its own")
        if not os.access(nearest(directory), os.W_OK, effective_ids=True):
            raise AdminError(
                f"{owner} cannot write to the tablespace {directory}; mount its volume, and run "
                f"`install -d -m 700 -o {owner} {directory}`"
            )
        if real not in own and (taken := contents(directory, instance)):
            raise AdminError(
                f"{directory / min(taken)} does not belong to the server in {instance.data}; move "
                "it away if it is unused, or use `quorumdog postgresql clone --tablespace-mapping`"
            )
    return found


def require_space(needs: Iterable[tuple[Path, int]]) -> int:
    """Raise AdminError unless the directories can take that many bytes; return all free bytes."""
    devices: dict[int, tuple[Path, int]] = {}
    for directory, size in needs:
        device = nearest(directory).stat().st_dev
        first, others = devices.get(device, (directory, 0))
        devices[device] = first, others + size
    total = 0
    for directory, size in devices.values():
        free = shutil.disk_usage(nearest(directory)).free
        require_free(directory, free, size)
        total += free
    return total


def require_free(directory: Path, free: int, size: int) -> None:
    needed = int(size * SPARE) + RESERVE
    if free < needed:
        raise AdminError(
            f"no space for a copy: {directory} has {free // MIB} MiB free, and {needed // MIB} MiB "
            "are needed besides any old data; free some space, or enlarge the volume"
        )
