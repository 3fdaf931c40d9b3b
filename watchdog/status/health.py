"""The health criteria that `quorumdog status` and the web page must agree on."""

from typing import Final

from watchdog.status import services
from watchdog.status.reply import CheckStatus, NodeStatus, StatusReply

SETTLED: Final = ("STANDBY", "COORDINATOR")


def is_removed(body: StatusReply) -> bool:
    return bool(body["membership"] and body["membership"]["standing"] == "removed")


def is_taking_over(body: StatusReply) -> bool:
    """Return whether the coordinator is still taking over: not ready, but no service has failed."""
    return not body["coordinator_ready"] and not services.failure(body)


def working_nodes(body: StatusReply) -> list[NodeStatus]:
    """Return the nodes that are not drained, the unreachable ones first."""
    return sorted((n for n in body["nodes"] if not n["drained"]), key=lambda n: n["reachable"])


def coded_warnings(body: StatusReply) -> list[tuple[str, str]]:
    """Return each warning as (code, text). The codes are `alarm`, `postgresql` and `other`."""
    return list(zip(body["warning_codes"], body["warnings"], strict=True))


def is_elsewhere(check: CheckStatus) -> bool:
    """Return whether a check is down only because its service runs on another node."""
    return check["verdict"] == "down" and check["on_fail"] == "elsewhere"


def is_failing(check: CheckStatus) -> bool:
    """Return whether a check is down, or is up only because `quorumdog check set` relaxed it."""
    return bool(check["overdue"]) or (check["verdict"] == "down" and not is_elsewhere(check))
