"""A real server that cannot be seen in the usual way is never taken for a stopped one."""

import os
import pwd
import shutil
import signal
import subprocess

import pytest

from harness.postgresql import postgresql
from tests.system.postgresql.servers import wait
from watchdog.observation import Unknown
from watchdog.resources.postgresql import postmaster
from watchdog.resources.postgresql.admin import lifecycle
from watchdog.resources.postgresql.admin.commands import DataOwner, owner_of
from watchdog.resources.postgresql.markers import STANDBY_SIGNAL
from watchdog.system import procfs

OTHER_GROUP = 4242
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
