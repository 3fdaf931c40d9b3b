"""The states of the failover readiness in a status reply.

The values are public: they appear in peer messages, status replies and metrics
(docs/reference/commands.md, "Failover readiness").
"""

from enum import StrEnum
from typing import Final

from watchdog.conditions.codes import Code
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


LEADERLESS: Final = (Code.NO_COORDINATOR, Code.NOT_A_MEMBER)
"""The problem codes which mean that the reporting node knows no coordinator."""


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
