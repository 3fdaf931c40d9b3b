"""The primary's daemon resumes with a lease that its clocks still show as valid."""

import os
import signal
import sys
import time

from harness.cluster import VIPS, diagnosed, open_cluster
from harness.databases import Databases
from harness.hosts import create_hosts
from tests.system.postgresql import paused_clocks
from tests.system.postgresql.test_split_brain import TABLE, WAIT_S, SplitCluster
from watchdog.cli.demo.scenario import RunningNode

NODES = {"alpha": "priority = 9", "beta": "priority = 8", "gamma": 'role = "witness"'}
NO_GATE = 'gate = "none"'
"""Unlike that of a paused machine, this kernel would let the gate's lease expire."""
STARTED = "select pg_postmaster_start_time() where not pg_is_in_recovery()"


def start_with_pausable_clocks(cluster, file):
    file.write_text("0")
    file.chmod(0o644)
    run = ["run", "--config", str(cluster.cluster.config("alpha")), "--node", "alpha"]
    program = [sys.executable, "-I", paused_clocks.THIS, str(file)]
    command = cluster.lab.command("alpha", [*program, *run])
    cluster.cluster.running["alpha"] = RunningNode(command, cluster.cluster.log("alpha"), {})


def pause_until_replaced(site, file):
    """Return when the successor's server was started."""
    cluster = site.cluster
    pids = [cluster.helper_pid("alpha", b"watchdog.resources.postgresql")]
    pids += [
        cluster.sentinel_pid("alpha"),
        cluster.guardian_pid("alpha"),
        cluster.node_pid("alpha"),
    ]
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    paused_ns = time.monotonic_ns()
    try:
        site.insert("beta", 2)
        cluster.wait("the VIPs on beta", lambda: cluster.status("beta")["escalated"], WAIT_S)
        return site.ask("beta", STARTED)
    finally:
        file.write_text(str(time.monotonic_ns() - paused_ns))
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


def test_the_new_primary_stays_up_and_the_old_one_follows_it():
    options = {"vips": VIPS, "nodes": NODES, "cluster": NO_GATE, "tables": TABLE}
    with create_hosts(tuple(NODES)) as hosts, open_cluster(hosts, **options) as cluster:
        databases, file = Databases(cluster, "", 1), cluster.home("alpha") / "paused"
        site = SplitCluster(cluster, databases)
        try:
            databases.create()
            databases.query(cluster.address("alpha"), "create table rows (n int primary key)")
            start_with_pausable_clocks(cluster, file)
            cluster.start("beta")
            cluster.start("gamma")
            with diagnosed(cluster, lambda: None):
                assert cluster.wait_healthy(WAIT_S) == "alpha"
                cluster.wait("a complete standby", lambda: not site.problems("beta"), WAIT_S)
                site.insert("alpha", 1)
                site.wait_for_rows("beta", "1")
                started = pause_until_replaced(site, file)
                earlier = len(cluster.log("beta"))
                site.wait_for_rows("alpha", "1 2")
                assert "reason_code=split_brain" in cluster.log("alpha")
                assert started
                assert site.ask("beta", STARTED) == started
                assert "event=resigns" not in cluster.log("beta")[earlier:]
                assert [name for name in NODES if cluster.status(name)["escalated"]] == ["beta"]
        finally:
            cluster.stop_all()
            databases.fleet.end()
