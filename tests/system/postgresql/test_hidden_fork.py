"""A timeline that two servers have begun at the same position is not their common history."""

import shutil
import subprocess

import pytest

from tests.system.postgresql.servers import KILLED
from tests.system.postgresql.test_admin import ROWS, diverged
from tests.system.postgresql.test_rejoin import CRASH, put
from watchdog.resources.postgresql import files
from watchdog.resources.postgresql.markers import STANDBY_SIGNAL
from watchdog.resources.postgresql.rules.timelines import segment_name

GET_AHEAD = "create table ahead as select generate_series(1, 20000)"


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
