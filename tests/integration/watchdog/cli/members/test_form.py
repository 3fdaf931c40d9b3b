"""`quorumdog form` sends the command and prints the answer."""

from pathlib import Path

from click.testing import CliRunner

from ipc.messages import ok
from tests.integration.scripted import ScriptedDaemon
from watchdog.cli.group import main


def test_form_prints_the_answer(tmp_path: Path) -> None:
    """It names the nodes that the core leaves out."""
    answer = ok({"MESSAGE": "forming without gamma"})
    with ScriptedDaemon(tmp_path / "s", lambda body: answer) as daemon:
        found = CliRunner().invoke(main, ["form", "--socket", str(tmp_path / "s")])
    assert (found.exit_code, found.stdout) == (0, "forming without gamma\n")
    assert daemon.heard == [{"verb": "form"}]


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
