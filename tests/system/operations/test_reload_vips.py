"""`quorumdog reload` adds and removes VIPs of real nodes."""

from harness.cluster import VIPS, SystemCluster, run_cluster
from tests.system.operations.test_reload import edit, reload, undisturbed
from tests.system.operator_actions import quorumdog
from watchdog.cli.demo.scenario import ASK_MS

ADDED = "192.0.2.77"


def holders(cluster: SystemCluster) -> list[str]:
    """The nodes that have the added VIP on an interface."""
    return [name for name in cluster.names if ADDED in cluster.lab.addresses(name)]


def test_a_vip_comes_and_goes_without_an_outage_and_fails_over() -> None:
    """The client of the first VIP misses no answer."""
    with run_cluster(3, ask_every_ms=ASK_MS) as cluster:
        more = (*VIPS, f"{ADDED}/24")
        with undisturbed(cluster) as run:
            leader = run.leader
            edit(cluster, leader, vips=more)
            assert quorumdog(cluster, leader, "reload", "--dry-run").returncode == 0
            assert holders(cluster) == []
            for name in (leader, *run.others):
                reload(cluster, name, vips=more)
                assert holders(cluster) == [leader]
            reload(cluster, leader)
            assert holders(cluster) == []
            reload(cluster, leader, vips=more)
        cluster.kill(leader, "guardian")
        successor = cluster.wait_coordinator(other_than=leader)
        run.wait("the added VIP on the successor", lambda: holders(cluster) == [successor])
        cluster.expect_one_holder()


def test_the_first_vip_brings_the_gate_and_the_last_one_can_go() -> None:
    """The node leads all the time, in one tenure."""
    with run_cluster(1, vips=()) as cluster:
        name = cluster.wait_healthy()
        assert cluster.status(name)["gate"] == "none"
        reload(cluster, name, vips=(f"{ADDED}/24",))
        assert (holders(cluster), cluster.status(name)["gate"]) == ([name], "nft")
        reload(cluster, name)
        assert holders(cluster) == []
        assert "resigns" not in cluster.log(name)
