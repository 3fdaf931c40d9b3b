"""Two coordinators, caused by a planted bug, find each other: the earlier one steps down.

This detection is not what excludes a second coordinator (docs/internals/election.md, 5). Here their
common voter has a bug, so both really hold the VIP until the network between them is healed.
"""

import json
import subprocess
import sys
from contextlib import ExitStack
from typing import Any

import pytest

from harness.cluster import SystemCluster, run_cluster
from tests.system.failover import planted
from tests.system.network.test_loss import UDP, weather
from tests.system.observers import scenario
from watchdog.cli.demo.scenario import RunningNode

LEADERS = ("alpha", "beta")
LIAR = "gamma"


def start_with_the_bug(cluster: SystemCluster, name: str) -> None:
    """Start the product with this bug in the voter."""
    run = ["run", "--config", str(cluster.cluster.config(name)), "--node", name]
    command = cluster.lab.command(name, [sys.executable, "-I", planted.THIS, *run])
    cluster.cluster.running[name] = RunningNode(command, cluster.cluster.log(name), {})


def _are_both_on(cluster: SystemCluster) -> bool:
    said = [cluster.status(name) for name in LEADERS]
    return all(body["state"] == "COORDINATOR" and body["escalated"] for body in said)


def _are_terms_steady(cluster: SystemCluster) -> bool:
    """The voter still has its bug, so it could elect the other node once more."""
    before = [cluster.status(name)["term"] for name in LEADERS]
    cluster.pause(1)
    return before == [cluster.status(name)["term"] for name in LEADERS]


def _status_json(cluster: SystemCluster, name: str) -> dict[str, Any]:
    words = ["status", "--json", "--config", str(cluster.cluster.config(name))]
    done = subprocess.run(
        cluster.cluster.command(name, *words), capture_output=True, text=True, check=False
    )
    assert done.returncode == 1, "degraded: somebody should look at it"
    found: dict[str, Any] = json.loads(done.stdout)
    return found


@pytest.mark.promise
@pytest.mark.needs("named_namespaces", "raw_sockets", "nftables")
@pytest.mark.parametrize("has_udp", [True, False], ids=["udp and tcp", "tcp alone"])
def test_two_coordinators_that_meet_raise_an_alarm_and_the_later_one_stays(has_udp: bool) -> None:
    """The alarm is in the log and in the status of every node. No operator is needed."""
    with ExitStack() as stack:
        cluster = stack.enter_context(run_cluster(3, nodes={LIAR: 'role = "witness"'}))
        cluster.wait_healthy()
        if not has_udp:
            stack.enter_context(weather({"all": cluster}, "firewall", UDP))
        assert cluster.stop(LIAR) == 0
        start_with_the_bug(cluster, LIAR)
        with scenario(cluster, most=None) as trial:
            cluster.block(*LEADERS)
            cluster.block(*reversed(LEADERS))
            trial.wait("two coordinators at once", lambda: _are_both_on(cluster))
            trial.wait("the bug causes two holders", lambda: trial.holding() == set(LEADERS))
            earlier, later = sorted(LEADERS, key=lambda name: cluster.status(name)["term"])
            cluster.unblock(*LEADERS)
            cluster.unblock(*reversed(LEADERS))
            trial.wait(
                "both alarm",
                lambda: all("name=SPLIT_BRAIN" in trial.log(name) for name in LEADERS),
            )
            trial.wait("the earlier one goes off", lambda: "why=split_brain" in trial.log(earlier))
            trial.wait("the end of the elections", lambda: _are_terms_steady(cluster))
            following = cluster.wait_coordinator()
            assert following == later
            assert "why=split_brain" not in trial.log(later)
            trial.wait("one holder", lambda: trial.holding() == {following})
            trial.wait("the witness has heard", lambda: "SPLIT_BRAIN" in trial.log(LIAR))
            for name in cluster.names:
                assert "SPLIT_BRAIN" in " ".join(_status_json(cluster, name)["warnings"])
            trial.stays_calm(following)
