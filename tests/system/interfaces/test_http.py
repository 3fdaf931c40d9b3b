"""The health port of a real cluster reports the right roles, and its failures move no VIP."""

import json
import shutil
import signal
import subprocess
from collections.abc import Iterator
from functools import partial

import pytest
from prometheus_client.parser import text_string_to_metric_families

from harness.cluster import SystemCluster, run_cluster
from harness.deadlines import expect_in_time
from tests.system.interfaces.health import (
    TABLES,
    ask,
    crowd,
    leaders,
    signal_web,
    watching,
    web_pid,
)
from tests.system.observers import scenario
from tests.system.operator_actions import switch_over

CROWD: int = 1000
LEASE_MS: int = 500
"""A lease of 900 ms that is renewed every 200 ms always has more than this left."""
SAMPLES: int = 100


@pytest.fixture(scope="module")
def cluster() -> Iterator[SystemCluster]:
    """Three nodes, each with a health port."""
    with run_cluster(3, tables=TABLES) as made:
        leader = made.wait_healthy()
        for name in made.names:
            made.wait(f"the port of {name}", lambda at=name: ask(made, at, "/livez").code, 30)
        made.cluster.interrupt.wait("the health ports", lambda: leaders(made) == {leader}, 20)
        yield made


def lease_left_ms(cluster: SystemCluster, name: str) -> int:
    """The least remaining time of a coordinator's lease in a while. A late beacon lowers it."""
    least = 10**9
    for _ in range(SAMPLES):
        least = min(least, cluster.status(name)["lease_left_ms"])
        cluster.pause(0.02)
    return least


def test_each_path_reports_the_role_of_the_node(cluster: SystemCluster) -> None:
    """The coordinator leads, the others stand by, and all are well."""
    with scenario(cluster) as run:
        for name in cluster.names:
            is_leader = name == run.leader
            codes = {
                path: ask(cluster, name, path).code
                for path in ("/leader", "/standby", "/quorum", "/healthy", "/readyz", "/livez")
            }
            assert codes == {
                "/leader": 200 if is_leader else 503,
                "/standby": 503 if is_leader else 200,
                "/quorum": 200,
                "/healthy": 200,
                "/readyz": 200,
                "/livez": 200,
            }
            body = json.loads(ask(cluster, name, "/v1/cluster").body)
            assert body.keys() == cluster.status(name).keys()
            assert (body["local"], body["coordinator"]) == (name, run.leader)


def test_the_leader_path_follows_a_switchover(cluster: SystemCluster) -> None:
    """Two nodes may answer "yes" for as long as an answer can be old, and no longer."""
    with scenario(cluster) as run, watching(cluster, "/leader") as watch:
        run.wait("the leader says so", lambda: bool(watch.yes(run.leader)))
        switch_over(cluster, run.leader)
        taker = cluster.wait_coordinator(other_than=run.leader)
        run.wait("the new leader alone", lambda: leaders(cluster) == {taker})
        run.wait("the watch has seen it", lambda: bool(watch.yes(taker)))
        cluster.pause(0.3)
    assert watch.yes(run.leader)
    assert watch.yes(taker)
    expect_in_time(watch.overlap_s(run.leader, taker) <= 0.3)
    third = next(name for name in run.others if name != taker)
    assert watch.yes(third) == []


@pytest.mark.parametrize("what", ["node", "both"])
def test_a_stopped_node_leads_no_longer_than_its_lease(cluster: SystemCluster, what: str) -> None:
    """There is no "yes" after its VIPs are gone, and the port still answers."""
    with scenario(cluster) as run, watching(cluster, "/leader") as watch:
        run.wait("the leader says so", lambda: bool(watch.yes(run.leader)))
        cluster.freeze(run.leader, what)
        taker = cluster.wait_coordinator(other_than=run.leader)
        run.wait("the taker says so", lambda: bool(watch.yes(taker)))
        if what == "both":
            cluster.thaw(run.leader, what)
        gone = run.wait_gone(run.leader, run.begin)
        cluster.pause(0.3)
        watch.stop()
        if what == "node":
            assert watch.yes(run.leader)[-1].asked <= gone.t
        watch.expect_no_overlap(run.leader, taker)
        if what == "node":
            cluster.thaw(run.leader, what)
        cluster.wait_healthy()
        run.wait("every port answers", lambda: leaders(cluster) == {cluster.wait_coordinator()})


