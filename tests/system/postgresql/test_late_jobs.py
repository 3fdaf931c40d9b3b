"""A job that outlives its daemon or its keeper discards no newer data, and leaves no primary."""

import fcntl
import os
import shutil
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest

from harness.postgresql import run_as_owner
from tests.system.operator_actions import quorumdog
from tests.system.postgresql.servers import KILLED, PATIENCE_S, wait
from tests.system.postgresql.test_admin import ROWS, diverged
from tests.system.postgresql.test_cluster import site, wait_for_insert
from tests.system.postgresql.test_rejoin import CRASH
from watchdog.guardian.directories import GUARDIAN_LOCK
from watchdog.resources.postgresql import files, postmaster
from watchdog.resources.postgresql.admin import clone, rewind_mark
from watchdog.resources.postgresql.admin.installation import ADOPTION_FILE, AdoptionFile
from watchdog.resources.postgresql.admin.permit import PermitIssuer
from watchdog.resources.postgresql.admin.rejoin import finish_interrupted
from watchdog.resources.postgresql.markers import STANDBY_SIGNAL, is_being_restored, origin_of
from watchdog.resources.postgresql.rules.server import ServerRole, ServerState
from watchdog.system.job_locks import LockByte
from watchdog.system.slot_format import KEEPER_STATE

AFTER = """
import os, subprocess
from watchdog.resources.postgresql.admin import clone, installation, lifecycle, local_wal, source
guardian = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
os.environ["GUARDIAN_PID"] = str(guardian.pid)
def interrupted(*args, original={0}):
    result = original(*args)
    {1}
    return result
{0} = interrupted
"""
"""Runs a statement in the job when a function has returned."""
EXIT = "guardian.communicate()"
AT_ONCE = AFTER.format("installation.AdoptionFile.open", EXIT)


STUCK_REWIND = """
from watchdog.resources.postgresql.admin import commands
def stuck(*argv, original=commands.run_while_progressing, **options):
    if argv[0].endswith("pg_rewind") and "--dry-run" not in argv:
        argv = "sh", "-c", ": >PG_VERSION; : >global/pg_control; {}"
    original(*argv, **options)
commands.run_while_progressing = stuck
"""
"""Stands for a `pg_rewind` that has emptied some files, and waits for their contents."""


@contextmanager
def guardian(servers):
    """Like one of version 0.5.0, it does not pass its pid."""
    with (servers.folder / GUARDIAN_LOCK).open("w") as file:
        os.fchmod(file.fileno(), 0o644)
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


@contextmanager
def keeper(servers, lease_ms=600_000):
    with guardian(servers), (servers.folder / KEEPER_STATE).open("w+") as file:
        permits = PermitIssuer(file.fileno(), lambda: lease_ms)
        permits.send_heartbeat()
        permits.hold(LockByte.KEEPER)
        permits.hold(LockByte.PERMIT)
        yield permits


def demotion(servers):
    """A statement that restarts `b` as a standby."""
    data = servers.data("b")
    restart = f"args[0]._instance.run('pg_ctl', 'restart', '-D', '{data}', '-l', '{data}.log')"
    return f"open('{data / STANDBY_SIGNAL}', 'w').close(); {restart}"


def test_no_server_is_left_running_for_a_daemon_that_has_exited(make_servers):
    servers = make_servers()
    servers.stop("a")
    for job in ("start", "declare"):
        assert "has exited" in servers.work(job, "a", prelude=AT_ONCE)
        assert not (servers.data("a") / STANDBY_SIGNAL).exists()
    during_the_start = AFTER.format("lifecycle._wait_for_postmaster", EXIT)
    assert "has exited" in servers.work("declare", "a", prelude=during_the_start)
    assert postmaster.find(servers.data("a")) is None
    assert (servers.data("a") / STANDBY_SIGNAL).exists()


