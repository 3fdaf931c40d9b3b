"""What status shows."""

from tests.unit.watchdog.resources.services.rules.cluster import Cluster, running
from watchdog.resources.services.rules import summary
from watchdog.resources.services.rules.blockers import Cause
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
