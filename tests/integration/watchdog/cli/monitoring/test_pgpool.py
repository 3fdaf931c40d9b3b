"""`quorumdog nodes`: pgpool's list for people and for scripts.

`quorumdog inform` sends the verdict to the daemon, and prints a refusal.
"""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from ipc.messages import Reply, bad, ok
from tests.integration.scripted import ScriptedDaemon
from tests.unit.watchdog.shell.samples import core_status, plan
from watchdog.cli.group import main
from watchdog.shell.views.pgpool import node_list


def run(path: Path, *arguments: str) -> Result:
    """Run the command in this process."""
    return CliRunner().invoke(main, ["nodes", "--socket", str(path), *arguments])


def listed(_: dict[str, object]) -> Reply:
    """Answer with three nodes, of which one is lost."""
    core = core_status()
    core["nodes"][1] |= {"reachable": False, "reason": "silent"}
    return ok(node_list(plan(), core, is_checked=True))


def test_the_default_output_is_a_table(tmp_path: Path) -> None:
    with ScriptedDaemon(tmp_path / "s", listed) as daemon:
        found = run(tmp_path / "s")
    assert found.exit_code == 0
    assert found.stdout.splitlines() == [
        "ID  NODE   ADDRESS         PGPOOL  STATE  NAME OF STATE  PRI",
        "0   alpha  10.0.0.11:9000  9999    4      LEADER         3",
        "1   beta   10.0.0.12:9000  9999    8      LOST           2",
        "2   gamma  10.0.0.13:9000  9999    7      STANDBY        1",
        "coordinator: alpha; quorum: yes (2 votes needed); escalated here: yes",
    ]
    assert daemon.heard == [{"NodeID": -1}]


def test_json_output_is_the_unchanged_node_list(tmp_path: Path) -> None:
    with ScriptedDaemon(tmp_path / "s", listed):
        found = run(tmp_path / "s", "--json")
    body = json.loads(found.stdout)
    assert body.pop("schema") == 1
    assert body == listed({}).body


def test_no_daemon_is_exit_3(tmp_path: Path) -> None:
    """The same if it is another node than expected."""
    assert run(tmp_path / "none").exit_code == 3
    with ScriptedDaemon(tmp_path / "s", listed):
        assert run(tmp_path / "s", "--node", "beta").exit_code == 3


def run_inform(path: Path, *arguments: str) -> Result:
    """Run the command in this process."""
    return CliRunner().invoke(main, ["inform", "--socket", str(path), *arguments])


def taken(_: dict[str, object]) -> Reply:
    """Accept everything."""
    return ok({"MESSAGE": "beta is taken to be dead"})


def test_the_verdict_is_sent_with_its_reason(tmp_path: Path) -> None:
    """As a native request, with the name of the node."""
    with ScriptedDaemon(tmp_path / "s", taken) as daemon:
        found = run_inform(tmp_path / "s", "beta", "DEAD", "-m", "no answer")
    assert (found.exit_code, found.stdout) == (0, "beta is taken to be dead\n")
    assert daemon.heard == [
        {"verb": "inform", "node": "beta", "verdict": "dead", "message": "no answer"}
    ]


def test_a_refusal_is_exit_1_with_the_daemons_message(tmp_path: Path) -> None:
    """It contains the names of the members."""
    text = "no node is called betta; the nodes are: alpha, beta"
    with ScriptedDaemon(tmp_path / "s", lambda _: bad(text)):
        found = run_inform(tmp_path / "s", "betta", "alive")
    assert (found.exit_code, found.stderr) == (1, f"quorumdog: inform refused: {text}\n")


def test_another_daemon_than_expected_gets_no_request(tmp_path: Path) -> None:
    """--node protects a script from using the wrong machine."""
    with ScriptedDaemon(tmp_path / "s", lambda _: ok({"local": "gamma"})) as daemon:
        found = run_inform(tmp_path / "s", "beta", "dead", "--node", "alpha")
    assert found.exit_code == 3
    assert daemon.heard == [{"verb": "status"}]


@pytest.mark.parametrize("arguments", [["beta"], ["beta", "ill"], [], ["beta", "dead", "alive"]])
def test_wrong_input_is_exit_2(tmp_path: Path, arguments: list[str]) -> None:
    """Before the daemon is asked."""
    assert run_inform(tmp_path / "none", *arguments).exit_code == 2


def test_inform_exits_with_3_without_a_daemon(tmp_path: Path) -> None:
    """pgpool's client would report success."""
    assert run_inform(tmp_path / "none", "beta", "dead").exit_code == 3
