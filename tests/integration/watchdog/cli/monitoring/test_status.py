"""`quorumdog status` as a program: output, exit code, and what it does not import."""

import json
import os
import pty
import subprocess
import sys
from pathlib import Path

from click.testing import CliRunner, Result

from ipc.messages import Reply, ok
from tests.integration.scripted import ScriptedDaemon
from tests.unit.watchdog.cli.monitoring.test_status import body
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


def test_a_terminal_gets_the_problems_first(tmp_path: Path) -> None:
    """A program that reads the text gets none of these lines."""
    wrong = body(coordinator=None)
    ours, theirs = pty.openpty()
    with ScriptedDaemon(tmp_path / "s", lambda _: ok(wrong)):
        command = [sys.executable, "-m", "watchdog", "status", "--socket", str(tmp_path / "s")]
        subprocess.run(command, stdout=theirs, check=False, timeout=20)
        assert "no coordinator\n" not in run(tmp_path / "s").stdout
    os.close(theirs)
    shown = os.read(ours, 65536).decode()
    os.close(ours)
    assert shown.startswith("\x1b[1m! no coordinator\x1b[0m\r\npg-prod: no coordinator")


def test_status_imports_no_slow_modules() -> None:
    """Monitoring runs it often, so it must answer within 100 ms."""
    code = (
        "import sys; import watchdog.cli.monitoring.status; "
        "print([m for m in ('pydantic', 'cryptography', 'asyncio', 'msgpack', 'ssl', "
        "'transitions') if m in sys.modules])"
    )
    found = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert found.stdout == "[]\n"
