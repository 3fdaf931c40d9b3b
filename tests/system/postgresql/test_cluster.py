"""PostgreSQL with replication behind the VIP: real servers, real keepers, and a client that writes.

The client inserts numbered rows through the VIP. What it has seen confirmed must be there later.
"""

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from functools import partial

import pytest

from harness import fork_server
from harness.cluster import SystemCluster, run_cluster
from harness.databases import Databases
from harness.deadlines import until
from harness.safety import expect_rows, expect_safe, guarded
from tests.system.operator_actions import quorumdog
from watchdog.cli.demo.lab import VIP
from watchdog.resources.postgresql import markers, postmaster
from watchdog.resources.postgresql.rules.machine.commit_policy import STREAMING_MS

TABLE = '[postgresql]\ndata = "{home}/pg"\nfailover = "%s"\n'


@contextmanager
def site(
    failover: str,
    synchronous: str = "",
    witness: str = "",
    options: str = "",
    size: int = 3,
    before_start: Callable[[Databases], None] = lambda databases: None,
) -> Iterator[tuple[SystemCluster, Databases]]:
    """The first node has the primary."""
    nodes = {witness: 'role = "witness"'} if witness else {}
    with run_cluster(size, start=False, tables=TABLE % failover + options, nodes=nodes) as cluster:
        databases = Databases(cluster, synchronous, witnesses=len(nodes))
        try:
            databases.create()
            before_start(databases)
            cluster.cluster.start_all()
            # Two nodes can elect before the third has formed. A fault would then cost the quorum.
            cluster.cluster.interrupt.wait("the votes of all", partial(all_follow, cluster), 30)
            cluster.wait_coordinator()
            databases.query(VIP, "create table if not exists rows (n int)")
            for name in databases.names:  # or an asynchronous failover could lose the table
                databases.query(databases.address(name), "select count(*) from rows")
            with guarded(databases.expect_safe) if failover == "auto" else nullcontext():
                yield cluster, databases
            cluster.expect_one_holder()
        finally:
            databases.fleet.end()


def all_follow(cluster: SystemCluster) -> bool:
    """True if every node has finished its start, and knows a coordinator."""
    found = map(cluster.cluster.status, cluster.names)
    return all(
        one and one["coordinator"] and one["state"] in {"STANDBY", "COORDINATOR"} for one in found
    )


def insert(databases: Databases, row: int) -> bool:
    """Write a row through the VIP. True if it was confirmed."""
    if databases.ask(VIP, f"insert into rows select {row} returning n") != str(row):
        return False
    databases.acknowledged.add(row)
    return True


def wait_for_insert(cluster: SystemCluster, databases: Databases, row: int) -> None:
    """Write a row as soon as it is possible."""
    cluster.cluster.interrupt.wait("an insert", lambda: insert(databases, row), 30)


def rows(databases: Databases) -> set[int]:
    """The rows behind the VIP."""
    found = databases.query(VIP, "select distinct n from rows")
    return {int(line) for line in found.splitlines()}


def test_the_vip_follows_the_primary_that_an_operator_promotes() -> None:
    """And never leads to a standby, nor to the old primary."""
    with site("off") as (cluster, databases):
        first, second, _ = cluster.names
        assert databases.name_at(VIP) == first
        assert insert(databases, 1)
        databases.fleet.kill(first)
        cluster.cluster.interrupt.wait("no holder", lambda: not cluster.holding(), 30)
        cluster.pause(2)
        assert cluster.holding() == set()
        databases.ask(cluster.lab.places[second].address, "select pg_promote()")
        wait_for_insert(cluster, databases, 2)
        assert databases.name_at(VIP) == second
        databases.fleet.start(first)
        cluster.cluster.interrupt.wait(
            "the old primary", lambda: "an old primary" in str(cluster.status(first)["unfit"]), 30
        )
        databases.fleet.kill(second)
        cluster.cluster.interrupt.wait("a release", lambda: second not in cluster.holding(), 30)
        cluster.pause(3)
        expect_safe(first not in cluster.holding(), "the VIP leads to the old primary")
        assert cluster.holding() == set()
        assert "an old primary" in str(cluster.status(first)["unfit"])


