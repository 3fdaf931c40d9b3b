"""Answers the health checks of load balancers with yes or no and a one-line reason.

docs/reference/http.md defines each path; in doubt the answer is no. The age of the status is
subtracted from the lease, so `/leader` succeeds only while the lease is valid, even if the status
arrived late.
"""

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from watchdog.status import services
from watchdog.status.reply import NodeStatus, StatusReply


class HealthAnswer(NamedTuple):
    is_yes: bool
    why: str


def leader(status: StatusReply, age_s: float) -> HealthAnswer:
    """Succeed if this node is the coordinator, holds the VIPs, and has a valid lease."""
    me = status["local"]
    if status["state"] != "COORDINATOR":
        led_by = status["coordinator"] or "unknown"
        return HealthAnswer(False, f"{me} is {status['state']}; the coordinator is {led_by}")
    if not status["escalated"]:
        return HealthAnswer(
            False, f"{me} is the coordinator, but its VIPs are not up ({status['phase']})"
        )
    if status["phase"] == "resigning":
        return HealthAnswer(False, f"{me} is releasing the VIPs")
    left_s = status["lease_left_ms"] / 1000 - age_s
    if left_s <= 0:
        return HealthAnswer(False, f"{me} is the coordinator, but its lease has expired")
    return HealthAnswer(
        True, f"{me} is the coordinator, epoch {status['epoch']}, lease {left_s:.3f} s"
    )


def serving(status: StatusReply, age_s: float) -> HealthAnswer:
    """Succeed if this node has all addresses and a lease, and its hook and services are up."""
    found = leader(status, age_s)
    if found.is_yes and status.get("hook_runs_s") is not None:
        is_starting = services.waiting(status)
        what = "its services are starting" if is_starting else "its escalation hook is running"
        return HealthAnswer(False, f"{status['local']} is the coordinator, but {what}")
    missing = [one["address"] for one in status["external"] if not one["arrived"]]
    if found.is_yes and missing and not status["coordinator_ready"]:
        what = f"{missing[0]} has not arrived"
        return HealthAnswer(False, f"{status['local']} is the coordinator, but {what}")
    return found


def standby(status: StatusReply, _age_s: float) -> HealthAnswer:
    """Succeed if this node is a standby that is eligible to become coordinator."""
    me = status["local"]
    if status["state"] != "STANDBY":
        return HealthAnswer(False, f"{me} is {status['state']}")
    if status["unfit"]:
        return HealthAnswer(False, f"{me} is STANDBY, but ineligible: {status['unfit']}")
    return HealthAnswer(True, f"{me} is STANDBY and eligible")


def quorum(status: StatusReply, _age_s: float) -> HealthAnswer:
    """Succeed if the reachable vote weight, including this node's own, forms a quorum."""
    weights = f"{status['quorum']['have']}, needed {status['quorum']['need']}"
    if not status["quorum"]["ok"]:
        return HealthAnswer(False, f"{status['local']} has no quorum: weight {weights}")
    return HealthAnswer(True, f"{status['local']} has a quorum: weight {weights}")


def healthy(status: StatusReply, _age_s: float) -> HealthAnswer:
    """Succeed if this node's checks, network and stored state are all in working order."""
    me = status["local"]
    if not local_node(status)["healthy"]:
        return HealthAnswer(
            False, f"{me} is unhealthy: {status['unfit'] or 'its lifecheck failed'}"
        )
    if status["uplink"] or status["state"] == "IN_NW_TROUBLE":
        return HealthAnswer(
            False, f"{me} has no usable network: {status['uplink'] or 'until it is stable'}"
        )
    if status["memory"] != "intact":
        return HealthAnswer(False, f"{me} does not vote: its state is {status['memory']}")
    return HealthAnswer(True, f"{me} is healthy ({status['state']})")


def ready(status: StatusReply, age_s: float) -> HealthAnswer:
    """Always succeed: having a status proves that the node process responds."""
    return HealthAnswer(
        True, f"{status['local']} answers ({status['state']}), asked {age_s:.3f} s ago"
    )


def agent(status: StatusReply, age_s: float) -> str:
    """Return the line for HAProxy's agent check. HAProxy displays the text after `#`.

    A drained node gets no new connections, but keeps its existing ones.
    """
    if local_node(status)["drained"]:
        return "drain"
    found = serving(status, age_s)
    return "up ready" if found.is_yes else f"down #{found.why}"


def local_node(status: StatusReply) -> NodeStatus:
    """Return the row of `status` that describes the node that sent it; the row always exists."""
    return next(row for row in status["nodes"] if row["name"] == status["local"])


CHECKS: Final[Mapping[str, Callable[[StatusReply, float], HealthAnswer]]] = {
    "/leader": leader,
    "/standby": standby,
    "/quorum": quorum,
    "/healthy": healthy,
    "/readyz": ready,
    "/serving": serving,
}
"""The function that decides between 200 and 503 for each path, given a status and its age."""