def test_the_adoption_of_a_running_server_leaves_a_later_stop_to_the_keeper(make_servers):
    servers = make_servers()
    assert servers.work("adopt", "a") == ""
    servers.stop("a", "immediate")
    with keeper(servers) as permits:
        permits.revoke()
        assert servers.work("adopt", "a") == ""
    assert not (servers.data("a") / STANDBY_SIGNAL).exists()


def test_a_rebuild_discards_nothing_once_its_comparison_is_outdated(make_servers):
    servers = make_servers()
    diverged(servers)

    def rejoin(function, statement):
        return servers.work("rejoin", "a", "b", prelude=AFTER.format(function, statement))

    data = servers.data("a")
    assert "has exited" in rejoin("source.login_settings", EXIT)
    assert not (data / STANDBY_SIGNAL).exists()
    assert "has exited" in rejoin("local_wal.require_matching_archive", EXIT)
    restored = data / "recovery.signal"
    assert "has exited" in rejoin("lifecycle.stop", f"{EXIT}; open('{restored}', 'w').close()")
    assert restored.exists()
    used = f"os.unlink('{data / STANDBY_SIGNAL}'); "
    used += f"args[0]._instance.run('postgres', '--single', '-D', '{data}', 'postgres')"
    assert "during the copy" in rejoin("clone.BaseBackup._fetch", used)
    assert "no longer the primary" in rejoin(
        "source.SourceServer.require_unreplaced", demotion(servers)
    )
    servers.start("a")
    servers.wait("a", ROWS, "1 2")


def test_a_cancelled_job_leaves_a_standby_running(make_servers):
    servers = make_servers()
    diverged(servers)
    (servers.data("a") / STANDBY_SIGNAL).touch()
    servers.start("a")
    server = postmaster.find(servers.data("a"))

    hung = AFTER.format("local_wal.LocalWal.has_responsive_archive", f"{EXIT}; result = False")
    hung += "local_wal.divergence = lambda *_: None"
    assert "has exited" in servers.work("start", "a", "b", prelude=hung)
    demoted = AFTER.format("local_wal.require_matching_archive", demotion(servers))
    assert "no longer the primary" in servers.work("start", "a", "b", prelude=demoted)
    assert postmaster.find(servers.data("a")).pid == server.pid


def cold_backup(servers, how="-r"):
    """Return a function that copies the present data of `a` over its files."""
    data = servers.data("a")
    run_as_owner("cp", "-a", str(data), f"{data}.cold")
    return lambda: run_as_owner("cp", how, f"{data}.cold/.", str(data))


def expect_clone_that_keeps_the_backup(servers):
    assert servers.work("rejoin", "a", "b") == ""
    servers.wait("a", ROWS, "1 3")
    data = servers.data("a")
    cold = data.with_suffix(".cold")
    for volume, pattern in (("", "base/*/*"), ("", "global/*"), ("pg_wal", "0*")):
        for file in (cold / volume).glob(pattern):
            name = file.relative_to(cold / volume)
            (kept,) = (data / volume / files.KEPT_ON_VOLUME).glob(f"*/{name}")
            assert kept.read_bytes() == file.read_bytes()
    assert files.KEPT_ON_VOLUME in "".join(x.text for x in files.saved_wal_notices(data))


@pytest.mark.parametrize("is_crash", [False, True])
def test_a_rewind_ends_with_its_job_and_a_backup_copied_over_it_is_kept(is_crash, make_servers):
    servers = make_servers("", "-k")
    diverged(servers)
    data, restore = servers.data("a"), cold_backup(servers)
    pids = data.with_name("pids")
    with ThreadPoolExecutor() as pool, keeper(servers) as permits:
        prelude = STUCK_REWIND.format(f"echo $PPID $$ >{pids}; exec sleep 600")
        job = pool.submit(servers.work, "rejoin", "a", "b", prelude=prelude)
        wait("the rewind", lambda: pids.exists() and pids.read_text())
        job_pid, rewind_pid = map(int, pids.read_text().split())
        assert permits.has_job()
        if is_crash:
            os.kill(job_pid, signal.SIGKILL)
        permits.revoke()
        wait("its end", lambda: not (permits.has_job() or postmaster.is_alive(rewind_pid)))
    assert (KILLED if is_crash else "cancelled") in job.result()
    restore()
    run_as_owner("touch", str(data / "dump.sql"))
    with guardian(servers):
        expect_clone_that_keeps_the_backup(servers)
    assert any(data.rglob("dump.sql"))


