"""Services that a reload adds, changes or removes."""

from random import Random

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import (
    NAMES,
    PAIR,
    Cluster,
    running,
    service,
)
from watchdog.plan.services import MonitorPlan
from watchdog.resources.services.rules.agent_view import AgentView
from watchdog.resources.services.rules.ocf_exchange import AttributeStore
from watchdog.resources.services.rules.reloading import ADOPTION_MS
from watchdog.resources.services.rules.state import RETRY_MS

DATA, APP = PAIR
OTHER = service("other")
UNIT = service("unit", kind="systemd")
NEW_DATA = service("data", params={"disk": "2"})


@pytest.mark.parametrize("before_vip", [False, True])
def test_an_added_service_starts_and_the_others_stay(*, before_vip: bool) -> None:
    cluster = running()
    cluster.reload(service("new", before_vip=before_vip), *PAIR)
    assert cluster.settle() == ["a start new"]
    assert cluster.nodes["a"].started == 1


def test_timeouts_monitors_restarts_and_dependencies_change_without_a_restart() -> None:
    cluster = running(*PAIR, OTHER)
    monitors = (MonitorPlan(0, 500, 100),)
    app = service("app", after=("other",), restarts=0, stop_timeout_ms=1, monitors=monitors)
    cluster.reload(OTHER, app, DATA)
    assert cluster.settle() == []
    cluster.real["a", "app"] = "stopped"
    assert cluster.settle(500) == ["a stop app"]
    assert cluster.nodes["a"].banned.plan == app


@pytest.mark.parametrize("is_paused", [False, True])
def test_new_parameters_restart_a_service_and_its_dependants(*, is_paused: bool) -> None:
    cluster = running(*PAIR, OTHER)
    cluster.election = cluster.election._replace(is_paused=is_paused)
    cluster.hanging = {"a stop data"}
    cluster.reload(NEW_DATA, APP, OTHER)
    assert cluster.settle() == ["a stop app"]
    assert cluster.nodes["a"].services["data"].plan == DATA
    cluster.hanging = set()
    assert cluster.settle() == ["a stop data", "a start data", "a start app"]
    assert cluster.nodes["a"].services["data"].plan == NEW_DATA


def test_a_removed_dependency_stops_alone() -> None:
    cluster = running()
    cluster.reload(service("app"))
    assert cluster.settle() == ["a stop data"]
    assert all(list(cluster.payloads[name].rows) == ["app"] for name in NAMES)


def test_a_renamed_dependency_stops_in_order_before_it_starts() -> None:
    cluster = running()
    cluster.reload(service("disk"), service("app", after=("disk",)))
    assert cluster.settle() == ["a stop app", "a stop data", "a start disk", "a start app"]


def test_a_promoted_service_is_demoted_before_it_is_removed() -> None:
    cluster = running(service("db", where="promoted"), OTHER)
    cluster.reload(OTHER, on="a")
    assert cluster.settle() == ["a demote db", "a stop db"]


@pytest.mark.parametrize(
    ("new", "actions"),
    [
        (NEW_DATA, ["a stop data", "a start data", "a start app"]),
        (service("data", restarts=9), ["a start data", "a start app"]),
    ],
)
def test_a_reload_cancels_a_start_only_if_it_must(new, actions) -> None:
    cluster = Cluster()
    cluster.hanging = {"a start data"}
    cluster.settle()
    cluster.reload(new, APP)
    cluster.step("a")
    cluster.hanging = set()
    assert cluster.settle() == actions


def test_a_reload_during_a_handover_starts_nothing_on_the_old_coordinator() -> None:
    cluster = running()
    cluster.election = cluster.election._replace(is_leaving=True)
    cluster.hanging = {"a stop app"}
    cluster.reload(DATA, OTHER)
    assert cluster.settle() == []
    assert not cluster.nodes["a"].has_stopped
    cluster.hanging = set()
    assert cluster.settle() == ["a stop app", "a stop data"]
    assert cluster.nodes["a"].has_stopped


@pytest.mark.parametrize("reloaded", ["b", "abc"])
def test_a_renamed_service_waits_until_the_old_one_has_stopped_on_a_peer(reloaded: str) -> None:
    cluster = running(service("old"))
    cluster.failing = {"a stop old"}
    cluster.reload(service("new"), on=reloaded)
    cluster.settle()
    cluster.elect("b")
    assert "b start new" not in cluster.settle()
    assert "a has stopped old" in cluster.nodes["b"].waiting
    assert cluster.nodes["a"].ineligible.code == "service_stop_failed"
    cluster.failing = set()
    assert cluster.settle(RETRY_MS) == ["a stop old", "b start new"]


def test_a_removed_clone_that_cannot_be_stopped_holds_up_nothing() -> None:
    cluster = running(service("log", where="everywhere"), DATA)
    cluster.failing = {"a stop log"}
    cluster.reload(NEW_DATA, on="a")
    assert cluster.settle()[-1] == "a start data"
    assert cluster.payloads["a"].rows["log"].state == "stop_failed"
    cluster.failing = set()
    assert cluster.settle(RETRY_MS) == ["a stop log"]
    assert list(cluster.nodes["a"].services) == ["data"]


