"""A pytest plug-in that gives each run a temporary directory of its own.

By default, the runs of one user share a parent. Each run resets its mode, which locks out the
unprivileged processes of a parallel run. It also deletes what earlier runs left there, which fails
if they had more privileges, as before a pass in a user namespace.
"""

import tempfile
import warnings
from contextlib import suppress
from pathlib import Path

import pytest
from _pytest.pathlib import rm_rf


class RunDirectory:
    """Create it before pytest reads `--basetemp`. A failed or interrupted run keeps its files."""

    def __init__(self, config: pytest.Config) -> None:
        self._path = config.option.basetemp = Path(tempfile.mkdtemp(prefix="pytest-"))
        self._is_kept = False

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._is_kept |= report.failed

    def pytest_keyboard_interrupt(self) -> None:
        self._is_kept = True

    def pytest_unconfigure(self) -> None:
        if not self._is_kept:
            with suppress(OSError), warnings.catch_warnings(action="ignore"):
                rm_rf(self._path)
