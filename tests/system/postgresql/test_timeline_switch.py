"""Standbys whose WAL ends at an awkward place when the primary changes."""

import fcntl
import shutil
import signal
from contextlib import contextmanager
from pathlib import Path

import pytest

from harness.postgresql import postgresql
from tests.system.postgresql.servers import wait
from tests.system.postgresql.test_admin import ROWS
from tests.system.postgresql.test_cluster import lose, site, wait_for_insert
from watchdog.cli.demo.lab import VIP
from watchdog.resources.postgresql import files, wal_files
from watchdog.resources.postgresql.admin.commands import owner_of
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.local_wal import SECTOR_SIZE, LocalWal
from watchdog.resources.postgresql.markers import STANDBY_SIGNAL
from watchdog.resources.postgresql.rules.server import position_of
from watchdog.resources.postgresql.rules.timelines import parse_lineage, segment_name

HISTORY = "pg_wal/00000002.history"
STREAMS_ON = "select received_tli from pg_stat_wal_receiver where status = 'streaming'"
PAGE_SIZE = 8192
RECEIVED = {
    "nothing": lambda wal, fork: b"",
    "half": lambda wal, fork: wal[: fork // 2],
    "a hole": lambda wal, fork: wal[:PAGE_SIZE] + bytes(PAGE_SIZE) + wal[2 * PAGE_SIZE : fork],
    "a hole, and more": lambda wal, fork: wal[:PAGE_SIZE] + bytes(PAGE_SIZE) + wal[2 * PAGE_SIZE :],
    "up to the fork": lambda wal, fork: wal[:fork],
    "all": lambda wal, fork: wal,
}


@pytest.fixture
def servers(make_servers):
    """`a` has been promoted to timeline 2. Its standby `b` runs on timeline 1, disconnected."""
    servers = make_servers("wal_keep_size = 256MB", "-k")
    servers.ask("a", "create table rows (n int)")
    servers.copy()
    servers.ask("a", "create table filler as select generate_series(1, 2000)")
    servers.ask("a", "insert into rows values (1)")
    servers.wait("b", ROWS, "1")
    servers.stop("a")
    conninfo = servers.ask("b", "show primary_conninfo").replace("'", "''")
    servers.ask("b", f"alter system set primary_conninfo = '{conninfo} host=/absent'")
    servers.ask("b", "select pg_reload_conf()")
    with owner_of(servers.data("a")).privileges():
        (servers.data("a") / STANDBY_SIGNAL).touch()
    servers.start("a")
    servers.ask("a", "select pg_promote()")
    servers.ask("a", "insert into rows values (2); checkpoint")
    return servers


def receive(servers, part):
    """Give `b` that part of the new timeline's first segment, and return the file."""
    primary, standby = servers.data("a"), servers.data("b")
    size = files.control_of(primary).segment_size
    number, fork = divmod(parse_lineage(2, (primary / HISTORY).read_text())[-1].begin, size)
    name = f"pg_wal/{segment_name(2, number, size)}"
    received = RECEIVED[part]((primary / name).read_bytes(), fork)
    with owner_of(standby).privileges():
        (standby / name).write_bytes(received.ljust(size, b"\0"))
        shutil.copy(primary / HISTORY, standby / HISTORY)
    return standby / name


@pytest.mark.postgresql_short
@pytest.mark.parametrize(
    ("work", "part"), [("start", "nothing"), ("start", "a hole"), ("rejoin", "half")]
)
def test_it_follows_the_primary_without_a_rewind_or_a_clone(servers, work, part):
    servers.stop("b", "immediate")
    receive(servers, part)
    assert servers.work(work, "b", "a", "off") == ""
    servers.wait("b", ROWS, "1 2")
    servers.wait("b", STREAMS_ON, "2")


def test_it_has_all_its_commits_if_the_primary_is_gone(servers):
    servers.stop("b", "immediate")
    receive(servers, "half")
    servers.stop("a", "immediate")
    assert servers.work("start", "b") == ""
    assert servers.ask("b", "select pg_promote()") == "t"
    assert servers.ask("b", ROWS) == "1"


@pytest.mark.parametrize(("part", "rows"), [("up to the fork", "1"), ("all", "1 2")])
def test_a_segment_that_reaches_the_fork_is_kept(servers, part, rows):
    servers.stop("b", "immediate")
    segment = receive(servers, part)
    servers.stop("a", "immediate")
    assert servers.work("start", "b") == ""
    servers.wait("b", ROWS, rows)
    assert segment.exists()


@pytest.mark.parametrize(("part", "damage"), [("half", b"damaged"), ("a hole, and more", b"")])
def test_a_segment_is_kept_if_it_has_bytes_that_the_previous_one_lacks(servers, part, damage):
    servers.stop("b", "immediate")
    segment = receive(servers, part)
    with segment.with_name(f"00000001{segment.name[8:]}").open("r+b") as previous:
        previous.seek(1000)
        previous.write(damage)
    assert "quorumdog postgresql clone" in servers.work("rejoin", "b", "a", "off")
    assert segment.exists()


def long_record(segments):
    return f"select pg_logical_emit_message(true, '', repeat('y', {segments << 24}))"


@pytest.mark.postgresql_short
@pytest.mark.parametrize("case", ["stopped", "running", "with a hole"])
def test_a_standby_follows_although_its_wal_ends_in_half_a_record(make_servers, case):
    """A primary flushes each full segment, so its crash can leave a record cut off there."""
    servers = make_servers("autovacuum = off\nwal_keep_size = 256MB", "-k")
    servers.copy()
    servers.ask("a", "create table rows (n int)")
    first = wal_files.last_segment(servers.data("a") / "pg_wal")
    end = servers.ask("a", long_record(1))
    servers.wait("b", f"select pg_last_wal_receive_lsn() >= '{end}'", "t")
    for name in "ba":
        servers.stop(name, "immediate")
        for file in files.entries(servers.data(name) / "pg_wal", "0*"):
            if file.name > first.file.name:
                file.unlink()
    if case == "with a hole":
        with (servers.data("b") / "pg_wal" / first.file.name).open("r+b") as segment:
            segment.seek(PAGE_SIZE)
            segment.write(bytes(PAGE_SIZE))
    if case == "running":
        servers.start("b")
    with owner_of(servers.data("a")).privileges():
        (servers.data("a") / STANDBY_SIGNAL).touch()
    servers.start("a")
    servers.ask("a", "select pg_promote()")
    servers.ask("a", "insert into rows values (1)")
    assert servers.work("start", "b", "a", "off") == ""
    if case == "with a hole":  # streaming must fill it first, and the keeper then repeats the job
        servers.wait("b", "select count(*) from pg_class where relname = 'rows'", "1")
        job = "start", "b", "a", "off"
        wait("the row", lambda: servers.work(*job) == "" and servers.ask("b", ROWS) == "1")
    servers.wait("b", ROWS, "1")
    assert servers.ask("b", STREAMS_ON) == "2"


@pytest.mark.postgresql_short
@pytest.mark.parametrize("segments", [1, 2], ids=["from the previous segment", "longer"])
def test_a_lost_sector_in_a_record_that_ends_in_the_last_segment_is_noticed(make_servers, segments):
    """`pg_waldump` skips the rest of a record that began earlier, and does not verify it."""
    servers = make_servers("autovacuum = off\nwal_keep_size = 256MB", "-k")
    servers.ask("a", long_record(segments))
    servers.ask("a", "create table rows (n int)")
    end = position_of(servers.ask("a", "select pg_current_wal_flush_lsn()"))
    servers.stop("a", "immediate")
    data, programs = servers.data("a"), Path(postgresql("pg_waldump")).parent
    wal = LocalWal(Installation(data, owner_of(data), "", programs, data, "", (), {}))
    assert wal.reaches(end)
    with (wal.directory / wal.name_of(end // wal.size)).open("r+b") as segment:
        segment.seek(PAGE_SIZE + SECTOR_SIZE)
        segment.write(bytes(SECTOR_SIZE))
    assert not wal.reaches(end)


@contextmanager
def blocked_segment(data, ahead):
    """Make the server hang when it opens a future WAL segment. Yield that segment's position."""
    last = wal_files.last_segment(data / "pg_wal")
    number = last.begin // last.size + ahead
    file = last.file.with_name(segment_name(1, number, last.size))
    with owner_of(data).privileges():
        file.write_bytes(bytes(last.size))
    with file.open("r+b") as opened:
        fcntl.fcntl(opened, fcntl.F_SETSIG, signal.SIGURG)  # ignored, unlike the default
        fcntl.fcntl(opened, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        yield number * last.size


@pytest.mark.parametrize("segments", [1, pytest.param(4, marks=pytest.mark.extended)])
def test_synchronous_commits_resume_after_a_crash_between_two_segments_of_a_record(segments):
    with site("auto", "ANY 1 (alpha, beta, gamma)") as (cluster, databases):
        first, *others = cluster.names
        wait_for_insert(cluster, databases, 1)
        with blocked_segment(databases.data(first), segments) as end:
            databases.try_query(VIP, long_record(segments + 2))
            has_all = f"select pg_last_wal_receive_lsn() - '0/0' = {end}"
            for at in map(databases.address, others):
                cluster.wait(at, lambda at=at: databases.try_query(at, has_all) == "t", 30)
            lose(cluster, databases, first)
        wait_for_insert(cluster, databases, 2)
