"""The order of services whose units depend on each other, and how partners start and stop."""

import itertools

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import Cluster, service
from watchdog.resources.agents.systemd import UnitLinks
from watchdog.resources.services.rules import events
from watchdog.resources.services.rules.blockers import Blocker, Cause
from watchdog.resources.services.rules.state import OutsideRestart
from watchdog.resources.services.rules.unit_order import UnitOrder


def links(**units):
    """Each value has the unit's parts, and the units that it requires."""
    return {
        name: UnitLinks(name, frozenset([name, *parts]), frozenset(required))
        for name, (parts, required) in units.items()
    }


BOUND = links(x=("y", "y"), y=("x", "x"))
ONE_WAY = links(x=("", "y"), y=("", ""))
OPTIONAL = links(x=("y", ""), y=("", "x"))


def listed(order):
    return [(plan.name, *plan.after) for plan in order.plans]


def bound_cluster(*plans):
    order = UnitOrder(plans or [service("x"), service("y")], BOUND)
    cluster = Cluster(*order.plans)
    for planner in cluster.nodes.values():
        for name in planner.services:
            planner.apply(name, events.PartnersFound(order.partners(name)))
    return cluster


def test_unrelated_services_are_unchanged():
    plans = [service("x", where="everywhere"), service("y", before_vip=True, after=("x",))]
    assert UnitOrder(plans, links(x=("", ""), y=("", ""))).plans == plans


@pytest.mark.parametrize("names", ["xy", "yx"])
def test_a_required_unit_starts_first(names):
    order = UnitOrder([*map(service, names)], ONE_WAY)
    assert (listed(order), order.foreign("x")) == ([("y",), ("x", "y")], {"y"})


@pytest.mark.parametrize(("one", "other"), list(itertools.permutations("xy")))
def test_bound_units_share_their_dependencies(one, other):
    plans = [service(one), service("user", after=(one,)), service("disk")]
    order = UnitOrder([*plans, service(other, after=(one, "disk"))], BOUND)
    assert listed(order) == [("disk",), (one, "disk"), (other, "disk"), ("user", one, other)]
    assert (order.partners(one), order.foreign(one), order.conflicts) == ([other], set(), [])


@pytest.mark.parametrize("units", [BOUND, ONE_WAY])
def test_what_an_early_service_requires_also_starts_before_the_vips(units):
    order = UnitOrder([service("x", before_vip=True), service("late"), service("y")], units)
    assert [plan.before_vip for plan in order.plans] == [True, True, False]


def test_an_optional_part_is_a_partner_unless_it_is_configured_to_follow():
    assert UnitOrder([service("y"), service("x")], OPTIONAL).partners("x") == ["y"]
    order = UnitOrder([service("x"), service("y", after=("x",))], OPTIONAL)
    assert (order.partners("x"), order.foreign("x"), order.foreign("y")) == ([], {"y"}, {"x"})


@pytest.mark.parametrize(
    ("units", "plans"),
    [
        (ONE_WAY, [service("x"), service("y", after=("x",))]),
        (BOUND, [service("x"), service("disk", after=("x",)), service("y", after=("disk",))]),
        (BOUND, [service("x", where="everywhere"), service("y")]),
    ],
)
def test_an_impossible_order_is_reported_and_shares_no_permit(units, plans):
    order = UnitOrder(plans, units)
    assert (order.conflicts, order.partners("x"), order.foreign("x")) == ([("x", "y")], [], {"y"})


@pytest.mark.parametrize("probe", ["a monitor y", "b monitor y"])
def test_no_partner_starts_before_all_are_known_to_be_stopped_everywhere(probe):
    cluster = bound_cluster()
    cluster.hanging = {probe}
    assert cluster.settle() == []
    cluster.hanging = {"a start x"}
    assert cluster.settle() == ["a start y"]


@pytest.mark.parametrize("name", "xy")
def test_a_crash_restarts_both_partners_after_their_dependents_have_stopped(name):
    cluster = bound_cluster(service("x"), service("y"), service("user", after=("x",)))
    cluster.settle()
    cluster.crash("a", name)
    stops, starts = ["a stop user", "a stop x", "a stop y"], ["a start x", "a start y"]
    assert cluster.settle() == [*stops, *starts, "a start user"]


@pytest.mark.parametrize("where", ["coordinator", "everywhere"])
@pytest.mark.parametrize("name", "xy")
def test_a_stop_command_applies_to_both_partners(name, where):
    cluster = bound_cluster(service("x", where=where), service("y", where=where))
    cluster.settle()
    cluster.order("a", "stop", name)
    assert [line for line in cluster.settle() if line[0] == "a"] == ["a stop x", "a stop y"]


def test_a_banned_service_is_not_started_through_its_partner():
    cluster = bound_cluster()
    cluster.failing, cluster.ineligible = {"a start y"}, {"b", "c"}
    assert cluster.settle() == ["a start x", "a start y", "a stop x", "a stop y"]


def test_only_one_partner_starts_the_units_after_an_upgrade():
    cluster = bound_cluster()
    cluster.settle()
    planner = cluster.nodes["a"]
    for name in planner.services:
        planner.apply(name, OutsideRestart("upgrade", wants_start=True))
    cluster.settle()
    blockers = [*map(planner.in_place_blocker, planner.services.values())]
    assert blockers == [None, Blocker(Cause.STARTING, "x")]
