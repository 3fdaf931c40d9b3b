"""What an operator is answered."""

from tests.unit.watchdog.runner.rules.cluster import running
from watchdog.runner.rules.commands import unaware


def test_a_command_that_cannot_work_is_refused_with_the_way_out() -> None:
    """An unknown name, a stopped service, and a node that is alone."""
    cluster = running()
    assert cluster.order("a", "stop", "ap")[1].endswith("the services are: data, app")
    cluster.order("a", "stop", "data")
    assert "stopped by an operator" in cluster.order("a", "restart", "app")[1]
    cluster.away = {"b", "c"}
    cluster.settle()
    assert "no quorum" in cluster.order("a", "start", "data")[1]


def test_the_answer_waits_for_the_reachable_nodes() -> None:
    """They repeat the order in their notes."""
    cluster = running()
    cluster.order("a", "reset", "")
    assert unaware(cluster.nodes["a"]) == ["b", "c"]
    cluster.settle()
    assert unaware(cluster.nodes["a"]) == []
