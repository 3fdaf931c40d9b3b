"""`quorumdog takeover`: nothing is lost without a confirmation."""

from pathlib import Path

from click.testing import CliRunner, Result

from ipc.messages import bad, ok
from tests.integration.scripted import ScriptedDaemon
from watchdog.cli.group import main

LOSS = "what alpha has written last may be lost: at least 400 bytes of WAL"


def run(path: Path, *words: str) -> Result:
    return CliRunner().invoke(main, ["takeover", *words, "--socket", str(path)])


def test_without_confirmation_takeover_only_reports_the_possible_loss(tmp_path: Path) -> None:
    with ScriptedDaemon(tmp_path / "s", lambda body: ok({"MESSAGE": LOSS})) as daemon:
        asked, done = run(tmp_path / "s"), run(tmp_path / "s", "--accept-loss")
    assert [body["accept_loss"] for body in daemon.heard] == [False, True]
    assert (asked.exit_code, done.exit_code) == (1, 0)
    assert asked.stdout == f"{LOSS}\nto accept this, run `quorumdog takeover --accept-loss`\n"
    assert done.stdout.startswith(f"{LOSS}\nthe takeover has begun")


def test_a_refusal_is_shown_with_its_reason(tmp_path: Path) -> None:
    """For example, because another node is the coordinator."""
    with ScriptedDaemon(tmp_path / "s", lambda body: bad("alpha leads")):
        found = run(tmp_path / "s", "--accept-loss")
    assert found.exit_code == 1
    assert "alpha leads" in found.output
