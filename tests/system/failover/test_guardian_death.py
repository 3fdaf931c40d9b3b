"""A guardian that is killed or stopped, alone or with its node process: only the sentinel acts.

docs/internals/election.md, 6. These nodes have `gate = "none"`, so that the gate cannot hide an
error. No VIP may be left after `hard`, also if the others take it over without asking the network.
Only if the sentinel is stopped too, two nodes hold a VIP for a while, until the lifetime of the
address ends.
"""

import signal
from collections.abc import Iterator
from typing import Final

import pytest

from harness.cluster import SystemCluster, run_cluster
from harness.deadlines import expect_in_time
from tests.system.guardian.bench import is_alive
from tests.system.observers import MS, SECOND, Scenario, scenario, timing
from watchdog.cli.demo.observer import now_ns

ALONE: Final = 'gate = "none"\n'
BEYOND_HARD_NS: Final = 2 * SECOND
"""How long the address can exist after `hard`, by its own lifetime."""
KERNEL_NS: Final = SECOND
"""The kernel checks lifetimes about once a second."""
EXIT_AGAIN: Final = 1


@pytest.fixture(scope="module")
def three() -> Iterator[SystemCluster]:
    """Three nodes without a gate, which every scenario leaves healthy."""
    with run_cluster(3, cluster=ALONE) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def takers() -> Iterator[SystemCluster]:
    """Nodes that take a VIP over although another machine still answers for it."""
    with run_cluster(3, cluster=ALONE + 'on_conflict = "takeover"') as cluster:
        yield cluster


@pytest.fixture(params=["wait", "takeover"])
def cluster(request: pytest.FixtureRequest) -> SystemCluster:
    """Each of the two clusters."""
    name = {"wait": "three", "takeover": "takers"}[request.param]
    found: SystemCluster = request.getfixturevalue(name)
    return found


def _hard_ns(run: Scenario) -> int:
    return timing(run.cluster).hard_ms * MS


def _sentinel_acted(run: Scenario) -> bool:
    return "event=sentinel_acted" in run.log(run.leader)


@pytest.mark.promise
@pytest.mark.needs("named_namespaces", "raw_sockets")
def test_a_killed_guardian_leaves_no_vip_and_the_exit_release_triggers_an_election(
    cluster: SystemCluster,
) -> None:
    """The exit release is sent, so the others do not wait for their promises to expire."""
    with scenario(cluster) as run:
        node, sentinel = cluster.node_pid(run.leader), cluster.sentinel_pid(run.leader)
        cluster.kill(run.leader, "guardian")
        killed = now_ns()
        assert cluster.cluster.running[run.leader].wait(10) == -signal.SIGKILL
        expect_in_time(run.wait_gone(run.leader, run.begin).t - killed < _hard_ns(run))
        following = cluster.wait_coordinator(other_than=run.leader)
        expect_in_time(run.came(following, run.begin).t - killed < _hard_ns(run))
        run.wait("the sentinel ended", lambda: not is_alive(sentinel))
        assert _sentinel_acted(run)
        assert not is_alive(node)
        cluster.start(run.leader)
        assert cluster.wait_healthy() == following
        run.stays_calm(following)


@pytest.mark.parametrize("what", ["guardian", "both"])
def test_a_stopped_guardian_leaves_no_vip_after_the_hard_deadline(
    cluster: SystemCluster, what: str
) -> None:
    """With its node process or without. It does no harm when it runs again."""
    with scenario(cluster) as run:
        cluster.freeze(run.leader, what)
        stopped = now_ns()
        try:
            expect_in_time(run.wait_gone(run.leader, run.begin).t - stopped < _hard_ns(run))
            run.wait("the sentinel's alarm", lambda: _sentinel_acted(run))
            following = cluster.wait_coordinator(other_than=run.leader)
        finally:
            cluster.thaw(run.leader, what)
        run.wait("off", lambda: "event=off " in run.log(run.leader))
        assert cluster.wait_healthy() == following
        run.stays_calm(following)


def test_without_its_sentinel_a_guardian_de_escalates_and_is_restarted(
    cluster: SystemCluster,
) -> None:
    """A guardian without a sentinel shuts down cleanly, and the other nodes get a RELEASE."""
    with scenario(cluster) as run:
        cluster.kill(run.leader, "sentinel")
        killed = now_ns()
        expect_in_time(run.wait_gone(run.leader, run.begin).t - killed < _hard_ns(run))
        assert cluster.cluster.running[run.leader].wait(10) == EXIT_AGAIN
        assert "event=sentinel_lost" in run.log(run.leader)
        following = cluster.wait_coordinator(other_than=run.leader)
        cluster.start(run.leader)
        assert cluster.wait_healthy() == following
        run.stays_calm(following)


def test_a_standby_whose_guardian_dies_moves_nothing(three: SystemCluster) -> None:
    """Its sentinel finds nothing to remove, and exits."""
    with scenario(three) as run:
        standby = run.others[0]
        sentinel = three.sentinel_pid(standby)
        three.kill(standby, "guardian")
        assert three.cluster.running[standby].wait(10) == -signal.SIGKILL
        run.wait("the sentinel ended", lambda: not is_alive(sentinel))
        run.stays_calm(run.leader)
        three.start(standby)
        assert three.wait_healthy() == run.leader


def test_a_restarted_guardian_waits_for_the_sentinel(three: SystemCluster) -> None:
    """The service manager is fast. The next guardian waits for a sentinel that is still working."""
    with scenario(three) as run:
        three.kill(run.leader, "guardian")
        assert three.cluster.running[run.leader].wait(10) is not None
        three.start(run.leader)
        run.wait_gone(run.leader, run.begin)
        run.wait("started", lambda: "event=node_started" in run.log(run.leader))
        assert "event=orphan_killed" not in run.log(run.leader)
        following = three.wait_healthy()
        run.stays_calm(following)


def test_freezing_all_daemon_processes_without_a_gate_leaves_two_holders_for_a_while() -> None:
    """Only the kernel can close this gap: with a gate, or later by the lifetime of the address."""
    takeover = ALONE + 'on_conflict = "takeover"'
    with run_cluster(3, cluster=takeover) as cluster, scenario(cluster, most=2) as run:
        cluster.freeze(run.leader, "all")
        stopped = now_ns()
        try:
            cluster.wait_coordinator(other_than=run.leader)
            lasted = run.wait_gone(run.leader, run.begin).t - stopped
            expect_in_time(_hard_ns(run) < lasted < _hard_ns(run) + BEYOND_HARD_NS + KERNEL_NS)
            assert run.holders() == 2, "has something else removed it? Then say so in election.md"
        finally:
            cluster.thaw(run.leader, "all")
        woken = now_ns()
        run.wait("off", lambda: "event=off " in run.log(run.leader))
        run.stays_calm(cluster.wait_coordinator())
        assert run.holders(woken) == 1
