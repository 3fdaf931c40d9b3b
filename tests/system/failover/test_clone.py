"""A clone of a node takes its place for a moment, and is switched off."""

import shutil

from harness.cluster import run_cluster
from tests.system.operator_actions import configure, members_only
from watchdog.cli.demo.lab import INTERFACE, run


def test_the_original_reports_the_clone_and_rejoins_by_itself() -> None:
    with run_cluster(4, start=False) as cluster:
        *members, clone = cluster.names
        layout = members_only(cluster.cluster.layout, tuple(members))
        for name in cluster.names:
            configure(cluster, name, layout)
        cluster.cluster.names = tuple(members)
        cluster.cluster.start_all()
        leader = cluster.wait_healthy()
        original = next(name for name in members if name != leader)
        pid = cluster.node_pid(original)

        def forget_neighbours() -> None:
            for name in members:
                run(cluster.lab.command(name, ["ip", "neigh", "flush", "all"]))

        def has_alarm(name: str) -> bool:
            return "DUPLICATE_NODE" in [alarm["name"] for alarm in cluster.status(name)["alarms"]]

        (cluster.home(clone) / "data").mkdir()
        shutil.copy(cluster.home(original) / "data" / "state", cluster.home(clone) / "data")
        cluster.cut(original)
        address = f"{cluster.address(original)}/24"
        run(cluster.lab.command(clone, ["ip", "address", "add", address, "dev", INTERFACE]))
        forget_neighbours()
        cluster.start(clone, "--node", original)
        cluster.wait("the clone follows", lambda: f"coordinator={leader}" in cluster.log(clone), 20)
        cluster.stop(clone)
        cluster.cut(clone)
        cluster.heal(original)
        forget_neighbours()

        cluster.wait("the original says why", lambda: has_alarm(original), 15)
        assert cluster.wait_healthy(40) == leader
        assert cluster.node_pid(original) != pid
        assert "event=superseded" in cluster.log(original)
        assert "another instance of" in cluster.log(leader)
