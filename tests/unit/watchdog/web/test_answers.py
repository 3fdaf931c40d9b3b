"""The answer of each path, as defined in docs/reference/http.md."""

from typing import Any

import pytest

from tests.unit.watchdog.web.samples import status
from watchdog.web.answers import CHECKS, HealthAnswer, agent


def ask(path: str, age_s: float = 0.01, own: Any = None, **changes: Any) -> HealthAnswer:
    """Return the answer of `path` for alpha's status with some changes."""
    return CHECKS[path](status(own, **changes), age_s)


def test_a_coordinator_that_holds_the_vips_is_the_leader() -> None:
    """The text has the name, the epoch, and the rest of the lease."""
    assert ask("/leader", 0.012) == HealthAnswer(
        True, "alpha is the coordinator, epoch 7, lease 0.800 s"
    )


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"state": "STANDBY", "coordinator": "beta"}, "the coordinator is beta"),
        ({"state": "LOADING", "coordinator": None}, "unknown"),
        ({"escalated": False, "phase": "escalating"}, "its VIPs are not up (escalating)"),
        ({"phase": "resigning"}, "releasing the VIPs"),
        ({"lease_left_ms": 0}, "its lease has expired"),
    ],
)
def test_nothing_else_is_the_leader(changes: dict[str, Any], why: str) -> None:
    """If two nodes said yes, the load balancer would use both."""
    answer = ask("/leader", **changes)
    assert not answer.is_yes
    assert why in answer.why


@pytest.mark.parametrize(("age_s", "is_yes"), [(0.811, True), (0.812, False), (5.0, False)])
def test_the_age_of_the_status_is_subtracted_from_the_lease(age_s: float, is_yes: bool) -> None:
    """Even a late answer never says yes after the end of the lease."""
    assert ask("/leader", age_s).is_yes is is_yes


@pytest.mark.parametrize(
    ("changes", "is_yes"),
    [
        ({"state": "STANDBY"}, True),
        ({"state": "STANDBY", "unfit": "witness"}, False),
        ({"state": "STANDBY", "unfit": "hears no quorum"}, False),
        ({"state": "COORDINATOR"}, False),
        ({"state": "WAITING_FOR_QUORUM"}, False),
    ],
)
def test_only_an_eligible_standby_passes_the_standby_check(
    changes: dict[str, Any], is_yes: bool
) -> None:
    """A witness never counts as standby."""
    answer = ask("/standby", **changes)
    assert answer.is_yes is is_yes
    assert changes.get("unfit", "") in answer.why


@pytest.mark.parametrize("is_yes", [True, False])
def test_the_quorum_check_follows_the_status(is_yes: bool) -> None:
    """The text has both weights."""
    answer = ask("/quorum", quorum={"have": 1, "need": 2, "ok": is_yes})
    assert answer.is_yes is is_yes
    assert "weight 1, needed 2" in answer.why


@pytest.mark.parametrize(
    ("changes", "own", "why"),
    [
        ({"unfit": "pg is down"}, {"healthy": False}, "pg is down"),
        ({}, {"healthy": False}, "its lifecheck failed"),
        ({"uplink": "eth0 has no carrier"}, {}, "eth0 has no carrier"),
        ({"state": "IN_NW_TROUBLE"}, {}, "until it is stable"),
        ({"memory": "amnesiac"}, {}, "its state is amnesiac"),
    ],
)
def test_the_answer_of_an_unhealthy_node_has_the_reason(
    changes: dict[str, Any], own: dict[str, Any], why: str
) -> None:
    """Problems of this node: its service, its network or its stored state."""
    answer = ask("/healthy", own=own, **changes)
    assert not answer.is_yes
    assert why in answer.why


@pytest.mark.parametrize("state", ["STANDBY", "COORDINATOR", "LOADING", "WAITING_FOR_QUORUM"])
def test_a_healthy_node_is_healthy_in_any_state(state: str) -> None:
    """Missing other nodes are not a problem of this node; /quorum reports them."""
    assert ask("/healthy", state=state).is_yes


def test_a_node_that_answers_is_ready() -> None:
    """Its state does not matter."""
    assert ask("/readyz", state="IN_NW_TROUBLE", escalated=False).is_yes


def test_a_service_that_the_hook_starts_serves_when_the_hook_has_succeeded() -> None:
    """/leader says yes earlier, as in all previous versions."""
    assert ask("/serving").is_yes
    answer = ask("/serving", hook_runs_s=4.0)
    assert (answer.is_yes, answer.why) == (
        False,
        "alpha is the coordinator, but its escalation hook is running",
    )
    assert ask("/leader", hook_runs_s=4.0).is_yes
    assert not ask("/serving", state="STANDBY").is_yes


def test_the_agent_check_has_three_answers() -> None:
    """HAProxy sends new connections only to a server that is up and ready."""
    assert agent(status(), 0.01) == "up ready"
    assert agent(status({"drained": True}), 0.01) == "drain"
    assert agent(status({"drained": False}, hook_runs_s=0.5), 0.01).startswith("down #alpha is")
    assert agent(status(), 5.0) == "down #alpha is the coordinator, but its lease has expired"
