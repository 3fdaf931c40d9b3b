"""Who is fenced, and who is not."""

from tests.unit.watchdog.runner.rules.cluster import Cluster, running


def _after_the_loss_of_a() -> Cluster:
    cluster = running(has_fence=True)
    cluster.away, cluster.real = {"a"}, {}
    cluster.elect("b")
    return cluster


def test_nothing_starts_until_a_quorum_has_stored_the_holder() -> None:
    """Otherwise a successor might not know whom to fence."""
    cluster = Cluster(has_fence=True)
    cluster.hanging = {"b save", "c save"}
    assert cluster.settle() == []
    cluster.hanging = {"b save"}
    assert cluster.settle() == ["a start data", "a start app"]


def test_a_node_that_never_saw_the_holder_learns_it_from_its_quorum() -> None:
    """Also after a restart of that one."""
    cluster = Cluster(has_fence=True)
    cluster.away = {"b"}
    cluster.settle()
    cluster.away = {"a"}
    cluster.restart("c")
    cluster.elect("b")
    assert cluster.settle() == []
    assert cluster.nodes["b"].fencing.target == ("a", 1)


def test_a_failed_fence_is_repeated_after_a_pause() -> None:
    """The VIPs wait, too."""
    cluster = _after_the_loss_of_a()
    cluster.settle()
    planner = cluster.nodes["b"]
    planner.fencing.ended("no answer", cluster.now)
    assert (cluster.settle(), planner.fencing.target, planner.wants_vips) == ([], None, False)
    cluster.settle(1000)
    planner.fencing.ended("", cluster.now)
    assert cluster.settle() == ["b start data", "b start app"]


def test_a_release_makes_the_fence_unnecessary() -> None:
    """Its guardian has confirmed the stop."""
    cluster = _after_the_loss_of_a()
    cluster.facts = cluster.facts._replace(released=1)
    assert cluster.settle() == ["b start data", "b start app"]


def test_a_reachable_holder_is_fenced_only_if_its_stop_fails() -> None:
    """An operator cannot call it off either."""
    cluster = running(has_fence=True)
    cluster.hanging = {"a stop app"}
    cluster.elect("b")
    assert (cluster.settle(), cluster.nodes["b"].fencing.target) == ([], None)
    assert not cluster.order("b", "fenced", "a")[0]
    cluster.hanging, cluster.failing = set(), {"a stop app"}
    assert (cluster.settle(), cluster.nodes["b"].fencing.target) == (["a stop app"], ("a", 1))
