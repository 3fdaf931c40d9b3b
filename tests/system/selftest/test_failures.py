"""Which failures are retried, which are final, and which stop the run; with generated tests."""

import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import pytest

from harness.deadlines import SHORT_STALL_MS, STALL_MS, TooSlowError
from harness.safety import UNSAFE, SafetyViolation, broken_now, check_too, is_broken, watched
from tests.support import REPOSITORY
from tests.system.__main__ import RETRIES_MAX, run
from tests.system.failures import retry_reason
from tests.system.stall_sampler import Sample, Sampler, Stall, lost_ms
from watchdog.cli.demo.lab import LabError, TooLateError

CONFTEST: Final = """
from functools import partial
from pathlib import Path
from tests.system.failures import FailureClassifier
from tests.system.file_queue import FileQueue
from tests.system.stall_sampler import Sampler, Stall
from watchdog.system import procfs

class Scripted(Sampler):
    def longest(self):  # ignores the stalls of the real machine
        return Stall(self.worst_ms(), "CPU steal")

def pytest_addoption(parser):
    parser.addoption("--failed-to")
    parser.addoption("--fail-fast", action="store_true")

def pytest_configure(config):
    read = partial(procfs.read_steal, "stat")
    config.pluginmanager.register(FailureClassifier(lambda item: True, lambda: Scripted(read)))
    if Path(".claims").exists():
        config.pluginmanager.register(FileQueue(Path(".claims"), lane=0))
"""
HEAD: Final = """
import os, time
from pathlib import Path
import pytest
from harness.deadlines import daemon_logs, expect_in_time, until
from harness.safety import SafetyViolation, expect_rows, guarded

def steal():
    new = Path(f"new{os.getpid()}")
    new.write_text(f"cpu0 1 1 1 1 1 1 1 {int(Path('stat').read_text().split()[-1]) + 9000}")
    new.rename("stat")

def note(what):
    with open("notes", "a") as file:
        print(what, file=file)
    return Path("notes").read_text().split().count(what)
"""
LATE_ONCE: Final = "def test_late():\n    steal(); expect_in_time(note('late') > 1, 'no VIP')\n"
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

    def run_sources(*sources, options=(), **more):
        files = {f"test_{number}.py": source for number, source in enumerate(sources)}
        for name, source in files.items():
            Path(name).write_text(HEAD + source)
        code = run([[name] for name in files], options, before_retry=lambda: None, **more)
        return code, capfd.readouterr().out, Path("notes").read_text().split()

    return run_sources


def test_lanes_that_share_a_queue_run_each_file_once(play) -> None:
    """The first test cannot finish until another lane has run the last file."""
    Path(".claims").mkdir()
    waits = "def test_waits():\n    until('', lambda: 'last' in Path('notes').read_text(), 100)\n"
    last = "def test_last():\n    note('last')\n"
    code, output, noted = play(waits + NEXT, NEXT, last, options=["."])
    assert (code, sorted(noted)) == (0, ["last", "next", "next"]), output


@pytest.mark.parametrize("options", [[], ["--fail-fast"]])
def test_a_missed_deadline_during_a_stall_is_retried_at_the_end_and_printed(play, options) -> None:
    """Tests that passed do not run again."""
    code, output, noted = play(LATE_ONCE + NEXT, "", options=options)
    assert (code, noted) == (0, ["late", "next", "late"]), output
    assert "RETRY after a stall: test_0.py::test_late: " in output
    assert " ms of CPU steal, and TooSlowError: no VIP" in output


def test_retries_can_be_turned_off(play) -> None:
    code, output, noted = play(LATE_ONCE, retries_max=0)
    assert (code, noted) == (1, ["late"]), output


def test_a_file_has_a_network_of_its_own() -> None:
    assert not Path("/proc/thread-self/ns/net").samefile(f"/proc/{os.getppid()}/ns/net")


