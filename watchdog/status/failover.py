"""The states and problem codes of the failover readiness in a status reply.

The values are public: they appear in peer messages, status replies and metrics
(docs/reference/commands.md, "Failover readiness").
"""

from enum import StrEnum
from typing import Final

from watchdog.conditions.codes import POSTGRESQL_PREFIX, Code, Severity
from watchdog.conditions.model import Impact, Problem
from watchdog.status.reply import FailoverProblem, FailoverStatus


class FailoverState(StrEnum):
    READY = "ready"
    """If the coordinator died now, one of the candidates would take over."""
    MANUAL = "manual"
    """The standby of a pair is ready, but needs the operator if the coordinator dies silently."""
    NOT_READY = "not_ready"
    MAINTENANCE = "maintenance"
    """Only a drain or a pause prevents a failover."""
    UNAVAILABLE = "unavailable"
    """The configuration allows no automatic failover from the current coordinator."""
    UNKNOWN = "unknown"


FailoverCode = Code
__all__ = ["POSTGRESQL_PREFIX", "Impact", "Problem", "Severity"]


def encoded(problem: Problem) -> FailoverProblem:
    return {
        "node": problem.node,
        "code": str(problem.code),
        "text": str(problem.text),
        "remedy": str(problem.remedy),
        "blocking": problem.impact > Impact.NONE,
        "severity": problem.severity.value,
        "blocks_switchover": problem.blocks_switchover,
    }


LEADERLESS: Final = (FailoverCode.NO_COORDINATOR, FailoverCode.NOT_A_MEMBER)
"""The problem codes which mean that the reporting node knows no coordinator."""

RESET_REMEDY: Final = "; after the repair: quorumdog service reset "
"""The advice at the end of the text of the alarm SERVICE_FAILED.

It is cut off when the alarm becomes a problem, which has its own field for the remedy.
"""

ALARM_CODES: Final = {
    "STORAGE_BAD": FailoverCode.STORAGE_BAD,
    "GUARDIAN_SILENT": FailoverCode.GUARDIAN_SILENT,
    "NOT_READY": FailoverCode.CANNOT_ESCALATE,
    "VIP_LINK_DOWN": FailoverCode.VIP_LINK_DOWN,
    "ARP_CACHE": FailoverCode.ARP_CACHE,
    "AGENT_UNUSABLE": FailoverCode.AGENT_UNUSABLE,
    "FENCE_UNUSABLE": FailoverCode.FENCE_UNUSABLE,
    "FENCE_DEGRADED": FailoverCode.FENCE_DEGRADED,
    "SERVICE_FAILED": FailoverCode.SERVICE_FAILED,
    "HOOK_FAILED": FailoverCode.HOOK_FAILED,
    "VIP_CONFLICT": FailoverCode.VIP_CONFLICT,
    "GATEWAY_SILENT": FailoverCode.GATEWAY_SILENT,
    "TAKEOVER_BLOCKED": FailoverCode.TAKEOVER_BLOCKED,
    "VIP_UNSEEN": FailoverCode.VIP_UNSEEN,
    "CONFIG_FILE_INVALID": FailoverCode.CONFIG_FILE_INVALID,
    "KEY_FILE_OUTDATED": FailoverCode.KEY_FILE_OUTDATED,
}
"""The alarms that concern a failover, with their problem codes."""
WITHOUT_ALARM: Final = (FailoverCode.DISK_SLOW, FailoverCode.DISK_FULL)
"""The results of a node's self-test that raise no alarm, because a failover still works."""


def headline(failover: FailoverStatus) -> str:
    """Return the verdict in one line, such as `ready (b, c)` or `NOT READY: b is not reachable`."""
    state, cause = failover["state"], main_problem(failover)
    if state == FailoverState.READY:
        return f"ready ({', '.join(failover['candidates'])})"
    words = "NOT READY" if state == FailoverState.NOT_READY else state
    return f"{words}: {cause['text']}" if cause else words


def main_problem(failover: FailoverStatus) -> FailoverProblem | None:
    """Return the problem that explains why no failover is possible; None if one is."""
    is_ready = failover["state"] == FailoverState.READY
    return None if is_ready else next(iter(failover["problems"]), None)
