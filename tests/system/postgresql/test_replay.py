"""Failover and switchover of real servers whose replay or promotion is held up."""

import os
import signal
import subprocess
from contextlib import contextmanager

import pytest

from harness import fork_server
from harness.postgresql import postgresql
from harness.safety import expect_safe
from tests.system.postgresql.test_cluster import lose, site, wait_for_insert
from watchdog.cli.demo.lab import VIP
from watchdog.resources.postgresql import postmaster
from watchdog.resources.postgresql.controller import HANGS_IN_ARCHIVE
from watchdog.resources.postgresql.tasks.archive_probe import RELOADS_SINCE

ANY_ONE = "ANY 1 (alpha, beta, gamma)"
STARTUP = "from pg_stat_activity where backend_type = 'startup'"


def wait_for(cluster, databases, name, sql, expected):
    """Wait until the server of `name` gives this result."""
    cluster.cluster.interrupt.wait(
        f"{expected!r} from {name} for: {sql}",
        lambda: databases.try_query(databases.address(name), sql) == expected,
        60,
    )


def configure(cluster, databases, name, setting, value):
    """Change a setting, and wait until it is in effect."""
    databases.query(databases.address(name), f"alter system set {setting} = '{value}'")
    databases.query(databases.address(name), "select pg_reload_conf()")
    wait_for(cluster, databases, name, f"show {setting}", value)


def wait_for_standbys(cluster, databases, primary):
    """Wait until both standbys have flushed all WAL."""
    sql = "select count(*) from pg_stat_replication where flush_lsn >= pg_current_wal_flush_lsn()"
    wait_for(cluster, databases, primary, sql, "2")


def command(cluster, name, *words):
    """Run a quorumdog command on a node."""
    argv = cluster.cluster.command(name, *words, "--config", str(cluster.cluster.config(name)))
    return fork_server.run(argv, timeout=90)


def cut_off_receiver(databases, name):
    """Leave a standby without new WAL, also in its socket buffer."""
    sql = f"select pid from pg_stat_replication where application_name = '{name}'"
    os.kill(int(databases.query(VIP, sql)), signal.SIGSTOP)


@contextmanager
def blocked_replay(cluster, databases, name):
    """A long query on a standby holds a lock that its replay needs."""
    configure(cluster, databases, name, "max_standby_streaming_delay", "-1")
    databases.query(VIP, "create table if not exists report as select 1")
    wait_for(cluster, databases, name, "select count(*) from report", "1")
    psql = [postgresql("psql"), "-Xq", "-h", databases.address(name), "-U", "postgres"]
    argv = cluster.lab.command(name, [*psql, "-c", "select pg_sleep(300) from report"])
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as query:
        try:
            sleeping = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'"
            wait_for(cluster, databases, name, sleeping, "1")
            databases.query(VIP, "vacuum full report")
            wait_for(
                cluster, databases, name, f"select wait_event_type <> 'Activity' {STARTUP}", "t"
            )
            yield
        finally:
            query.kill()


@pytest.mark.postgresql_short
def test_commits_on_a_restarted_delayed_standby_survive_the_failover():
    """Only gamma has row 2, has not replayed it, and has forgotten that it received it."""
    with site("auto", ANY_ONE) as (cluster, databases):
        configure(cluster, databases, "gamma", "recovery_min_apply_delay", "1h")
        wait_for_insert(cluster, databases, 1)
        wait_for_standbys(cluster, databases, "alpha")
        cut_off_receiver(databases, "beta")
        wait_for_insert(cluster, databases, 2)
        databases.fleet.kill("gamma")
        wait_for(cluster, databases, "gamma", "select pg_last_wal_receive_lsn() is null", "t")
        lose(cluster, databases, "alpha")
        wait_for_insert(cluster, databases, 3)
        assert databases.query(VIP, "show cluster_name") == "beta"
        wait_for(cluster, databases, "gamma", "show recovery_min_apply_delay", "1h")


def test_long_queries_stall_neither_a_switchover_nor_a_failover():
    """A target whose replay is paused is refused while the primary still runs."""
    with site("auto", ANY_ONE) as (cluster, databases):
        started = databases.query(VIP, "select pg_postmaster_start_time()")
        databases.query(databases.address("beta"), "select pg_wal_replay_pause()")
        wait_for_insert(cluster, databases, 1)
        wait_for(cluster, databases, "beta", f"select wait_event {STARTUP}", "RecoveryPause")
        refused = command(cluster, "alpha", "switchover", "--to", "beta", "--wait")
        assert refused.returncode != 0
        assert "paused" in refused.stdout + refused.stderr
        assert databases.query(VIP, "select pg_postmaster_start_time()") == started
        databases.query(databases.address("beta"), "select pg_wal_replay_resume()")
        with blocked_replay(cluster, databases, "beta"):
            command(cluster, "alpha", "switchover", "--to", "beta")
            wait_for(cluster, databases, "beta", "select pg_is_in_recovery()", "f")
        wait_for_standbys(cluster, databases, "beta")
        with blocked_replay(cluster, databases, "gamma"):
            wait_for_insert(cluster, databases, 2)
            lose(cluster, databases, "beta")
            wait_for_insert(cluster, databases, 3)


