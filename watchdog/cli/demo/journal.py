"""The observation journal: one JSON object per line, written by all processes of the demo.

Each process records only what it has observed, with a timestamp (`t`, CLOCK_BOOTTIME in ns, which
is the same in all namespaces). Results are computed later from this file alone (timeline.py). Each
line is one write() to an O_APPEND descriptor, so lines never interleave.
"""

import json
import os
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any


def now_ns() -> int:
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


class Journal:
    def __init__(self, path: Path) -> None:
        self.path = path
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC
        self._fd = os.open(path, flags, 0o644)

    def write(self, kind: str, t: int | None = None, **fields: object) -> None:
        self.write_all([{"t": now_ns() if t is None else t, "kind": kind, **fields}])

    def write_all(self, observations: Iterable[Mapping[str, object]]) -> None:
        lines = [json.dumps(one, separators=(",", ":")) + "\n" for one in observations]
        if lines:
            os.write(self._fd, "".join(lines).encode())

    def close(self) -> None:
        os.close(self._fd)


def read(path: Path) -> list[dict[str, Any]]:
    """Return all observations sorted by time. ValueError if a line is not JSON."""
    lines = path.read_text(encoding="utf-8").splitlines()
    return sorted((json.loads(line) for line in lines), key=lambda one: int(one["t"]))
