"""`quorumdog inform` sends the verdict to the daemon, and prints a refusal."""

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from ipc.messages import Reply, bad, ok
from tests.integration.scripted import ScriptedDaemon
from watchdog.cli.group import main


def run(path: Path, *arguments: str) -> Result:
    """Run the command in this process."""
    return CliRunner().invoke(main, ["inform", "--socket", str(path), *arguments])


def taken(_: dict[str, object]) -> Reply:
    """Accept everything."""
    return ok({"MESSAGE": "beta is taken to be dead"})


def test_the_verdict_is_sent_with_its_reason(tmp_path: Path) -> None:
    """As a native request, with the name of the node."""
    with ScriptedDaemon(tmp_path / "s", taken) as daemon:
        found = run(tmp_path / "s", "beta", "DEAD", "-m", "no answer")
    assert (found.exit_code, found.stdout) == (0, "beta is taken to be dead\n")
    assert daemon.heard == [
        {"verb": "inform", "node": "beta", "verdict": "dead", "message": "no answer"}
    ]


def test_a_refusal_is_exit_1_with_the_daemons_message(tmp_path: Path) -> None:
    """It contains the names of the members."""
    text = "no node is called betta; the nodes are: alpha, beta"
    with ScriptedDaemon(tmp_path / "s", lambda _: bad(text)):
        found = run(tmp_path / "s", "betta", "alive")
    assert (found.exit_code, found.stderr) == (1, f"quorumdog: inform refused: {text}\n")


def test_another_daemon_than_expected_gets_no_request(tmp_path: Path) -> None:
    """--node protects a script from using the wrong machine."""
    with ScriptedDaemon(tmp_path / "s", lambda _: ok({"local": "gamma"})) as daemon:
        found = run(tmp_path / "s", "beta", "dead", "--node", "alpha")
    assert found.exit_code == 3
    assert daemon.heard == [{"verb": "status"}]


@pytest.mark.parametrize("arguments", [["beta"], ["beta", "ill"], [], ["beta", "dead", "alive"]])
def test_wrong_input_is_exit_2(tmp_path: Path, arguments: list[str]) -> None:
    """Before the daemon is asked."""
    assert run(tmp_path / "none", *arguments).exit_code == 2


def test_no_daemon_is_exit_3(tmp_path: Path) -> None:
    """pgpool's client would report success."""
    assert run(tmp_path / "none", "beta", "dead").exit_code == 3