def test_a_killed_health_port_comes_back_and_nothing_moves(cluster: SystemCluster) -> None:
    """On the coordinator. The lease is not affected."""
    with scenario(cluster) as run:
        pid = signal_web(cluster, run.leader, signal.SIGKILL)
        expect_in_time(lease_left_ms(cluster, run.leader) > LEASE_MS)
        run.wait("another one", lambda: web_pid(cluster, run.leader) not in {None, pid})
        run.wait("it answers", lambda: ask(cluster, run.leader, "/leader").code == 200)
        run.stays_calm(run.leader)
        assert run.changes() == []


def test_a_stopped_health_port_moves_nothing(cluster: SystemCluster) -> None:
    """It gets questions all the time. When it runs again, it answers."""
    with scenario(cluster) as run:
        pid = signal_web(cluster, run.leader, signal.SIGSTOP)
        try:
            with watching(cluster, "/leader") as watch:
                expect_in_time(lease_left_ms(cluster, run.leader) > LEASE_MS)
            assert watch.yes(run.leader) == []
        finally:
            signal_web(cluster, run.leader, signal.SIGCONT)
        run.wait("it answers", lambda: ask(cluster, run.leader, "/leader").code == 200)
        assert web_pid(cluster, run.leader) == pid
        run.stays_calm(run.leader)
        assert run.changes() == []


@pytest.mark.parametrize(
    "said", [b"", b"GET /leader HTTP/1.1\r\nHo"], ids=["silent", "half a request"]
)
def test_a_thousand_idle_connections_move_nothing(cluster: SystemCluster, said: bytes) -> None:
    """Closed connections are opened again.

    Checks from other addresses and from the same one are answered.
    """
    with scenario(cluster) as run, crowd(cluster, run.leader, CROWD, said):
        for at in (None, *run.others):
            for _ in range(10):
                found = ask(cluster, run.leader, "/leader", at)
                assert found.code == 200, (at, found)
        expect_in_time(lease_left_ms(cluster, run.leader) > LEASE_MS)
        run.stays_calm(run.leader)
        assert run.changes() == []


def test_readers_that_do_not_read_move_nothing(cluster: SystemCluster) -> None:
    """They request pages without end, on as many connections as permitted."""
    asking = b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n" * 200
    with scenario(cluster) as run, crowd(cluster, run.leader, 40, asking):
        expect_in_time(lease_left_ms(cluster, run.leader) > LEASE_MS)
        assert ask(cluster, run.leader, "/leader", run.others[0]).code == 200
        run.stays_calm(run.leader)
        assert run.changes() == []


def _hears(cluster: SystemCluster, name: str) -> bool:
    return ask(cluster, name, "/metrics").body.count("\nquorumdog_heartbeat_alive{") == 2


def test_promtool_and_its_own_parser_accept_the_metrics(cluster: SystemCluster) -> None:
    """Of every node, when its lifecheck has reported."""
    assert shutil.which("promtool"), "promtool is missing: apt install prometheus"
    cluster.wait_healthy()
    for name in cluster.names:
        cluster.cluster.interrupt.wait(f"{name} hears", partial(_hears, cluster, name), 30)
        page = ask(cluster, name, "/metrics").body
        checked = subprocess.run(
            ["promtool", "check", "metrics"],
            input=page,
            capture_output=True,
            text=True,
            check=False,
            timeout=20,
        )
        assert (checked.returncode, checked.stdout + checked.stderr) == (0, "")
        families = {family.name: family for family in text_string_to_metric_families(page)}
        (up,) = families["quorumdog_up"].samples
        assert up.value == 1
        assert len(families["quorumdog_peer_reachable"].samples) == 2
        assert [sample.value for sample in families["quorumdog_heartbeat_alive"].samples] == [1, 1]


def test_a_port_in_use_is_retried_and_causes_no_failover(cluster: SystemCluster) -> None:
    """The daemon runs without its health port, and opens it when the port is free."""
    with scenario(cluster) as run:
        name = run.others[0]
        pid = signal_web(cluster, name, signal.SIGSTOP)  # it keeps the port
        try:
            assert ask(cluster, name, "/livez").code == 0
        finally:
            signal_web(cluster, name, signal.SIGKILL)
        run.wait("a new one has it", lambda: ask(cluster, name, "/livez").code == 200)
        assert web_pid(cluster, name) != pid
        assert run.changes() == []