@pytest.mark.parametrize("synchronous", ["", "ANY 1 (alpha, beta, gamma)"], ids=["async", "sync"])
def test_a_standby_takes_over_from_a_killed_primary(synchronous: str) -> None:
    """With every row that was confirmed, and the other standby follows it."""
    with site("auto", synchronous) as (cluster, databases):
        first, *others = cluster.names
        confirmed = {row for row in range(1, 20) if insert(databases, row)}
        assert len(confirmed) == 19
        for name in others if synchronous else ():
            databases.instance(name).configure("work_mem = 64 MB\n")  # this blocks every reload
        cluster.mark("the primary is killed")
        known = len(cluster.log(first))
        databases.fleet.kill(first)
        cluster.cluster.interrupt.wait(
            "the resignation", lambda: "event=resigns" in cluster.log(first)[known:], 30
        )
        data = databases.data(first)
        is_marked = markers.is_start_locked(data) or (data / "standby.signal").exists()
        expect_safe(is_marked, "a failover began while the old primary could start as a primary")
        wait_for_insert(cluster, databases, 100)
        holder = databases.name_at(VIP)
        assert holder in others
        if synchronous:
            expect_rows(confirmed, rows(databases))
        (other,) = (name for name in others if name != holder)
        address = cluster.lab.places[other].address
        cluster.cluster.interrupt.wait(
            "the other standby",
            lambda: databases.ask(address, "select max(n) from rows") == "100",
            30,
        )
        databases.fleet.start(first)
        address, question = databases.address(first), "select pg_is_in_recovery()"
        role = until("the old primary", lambda: databases.try_query(address, question), 90)
        expect_safe(role == "t", "the old primary was started as a primary")
        assert databases.query(VIP, "show cluster_name") == holder


def test_a_restart_of_the_keeper_leaves_the_primary_alone() -> None:
    """A new keeper has no data before its first poll. That must not cause a failover."""
    with site("auto") as (cluster, databases):
        first = cluster.names[0]
        started = databases.ask(VIP, "select pg_postmaster_start_time()")
        known = len(cluster.log(first))
        os.kill(cluster.helper_pid(first, b"watchdog.resources.postgresql"), signal.SIGKILL)
        cluster.cluster.interrupt.wait(
            "the next keeper", lambda: "event=lifecheck_reports" in cluster.log(first)[known:], 30
        )
        wait_for_insert(cluster, databases, 1)
        assert "event=resigns" not in cluster.log(first)[known:]
        assert databases.ask(VIP, "select pg_postmaster_start_time()") == started


def lose(cluster: SystemCluster, databases: Databases, name: str) -> None:
    """Kill the daemon and the server of a node, as if its machine had lost power."""
    cluster.kill(name, "guardian")
    cluster.cluster.running[name].wait(5)
    databases.fleet.kill(name)


def test_a_witness_keeps_an_old_primary_out() -> None:
    """It has no server, and is the only node that remembers the new primary.

    An operator has unlocked and started the old one. It becomes a standby when it can follow.
    """
    with site("auto", witness="gamma") as (cluster, databases):
        first, second = databases.names
        assert insert(databases, 1)
        standby = databases.address(second)
        until("replication", lambda: databases.ask(standby, "select max(n) from rows") == "1", 30)
        cluster.cluster.interrupt.wait(
            "the standby",
            lambda: f"a standby of {first}" in str(cluster.status(second)["unfit"]),
            30,
        )
        cluster.pause(1)
        lose(cluster, databases, first)
        wait_for_insert(cluster, databases, 2)
        assert databases.name_at(VIP) == second
        lose(cluster, databases, second)
        markers.unlock_starts(databases.data(first))
        databases.fleet.start(first)
        cluster.start(first)
        cluster.pause(5)
        assert cluster.holding() == set()
        cluster.start(second)
        wait_for_insert(cluster, databases, 3)
        assert databases.name_at(VIP) == second
        expect_rows({1, 2, 3}, rows(databases))
        address, question = cluster.lab.places[first].address, "select pg_is_in_recovery()"
        cluster.cluster.interrupt.wait(
            "the old primary", lambda: databases.ask(address, question) == "t", 40
        )


