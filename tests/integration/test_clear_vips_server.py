"""The clean-up after the whole daemon was killed also kills its PostgreSQL primary."""

import importlib.util
from pathlib import Path

import pytest

from tests.integration.watchdog.guardian.resources.test_database import running
from watchdog.guardian.ledger import SERVER, write_server
from watchdog.guardian.resources.database import identify
from watchdog.guardian.resources.service_groups import PREFIX, ServiceGroups

FILE = Path(__file__).parents[2] / "packaging" / "clear_vips.py"
_spec = importlib.util.spec_from_file_location("clear_vips", FILE)
assert _spec is not None
assert _spec.loader is not None
clear_vips = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(clear_vips)


def test_the_stored_server_is_killed_and_a_later_one_is_spared(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A later server may have been started as a standby."""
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
    """The node was never coordinator, or it shut down cleanly."""
    with running(tmp_path) as server:
        assert clear_vips.kill_resources(str(tmp_path)) == ""
        write_server(str(tmp_path / SERVER), "")
        assert clear_vips.kill_resources(str(tmp_path)) == ""
        assert len(server.alive) == len(server.pids)


def test_vip_removal_does_not_wait_for_the_server_to_exit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another node may already hold the VIPs, and killing a server can take seconds."""
    file, done = tmp_path / "quorumdog.conf", []
    file.write_text('[vip.web]\naddress = "192.0.2.1/24"\n[postgresql]\ndata = "/data"\n')
    monkeypatch.setattr(clear_vips, "clear", lambda wanted: done.extend(wanted) or [])
    monkeypatch.setattr(clear_vips, "kill_resources", lambda _: done.append("server") or "")
    monkeypatch.setattr(clear_vips, "clear_gate", lambda _: done.append("gate") or "")
    assert clear_vips.main(str(file)) == 0
    assert done == ["192.0.2.1", "server", "gate"]


def test_the_stored_server_and_the_services_are_both_killed(tmp_path, monkeypatch):
    killed = []
    monkeypatch.setattr(
        ServiceGroups, "kill_exclusive", lambda groups: killed.append(groups.name) or ""
    )
    with running(tmp_path) as server:
        known = identify(server.pids[0], 0, is_alone=False)
        write_server(str(tmp_path / SERVER), f"{known.text}\n{PREFIX}test")
        assert clear_vips.kill_resources(str(tmp_path)) == ""
        assert server.alive == []
    assert set(killed) == {f"{PREFIX}test"}


def test_the_gate_stays_while_the_primary_may_run(tmp_path, monkeypatch, capsys):
    file = tmp_path / "quorumdog.conf"
    file.write_text(
        f'[cluster]\ndata_dir = "{tmp_path}"\n[vip.web]\naddress = "192.0.2.1/24"\n'
        '[postgresql]\ndata = "/data"\n'
    )
    (tmp_path / SERVER).mkdir()
    monkeypatch.setattr(clear_vips, "clear", lambda _: [])
    monkeypatch.setattr(clear_vips, "clear_gate", lambda _: pytest.fail("the gate was deleted"))
    assert clear_vips.main(str(file)) == 1
    assert str(tmp_path / SERVER) in capsys.readouterr().err
