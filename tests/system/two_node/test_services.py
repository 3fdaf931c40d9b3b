"""A service on shared storage and a promotable one, on two nodes without a witness."""

import time

import pytest

from harness.pair import wait_settled
from tests.system.operator_actions import quorumdog
from tests.system.services.managed import table
from tests.system.services.test_promotion import TABLE as DATABASE
from tests.system.two_node.powered import powered_pair
from watchdog.resources.services.rules.contact import OPERATOR_WAIT_MS, SLACK_MS

TABLES = table("app", "shared_storage = true", 'stop_timeout = "2s"') + DATABASE


@pytest.fixture(scope="module")
def powered():
    with powered_pair("fence", TABLES) as made:
        yield made


def wait_serving(lab, node):
    def is_serving():
        states = lab.row(node).get("state"), lab.row(node, "db").get("state")
        return states == ("running", "promoted")

    lab.wait(is_serving)


def wait_replicating(lab):
    """Wait until the standby could take over. Return the coordinator and the standby."""
    leader, standby = wait_settled(lab.cluster)
    wait_serving(lab, leader)
    replica = {("state", "running"), ("syncing", False)}
    lab.wait(lambda: lab.row(standby, "db").items() >= replica)
    lab.wait(lambda: all(node["eligible"] for node in lab.status(leader)["nodes"]))
    lab.forget()
    return leader, standby


def test_losing_the_standby_and_planned_moves_need_no_fencing(powered):
    lab, switch = powered
    leader, standby = wait_replicating(lab)
    calls = switch.calls()
    switch.power_off(standby)
    lab.wait(lambda: lab.status(leader)["quorum"]["have"] == 1)
    assert lab.events() == []
    lab.kill(leader)
    lab.wait(lambda: f"{leader} app starts" in lab.events())
    switch.power_on(standby)
    assert wait_replicating(lab) == (leader, standby)

    lab.command(leader, "switchover", standby, "--wait")
    assert lab.events() == [f"{leader} app stops", f"{standby} app starts"]
    assert wait_replicating(lab) == (standby, leader)
    assert lab.cluster.stop(standby, 60) == 0
    wait_serving(lab, leader)
    assert switch.calls() == calls
    lab.cluster.start(standby)


def test_an_isolated_coordinator_is_fenced_once(powered):
    lab, switch = powered
    leader, standby = wait_replicating(lab)
    calls = switch.calls()
    lab.cluster.cut(leader)
    wait_serving(lab, standby)
    assert switch.calls() == [*calls, f"{standby} {leader}"]
    switch.power_on(leader)


def test_a_coordinator_that_cannot_stop_its_service_is_fenced(powered):
    lab, switch = powered
    leader, standby = wait_replicating(lab)
    lab.file(leader, "app.immortal").touch()
    quorumdog(lab.cluster, leader, "switchover", standby)
    wait_serving(lab, standby)
    assert switch.is_off(leader)
    lab.file(leader, "app.immortal").unlink()
    switch.power_on(leader)
    assert wait_replicating(lab) == (standby, leader)


def test_the_operator_takes_over_without_fencing_and_must_accept_stale_data():
    with powered_pair("manual", TABLES) as (lab, switch):
        leader, standby = wait_replicating(lab)
        began = time.monotonic()
        switch.power_off(leader)
        lab.wait(lambda: not lab.status(standby)["quorum"]["ok"])
        lab.command(standby, "form", "--without", leader, "--yes")
        if time.monotonic() - began > (SLACK_MS + OPERATOR_WAIT_MS) / 1000:
            # On a busy machine the command comes so late that the data may count as outdated.
            quorumdog(lab.cluster, standby, "service", "promote", "db")
        wait_serving(lab, standby)

        switch.power_off(standby)
        switch.power_on(leader)
        lab.wait(lambda: lab.status(leader).get("state") == "WAITING_FOR_QUORUM")
        lab.command(leader, "form", "--without", standby, "--yes")
        lab.wait(lambda: f"for {standby}, which may have newer" in lab.view(leader)["waiting"])
        assert "up to" not in lab.view(leader)["waiting"]
        assert lab.cluster.holding() == set()
        lab.order(leader, "promote", "db")
        wait_serving(lab, leader)
        assert switch.calls() == []
