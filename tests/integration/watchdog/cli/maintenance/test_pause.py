"""`quorumdog pause` and `quorumdog resume`."""

from pathlib import Path

from click.testing import CliRunner, Result

from ipc.messages import Reply, ok
from tests.integration.scripted import ScriptedDaemon
from watchdog.cli import main


def run(socket: Path, verb: str, *arguments: str) -> Result:
    """Run a verb in this process."""
    return CliRunner().invoke(main, [verb, "--socket", str(socket), *arguments])


def script(body: dict[str, object]) -> Reply:
    """Accept everything."""
    return ok({"coordinator": "a", "nodes": []} if body["verb"] == "status" else {"MESSAGE": "ok"})


def test_a_pause_says_what_it_does_not_stop(tmp_path: Path) -> None:
    """A lost lease must take the VIPs off."""
    with ScriptedDaemon(tmp_path / "s", script) as daemon:
        found = run(tmp_path / "s", "pause", "--for", "1h30m", "--reason", "new version")
    assert found.exit_code == 0
    assert "loses its lease still gives up the VIPs" in " ".join(found.stdout.split())
    assert daemon.heard[-1]["for_ms"] == 5_400_000
    assert daemon.heard[-1]["reason"] == "new version"


def test_a_pause_needs_an_end(tmp_path: Path) -> None:
    """Or --forever."""
    found = run(tmp_path / "nothing", "pause")
    assert found.exit_code == 2
    assert "--forever" in found.stderr
