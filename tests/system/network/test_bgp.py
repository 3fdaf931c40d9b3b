"""examples/bgp with real BIRD and FRR. Every wait for service covers both IPv4 and IPv6."""

import signal

import pytest

from harness.bgp import ROUTER, VIPS, run_bgp
from harness.deadlines import expect_in_time
from harness.safety import expect_safe
from tests.system.operator_actions import expect_no_complaints, quorumdog
from watchdog.cli.demo.lab import TooLateError
from watchdog.cli.demo.observer import now_ns

GRACEFUL = {" no bgp default": " bgp graceful-restart\n no bgp default"}
"""A router that would keep a failed node's routes, if BIRD asked it to."""


@pytest.fixture(scope="module")
def network():
    with run_bgp() as running:
        running.wait_settled()
        expect_no_complaints(running.cluster)
        yield running


def problems(cluster, name):
    listed = cluster.status(name)["failover"]["problems"]
    return [one for one in listed if "runs as root" not in one["text"]]


def expect_move(network, old, fault):
    """Inject `fault`, and return the successor once the clients have changed over to it."""
    since_ns = now_ns()
    fault(old)
    new = network.wait_served(other_than=old)
    expect_safe(not network.has_overlap(old, since_ns), f"{old} answered after {new}")
    return new


def test_the_routes_follow_a_switchover_and_a_drill_without_any_alarm(network) -> None:
    cluster, old = network.cluster, network.wait_settled()
    checked = quorumdog(cluster, old, "check")
    assert (checked.returncode, checked.stderr) == (0, "")
    assert "warning" not in checked.stdout
    assert "plus route convergence" in checked.stdout

    new = expect_move(network, old, lambda x: quorumdog(cluster, x, "switchover", "--wait"))
    drill = quorumdog(cluster, new, "drill", old, "--yes", "--hold", "1s")
    assert drill.returncode == 0, drill
    assert all(f"port 80 at {vip}" in drill.stdout for vip in VIPS)
    assert "port 179" not in drill.stdout
    assert "routers that are not between the nodes" in drill.stdout
    try:
        cluster.wait("no problem", lambda: not any(problems(cluster, x) for x in cluster.names), 15)
    except TooLateError as error:
        error.add_note(f"{new} reports {problems(cluster, new)}")
        raise
    assert not any("probe_failed" in cluster.log(name) for name in cluster.names)


def test_a_live_bird_withdraws_the_routes_of_a_frozen_daemon(network) -> None:
    old = network.wait_settled()
    network.cluster.may_hold = 2  # the VIPs stay behind the closed gate until they expire
    try:
        expect_move(network, old, lambda name: network.cluster.freeze(name, "all"))
        assert network.birdc(old, "show protocols").count("Established") == len(VIPS)
    finally:
        network.cluster.thaw(old, "all")


def test_a_node_that_cannot_announce_is_reported_and_avoided(network) -> None:
    cluster, leader = network.cluster, network.wait_settled()
    dead, closed = (name for name in cluster.names if name != leader)

    def blamed():
        return {one["node"] for one in problems(cluster, leader)}

    network.kill(dead, "bird")
    network.birdc(closed, "disable router4")
    cluster.wait("both standbys are reported", lambda: blamed() == {dead, closed}, 15)
    assert cluster.status(leader)["failover"]["state"] == "not_ready"
    assert network.wait_served() == leader

    network.start_bird(dead)
    assert expect_move(network, leader, lambda x: network.birdc(x, "disable router6")) == dead
    for name in (leader, closed):
        network.birdc(name, "enable all")


def test_the_vips_leave_a_node_whose_bird_hangs(network) -> None:
    old = network.wait_settled()
    bird = network.programs[old, "bird"]
    try:
        expect_move(network, old, lambda _: bird.signal(signal.SIGSTOP))
    finally:
        bird.signal(signal.SIGCONT)


def test_bfd_removes_the_routes_of_a_silent_node_despite_graceful_restart() -> None:
    with run_bgp(GRACEFUL | {"hold time 9;": "hold time 90;"}) as network:
        old = network.wait_settled()
        expect_move(network, old, network.cluster.cut)


def test_graceful_restart_keeps_the_routes_of_the_router_but_not_of_a_dead_bird() -> None:
    with run_bgp(GRACEFUL) as network:
        cluster, leader = network.cluster, network.wait_settled()
        epoch = cluster.status(leader)["epoch"]
        network.kill(ROUTER, "bgpd")
        cluster.wait("the alarm", lambda: problems(cluster, leader), 15)
        assert network.wait_served() == leader
        network.start_frr("bgpd")
        network.wait_settled()
        expect_in_time(
            cluster.status(leader)["epoch"] == epoch, "the sessions did not return together"
        )
        expect_move(network, leader, lambda name: network.kill(name, "bird"))


def test_a_route_that_the_router_has_never_accepted_is_an_outage() -> None:
    with run_bgp({"neighbor NODES6 prefix-list VIPS in": ""}) as network:
        cluster = network.cluster
        cluster.wait_coordinator()

        def is_reported():
            found = problems(cluster, "alpha")
            return [(x["code"], VIPS[0] in x["text"]) for x in found] == [
                ("service_unreachable", False)
            ]

        cluster.wait("the outage of IPv6 alone", is_reported, 40)
        status = quorumdog(cluster, "alpha", "status")
        assert status.returncode == 1
        assert "the routers accept it" in status.stdout
