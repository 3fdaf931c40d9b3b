"""Stable codes for why a node is ineligible, is unreachable, or has stepped down.

Programs must test the `ReasonCode`, never the accompanying text. The values are public: they appear
in peer messages, status replies and log events (docs/reference/conditions.md).
"""

from enum import StrEnum
from typing import Final, NamedTuple


class ReasonCode(StrEnum):
    NONE = ""
    OTHER = "other"
    """Any reason for which this version has no code."""

    # Why a node is ineligible.
    WITNESS = "witness"
    NOT_A_VOTER = "not_a_voter"
    STATE_LOST = "state_lost"
    SITTING_OUT = "sitting_out"
    DRAINED = "drained"
    UNHEALTHY = "unhealthy"
    RECOVERING = "recovering"
    VIP_LINK_DOWN = "vip_link_down"
    VETOED = "vetoed"
    ESCALATION_FAILED = "escalation_failed"
    RIVAL_COORDINATOR = "rival_coordinator"
    NETWORK_LOST = "network_lost"
    STOP = "stop"
    GUARDIAN_SILENT = "guardian_silent"
    STORAGE_BAD = "storage_bad"
    FENCE_PENDING = "fence_pending"
    NO_QUORUM = "no_quorum"
    PROMISES_TOO_SHORT = "promises_too_short"

    # Why a check or a resource manager keeps the VIPs off a healthy node.
    ELSEWHERE = "elsewhere"
    POSTGRESQL = "postgresql"
    SERVICE_FAILED = "service_failed"
    SERVICE_STOP_FAILED = "service_stop_failed"
    SERVICE_DATA = "service_data"
    FENCE_FAILED = "fence_failed"

    # Why a peer is unreachable.
    NEVER_SEEN = "never_seen"
    SILENT = "silent"
    DISCONNECTED = "disconnected"
    CLOSED_BY_PEER = "closed_by_peer"
    REJECTED = "rejected"
    OTHER_MEMBERS = "other_members"
    SEPARATED = "separated"
    OTHER_CLUSTER = "other_cluster"
    OTHER_PROTOCOL = "other_protocol"
    STOPPED = "stopped"

    # Why the coordinator changed, in addition to the codes above.
    FIRST_SEEN = "first_seen"
    SWITCHOVER = "switchover"
    SCHEDULED_SWITCHOVER = "scheduled_switchover"
    FAILBACK = "failback"
    VOTER_STOPPED = "voter_stopped"
    PRIORITY_LOWERED = "priority_lowered"
    CALLED_DEAD = "called_dead"
    LEASE_LOST = "lease_lost"
    GUARDIAN_WENT_OFF = "guardian_went_off"
    GUARDIAN_LOST = "guardian_lost"
    NODE_DIED = "node_died"
    HOOK_FAILED = "hook_failed"
    NOT_ESCALATED = "not_escalated"
    VIP_CONFLICT = "vip_conflict"
    SPLIT_BRAIN = "split_brain"
    MEMBERS_CHANGED = "members_changed"
    LEFT_OUT = "left_out"
    CLOCK_JUMPED = "clock_jumped"

    @classmethod
    def _missing_(cls, _value: object) -> "ReasonCode":
        return cls.OTHER  # a code of a newer version


ANSWERING_CODES: Final = (
    ReasonCode.REJECTED,
    ReasonCode.OTHER_MEMBERS,
    ReasonCode.SEPARATED,
    ReasonCode.OTHER_CLUSTER,
    ReasonCode.OTHER_PROTOCOL,
)
"""The codes which mean that an unreachable peer is running, but cannot work with this node."""
SERVICE_CODES: Final = (ReasonCode.SERVICE_FAILED, ReasonCode.SERVICE_STOP_FAILED)
ELSEWHERE_CODES: Final = (
    ReasonCode.ELSEWHERE,
    ReasonCode.POSTGRESQL,
    ReasonCode.FENCE_FAILED,
    ReasonCode.SERVICE_DATA,
    *SERVICE_CODES,
)
"""The codes which mean that the node is healthy, but that the VIPs belong on another node."""


class ReasonForm(StrEnum):
    """Selects the wording of a reason. No decision depends on it.

    A reason has one field, its detail. The text is the form's prefix followed by that field, so the
    field does not travel twice. A prefix must never change: add a form instead.
    """

    NONE = ""
    """No form was sent. `legacy.reason` then derives one from the text."""
    PLAIN = "plain"
    LABELLED = "labelled"
    """The prefix is the code."""
    ELSEWHERE = "elsewhere"
    SERVICE = "service"
    SERVER = "server"
    """The detail is a full sentence about PostgreSQL."""
    SERVER_IS = "server_is"
    """The detail is a noun phrase, such as "a standby of a"."""
    SERVER_DOES = "server_does"
    """The detail is a predicate, such as "waits for a"."""
    SERVER_IT = "server_it"
    """The detail is a sentence whose subject is IT, such as "it does not run"."""
    UNATTENDED = "unattended"
    """The node process reports on PostgreSQL in place of the keeper."""
    REMOVAL = "removal"
    """A switchover that precedes the removal of the former coordinator from the members."""
    HANDED_OVER = "handed_over"
    """The former coordinator is reachable, but has sent no reason, as if it never had the VIPs."""


NOT_HERE: Final = "not here: "
SERVER: Final = "PostgreSQL: "
IT: Final = "it "
_WORDINGS: Final = {
    ReasonForm.ELSEWHERE: (NOT_HERE, "{detail}"),
    ReasonForm.SERVICE: (f"{NOT_HERE}service ", "service {detail}"),
    ReasonForm.SERVER: (NOT_HERE + SERVER, "{detail} (PostgreSQL)"),
    ReasonForm.SERVER_IS: (NOT_HERE + SERVER, "its PostgreSQL server is {detail}"),
    ReasonForm.SERVER_DOES: (NOT_HERE + SERVER, "its PostgreSQL server {detail}"),
    ReasonForm.SERVER_IT: (NOT_HERE + SERVER, "its PostgreSQL server {predicate}"),
    ReasonForm.UNATTENDED: (SERVER, SERVER + "{detail}"),
}
"""The prefix and the clause of each form."""


class Reason(NamedTuple):
    """Why something happened: a stable code for programs, and a text for operators."""

    code: ReasonCode
    text: str
    form: ReasonForm = ReasonForm.PLAIN

    @classmethod
    def of(cls, code: ReasonCode, detail: str = "") -> "Reason":
        """Return a reason whose text is the code itself, followed by `detail` if there is one."""
        if not detail:
            return cls(code, code.value)
        return cls(code, f"{code}: {detail}", ReasonForm.LABELLED)

    @classmethod
    def unattended(cls, detail: str) -> "Reason":
        return cls(ReasonCode.POSTGRESQL, SERVER + detail, ReasonForm.UNATTENDED)

    @property
    def prefix(self) -> str:
        if self.form is ReasonForm.LABELLED:
            return f"{self.code}: "
        return _WORDINGS[self.form][0] if self.form in _WORDINGS else ""

    @property
    def detail(self) -> str:
        """The reason for a sentence that already states its category."""
        return self.text[len(self.prefix) :]

    @property
    def clause(self) -> str:
        """The reason for a sentence that only names the node."""
        if self.form not in _WORDINGS:
            return self.text
        return _WORDINGS[self.form][1].format(detail=self.detail, predicate=self.detail[len(IT) :])


NO_REASON: Final = Reason(ReasonCode.NONE, "", ReasonForm.NONE)
DRILL_REASON: Final = "quorumdog drill"
"""The reason text of the switchovers that a drill requests."""
