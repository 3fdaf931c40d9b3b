"""What cannot be read never counts as stopped or absent."""

import os
import resource
import socket
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.integration.watchdog.guardian.resources.test_database import (
    found,
    kill_until_gone,
    running,
)
from tests.integration.watchdog.guardian.resources.test_workloads import TerminatorRig
from watchdog.child.packets import ServerFound
from watchdog.guardian import ledger
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.programs import processes
from watchdog.guardian.resources import database, workloads
from watchdog.guardian.resources.database import ProcessKiller
from watchdog.guardian.resources.service_groups import ServiceGroups
from watchdog.observation import Unknown
from watchdog.system import libc, tcp_sockets

LOG = GuardianLog(os.open(os.devnull, os.O_WRONLY), is_json=False, node="a")


@contextmanager
def no_descriptors():
    """Make every `open` fail, even for root."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


@pytest.mark.parametrize("has_postmaster", [True, False])
def test_an_unreadable_server_counts_as_running_and_is_killed_later(tmp_path, has_postmaster):
    with running(tmp_path) as server:
        known = found(server, None)
        if not has_postmaster:
            server.first.kill()
            server.first.wait()
        with no_descriptors():
            killer = ProcessKiller.of(known.text)
            left = killer.kill()
        assert "cannot read" in left
        kill_until_gone(killer)
        assert server.alive == []


def test_an_unreadable_process_is_not_dead(tmp_path):
    with running(tmp_path) as server:
        known = found(server, None)
        with no_descriptors():
            assert processes.is_alive(known.pid, known.start)
            assert not processes.ensure_dead(known.pid, known.start)


def test_a_starting_guardian_waits_for_the_primary_that_it_kills(tmp_path):
    with running(tmp_path) as server:
        assert workloads.kill_leftovers(found(server, None).text, "", LOG) == ""
        assert server.pids[0] not in server.alive


def test_a_hidden_list_of_shared_memory_proves_no_exit(tmp_path, monkeypatch):
    monkeypatch.setattr(database, "SEGMENTS", os.devnull)
    monkeypatch.setattr(workloads, "LEFTOVER_NS", 0)
    with running(tmp_path) as server:
        text = found(server, None).text
        server.first.kill()
        server.first.wait()
        assert "cannot read /dev/null" in workloads.kill_leftovers(text, "", LOG)


def test_an_unreadable_cgroup_is_killed_and_stays_registered(tmp_path):
    groups = ServiceGroups("services")
    groups.mount, groups.root = str(tmp_path), str(tmp_path / "services")
    unit = tmp_path / "unit"
    (unit / "cgroup.events").mkdir(parents=True)
    (unit / "cgroup.kill").touch()
    groups.link("web", str(unit))
    assert f"cannot read {unit}/cgroup.events" in groups.kill_exclusive()
    assert (unit / "cgroup.kill").read_text() == "1"
    assert str(unit) in groups.all_of("web")


def test_unreadable_lists_of_leftovers_are_not_empty(tmp_path: Path):
    file = tmp_path / ledger.SERVER
    ledger.write_server(str(file), "primary")
    file.chmod(0o666)
    with pytest.raises(ledger.LedgerError, match="chmod 600"):
        ledger.read_server(str(file))
    with pytest.raises(ledger.LedgerError, match=ledger.VIPS_FILE), no_descriptors():
        ledger.read_vips(str(tmp_path))


def test_a_port_that_is_opened_after_the_registration_is_found():
    """A postmaster writes its pid file before it listens."""
    rig = TerminatorRig()
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=listener) as server:
            assert rig.terminator.register(ServerFound(1, server.pid, True, is_alone=False)) == ""
            listener.listen()
            while not rig.terminator.ports:
                rig.loop.turn(None, lambda: None)
        assert rig.terminator.ports == (listener.getsockname()[1],)


def test_an_unreadable_port_is_reported_until_it_can_be_read(tmp_path):
    rig, errors = TerminatorRig(), []
    rig.terminator.on_port_error = lambda: errors.append(rig.terminator.port_error)
    with running(tmp_path) as server:
        with no_descriptors():
            rig.register(server, is_primary=False)
        while rig.terminator.port_error:
            rig.loop.turn(None, lambda: None)
    assert errors == [f"cannot read /proc/{server.pids[0]}/fd: Too many open files", ""]


def test_ports_are_found_on_a_kernel_without_sock_diag(monkeypatch):
    monkeypatch.setattr(tcp_sockets, "NETLINK_SOCK_DIAG", 32)  # no such protocol
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert listener.getsockname()[1] in database.ports_of(os.getpid())


@pytest.mark.needs("other_users")
def test_a_primary_with_unreadable_descriptors_is_gated_at_all_ports_of_its_user(monkeypatch):
    monkeypatch.setattr(database, "ports_of", lambda _: Unknown("fd", "Permission denied"))
    rig, uid = TerminatorRig(), 54_329
    with libc.as_user(uid, uid):
        listener = socket.create_server(("127.0.0.1", 0))
    with (
        listener,
        socket.create_server(("127.0.0.1", 0)),
        subprocess.Popen(["cat"], stdin=subprocess.PIPE, user=uid, group=uid) as server,
    ):
        assert rig.terminator.register(ServerFound(1, server.pid, True, is_alone=False)) == ""
        assert rig.terminator.ports == (listener.getsockname()[1],)
        monkeypatch.setattr(tcp_sockets, "NETLINK_SOCK_DIAG", 32)
        assert database.ports_of_owner(server.pid) == rig.terminator.ports