def is_back(cluster: SystemCluster, name: str) -> bool:
    """Return whether the node has rejoined and its keeper has polled its standby."""
    status = cluster.cluster.status(name)
    return (
        status is not None and bool(status["coordinator"]) and "a standby" in str(status["unfit"])
    )


def test_failover_is_switched_off_without_a_restart_of_a_server() -> None:
    """The daemon on the node of the primary is the last one that is restarted."""
    with site("auto") as (cluster, databases):
        first = cluster.names[0]
        started = databases.ask(VIP, "select pg_postmaster_start_time()")
        for name in reversed(cluster.names):
            cluster.stop(name, 30)
            cluster.start(name, "--set", "postgresql.failover=off")
            if name != first:
                cluster.cluster.interrupt.wait(name, partial(is_back, cluster, name), 30)
                cluster.pause(1)
        wait_for_insert(cluster, databases, 1)
        assert databases.name_at(VIP) == first
        assert databases.ask(VIP, "select pg_postmaster_start_time()") == started


def test_after_a_restart_of_all_daemons_the_last_primary_leads_again() -> None:
    """The primary ends with the last daemon. When it runs again, it gets the VIP again."""
    with site("auto") as (cluster, databases):
        for name in reversed(cluster.names):
            cluster.stop(name)
        databases.fleet.start(cluster.names[0])
        for name in cluster.names:
            cluster.start(name)
        wait_for_insert(cluster, databases, 1)
        assert databases.name_at(VIP) == cluster.names[0]
        places = [cluster.lab.places[name].address for name in cluster.names]
        recovering = [databases.query(place, "select pg_is_in_recovery()") for place in places]
        databases.expect_one_primary()
        assert recovering == ["f", "t", "t"]


def test_after_an_outage_of_everything_only_the_last_primary_leads() -> None:
    """The standbys are back first, and cannot know whether they have every row."""
    with site("auto") as (cluster, databases):
        first, second, third = cluster.names
        assert insert(databases, 1)
        for name in (second, third):  # or one of them could be promoted before it is lost too
            cluster.freeze(name)
        for name in cluster.names:
            lose(cluster, databases, name)
        for name in cluster.names:
            cluster.start(name)
        for name in (second, third):
            databases.fleet.start(name)
        cluster.pause(5)
        holders = cluster.holding()
        is_started = postmaster.find(databases.data(first)) is not None  # by its keeper, after 5 s
        assert holders == set() or (holders == {first} and is_started)
        databases.fleet.start(first)
        wait_for_insert(cluster, databases, 2)
        assert databases.name_at(VIP) == first


def test_an_old_primary_that_is_started_as_a_standby_follows_the_new_one() -> None:
    """The keeper points it there. Here it had no rows that the new one lacks."""
    with site("auto") as (cluster, databases):
        first, *_ = cluster.names
        databases.fleet.kill(first)
        wait_for_insert(cluster, databases, 1)
        databases.fleet.start(first)
        address = cluster.lab.places[first].address
        cluster.cluster.interrupt.wait(
            "the old primary", lambda: databases.ask(address, "select max(n) from rows") == "1", 90
        )


