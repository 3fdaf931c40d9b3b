"""A timeline that two servers have begun at the same position is not their common history."""

import shutil
import subprocess

import pytest

from tests.system.postgresql.servers import KILLED
from tests.system.postgresql.test_admin import ROWS, diverged
from tests.system.postgresql.test_clone import clone, refusal
from tests.system.postgresql.test_rejoin import CRASH, put
from watchdog.resources.postgresql import files, postmaster, wal_files
from watchdog.resources.postgresql.markers import STANDBY_SIGNAL
from watchdog.resources.postgresql.rules.timelines import segment_name

GET_AHEAD = "create table ahead as select generate_series(1, 20000)"
LONG_RECORD = "select pg_logical_emit_message(true, 'x', repeat('y', 200000))"
SWITCH = "select pg_switch_wal()"
SLOW_SCAN = "from watchdog.resources.postgresql.admin import last_wal; last_wal.LIMIT_S = 0"
FAILING_FETCH = """
from watchdog.resources.postgresql.admin import commands, source
read_wal = source.SourceServer.read_wal
def fail(server, end, size, limit_s=None):
    if limit_s:
        raise commands.AdminError("pg_receivewal did not finish in time")
    return read_wal(server, end, size)
source.SourceServer.read_wal = fail
"""


def rewind_without_a_start(servers):
    crash = CRASH.format("rejoin.DataRebuild.run", "True")
    assert servers.work("rejoin", "a", "b", "rewind", crash) == KILLED


def snapshot(servers, name):
    """Copy a stopped server. Return a function that rolls it back, and starts it."""
    copy = servers.folder / "snapshot"
    subprocess.run(["cp", "-a", servers.data(name), copy], check=True)

    def roll_back():
        servers.stop(name)
        shutil.rmtree(servers.data(name))
        copy.rename(servers.data(name))
        servers.start(name)

    return roll_back


def test_a_server_that_was_rewound_to_another_timeline_of_that_number_is_a_fork(make_servers):
    servers = make_servers("", "-k")
    servers.copy()
    servers.wait("a", "select state from pg_stat_replication", "streaming")
    servers.stop("b")
    servers.ask("a", "create table lost ()")
    servers.stop("a", "immediate")
    roll_back = snapshot(servers, "b")
    servers.start("b")
    servers.ask("b", "select pg_promote(); checkpoint")
    rewind_without_a_start(servers)
    history = (servers.data("b") / "pg_wal/00000002.history").read_text()
    roll_back()
    servers.ask("b", "select pg_promote()")
    servers.ask("b", GET_AHEAD)
    assert (servers.data("b") / "pg_wal/00000002.history").read_text() == history
    assert "have begun timeline 2" in servers.work("rejoin", "a", "b", "rewind")


def drop_wal_after_checkpoint(data):
    """pg_rewind copies the WAL first, so the data files can have commits that its copy lacks."""
    control = files.control_of(data)
    assert control.end < control.min_recovery
    number, offset = divmod(control.end, control.segment_size)
    name = segment_name(control.timeline, number, control.segment_size)
    with (data / "pg_wal" / name).open("r+b") as segment:
        segment.seek(offset)
        segment.write(bytes(control.segment_size - offset))


@pytest.mark.parametrize("has_its_wal", [True, False])
def test_a_rewound_server_is_a_fork_if_the_primary_has_lost_a_commit(make_servers, has_its_wal):
    servers = make_servers("wal_keep_size = 256MB", "-k")
    diverged(servers)
    servers.stop("b")
    roll_back = snapshot(servers, "b")
    servers.start("b")
    servers.ask("b", "insert into rows values (4)")
    rewind_without_a_start(servers)
    if not has_its_wal:
        drop_wal_after_checkpoint(servers.data("a"))
    roll_back()
    servers.ask("b", GET_AHEAD)
    assert "have begun timeline 2" in servers.work("rejoin", "a", "b", "rewind")


