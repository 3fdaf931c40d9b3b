"""Locates and reports the diverged or unarchived WAL that was saved from a former primary."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from watchdog.log.writer import LogWriter

NODE_FILES: Final = "node-files"
"""A directory in the workspace that exists only during a rewind."""
README: Final = "README"
"""Written last, so it marks a complete set of saved segments."""


def workspace(data: Path) -> Path:
    """Return quorumdog's directory next to the data directory, which `pg_rewind` does not touch."""
    real = data.resolve()
    return real.with_name(f"{real.name}.quorumdog")


def directory(data: Path) -> Path:
    """Return the directory for saved WAL, which has one subdirectory per divergence."""
    return workspace(data) / "diverged-wal"


def saved(data: Path) -> list[Path]:
    """Return the directories with a complete set of diverged WAL, oldest first."""
    try:
        readmes = sorted(directory(data).glob(f"*/{README}"), key=lambda x: x.stat().st_mtime)
    except OSError:
        return []
    return [readme.parent for readme in readmes]


def unarchived(data: Path) -> Path:
    """Return the directory for the WAL files that a former primary could not archive."""
    return workspace(data) / "unarchived-wal"


def notices(data: Path) -> Iterator[str]:
    """Yield the warnings about saved WAL that `status` shows."""
    if found := saved(data):
        yield (
            f"WAL that the primary never received is kept in {found[-1]}; "
            "inspect it with pg_waldump, then delete the directory"
        )
    if os.path.isdir(unarchived(data)):  # noqa: PTH112 Path.is_dir raises without permission
        yield (
            "the WAL archive has a gap: this server could not archive the files in "
            f"{unarchived(data)}; archive them (the archive may have a partial copy of the first) "
            "or take a new base backup, then delete the directory"
        )


class DivergedWalLog:
    """Logs one warning for each directory of saved diverged WAL, even if it existed at start-up."""

    def __init__(self, data: Path, log: LogWriter) -> None:
        self._data = data
        self._log = log
        self._known: list[Path] = []

    def update(self) -> None:
        found = saved(self._data)
        for path in found:
            if path not in self._known:
                self._log.warning("diverged_wal_saved", path=str(path))
        self._known = found
