"""Keeps the data ranks of the promotable services across restarts of the runner and the daemon.

The state file survives a reboot, but is written in the background, so it never calls an instance
live. A file below /run has the complete ranks, and is written before the next agent action begins.
"""

import contextlib
from collections.abc import Mapping
from pathlib import Path

from watchdog.resources.services.rules import payload
from watchdog.resources.services.rules.payload import DataRank, ServicesPayload


def durable(ranks: Mapping[str, DataRank]) -> dict[str, DataRank]:
    """Return `ranks` as they are after a reboot."""
    return {
        name: rank._replace(is_live=False, is_syncing=False, is_forced=False)
        for name, rank in ranks.items()
    }


class RankFile:
    def __init__(self, directory: str) -> None:
        self._path = Path(directory, "ranks")
        self._written: Mapping[str, DataRank] = {}

    def restore(self, stored: ServicesPayload) -> ServicesPayload:
        """Return the state file's contents, with the ranks of this boot in place of its own."""
        found = None
        with contextlib.suppress(OSError, ValueError):
            found = payload.read(self._path.read_text())
        ranks = found.ranks if found else {}
        return stored._replace(ranks={x: ranks.get(x, rank) for x, rank in stored.ranks.items()})

    def write(self, ranks: Mapping[str, DataRank]) -> None:
        """Write `ranks` if they have changed. After a failure the file is invalid, not outdated."""
        if ranks != self._written:
            with contextlib.suppress(OSError):
                self._path.parent.mkdir(parents=True, exist_ok=True)
                self._path.write_text(ServicesPayload(ranks=ranks).text)
                self._written = ranks
