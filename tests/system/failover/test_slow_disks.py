"""Real daemons whose every sync is slower than a gate ticket and a candidacy's timeout."""

from harness.cluster import run_cluster
from harness.deadlines import expect_in_time
from harness.slow_disk import slow_disk
from tests.system.operator_actions import quorumdog, wait_switchover_ready

SYNC_MS = 700


def test_slow_disks_delay_a_switchover_and_a_failover_but_prevent_neither() -> None:
    """The switchover names the node that an ordinary election would choose last."""
    with slow_disk() as disk, run_cluster(3, start=False) as cluster:
        disk.run(cluster.cluster.start_all)
        first = cluster.wait_healthy()
        target = [name for name in cluster.names if name != first][-1]
        wait_switchover_ready(cluster, first, target)
        disk.delay_ms = SYNC_MS

        cluster.mark("switchover")
        done = quorumdog(cluster, first, "switchover", target, "--wait")
        assert done.returncode == 0, done.stderr
        assert cluster.wait_coordinator(other_than=first) == target
        cluster.wait("the address event", lambda: cluster.holding() == {target}, 10)
        removed_ns = min(c.t for c in cluster.changes() if c.node == first and not c.is_up)
        added_ns = min(c.t for c in cluster.changes() if c.node == target and c.is_up)
        outage_ms = (added_ns - removed_ns) // 1_000_000
        expect_in_time(outage_ms < SYNC_MS, f"the outage of {outage_ms} ms includes a sync")

        cluster.cut(target)
        successor = cluster.wait_coordinator(other_than=target)
        assert "reason=not_escalated" not in cluster.log(successor)
        assert disk.delayed >= 6
        cluster.expect_one_holder()
        disk.delay_ms = 0
