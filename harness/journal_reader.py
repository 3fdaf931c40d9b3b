"""Reads the observer's journal while it grows.

The client's probes add hundreds of lines per second, and tests poll the journal. Parsing the whole
file for each poll would take more CPU time than the cluster does.
"""

import json
import threading
from pathlib import Path
from typing import Any, Final

PROBE_KINDS: Final = (b'"kind":"asked"', b'"kind":"answer"')


class JournalReader:
    """Parses each line once. Without `has_probes`, it omits the client's requests and replies."""

    def __init__(self, path: Path, *, has_probes: bool) -> None:
        self._path = path
        self._omitted = () if has_probes else PROBE_KINDS
        self._offset = 0
        self._observations: list[dict[str, Any]] = []
        self._lock = threading.Lock()

    def read(self) -> list[dict[str, Any]]:
        """Return the observations so far, sorted by time."""
        with self._lock, self._path.open("rb") as file:
            file.seek(self._offset)
            *lines, incomplete = file.read().split(b"\n")
            self._observations += [
                json.loads(line) for line in lines if not any(k in line for k in self._omitted)
            ]
            self._offset = file.tell() - len(incomplete)
            self._observations.sort(key=lambda one: one["t"])
            return self._observations.copy()
