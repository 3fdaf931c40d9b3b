"""Two of three nodes are lost permanently: recovery with one node, and the return of the others."""

from harness.cluster import run_cluster
from tests.system.observers import scenario
from tests.system.operator_actions import is_alone, quorumdog


def test_one_survivor_continues_alone_and_later_all_three_vote_again() -> None:
    """Never two holders, even if both lost nodes return together with the old list."""
    with run_cluster(3) as cluster, scenario(cluster) as run:
        survivor, *lost = cluster.names
        for name in lost:
            assert cluster.stop(name) == 0
        run.wait("it is alone", lambda: is_alone(cluster.status(survivor)))
        words = ("form", "--yes", "--without")
        refused = quorumdog(cluster, survivor, *words, lost[0])
        assert refused.returncode == 1
        assert f"{lost[1]} cannot be reached either" in refused.stderr
        assert quorumdog(cluster, survivor, *words, ",".join(lost)).returncode == 0
        run.wait("it serves alone", lambda: cluster.holding() == {survivor}, 20)
        for name in lost:
            cluster.start(name)
        run.wait(
            "they follow, without a vote",
            lambda: all(
                (body := cluster.cluster.status(name)) is not None
                and body["state"] == "STANDBY"
                and body["quorum"]["need"] == 1
                for name in lost
            ),
        )
        assert cluster.status(survivor)["coordinator"] == survivor
        for name in cluster.names:
            assert quorumdog(cluster, name, "accept", "--node", name).returncode == 0
        for name in cluster.names:
            assert cluster.stop(name) == 0
        for name in cluster.names:
            cluster.start(name)
        cluster.wait_healthy()
        assert cluster.status(survivor)["quorum"] == {"have": 3, "need": 2, "ok": True}
