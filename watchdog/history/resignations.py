"""Describes each reason for which a coordinator steps down, for `why` and `status`."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from watchdog.status.reasons import ReasonCode

KILLED: Final = "the guardian of {former} was killed or crashed; the machine kept running"
KILLED_HINT: Final = "what killed it: `journalctl -k` and the unit's log on {former}"


class ResignationReason(NamedTuple):
    events: tuple[str, ...]
    """The names of the log events that can explain this step-down, in order of preference."""
    text: str
    """The template of the explanation to use if no matching log event was recorded.

    The field `rest` is empty, or a colon and the details.
    """
    hint: str


_SERVICE: Final = "the service on {former}, and `quorumdog status` there"
_GUARDIAN: Final = "the guardian's messages in the log of {former}"
NETWORK_HINT: Final = "the network between {former} and the other nodes"
REASONS: Final[Mapping[ReasonCode, ResignationReason]] = {
    ReasonCode.UNHEALTHY: ResignationReason(
        ("check_down", "inform_received"), "{former} was reported as unhealthy{rest}", _SERVICE
    ),
    ReasonCode.ELSEWHERE: ResignationReason(
        ("check_elsewhere",),
        "the service was not running on {former}{rest}",
        "what moves the service",
    ),
    ReasonCode.POSTGRESQL: ResignationReason(
        (), "PostgreSQL on {former} was unavailable{rest}", "the log of PostgreSQL on {former}"
    ),
    ReasonCode.SERVICE_DATA: ResignationReason(
        ("service_failed", "service_ordered"),
        "a replicated service on {former} had failed, or ranked behind a replica{rest}",
        "the log of the service on {former}",
    ),
    ReasonCode.FENCE_FAILED: ResignationReason(
        (),
        "fencing failed on {former}{rest}",
        "the output of the fence agent in the log of {former}",
    ),
    ReasonCode.PRIORITY_LOWERED: ResignationReason(
        ("check_down",),
        "a check lowered the priority of {former}, so another node was preferred",
        _SERVICE,
    ),
    ReasonCode.CALLED_DEAD: ResignationReason(
        ("inform_received", "verdict"),
        "a quorum of nodes reported {former} as dead",
        "`event=verdict` in the logs of the other nodes",
    ),
    ReasonCode.STOP: ResignationReason(
        ("stop_requested",),
        "the daemon of {former} was stopped",
        "who stopped it: an upgrade, a shutdown, `journalctl -u quorumdog` on {former}",
    ),
    ReasonCode.VOTER_STOPPED: ResignationReason(
        ("prepares",),
        "so many daemons were stopped that {former} had no quorum left, and it stepped down",
        "`event=stop_requested` in the logs of the other nodes",
    ),
    ReasonCode.NETWORK_LOST: ResignationReason(
        ("network_lost",),
        "{former} lost its network",
        "`ip link`, cable and switch port of {former}",
    ),
    ReasonCode.VIP_LINK_DOWN: ResignationReason(
        (), "the interface of a VIP was down on {former}{rest}", "`ip link`, cable and switch"
    ),
    ReasonCode.LEASE_LOST: ResignationReason(
        ("guardian_stalled", "node_stalled"),
        "{former} lost contact with a quorum, although its own interface was up{votes}",
        NETWORK_HINT,
    ),
    ReasonCode.GUARDIAN_WENT_OFF: ResignationReason(
        ("guardian_stalled", "node_stalled", "vip_failed", "watchdog_failed", "sentinel_lost"),
        "the guardian of {former} released the VIPs{rest}",
        _GUARDIAN,
    ),
    ReasonCode.GUARDIAN_SILENT: ResignationReason(
        ("guardian_stalled",), "the guardian of {former} stopped responding", _GUARDIAN
    ),
    ReasonCode.GUARDIAN_LOST: ResignationReason((), KILLED, KILLED_HINT),
    ReasonCode.HOOK_FAILED: ResignationReason(
        ("hook_ended",),
        "the escalation hook of {former} failed",
        "`quorumdog hook test escalation` on {former}",
    ),
    ReasonCode.NOT_ESCALATED: ResignationReason(
        ("ledger_failed", "vip_failed"),
        "{former} could not take the VIPs in time",
        f"{_GUARDIAN}, and its TCP connections to the peers",
    ),
    ReasonCode.VIP_CONFLICT: ResignationReason(
        ("vip_claimed", "alarm"),
        "another machine answered for a VIP",
        "the machine with this hardware address",
    ),
    ReasonCode.SPLIT_BRAIN: ResignationReason(
        (),
        "{former} learned of a second coordinator, and stepped down",
        "whether the machine of {former} was paused or restored",
    ),
    ReasonCode.STORAGE_BAD: ResignationReason(
        ("alarm",), "{former} could not save its state", "`df` and `dmesg` on {former}"
    ),
    ReasonCode.MEMBERS_CHANGED: ResignationReason(
        ("members_changed",), "{former} received a newer member list", "`quorumdog status`"
    ),
    ReasonCode.CLOCK_JUMPED: ResignationReason(
        ("clock_jumped",),
        "the machine {former} was suspended or paused",
        "suspend, live migration or snapshots of {former}",
    ),
    ReasonCode.FAILBACK: ResignationReason(
        (),
        "{former} gave the VIPs back to a node of higher priority",
        "`failback` in the configuration file",
    ),
}