def test_a_backup_of_a_standby_is_compared_beyond_its_restartpoint(make_servers):
    servers = make_servers("wal_keep_size = 256MB", "-k")
    servers.ask("a", "create table rows (n int)")
    servers.copy()
    servers.stop("a")
    roll_back = snapshot(servers, "a")
    servers.start("a")
    servers.ask("a", "insert into rows values (2)")
    servers.wait("b", ROWS, "2")
    servers.stop("b")  # this advances the minimum recovery point
    servers.start("b")
    assert servers.work("adopt", "b") == ""  # a backup does not show where the binaries are
    backup = servers.data("b").with_name("backup")
    source = "-h", servers.address("b"), "-p", str(servers.port), "-U", "postgres"
    servers.run("pg_basebackup", *source, "-c", "fast", "-N", "-D", str(backup))
    servers.stop("b")
    shutil.rmtree(servers.data("b"))
    backup.rename(servers.data("b"))
    roll_back()
    servers.ask("a", GET_AHEAD)
    assert "have begun timeline 1" in servers.work("rejoin", "b", "a", "rewind")


@pytest.mark.parametrize("primary_is_ahead", [True, False])
def test_a_server_that_was_promoted_twice_is_not_rewound_without_a_comparison(
    make_servers, primary_is_ahead
):
    servers = make_servers("", "-k")
    servers.copy()
    servers.wait("a", "select state from pg_stat_replication", "streaming")
    for table in ("on_timeline_2", "on_timeline_3"):
        servers.stop("a")
        if table == "on_timeline_2":
            servers.ask("b", "select pg_promote()")
        put(servers.data("a") / STANDBY_SIGNAL, "")
        servers.start("a")
        servers.ask("a", "select pg_promote()")
        servers.ask("a", f"create table {table} ()")
    if primary_is_ahead:
        servers.ask("b", "select pg_switch_wal(); checkpoint; " * 2)
    assert "have begun timeline 2" in servers.work("rejoin", "a", "b", rejoin="rewind")


def stop_when_it_has_caught_up(servers, how):
    end = servers.ask("a", "select pg_current_wal_flush_lsn()")
    servers.wait("b", f"select pg_last_wal_replay_lsn() >= '{end}'", "t")
    servers.stop("b", how)


def stop_with_a_row_that_the_primary_then_loses(servers, how, last="select"):
    """No disk probe has run on the standby, and a crash leaves `pg_control` before the row."""
    servers.ask("a", "create table rows (n int)")
    servers.copy()
    servers.stop("a")
    roll_back = snapshot(servers, "a")
    servers.start("a")
    servers.ask("a", "insert into rows values (1)")
    servers.ask("a", last)
    stop_when_it_has_caught_up(servers, how)
    roll_back()


@pytest.mark.parametrize("how", ["fast", "immediate"])
@pytest.mark.parametrize("rows", [0, 3], ids=["behind", "ahead"])
def test_a_standby_is_not_started_below_a_primary_that_has_lost_its_wal(make_servers, how, rows):
    servers = make_servers("autovacuum = off", "-k")
    stop_with_a_row_that_the_primary_then_loses(servers, how)
    for number in range(rows):
        servers.ask("a", f"insert into rows values ({number})")
    assert "has WAL that the primary has lost" in servers.work("start", "b", "a")
    for failure in (FAILING_FETCH, SLOW_SCAN):
        assert "has lost" in servers.work("start", "b", "a", "rewind", failure)
    assert postmaster.find(servers.data("b")) is None


@pytest.mark.parametrize("last", [LONG_RECORD, SWITCH], ids=["long record", "WAL switch"])
def test_the_end_of_a_crashed_standbys_wal_does_not_hide_a_loss(make_servers, last):
    servers = make_servers("autovacuum = off", "-k")
    stop_with_a_row_that_the_primary_then_loses(servers, "immediate", last)
    servers.ask("a", f"{GET_AHEAD}; {SWITCH}; create table later ()")
    assert "has WAL that the primary has lost" in servers.work("start", "b", "a")


