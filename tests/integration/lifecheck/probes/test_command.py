"""The probe `command`, with well-behaved programs and others."""

import asyncio
import os
from pathlib import Path
from typing import Any

import pytest

from lifecheck.probes import Probe, ProbeOutcome
from tests.integration.probing import cancelled, children, look, once, probe, until


def _command(*argv: str, style: str = "exit", output: str | None = None) -> Probe:
    return probe("command", argv=list(argv), style=style, output=output)


def _sh(text: str, **options: Any) -> Probe:
    return _command("/bin/sh", "-c", text, **options)


def test_exit_codes_are_interpreted_by_the_configured_style() -> None:
    """One example each. The unit tests have all exit codes."""
    assert once(_command("true")) == (True, "exit code 0")
    assert once(_command("false")) == (False, "exit code 1")
    nagios = _sh("echo 'WARNING - slow'; exit 1", style="nagios")
    assert once(nagios) == (True, "exit code 1 (warning): WARNING - slow")
    assert once(_sh("exit 3", style="lsb")) == (False, "exit code 3 (not running)")
    assert once(_sh("exit 7", style="ocf")) == (False, "exit code 7 (not running)")
    assert once(_sh("echo; echo running", style="heartbeat")).ok


def test_an_ocf_agent_finds_its_shell_functions() -> None:
    """Every agent loads them from below OCF_ROOT."""
    outcome = once(_sh("echo $OCF_ROOT", style="ocf"))
    assert outcome == (True, "exit code 0 (running): /usr/lib/ocf")
    assert once(_sh("echo $OCF_ROOT")) == (True, "exit code 0")


def test_a_command_must_both_succeed_and_match_the_output_pattern() -> None:
    assert once(_sh("echo x; echo ready", output="^ready$")).ok
    expected = "no '^ready$' in its output: exit code 0: not ready"
    assert once(_sh("echo not ready", output="^ready$")) == (False, expected)
    assert not once(_sh("echo ready; exit 1", output="ready")).ok
    evil = once(_sh("printf '%060d' 0 | tr 0 a; echo b", output="(a+)+$"))
    assert "takes longer" in evil.detail


def test_death_by_signal_fails_and_is_named() -> None:
    """Its output does not matter."""
    outcome = once(_sh("echo OK; kill -SEGV $$", style="heartbeat"))
    assert outcome == (False, "ended by SIGSEGV: OK")


def test_a_command_that_hangs_is_shown_with_its_last_output() -> None:
    """It often says what it waits for."""

    async def story() -> None:
        subject = _sh("echo one; echo connecting to the database; sleep 65")
        async with asyncio.TaskGroup() as tasks:
            run = tasks.create_task(subject.run())
            await until(lambda: "database" in subject.doing)
            expected = "running /bin/sh; its last output: connecting to the database"
            assert subject.doing == expected
            run.cancel()

    asyncio.run(story())


def test_only_the_program_name_is_ever_shown(tmp_path: Path) -> None:
    """Arguments may contain passwords."""
    missing = once(_command(str(tmp_path / "check"), "--password", "secret"))
    assert "secret" not in missing.detail

    async def story() -> None:
        assert await cancelled(_command("sleep", "65")) == "running sleep"

    asyncio.run(story())


@pytest.mark.parametrize(
    ("make", "expected"),
    [
        (lambda file: None, "no such file"),
        (lambda file: file.mkdir(), "not a file"),
        (lambda file: file.write_text("#!/bin/sh\n"), "not executable"),
        (lambda file: os.mkfifo(file, 0o755), "not a file"),
        (lambda file: (file.write_text("junk"), file.chmod(0o755)), "Exec format error"),
        (
            lambda file: (file.write_text("#!/nowhere/sh\n"), file.chmod(0o755)),
            "No such file or directory",
        ),
    ],
    ids=["missing", "folder", "mode", "fifo", "junk", "interpreter"],
)
def test_the_error_for_a_program_that_cannot_be_started_names_the_reason(
    tmp_path: Path, make: Any, expected: str
) -> None:
    """The probe fails, and lifecheck keeps running."""
    file = tmp_path / "check"
    make(file)
    outcome = once(_command(str(file)))
    assert not outcome.ok
    assert outcome.detail.endswith(f"cannot be started: {expected}")


def test_the_error_for_a_missing_program_has_the_searched_path() -> None:
    """Lifecheck has a fixed PATH, not that of the shell."""
    outcome = once(_command("no-such-program"))
    assert outcome.detail.startswith("no-such-program cannot be started: not found in /usr/local")


def test_a_program_that_vanishes_between_two_runs_fails_the_second(tmp_path: Path) -> None:
    """Its path is looked up at each run."""
    file = tmp_path / "check"
    file.write_text("#!/bin/sh\n")
    file.chmod(0o755)
    subject = _command(str(file))

    async def story() -> list[ProbeOutcome]:
        first = await look(subject)
        file.unlink()
        return [first, await look(subject)]

    assert [outcome.ok for outcome in asyncio.run(story())] == [True, False]


def test_a_daemon_that_keeps_stdout_open_does_not_block_the_probe() -> None:
    """Reading until the end of the pipe would never end."""
    assert once(_sh("sleep 66 & echo started")) == (True, "exit code 0: started")


def test_a_cancelled_command_is_killed_with_all_its_children(tmp_path: Path) -> None:
    """Also those that ignore SIGTERM and keep the pipe open. The next run works at once."""
    before = children()
    pids = tmp_path / "pids"
    text = f"trap '' TERM; sleep 67 & echo $$ $! >> {pids}; wait"

    async def story() -> None:
        subject = _sh(text)
        await cancelled(subject, 0.2)
        await cancelled(subject, 0.2)
        lines = pids.read_text().splitlines()
        assert len(lines) == 2, "each run was a new one"
        await asyncio.sleep(0.1)
        states = {pid: _state(pid) for line in lines for pid in line.split()}
        assert set(states.values()) <= {"gone", "Z"}, states
        subject.close()

    asyncio.run(story())
    assert children() == before


def _state(pid: str) -> str:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except FileNotFoundError:
        return "gone"


def test_a_command_that_floods_its_output_can_be_cancelled() -> None:
    """Other tasks of the loop ran meanwhile."""

    async def story() -> None:
        await cancelled(_command("yes"), 0.05)  # thousands of turns of the loop

    asyncio.run(story())


def test_cancelling_during_the_path_lookup_starts_no_process(tmp_path: Path) -> None:
    """The answer of the thread comes too late."""
    mark = tmp_path / "mark"

    async def story() -> None:
        assert await cancelled(_command("touch", str(mark)), 0) == "running touch"
        await asyncio.sleep(0.1)

    asyncio.run(story())
    assert not mark.exists()
