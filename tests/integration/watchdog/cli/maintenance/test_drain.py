"""`quorumdog drain`: the request, and waiting for the new coordinator."""

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from ipc.messages import Reply, bad, ok
from tests.integration.scripted import ScriptedDaemon
from watchdog.cli import main
from watchdog.cli.maintenance import drain

NODES = [{"name": name, "address": f"10.0.0.{n}", "port": 9000} for n, name in enumerate("abc")]


def run(socket: Path, *arguments: str) -> Result:
    return CliRunner().invoke(main, ["drain", "--socket", str(socket), *arguments])


class Cluster:
    """A fake daemon whose coordinator `a` hands over after `late` status requests."""

    def __init__(self, late: int) -> None:
        self.late = late

    def __call__(self, body: dict[str, object]) -> Reply:
        if body["verb"] == "drain":
            return ok({"MESSAGE": "done"})
        self.late -= 1
        leader = "a" if self.late >= 1 else None if self.late == 0 else "b"
        return ok({"coordinator": leader, "nodes": NODES})


def test_a_coordinator_is_waited_for(tmp_path: Path) -> None:
    """After that the machine may be switched off. A moment without a coordinator is not enough."""
    with ScriptedDaemon(tmp_path / "s", Cluster(4)) as daemon:
        found = run(tmp_path / "s", "a", "--for", "2h", "--reason", "new disk")
    assert (found.exit_code, found.stdout) == (0, "done\ncoordinator is b\n")
    (asked,) = [body for body in daemon.heard if body["verb"] == "drain"]
    assert asked.pop("by")
    assert asked == {"verb": "drain", "node": "a", "for_ms": 7_200_000, "reason": "new disk"}


def test_a_standby_is_drained_immediately(tmp_path: Path) -> None:
    """It may be named by its address."""
    with ScriptedDaemon(tmp_path / "s", Cluster(99)) as daemon:
        assert run(tmp_path / "s", "10.0.0.2", "--forever").stdout == "done\n"
        assert run(tmp_path / "s", "c", "--off").stdout == "done\n"
    asked = [body for body in daemon.heard if body["verb"] == "drain"]
    assert [(body["node"], body.get("forever"), body.get("off")) for body in asked] == [
        ("c", True, None),
        ("c", None, True),
    ]


def test_drain_fails_if_the_node_remains_coordinator(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A script must not go on to power the node off."""
    monkeypatch.setattr(drain, "WAIT_S", 0.2)
    with ScriptedDaemon(tmp_path / "s", Cluster(99)):
        found = run(tmp_path / "s", "a", "--for", "2h")
    assert found.exit_code == 1
    assert "a is still the coordinator" in found.stderr
    assert "`quorumdog drain a --off`" in found.stderr


@pytest.mark.parametrize(
    ("why", "text"),
    [
        ("no other node could lead now", "drain refused: no other node could lead now"),
        ("unknown verb; known verbs: status", "the daemon is an earlier version without drain"),
    ],
)
def test_a_refusal_has_its_reason(tmp_path: Path, why: str, text: str) -> None:

    def script(body: dict[str, object]) -> Reply:
        return bad(why) if body["verb"] == "drain" else ok({"coordinator": "a", "nodes": NODES})

    with ScriptedDaemon(tmp_path / "s", script):
        found = run(tmp_path / "s", "a", "--for", "2h")
    assert found.exit_code == 1
    assert text in found.stderr


@pytest.mark.parametrize(
    "arguments",
    [
        (),
        ("a",),
        ("a", "--for", "0s"),
        ("a", "--for", "3650d"),
        ("a", "--for", "soon"),
        ("a", "--for", "2h", "--forever"),
        ("a", "--off", "--for", "2h"),
        ("a", "--for", "2h", "--reason", "x\ny"),
        ("a", "--for", "2h", "--reason", "x" * 10_000),
    ],
)
def test_an_invalid_command_line_is_rejected_locally(
    tmp_path: Path, arguments: tuple[str, ...]
) -> None:
    found = run(tmp_path / "nothing", *arguments)
    assert found.exit_code == 2
    assert "Error" in found.stderr