def test_a_standby_whose_wal_ends_in_a_switch_is_not_a_fork(make_servers):
    servers = make_servers("autovacuum = off", "-k")
    servers.copy()
    servers.ask("a", f"{GET_AHEAD}; {SWITCH}")
    stop_when_it_has_caught_up(servers, "immediate")
    servers.ask("a", "create table later ()")
    assert servers.work("start", "b", "a") == ""


def test_a_clone_replaces_a_crashed_standbys_lost_wal_only_with_consent_and_saves_it(make_servers):
    servers = make_servers("autovacuum = off", "-k")
    stop_with_a_row_that_the_primary_then_loses(servers, "immediate")
    assert "never received" in refusal(servers, "--yes")
    clone(servers, "--yes", "--accept-loss")
    assert files.saved_diverged_wal(servers.data("b"))


@pytest.mark.parametrize("was_refused", [False, True])
def test_a_crashed_standby_is_recloned_when_it_rejoins_a_restored_primary(
    make_servers, was_refused
):
    servers = make_servers("autovacuum = off", "-k")
    stop_with_a_row_that_the_primary_then_loses(servers, "immediate")
    for number in (2, 3):
        servers.ask("a", f"insert into rows values ({number})")
    if was_refused:
        assert "has lost" in servers.work("start", "b", "a")
    assert servers.work("rejoin", "b", "a", prelude=FAILING_FETCH * was_refused) == ""
    servers.wait("b", ROWS, "2 3")


def test_records_of_an_abandoned_timeline_in_a_recycled_segment_are_not_a_fork(make_servers):
    """A promotion renames such a segment, sometimes to the same number, and pg_rewind copies it."""
    servers = make_servers("wal_keep_size = 256MB", "-k")
    servers.copy()
    servers.stop("b")
    servers.ask("a", "select pg_switch_wal(); create table t (); select pg_switch_wal()")
    servers.ask("a", GET_AHEAD)
    servers.stop("a")
    abandoned = wal_files.last_segment(servers.data("a") / "pg_wal").file
    stale = servers.folder / f"00000002{abandoned.name[8:]}"
    subprocess.run(["cp", "-a", abandoned, stale], check=True)
    servers.start("b")
    servers.ask("b", "select pg_promote(); checkpoint")
    assert servers.work("rejoin", "a", "b") == ""
    servers.wait("b", "select state from pg_stat_replication", "streaming")
    servers.stop("a")
    stale.rename(servers.data("a") / "pg_wal" / stale.name)
    assert servers.work("start", "a", "b") == ""


@pytest.mark.parametrize("damage", [b"\0", b"\xaa"], ids=["zeros", "recycled"])
def test_a_hole_in_the_last_wal_of_a_standby_is_not_a_fork(make_servers, damage):
    """A power loss may keep later sectors of WAL that was not flushed."""
    servers = make_servers("autovacuum = off", "-k")
    servers.ask("a", "create table rows (n int)")
    servers.copy()
    servers.ask("a", "insert into rows select generate_series(1, 500)")
    servers.wait("b", "select count(*) from rows", "500")
    servers.stop("b", "immediate")
    last = wal_files.last_segment(servers.data("b") / "pg_wal")
    with last.file.open("r+b") as segment:
        segment.seek(last.last_page() - last.begin - 1024)
        segment.write(damage * 512)
    servers.ask("a", "insert into rows values (0)")
    assert servers.work("start", "b", "a") == ""
    servers.wait("b", "select count(*) from rows", "501")


@pytest.mark.parametrize("obstacle", ["removed", "failing"])
def test_a_standby_starts_if_the_primarys_wal_cannot_be_fetched(make_servers, obstacle):
    servers = make_servers("wal_keep_size = 0", "-k")
    servers.copy()
    servers.stop("b")
    patch = FAILING_FETCH if obstacle == "failing" else ""
    if obstacle == "removed":
        servers.ask(
            "a", "create table t (); drop table t; select pg_switch_wal(); checkpoint; " * 3
        )
    assert servers.work("start", "b", "a", "rewind", patch) == ""
    assert postmaster.find(servers.data("b"))
