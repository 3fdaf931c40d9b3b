"""The cluster fixture of the system tests, configured for benchmarks."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from harness.cluster import SystemCluster, run_cluster
from watchdog.cli.demo.lab import Interrupt

QUIET_MS: Final = 10_000
"""The interval of the observer's client when its requests are not being measured."""


@contextmanager
def running(ask_every_ms: int = QUIET_MS, **options: Any) -> Iterator[SystemCluster]:
    """Three nodes with cgroups, as in an installation. Ctrl-C stops them cleanly."""
    interrupt = Interrupt()
    try:
        with run_cluster(
            ask_every_ms=ask_every_ms, serves=False, cgroups=True, interrupt=interrupt, **options
        ) as cluster:
            yield cluster
    finally:
        interrupt.release()
