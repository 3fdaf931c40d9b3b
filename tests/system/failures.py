"""A pytest plug-in that classifies the failures of system tests. It retries nothing itself.

After every failure it checks the running clusters for safety violations, and tears down shared
fixtures so that the next test gets a new cluster. A violation stops the session with the exit
status UNSAFE. `--failed-to FILE` tells the runner (__main__.py) which tests a stall excuses.
"""

import json
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Final

import pytest
from _pytest.runner import runtestprotocol

from harness.deadlines import SHORT_STALL_MS, STALL_MS, TooSlowError, daemon_logs, is_timeout
from harness.safety import UNSAFE, broken_now, is_broken
from tests.suites.summaries import Kind
from tests.system.stall_sampler import Sampler, Stall
from watchdog.cli.demo.lab import LabError

LINE_MAX: Final = 300
FAILED_CHECKS: Final = (AssertionError, LabError)
"""The harness raises LabError if a program fails, as a backup does when the primary is stopped."""


def retry_reason(failure: BaseException | None, stall: Stall, logged: str) -> str:
    """Describe the stall and the missed deadline that explain a failure; "" if it is final.

    `logged` is the line in which a daemon reported a missed deadline during the test, if any.
    """
    needed_ms = failure.margin_ms if isinstance(failure, TooSlowError) else STALL_MS
    if is_broken(failure):
        return ""
    if is_timeout(failure) and stall.ms >= needed_ms:
        return f"{stall}, and {type(failure).__name__}: {failure}".splitlines()[0][:LINE_MAX]
    if isinstance(failure, FAILED_CHECKS) and logged and stall.ms >= SHORT_STALL_MS:
        return f"{stall}, and a daemon logged: {logged}"[:LINE_MAX]
    return ""


class FailureClassifier:
    """The hooks. `concerns` selects the tests; `sampler` measures stalls."""

    def __init__(
        self, concerns: Callable[[pytest.Item], bool], sampler: Callable[[], Sampler] = Sampler
    ) -> None:
        self._concerns = concerns
        self._sampler = sampler
        self._running: Sampler | None = None
        self._is_unsafe = False
        self._failed: dict[str, str] = {}
        """Test -> why it may be retried; "" if its failure is final."""

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(
        self, item: pytest.Item, nextitem: pytest.Item | None
    ) -> bool | None:
        """Run a test while measuring stalls."""
        if not self._concerns(item):
            return None
        item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
        daemon_logs.begin_test()
        with self._sampler() as self._running:
            runtestprotocol(item, nextitem=nextitem)
            if item.nodeid in self._failed:
                self._tear_down_shared(item)
        self._running = None
        item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
        return True

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Classify a test by its first failure: a teardown that fails next is a consequence."""
        report = yield
        if not report.failed:
            return report
        failure = call.excinfo.value if call.excinfo else None
        reason = ""
        if self._running:
            stall = self._running.longest()
            report.sections.append(("longest stall of the machine", str(stall)))
            reason = retry_reason(failure, stall, daemon_logs.missed_deadline())
        if self._failed.setdefault(item.nodeid, reason):
            report.kind = Kind.STALLED.value
        elif item.config.getoption("fail_fast", False) and not item.session.shouldfail:
            item.session.shouldfail = "stopping at the first final failure"
        if found := broken_now():
            report.sections.append(("safety check", f"{type(found).__name__}: {found}"))
            report.summary = [
                *getattr(report, "summary", ()),
                *report.sections[-1][1].splitlines()[:1],
            ]
        if found or is_broken(failure):
            report.kind = Kind.UNSAFE.value
            self._is_unsafe = True
            self._failed[item.nodeid] = ""
            item.session.shouldfail = f"SAFETY VIOLATION in {item.nodeid}"
        return report

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Report to the runner."""
        if self._is_unsafe:
            session.exitstatus = UNSAFE
        elif session.shouldfail:
            session.exitstatus = pytest.ExitCode.INTERRUPTED  # this stops the other lanes
        if session.shouldfail or session.shouldstop:  # a retry would not run the remaining tests
            self._failed = dict.fromkeys(self._failed, "")
        if path := session.config.getoption("failed_to", None):
            Path(path).write_text(json.dumps(self._failed), encoding="utf-8")

    def _tear_down_shared(self, item: pytest.Item) -> None:
        """Finalize all fixtures except the session's: a shared cluster may be in any state."""
        session = item.session
        call = pytest.CallInfo.from_call(
            lambda: session._setupstate.teardown_exact(session),
            when="teardown",
            reraise=(KeyboardInterrupt, pytest.exit.Exception),
        )
        report = item.ihook.pytest_runtest_makereport(item=item, call=call)
        if report.failed and self._is_unsafe:
            item.ihook.pytest_runtest_logreport(report=report)
