"""Failures and planned moves in a pair in `manual` mode, on real processes."""

import os
import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from harness.cluster import SystemCluster
from harness.deadlines import until
from harness.pair import power_off, power_on, run_pair, wait_settled
from tests.system.operator_actions import restart
from tests.system.two_node.operating import (
    LIGHT,
    PATIENCE_S,
    run,
    unmoved,
    wait_for_operator,
    wait_leading,
    wait_status,
)


@contextmanager
def unmoved_after(cluster: SystemCluster, name: str, takeover: str) -> Iterator[None]:
    run(cluster, name, takeover)
    wait_leading(cluster, name)
    with unmoved(cluster):
        yield


@pytest.fixture(scope="module")
def pair() -> Iterator[SystemCluster]:
    with run_pair("manual", has_service=True, **LIGHT) as made:
        yield made
        made.expect_one_holder()


def test_the_standby_loses_power_and_reboots_without_an_outage(pair) -> None:
    leader, standby = wait_settled(pair)
    said = run(pair, standby, "status --verbose")
    assert f"two-node mode: manual; {leader} has the deciding vote" in said
    assert f"failover: manual: {standby} takes over by itself, unless {leader} fails" in said
    with unmoved(pair):
        power_off(pair, standby)
        wait_status(pair, leader, "alone", lambda body: body["quorum"]["have"] == 1)
        said = run(pair, leader, "status --verbose", 1)
        assert "quorum: 1 present, 1 needed" in said
        assert f"failover: NOT READY: {standby} is not reachable" in said
        run(pair, leader, "wait --quorum yes --timeout 1")  # by pgpool-II's QuorumStatus
        power_on(pair, standby)
        wait_settled(pair)
        restart(pair, standby)
        assert wait_settled(pair) == (leader, standby)


def test_a_switchover_a_drain_and_a_failed_check_move_the_vote(pair) -> None:
    first, second = wait_settled(pair)
    run(pair, first, "switchover --wait")
    wait_leading(pair, second)
    wait_settled(pair)
    assert "warning" not in run(pair, first, f"drain {second} --for 1h")
    wait_leading(pair, first)
    run(pair, first, f"drain {second} --off")
    wait_settled(pair)
    pair.services.kill(first)
    wait_leading(pair, second)
    pair.services.start(first)


def test_a_clean_stop_hands_the_vote_over_before_the_daemon_exits(pair) -> None:
    leader, standby = wait_settled(pair)
    logged = len(pair.log(standby))
    assert pair.stop(leader) == 0
    wait_leading(pair, standby)
    pattern = re.compile(r'event=deciding_vote .* why="(.*?)"')
    sources = until("the log", lambda: pattern.findall(pair.log(standby)[logged:]), PATIENCE_S)
    assert sources == ["its peer handed over"]
    pair.start(leader)


@pytest.mark.parametrize("what", ["node", "guardian"])
def test_a_killed_daemon_passes_the_vote_on(pair, what) -> None:
    leader, standby = wait_settled(pair)
    pair.kill(leader, what)
    wait_leading(pair, standby)
    if what == "guardian":
        pair.cluster.running[leader].wait(PATIENCE_S)
        pair.start(leader)


def test_the_operator_takes_over_and_a_booted_node_does_not_lead_alone(pair) -> None:
    leader, standby = wait_settled(pair)
    power_off(pair, leader)
    wait_for_operator(pair, standby)
    (command,) = re.findall(r"quorumdog (form .*)", run(pair, standby, "status", 2))
    assert f"run `quorumdog {command}`" in run(pair, standby, "why")
    assert f"{leader} keeps its vote" in run(pair, standby, command, 1)
    assert not pair.holding()
    with unmoved_after(pair, standby, f"{command} --yes"):
        pair.start(leader)  # still cut off
        wait_for_operator(pair, leader)
        pair.heal(leader)
        assert wait_settled(pair) == (standby, leader)
    assert "because the operator confirmed that its peer is off" in run(pair, leader, "why")


def test_a_frozen_coordinator_is_replaced_and_does_not_lead_when_it_thaws(pair) -> None:
    """Its kernel still accepts connections, and its gate blocks the VIP."""
    leader, standby = wait_settled(pair)
    pids = pair.guardian_pid(leader), pair.node_pid(leader)
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    wait_for_operator(pair, standby)
    pair.wait("the sentinel", lambda: not pair.holding(), PATIENCE_S)
    with unmoved_after(pair, standby, f"form --without {leader} --yes"):
        pair.cut(leader)
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
        wait_for_operator(pair, leader)
        pair.heal(leader)
        assert wait_settled(pair) == (standby, leader)
