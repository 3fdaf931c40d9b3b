"""A VIP on another interface than the cluster network: missing at boot, or dead later."""

from collections.abc import Iterator

import pytest

from harness.cluster import SystemCluster, run_cluster
from tests.system.operator_actions import quorumdog, switch_over
from watchdog.cli.demo.lab import run

WITNESS = "gamma"
MEMBERS = ("alpha", "beta")
PUBLIC = '[vip.public]\naddress = "203.0.113.100/24"\ninterface = "public1"'


@pytest.fixture
def two_lans() -> Iterator[SystemCluster]:
    """Two nodes, and a witness without a public interface."""
    with run_cluster(
        3, vips=(), watched=("203.0.113.100",), nodes={WITNESS: 'role = "witness"'}, tables=PUBLIC
    ) as cluster:
        yield cluster


def ip(cluster: SystemCluster, name: str, command: str) -> None:
    """Run `ip` on the machine of a node."""
    run(["ip", "-n", cluster.lab.places[name].namespace, *command.split()])


def plug(cluster: SystemCluster, name: str, how: str) -> None:
    """Switch the other end of its public cable, which decides about the node's carrier."""
    run(["ip", "-n", cluster.lab.network, "link", "set", f"cable-{name}", how, "master", "public"])


@pytest.mark.promise
@pytest.mark.needs("named_namespaces", "raw_sockets")
def test_the_vip_moves_to_a_node_whose_interface_works(two_lans: SystemCluster) -> None:
    """Every reason is in the `status` of all nodes, and each exits with 1."""
    wait = two_lans.cluster.interrupt.wait

    def says(at: str, words: str) -> bool:
        shown = quorumdog(two_lans, at, "status")
        return shown.returncode == 1 and words in " ".join(shown.stdout.split())

    wait("no interface", lambda: says("alpha", "public1 does not exist (VIP public)"), 20)
    assert two_lans.cluster.coordinator() is None
    run(["ip", "-n", two_lans.lab.network, "link", "add", "public", "up", "type", "bridge"])
    for name in MEMBERS:  # an alternative name works as well
        cable = f"type veth peer name cable-{name} netns {two_lans.lab.network}"
        ip(two_lans, name, f"link add enp9s0 {cable}")
        ip(two_lans, name, "link property add dev enp9s0 altname public1")
        ip(two_lans, name, "link set enp9s0 up")
        plug(two_lans, name, "up")
    leader = two_lans.wait_healthy()
    other = next(name for name in MEMBERS if name != leader)
    plug(two_lans, leader, "down")
    wait("moved", lambda: two_lans.cluster.coordinator() == other, 10)
    problem = f"{leader} cannot serve a VIP: public1 has no carrier"
    for name in two_lans.names:
        wait(f"said by {name}", lambda at=name: says(at, problem), 10)
    why = "public1 has no carrier (VIP public)"
    refused = quorumdog(two_lans, other, "switchover", "--to", leader)
    assert refused.returncode == 1
    assert why in refused.stderr
    plug(two_lans, leader, "up")
    switch_over(two_lans, other, "--wait", seconds=10)
    assert two_lans.wait_coordinator() == leader
    two_lans.expect_one_holder()
