"""The replies to `quorumdog service` commands."""

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import running
from watchdog.resources.services.rules.commands import unconfirmed
from watchdog.resources.services.rules.payload import RunnerPeer


def test_an_impossible_command_is_refused_with_a_remedy() -> None:
    """An unknown name, a stopped service, and a node that is alone."""
    cluster = running()
    assert cluster.order("a", "stop", "ap")[1].endswith("the services are: data, app")
    cluster.order("a", "stop", "data")
    assert "stopped by an operator" in cluster.order("a", "restart", "app")[1]
    cluster.away = {"b", "c"}
    cluster.settle()
    assert "no quorum" in cluster.order("a", "start", "data")[1]


@pytest.mark.parametrize("old", ["", "a", "b", "abc"])
def test_the_reply_waits_for_the_reachable_nodes_of_either_version(old) -> None:
    cluster = running()
    for name in old:
        del cluster.stores[name]
    cluster.settle()
    cluster.order("a", "reset", "")
    assert unconfirmed(cluster.nodes["a"]) == ["b", "c"]
    cluster.settle()
    assert unconfirmed(cluster.nodes["a"]) == []


def test_the_reply_warns_of_a_node_that_could_be_elected_without_the_command() -> None:
    """That can happen if the rest of its quorum is a witness of version 0.2.0."""
    cluster = running()
    cluster.away = {"b"}
    cluster.settle()
    assert "warning" not in cluster.order("a", "stop", "app")[1]
    witness = RunnerPeer("c", None, is_witness=True)
    election = cluster.nodes["a"].election._replace(
        peers=(witness,), servers={"a": "::1", "b": "::2"}
    )
    cluster.nodes["a"].observe(election, cluster.now)
    assert "has not reached b, and a witness" in cluster.order("a", "stop", "app")[1]


def test_the_reply_waits_for_a_witness_and_has_no_warning():
    cluster = running()
    planner = cluster.nodes["a"]
    witness = RunnerPeer("c", None, is_witness=True, has_store=True)
    planner.observe(planner.election._replace(peers=(witness,)), cluster.now)
    assert "warning" not in cluster.order("a", "stop", "app")[1]
    planner.observe(planner.election._replace(commands=planner.commands.latest), cluster.now)
    assert unconfirmed(planner) == ["c"]
    planner.observe(
        planner.election._replace(peers=(witness._replace(is_synced=True),)), cluster.now
    )
    assert unconfirmed(planner) == []
