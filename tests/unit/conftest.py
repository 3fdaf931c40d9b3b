"""Fixtures of the unit tests."""

import tempfile
from pathlib import Path

import pytest


@pytest.fixture
def tmp_path(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Replace pytest's fixture, which lists thousands of siblings to number each new directory."""
    return Path(tempfile.mkdtemp(dir=tmp_path_factory.getbasetemp()))
