"""A pytest plug-in: repeats a test that failed while this machine stood still.

If other machines get the processors, a test that says "nothing moves" may fail although the product
is right. Two holders are never excused (exclusion.py), nor is any failure on a steady machine.
Shared clusters are ended after each failure, so that the repetition or the next test gets new ones.
The summary lists every repetition.
With `--failed-to FILE` the run writes which tests failed, and which of them may be run once more.
"""

import json
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import pytest
from _pytest.runner import runtestprotocol
from _pytest.terminal import TerminalReporter

from tests.system.exclusion import broken_now, is_broken
from tests.system.stolen import STOOD_STILL_MS, Sampler

TRIES_MAX: Final = 3
REPETITIONS_MAX: Final = 12
"""In one run. On a machine that is never steady the other failures count."""
LINE_MAX: Final = 200
NOT_BY_TIME: Final = (pytest.skip.Exception, pytest.exit.Exception, SyntaxError, ImportError)
Failures = Sequence[BaseException | None]
"""The exceptions of each phase that has failed; None: it failed without one."""


class Repetition(NamedTuple):
    """A failure that did not count."""

    test: str
    stolen_ms: int
    line: str


@dataclass(frozen=True)
class Try:
    """One run of a test: its reports, its exceptions, and the stolen time until the failure."""

    reports: list[pytest.TestReport]
    failures: Failures
    stolen_ms: int


def is_excused(failures: Failures, stolen_ms: int) -> bool:
    """True if all failures can be caused by a machine that stands still."""
    return stolen_ms >= STOOD_STILL_MS and may_be_by_time(failures)


def may_be_by_time(failures: Failures) -> bool:
    """True if all failures can be caused by a busy machine."""
    return bool(failures) and not any(
        one is None or isinstance(one, NOT_BY_TIME) or is_broken(one) for one in failures
    )


def line_of(failure: BaseException | None) -> str:
    """The last line of a traceback, shortened."""
    said = next((line.strip() for line in str(failure).splitlines() if line.strip()), "")
    return f"{type(failure).__name__}: {said}"[:LINE_MAX]


class Repeats:
    """The hooks. `concerns` selects the tests; `sampler` measures the stolen time."""

    def __init__(
        self, concerns: Callable[[pytest.Item], bool], sampler: Callable[[], Sampler] = Sampler
    ) -> None:
        self._concerns = concerns
        self._sampler = sampler
        self._running: Sampler | None = None
        self._stolen_ms = 0
        self._failures: list[BaseException | None] = []
        self.done: list[Repetition] = []
        self._failed: dict[str, bool] = {}
        """Test -> whether it may be run once more."""

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(
        self, item: pytest.Item, nextitem: pytest.Item | None
    ) -> bool | None:
        """Run a test, perhaps several times. Only its last run is reported."""
        if not self._concerns(item):
            return None
        item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
        last = self._try(item, nextitem)
        for _ in range(TRIES_MAX - 1):
            if not self._begins_anew(item, last):
                break
            last = self._try(item, nextitem)
        if last.failures:
            self._end_shared(item, last)
            self._failed[item.nodeid] = may_be_by_time(self._failures)
        self._running = None
        for report in last.reports:
            item.ihook.pytest_runtest_logreport(report=report)
        item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
        return True

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Store the exceptions, because a report only has their text.

        Also check for two holders.
        """
        report = yield
        if report.failed and self._running is not None:
            if not self._failures:  # later stolen time did not cause the failure
                self._stolen_ms = self._running.worst_ms()
            self._failures.append(call.excinfo.value if call.excinfo else None)
            if found := broken_now():
                self._failures.append(found)
                report.sections.append(("the promise", f"{type(found).__name__}: {found}"))
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Failures of other tests are final."""
        if report.failed:
            self._failed.setdefault(report.nodeid, False)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Write the failed tests for the process that runs the lanes."""
        if path := session.config.getoption("failed_to", None):
            Path(path).write_text(json.dumps(self._failed), encoding="utf-8")

    def pytest_terminal_summary(self, terminalreporter: TerminalReporter) -> None:
        """List the failures that did not count."""
        if not self.done:
            return
        terminalreporter.section(f"run again, because this machine stood still: {len(self.done)}")
        for one in self.done:
            terminalreporter.line(
                f"run again: {one.test}: {one.stolen_ms} ms were stolen within one second; "
                f"it had failed with {one.line}"
            )
        if len(self.done) == REPETITIONS_MAX:
            terminalreporter.line(f"after {REPETITIONS_MAX} every failure counts")

    def _try(self, item: pytest.Item, nextitem: pytest.Item | None) -> Try:
        """Run set-up, call and teardown once."""
        self._failures.clear()
        with self._sampler() as self._running:
            reports = runtestprotocol(item, log=False, nextitem=nextitem)
        return Try(reports, tuple(self._failures), self._stolen_ms)

    def _begins_anew(self, item: pytest.Item, last: Try) -> bool:
        """True if the test must be repeated. Then everything is prepared for that."""
        if len(self.done) >= REPETITIONS_MAX or not is_excused(last.failures, last.stolen_ms):
            return False
        if not self._end_shared(item, last):
            return False
        self.done.append(Repetition(item.nodeid, last.stolen_ms, line_of(last.failures[0])))
        return True

    def _end_shared(self, item: pytest.Item, last: Try) -> bool:
        """End all fixtures except the session's: the shared cluster may be in any state.

        False if that has shown two holders; the report is added to `last`.
        """
        call = pytest.CallInfo.from_call(
            lambda: _end_all_below(item.session),
            when="teardown",
            reraise=(KeyboardInterrupt, pytest.exit.Exception),
        )
        report: pytest.TestReport = item.ihook.pytest_runtest_makereport(item=item, call=call)
        if report.failed and any(map(is_broken, self._failures)):
            last.reports.append(report)
            return False
        return True


def _end_all_below(session: pytest.Session) -> None:
    session._setupstate.teardown_exact(session)  # type: ignore[arg-type]  # it has a chain, too