def test_a_server_is_killed_when_the_lease_ends_during_its_promotion():
    """Its keeper is frozen, so only the guardian can do it."""
    with site("auto") as (cluster, databases):
        configure(cluster, databases, "beta", "recovery_end_command", "touch ending; sleep 100")
        wait_for_standbys(cluster, databases, "alpha")
        command(cluster, "alpha", "switchover", "--to", "beta")
        data = databases.data("beta")
        cluster.cluster.interrupt.wait("the promotion", (data / "ending").exists, 30)
        keeper = cluster.helper_pid("beta", b"watchdog.resources.postgresql")
        os.kill(keeper, signal.SIGSTOP)
        try:
            expect_safe("beta" not in cluster.holding(), "the VIP leads to a standby")
            cluster.cut("beta")
            wait_for_insert(cluster, databases, 1)
            expect_safe(postmaster.find(data) is None, "beta may still become a second primary")
        finally:
            os.kill(keeper, signal.SIGCONT)
        cluster.heal("beta")
        wait_for(cluster, databases, "beta", "select max(n) from rows", "1")


def test_the_primary_comes_back_if_its_successor_fails_after_the_shutdown():
    """It is started as a standby and promoted, and both standbys follow the new timeline."""
    with site("auto", ANY_ONE) as (cluster, databases):
        wait_for_standbys(cluster, databases, "alpha")
        psql = [postgresql("psql"), "-Xq", "-h", databases.address("alpha"), "-U", "postgres"]
        argv = cluster.lab.command("alpha", [*psql, "-c", "select txid_current(), pg_sleep(4)"])
        with subprocess.Popen(argv, stdout=subprocess.DEVNULL):  # the shutdown waits for it
            activity = "select count(*) from pg_stat_activity where "
            wait_for(cluster, databases, "alpha", activity + "wait_event = 'PgSleep'", "1")
            command(cluster, "alpha", "switchover", "--to", "beta")
            wait_for(cluster, databases, "alpha", activity + "query ~ 'backend_xi[d] IS'", "1")
            cluster.kill("beta", "guardian")
        timeline = "select left(pg_walfile_name(pg_current_wal_lsn()), 8)"
        wait_for(cluster, databases, "alpha", timeline, "00000002")
        wait_for_insert(cluster, databases, 1)
        wait_for_standbys(cluster, databases, "alpha")


def make_archive_hang(cluster, databases):
    """Return the standbys' new `restore_command`, and the file whose removal releases it."""
    flag = cluster.cluster.folder / "archive-hangs"
    restore = f"while [ -e {flag} ]; do sleep 1; done; exit 1"
    for name in ("beta", "gamma"):
        databases.query(databases.address(name), f"alter system set restore_command = '{restore}'")
        databases.fleet.kill(name)
        wait_for(cluster, databases, name, "show restore_command", restore)
    wait_for_insert(cluster, databases, 1)
    wait_for_standbys(cluster, databases, "alpha")
    flag.touch()
    return restore, flag


def test_standbys_that_only_a_restart_frees_from_the_archive_do_not_run_into_the_time_limit():
    """Each expired limit would extend the next one, as if the disks were slow."""
    with site("auto", ANY_ONE) as (cluster, databases):
        make_archive_hang(cluster, databases)
        for name in ("beta", "gamma"):
            configure(cluster, databases, name, "restart_after_crash", "off")
        end_streaming = "select count(pg_terminate_backend(pid)) from pg_stat_replication"
        wait_for(cluster, databases, "alpha", end_streaming, "0")
        is_idle = f"select coalesce(wait_event, '') like 'Recovery%' {STARTUP}"
        for name in ("beta", "gamma"):
            wait_for(cluster, databases, name, is_idle, "f")
        lose(cluster, databases, "alpha")
        cluster.cluster.interrupt.wait("a primary", lambda: databases.primaries() - {"alpha"}, 120)
        wait_for_insert(cluster, databases, 2)
        log = cluster.log("beta") + cluster.log("gamma")
        assert HANGS_IN_ARCHIVE in log
        assert 'order="promote the server" why="not done within' not in log


def test_an_archive_that_hangs_does_not_prevent_a_failover():
    """One standby must be promoted and the other must follow it, both without the archive."""
    with site("auto", ANY_ONE) as (cluster, databases):
        restore, flag = make_archive_hang(cluster, databases)
        lose(cluster, databases, "alpha")
        cluster.cluster.interrupt.wait("a primary", lambda: databases.primaries() - {"alpha"}, 120)
        wait_for_insert(cluster, databases, 2)
        if postmaster.major_version(databases.data("beta")) >= RELOADS_SINCE:
            assert "abandoned promotion" not in cluster.log("beta") + cluster.log("gamma")
        flag.unlink()
        configured = "select setting from pg_file_settings where name = 'restore_command'"
        for name in ("beta", "gamma"):
            wait_for(cluster, databases, name, configured, restore)