def test_a_rewind_outlasts_its_keeper_and_fetches_no_data_that_was_set_aside(make_servers):
    servers = make_servers("", "-k")
    diverged(servers)
    data = servers.data("a")
    run_as_owner("mkdir", "-p", str(servers.data("b") / clone.SET_ASIDE))
    begun, gate = data.with_name("begun"), data.with_name("gate")
    stall = f"os.system('touch {begun}; timeout 60 flock {gate} true')"
    prelude = AFTER.format("local_wal.LocalWal.preserving", stall)
    run_as_owner("touch", str(gate))
    with ThreadPoolExecutor() as pool, gate.open() as closed, keeper(servers):
        fcntl.flock(closed, fcntl.LOCK_EX)
        job = pool.submit(servers.work, "rejoin", "a", "b", "rewind", prelude)
        wait("the rewind", begun.exists)
    assert "cancelled" in job.result()
    assert postmaster.find(data) is None
    assert "pg_rewind" in (data / files.BACKUP_LABEL).read_text()
    assert not (data / clone.SET_ASIDE).exists()
    # The pg_rewind of version 13 writes WAL on the primary that it does not copy. A second rejoin
    # cannot compare that WAL, so it must re-clone.
    allowed = "copy" if (data / "PG_VERSION").read_text() == "13\n" else "rewind"
    with guardian(servers):
        assert servers.work("rejoin", "a", "b", allowed) == ""
    servers.wait("a", ROWS, "1 3")
    assert not (data / clone.SET_ASIDE).exists()


@pytest.mark.parametrize("how", ["-r", "-a"])
def test_a_backup_copied_over_an_interrupted_swap_is_kept(how, make_servers):
    servers = make_servers()
    diverged(servers)
    restore = cold_backup(servers, how)
    crash = CRASH.format("durable.rename", "str(args[1]).endswith('old/base')")
    assert servers.work("rejoin", "a", "b", prelude=crash) == KILLED
    restore()
    expect_clone_that_keeps_the_backup(servers)


def test_a_backup_copied_over_the_preparations_for_a_rewind_is_recognized(make_servers):
    servers = make_servers("", "-k")
    diverged(servers)
    data, restore = servers.data("a"), cold_backup(servers)
    crash = CRASH.format("rejoin.DataRebuild._recover", "True")
    assert servers.work("rejoin", "a", "b", prelude=crash) == KILLED
    assert not origin_of(data, ServerState(ServerRole.ABSENT)).starts_as_primary
    restore()
    assert origin_of(data, ServerState(ServerRole.ABSENT)).starts_as_primary


def test_a_cold_copy_ends_a_rewind_and_is_not_taken_for_its_remains(make_servers):
    servers = make_servers("", "-k")
    diverged(servers)
    data, cold = servers.data("a"), servers.folder / "cold"
    subprocess.run(["cp", "-a", data, cold], check=True)
    with ThreadPoolExecutor() as pool:
        prelude = STUCK_REWIND.format("exec sleep 600")
        job = pool.submit(servers.work, "rejoin", "a", "b", prelude=prelude)
        wait("the rewind", lambda: not (data / "global/pg_control").stat().st_size)
        shutil.rmtree(data)
        cold.rename(data)
    assert "restore it again" in job.result()
    assert clone.node_files_backup(data).exists()  # as after a power loss
    finish_interrupted(data, None)
    assert origin_of(data, ServerState(ServerRole.ABSENT)).starts_as_primary
    assert servers.work("declare", "a") == servers.work("adopt", "a") == ""
    assert servers.ask("a", ROWS) == "1 2"
    assert not rewind_mark.is_replaced(data)


