"""A gateway that only one node cannot reach moves the VIP; one that no node can reach does not.

The client's machine is the gateway. Its answers are dropped in the namespace of a node, so the
nodes stay connected all the time.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Final

import pytest

from harness.cluster import SystemCluster, run_cluster
from harness.fleet import PATIENCE_S
from tests.system.fleet import comes_back, moved_once, nothing_moves, row
from tests.system.observers import Scenario, scenario
from watchdog.cli.demo.lab import CLIENT_ADDRESS, run

TABLES: Final = f"""
[check.gateway]
ping = ["{CLIENT_ADDRESS}"]
"""
DEAF: Final = """
table inet deaf {
    chain input {
        type filter hook input priority 0; policy accept;
        icmp type echo-reply drop
    }
}
"""
ALARM: Final = "TARGETS_SILENT"


@pytest.fixture(scope="module")
def cluster() -> Iterator[SystemCluster]:
    """Three nodes that ping the client's machine."""
    with run_cluster(3, tables=TABLES) as made:
        yield made
        made.expect_one_holder()


@contextmanager
def deaf(cluster: SystemCluster, name: str) -> Iterator[None]:
    """Drop all answers to pings at this node."""
    nft = ["ip", "netns", "exec", cluster.lab.places[name].namespace, "nft"]
    run([*nft, "-f", "-"], DEAF)
    try:
        yield
    finally:
        run([*nft, "delete", "table", "inet", "deaf"])


def test_a_coordinator_steps_down_if_only_it_cannot_reach_the_gateway(
    cluster: SystemCluster,
) -> None:
    """It gives the lead to a node with a working gateway, and still votes."""
    with scenario(cluster) as trial:
        with deaf(cluster, trial.leader):
            following = cluster.wait_coordinator(other_than=trial.leader)
            reason = cluster.status(following)["last_move"]["reason"]
            assert reason.startswith("unhealthy: gateway: ")
            assert row(cluster, following, trial.leader)["reachable"]
            assert cluster.status(trial.leader)["unfit"].startswith("gateway: ")
        comes_back(trial, trial.leader, following)
        moved_once(trial, trial.leader, following)


def test_a_gateway_that_no_node_can_reach_is_an_alarm_and_moves_nothing(
    cluster: SystemCluster,
) -> None:
    """Here the coordinator loses it first and gets it back last. This is no reason to move."""
    with scenario(cluster) as trial:
        with ExitStack() as all_deaf:
            for name in (trial.leader, *trial.others):
                all_deaf.enter_context(deaf(cluster, name))
            for name in cluster.names:
                trial.wait(f"{name} is vetoed", partial(_is_vetoed, trial, name), PATIENCE_S)
            trial.wait("the alarm", lambda: _alarms(trial, trial.leader) == [ALARM])
            nothing_moves(trial)
        assert cluster.wait_healthy() == trial.leader
        trial.wait("no veto", lambda: not any(_is_vetoed(trial, name) for name in cluster.names))
        trial.wait("no alarm", lambda: not any(_alarms(trial, name) for name in cluster.names))
        nothing_moves(trial)


def _is_vetoed(trial: Scenario, name: str) -> bool:
    return bool(row(trial.cluster, name, name)["vetoed"])


def _alarms(trial: Scenario, name: str) -> list[str]:
    return [alarm["name"] for alarm in trial.cluster.status(name)["alarms"]]
