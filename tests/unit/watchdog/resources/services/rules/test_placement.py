"""When failed services move the coordinator, and when they are retried in place."""

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import NAMES, Cluster, service

BAN_MS = 600_000


def follow(cluster: Cluster, after_ms: int = 0) -> str:
    """Elect another node whenever the coordinator is ineligible. Returns the nodes elected."""
    tour = ""
    for _ in range(6):
        cluster.settle(0 if tour else after_ms)
        cluster.ineligible = {name for name in NAMES if cluster.nodes[name].ineligible}
        if cluster.election.coordinator not in cluster.ineligible:
            break
        tour += next(x for x in NAMES if x not in cluster.ineligible | cluster.away)
        cluster.elect(tour[-1])
    return tour


def broken_everywhere() -> Cluster:
    cluster = Cluster(service("db"), service("report"))
    cluster.failing = {f"{name} start report" for name in NAMES}
    assert follow(cluster) == "bc"
    return cluster


def test_a_service_that_fails_everywhere_is_retried_in_place() -> None:
    cluster = broken_everywhere()
    for doublings in range(4):
        assert follow(cluster, BAN_MS << doublings) == ""
        assert cluster.done == ["c start report", "c stop report"]


@pytest.mark.parametrize("node", NAMES)
def test_a_restarted_runner_remembers_the_failure(node: str) -> None:
    cluster = broken_everywhere()
    cluster.restart(node)
    assert follow(cluster) + follow(cluster, 2 * BAN_MS) == ""


def test_a_reset_lets_the_service_try_the_other_nodes_again() -> None:
    cluster = broken_everywhere()
    cluster.failing.remove("b start report")
    cluster.order("a", "reset", "report")
    assert follow(cluster) == "ab"
    assert cluster.real["b", "report"] == "running"


def test_a_new_node_is_preferred_to_one_whose_ban_has_expired() -> None:
    cluster = Cluster()
    cluster.failing, cluster.away = {"a start app", "b start app"}, {"c"}
    assert follow(cluster) + follow(cluster, BAN_MS) == "b"
    cluster.away = set()
    assert follow(cluster) == "c"


def test_a_failure_is_forgotten_when_the_service_has_run_well_on_another_node() -> None:
    cluster = Cluster(service("app", restarts=0))
    cluster.failing, cluster.away = {"a start app"}, {"c"}
    assert follow(cluster) + follow(cluster, BAN_MS) == "b"
    cluster.failing = set()
    cluster.crash("b", "app")
    assert follow(cluster) == "a"


def test_a_service_that_dies_soon_after_each_start_stays_too() -> None:
    cluster, tour = Cluster(service("db"), service("app", restarts=0)), ""
    for _ in range(12):
        is_waiting = cluster.nodes[cluster.election.coordinator].waiting
        tour += follow(cluster, 64 * BAN_MS if is_waiting else 1000)
        assert cluster.real[cluster.election.coordinator, "app"] == "running"
        cluster.crash(cluster.election.coordinator, "app")
        tour += follow(cluster, 1000)
    assert tour == "bc"


@pytest.mark.parametrize(
    ("first", "after", "tour"),
    [({}, (), "b"), ({}, ("x",), "ba"), ({"before_vip": True}, (), "ba")],
)
def test_different_failures_move_the_services_only_to_a_better_node(first, after, tour) -> None:
    """If `y` cannot start without `x`, the node that has `x` is better."""
    cluster = Cluster(service("x", **first), service("y", after=after))
    cluster.failing, cluster.away = {"a start y", "b start x"}, {"c"}
    assert follow(cluster) + follow(cluster, BAN_MS) + follow(cluster, 2 * BAN_MS) == tour


def test_a_node_on_which_a_needed_clone_starts_again_takes_over() -> None:
    cluster = Cluster(service("base", where="everywhere"), service("app", after=("base",)))
    cluster.failing = {f"{name} start base" for name in NAMES}
    assert follow(cluster) + follow(cluster, BAN_MS) == ""
    cluster.failing.remove("c start base")
    assert follow(cluster, 2 * BAN_MS) + follow(cluster, 10_000) == "c"


def test_with_postgresql_a_standby_stays_unsuitable_after_its_ban() -> None:
    cluster = Cluster(has_database=True)
    cluster.failing = {"a start app", "b start app"}
    cluster.settle()
    cluster.elect("b")
    cluster.settle()
    cluster.settle(BAN_MS)
    assert [bool(cluster.nodes[name].unsuitable) for name in NAMES] == [True, True, False]
