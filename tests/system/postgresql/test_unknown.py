"""A real server that cannot be seen in the usual way is never taken for a stopped one."""

import asyncio
import os
import pwd
import shutil
import signal
import subprocess
import sys

import pytest

from harness.postgresql import Instance, postgresql
from harness.safety import expect_safe
from tests.system.postgresql.servers import KILLED, wait
from tests.system.postgresql.test_admin import diverged
from tests.system.postgresql.test_clone import clone
from tests.system.postgresql.test_cluster import site, wait_for_insert
from tests.system.postgresql.test_rejoin import AFTER_REWIND, CRASH
from watchdog.observation import Unknown
from watchdog.resources.postgresql import postmaster
from watchdog.resources.postgresql.admin import lifecycle
from watchdog.resources.postgresql.admin.commands import AdminError, DataOwner, owner_of
from watchdog.resources.postgresql.admin.installation import AdoptionFile
from watchdog.resources.postgresql.markers import STANDBY_SIGNAL
from watchdog.resources.postgresql.monitor import ServerMonitor
from watchdog.system import procfs

OTHER_GROUP = 4242
UNUSED_USER = 40_000 + os.getpid() % 10_000
"""Unlike `nobody`, it has no process of another test, whose name hidepid could conceal."""
STARTED = "select pg_postmaster_start_time()"


def as_account():
    return DataOwner(pwd.getpwnam("postgres").pw_uid).privileges()


def restart_with_other_group(servers):
    servers.stop("a")
    data = servers.data("a")
    argv = [postgresql("pg_ctl"), "-sD", data, "-l", data / "log", "start"]
    subprocess.run(argv, user="postgres", group=OTHER_GROUP, cwd="/", check=True)
    return postmaster.find(data)


def test_a_server_with_another_group_is_found_and_adopted(make_servers):
    servers = make_servers()
    data, server = servers.data("a"), restart_with_other_group(servers)
    assert owner_of(data).gid == OTHER_GROUP
    with as_account():
        assert postmaster.observe(data) == server
        (copy := data.with_name("copy")).mkdir()
        shutil.copy(data / postmaster.FILE, copy)
        assert "postgres:4242" in str(postmaster.observe(copy)), "it is not the copy's server"
    assert servers.work("adopt", "a") == ""
    assert not (data / STANDBY_SIGNAL).exists()
    assert postmaster.find(data) == server


def test_an_orphaned_backend_with_another_group_is_killed(make_servers):
    servers = make_servers()
    server = restart_with_other_group(servers)
    writer = "select pid from pg_stat_activity where backend_type = 'checkpointer'"
    orphan = int(servers.ask("a", writer))
    os.kill(orphan, signal.SIGSTOP)
    os.kill(server.pid, signal.SIGKILL)
    with as_account():
        lifecycle.kill_remains(servers.data("a"))
    assert not postmaster.is_alive(orphan)
    wait("the postmaster's removal", lambda: not procfs.exists(server.pid))
    servers.start("a")


@pytest.mark.parametrize("content", [None, b"", b"1\n/\n0\n5432\n"], ids=["gone", "empty", "wrong"])
def test_a_server_that_has_lost_its_pid_file_is_left_alone(content, make_servers):
    servers = make_servers()
    data, before = servers.data("a"), servers.ask("a", STARTED)
    assert servers.work("adopt", "a") == ""
    saved = (data / postmaster.FILE).rename(data / "saved")
    try:
        if content is not None:
            (data / postmaster.FILE).write_bytes(content)
            shutil.chown(data / postmaster.FILE, "postgres")
        assert isinstance(postmaster.observe(data), Unknown)
        for job in ("adopt", "start", "rejoin"):
            assert "but the server runs" in servers.work(job, "a", "b")
    finally:
        saved.rename(data / postmaster.FILE)
    assert not (data / STANDBY_SIGNAL).exists()
    assert servers.ask("a", STARTED) == before


def test_a_start_waits_for_a_postmaster_that_has_just_removed_its_pid_file(make_servers):
    servers = make_servers()
    assert servers.work("adopt", "a") == ""
    servers.stop("a")
    program = shutil.copy("/bin/sleep", servers.folder / "postgres")
    with subprocess.Popen(
        ["sleep", "2"], executable=program, user="postgres", group="postgres", cwd=servers.data("a")
    ) as old:
        assert servers.work("start", "a", "b") == ""
    assert old.returncode == 0


