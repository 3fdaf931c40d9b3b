"""The keeper's actions on a real PostgreSQL server: start, rewind and clone."""

import asyncio
import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness.postgresql import run_as_owner
from tests.system.postgresql.replicating import SteppedKeeper
from tests.system.postgresql.servers import PATIENCE_S, Servers
from watchdog.resources.postgresql import markers, monitor, postmaster
from watchdog.resources.postgresql.admin.rejoin import NEW, OLD
from watchdog.resources.postgresql.files import control_of
from watchdog.resources.postgresql.keeper import KeeperStateFile
from watchdog.resources.postgresql.markers import STANDBY_SIGNAL
from watchdog.resources.postgresql.rules import settings
from watchdog.resources.postgresql.rules.actions import NO_DELAY
from watchdog.resources.postgresql.rules.server import INHERITED, KeeperRecord, PrimaryRecord
from watchdog.resources.postgresql.rules.synchronous import COMMITS_WAIT
from watchdog.system.slot_format import KEEPER_STATE

Make = Callable[..., Servers]
ROWS = "select string_agg(n::text, ' ' order by n) from rows"


def diverged(servers: Servers) -> None:
    """Let `b` take over from `a`, which has a row that `b` lacks."""
    servers.ask("a", "create table rows (n int); insert into rows values (1)")
    servers.copy()
    servers.wait("b", ROWS, "1")
    servers.stop("b")
    servers.ask("a", "insert into rows values (2)")
    servers.stop("a", "immediate")
    servers.start("b")
    servers.ask("b", "select pg_promote()")
    servers.ask("b", "insert into rows values (3); checkpoint")


def test_a_killed_primary_becomes_a_standby_again(make_servers: Make) -> None:
    """As soon as it is down, no start can make it a primary."""
    servers = make_servers()
    servers.copy()
    assert servers.work("adopt", "a") == ""
    assert not (servers.data("a") / STANDBY_SIGNAL).exists(), (
        "it runs, and would be one after a crash"
    )
    servers.stop("a", "immediate")
    assert servers.work("adopt", "a") == ""
    assert (servers.data("a") / STANDBY_SIGNAL).exists()
    servers.ask("b", "select pg_promote()")
    servers.ask("b", "create table rows (n int); insert into rows values (1)")
    assert servers.work("start", "a", "b") == ""
    servers.wait("a", ROWS, "1")
    assert servers.ask("a", "show cluster_name") == "a"


def test_a_job_that_outlasts_the_daemon_writes_nothing_into_a_restore(make_servers, monkeypatch):
    servers = make_servers()
    signal = servers.data("a") / STANDBY_SIGNAL
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as guardian:
        monkeypatch.setenv("GUARDIAN_PID", str(guardian.pid))
        assert servers.work("adopt", "a") == ""
        servers.stop("a")
        assert servers.work("adopt", "a") == ""
    signal.unlink()  # as the copy of a cold backup does
    assert servers.work("adopt", "a") == ""
    assert not signal.exists()


def test_an_unseen_server_becomes_a_standby_once_its_database_has_a_primary(make_servers):
    servers = make_servers()
    servers.stop("a", "immediate")
    data = servers.data("a")
    ours = PrimaryRecord(1, control_of(data).system, 1, "a")
    with Path(servers.folder, KEEPER_STATE).open("w+b") as opened:
        file = KeeperStateFile(opened.fileno(), bytes(32), "a")
        file.load()
        for record in (None, ours._replace(system=1), ours):
            file.save(KeeperRecord(record))
            assert servers.work("adopt", "a") == ""
            assert (data / STANDBY_SIGNAL).exists() == (record == ours)


