"""Finds the PostgreSQL binaries of a data directory, also while its server is down."""

import os
import shutil
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql.rules import command_line

LAST_START: Final = "postmaster.opts"
PACKAGED: Final = ("/usr/lib/postgresql/{}/bin", "/usr/pgsql-{}/bin", "/usr/local/pgsql/bin")
SIZE_MAX: Final = 64 * 1024


def major_version(data: Path) -> str:
    """Return the major version in PG_VERSION. Raises OSError, ValueError."""
    version = (data / "PG_VERSION").read_text(encoding="utf-8").strip()
    if not version.isdecimal():
        raise ValueError(f"{data}/PG_VERSION does not name a supported major version")
    return version


def last_start(data: Path, uid: int) -> list[str]:
    """Return the command line of the server's last start; empty if it is unknown.

    `postmaster.opts` is trusted only if `uid` owns it, because the file determines which programs
    will run as that user.
    """
    try:
        descriptor = os.open(data / LAST_START, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        with os.fdopen(descriptor, "rb") as file:
            if os.fstat(descriptor).st_uid != uid:
                return []
            return command_line.split(os.fsdecode(file.read(SIZE_MAX) or b""))
    except OSError:
        return []


def directory(version: str, *executables: str) -> Path:
    """Return PostgreSQL's bin directory, trying the directories of `executables` first."""
    paths = [Path(name).parent for name in executables if name.startswith("/")]
    paths += [Path(path.format(version)) for path in PACKAGED]
    paths += [Path(found).resolve().parent for found in [shutil.which("postgres")] if found]
    for path in paths:
        if os.access(path / "pg_controldata", os.X_OK):
            return path
    raise FileNotFoundError(
        f"cannot find the binaries of PostgreSQL {version}; install them, or start the server once"
    )


def installed(data: Path) -> set[str]:
    """Return the names of PostgreSQL's installed `p*` programs. Raises OSError, ValueError."""
    version, started = major_version(data), last_start(data, data.stat().st_uid)[:1]
    try:
        path = directory(version, *started)
    except FileNotFoundError:
        if not started:
            return set()
        path = Path(started[0]).parent
    return {file.name for file in path.glob("p*") if os.access(file, os.X_OK)}
