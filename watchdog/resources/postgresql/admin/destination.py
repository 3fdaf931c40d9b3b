"""Inspects and creates the data directory for `quorumdog postgresql clone`.

Unlike that of a rejoin, it may be missing or empty, or hold an unrelated database.
"""

import os
import pwd
import re
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import binaries, files, postmaster, prepared_file
from watchdog.resources.postgresql.admin import commands, durable, installation, node_files, standby
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.owner import AdminError, DataOwner, as_root, owner_of
from watchdog.resources.postgresql.admin.state import AdoptionFile
from watchdog.resources.postgresql.rules import control, timelines
from watchdog.resources.postgresql.rules.cloning import LocalData

FIRST_USER_OID: Final = 16384
_version: Final = re.compile(r"\(PostgreSQL\) (\d+)")


def owner_for(data: Path, state: AdoptionFile) -> DataOwner:
    """Return the user who owns `data`, or will. Raises AdminError, OSError."""
    if data.exists() and not data.is_dir():
        raise AdminError(f"{data} is not a directory\ncorrect `data` in [postgresql]")
    if data.exists() and (data.stat().st_uid or {x.name for x in data.iterdir()} - {"lost+found"}):
        return owner_of(data)
    uid, _, directory = state.changes.owner.partition(":")
    if directory == str(data):
        return DataOwner(int(uid))
    try:
        return DataOwner(os.getuid() or pwd.getpwnam("postgres").pw_uid)
    except KeyError:
        raise AdminError("there is no user postgres\ninstall the PostgreSQL server") from None


def is_owned(data: Path, owner: DataOwner) -> bool:
    return data.exists() and data.stat().st_uid == owner.uid


def inspect(data: Path) -> LocalData:
    """Raises AdminError if `data` is something other than a data directory, and OSError."""
    for path in (data, data / "pg_wal"):
        if path.is_symlink() and not path.exists():
            raise AdminError(
                f"{path} is a link to the missing {path.readlink()}\nmount or create it"
            )
    if not any((data / name).exists() for name in ("base", "global")):
        known = (*node_files.SERVER, *node_files.CONFIGURATION, *node_files.DIRECTORIES)
        for entry in sorted(data.glob("[!.]*")):
            if not any(
                map(entry.match, (*known, "*.log", prepared_file.FILE, binaries.LAST_START))
            ):
                raise AdminError(
                    f"{data} is neither empty nor a data directory: it contains {entry.name}\n"
                    "correct `data` in [postgresql], or move its contents away"
                )
        return LocalData(exists=any(data.glob("pg_wal/0*")))
    names = (
        path.name
        for pattern in ("base/*", "base/*/*", "pg_tblspc/*")
        for path in data.glob(pattern)
    )
    local = LocalData(
        exists=True,
        was_primary=not (data / standby.SIGNAL).exists(),
        is_running=postmaster.find(data) is not None,
        is_prepared=(data / prepared_file.FILE).exists(),
        has_tables=any(name.isdecimal() and int(name) >= FIRST_USER_OID for name in names),
    )
    with suppress(OSError, ValueError):
        found = files.control_of(data)
        in_recovery = found.state in (control.SHUT_DOWN_IN_RECOVERY, control.IN_ARCHIVE_RECOVERY)
        was_primary = local.was_primary or not (in_recovery or (data / files.BACKUP_LABEL).exists())
        timeline, _ = timelines.replayed(found)
        return local._replace(system=found.system, timeline=timeline, was_primary=was_primary)
    return local


def find(data: Path, owner: DataOwner, state: AdoptionFile, version: str = "") -> Installation:
    """Return the installation for `data`. Raises AdminError, OSError, ValueError.

    If `data` has no version, it is that of `version`, or by default any installed one.
    """
    started = state.last_start()
    if (data / "PG_VERSION").exists():
        return installation.find(data, owner, started)
    packaged = (Path("/").glob(f"{path.format('*')[1:]}/postgres") for path in binaries.PACKAGED)
    programs = [*started.command[:1], *(str(x) for found in packaged for x in sorted(found))]
    found: dict[str, Path] = {}
    for program in filter(None, [*programs, shutil.which("postgres")]):
        directory = Path(program).resolve().parent
        with suppress(AdminError):
            output = commands.run(program, "-V", popen_args=owner.popen_args({}))
            found.setdefault("".join(_version.findall(output)), directory)
    if not found:
        raise AdminError("no PostgreSQL server is installed here\ninstall the primary's version")
    if version and version not in found:
        raise AdminError(
            f"the primary runs PostgreSQL {version}, and this machine has {', '.join(found)}\n"
            f"install PostgreSQL {version}: a standby needs the same major version"
        )
    version = version or max(found)
    cluster = installation.debian_cluster(data, version)
    home = installation.DEBIAN / version / cluster if cluster else data
    config = home / installation.CONFIGURATION
    return Installation(
        data, owner, version, found[version], config, cluster, (), started.environment
    )


def create(data: Path, owner: DataOwner) -> None:
    """Make `data` a directory that PostgreSQL accepts. Raises AdminError, OSError."""
    with suppress(PermissionError):
        durable.make_directory(data)
    if not is_owned(data, owner):
        _create_as_root(data, owner)
    if data.stat().st_mode & 0o025:  # except for the bit of `standby.block_starts`
        data.chmod(0o700)


def _create_as_root(data: Path, owner: DataOwner) -> None:
    """Only root's links are followed, so the owner cannot choose the directory that it gets."""
    with as_root():
        directory = os.open("/", os.O_RDONLY)
        try:
            for count, name in enumerate(data.parts[1:], 2):
                with suppress(FileExistsError):
                    mask = os.umask(0o022)
                    try:
                        os.mkdir(
                            name, 0o700 if count == len(data.parts) else 0o755, dir_fd=directory
                        )
                    finally:
                        os.umask(mask)
                    os.fsync(directory)
                status, parent = os.fstat(directory), directory
                is_roots = status.st_uid == 0 and not status.st_mode & 0o022
                flags = os.O_RDONLY | os.O_DIRECTORY | (0 if is_roots else os.O_NOFOLLOW)
                directory = os.open(name, flags, dir_fd=parent)
                os.close(parent)
            if {*os.listdir(directory)} - {"lost+found"}:  # noqa: PTH208 a descriptor
                raise AdminError(f"{data} is not empty\ngive it to {owner.name}")
            os.fchown(directory, owner.uid, owner.gid)
        finally:
            os.close(directory)
