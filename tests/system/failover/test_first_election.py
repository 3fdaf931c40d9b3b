"""Which node leads when a cluster starts."""

from harness.cluster import run_cluster

CHECK = """[check.web]
command = ["/usr/bin/test", "-e", "{home}/works"]
every = "1s"
start_delay = "60s"
"""


def test_the_best_checked_node_leads_although_it_starts_last():
    nodes = {"alpha": "priority = 3", "gamma": "priority = 2"}
    with run_cluster(3, start=False, nodes=nodes, tables=CHECK) as cluster:
        for name in ("beta", "gamma"):
            (cluster.home(name) / "works").touch()
        cluster.start("alpha")
        cluster.start("beta")
        cluster.wait("the check of beta", lambda: "check_up" in cluster.log("beta"), 30)
        cluster.start("gamma")
        assert cluster.wait_coordinator(seconds=40) == "gamma"
