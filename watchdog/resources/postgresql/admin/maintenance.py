"""Recognizes an operator's program that is working on a stopped server's data directory.

These programs take no lock, or hold it only part of the time. A start, a rewind or even a new
`standby.signal` would make them fail, or damage the data.
"""

import os
from collections.abc import Collection
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import postmaster
from watchdog.resources.postgresql.admin import commands
from watchdog.resources.postgresql.admin.commands import AdminError

CREATING: Final = ("initdb", "pg_upgrade")
MODIFYING: Final = (*CREATING, "pg_checksums", "pg_resetwal", "pg_rewind", "postgres")
"""`postgres` counts only in single-user mode."""


def require_unused(data: Path, programs: Collection[str]) -> None:
    """Raise AdminError if the server is down, and one of `programs` uses `data`. Raises OSError."""
    if not data.exists() or postmaster.find(data) is not None:
        return
    names: dict[int, str] = {}

    def is_user(entry: Path) -> bool:
        pid = int(entry.name)
        names[pid] = name = os.fsdecode((entry / "comm").read_bytes()).strip()
        if name == "postgres" and b"\0--single\0" not in (entry / "cmdline").read_bytes():
            return False
        return name in programs and commands.inspect_process(pid, lambda: _uses(entry, data))

    for pid in commands.processes(is_user):
        raise AdminError(f"{names[pid]} (process {pid}) is working on {data}; wait for it to exit")


def _uses(entry: Path, data: Path) -> bool:
    """Return True if `data` is the working directory, an argument, or in PGDATA or its like."""
    _, *arguments = os.fsdecode((entry / "cmdline").read_bytes()).split("\0")
    variables = os.fsdecode((entry / "environ").read_bytes()).split("\0")
    if f"{commands.MARK}={data}" in variables:
        return False  # the orphan of an earlier job, which is killed
    assignments = (one for one in (*arguments, *variables) if one.startswith(("--", "PGDATA")))
    paths = [".", *(one.removeprefix("-D") for one in arguments)]
    paths += [one.partition("=")[2] for one in assignments]
    directory = (entry / "cwd").readlink()
    return os.path.realpath(data) in {os.path.realpath(directory / path) for path in paths}
