"""A standby notices that a restored primary has replaced WAL which it has replayed."""

import asyncio
import os
from contextlib import closing
from pathlib import Path

import pytest

from tests.system.postgresql.servers import wait
from tests.system.postgresql.test_admin import ROWS
from tests.system.postgresql.test_hidden_fork import snapshot
from watchdog.resources.postgresql import files, volumes
from watchdog.resources.postgresql.admin.commands import owner_of
from watchdog.resources.postgresql.monitor import ServerMonitor
from watchdog.resources.postgresql.rules.server import position_of
from watchdog.resources.postgresql.rules.task_channel import TaskChannel
from watchdog.resources.postgresql.rules.task_events import WalFlushed
from watchdog.resources.postgresql.tasks.disk_probe import DiskProbe
from watchdog.resources.postgresql.wal_tail import WalTail

pytestmark = pytest.mark.postgresql_short
OVERWRITTEN = "has replayed WAL that was later overwritten"


@pytest.fixture
def servers(make_servers):
    servers = make_servers("autovacuum = off\nwal_retrieve_retry_interval = 100ms", "-k")
    servers.ask("a", "create table rows (n int)")
    servers.copy()
    return servers


def probe(servers, name):
    """Poll the server and run the disk probe. Return the tail that this has stored."""
    data, channel = servers.data(name), TaskChannel()

    async def poll():
        with closing(ServerMonitor(str(data), "postgres", channel=channel)) as monitor:
            return await monitor.poll()

    channel.send(WalFlushed(asyncio.run(poll()).position))
    with owner_of(data).privileges():
        DiskProbe(str(data), channel).probe()
    return WalTail.decode((data / volumes.PROBE).read_bytes())


def insert(servers, number, rows):
    servers.ask("a", f"insert into rows values ({number})")
    servers.wait("b", ROWS, rows)


def fault(servers, name):
    return str(volumes.fault_of(servers.data(name)) or "")


@pytest.mark.parametrize("how", ["", "fast", "immediate"], ids=["running", "stopped", "crashed"])
def test_it_is_barred_permanently_once_its_wal_is_overwritten(servers, how):
    servers.stop("a")
    roll_back = snapshot(servers, "a")
    servers.start("a")
    insert(servers, 1, "1")
    tail, wal = probe(servers, "b"), servers.data("b") / "pg_wal"
    if how:
        servers.stop("b", how)
    roll_back()
    for number in (2, 3, 4):
        servers.ask("a", f"insert into rows values ({number})")
    if how:
        servers.start("b")
    wait("the new WAL", lambda: tail.is_overwritten(wal))
    assert OVERWRITTEN in fault(servers, "b")
    wait("the damage mark", lambda: probe(servers, "b") != tail)
    servers.stop("b")
    (servers.data("b") / volumes.PROBE).unlink()  # so the evidence is gone, as with the segment
    refusal = servers.work("start", "b", "a")
    assert OVERWRITTEN in refusal
    Path(refusal.rpartition("delete ")[2]).unlink()
    assert fault(servers, "b") == ""


def test_restarts_and_recycled_segments_are_not_faults(servers):
    insert(servers, 1, "1")
    first = probe(servers, "b")
    for name in "ab":
        servers.stop(name, "immediate")
    for name in "ab":
        servers.start(name)
    insert(servers, 2, "1 2")
    assert fault(servers, "b") == ""
    servers.ask("a", "select pg_switch_wal()")
    insert(servers, 3, "1 2 3")
    servers.ask("a", "checkpoint")
    insert(servers, 4, "1 2 3 4")
    servers.ask("b", "checkpoint")
    assert not (servers.data("b") / "pg_wal" / first.segment).exists()
    assert probe(servers, "b").position > first.position
    assert fault(servers, "b") == ""


def test_the_padding_after_a_wal_switch_is_not_a_tail(servers):
    """Replay skips the padding, which may arrive later."""
    insert(servers, 1, "1")
    probe(servers, "b")
    servers.ask("a", "select pg_switch_wal()")
    end = position_of(servers.ask("a", "select pg_current_wal_flush_lsn()"))
    boundary = end - end % files.control_of(servers.data("b")).segment_size
    servers.wait("b", f"select pg_last_wal_receive_lsn() - '0/0' >= {boundary}", "t")
    assert WalTail.before(servers.data("b") / "pg_wal", boundary) is None
    assert probe(servers, "b") is not None


def test_wal_that_is_zeroed_and_streamed_again_is_not_a_fault(servers):
    """A `restore_command` may replace the last segment with a partial copy, as Barman's can."""
    insert(servers, 1, "1")
    tail = probe(servers, "b")
    segment = servers.data("b") / "pg_wal" / tail.segment
    with segment.open("r+b", buffering=0) as opened:
        content = os.pread(opened.fileno(), 100, tail.offset - 100)
        for written in (bytes(100), content):
            os.pwrite(opened.fileno(), written, tail.offset - 100)
            assert fault(servers, "b") == ""
            kept = probe(servers, "b")
            assert kept == tail or kept.position > tail.position
    assert fault(servers, "b") == ""


def test_a_promotion_and_a_rewind_are_not_faults(servers):
    insert(servers, 1, "1")
    assert probe(servers, "b")
    servers.ask("b", "select pg_promote(); checkpoint")
    assert fault(servers, "b") == ""
    assert probe(servers, "b") is None
    servers.ask("a", "insert into rows values (2)")
    servers.ask("b", "insert into rows values (3)")
    assert servers.work("rejoin", "a", "b", "rewind") == ""
    servers.wait("a", ROWS, "1 3")
    wait("timeline 2", lambda: (tail := probe(servers, "a")) and tail.segment[:8] == "00000002")
    assert fault(servers, "a") == ""
