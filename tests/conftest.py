"""What every test run shares: hypothesis profiles, and the rule that root never skips.

A skipped test is a test that nobody runs. As root every tool can be had, so a skip there is
turned into a failure; without root a system test may skip, and says why.
"""

import gc
import os
from collections.abc import Generator, Iterator

import pytest
from hypothesis import settings

from harness import leftovers

settings.register_profile("conventions", deadline=None, derandomize=True, max_examples=100)
settings.load_profile("conventions")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Turn a skip into a failure when the run is root's."""
    report = yield
    if report.skipped and os.geteuid() == 0 and not hasattr(report, "wasxfail"):
        report.outcome = "failed"
        report.longrepr = f"{item.nodeid}: skipped although the run is root's: {report.longrepr}"
    return report


@pytest.fixture(scope="session", autouse=True)
def _no_leftovers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Fail the run if it leaves namespaces, or cgroups of its fixtures or daemons."""
    yield
    if os.geteuid() == 0:
        tags = leftovers.tags_below(tmp_path_factory.getbasetemp())
        left = [*leftovers.own_namespaces(), *leftovers.own_cgroups(), *leftovers.cgroups_of(tags)]
        leftovers.remove_cgroups(tags)
        assert not left, f"the tests have left {left}"


def pytest_collection() -> None:
    """Importing the tests creates many long-lived objects and little garbage."""
    gc.disable()


def pytest_collection_finish() -> None:
    """What exists now lives until the end: the collector need not look at it again."""
    gc.collect()
    gc.freeze()
    gc.enable()


@pytest.fixture
def fake_controldata(monkeypatch: pytest.MonkeyPatch) -> None:
    """Take the text in `global/pg_control` for the output of `pg_controldata`."""
    monkeypatch.setattr(
        "watchdog.resources.postgresql.files.run_controldata",
        lambda data: (data / "global/pg_control").read_text(),
    )
