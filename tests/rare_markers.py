"""A pytest plug-in that makes `-m slow` and `-m promise` import only the files with that marker.

Those are found by their text. Every other run verifies that this would miss none of its tests.
"""

from functools import cache
from pathlib import Path
from typing import Final

import pytest

MARKERS: Final = ("slow", "promise")


@cache
def _mentions(file: Path, marker: str) -> bool:
    return f"mark.{marker}".encode() in file.read_bytes()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    marker = config.option.markexpr
    is_concerned = marker in MARKERS and collection_path.match("test_*.py")
    return True if is_concerned and not _mentions(collection_path, marker) else None


def pytest_itemcollected(item: pytest.Item) -> None:
    for marker in item.iter_markers():
        if marker.name in MARKERS and not _mentions(item.path, marker.name):
            raise pytest.UsageError(f"{item.nodeid}: write pytest.mark.{marker.name} in its file")
