"""Services and fencing in the plan."""

import dataclasses
import json

from watchdog.plan.services import FencePlan, ServicePlan, fence_from, service_from

SERVICE = ServicePlan("a", "/a", "program", "/a", {"pw": "hunter2"}, ("pw",), after=("b",))
FENCE = FencePlan(("/fence", "-p", "hunter2"), 5, {"alpha": {"password": "hunter2"}})


def test_the_document_gives_the_same_plan_back() -> None:
    """JSON has no tuples."""
    assert service_from(json.loads(json.dumps(dataclasses.asdict(SERVICE)))) == SERVICE
    assert fence_from(json.loads(json.dumps(dataclasses.asdict(FENCE)))) == FENCE


def test_a_printed_plan_has_no_password() -> None:
    """A failed assertion may print it into the log."""
    assert "hunter2" not in f"{SERVICE} {FENCE}"
