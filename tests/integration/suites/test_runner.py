"""Runs of real commands: stopping early, resuming, and what the end of the output says."""

import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.suites import changed, durations, repeat
from tests.suites.__main__ import resume, revision, run_afresh
from tests.suites.runner import Policy, Runner, results_directory
from tests.suites.suite import FAIL_FAST, Mode, Suite, Verdict
from tests.support import REPOSITORY

PYTEST = f"{shlex.quote(sys.executable)} -m pytest -q"
INTERRUPT = f"kill -{signal.SIGTERM:d} $PPID; exec sleep 999"


@pytest.fixture(autouse=True)
def _project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(FAIL_FAST, "")
    monkeypatch.setenv("PYTHONPATH", str(REPOSITORY))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    for name in [name for name in os.environ if name.startswith("GIT_")]:
        monkeypatch.delenv(name)
    Path("pytest.ini").write_text("[pytest]")
    Path("conftest.py").write_text("from tests.conftest import pytest_addoption, pytest_configure")
    Path("tests/integration").mkdir(parents=True)


def shell(name, script=":", mode=Mode.ALONE):
    return Suite(name, shlex.join(["sh", "-c", f"echo {name} >>started; {script}"]), mode)


def started():
    return Path("started").read_text().split()


def write_test(body):
    source = f"import os, pathlib, time\ndef test_it(tmp_path):\n    {body}\n"
    Path("tests/integration/test_a.py").write_text(source)


@pytest.mark.parametrize(("keeps_going", "names"), [(False, ["a"]), (True, ["a", "b"])])
def test_a_failure_stops_the_run_unless_it_should_keep_going(keeps_going, names):
    assert run_afresh("ci", [shell("a", "false"), shell("b")], keeps_going=keeps_going) == 1
    assert started() == names


def test_a_failure_interrupts_the_other_suites_and_lets_them_clean_up():
    waits = "trap 'touch cleaned; exit' INT; touch ready; while :; do sleep 0.1; done"
    fails = "until [ -e ready ]; do sleep 0.1; done; false"
    suites = [shell("a", waits, Mode.TOGETHER), shell("b", fails, Mode.TOGETHER)]
    assert run_afresh("ci", suites, keeps_going=False) == 1
    assert Path("cleaned").exists()


@pytest.mark.parametrize("limit", ["run_limit_s", "suite_limit_s"])
def test_a_suite_that_hangs_is_stopped_at_the_limit(limit):
    results = Runner(Path(), Policy(**{limit: 0})).run([Suite("a", "sleep 999")])
    assert results["a"].verdict is Verdict.TIMED_OUT


def test_a_resumed_run_repeats_only_the_interrupted_suite_and_remembers_failures():
    once = f"[ -e seen ] || {{ touch seen; {INTERRUPT}; }}"
    suites = [shell("a"), shell("b", "[ -e seen ]"), shell("c", once), shell("d")]
    assert [resume("run", suites, repeats=False) for _ in range(3)] == [1, 1, 1]
    assert started() == ["a", "b", "c", "c", "d"]
    assert resume("run", suites[1:2], repeats=True) == 0
    assert resume("run", suites, repeats=False) == 0


def test_a_safety_violation_is_not_repeated_even_on_request():
    suites = [shell("a", "echo SAFETY VIOLATION: two holders; false")]
    assert [resume("run", suites, repeats=True) for _ in range(2)] == [1, 1]
    Path("build/run/results.json").unlink()  # as if the runner had been killed
    assert resume("run", suites, repeats=False) == 1
    assert started() == ["a"]


def test_a_second_run_leaves_the_logs_of_the_first_alone():
    with results_directory("ci") as directory:
        (directory / "a.log").touch()
        with pytest.raises(SystemExit, match="another run"):
            run_afresh("ci", [], keeps_going=False)
        assert (directory / "a.log").exists()


@pytest.mark.slow
def test_the_last_40_lines_have_the_test_its_assertion_and_a_command_that_repeats_it(capsys):
    write_test("holders = 2\n    assert holders == 1, 'long\\n' * 99")
    command = f"{PYTEST} --basetemp=scratch; seq 100; false"
    assert run_afresh("ci", [shell("a", command)], keeps_going=False) == 1
    end = "\n".join(capsys.readouterr().out.splitlines()[-40:])
    assert "FAILURE: tests/integration/test_a.py::test_it\n" in end
    assert "test_a.py:4: assert holders == 1" in end
    again = [*shlex.split(end.partition("To repeat: ")[2].splitlines()[0]), "--basetemp=scratch"]
    assert b" 1 failed in " in subprocess.run(again, capture_output=True, check=False).stdout
    assert list(durations.read(Path("build/ci/a.durations"))) == ["tests/integration/test_a.py"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("body", "options", "kind"),
    [
        ("time.sleep(999)", "-o faulthandler_timeout=2 -o faulthandler_exit_on_timeout=1", "HUNG"),
        ("raise KeyboardInterrupt", "", "INTERRUPTED"),
    ],
)
def test_a_test_that_never_ended_is_named(capsys, body, options, kind):
    write_test(body)
    run_afresh("ci", [Suite("a", f"{PYTEST} --basetemp=scratch {options}")], keeps_going=False)
    test, line = capsys.readouterr().out.rpartition("a.log\n")[2].splitlines()[:2]
    assert test == f"{kind}: tests/integration/test_a.py::test_it"
    assert "test_a.py:3: " in line


@pytest.mark.slow
def test_runs_of_pytest_share_no_temporary_directory_and_leave_none():
    """Otherwise a pass in a user namespace fails to delete the files of an earlier one."""
    write_test("open('seen', 'a', buffering=1).write(f'{tmp_path}\\n')")
    for _ in range(2):
        subprocess.run(shlex.split(PYTEST), check=True)
    used = Path("seen").read_text().splitlines()
    assert os.path.commonpath(used) == os.environ["TMPDIR"]
    assert not any(Path(one).parent.exists() for one in used)


def commit():
    identity = ("-c", "user.name=test", "-c", "user.email=test@example.org")
    changed.git("init", "--template=")
    changed.git("add", ".")
    changed.git(*identity, "commit", "--no-gpg-sign", "--no-verify", "-m", "test")


@pytest.mark.needs("history")
def test_results_do_not_carry_over_to_an_edited_source():
    write_test("pass")
    commit()
    before = revision()
    write_test("assert False")
    edited = revision()
    Path("test_new.py").write_text("assert False")
    assert len({before, edited, revision()}) == 3


@pytest.mark.slow
@pytest.mark.needs("history")
def test_repeating_finds_a_new_test_that_fails_only_once(monkeypatch, capsys):
    Path("tests/integration/test_old.py").write_text("def test_old(): assert False")
    commit()
    write_test("os.system('echo >>runs'); assert os.path.getsize('runs') != 2")
    monkeypatch.setenv("PYTEST_ADDOPTS", "--basetemp=scratch")
    monkeypatch.setattr(sys, "argv", ["repeat", "--since=HEAD", "--times=3"])
    assert repeat.main() == 1
    rows = capsys.readouterr().out.partition("seconds\n")[2].splitlines()[:3]
    assert [row.split()[1] for row in rows] == ["passed", "FAILED", "passed"]
