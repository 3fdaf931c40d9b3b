"""`quorumdog resume`: the request."""

from pathlib import Path

from tests.integration.scripted import ScriptedDaemon
from tests.integration.watchdog.cli.maintenance.test_pause import run, script


def test_resume_sends_the_user_name(tmp_path: Path) -> None:
    with ScriptedDaemon(tmp_path / "s", script) as daemon:
        assert run(tmp_path / "s", "resume").stdout == "ok\n"
    assert daemon.heard[-1]["verb"] == "resume"
    assert daemon.heard[-1]["by"]
