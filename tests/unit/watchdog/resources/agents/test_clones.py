"""The clone and notification variables of OCF agents."""

from dataclasses import replace

import pytest

from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.calls import CloneEvent, clone_attributes, notify_attributes

PLAN = ServicePlan("db", "ocf:p:T", "ocf", "/p/T", where="promoted", notify_timeout_ms=1)


@pytest.mark.parametrize("phase", ["pre", "", "post"])
def test_the_lists_describe_the_instances_before_the_operation(phase) -> None:
    states = {"a": "promoted", "b": "running", "c": "running"}
    found = notify_attributes(PLAN, CloneEvent(phase, "start", "c"), "dcba", states)
    wanted = {
        "start_uname": "c",
        "start_resource": "db:2",
        "stop_uname": " ",
        "active_uname": "a b",
        "inactive_resource": "db:2 db:3",
        "master_uname": "a",
        "promoted_uname": "a",
        "slave_resource": "db:1",
        "unpromoted_resource": "db:1",
        "available_uname": "a b c",
        "all_uname": "a b c d",
        "type": phase or None,
    }
    assert {key: found.get(f"notify_{key}") for key in wanted} == wanted


def test_a_service_that_runs_everywhere_is_a_clone_only_if_it_is_notified() -> None:
    plan = replace(PLAN, where="everywhere")
    found = clone_attributes(plan, "b", "abc")
    assert (found["clone"], found["clone_max"], "promotable" in found) == (1, 3, False)
    assert not clone_attributes(replace(plan, notify_timeout_ms=0), "b", "abc")
    assert not clone_attributes(replace(plan, where="coordinator"), "b", "abc")
