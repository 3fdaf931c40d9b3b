"""Orders reach every node, and stay."""

from tests.unit.watchdog.resources.services.rules.cluster import running


def test_a_stop_counts_on_a_node_that_was_away_and_after_restarts() -> None:
    """A later start ends it, also by a clock that is behind."""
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


def test_a_stop_that_only_a_witness_could_pass_on_counts_when_its_node_is_back() -> None:
    """Until then the service runs: this is the limit in docs/services.md."""
    cluster = running()
    cluster.witnesses = cluster.silent = {"c"}
    cluster.away = {"b"}
    cluster.settle()
    assert "warning" in cluster.order("a", "stop", "app")[1]
    cluster.facts = cluster.facts._replace(is_leaving=True)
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
