"""The states and problem codes of the failover readiness in a status reply.

The values are public: they appear in peer messages, status replies and metrics
(docs/reference/commands.md, "Failover readiness").
"""

from enum import IntEnum, StrEnum
from typing import Final, NamedTuple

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


class FailoverCode(StrEnum):
    # Found by the affected node, and sent to its peers.
    DISK_FAILING = "disk_failing"
    DISK_HUNG = "disk_hung"
    DISK_SLOW = "disk_slow"
    DISK_FULL = "disk_full"
    STATE_FILE_UNUSABLE = "state_file_unusable"
    STORAGE_BAD = "storage_bad"
    GUARDIAN_SILENT = "guardian_silent"
    CANNOT_ESCALATE = "cannot_escalate"
    HOOK_FAILED = "hook_failed"
    VIP_LINK_DOWN = "vip_link_down"
    KEEPER_DOWN = "keeper_down"
    RUNNER_DOWN = "runner_down"
    AGENT_UNUSABLE = "agent_unusable"
    FENCE_UNUSABLE = "fence_unusable"
    FENCE_DEGRADED = "fence_degraded"
    SERVICE_FAILED = "service_failed"
    SERVICE_REPLICATION = "service_replication"
    CONFIG_FILE_INVALID = "config_file_invalid"
    KEY_FILE_OUTDATED = "key_file_outdated"
    NOT_FOLLOWING = "not_following"
    STARTING = "starting"
    ARP_CACHE = "arp_cache"
    VIP_CONFLICT = "vip_conflict"
    GATEWAY_SILENT = "gateway_silent"
    TAKEOVER_BLOCKED = "takeover_blocked"
    VIP_UNSEEN = "vip_unseen"

    # Found by the probes of the VIPs.
    VIP_UNREACHABLE = "vip_unreachable"
    VIP_NETWORK = "vip_network"
    SERVICE_UNREACHABLE = "service_unreachable"
    SERVICE_UNVERIFIED = "service_unverified"

    # Found by the providers of external addresses.
    EXTERNAL_ABSENT = "external_absent"
    EXTERNAL_CONTESTED = "external_contested"
    PROVIDER_FAILED = "provider_failed"
    PROVIDER_WARNING = "provider_warning"

    # Shown by a status reply. Any other alarm has its name in lower case as its code.
    NOT_A_MEMBER = "not_a_member"
    TAKING_OVER = "taking_over"
    VIP_ABSENT = "vip_absent"
    SERVICE_DOWN = "service_down"
    SERVICE_STOP_FAILED = "service_stop_failed"
    ONE_WAY_LINK = "one_way_link"
    UNSETTLED = "unsettled"
    UNHEALTHY = "unhealthy"
    CALLED_DEAD = "called_dead"
    WARNING = "warning"
    POSTGRESQL_WARNING = "postgresql_warning"

    # Derived from the state of the cluster.
    UNREACHABLE = "unreachable"
    LINK_DOWN = "link_down"
    CANNOT_VOTE = "cannot_vote"
    INELIGIBLE = "ineligible"
    LAST_RESORT = "last_resort"
    DRAINED = "drained"
    SERVICES_MISSING = "services_missing"
    VIPS_MISSING = "vips_missing"
    HOOKS_MISSING = "hooks_missing"
    CHECK_FAILED = "check_failed"
    CHECKS_SILENT = "checks_silent"
    MONITORS_MISSING = "monitors_missing"
    INTERNAL_ERROR = "internal_error"
    UNVERIFIED = "unverified"
    CONFIG_DIFFERS = "config_differs"
    UNREADY_PREFERRED = "unready_preferred"
    NO_PRIMARY = "no_primary"
    STANDBYS_MISSING = "standbys_missing"
    ARP_UNANSWERED = "arp_unanswered"
    ROUTER_SILENT = "router_silent"
    ROUTE_MISSING = "route_missing"
    ROUTE_DIFFERS = "route_differs"
    FORWARDING_OFF = "forwarding_off"
    MTU_SMALLER = "mtu_smaller"
    NETWORK_UNVERIFIED = "network_unverified"
    DRILL_FAILED = "drill_failed"
    DRILL_RUNNING = "drill_running"
    NO_COORDINATOR = "no_coordinator"
    NO_OTHER_MEMBER = "no_other_member"
    NO_QUORUM = "no_quorum"
    EXTERNAL = "external"
    OPERATOR_NEEDED = "operator_needed"


class Severity(StrEnum):
    """How serious a problem is, worst first. Only the first two make `status` exit with 1."""

    OUTAGE = "outage"
    """Clients are affected now."""
    PROBLEM = "problem"
    WARNING = "warning"
    NOTE = "note"
    """Information only: the condition is intended, such as a drain, or cannot be verified."""


class Impact(IntEnum):
    """What a problem prevents, in order of increasing impact.

    With LEAD, the affected node cannot become coordinator. With VOTE, it cannot vote either. With
    FAILOVER, no node at all can take over.
    """

    NONE = 0
    LEAD = 1
    VOTE = 2
    FAILOVER = 3


class Problem(NamedTuple):
    """A fault of `node`, or of the cluster. `text` is one sentence, and `remedy` one next step."""

    node: str | None
    code: str
    impact: Impact
    """What the problem prevents.

    A failover assumes that the coordinator is gone, so LEAD and VOTE do not matter for that node.
    """
    text: str
    remedy: str
    severity: Severity = Severity.PROBLEM
    explains: tuple[str, ...] = ()
    """The codes of other problems that are consequences of this problem.

    Such problems of the same node or of the whole cluster are hidden, so only the cause is
    reported.
    """
    allows_switchover: bool = False
    """True if the problem hinders only a failover, and a planned switchover still works."""
    wins_anyway: bool = False
    """True if the election ignores the problem, so the node may still become and stay leader."""
    is_detailed: bool = False
    """True if this replaces a less specific problem with the same node and code."""
    switchover_remedies: tuple[tuple[str, str], ...] = ()
    """For a problem of the coordinator: each standby that lacks it, with the advice to move there.

    That advice replaces `remedy` if nothing prevents the switchover.
    """

    @property
    def blocks_switchover(self) -> bool:
        also = (FailoverCode.LINK_DOWN, FailoverCode.SERVICE_REPLICATION)
        is_unfit = self.impact in (Impact.LEAD, Impact.VOTE) or self.code in also
        return is_unfit and self.node is not None and not self.allows_switchover

    def encoded(self) -> FailoverProblem:
        return {
            "node": self.node,
            "code": str(self.code),
            "text": self.text,
            "remedy": self.remedy,
            "blocking": self.impact > Impact.NONE,
            "severity": self.severity.value,
            "blocks_switchover": self.blocks_switchover,
        }


LEADERLESS: Final = (FailoverCode.NO_COORDINATOR, FailoverCode.NOT_A_MEMBER)
"""The problem codes which mean that the reporting node knows no coordinator."""
POSTGRESQL_PREFIX: Final = "postgresql_"
"""The prefix of the codes of problems that a node's PostgreSQL manager reports."""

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
