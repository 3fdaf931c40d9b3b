"""`quorumdog form` sends the command and prints the answer.

`quorumdog takeover`: nothing is lost without a confirmation.
"""

from pathlib import Path

from click.testing import CliRunner, Result

from ipc.messages import bad, ok
from tests.integration.scripted import ScriptedDaemon
from watchdog.cli.group import main


def test_form_prints_the_answer(tmp_path: Path) -> None:
    """It names the nodes that the core leaves out."""
    answer = ok({"MESSAGE": "forming without gamma"})
    with ScriptedDaemon(tmp_path / "s", lambda body: answer) as daemon:
        found = CliRunner().invoke(main, ["form", "--socket", str(tmp_path / "s")])
    assert (found.exit_code, found.stdout) == (0, "forming without gamma\n")
    assert daemon.heard == [{"verb": "form"}]


def test_the_confirmation_has_a_short_spelling(tmp_path: Path) -> None:
    words = ["form", "--socket", str(tmp_path / "s"), "--without", "beta", "-y"]
    with ScriptedDaemon(tmp_path / "s", lambda body: ok({"MESSAGE": "done"})) as daemon:
        assert CliRunner().invoke(main, words).exit_code == 0
    assert daemon.heard == [{"verb": "leave_out", "nodes": ["beta"]}]


def test_lost_nodes_are_only_left_out_with_a_confirmation(tmp_path: Path) -> None:
    """Without --yes a script changes nothing, and gets a list of what must be certain."""
    words = ["form", "--socket", str(tmp_path / "s"), "--without", "beta, gamma"]
    with ScriptedDaemon(tmp_path / "s", lambda body: ok({"MESSAGE": "done"})) as daemon:
        unsure = CliRunner().invoke(main, words)
        assert (unsure.exit_code, daemon.heard) == (1, [{"verb": "status"}])
        assert "They are powered off" in unsure.stdout
        assert "nothing was done" in unsure.stderr
        sure = CliRunner().invoke(main, [*words, "--yes"])
    assert (sure.exit_code, sure.stdout) == (0, "done\n")
    assert daemon.heard[1:] == [{"verb": "leave_out", "nodes": ["beta", "gamma"]}]


def test_an_empty_list_of_names_is_refused_immediately(tmp_path: Path) -> None:
    """For example if a variable in a script is empty."""
    words = ["form", "--socket", str(tmp_path / "s"), "--yes", "--without", " ,"]
    found = CliRunner().invoke(main, words)
    assert found.exit_code == 1
    assert "needs the names of the lost nodes" in found.stderr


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
