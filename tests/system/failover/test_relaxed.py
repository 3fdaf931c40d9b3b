"""The `relaxed` timing profile tolerates interruptions of 3 s and fails over in about 5 s."""

import os
import signal
from contextlib import suppress

from harness.cluster import own_pids, run_cluster
from harness.deadlines import expect_in_time
from tests.system.ipc_clients import unmoved
from tests.system.observers import MS, scenario
from watchdog.cli.demo.observer import now_ns

INTERRUPTION_S = 3.0
AFTERWARDS_S = 2.5
"""Long enough for the lease from before the interruption to expire."""
FAILOVER_MS = 5300


def signal_all(cluster, names, number):
    for name in names:
        for pid in own_pids(cluster.cluster.running[name]):
            with suppress(ProcessLookupError):
                os.kill(pid, number)


def interruptions(cluster, leader):
    """Yield a function that begins and one that ends each kind of interruption."""
    for names in ([leader], set(cluster.names) - {leader}):
        yield (
            lambda names=names: signal_all(cluster, names, signal.SIGSTOP),
            lambda names=names: signal_all(cluster, names, signal.SIGCONT),
        )
    yield lambda: cluster.cut(leader), lambda: cluster.heal(leader)
    yield (
        lambda: cluster.lab.set_carrier(leader, up=False),
        lambda: cluster.lab.set_carrier(leader, up=True),
    )


def test_relaxed_timing_tolerates_a_3_s_interruption_and_fails_over_in_5_s():
    with run_cluster(3, timing="relaxed") as cluster:
        cluster.wait_healthy()
        with unmoved(cluster) as leader:
            for begin, end in interruptions(cluster, leader):
                begin()
                try:
                    cluster.pause(INTERRUPTION_S)
                finally:
                    end()
                cluster.pause(AFTERWARDS_S)
                assert cluster.wait_healthy() == leader
        with scenario(cluster) as run:
            since = now_ns()
            cluster.cut(leader)
            successor = cluster.wait_coordinator(other_than=leader)
            took_ms = (run.came(successor, since).t - since) / MS
            cluster.heal(leader)
        expect_in_time(took_ms < FAILOVER_MS, f"the failover took {took_ms:.0f} ms")
