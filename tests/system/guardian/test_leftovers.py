"""A guardian that exits by itself leaves no cgroups."""

import fcntl

from harness import leftovers
from harness.cluster import run_cluster

TABLES = """[hooks]
escalation = "/bin/true"
state_change = ["/bin/sh", "-c", "touch {home}/notified; sleep 600 & sleep 600"]
[check.always]
command = ["/bin/true"]
"""


def test_neither_a_stop_during_a_hook_nor_a_refused_start_leaves_cgroups() -> None:
    with run_cluster(1, vips=(), cgroups=True, tables=TABLES) as cluster:
        home = cluster.home("alpha")
        cluster.wait("the state_change hook", (home / "notified").exists, 60)
        tags = leftovers.tags_below(home)
        assert len(leftovers.cgroups_of(tags)) >= 3
        assert cluster.stop("alpha", 30) == 0
        assert leftovers.cgroups_of(tags) == []

        with (home / "data/node.lock").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            assert cluster.start("alpha").wait(60) == 1
        assert "still runs and holds" in cluster.log("alpha")
        assert leftovers.cgroups_of(tags) == []
