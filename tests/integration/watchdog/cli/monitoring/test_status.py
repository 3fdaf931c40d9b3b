"""`quorumdog status` as a program: its output and exit code, with and without click."""

import json
import os
import pty
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from ipc.messages import Reply, ok
from tests.integration.scripted import ScriptedDaemon
from tests.unit.watchdog.cli.monitoring.test_status import body
from watchdog.cli import status_options
from watchdog.cli.group import main


def run(socket: Path, *arguments: str) -> Result:
    """Run the command in this process."""
    return CliRunner().invoke(main, ["status", "--socket", str(socket), *arguments])


def test_table_and_exit_code_come_from_the_daemons_answer(tmp_path: Path) -> None:
    """0 means healthy."""
    with ScriptedDaemon(tmp_path / "s", lambda _: ok(body())):
        found = run(tmp_path / "s")
    assert found.exit_code == 0
    assert found.stdout.startswith("pg-prod: coordinator alpha")


def test_json_output_is_the_unchanged_reply(tmp_path: Path) -> None:
    """The exit code means the same as without --json."""
    with ScriptedDaemon(tmp_path / "s", lambda _: ok(body(coordinator=None))):
        found = run(tmp_path / "s", "--json")
    assert found.exit_code == 1
    assert json.loads(found.stdout) == body(coordinator=None)


def test_watch_draws_until_the_daemon_is_gone(tmp_path: Path) -> None:
    """It then exits with code 3."""
    looks = 0

    def script(_: dict[str, object]) -> Reply:
        nonlocal looks
        looks += 1
        if looks > 2:
            raise ConnectionAbortedError
        return ok(body())

    with ScriptedDaemon(tmp_path / "s", script):
        found = run(tmp_path / "s", "--watch")
    assert found.exit_code == 3
    assert found.stdout.count("pg-prod: coordinator alpha") == 2


@pytest.mark.parametrize(
    ("env", "label"), [({}, "\x1b[1;31mOUTAGE:\x1b[0m"), ({"NO_COLOR": "1"}, "OUTAGE:")]
)
def test_only_a_terminal_gets_colour(tmp_path: Path, env, label) -> None:
    wrong = body(coordinator=None)
    ours, theirs = pty.openpty()
    with ScriptedDaemon(tmp_path / "s", lambda _: ok(wrong)):
        command = [sys.executable, "-m", "watchdog", "status", "--socket", str(tmp_path / "s")]
        subprocess.run(command, stdout=theirs, env=env, check=False, timeout=20)
        assert "\nOUTAGE: " in run(tmp_path / "s").stdout
    os.close(theirs)
    first, second, *_ = os.read(ours, 65536).decode().splitlines()
    os.close(ours)
    assert first.startswith("pg-prod: no coordinator")
    assert second.startswith(label)


@pytest.mark.parametrize("words", ["", "--json", "--verbose", "--node alpha", "--node beta"])
def test_the_result_is_the_same_with_and_without_click(tmp_path: Path, words: str) -> None:
    arguments = ["status", "--socket", str(tmp_path / "s"), *words.split()]
    assert status_options(arguments) is not None
    with ScriptedDaemon(tmp_path / "s", lambda _: ok(body(move=None, coordinator=None))):
        command = [sys.executable, "-m", "watchdog", *arguments]
        quick = subprocess.run(command, capture_output=True, text=True, check=False)
        full = CliRunner().invoke(main, arguments)
    assert (quick.returncode, quick.stdout + quick.stderr) == (full.exit_code, full.output)


@pytest.mark.parametrize(
    "words",
    ["", "why", "status b", "status --config", "status --config --help", "status --cluster db"],
)
def test_other_command_lines_are_left_to_click(words: str) -> None:
    assert status_options(words.split()) is None
