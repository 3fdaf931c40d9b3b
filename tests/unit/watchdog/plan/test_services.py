"""Services and fencing in the plan."""

import json

from watchdog.plan.codec import decode, encode
from watchdog.plan.services import FencePlan, ServicePlan

SERVICE = ServicePlan("a", "/a", "program", "/a", {"pw": "hunter2"}, ("pw",), after=("b",))
FENCE = FencePlan(("/fence", "-p", "hunter2"), 5, {"alpha": {"password": "hunter2"}})


def test_service_and_fence_plans_survive_a_json_round_trip() -> None:
    """JSON has no tuples."""
    assert decode(ServicePlan, json.loads(json.dumps(encode(SERVICE))), {}) == SERVICE
    assert decode(FencePlan, json.loads(json.dumps(encode(FENCE))), {}) == FENCE


def test_a_printed_plan_has_no_password() -> None:
    """A failed assertion may print it into the log."""
    assert "hunter2" not in f"{SERVICE} {FENCE}"