def test_releasing_a_server_restores_its_standby_list_and_its_apply_delay(make_servers):
    """The list is in postgresql.conf at first, and then in postgresql.auto.conf, like the delay."""
    servers = make_servers("synchronous_standby_names = 'b'\nrecovery_min_apply_delay = '1h'")
    keeper = SteppedKeeper(servers, "a", {}, "copy")
    shown = "select concat_ws('|', current_setting('{}'), current_setting('{}'))"
    shown = shown.format(settings.STANDBY_NAMES, settings.APPLY_DELAY)

    def release(override, stored_delay):
        async def suspend(session, _):
            await keeper.replication.override_standbys(session, override)
            await keeper.replication.set_apply_delay(session, NO_DELAY)

        assert servers.work("adopt", "a") == ""
        with Path(servers.folder, KEEPER_STATE).open("w+b") as opened:
            file = KeeperStateFile(opened.fileno(), bytes(32), "a")
            file.load()
            file.save(KeeperRecord(suspended_delay=stored_delay))
        asyncio.run(keeper.in_session(suspend))
        servers.wait("a", shown, f"{override}|0")
        assert servers.work("release", "a") == ""

    release("", INHERITED)
    servers.wait("a", shown, "b|1h")
    keeper.configure(synchronous_standby_names="c")
    release('"b"', "2h")
    servers.wait("a", shown, "c|2h")
    assert "quorumdog.synchronous" not in (servers.data("a") / settings.AUTO_CONF).read_text()


@pytest.mark.parametrize("job", ["adopt", "guard"])
def test_a_primary_that_died_before_its_adoption_does_not_start_at_boot(job, make_servers):
    servers = make_servers()
    servers.stop("a", "immediate")
    data = servers.data("a")
    cluster = data.parent / str(postmaster.major_version(data)) / "main"
    run_as_owner("mkdir", "-p", str(cluster))
    for name, text in (("postgresql.conf", f"data_directory = '{data}'"), ("start.conf", "auto")):
        (cluster / name).write_text(text)
        shutil.chown(cluster / name, "postgres")
    with Path(servers.folder, KEEPER_STATE).open("w+b") as opened:
        file = KeeperStateFile(opened.fileno(), bytes(32), "a")
        file.load()
        file.save(KeeperRecord(PrimaryRecord(1, control_of(data).system, 1, "a")))
    prelude = (
        "from watchdog.resources.postgresql.admin import installation as i, lifecycle\n"
        f"i.DEBIAN = i.Path('{data.parent}'); lifecycle.SYSTEMD = i.DEBIAN / 'none'"
    )
    assert servers.work(job, "a", prelude=prelude) == ""
    assert (cluster / "start.conf").read_text() == "manual"
    assert (data / STANDBY_SIGNAL).exists() == (job == "adopt")


@pytest.mark.parametrize("is_in_time", [True, False], ids=["read", "missed"])
def test_a_concurrent_start_keeps_standby_signal_only_if_it_has_read_it(is_in_time, make_servers):
    """After a crash, `pg_control` says "in production" even while a standby is starting."""
    servers = make_servers()
    data = servers.data("a")
    directory = os.open(data, os.O_PATH)
    if is_in_time:
        servers.stop("a", "immediate")
    assert markers.create_standby_signal(directory)
    shutil.chown(data / STANDBY_SIGNAL, "postgres")
    with ThreadPoolExecutor() as pool:
        if is_in_time:
            pool.submit(servers.start, "a")
        deadline = time.monotonic() + PATIENCE_S
        while postmaster.find(data) is None:  # without a pause, to see the start's first moments
            assert time.monotonic() < deadline
        assert markers.confirm_standby_signal(data, directory) == is_in_time
    os.close(directory)
    assert (data / STANDBY_SIGNAL).exists() == is_in_time
    assert servers.ask("a", "select pg_is_in_recovery()") == ("t" if is_in_time else "f")


@pytest.mark.parametrize("how", ["rewind", "copy"])
def test_a_diverged_primary_follows_the_new_one(how: str, make_servers: Make) -> None:
    """Its own settings stay, and the row that nobody else had is gone."""
    servers = make_servers("", *(["-k"] if how == "rewind" else []))
    diverged(servers)
    if how == "copy":
        assert "wal_log_hints" in servers.work("rejoin", "a", "b", rejoin="rewind")
    assert servers.work("rejoin", "a", "b", rejoin=how) == ""
    servers.wait("a", ROWS, "1 3")
    assert servers.ask("a", "show cluster_name") == "a"
    data = servers.data("a")
    assert not [end for end in (OLD, NEW) if data.with_name(data.name + end).exists()]


