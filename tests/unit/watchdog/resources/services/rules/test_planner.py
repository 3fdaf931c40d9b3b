"""The order of agent actions, and the conditions for starting a service."""

from random import Random

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import NAMES, Cluster, running, service
from watchdog.resources.services.rules.planner import SILENT_MS
from watchdog.resources.services.rules.state import RETRY_MS

RESTART = ["a stop app", "a stop data", "a start data", "a start app"]
ALL_KINDS = (
    service("base", where="everywhere"),
    service("disk", where="promoted", after=("base",)),
    service("data", after=("disk",)),
    service("app", after=("data",)),
    service("cache", where="promoted", after=("data",)),
    service("other"),
)


def test_the_vips_come_between_the_early_services_and_the_others() -> None:
    """Each waits for the one before."""
    cluster = Cluster(service("data", before_vip=True), service("app"))
    cluster.election = cluster.election._replace(has_vips=False)
    cluster.hanging = {"a start data"}
    assert (cluster.settle(), cluster.nodes["a"].wants_vips) == ([], False)
    cluster.hanging = set()
    assert (cluster.settle(), cluster.nodes["a"].wants_vips) == (["a start data"], True)
    cluster.election = cluster.election._replace(has_vips=True)
    assert cluster.settle() == ["a start app"]


def test_a_restart_includes_what_comes_after_the_service() -> None:
    """Only the one that has failed counts a failure."""
    cluster = running()
    cluster.crash("a", "data")
    assert cluster.settle() == RESTART
    assert [instance.fail_count for instance in cluster.nodes["a"].services.values()] == [1, 0]


def test_a_handover_cancels_a_start_and_waits_for_the_last_stop() -> None:
    """A start may take minutes."""
    cluster = Cluster()
    cluster.hanging = {"a start app", "a stop data"}
    cluster.settle()
    cluster.election = cluster.election._replace(is_leaving=True)
    assert (cluster.settle(), cluster.nodes["a"].has_stopped) == (["a stop app"], False)
    cluster.hanging = set()
    assert (cluster.settle(), cluster.nodes["a"].has_stopped) == (["a stop data"], True)


def test_a_service_is_demoted_before_the_next_node_promotes_it() -> None:
    """The demoted instance keeps running, and follows the newly promoted one."""
    cluster = running(service("db", where="promoted"))
    cluster.election = cluster.election._replace(is_leaving=True)
    assert cluster.settle() == ["a demote db"]
    cluster.elect("b")
    assert cluster.settle() == ["b promote db", "c follow db", "a follow db"]


def test_a_failed_demotion_is_followed_by_a_stop() -> None:
    """It starts again, not promoted, once the replicas follow another node."""
    cluster = running(service("db", where="promoted"))
    cluster.failing = {"a demote db"}
    cluster.election = cluster.election._replace(is_leaving=True)
    assert cluster.settle() == ["a demote db", "a stop db"]
    cluster.elect("b")
    assert cluster.settle() == ["b promote db", "c follow db", "a start db", "a follow db"]


def test_a_failed_stop_keeps_what_it_needs_and_blocks_the_successor() -> None:
    """The stop is repeated."""
    cluster = running()
    cluster.failing = {"a stop app"}
    cluster.elect("b")
    assert cluster.settle() == ["a stop app"]
    assert cluster.nodes["a"].has_stopped
    assert cluster.nodes["a"].ineligible.code == "service_stop_failed"
    cluster.failing = set()
    assert cluster.settle(RETRY_MS) == ["a stop app", "a stop data", "b start data", "b start app"]


def test_the_other_nodes_probe_again_before_a_restart() -> None:
    """A probe confirmation is valid for one start only."""
    cluster = running()
    cluster.real["c", "app"] = "running"
    cluster.crash("a", "app")
    assert cluster.settle() == ["a stop app", "c stop app", "a start app"]


def test_a_node_without_a_runner_is_waited_for_only_a_while() -> None:
    """It may have an earlier version, or no services yet."""
    cluster = Cluster()
    cluster.silent = {"c"}
    assert cluster.settle() == []
    assert cluster.settle(SILENT_MS) == ["a start data", "a start app"]


def test_a_pause_delays_the_restart() -> None:
    """And the failure does not count."""
    cluster = running()
    cluster.election = cluster.election._replace(is_paused=True)
    cluster.crash("a", "data")
    assert cluster.settle() == []
    cluster.election = cluster.election._replace(is_paused=False)
    assert cluster.settle() == RESTART
    assert cluster.nodes["a"].services["data"].fail_count == 0


def test_the_last_node_that_fails_remains_coordinator() -> None:
    """The services do not move in circles, even when the ban of the first node expires."""
    cluster = Cluster()
    cluster.failing = {f"{name} start app" for name in NAMES}
    for name in NAMES:
        cluster.elect(name)
        cluster.settle(1000)
        assert bool(cluster.nodes[name].ineligible) == (name != "c")
    assert cluster.settle(598_000) == []
    assert cluster.nodes["c"].ineligible is None


@pytest.mark.parametrize("is_needed", [False, True])
def test_a_failed_clone_moves_the_vip_only_if_another_service_needs_it(*, is_needed: bool) -> None:
    app = service("app", after=("base",) * is_needed)
    cluster = running(service("base", where="everywhere", restarts=0), app)
    cluster.crash("a", "base")
    cluster.settle()
    assert bool(cluster.nodes["a"].ineligible) == is_needed


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_after_random_faults_everything_runs_once(seed: int) -> None:
    """And never twice in between."""
    rng, cluster = Random(seed), running(*ALL_KINDS)
    for _ in range(40):
        node, name = rng.choice(NAMES), rng.choice(ALL_KINDS).name
        line = f"{node} {rng.choice(('start', 'stop', 'promote', 'demote', 'monitor'))} {name}"
        match rng.randrange(8):
            case 0:
                cluster.elect(node)
            case 1:
                cluster.crash(node, name)
            case 2:
                cluster.restart(node)
            case 3:
                cluster.order(node, rng.choice(("stop", "start", "restart", "reset")), name)
            case 4:
                cluster.failing ^= {line}
            case 5:
                cluster.hanging = {line}
            case 6:
                cluster.election = cluster.election._replace(is_paused=rng.random() < 0.5)
            case _:
                cluster.election = cluster.election._replace(is_leaving=rng.random() < 0.5)
        for _ in range(rng.randrange(20)):
            cluster.step(rng.choice(NAMES))
    cluster.failing, cluster.hanging = set(), set()
    cluster.election = cluster.election._replace(is_paused=False, is_leaving=False)
    cluster.settle(60_000)
    for one in ALL_KINDS:
        cluster.order("a", "start", one.name)
    cluster.order("a", "reset", "")
    cluster.run_elections()
    cluster.run_elections(60_000)
    assert cluster.run_elections(60_000) == []
    assert all(x.is_complete for x in cluster.nodes[cluster.election.coordinator or ""].needed)


def test_a_failed_stop_of_a_clone_does_not_block_a_handover() -> None:
    """Also if it comes after the promoted one."""
    cluster = running(
        service("db", where="promoted"), service("log", where="everywhere", after=("db",))
    )
    cluster.failing = {"a stop log"}
    cluster.crash("a", "log")
    assert cluster.settle() == ["a stop log"]
    cluster.elect("b")
    done = cluster.settle()
    assert done.index("a stop db") < done.index("b promote db")
