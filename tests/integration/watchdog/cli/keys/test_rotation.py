"""What `quorumdog key rotate` and `key retire` print, and their exit codes."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from ipc.messages import ok
from tests.integration.scripted import ScriptedDaemon
from watchdog.cli.group import main

KEY = {"used": "3f2a-91bc", "new": None, "waiting_for": {}, "unsaved": [], "pki": False}


def run(folder: Path, status: dict[str, object], *words: str) -> Result:
    """Run the command against a daemon that accepts it and reports this status."""
    with ScriptedDaemon(folder / "s", lambda _: ok({"MESSAGE": "done", **status})):
        return CliRunner().invoke(main, ["key", *words, "--timeout=0", f"--socket={folder}/s"])


def test_a_daemon_of_an_earlier_version_must_be_upgraded(tmp_path: Path) -> None:
    """It still runs after an upgrade of the package."""
    found = run(tmp_path, {}, "rotate")
    assert (found.exit_code, "upgrade and restart" in found.stderr) == (1, True)


def test_with_pki_the_operator_learns_that_certificates_stay_valid(tmp_path: Path) -> None:
    """The new key alone does not lock out their holder."""
    found = run(tmp_path, {"key": KEY | {"pki": True}}, "rotate")
    assert (found.exit_code, "replace the CA" in found.stdout) == (0, True)


def test_retire_fails_while_a_member_accepts_the_old_key(tmp_path: Path) -> None:
    """With --json, the output is still a single object."""
    waiting = {"b": "still accepts the old key"}
    found = run(tmp_path, {"key": KEY | {"waiting_for": waiting}}, "retire", "--json")
    assert found.exit_code == 1
    assert json.loads(found.stdout)["waiting_for"] == waiting
    assert "b still accepts the old key" in found.stderr


@pytest.mark.parametrize(("text", "code"), [("2s", 0), ("2", 0), ("-1", 2), ("25h", 2), ("x", 2)])
def test_the_timeout_may_have_a_unit(tmp_path: Path, text: str, code: int) -> None:
    with ScriptedDaemon(tmp_path / "s", lambda _: ok({"MESSAGE": "done", "key": KEY})):
        words = ["key", "rotate", f"--timeout={text}", f"--socket={tmp_path}/s"]
        assert CliRunner().invoke(main, words).exit_code == code
