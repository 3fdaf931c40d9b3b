"""Which failures are retried, which are final, and which stop the run; with generated tests."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import pytest

from harness.safety import UNSAFE, SafetyViolation, broken_now, check_too, is_broken, watched
from tests.support import REPOSITORY
from tests.system.__main__ import RETRIES_MAX, run
from tests.system.failures import missed_deadline
from tests.system.stall_sampler import STALL_MS, Sample, lost_ms
from watchdog.cli.demo.lab import TooLateError

CONFTEST: Final = """
from functools import partial
from pathlib import Path
from tests.system.failures import FailureClassifier
from tests.system.file_queue import FileQueue
from tests.system.stall_sampler import Sampler
from watchdog.system import procfs

def pytest_addoption(parser):
    parser.addoption("--failed-to")

def pytest_configure(config):
    read = partial(procfs.read_steal, "stat")
    config.pluginmanager.register(FailureClassifier(lambda item: True, lambda: Sampler(read)))
    if Path(".claims").exists():
        config.pluginmanager.register(FileQueue(Path(".claims"), lane=0))
"""
HEAD: Final = """
import time
from pathlib import Path
import pytest
from harness.deadlines import daemon_logs, expect_in_time, until
from harness.safety import SafetyViolation, expect_rows, guarded

def steal(ms):
    Path("new").write_text(f"cpu0 1 1 1 1 1 1 1 {ms // 10}")
    Path("new").rename("stat")

def note(what):
    with open("notes", "a") as file:
        print(what, file=file)
    return Path("notes").read_text().split().count(what)
"""
LATE_ONCE: Final = "def test_late():\n    expect_in_time(note('late') > 1, 'no VIP')\n"
NEXT: Final = "def test_next():\n    note('next')\n"


@pytest.fixture
def play(tmp_path, monkeypatch, capfd):
    """Runs the source of each lane. Returns the exit status, the output and the tests' notes."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(REPOSITORY))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    Path("stat").write_text("cpu0 1 1 1 1 1 1 1 0")
    Path("pytest.ini").write_text("[pytest]")
    Path("conftest.py").write_text(CONFTEST)
    Path("notes").touch()

    def run_sources(*sources, options=()):
        files = {f"test_{number}.py": source for number, source in enumerate(sources)}
        for name, source in files.items():
            Path(name).write_text(HEAD + source)
        code = run([[name] for name in files], options, before_retry=lambda: None)
        return code, capfd.readouterr().out, Path("notes").read_text().split()

    return run_sources


def test_lanes_that_share_a_queue_run_each_file_once(play) -> None:
    """The first test cannot finish until another lane has run the last file."""
    Path(".claims").mkdir()
    waits = "def test_waits():\n    until('', lambda: 'last' in Path('notes').read_text(), 100)\n"
    last = "def test_last():\n    note('last')\n"
    code, output, noted = play(waits + NEXT, NEXT, last, options=["."])
    assert (code, sorted(noted)) == (0, ["last", "next", "next"]), output


def test_a_missed_deadline_is_retried_at_the_end_and_printed(play) -> None:
    """Tests that passed do not run again."""
    code, output, noted = play(LATE_ONCE + NEXT, "")
    assert (code, noted) == (0, ["late", "next", "late"]), output
    assert "RETRY after a missed deadline: test_0.py::test_late: TooLateError: no VIP" in output


@pytest.mark.parametrize(("count", "runs"), [(1, 2), (RETRIES_MAX + 1, RETRIES_MAX + 1)])
def test_there_is_one_retry_and_only_for_a_few_tests(play, count, runs) -> None:
    """The second failure counts."""
    code, output, noted = play(f"""
@pytest.mark.parametrize("number", range({count}))
def test_late(number):
    expect_in_time(not note("ran"))
""")
    assert (code, len(noted)) == (1, runs), output


@pytest.mark.parametrize("body", ["steal(900); assert False", "import os; os._exit(1)"])
def test_any_other_failure_is_final(play, body) -> None:
    """Even during a stall, and beside a missed deadline in the other lane."""
    code, output, noted = play(LATE_ONCE, f"def test_wrong():\n    {body}\n")
    assert (code, noted) == (1, ["late"]), output


def test_a_run_that_stopped_early_is_not_retried(play) -> None:
    """It would pass without the remaining tests."""
    code, output, noted = play(LATE_ONCE + NEXT, options=["-x"])
    assert (code, noted) == (1, ["late"]), output


@pytest.mark.parametrize(("logged_in", "status"), [("this", 0), ("earlier", 1)])
def test_a_lease_lost_during_a_stall_is_a_missed_deadline(play, logged_in, status) -> None:
    """What a shared cluster has logged during an earlier test is not evidence."""
    code, output, _ = play(f"""
@pytest.fixture(scope="module", autouse=True)
def cluster():
    with daemon_logs.following([Path("{logged_in}")]):
        yield

def test_earlier():
    Path("earlier").write_text("event=lease_lost")

def test_nothing_moves():
    Path("this").write_text("event=lease_lost")
    steal(250)
    assert note("ran") > 1
""")
    assert code == status, output