def test_a_broken_new_service_does_not_move_to_a_node_that_lacks_it() -> None:
    cluster = running()
    cluster.failing = {"a start other"}
    cluster.reload(*PAIR, OTHER, on="a")
    cluster.settle()
    assert cluster.nodes["a"].ineligible is None
    cluster.reload(*PAIR, OTHER, on="b")
    cluster.settle()
    assert cluster.nodes["a"].ineligible.code == "service_failed"


def test_corrected_parameters_end_the_ban() -> None:
    cluster = Cluster(DATA)
    cluster.failing = {"a start data"}
    cluster.settle()
    cluster.failing = set()
    cluster.reload(NEW_DATA)
    assert cluster.settle() == ["a start data"]


def test_a_stopped_service_stays_stopped_when_it_is_changed() -> None:
    cluster = running(DATA)
    cluster.order("a", "stop", "data")
    cluster.settle()
    cluster.reload(NEW_DATA)
    assert cluster.settle() == []


@pytest.mark.parametrize(
    ("new", "actions"),
    [
        (UNIT, ["c stop unit", "a start unit"]),
        (service("unit"), ["a stop unit", "c stop unit", "a start unit"]),
    ],
)
def test_only_a_unit_on_the_coordinator_is_adopted(new, actions) -> None:
    cluster = running()
    cluster.real["a", "unit"] = cluster.real["c", "unit"] = "running"
    cluster.reload(*PAIR, new)
    assert cluster.settle() == actions
    assert cluster.nodes["a"].services["unit"].epoch == 1


@pytest.mark.parametrize("is_deposed", [False, True])
def test_a_unit_is_stopped_if_its_adoption_cannot_complete(*, is_deposed: bool) -> None:
    cluster = running()
    cluster.real["a", "unit"], cluster.hanging = "running", {"c monitor unit"}
    cluster.reload(*PAIR, UNIT)
    assert cluster.settle() == []
    if is_deposed:
        cluster.elect("b")
    assert "a stop unit" in cluster.settle(0 if is_deposed else ADOPTION_MS)


def test_without_services_the_vips_do_not_wait_for_fencing() -> None:
    """A service that is added later does."""
    cluster = running(has_fence=True)
    cluster.reload(on="bc")
    cluster.settle()
    cluster.away = {"a"}
    cluster.elect("b")
    cluster.settle()
    assert cluster.nodes["b"].wants_vips
    assert cluster.nodes["b"].fencing.target is None
    cluster.reload(OTHER, on="bc")
    assert cluster.settle() == []
    assert cluster.nodes["b"].fencing.target == ("a@::1", 1)


def test_a_coordinator_stays_a_holder_while_it_has_no_services() -> None:
    cluster = running(has_fence=True)
    cluster.reload()
    cluster.settle()
    cluster.reload(OTHER)
    assert cluster.settle() == ["a start other"]
    assert not cluster.nodes["b"].fencing.holders["a@::1"].is_over


def _random_services(rng: Random):
    names = rng.sample("wxyz", rng.randrange(5))
    return [
        service(
            name,
            params={"v": rng.choice("112")},
            where="everywhere" if name == "w" else "coordinator",
            after=tuple(x for x in names[:at] if name != "w" and rng.random() < 0.4),
        )
        for at, name in enumerate(names)
    ]


@pytest.mark.parametrize("seed", range(12))
def test_after_random_reloads_exactly_the_configured_services_run(seed: int) -> None:
    """And none runs twice in between."""
    rng, cluster = Random(seed), running()
    for _ in range(40):
        node = rng.choice(NAMES)
        if rng.random() < 0.2:
            cluster.election = cluster.election._replace(is_leaving=True)
            cluster.hanging = set()
            cluster.settle()
            cluster.elect(node)
        cluster.reload(*_random_services(rng), on=node)
        cluster.hanging = {f"{node} {rng.choice(('start', 'stop'))} {rng.choice('wxyz')}"}
        for name in rng.choices(NAMES, k=rng.randrange(20)):
            cluster.step(name)
    last = _random_services(rng)
    cluster.hanging = set()
    cluster.reload(*last)
    cluster.settle()
    leader = cluster.election.coordinator
    assert {key for key, state in cluster.real.items() if state == "running"} == {
        (node, plan.name) for plan in last for node in (NAMES if plan.name == "w" else leader)
    }
    assert all([x.plan for x in one.services.values()] == last for one in cluster.nodes.values())


def test_the_attributes_of_a_removed_service_are_deleted() -> None:
    """Cluster properties stay while a peer has the service."""
    other = service("db_2")
    cluster = running(service("db"), other)
    view = AgentView(cluster.nodes["a"], AttributeStore("a"))
    kept = ["reboot:a:master-db_2", "reboot:a:pingd"]
    for key in (*kept, "forever::db_REPL_INFO", "reboot:a:master-db"):
        view.store.write(key, "1", 1, 1)
    for nodes, left in (("a", [*kept, "forever::db_REPL_INFO"]), ("bc", kept)):
        cluster.reload(other, on=nodes)
        cluster.settle()
        view.forget("db", 2)
        assert set(view.store.visible) == set(left)