def test_a_failed_rewind_ends_with_an_older_guardian_and_hides_no_restore(make_servers):
    servers = make_servers("", "-k")
    diverged(servers)
    data = servers.data("a")
    with ThreadPoolExecutor() as pool, guardian(servers):
        prelude = STUCK_REWIND.format(f"flock -s {servers.folder / GUARDIAN_LOCK} false")
        job = pool.submit(servers.work, "rejoin", "a", "b", prelude=prelude)
        wait("the rewind", lambda: not (data / "global/pg_control").stat().st_size)
    assert "cancelled" in job.result()
    assert not clone.node_files_backup(data).exists()
    (data / STANDBY_SIGNAL).rename(data / "recovery.signal")
    assert is_being_restored(data)
    (data / "recovery.signal").rename(data / STANDBY_SIGNAL)
    with guardian(servers):
        assert servers.work("rejoin", "a", "b") == ""
    servers.wait("a", ROWS, "1 3")


def test_a_declared_primary_is_guarded_by_its_job_until_it_is_bound(make_servers):
    servers = make_servers()
    data, started = servers.data("a"), servers.folder / "a/started"
    prelude = AFTER.format("lifecycle.start", f"open('{started}', 'w').close()")
    servers.stop("a")
    with keeper(servers, lease_ms=0):
        assert "does not respond" in servers.work("declare", "a")
    assert postmaster.find(data) is None
    for is_bound in (False, True):
        with ThreadPoolExecutor() as pool, keeper(servers) as permits:
            job = pool.submit(servers.work, "declare", "a", prelude=prelude)
            wait("the start", started.exists)
            if is_bound:
                permits.hold(LockByte.BOUND)
                assert job.result() == ""
        assert postmaster.is_up(data) == is_bound
        started.unlink()


def test_what_a_killed_rewind_has_left_does_not_change_a_restored_backup(tmp_path):
    data = tmp_path / "pg"
    (data / "global").mkdir(parents=True)
    (data / "global/pg_control").touch()
    (data / "backup_label").write_text("START WAL LOCATION: 0/28 (file)\nBACKUP METHOD: streamed\n")
    clone.node_files_backup(data).mkdir(parents=True)
    assert is_being_restored(data)
    finish_interrupted(data, None)
    assert not (data / STANDBY_SIGNAL).exists()


def test_a_rejoin_that_is_cancelled_still_stops_the_old_primary(make_servers):
    servers = make_servers()
    prelude = AFTER.format("source.login_settings", EXIT)
    assert servers.work("rejoin", "a", "b", prelude=prelude)
    assert postmaster.find(servers.data("a")) is None
    assert (servers.data("a") / STANDBY_SIGNAL).exists()


def test_a_pause_cancels_a_copy_which_is_repeated_afterwards():
    with site("auto", witness="gamma") as (cluster, databases):
        first, second = databases.names
        wait_for_insert(cluster, databases, 1)
        wait("the adoption", lambda: "=server_work_ended" in cluster.log(second))
        primary, data = databases.address(first), databases.data(second)
        backend = "select pid from pg_stat_activity where {}"
        checkpointer = databases.ask(primary, backend.format("backend_type = 'checkpointer'"))
        copy = backend.format("backend_type = 'walsender' and wait_event like 'Checkpoint%'")
        os.kill(int(checkpointer), signal.SIGSTOP)
        try:
            file = next(cluster.home(second).rglob(ADOPTION_FILE))
            with closing(AdoptionFile.open(str(file), PATIENCE_S)) as state:
                databases.instance(second).stop("immediate")
                state.update(half_done="planted")
            wait("the copy", lambda: databases.ask(primary, copy))
            paused = quorumdog(cluster, first, "pause", "--for", "10m")
            assert (paused.returncode, paused.stderr) == (0, "")
            assert not (data / clone.STAGE).exists()
        finally:
            os.kill(int(checkpointer), signal.SIGCONT)
        assert postmaster.find(data) is None
        assert quorumdog(cluster, first, "resume").returncode == 0
        wait("the standby", lambda: postmaster.is_up(data))