def test_a_server_on_a_different_timeline_with_the_same_number_is_cloned(
    make_servers: Make,
) -> None:
    """Both were promoted, and `pg_rewind` takes them for equal."""
    servers = make_servers("", "-k")
    servers.ask("a", "create table rows (n int); insert into rows values (1)")
    servers.copy()
    servers.wait("b", ROWS, "1")
    servers.stop("a")
    (servers.data("a") / STANDBY_SIGNAL).touch()
    servers.data("a").joinpath(STANDBY_SIGNAL).chmod(0o644)
    servers.start("a")
    for name in ("a", "b"):
        servers.ask(name, "select pg_promote()")
    servers.ask("a", "insert into rows values (2); checkpoint")
    servers.ask("b", "insert into rows values (3); checkpoint")
    servers.stop("a", "immediate")
    assert "have begun timeline 2" in servers.work("rejoin", "a", "b", rejoin="rewind")
    assert servers.work("rejoin", "a", "b") == ""
    servers.wait("a", ROWS, "1 3")


def test_half_rewound_data_is_started_again_only_after_a_new_copy(make_servers: Make) -> None:
    """An operator may make that copy manually."""
    servers = make_servers()
    servers.copy()
    assert servers.work("adopt", "b") == ""
    state = servers.folder / "guardian.b"
    state.write_text(json.dumps({**json.loads(state.read_text()), "half_done": "planted"}))
    servers.stop("b")
    assert "planted" in servers.work("start", "b")
    assert "planted" in servers.work("start", "b", "a", rejoin="rewind")
    shutil.rmtree(servers.data("b"))
    servers.copy()
    assert servers.work("adopt", "b") == ""
    servers.stop("b")
    assert servers.work("start", "b", "a") == ""


def test_a_second_primary_is_stopped_before_it_is_rewound(make_servers: Make) -> None:
    """The system has started it at the boot."""
    servers = make_servers("", "-k")
    diverged(servers)
    servers.start("a")
    servers.ask("a", "insert into rows values (4)")
    assert servers.work("rejoin", "a", "b") == ""
    servers.wait("a", ROWS, "1 3")


def test_another_database_cluster_is_never_replaced(make_servers: Make) -> None:
    """Its data may exist nowhere else."""
    servers = make_servers()
    servers.copy()
    assert servers.work("adopt", "b") == ""
    servers.stop("b")
    servers.data("b").rename(servers.data("b").with_name("away"))
    servers.run("initdb", "-D", str(servers.data("b")), "-A", "trust", "--no-sync")
    servers.configure("b")
    assert "another database cluster" in servers.work("rejoin", "b", "a")
    assert not (servers.data("b") / STANDBY_SIGNAL).exists()


def test_a_link_to_a_root_owned_directory_runs_no_program_as_root(make_servers: Make) -> None:
    """The owner of the data may put it there, and choose the programs by its files."""
    servers = make_servers()
    servers.stop("a")
    data = servers.data("a")
    data.rename(data.with_name("away"))
    data.symlink_to("/tmp")
    assert "belongs to root" in servers.work("start", "a")


def test_a_shut_down_server_knows_the_end_of_its_wal(make_servers: Make) -> None:
    """A standby that was there until the end has exactly this position."""
    servers = make_servers()
    servers.copy()
    servers.wait("a", "select state from pg_stat_replication", "streaming")
    servers.stop("a")
    end = control_of(servers.data("a")).end
    received = servers.ask("b", "select pg_last_wal_receive_lsn() - '0/0'")
    assert int(received) == end


def test_a_default_for_the_superuser_does_not_hide_a_weak_synchronous_commit(make_servers):
    servers = make_servers()
    servers.ask("a", "create user plain; alter role plain set synchronous_commit = on")
    assert "flushed" in servers.ask("a", f"set session authorization plain; {monitor.QUERY}")
    assert servers.ask("a", f"set role plain; select {COMMITS_WAIT}") == "t"
    servers.ask("a", "alter role postgres set synchronous_commit = on")
    servers.ask("a", "alter system set synchronous_commit = local")
    servers.ask("a", "select pg_reload_conf()")
    assert servers.ask("a", f"select {COMMITS_WAIT}") == "f"
