"""`quorumdog pause` and `quorumdog resume`.

`quorumdog resume`: the request.
"""

from pathlib import Path

from click.testing import CliRunner, Result

from ipc.messages import Reply, ok
from tests.integration.scripted import ScriptedDaemon
from watchdog.cli.group import main
from watchdog.cli.operations import maintenance


def run(socket: Path, verb: str, *arguments: str) -> Result:
    return CliRunner().invoke(main, [verb, "--socket", str(socket), *arguments])


def script(body: dict[str, object]) -> Reply:
    return ok({"coordinator": "a", "nodes": []} if body["verb"] == "status" else {"MESSAGE": "ok"})


def test_pause_warns_that_elections_continue(tmp_path: Path) -> None:
    """An expired lease must still remove the VIPs."""
    with ScriptedDaemon(tmp_path / "s", script) as daemon:
        found = run(tmp_path / "s", "pause", "--for", "1h30m", "--reason", "new version")
    assert found.exit_code == 0
    assert "loses its lease still releases the VIPs" in " ".join(found.stdout.split())
    assert daemon.heard[-1]["for_ms"] == 5_400_000
    assert daemon.heard[-1]["reason"] == "new version"


def pause_with(tmp_path, nodes):
    def answer(_):
        return ok({"postgresql_problems": [], "nodes": nodes()})

    with ScriptedDaemon(tmp_path / "s", answer):
        found = run(tmp_path / "s", "pause", "--forever")
    assert found.exit_code == 0
    return [line.split()[1] for line in found.stderr.splitlines() if line.startswith("warning")]


def test_pause_waits_for_a_job_and_names_a_server_that_it_cannot_reach(tmp_path):
    answers = iter([False] * 4)

    def nodes():
        busy = {"name": "a", "reachable": True, "postgresql_paused": next(answers, True)}
        return [busy, {"name": "b", "reachable": False}, {"name": "c", "role": "witness"}]

    assert pause_with(tmp_path, nodes) == ["b"]


def test_neither_an_older_version_nor_an_earlier_pause_counts_as_confirmed(tmp_path, monkeypatch):
    monkeypatch.setattr(maintenance, "CONFIRM_S", 0.2)
    silent = {"name": "b", "reachable": True, "postgresql_paused": True, "last_heard_s": 1.0}
    assert pause_with(tmp_path, lambda: [{"name": "a", "reachable": True}, silent]) == ["a", "b"]


def test_pause_requires_a_duration_or_forever(tmp_path: Path) -> None:
    found = run(tmp_path / "nothing", "pause")
    assert found.exit_code == 2
    assert "--forever" in found.stderr


def test_resume_sends_the_user_name(tmp_path: Path) -> None:
    with ScriptedDaemon(tmp_path / "s", script) as daemon:
        assert run(tmp_path / "s", "resume").stdout == "ok\n"
    assert daemon.heard[-1]["verb"] == "resume"
    assert daemon.heard[-1]["by"]
