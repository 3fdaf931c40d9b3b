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

FREEZE_S: Final = 10.0


@pytest.fixture(scope="module")
def three() -> Iterator[SystemCluster]:
    """Three nodes, which every scenario leaves healthy."""
    with run_cluster(3) as cluster:
        yield cluster


def _off_by_hard(run: Scenario, since: int) -> None:
    """Check that the old holder released the VIPs within `hard` of its last possible renewal."""
    gone = run.wait_gone(run.leader, since)
    expect_in_time(gone.t - since <= timing(run.cluster).hard_ms * MS)


def _wait_logged_standby(run: Scenario) -> None:
    """A background thread writes the log, so it may lag behind `status`."""
    run.wait("STANDBY in the log", lambda: run.states(run.leader)[-1:] == ["STANDBY"])


@pytest.mark.promise
@pytest.mark.needs("named_namespaces", "raw_sockets")
def test_a_killed_node_process_sends_an_exit_release_and_the_next_node_takes_over(
    three: SystemCluster,
) -> None:
    """The VIP is removed before the exit release, and the others do not wait for the promise."""
    with scenario(three) as run, ExitReleaseListener(three, run.others[0]) as wills:
        killed = now_ns()
        pid = three.node_pid(run.leader)
        three.kill(run.leader)
        following = three.wait_coordinator(other_than=run.leader)
        assert three.wait_healthy() == following
        address = three.lab.places[run.leader].address
        sent = [payload for sender, payload in wills.heard() if sender == address]
        assert len(sent) == 3, "the will is sent three times"
        assert len(set(sent)) == 1
        changed = run.changes()
        ups = [n for n, change in enumerate(changed) if change.is_up]
        downs = [n for n, change in enumerate(changed) if not change.is_up]
        assert max(downs) < min(ups), "on before the other was off"
        expect_in_time(run.came(following, killed).t - killed < timing(three).promise_ms * MS)
        assert three.node_pid(run.leader) != pid
        _wait_logged_standby(run)


def test_a_frozen_node_process_releases_by_the_hard_deadline_and_rejoins_quietly(
    three: SystemCluster,
) -> None:
    """SIGSTOP for ten seconds: the guardian does not wait for its node process."""
    with scenario(three) as run:
        frozen = now_ns()
        three.freeze(run.leader)
        following = three.wait_coordinator(other_than=run.leader)
        _off_by_hard(run, frozen)
        left_s = FREEZE_S - (now_ns() - frozen) / SECOND
        three.pause(max(0.0, left_s))
        three.thaw(run.leader)
        assert three.wait_healthy() == following
        run.stays_calm(following)


def _cut_off(run: Scenario) -> Callable[[], None]:
    run.cluster.cut(run.leader)
    return lambda: run.cluster.heal(run.leader)


def _cannot_be_heard(run: Scenario) -> Callable[[], None]:
    for other in run.others:
        run.cluster.block(run.leader, other)

    def heal() -> None:
        for other in run.others:
            run.cluster.unblock(run.leader, other)

    return heal


def _cannot_hear(run: Scenario) -> Callable[[], None]:
    for other in run.others:
        run.cluster.block(other, run.leader)

    def heal() -> None:
        for other in run.others:
            run.cluster.unblock(other, run.leader)

    return heal


@pytest.mark.promise
@pytest.mark.needs("named_namespaces", "raw_sockets", "nftables")
@pytest.mark.parametrize("cut", [_cut_off, _cannot_be_heard, _cannot_hear])
def test_an_isolated_coordinator_releases_by_the_hard_deadline_and_rejoins_quietly(
    three: SystemCluster, cut: Callable[[Scenario], Callable[[], None]]
) -> None:
    """In both directions, and in each one alone: only answered rounds count."""
    with scenario(three) as run:
        heal = cut(run)
        since = now_ns()
        try:
            following = three.wait_coordinator(other_than=run.leader)
            _off_by_hard(run, since)
        finally:
            heal()
        assert three.wait_healthy() == following
        run.stays_calm(following)


@pytest.mark.promise
@pytest.mark.needs("named_namespaces", "raw_sockets")
def test_a_standby_that_is_cut_off_and_comes_back_changes_nothing(three: SystemCluster) -> None:
    """It cannot win an election alone, and the term of a refused request is not adopted."""
    with scenario(three) as run:
        three.cut(run.others[0])
        three.pause(3)
        three.heal(run.others[0])
        assert three.wait_healthy() == run.leader
        assert run.changes() == []


def test_a_node_with_a_pulled_cable_enters_network_trouble_and_rejoins_through_loading(
    three: SystemCluster,
) -> None:
    """The node notices the lost carrier, reports it, and later begins in LOADING."""
    with scenario(three) as run:
        since = now_ns()
        three.mark(f"{run.leader}: cable pulled")
        three.lab.set_carrier(run.leader, up=False)
        try:
            following = three.wait_coordinator(other_than=run.leader)
            _off_by_hard(run, since)
            run.wait("IN_NW_TROUBLE", lambda: three.status(run.leader)["state"] == "IN_NW_TROUBLE")
            assert "no carrier" in three.status(run.leader)["uplink"]
        finally:
            three.lab.set_carrier(run.leader, up=True)
        assert three.wait_healthy() == following
        _wait_logged_standby(run)
        came = run.states(run.leader)
        trouble = came.index("IN_NW_TROUBLE")
        assert came[trouble + 1] == "LOADING"
        assert came[-1] == "STANDBY"
        run.stays_calm(following)


@pytest.mark.promise
@pytest.mark.needs("named_namespaces", "raw_sockets")
def test_an_orderly_stop_hands_over_and_the_stopped_node_comes_back_as_standby(
    three: SystemCluster,
) -> None:
    """SIGTERM: the successor is named, and the exit code is 0."""
    with scenario(three) as run:
        three.mark(f"{run.leader}: orderly stop")
        assert three.stop(run.leader) == 0
        following = three.wait_coordinator(other_than=run.leader)
        assert following in run.others
        assert re.search(r"event=resigns .*reason=stop successor=" + following, run.log(run.leader))
        three.start(run.leader)
        assert three.wait_healthy() == following
