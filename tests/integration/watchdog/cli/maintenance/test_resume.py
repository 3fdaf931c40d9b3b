"""`quorumdog resume`: the request."""

from pathlib import Path

from tests.integration.scripted import ScriptedDaemon
from tests.integration.watchdog.cli.maintenance.test_pause import run, script


def test_the_end_of_a_pause_has_an_author(tmp_path: Path) -> None:
    """The log of every node names it."""
    with ScriptedDaemon(tmp_path / "s", script) as daemon:
        assert run(tmp_path / "s", "resume").stdout == "ok\n"
    assert daemon.heard[-1]["verb"] == "resume"
    assert daemon.heard[-1]["by"]
