"""The clean-up after a daemon that was killed as a whole ends the primary that it had."""

import importlib.util
from pathlib import Path

import pytest

from tests.integration.watchdog.guardian.resources.test_database import running
from watchdog.guardian.resources.database import identify
from watchdog.guardian.resources.service_groups import PREFIX, ServiceGroups
from watchdog.guardian.storage.ledger import SERVER, write_server

FILE = Path(__file__).parents[2] / "packaging" / "clear_vips.py"
_spec = importlib.util.spec_from_file_location("clear_vips", FILE)
assert _spec is not None
assert _spec.loader is not None
clear_vips = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(clear_vips)


def test_the_stored_server_is_killed_and_a_later_one_is_spared(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """It may have been started again as a standby."""
    with running(tmp_path) as server:
        known = identify(server.pids[0], 0, is_alone=False)
        write_server(str(tmp_path / SERVER), known.text)
        assert clear_vips.kill_resources(str(tmp_path)) == ""
        assert server.alive == []
        assert "killed processes of the database server" in capsys.readouterr().err
    with running(tmp_path) as later:
        assert clear_vips.kill_resources(str(tmp_path)) == ""
        assert len(later.alive) == len(later.pids)


def test_without_a_stored_server_nothing_is_killed(tmp_path: Path) -> None:
    """The daemon never led, or has ended in order."""
    with running(tmp_path) as server:
        assert clear_vips.kill_resources(str(tmp_path)) == ""
        write_server(str(tmp_path / SERVER), "")
        assert clear_vips.kill_resources(str(tmp_path)) == ""
        assert len(server.alive) == len(server.pids)


def test_the_vips_do_not_wait_for_the_end_of_the_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another node may have them already, and the kernel may need seconds to end a server."""
    file, done = tmp_path / "quorumdog.conf", []
    file.write_text('[vip.web]\naddress = "192.0.2.1/24"\n[postgresql]\ndata = "/data"\n')
    monkeypatch.setattr(clear_vips, "clear", lambda address, _: not done.append(address))
    monkeypatch.setattr(clear_vips, "kill_resources", lambda _: done.append("server") or "")
    monkeypatch.setattr(clear_vips, "clear_gate", lambda _: done.append("gate") or "")
    assert clear_vips.main(str(file)) == 0
    assert done == ["192.0.2.1", "server", "gate"]


def test_the_stored_server_and_the_services_are_both_killed(tmp_path, monkeypatch):
    killed = []
    monkeypatch.setattr(ServiceGroups, "end", lambda groups: killed.append(groups.name) or "")
    with running(tmp_path) as server:
        known = identify(server.pids[0], 0, is_alone=False)
        write_server(str(tmp_path / SERVER), f"{known.text}\n{PREFIX}test")
        assert clear_vips.kill_resources(str(tmp_path)) == ""
        assert server.alive == []
    assert set(killed) == {f"{PREFIX}test"}
