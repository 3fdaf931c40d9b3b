"""What status shows."""

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import Cluster, running
from watchdog.resources.services.rules import events, summary
from watchdog.resources.services.rules.blockers import Cause
from watchdog.resources.services.rules.payload import read
from watchdog.resources.services.rules.state import OutsideRestart


def test_a_standby_shows_the_failure_of_the_coordinator() -> None:
    """The alarm is that of the node itself."""
    cluster = Cluster()
    cluster.failing = {"a start app"}
    cluster.settle()
    planner = cluster.nodes["b"]
    data, app = summary.status_of(planner, summary.payload_of(planner, 0), cluster.now, {})["list"]
    assert (data["state"], data["node"], app["node"], app["fail_count"]) == (
        "running",
        "a",
        None,
        1,
    )
    assert app["nodes"]["a"]["barred_s"] == 599
    assert list(summary.alarms_of(cluster.nodes["a"])) == ["SERVICE_FAILED"]
    assert summary.alarms_of(planner) == {}


def test_a_service_that_an_administrator_restarts_is_shown_as_restarting():
    cluster = Cluster()
    cluster.settle()
    planner = cluster.nodes["a"]
    planner.apply("app", OutsideRestart("it is being restarted"))
    _, app = summary.status_of(planner, summary.payload_of(planner, 0), cluster.now, {})["list"]
    assert (app["state"], app["nodes"]["a"]["state"]) == ("restarting", "restarting")


def test_the_peers_see_each_step_of_a_handover_whose_stop_fails() -> None:
    cluster = running(has_fence=True)
    planner, cluster.hanging = cluster.nodes["a"], {"a stop app"}
    cluster.election = cluster.election._replace(is_leaving=True)
    cluster.settle()
    assert planner.blocker.cause is Cause.HANDING_OVER
    cluster.hanging, cluster.failing = set(), {"a stop app"}
    cluster.election = cluster.election._replace(epoch=0, is_leaving=False)
    cluster.settle()
    assert planner.blocker.cause is Cause.FENCE_DUE
    shown = summary.status_of(cluster.nodes["b"], cluster.payloads["b"], cluster.now, {})
    assert shown["waiting"] == planner.waiting
    cluster.failing.clear()
    cluster.settle(10_000)
    assert planner.blocker is None


def with_failed_action(verb):
    """Return the planner of `a`, on which a monitor job has failed to restart `app`."""
    cluster = running()
    planner = cluster.nodes["a"]
    planner.apply("app", planner.services["app"].examination())
    planner.apply("app", events.JobEnded("failed", f"{verb}: no port", cluster.now, False, verb))
    return planner


def failed_action(planner, **changes):
    sent = read(summary.payload_of(planner, 0)._replace(**changes).text)
    _, app = summary.status_of(planner, sent, 0, {})["list"]
    return app["nodes"]["a"]["failed_action"]


def test_the_payload_names_the_action_that_has_failed():
    assert failed_action(with_failed_action("start")) == "start"


def test_the_failed_action_is_unknown_if_the_sender_omits_it():
    assert failed_action(with_failed_action("start"), failed_actions={}) is None


def test_a_node_without_failures_sends_no_failed_actions():
    planner = running().nodes["a"]
    assert "failed_actions" not in summary.payload_of(planner, 0).text
    assert failed_action(planner) == ""


@pytest.mark.parametrize(
    "event",
    [
        events.Explained("writes were lost"),
        events.Died("its process has exited", 0),
        events.Signal.RESET_ORDERED,
        OutsideRestart("it is being restarted"),
    ],
)
def test_the_failed_action_is_not_sent_with_another_reason(event):
    planner = with_failed_action("start")
    planner.apply("app", event)
    assert failed_action(planner) == ""
