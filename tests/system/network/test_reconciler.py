"""A VIP that root adds or removes manually is corrected within seconds, and reported."""

from collections.abc import Iterator

import pytest

from harness.cluster import SystemCluster, run_cluster
from watchdog.cli.demo.lab import INTERFACE, VIP, run


@pytest.fixture
def three() -> Iterator[SystemCluster]:
    """A cluster of its own, because its alarms stay in the status."""
    with run_cluster(3) as cluster:
        yield cluster


def has_vip(cluster: SystemCluster, name: str) -> bool:
    """True if the kernel of a node has the VIP."""
    return f" {VIP}/" in run(["ip", "-n", cluster.lab.places[name].namespace, "addr"])


def alarms(cluster: SystemCluster, name: str) -> list[str]:
    """The alarms in the `status` of a node."""
    return [alarm["name"] for alarm in cluster.status(name)["alarms"]]


@pytest.mark.promise
@pytest.mark.needs("named_namespaces", "raw_sockets", "nftables")
def test_a_removed_vip_is_added_again_and_an_extra_one_is_removed(
    three: SystemCluster,
) -> None:
    """Both are alarms in `status`, and the coordinator stays the same."""
    leader = three.wait_healthy()
    other = next(name for name in three.names if name != leader)
    wait = three.cluster.interrupt.wait
    by_hand = [f"{VIP}/24", "dev", INTERFACE]
    run(["ip", "-n", three.lab.places[leader].namespace, "addr", "del", *by_hand])
    wait("put back", lambda: has_vip(three, leader), 10)
    wait("said", lambda: "VIP_WAS_GONE" in alarms(three, leader), 10)
    run(["ip", "-n", three.lab.places[other].namespace, "addr", "add", *by_hand])
    wait("removed", lambda: not has_vip(three, other), 10)
    wait("said", lambda: "VIP_WAS_LEFT" in alarms(three, other), 10)
    run(three.lab.command(leader, ["nft", "flush", "ruleset"]))
    wait("said", lambda: "GATE_WAS_GONE" in alarms(three, leader), 10)
    # Corrected faults must not change the exit code 0, for which upgrades and monitoring wait.
    assert three.cluster.wait_healthy(15) == leader
    past = {alarm["name"] for alarm in three.status(leader)["past_alarms"]}
    assert past >= {"VIP_WAS_GONE", "GATE_WAS_GONE"}
    assert {three.status(name)["gate"] for name in three.names} == {"nft"}
