"""`two_node = "fence"` with only a VIP, and an agent that really cuts the power."""

import pytest

from harness.pair import wait_settled
from tests.system.two_node.powered import powered_pair


@pytest.fixture(scope="module")
def powered():
    with powered_pair("fence") as made:
        yield made


def wait_for(lab, node, text):
    lab.wait(lambda: text in str(lab.status(node)))


def test_an_isolated_coordinator_is_powered_off_once_the_device_answers(powered):
    lab, switch = powered
    leader, standby = wait_settled(lab.cluster)
    switch.set_broken(is_broken=True)
    lab.cluster.cut(leader)
    wait_for(lab, standby, f"{leader} could not be fenced: ")
    assert lab.cluster.holding() == {leader}
    switch.set_broken(is_broken=False)
    assert lab.cluster.wait_coordinator(leader, 60) == standby
    assert switch.is_off(leader)
    assert set(switch.calls()) == {f"{standby} {leader}"}
    switch.power_on(leader)
    assert wait_settled(lab.cluster) == (standby, leader)


def test_a_node_that_boots_takes_over_only_when_the_device_reports_its_peer_as_off(powered):
    lab, switch = powered
    leader, standby = wait_settled(lab.cluster)
    calls = switch.calls()
    switch.power_off(standby)
    lab.cluster.cut(leader)
    switch.power_on(standby)
    wait_for(lab, standby, f"the fence device reports {leader} as on")
    assert lab.cluster.holding() == {leader}
    switch.power_off(leader)
    assert lab.cluster.wait_coordinator(leader, 60) == standby
    assert switch.calls() == calls
    switch.power_on(leader)


def test_a_firewall_between_the_nodes_gets_nobody_fenced(powered):
    lab, switch = powered
    leader, standby = wait_settled(lab.cluster)
    calls, epoch = switch.calls(), lab.status(leader)["epoch"]
    lab.cluster.lab.add_firewall(leader, standby)
    wait_for(lab, standby, "the VIP still answers")
    lab.cluster.lab.remove_firewall(leader)
    assert wait_settled(lab.cluster) == (leader, standby)
    assert (switch.calls(), lab.status(leader)["epoch"]) == (calls, epoch)


def test_readiness_reports_a_device_that_does_not_answer(powered):
    lab, switch = powered
    _, standby = wait_settled(lab.cluster)
    switch.set_broken(is_broken=True)
    lab.wait(lambda: lab.status(standby)["failover"]["state"] == "not_ready")
    assert "the switch does not answer" in str(lab.status(standby)["failover"])
    switch.set_broken(is_broken=False)
    wait_settled(lab.cluster)