def test_a_manual_initdb_is_not_disturbed(make_servers):
    servers = make_servers()
    data = servers.data("a")
    assert servers.work("adopt", "a") == ""
    servers.stop("a")
    shutil.rmtree(data)
    argv = [postgresql("initdb"), "-N", "-Atrust", f"-D{data.name}"]
    with subprocess.Popen(argv, user="postgres", group="postgres", cwd=data.parent) as initdb:
        wait("pg_control", (data / "global/pg_control").exists)
        initdb.send_signal(signal.SIGSTOP)
        errors = [servers.work(job, "a") for job in ("adopt", "start")]
        initdb.send_signal(signal.SIGCONT)
    assert initdb.returncode == 0
    assert all(f"initdb (process {initdb.pid}) is working on" in error for error in errors)


def test_a_repair_in_single_user_mode_is_not_killed(make_servers):
    servers = make_servers()
    servers.stop("a")
    data = servers.data("a")
    argv = [postgresql("postgres"), "--single", "-D", data, "postgres"]
    with subprocess.Popen(argv, user="postgres", cwd="/", stdin=subprocess.PIPE) as repair:
        wait("its lock", (data / postmaster.FILE).exists)
        assert f"(process {repair.pid}) is working on" in servers.work("start", "a")
    assert repair.returncode == 0


def test_a_job_does_not_guess_what_an_unreadable_file_contained(make_servers):
    servers = make_servers()
    servers.stop("a")
    (servers.data("a") / postmaster.LAST_START).chmod(0o200)
    assert "owner postgres:postgres and mode 0200" in servers.work("start", "a")
    (servers.folder / "guardian.a").write_text('{"half_done": "pg_rew')
    with pytest.raises(AdminError, match="is damaged"):
        AdoptionFile.open(str(servers.folder / "guardian.a"))


def test_a_primary_with_an_unreadable_pid_file_keeps_running_and_is_reported():
    with site("auto") as (cluster, databases):
        wait_for_insert(cluster, databases, 1)
        data = databases.data("alpha")
        before, file = postmaster.find(data), data / postmaster.FILE
        file.chmod(0)
        cause = "(it has owner postgres:postgres and mode 0000)"
        wait(
            "the problem",
            lambda: any(
                "data_unreadable" in line and cause in line
                for line in cluster.log("alpha").splitlines()
            ),
        )
        wait_for_insert(cluster, databases, 2)
        assert postmaster.find(data) == before
        databases.fleet.kill("alpha")
        wait("a failover", lambda: databases.primaries() - {"alpha"})


def test_a_stopped_server_never_hides_its_promotion(make_servers):
    servers = make_servers()
    servers.copy()
    servers.ask("b", "select pg_promote()")
    servers.stop("b", "immediate")
    monitor = ServerMonitor(str(servers.data("b")), "postgres")
    assert asyncio.run(monitor.poll()).extent.timeline == 2
    (servers.data("b") / "global/pg_control").write_bytes(bytes(8192))
    assert "pg_control" in str(asyncio.run(monitor.poll()).unreadable)


MAY_RUN = """
import os, pathlib, sys
from watchdog.resources.postgresql import postmaster
data = pathlib.Path(sys.argv[1])
owner = data.stat()
assert owner.st_gid, 'hidepid does not apply to the group root'
os.setgroups([]), os.setgid(owner.st_gid), os.setuid(owner.st_uid)
print(postmaster.may_run(data))
"""


@pytest.mark.parametrize("hidepid", [0, 1, 2])
def test_the_processes_of_other_users_do_not_hide_that_a_server_has_exited(hidepid, make_servers):
    def may_run(data):
        mount = f'mount -t proc -o hidepid={hidepid} proc /proc && exec "$@"'
        argv = ["unshare", "-m", "sh", "-c", mount, "-", sys.executable, "-c", MAY_RUN, data]
        return subprocess.check_output(argv, text=True) == "True\n"

    servers = make_servers()
    (other := servers.folder / "other").mkdir()
    os.chown(other, UNUSED_USER, OTHER_GROUP)
    assert not may_run(other)
    assert may_run(servers.data("a"))
    restart_with_other_group(servers)
    assert may_run(servers.data("a"))