@pytest.mark.parametrize(
    "body",
    [
        "expect_rows([1, 2], [1])",
        "try:\n        raise SafetyViolation\n    finally:\n        expect_in_time(False)",
        "raise ExceptionGroup('all', [TimeoutError(), SafetyViolation()])",
        "with guarded(lambda: expect_rows([1], [])):\n        expect_in_time(False)",
    ],
)
def test_a_safety_violation_stops_the_run(play, body) -> None:
    """However long the stall was, and however the exception is wrapped."""
    code, output, noted = play(f"def test_bad():\n    note('ran'); steal(900)\n    {body}\n{NEXT}")
    assert (code, noted) == (UNSAFE, ["ran"]), output


@pytest.mark.parametrize(
    "fixture", ["yield; expect_rows([1], [])", "with guarded(lambda: expect_rows([1], [])): yield"]
)
def test_a_shared_cluster_is_checked_after_a_missed_deadline(play, fixture) -> None:
    """A fixture does not see that a test fails."""
    shared = f"@pytest.fixture(scope='module', autouse=True)\ndef cluster():\n    {fixture}\n"
    code, output, noted = play(shared + LATE_ONCE + NEXT)
    assert (code, noted) == (UNSAFE, ["late"]), output
    assert "1 acknowledged rows were lost" in output


def test_a_safety_violation_interrupts_the_other_lane(play) -> None:
    """That lane still cleans up."""
    slow = """
def test_slow():
    try:
        note("began"); time.sleep(100); note("finished")
    finally:
        note("cleaned")
"""
    bad = """
def test_bad():
    while not Path("notes").read_text():
        time.sleep(0.05)
    raise SafetyViolation
"""
    code, output, noted = play(slow + NEXT, bad)
    assert (code, noted) == (UNSAFE, ["began", "cleaned"]), output


@pytest.mark.parametrize("fails_in", ["cluster", "test"])
def test_after_a_failure_the_next_test_gets_a_new_cluster(play, fails_in) -> None:
    """Otherwise one failure would look like many. Fixtures of the session stay."""
    code, output, noted = play(f"""
def step(name):
    assert note(name) > 1 or name != "{fails_in}"

@pytest.fixture(scope="session")
def stage():
    step("stage")

@pytest.fixture(scope="module")
def cluster(stage):
    step("cluster")

@pytest.mark.parametrize("number", range(3))
def test_it(cluster, number):
    step("test")
""")
    assert (code, noted.count("stage"), noted.count("cluster")) == (1, 1, 2), output
    assert "2 passed" in output


def samples(*read: tuple[float, int]) -> Sequence[Sample]:
    """(seconds, stolen milliseconds of the one CPU)."""
    return [Sample(at_s, {b"cpu0": ms}) for at_s, ms in read]


def test_cpu_steal_is_measured_per_cpu_within_one_second() -> None:
    """By one CPU. After a long gap between two samples, only a part counts."""
    assert lost_ms([], Sample(5.0, {b"cpu0": 700})) == 0
    assert lost_ms(samples((0.2, 0), (1.1, 60)), Sample(1.2, {b"cpu0": 160})) == 160
    assert lost_ms(samples((0.0, 0)), Sample(2.5, {b"cpu0": 300})) == 100
    both = {b"cpu0": 80, b"cpu1": 90}
    assert lost_ms([Sample(0, {b"cpu0": 0, b"cpu1": 0})], Sample(1, both)) == 90
    assert lost_ms([Sample(0, {})], Sample(1, {})) == 0, "a kernel that does not tell"


def test_a_failed_assertion_is_excused_only_by_a_stall_that_the_daemon_also_reported() -> None:
    """Other exceptions are final even then."""
    logged = "event=lease_lost"
    assert missed_deadline(AssertionError(), STALL_MS, logged)
    assert not missed_deadline(AssertionError(), STALL_MS - 1, logged)
    assert not missed_deadline(AssertionError(), 900, "")
    for final in (None, ImportError(), pytest.skip.Exception("no tool"), SafetyViolation()):
        assert not missed_deadline(final, 900, logged)


def two() -> None:
    """A check that finds two holders."""
    raise SafetyViolation("alpha and beta")


def test_safety_is_checked_even_after_a_test_has_failed() -> None:
    """The first failure is the cause of the second.

    If the holders cannot be counted, that is a failure too.
    """
    late = TooLateError("waited 20 s")
    check_too(late, lambda: None)
    with pytest.raises(SafetyViolation) as found:
        check_too(late, two)
    assert found.value.__cause__ is late
    with pytest.raises(SafetyViolation, match="could not be checked"):
        check_too(late, lambda: (_ for _ in ()).throw(ValueError("no JSON")))
    check_too(KeyboardInterrupt(), two)
    assert not is_broken(late)
    assert is_broken(found.value)
    assert broken_now() is None
    with watched(lambda: None), watched(two):
        assert isinstance(broken_now(), SafetyViolation)
    assert broken_now() is None
