"""`check set --all` on real nodes."""

from harness.cluster import run_cluster
from tests.system.observers import scenario
from tests.system.operations.test_reload import checks, reload, wait_checks
from tests.system.operator_actions import quorumdog


def test_a_check_changes_on_all_nodes_until_a_reload_or_a_reset() -> None:
    """A node that hangs is named, and the others are changed all the same."""
    with run_cluster(3, tables='[check.flag]\nfile = "/etc/passwd"\n') as cluster:
        with scenario(cluster) as run:
            leader, (asker, third) = run.leader, run.others

            def changed() -> set[str]:
                return {name for name in cluster.names if checks(cluster, name)["flag"]["changed"]}

            for name in cluster.names:
                wait_checks(run, name, flag="up")
            done = quorumdog(cluster, asker, "check", "set", "flag", "fails=7", "for=1h", "--all")
            assert done.returncode == 0, done.stdout + done.stderr
            assert f"{leader}: flag: fails=7 for " in done.stdout
            run.wait("three changed checks", lambda: changed() == set(cluster.names))
            assert "ends the override of the check flag (fails=7)" in reload(cluster, leader)
            run.wait("its end on one node", lambda: changed() == {asker, third})
            assert quorumdog(cluster, leader, "check", "reset", "flag", "--all").returncode == 0
            run.wait("its end on all nodes", lambda: not changed())
            assert run.changes() == []
        cluster.freeze(third)
        done = quorumdog(cluster, asker, "check", "set", "flag", "fails=8", "--all")
        cluster.thaw(third)
        assert done.returncode == 1
        assert f"not confirmed by: {third}\n" in done.stderr
        assert f"{leader}: flag: fails=8 until" in done.stdout