def remove(cluster: SystemCluster, at: str, name: str) -> None:
    nodes = cluster.cluster
    argv = nodes.command(at, "node", "remove", name, "--config", str(nodes.config(at)))
    done = fork_server.run(argv, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.extended
def test_a_failover_waits_for_a_removed_standby_only_while_it_can_confirm_commits() -> None:
    with site("auto", "ANY 1 (*)", size=4) as (cluster, databases):
        first, second, third, removed = cluster.names
        wait = cluster.cluster.interrupt.wait
        cluster.wait_healthy(120)
        remove(cluster, first, removed)
        wait("the warning", lambda: "bypassed" in str(cluster.status(second)), 60)
        assert insert(databases, 1)
        cluster.cut(first)
        wait("the refusal", lambda: f"waits for {removed}" in str(cluster.status(second)), 60)
        cluster.heal(first)
        wait_for_insert(cluster, databases, 2)

        cluster.stop(removed, 60)
        databases.fleet.kill(removed)
        wait("the end of the warning", lambda: "bypassed" not in str(cluster.status(second)), 120)
        wait_for_insert(cluster, databases, 3)
        cluster.cut(holder := databases.name_at(VIP))
        wait_for_insert(cluster, databases, 4)
        assert databases.name_at(VIP) in {first, second, third} - {holder}
        expect_rows({1, 2, 3, 4}, rows(databases))


def share_application_name(databases: Databases) -> None:
    first, *others = databases.names
    conninfo = f"host={databases.address(first)} user=postgres application_name=standby"
    for name in others:
        databases.alter(name, primary_conninfo=conninfo)


def senders(databases: Databases) -> list[str]:
    """The connected standbys. A keeper's test login also has a row, in the state `startup`."""
    sql = "select application_name from pg_stat_replication where state <> 'startup'"
    return databases.query(VIP, sql).split()


@contextmanager
def replication_refused(databases: Databases, primary: str, standby: str) -> Iterator[None]:
    file, address = databases.data(primary) / "pg_hba.conf", databases.address(standby)
    rules = file.read_text()
    file.write_text(f"host replication all {address}/32 reject\n{rules}")
    databases.alter(primary)
    sender = f"pg_stat_replication where client_addr = '{address}'"
    databases.query(VIP, f"select pg_terminate_backend(pid) from {sender}")
    yield
    file.write_text(rules)
    databases.alter(primary)


@contextmanager
def receiver_frozen(databases: Databases, primary: str, standby: str) -> Iterator[None]:
    """The standby does not notice that its connection is closed."""
    pid = int(databases.query(databases.address(standby), "select pid from pg_stat_wal_receiver"))
    os.kill(pid, signal.SIGSTOP)
    try:
        with replication_refused(databases, primary, standby):
            yield
    finally:
        os.kill(pid, signal.SIGCONT)


def printed_status(cluster: SystemCluster, name: str) -> str:
    return " ".join(quorumdog(cluster, name, "status").stdout.split())


def is_ready(cluster: SystemCluster, name: str) -> bool:
    return cluster.status(name)["failover"]["state"] == "ready"


@contextmanager
def removed_namesake() -> Iterator[tuple[SystemCluster, Databases]]:
    """All standbys have one `application_name`. The last node is removed, but stays connected."""
    shared = site("auto", "ANY 1 (*)", size=4, before_start=share_application_name)
    with shared as (cluster, databases):
        first, second, _, removed = cluster.names
        cluster.wait("readiness", partial(is_ready, cluster, second), 120)
        assert senders(databases) == ["standby"] * 3
        remove(cluster, first, removed)
        warning = f"a failover would wait for {removed}"
        cluster.wait("the warning", lambda: warning in printed_status(cluster, second), 60)
        assert insert(databases, 1)
        yield cluster, databases


@pytest.mark.extended
@pytest.mark.parametrize("fault", [replication_refused, receiver_frozen])
def test_a_removed_standby_is_not_taken_for_a_disconnected_member_with_its_name(fault) -> None:
    """The primary then has one sender for each standby of the cluster."""
    with removed_namesake() as (cluster, databases):
        first, second, third, removed = cluster.names
        with fault(databases, first, third):
            cluster.wait("the disconnection", lambda: len(senders(databases)) == 2, 30)
            cluster.pause(STREAMING_MS / 1000 + 10)
        cluster.wait("the reconnection", lambda: len(senders(databases)) == 3, 60)
        assert f"a failover would wait for {removed}" in printed_status(cluster, second)
        cluster.cut(first)
        refusal = f"waits for {removed}"
        cluster.wait("the refusal", lambda: refusal in str(cluster.status(second)), 60)
        assert databases.primaries() <= {first}
        cluster.heal(first)
        wait_for_insert(cluster, databases, 2)
        expect_rows({1, 2}, rows(databases))


@pytest.mark.extended
def test_a_stopped_removed_standby_is_forgotten_although_members_have_the_same_name() -> None:
    with removed_namesake() as (cluster, databases):
        first, second, third, removed = cluster.names
        cluster.stop(removed, 60)
        databases.fleet.kill(removed)
        cluster.wait("readiness", partial(is_ready, cluster, second), 120)
        assert "would wait" not in printed_status(cluster, second)
        assert insert(databases, 2)
        cluster.cut(first)
        wait_for_insert(cluster, databases, 3)
        assert databases.name_at(VIP) in {second, third}
        expect_rows({1, 2, 3}, rows(databases))