def test_no_step_of_an_interrupted_rejoin_keeps_the_keeper_from_finishing_it(
    make_servers, monkeypatch
):
    """`pg_rewind` deletes `postmaster.opts`, which alone shows where unpackaged binaries are."""
    servers = make_servers("", "-k")
    diverged(servers)
    monkeypatch.setattr(postmaster, "PACKAGED", ())
    monkeypatch.setattr(shutil, "which", lambda _: None)
    for step in AFTER_REWIND:
        assert servers.work("start", "a", "b", "copy", CRASH.format(*step)) == KILLED
        found = asyncio.run(ServerMonitor(str(servers.data("a")), "postgres").poll())
        assert (found.unreadable, found.origin.is_restoring) == (None, False), step


def test_data_with_a_damaged_control_file_is_replaced_only_by_the_clone_command(make_servers):
    servers = make_servers()
    servers.copy()
    servers.stop("b")
    (servers.data("b") / "global/pg_control").write_bytes(bytes(8192))
    assert "pg_control" in servers.work("start", "b", "a")
    assert "--accept-loss" in clone(servers, "--yes", code=1)
    assert "streams from a" in clone(servers, "--yes", "--accept-loss")


def test_a_standby_whose_port_the_gate_cannot_block_is_reported_and_not_promoted():
    def has_alarm():
        return "port_not_gated" in str(cluster.status("beta"))

    with site("auto", witness="gamma") as (cluster, databases):
        wait_for_insert(cluster, databases, 1)
        data, keeper = (
            databases.data("beta"),
            cluster.helper_pid("beta", b"watchdog.resources.postgresql"),
        )
        elsewhere = Instance(data, ["unshare", "--net"])
        os.kill(keeper, signal.SIGSTOP)
        try:
            databases.fleet.stop("beta", signal.SIGINT)
            elsewhere.start(log=data / "log")
        finally:
            os.kill(keeper, signal.SIGCONT)
        try:
            wait("the alarm", has_alarm)
            cluster.cut("alpha")
            wait("the attempt", lambda: "register the promotion" in cluster.log("beta"))
            cluster.pause(3)
            expect_safe((data / STANDBY_SIGNAL).exists(), "it was promoted without the gate")
        finally:
            elsewhere.stop("fast")
        wait("the promotion after a restart", lambda: databases.primaries() == {"beta"})
        assert not has_alarm()


def test_a_server_that_starts_during_the_scan_does_not_count_as_renamed(make_servers, monkeypatch):
    """When it starts, PostgreSQL 15 works in its bin directory for a moment."""
    data = make_servers().data("a")
    pid, scan = Instance(data).postmaster_pid(), postmaster._working_directories
    hidden = (data / postmaster.FILE).rename(data / "not yet written")

    def scan_during_the_start():
        monkeypatch.setattr(postmaster, "_working_directories", scan)
        hidden.rename(data / postmaster.FILE)
        return {"/usr/lib/postgresql/15/bin": [pid]}

    monkeypatch.setattr(postmaster, "_working_directories", scan_during_the_start)
    assert postmaster.find(data).pid == pid


def test_a_backend_that_exits_during_the_scan_does_not_hide_a_renamed_server(
    make_servers, monkeypatch
):
    data = make_servers().data("a")
    pid = Instance(data).postmaster_pid()
    with subprocess.Popen(["true"]) as backend:
        pass
    renamed = data.rename(data.with_name("renamed"))
    monkeypatch.setattr(postmaster, "_is_named", lambda _: True)
    places = {str(renamed): [backend.pid, pid]}
    monkeypatch.setattr(postmaster, "_working_directories", lambda: places)
    try:
        assert "its server still runs" in str(postmaster.observe(data))
    finally:
        renamed.rename(data)


def test_a_second_observation_never_turns_an_unknown_server_into_a_stopped_one(
    tmp_path, monkeypatch
):
    unknown = Unknown(str(tmp_path), "its server still runs")
    observations = iter([unknown, None])
    monkeypatch.setattr(postmaster, "_observe", lambda _: next(observations))
    assert postmaster.observe(tmp_path) == unknown
