"""Creates a bench for each test of the guardian, and removes it afterwards."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.deadlines import daemon_logs
from tests.system.guardian.bench import Bench


@pytest.fixture
def bench(tmp_path: Path) -> Iterator[Bench]:
    """Two namespaces, and a guardian that is not started yet."""
    made = Bench(tmp_path)
    try:
        made.make()
        with daemon_logs.following([made.log]):
            yield made
    finally:
        made.remove()
