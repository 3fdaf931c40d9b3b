"""Operator commands are replicated to every node, and persist."""

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import Cluster, running, service
from watchdog.resources.services.rules.planner import QUORUM_WAIT_MS


def test_a_stop_counts_on_a_node_that_was_away_and_after_restarts() -> None:
    """A later start cancels the stop, even if issued on a node whose clock is behind."""
    cluster = running()
    cluster.away = {"b"}
    cluster.order("c", "stop", "data")
    assert cluster.settle() == ["a stop app", "a stop data"]
    cluster.away = {"a"}
    cluster.restart("c")
    cluster.elect("b")
    assert cluster.settle() == []
    cluster.now = 0
    cluster.order("b", "start", "data")
    assert cluster.settle() == ["b start data", "b start app"]


def test_a_stop_that_a_witness_of_0_2_cannot_pass_on_counts_when_its_node_is_back() -> None:
    cluster = running()
    del cluster.stores["c"]
    cluster.witnesses = cluster.silent = {"c"}
    cluster.away = {"b"}
    cluster.settle()
    assert "warning" in cluster.order("a", "stop", "app")[1]
    cluster.election = cluster.election._replace(is_leaving=True)
    assert cluster.settle() == ["a stop app", "a stop data"]
    cluster.away = {"a"}
    cluster.elect("b")
    assert cluster.settle() == ["b start data", "b start app"]
    cluster.restart("a")
    cluster.away = set()
    assert cluster.settle() == ["b stop app"]


def test_a_restart_happens_once() -> None:
    """A new runner does not repeat it."""
    cluster = running()
    cluster.order("b", "restart", "app")
    assert cluster.settle() == ["a stop app", "a start app"]
    cluster.restart("a")
    assert cluster.settle() == []


def test_a_witness_passes_a_stop_and_a_start_on():
    cluster = running()
    cluster.witnesses = cluster.silent = {"c"}
    cluster.away = {"b"}
    cluster.order("a", "stop", "data")
    assert cluster.settle() == ["a stop app", "a stop data"]
    cluster.away = {"a"}
    cluster.elect("b")
    assert cluster.settle() == []
    cluster.order("b", "start", "data")
    assert cluster.settle() == ["b start data", "b start app"]
    cluster.real.clear()
    cluster.away = {"b"}
    cluster.elect("a")
    assert cluster.settle() == ["a start data", "a start app"]


@pytest.mark.parametrize("old", ["a", "b"])
def test_commands_pass_between_a_node_of_0_2_and_a_newer_one(old):
    cluster = running()
    del cluster.stores[old]
    cluster.order("b", "stop", "app")
    assert cluster.settle() == ["a stop app"]
    assert [(x.node, x.by) for x in cluster.stores["c"].services] == [("app", "ann")]
    cluster.order("b", "start", "app")
    assert cluster.settle() == ["a start app"]
    cluster.order("b", "restart", "app")
    assert cluster.settle() == ["a stop app", "a start app"]


def test_a_clone_waits_briefly_for_a_quorum():
    cluster = Cluster(service("local", where="everywhere"))
    cluster.away = {"b", "c"}
    assert cluster.settle() == []
    assert cluster.settle(QUORUM_WAIT_MS) == ["a start local"]
