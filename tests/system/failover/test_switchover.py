"""Switchovers, and clusters of two nodes with a witness or a tie-breaker."""

from collections.abc import Iterator

import pytest

from harness.cluster import SystemCluster, run_cluster
from harness.deadlines import expect_in_time
from tests.system.observers import MS, scenario, timing
from tests.system.operator_actions import quorumdog, switch_over
from watchdog.cli.demo.observer import now_ns

WITNESS = "gamma"


@pytest.fixture(scope="module")
def witnessed() -> Iterator[SystemCluster]:
    """Two nodes and a witness: the smallest cluster that survives a failure."""
    with run_cluster(3, nodes={WITNESS: 'role = "witness"'}) as cluster:
        yield cluster


def _refused(cluster: SystemCluster, at: str, target: str) -> str:
    done = quorumdog(cluster, at, "switchover", "--to", target)
    assert (done.returncode, done.stdout) == (1, "")
    return done.stderr


def test_refusals_have_a_reason_and_change_nothing(witnessed: SystemCluster) -> None:
    """The answer is the same on the coordinator and on other nodes."""
    with scenario(witnessed) as run:
        other = next(name for name in run.others if name != WITNESS)
        for at in (run.leader, other, WITNESS):
            assert "is a witness" in _refused(witnessed, at, WITNESS)
            assert f"{run.leader} is the coordinator already" in _refused(witnessed, at, run.leader)
            assert "no node is called nobody" in _refused(witnessed, at, "nobody")
        done = quorumdog(witnessed, other, "switchover", "--dry-run")
        assert done.returncode == 0, done.stderr
        assert done.stdout == f"{other} would take over from {run.leader}\n"
        assert run.changes() == []


@pytest.mark.promise
@pytest.mark.needs("named_namespaces", "raw_sockets")
def test_a_switchover_can_be_requested_on_any_node_and_awaited(witnessed: SystemCluster) -> None:
    """With and without a target. The command ends when the new coordinator is known."""
    with scenario(witnessed) as run:
        other = next(name for name in run.others if name != WITNESS)
        switch_over(witnessed, WITNESS, "--reason", "maintenance", "--wait", to=other)
        assert witnessed.wait_healthy() == other
        run.wait(
            "every node sees the move",
            lambda: all(witnessed.status(n)["last_move"]["to"] == other for n in witnessed.names),
        )
        assert witnessed.status(run.leader)["last_move"]["reason"] == "maintenance"
        switch_over(witnessed, run.leader, "--wait")
        assert witnessed.wait_healthy() == run.leader


def test_a_witness_never_leads_but_makes_a_quorum_with_one_node(
    witnessed: SystemCluster,
) -> None:
    """One of the two nodes is stopped, then the other one dies. Only this one can lead again."""
    with scenario(witnessed) as run:
        other = next(name for name in run.others if name != WITNESS)
        assert witnessed.stop(run.leader) == 0
        assert witnessed.wait_coordinator(other_than=run.leader) == other
        witnessed.kill(other)
        run.wait_gone(other, run.begin)
        assert witnessed.wait_coordinator() == other
        run.wait("the address event", lambda: run.holding() == {other})
        assert "COORDINATOR" not in run.states(WITNESS)
        witnessed.start(run.leader)
        assert witnessed.wait_healthy() == other


def test_in_a_partitioned_pair_the_tie_breaker_continues() -> None:
    """After a cut, the node that is not the tie-breaker steps down, whichever led before."""
    with run_cluster(2, cluster='tie_breaker = "alpha"') as cluster, scenario(cluster) as run:
        if run.leader == "alpha":
            switch_over(cluster, "alpha", "--wait")
        assert cluster.wait_healthy() == "beta"
        cluster.cut("beta")
        since = now_ns()
        assert cluster.wait_coordinator(other_than="beta") == "alpha"
        expect_in_time(run.wait_gone("beta", since).t - since <= timing(cluster).hard_ms * MS)
        run.wait("no quorum", lambda: cluster.status("beta")["state"] == "WAITING_FOR_QUORUM")
        cluster.heal("beta")
        assert cluster.wait_healthy() == "alpha"
        run.stays_calm("alpha")
