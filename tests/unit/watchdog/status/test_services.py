"""Which states of services are problems."""

import pytest

from tests.unit.watchdog.status.normalizing import normalizing
from tests.unit.watchdog.web.samples import body
from watchdog.status import service_problems
from watchdog.status import services as services_module
from watchdog.status.consequences import without_consequences

problems = normalizing(service_problems.problems)
services = normalizing(services_module.services)


def with_app(waiting="", place=None, **changes):
    """Return a status; `place` changes the service on alpha, `changes` the service as a whole."""
    made = body()
    made["services"]["waiting"] = waiting
    (app,) = made["services"]["list"]
    app |= changes
    app["nodes"]["alpha"] |= {"state": app["state"], **(place or {})}
    return made


@pytest.mark.parametrize(
    ("status", "found"),
    [
        (with_app(), []),
        (with_app(fallback=False), []),
        (with_app(fallback=True), [("service_fallback", "only on alpha")]),
        (
            with_app("fencing beta", state="stopped"),
            [("service_down", "fencing beta")],
        ),
        (with_app(state="stopped", stopped={"by": "ann"}), []),
        (with_app(where="promoted"), [("service_down", "not promoted")]),
        (
            with_app(state="stop_failed", stopped={"by": "ann"}, place={"why": "busy"}),
            [("service_stop_failed", "busy")],
        ),
    ],
)
def test_only_unplanned_service_states_are_problems(status, found) -> None:
    """A service that has recovered after a restart is not a problem."""
    for problem, (code, detail) in zip(problems(status), found, strict=True):
        assert (problem.node, problem.code) == ("alpha", code)
        assert detail in str(problem.text)


@pytest.mark.parametrize("value", [None, 5, [], {"list": 5}, {"list": [5]}])
def test_a_status_of_another_version_has_no_services(value) -> None:
    """The health port must answer nevertheless."""
    assert services({"services": value}) == []


def test_a_service_that_has_failed_on_every_node_is_one_outage() -> None:
    banned = {"state": "stopped", "barred_s": 60, "why": "no port"}
    status = with_app(state="stopped", nodes={"alpha": banned, "beta": banned})
    (outage,) = without_consequences(problems(status))
    assert (outage.severity, outage.impact.name) == ("outage", "FAILOVER")
    assert (outage.node, outage.code) == (None, "service_failed")
    assert str(outage.text).endswith("(alpha, beta): no port")


@pytest.mark.parametrize(
    ("action", "why", "text"),
    [
        ("start", "start: no port", "failed to start on alpha: no port"),
        ("start", "START- no port", "failed to start on alpha: no port"),
        ("promote", "promote: no port", "has failed on alpha: promote: no port"),
        ("", "start: a program's output", "has failed on alpha: start: a program's output"),
        (None, "start: no port", "failed to start on alpha: no port"),
        (None, "no port", "has failed on alpha: no port"),
    ],
)
def test_the_text_identifies_a_failed_start_only_if_the_action_is_unknown(action, why, text):
    (problem,) = problems(with_app(state="failed", place={"why": why, "failed_action": action}))
    assert str(problem.text).endswith(text)
