"""The end of the WAL, as read from the files of a real server."""

import asyncio
import os
import signal

import pytest

from tests.system.postgresql import test_clone
from watchdog.resources.postgresql import files, monitor, postmaster, wal_files
from watchdog.resources.postgresql.rules.server import ServerRole, position_of

servers = test_clone.servers
pytestmark = pytest.mark.postgresql_short
PAGE_SIZE = 8192


def write(servers, name):
    servers.ask(name, "select pg_logical_emit_message(true, '', repeat('x', 3000000))")
    return position_of(servers.ask(name, "select pg_current_wal_flush_lsn()"))


def test_the_last_page_is_found_among_recycled_segments_and_old_timelines(servers):
    servers.copy()
    servers.ask("b", "select pg_promote()")
    for name, timeline in (("a", 1), ("b", 2)) * 4:
        flushed, data = write(servers, name), servers.data(name)
        found = wal_files.written_end(data / "pg_wal")
        assert (found.system, found.timeline) == (files.control_of(data).system, timeline)
        assert abs(found.position - flushed) <= PAGE_SIZE
        write(servers, name)
        servers.ask(name, "select pg_switch_wal(); checkpoint")


def test_a_poll_measures_a_hung_and_a_crashed_primary(servers, monkeypatch):
    def expect_measured(role):
        found = asyncio.run(monitor.ServerMonitor(str(servers.data("a")), "postgres").poll())
        assert found.role is role
        assert abs(found.written.position - flushed) <= PAGE_SIZE

    monkeypatch.setattr(monitor, "POLL_TIMEOUT_S", 2)
    flushed, pid = write(servers, "a"), postmaster.find(servers.data("a")).pid
    os.kill(pid, signal.SIGSTOP)
    try:
        expect_measured(ServerRole.STARTING)
    finally:
        os.kill(pid, signal.SIGCONT)
    servers.stop("a", "immediate")
    expect_measured(ServerRole.ABSENT)
