"""Death, stall and cut of the coordinator: there is never more than one holder.

Each test is a scenario on the same cluster of three, which is healthy before and after it. The
holders are counted by the kernels' own events, and by a machine that asks the network by ARP.
"""

import re
from collections.abc import Callable, Iterator
from typing import Final

import pytest

from harness.cluster import SystemCluster, run_cluster
from harness.deadlines import expect_in_time
from tests.system.observers import MS, SECOND, ExitReleaseListener, Scenario, scenario, timing
from watchdog.cli.demo.observer import now_ns

pytestmark = pytest.mark.root
FREEZE_S: Final = 10.0


@pytest.fixture(scope="module")
def three() -> Iterator[SystemCluster]:
    """Three nodes, which every scenario leaves healthy."""
    with run_cluster(3) as cluster:
        yield cluster


def _off_by_hard(told: Scenario, since: int) -> None:
    """Check that the old holder released the VIPs within `hard` of its last possible renewal."""
    gone = told.wait_gone(told.leader, since)
    expect_in_time(gone.t - since <= timing(told.cluster).hard_ms * MS)


def _wait_logged_standby(told: Scenario) -> None:
    """A background thread writes the log, so it may lag behind `status`."""
    told.wait("STANDBY in the log", lambda: told.states(told.leader)[-1:] == ["STANDBY"])


@pytest.mark.promise
def test_a_killed_node_process_sends_an_exit_release_and_the_next_node_takes_over(
    three: SystemCluster,
) -> None:
    """The VIP is removed before the exit release, and the others do not wait for the promise."""
    with scenario(three) as told, ExitReleaseListener(three, told.others[0]) as wills:
        killed = now_ns()
        pid = three.node_pid(told.leader)
        three.kill(told.leader)
        following = three.wait_coordinator(other_than=told.leader)
        assert three.wait_healthy() == following
        address = three.lab.places[told.leader].address
        sent = [payload for sender, payload in wills.heard() if sender == address]
        assert len(sent) == 3, "the will is sent three times"
        assert len(set(sent)) == 1
        changed = told.changes()
        ups = [n for n, change in enumerate(changed) if change.is_up]
        downs = [n for n, change in enumerate(changed) if not change.is_up]
        assert max(downs) < min(ups), "on before the other was off"
        expect_in_time(told.came(following, killed).t - killed < timing(three).promise_ms * MS)
        assert three.node_pid(told.leader) != pid
        _wait_logged_standby(told)


def test_a_frozen_node_process_releases_by_the_hard_deadline_and_rejoins_quietly(
    three: SystemCluster,
) -> None:
    """SIGSTOP for ten seconds: the guardian does not wait for its node process."""
    with scenario(three) as told:
        frozen = now_ns()
        three.freeze(told.leader)
        following = three.wait_coordinator(other_than=told.leader)
        _off_by_hard(told, frozen)
        left_s = FREEZE_S - (now_ns() - frozen) / SECOND
        three.pause(max(0.0, left_s))
        three.thaw(told.leader)
        assert three.wait_healthy() == following
        told.stays_calm(following)


def _cut_off(told: Scenario) -> Callable[[], None]:
    told.cluster.cut(told.leader)
    return lambda: told.cluster.heal(told.leader)


def _cannot_be_heard(told: Scenario) -> Callable[[], None]:
    for other in told.others:
        told.cluster.block(told.leader, other)

    def heal() -> None:
        for other in told.others:
            told.cluster.unblock(told.leader, other)

    return heal


def _cannot_hear(told: Scenario) -> Callable[[], None]:
    for other in told.others:
        told.cluster.block(other, told.leader)

    def heal() -> None:
        for other in told.others:
            told.cluster.unblock(other, told.leader)

    return heal


@pytest.mark.promise
@pytest.mark.parametrize("cut", [_cut_off, _cannot_be_heard, _cannot_hear])
def test_an_isolated_coordinator_releases_by_the_hard_deadline_and_rejoins_quietly(
    three: SystemCluster, cut: Callable[[Scenario], Callable[[], None]]
) -> None:
    """In both directions, and in each one alone: only answered rounds count."""
    with scenario(three) as told:
        heal = cut(told)
        since = now_ns()
        try:
            following = three.wait_coordinator(other_than=told.leader)
            _off_by_hard(told, since)
        finally:
            heal()
        assert three.wait_healthy() == following
        told.stays_calm(following)


@pytest.mark.promise
def test_a_standby_that_is_cut_off_and_comes_back_changes_nothing(three: SystemCluster) -> None:
    """It cannot win an election alone, and the term of a refused request is not adopted."""
    with scenario(three) as told:
        three.cut(told.others[0])
        three.pause(3)
        three.heal(told.others[0])
        assert three.wait_healthy() == told.leader
        assert told.changes() == []


def test_a_pulled_cable_is_in_nw_trouble_and_comes_back_by_loading(three: SystemCluster) -> None:
    """The node notices the lost carrier, reports it, and later begins in LOADING."""
    with scenario(three) as told:
        since = now_ns()
        three.mark(f"{told.leader}: cable pulled")
        three.lab.set_carrier(told.leader, up=False)
        try:
            following = three.wait_coordinator(other_than=told.leader)
            _off_by_hard(told, since)
            told.wait(
                "IN_NW_TROUBLE", lambda: three.status(told.leader)["state"] == "IN_NW_TROUBLE"
            )
            assert "no carrier" in three.status(told.leader)["uplink"]
        finally:
            three.lab.set_carrier(told.leader, up=True)
        assert three.wait_healthy() == following
        _wait_logged_standby(told)
        came = told.states(told.leader)
        trouble = came.index("IN_NW_TROUBLE")
        assert came[trouble + 1] == "LOADING"
        assert came[-1] == "STANDBY"
        told.stays_calm(following)


@pytest.mark.promise
def test_an_orderly_stop_hands_over_and_the_stopped_node_comes_back_as_standby(
    three: SystemCluster,
) -> None:
    """SIGTERM: the successor is named, and the exit code is 0."""
    with scenario(three) as told:
        three.mark(f"{told.leader}: orderly stop")
        assert three.stop(told.leader) == 0
        following = three.wait_coordinator(other_than=told.leader)
        assert following in told.others
        assert re.search(
            r"event=resigns .*reason=stop successor=" + following, told.log(told.leader)
        )
        three.start(told.leader)
        assert three.wait_healthy() == following
