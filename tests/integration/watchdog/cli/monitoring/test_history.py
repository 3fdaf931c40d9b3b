"""`quorumdog why` and `quorumdog history`: requests to the daemon, output and exit codes."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from ipc.messages import Reply, bad, ok
from tests.integration.scripted import ScriptedDaemon
from tests.unit.watchdog.history.answering import FakeDaemon
from tests.unit.watchdog.history.nodes import Cluster
from watchdog.cli.group import main
from watchdog.history.moves import NodeHistory
from watchdog.timing import clock


def run(path: Path, *arguments: str) -> Result:
    """Run a command in this process."""
    verb, *more = arguments
    return CliRunner().invoke(main, [verb, "--socket", str(path / "s"), *more])


def moved() -> Cluster:
    """The VIP went from a to b a minute ago, and to c just now."""
    cluster = Cluster(start_ms=clock.wall_ms() - 200_000)
    cluster.resign("a", 5, "stop", "b")
    cluster.elect("b", 6, "a", "stop")
    cluster.clock.wait(60_000)
    cluster.b.say("node_exited", why="code -9")
    cluster.elect("c", 7, "b", "its node process died")
    return cluster


def daemon(folder: Path, **faults: str) -> ScriptedDaemon:
    """A daemon with this history."""
    (folder / "s").unlink(missing_ok=True)
    fake = FakeDaemon(moved().histories(**faults))
    return ScriptedDaemon(folder / "s", lambda body: ok(fake.history(body)))


def test_why_explains_the_last_move_or_an_earlier_one(tmp_path: Path) -> None:
    with daemon(tmp_path):
        found = run(tmp_path, "why")
        assert found.exit_code == 0, found.output
        assert "first:    on b, the node process was killed by SIGKILL" in found.stdout
        before = json.loads(run(tmp_path, "why", "--last", "2", "--json").stdout)
        assert (before["from"], before["to"], before["cause"]) == (
            "a",
            "b",
            "the daemon of a was stopped",
        )
        near = json.loads(run(tmp_path, "why", "--at", "2m", "--json").stdout)
        assert near == before
        early = run(tmp_path, "why", "--at", "2020-01-31 03:12")
        assert "no move is known before 2020-01-31 03:12:00.000; this is the first" in early.stderr
        assert early.exit_code == 0


def test_why_without_a_move_reports_the_number_of_known_moves(tmp_path: Path) -> None:
    """Exit code 1, with the reason of each node whose history is unavailable."""
    with daemon(tmp_path):
        found = run(tmp_path, "why", "--last", "9")
        assert (found.exit_code, found.stdout) == (1, "")
        assert "the histories of all nodes contain 3 moves" in found.stderr
    with daemon(tmp_path, a="down", b="down", c="hangs"):
        found = run(tmp_path, "why")
        assert found.exit_code == 1
        assert "c: hangs" in found.stderr


@pytest.mark.parametrize("words", [("why", "--at", "tomorrow"), ("why", "--last", "0")])
def test_bad_options_are_refused(tmp_path: Path, words: tuple[str, ...]) -> None:
    assert run(tmp_path, *words).exit_code == 2


def test_history_lists_events_and_moves(tmp_path: Path) -> None:
    """Of all nodes. Unavailable nodes are listed on stderr."""
    with daemon(tmp_path, c="timed out"):
        found = run(tmp_path, "history")
        assert found.exit_code == 0
        assert '  b  guardian  node_exited why="code -9"' in found.stdout
        assert found.stderr == "c: timed out\n"
        assert "resigns" not in run(tmp_path, "history", "--since", "30s").stdout
        events = [
            json.loads(line) for line in run(tmp_path, "history", "--json").stdout.split("\n")[:-1]
        ]
        assert {event["node"] for event in events} == {"a", "b"}
        moves = run(tmp_path, "history", "--moves").stdout.splitlines()
        assert [line.split("  ")[1] for line in moves] == ["- -> a", "a -> b", "b -> c"]


def test_an_old_daemon_and_a_missing_daemon_give_different_errors(tmp_path: Path) -> None:
    """After an upgrade, the old process still runs until it is restarted."""

    def old(_: dict[str, object]) -> Reply:
        return bad("unknown verb; known verbs: status, ping")

    assert run(tmp_path, "why").exit_code == 3
    with ScriptedDaemon(tmp_path / "s", old):
        found = run(tmp_path, "why")
    assert found.exit_code == 1
    assert "earlier version" in found.stderr


def test_an_outage_is_the_last_move_of_both_commands(tmp_path: Path) -> None:
    cluster = moved()
    cluster.resign("c", 7, "storage_bad")
    fake = FakeDaemon(cluster.histories())
    with ScriptedDaemon(tmp_path / "s", lambda body: ok(fake.history(body))):
        assert "OUTAGE: no node has the VIPs since c lost them" in run(tmp_path, "why").stdout
        assert json.loads(run(tmp_path, "why", "--last", "2", "--json").stdout)["to"] == "c"
        listed = run(tmp_path, "history", "--moves", "--since", "1s").stdout
        assert listed.endswith("  c -> - (outage)  c could not save its state\n")


def test_why_reports_what_prevents_the_first_election(tmp_path: Path) -> None:
    current = {"at_ms": 9, "coordinator": None, "votes": 1, "quorum": 2}
    body = FakeDaemon([NodeHistory("a")]).history({}) | {"current": current}
    with ScriptedDaemon(tmp_path / "s", lambda _: ok(body)):
        assert "a has no quorum" in run(tmp_path, "why").stderr
