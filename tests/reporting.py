"""A pytest plug-in that summarizes each failure, and records the duration of each test file.

A summary has the test, its assertion, and the command that repeats it. tests/suites finds these in
the output, and prints them again at the end of a run. The variable TEST_DURATIONS names the file
that collects the durations.
"""

import os
import shlex
import sys
from collections import Counter
from collections.abc import Generator
from pathlib import Path
from typing import Final

import pytest

from harness.safety import is_broken
from tests.suites import durations, summaries
from tests.suites.summaries import Kind

MESSAGE_LINES: Final = 4
VARIABLES: Final = ("POSTGRESQL", "HOST_SEEDS")
"""The environment variables that change what a test does."""


def describe(error: pytest.ExceptionInfo[BaseException], file: Path) -> list[str]:
    """Return the last statement of the test's `file` that ran, and the start of the message."""
    lines = []
    if entries := [entry for entry in error.traceback if entry.path == file]:
        statement = " ".join(str(entries[-1].statement).split())
        lines.append(f"{os.path.relpath(file)}:{entries[-1].lineno + 1}: {statement}")
    cause = error.value
    while isinstance(cause, BaseExceptionGroup):
        cause = cause.exceptions[0]
    message = f"{type(cause).__name__}: {cause}".removesuffix(": ")
    return lines + [line for line in message.splitlines() if line.strip()][:MESSAGE_LINES]


def command_for(test: str, seed: int | None) -> str:
    """With the `seed`, the test's whole file can be repeated in the same order."""
    settings = [f"{name}={shlex.quote(os.environ[name])}" for name in VARIABLES if os.getenv(name)]
    order = [] if seed is None else [f"--randomly-seed={seed}"]
    words = [os.path.relpath(sys.executable), "-m", "pytest", *order, test]
    return " ".join([*settings, shlex.join(words)])


class Reporter:
    """With xdist, a worker's findings reach the main process as attributes of its reports."""

    def __init__(self) -> None:
        self._file = os.environ.pop(durations.VARIABLE, "")  # not for workers and nested runs
        self._seconds: Counter[str] = Counter()
        self._running: set[str] = set()
        self._failed: dict[str, tuple[Kind, list[str]]] = {}

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.failed and call.excinfo:
            report.summary = describe(call.excinfo, item.path)
            if is_broken(call.excinfo.value):
                report.kind = Kind.UNSAFE.value
        return report

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self._running.add(nodeid)

    def pytest_runtest_logfinish(self, nodeid: str) -> None:
        self._running.discard(nodeid)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._seconds[report.fspath] += report.duration
        self._note(report)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        self._note(report)

    def _note(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        """Keep the first failure of a test, unless a later one is a safety violation."""
        kind = Kind(getattr(report, "kind", Kind.FAILURE))
        if report.failed and (report.nodeid not in self._failed or kind is Kind.UNSAFE):
            last_lines = report.longreprtext.splitlines()[-MESSAGE_LINES:]
            self._failed[report.nodeid] = kind, getattr(report, "summary", last_lines)

    def pytest_keyboard_interrupt(self, excinfo: pytest.ExceptionInfo[BaseException]) -> None:
        for test in self._running - self._failed.keys():
            file = Path(test.partition("::")[0]).absolute()
            self._failed[test] = Kind.INTERRUPTED, describe(excinfo, file)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        seed = terminalreporter.config.getoption("randomly_seed", None)
        if self._failed:
            terminalreporter.section("how to repeat")
        for test, (kind, lines) in self._failed.items():
            terminalreporter.write_line(
                summaries.render(kind, test, lines, command_for(test, seed))
            )

    def pytest_unconfigure(self) -> None:
        if self._file:
            durations.append(Path(self._file), self._seconds)
