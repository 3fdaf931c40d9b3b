"""`quorumdog reload`: how it finds the daemon, and what it says if that cannot reload."""

import json
import os
from pathlib import Path

import pytest

from ipc.messages import Reply, bad, ok
from tests.integration.scripted import ScriptedDaemon
from tests.integration.watchdog.cli.daemon.test_reload_reader import VIPS, started
from tests.unit.watchdog.cli.runs import configured, run
from watchdog.cli.daemon.reload import lines
from watchdog.cli.daemon.reload_reader import reread

SOCKET = ".s.PGPOOLWD_CMD.9000"


def broken(folder: Path, name: str = "file") -> str:
    """A file that is no TOML, but names the run directory."""
    (folder / name).write_text(f'[cluster\nrun_dir = "{folder}"\n')
    return str(folder / name)


def test_a_daemon_of_an_earlier_version_needs_a_restart(tmp_path: Path) -> None:
    """The old daemon receives only the reload request."""
    with ScriptedDaemon(tmp_path / SOCKET, lambda _: bad("unknown verb; known: status")) as daemon:
        found = run("reload", "--config", broken(tmp_path))
    assert (found.exit_code, len(daemon.heard)) == (1, 1)
    assert "earlier version" in found.stderr
    assert "standbys first" in found.stderr


def test_only_the_file_of_the_daemon_can_be_reloaded(tmp_path: Path) -> None:
    """A symlink to the daemon's file is accepted; an edited copy is not."""
    own = broken(tmp_path)
    (tmp_path / "link").symlink_to(own)

    def script(body: dict[str, object]) -> Reply:
        return ok({"file": own} | ({} if body.get("file") else {"code": 2}))

    with ScriptedDaemon(tmp_path / SOCKET, script):
        copied = run("reload", "--config", broken(tmp_path, "copy"))
        linked = run("reload", "--config", str(tmp_path / "link"), "--json")
    assert copied.exit_code == 1
    assert f"reads {own}, not " in copied.stderr
    assert linked.exit_code == json.loads(linked.stdout)["code"] == 2


def test_a_pid_of_another_program_is_refused(tmp_path: Path) -> None:
    found = run("reload", "--config", broken(tmp_path), "--pid", str(os.getpid()))
    assert found.exit_code == 3
    assert "is not a running quorumdog daemon" in found.stderr


def test_a_file_with_outdated_members_is_not_recommended_to_other_nodes() -> None:
    body = {key: [] for key in ("changes", "restart", "notices", "warnings")}
    body |= {"ok": True, "dry_run": False, "node": "c", "file": "/f", "differing": {"a": ["nodes"]}}
    *_, outdated = lines(body | {"members_differ": ["d"]}, "quorumdog")
    *_, unknown = lines(body | {"members_differ": []}, "quorumdog")
    assert outdated == "  do: correct [nodes] in /f on c, and reload again"
    assert unknown.startswith("  do: compare the files")


@pytest.mark.needs("network_namespaces", "raw_sockets")
def test_systemctl_reload_does_not_apply_a_file_that_has_lost_its_end_and_all_vips(tmp_path):
    running = started(tmp_path, VIPS)
    file, socket = configured(tmp_path), tmp_path / SOCKET
    with ScriptedDaemon(socket, lambda _: ok(reread(running)[1])) as daemon:
        found = run("reload", "--config", file, "--socket", str(socket), "--pid", "1")
    assert (found.exit_code, len(daemon.heard)) == (1, 1), "only a dry run"
    assert "seems to be cut off" in found.stderr