def test_an_intermittent_hang_fails_the_run(play) -> None:
    """A second attempt would pass. A stall during an earlier test is not evidence."""
    code, output, noted = play("""
def test_earlier():
    steal()

def test_hangs_once():
    attempt = note("ran")
    until("a VIP", lambda: attempt > 1, 0.1)
""")
    assert (code, noted) == (1, ["ran"]), output
    assert "\n0 ms of CPU steal" in output


@pytest.mark.parametrize(("count", "runs"), [(1, 2), (RETRIES_MAX + 1, RETRIES_MAX + 1)])
def test_there_is_one_retry_and_only_for_a_few_tests(play, count, runs) -> None:
    """The second failure counts."""
    code, output, noted = play(f"""
@pytest.mark.parametrize("number", range({count}))
def test_late(number):
    steal()
    expect_in_time(not note("ran"))
""")
    assert (code, len(noted)) == (1, runs), output


@pytest.mark.parametrize("body", ["steal(); assert False", "import os; os._exit(1)"])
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
    steal()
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
    code, output, noted = play(f"def test_bad():\n    note('ran'); steal()\n    {body}\n{NEXT}")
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


@pytest.mark.parametrize(
    ("error", "options", "status"),
    [("SafetyViolation", [], UNSAFE), ("AssertionError", ["--fail-fast"], 1)],
)
def test_a_failure_that_stops_one_lane_interrupts_the_other(play, error, options, status) -> None:
    """That lane still cleans up."""
    slow = """
def test_slow():
    try:
        note("began"); time.sleep(100); note("finished")
    finally:
        note("cleaned")
"""
    bad = f"""
def test_bad():
    while not Path("notes").read_text():
        time.sleep(0.05)
    raise {error}
"""
    code, output, noted = play(slow + NEXT, bad, options=options)
    assert (code, noted) == (status, ["began", "cleaned"]), output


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


def test_a_write_that_has_not_returned_is_a_stall() -> None:
    began, returns = threading.Event(), threading.Event()
    with Sampler(dict, lambda _: (began.set(), returns.wait())) as sampler:
        began.wait()
        time.sleep(STALL_MS / 1000)
        pending = sampler.longest()
        returns.set()
    assert min(pending, sampler.longest()).ms >= STALL_MS


def test_a_process_that_was_not_scheduled_measures_a_stall() -> None:
    source = """
import signal
from tests.system.stall_sampler import Sampler
with Sampler(dict, id) as sampler:
    signal.raise_signal(signal.SIGSTOP)
    print(sampler.longest().ms)
"""
    command = [sys.executable, "-c", source]
    with subprocess.Popen(command, stdout=subprocess.PIPE, cwd=REPOSITORY) as child:
        os.waitpid(child.pid, os.WUNTRACED)
        time.sleep(2 * STALL_MS / 1000)
        child.send_signal(signal.SIGCONT)
        assert int(child.communicate()[0]) >= STALL_MS


@pytest.mark.parametrize(
    ("failure", "needed_ms"),
    [
        (TooSlowError("late"), SHORT_STALL_MS),
        (TooSlowError("late", margin_ms=60), 60),
        (TooLateError(), STALL_MS),
        (TimeoutError(), STALL_MS),
        (subprocess.TimeoutExpired("quorumdog", 40), STALL_MS),
        (AssertionError(), SHORT_STALL_MS),
        (LabError("pgbackrest: server closed the connection unexpectedly"), SHORT_STALL_MS),
    ],
)
def test_a_retry_needs_a_stall_that_is_long_enough_for_the_failure(failure, needed_ms) -> None:
    assert retry_reason(failure, Stall(needed_ms, "CPU steal"), "event=lease_lost")
    assert not retry_reason(failure, Stall(needed_ms - 1, "CPU steal"), "event=lease_lost")


def test_a_failed_assertion_is_excused_only_by_a_stall_that_the_daemon_also_reported() -> None:
    """Other exceptions are final even then."""
    stall = Stall(9000, "CPU steal")
    assert not retry_reason(AssertionError(), stall, "")
    assert not retry_reason(LabError(), stall, "")
    for final in (None, ImportError(), pytest.skip.Exception("no tool"), SafetyViolation()):
        assert not retry_reason(final, stall, "event=lease_lost")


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
