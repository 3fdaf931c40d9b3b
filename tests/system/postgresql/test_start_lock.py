"""A killed primary cannot be started as a primary, and the lock for that hinders nothing else."""

import os
import signal
from contextlib import suppress

import pytest

from harness.deadlines import until
from harness.postgresql import Instance
from harness.safety import expect_safe
from tests.system.operator_actions import quorumdog
from tests.system.postgresql.servers import Servers
from tests.system.postgresql.test_cluster import site, wait_for_insert
from watchdog.cli.demo.lab import VIP, LabError
from watchdog.resources.postgresql import markers, postmaster

IN_RECOVERY = "select pg_is_in_recovery()"


@pytest.fixture
def servers(tmp_path):
    """The primary `a` is adopted and locked."""
    made = Servers(tmp_path)
    try:
        assert made.work("adopt", "a") == ""
        markers.lock_starts(made.data("a"))
        yield made
    finally:
        made.end()


@pytest.mark.postgresql_short
def test_a_locked_primary_starts_only_as_a_standby(servers):
    servers.stop("a", "immediate")
    with pytest.raises(LabError):
        servers.start("a")
    assert 'could not create file "postmaster.opts"' in (servers.folder / "a/log").read_text()
    assert servers.work("start", "a") == ""
    servers.wait("a", IN_RECOVERY, "t")


@pytest.mark.postgresql_short
def test_crash_recovery_and_a_restored_backup_of_a_locked_primary_accept_writes(servers):
    checkpointer = "select pid from pg_stat_activity where backend_type = 'checkpointer'"
    crashed = servers.ask("a", checkpointer)
    os.kill(int(crashed), signal.SIGKILL)

    def has_recovered():
        with suppress(LabError):
            return servers.ask("a", checkpointer) not in ("", crashed)

    until("crash recovery", has_recovered, 60)
    assert servers.ask("a", IN_RECOVERY) == "f"
    source = f"host={servers.address('a')} port={servers.port} user=postgres"
    Instance(servers.data("b")).run("pg_basebackup", "-c", "fast", "--no-sync", "-d", source)
    servers.configure("b")
    servers.start("b")
    assert servers.ask("b", IN_RECOVERY) == "f"


@pytest.mark.parametrize("is_running", [True, False], ids=["running", "killed"])
def test_turning_failover_off_unlocks_a_primary_and_demotes_a_killed_one(is_running, servers):
    if not is_running:
        servers.stop("a", "immediate")
    assert servers.work("release", "a") == ""
    servers.end()
    servers.start("a")
    assert servers.ask("a", IN_RECOVERY) == ("f" if is_running else "t")


@pytest.mark.parametrize("is_paused", [False, True], ids=["normal", "paused"])
def test_a_primary_that_was_killed_with_its_daemon_cannot_be_started(is_paused):
    with site("auto", witness="gamma") as (cluster, databases):
        first, second = databases.names
        instance = databases.instance(first)
        if is_paused:
            assert quorumdog(cluster, first, "pause", "--for", "10m").returncode == 0
            instance.stop()
            until("the permission", lambda: not markers.is_start_locked(instance.data))
            databases.fleet.start(first)
            until("the lock", lambda: markers.is_start_locked(instance.data))
        wait_for_insert(cluster, databases, 1)
        standby = databases.address(second)
        until("replication", lambda: databases.ask(standby, "select max(n) from rows") == "1")
        until(
            "a successor", lambda: f"a standby of {first}" in str(cluster.status(second)["unfit"])
        )
        cluster.pause(1)
        cluster.kill(first, "guardian")
        until("the failover", lambda: databases.name_at(VIP) == second, 60)
        try:
            with suppress(LabError):
                instance.start()
            expect_safe(first not in databases.primaries(), "the old primary accepts writes")
        finally:
            if postmaster.find(instance.data):
                instance.stop("immediate")
