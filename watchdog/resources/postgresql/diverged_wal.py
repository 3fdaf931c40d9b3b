"""Where a rejoin keeps the WAL that it discards, and how the operator learns of it."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from watchdog.log.writer import LogWriter

README: Final = "README"
"""Written last, so it marks a finished set of segments."""


def workspace(data: Path) -> Path:
    """The directory beside the data that `pg_rewind` does not touch."""
    real = data.resolve()
    return real.with_name(f"{real.name}.quorumdog")


def directory(data: Path) -> Path:
    """It has a subdirectory for each divergence."""
    return workspace(data) / "diverged-wal"


def saved(data: Path) -> list[Path]:
    """The finished sets, oldest first."""
    try:
        readmes = sorted(
            directory(data).glob(f"*/{README}"), key=lambda readme: readme.stat().st_mtime
        )
    except OSError:
        return []
    return [readme.parent for readme in readmes]


def unarchived(data: Path) -> Path:
    """It has the files that a former primary could not archive."""
    return workspace(data) / "unarchived-wal"


def notices(data: Path) -> Iterator[str]:
    """The texts for `status`."""
    if found := saved(data):
        yield (
            f"WAL that the primary never received is kept in {found[-1]}; "
            "inspect it with pg_waldump, then delete the directory"
        )
    if os.path.isdir(unarchived(data)):  # noqa: PTH112 Path.is_dir raises without permission
        yield (
            "the WAL archive has a gap: this server could not archive the files in "
            f"{unarchived(data)}; archive them (the first may be there incompletely) or take a new "
            "base backup, then delete the directory"
        )


class DivergedWalLog:
    """Logs each set once, also those from before the keeper's start."""

    def __init__(self, data: Path, log: LogWriter) -> None:
        self._data = data
        self._log = log
        self._known: list[Path] = []

    def update(self) -> None:
        """Log the sets that are new."""
        found = saved(self._data)
        for path in found:
            if path not in self._known:
                self._log.warning("diverged_wal_saved", path=str(path))
        self._known = found
