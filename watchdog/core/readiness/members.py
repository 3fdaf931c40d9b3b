"""Finds the problems in the state, the eligibility and the findings of each member."""

from collections.abc import Iterator, Sequence
from typing import Final

from watchdog.core.readiness.evidence import Evidence, Workloads, hears
from watchdog.core.states import State
from watchdog.core.status import CoreNodeStatus
from watchdog.status import legacy
from watchdog.status.failover import (
    ALARM_CODES,
    FailoverCode,
    Impact,
    Problem,
    Severity,
)
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.status.symptoms import SEE_LOG, attributed, split_remedy

_DISK: Final = "check the disk of data_dir on {node} (`dmesg`, `df`, `mount`)"
_ROUTES: Final = "check the routes and firewalls between them"
_FENCE: Final = "run `quorumdog fence test` on {node}, and check the device and `fence_params`"
FINDINGS: Final[dict[str, tuple[Impact, str, str]]] = {
    FailoverCode.DISK_FAILING: (Impact.VOTE, "{node} cannot write to its disk", _DISK),
    FailoverCode.DISK_HUNG: (Impact.VOTE, "the disk of {node} does not respond", _DISK),
    FailoverCode.STORAGE_BAD: (Impact.VOTE, "{node} cannot store its vote", _DISK),
    FailoverCode.DISK_SLOW: (
        Impact.NONE,
        "the disk of {node} is slow, which delays a failover",
        "reduce the load on that disk, or move data_dir to a faster one",
    ),
    FailoverCode.DISK_FULL: (Impact.NONE, "the disk of {node} is full", "free some space there"),
    FailoverCode.STATE_FILE_UNUSABLE: (
        Impact.NONE,
        "the election state of {node} would not survive a restart",
        "repair data_dir on {node}, then restart quorumdog there while the other nodes are up",
    ),
    FailoverCode.GUARDIAN_SILENT: (
        Impact.LEAD,
        "{node} cannot take over",
        "check with `ps` on {node} whether quorumdog is stopped or the machine is overloaded",
    ),
    FailoverCode.CANNOT_ESCALATE: (
        Impact.LEAD,
        "{node} cannot take over",
        "fix that on {node}, and verify it with `quorumdog check`",
    ),
    FailoverCode.HOOK_FAILED: (
        Impact.LEAD,
        "",
        "repair the hook, then verify it with `quorumdog drill {node}`",
    ),
    FailoverCode.VIP_LINK_DOWN: (
        Impact.LEAD,
        "{node} cannot serve a VIP",
        "check `ip link` on {node}, the cable and the switch",
    ),
    FailoverCode.KEEPER_DOWN: (
        Impact.VOTE,
        "{node} cannot take part in a PostgreSQL failover",
        "see quorumdog's log on {node}, or restart quorumdog there",
    ),
    FailoverCode.RUNNER_DOWN: (
        Impact.LEAD,
        "{node} cannot manage services or fencing",
        "see quorumdog's log on {node}, or restart quorumdog there",
    ),
    FailoverCode.AGENT_UNUSABLE: (
        Impact.LEAD,
        "{node} cannot take over",
        "install or restore that on {node}",
    ),
    FailoverCode.FENCE_UNUSABLE: (Impact.LEAD, "{node} cannot fence", _FENCE),
    FailoverCode.FENCE_DEGRADED: (Impact.NONE, "{node} could not fence a standby", _FENCE),
    FailoverCode.SERVICE_FAILED: (
        Impact.LEAD,
        "",
        "repair it, then run `quorumdog service reset`",
    ),
    FailoverCode.CONFIG_FILE_INVALID: (
        Impact.NONE,
        "the configuration file of {node} would not survive a restart",
        "run `quorumdog check` on {node}, and correct the file",
    ),
    FailoverCode.KEY_FILE_OUTDATED: (
        Impact.NONE,
        "the key file of {node} would not survive a restart",
        "run `quorumdog key save` on {node}",
    ),
    FailoverCode.NOT_FOLLOWING: (
        Impact.LEAD,
        "PostgreSQL on {node} does not follow the primary yet",
        "wait until it has rejoined, or see its server log",
    ),
    FailoverCode.ARP_CACHE: (
        Impact.FAILOVER,
        "a switch answers for {vip} from its cache, so no node would take over from {node}",
        'turn off ARP suppression for it; without two_node, on_conflict = "takeover" also helps',
    ),
    FailoverCode.VIP_CONFLICT: (
        Impact.NONE,
        "{vip} is also used by {machine}",
        "remove the address from that machine",
    ),
    FailoverCode.GATEWAY_SILENT: (
        Impact.LEAD,
        "{node} gets no answer from a gateway",
        "check cluster.gateway and the network of the VIP on {node}",
    ),
    FailoverCode.TAKEOVER_BLOCKED: (
        Impact.FAILOVER,
        "{machine} also answers for {vip}, so no node would take over from {node}",
        "remove the address from that machine, or turn off its proxy ARP or ARP suppression",
    ),
    FailoverCode.VIP_UNSEEN: (
        Impact.NONE,
        "{node} gets no ARP or NDP answer for the VIP, so a firewall would cause two holders",
        'connect the nodes at layer 2, or add a witness instead of two_node = "gateway"',
    ),
    FailoverCode.STARTING: (
        Impact.LEAD,
        "{node} has not checked its services yet",
        "wait a few seconds, or see quorumdog's log on {node}",
    ),
}
"""The impact, the description and the remedy of each problem that a node reports about itself.

The description is empty if the node's own text is a complete sentence.
"""
_NETWORK_MANAGER: Final = "stop NetworkManager, netplan or scripts on {node} from changing the VIPs"
ALARMS: Final[dict[str, tuple[Impact, str]]] = {
    "de_escalation_failed": (Impact.NONE, "stop what the hook should have stopped on {node}"),
    "duplicate_node": (Impact.NONE, "switch off the clone"),
    "fence_failed": (Impact.NONE, _FENCE),
    "file_outdated": (Impact.NONE, "run `quorumdog check` on {node}, and correct the file"),
    "firewall_file_unsafe": (Impact.NONE, "run `quorumdog check` on {node}"),
    "gate_was_gone": (Impact.NONE, "stop the firewall of {node} from flushing all nftables tables"),
    "handover_failed": (Impact.NONE, "correct that, then run `quorumdog switchover`"),
    "hook_not_repeated": (Impact.NONE, "run `quorumdog hook test escalation` on {node}"),
    "ledger_failed": (Impact.LEAD, _DISK),
    "members_differ": (Impact.NONE, "give all nodes the same [nodes] table (docs/changes.md)"),
    "off_failed": (Impact.LEAD, "remove that address or process on {node}"),
    "peer_link_down": (Impact.NONE, "check the cable and the firewall of that link"),
    "route_failed": (Impact.NONE, "run `quorumdog check` on {node}"),
    FailoverCode.SERVICE_REPLICATION: (Impact.FAILOVER, "repair the replication on {node}"),
    "service_stop_failed": (Impact.LEAD, "kill the service on {node}, or reset that machine"),
    "service_uncontained": (Impact.NONE, "set `fence` or `watchdog_device` in [cluster]"),
    "split_brain": (Impact.NONE, "run `quorumdog why`, and check the data of both nodes"),
    "switchover_failed": (Impact.NONE, "correct that, then run `quorumdog switchover`"),
    "targets_silent": (Impact.NONE, "check the targets of that check, and the gateway"),
    "two_node_mismatch": (Impact.NONE, "use the same release and `two_node` on both nodes"),
    "verdicts_wander": (Impact.NONE, "check the external lifechecks"),
    "vip_claimed": (Impact.NONE, "remove the address from that machine"),
    "vip_failed": (Impact.LEAD, "run `quorumdog check` on {node}"),
    "vip_left_out": (Impact.LEAD, "run `quorumdog check` on {node}"),
    "vip_was_gone": (Impact.NONE, _NETWORK_MANAGER),
    "vip_was_left": (Impact.NONE, _NETWORK_MANAGER),
    "wall_clocks_differ": (Impact.NONE, "check NTP on both nodes"),
}
"""The impact and the default remedy of each alarm that has no entry in FINDINGS."""
SEVERITIES: Final[dict[str, Severity]] = {
    FailoverCode.DISK_SLOW: Severity.WARNING,
    FailoverCode.DISK_FULL: Severity.WARNING,
    FailoverCode.NOT_FOLLOWING: Severity.WARNING,
    FailoverCode.STARTING: Severity.NOTE,
}
"""The minor findings. They change the exit code of `status` only if they prevent a failover."""
WITHOUT_DETAIL: Final = (
    FailoverCode.NOT_FOLLOWING,
    FailoverCode.ARP_CACHE,
    FailoverCode.GATEWAY_SILENT,
    FailoverCode.TAKEOVER_BLOCKED,
    FailoverCode.VIP_CONFLICT,
    FailoverCode.VIP_UNSEEN,
)
"""The findings whose own text would only repeat the description and the remedy."""
ONLY_FAILOVER: Final = (FailoverCode.FENCE_UNUSABLE, FailoverCode.GATEWAY_SILENT)

NO_VOTE_STATES: Final = {
    State.LOADING.value: "it is starting, or recovering its election state",
    State.IN_NW_TROUBLE.value: "its cluster address or interface is unusable",
}
NO_VOTE_REASONS: Final = (ReasonCode.STORAGE_BAD, ReasonCode.STOP)
HIDDEN_REASONS: Final[dict[str, ReasonCode]] = {
    FailoverCode.LAST_RESORT: ReasonCode.VETOED,
    FailoverCode.INELIGIBLE: ReasonCode.OTHER,
}
"""The findings that say why a PostgreSQL standby could not lead even without the primary."""


def problems(cluster: Evidence) -> Iterator[Problem]:
    present = []
    for row in cluster.rows:
        name = row["name"]
        yield from of_member(row, cluster.workloads)
        if row is cluster.coordinator:
            continue
        if row["drained"]:
            remedy = f"when the work is done, run `quorumdog drain {name} --off`"
            text = f"{name} is drained"
            yield Problem(name, FailoverCode.DRAINED, Impact.LEAD, text, remedy, Severity.NOTE)
        elif row["reachable"] or any(hears(x, name) for x in cluster.rows if x is not row):
            present.append(row)
        else:
            remedy = f"start quorumdog on {name}, or repair its network"
            text = f"{name} is not reachable"
            yield Problem(name, FailoverCode.UNREACHABLE, Impact.VOTE, text, remedy)
    for one, other in ((x, y) for at, x in enumerate(present, 1) for y in present[at:]):
        if False in (hears(one, other["name"]), hears(other, one["name"])):
            text = f"{one['name']} and {other['name']} cannot reach each other"
            yield Problem(None, FailoverCode.LINK_DOWN, Impact.LEAD, text, _ROUTES)
    if (leader := cluster.coordinator) and leader["reachable"]:
        yield from _of_coordinator(cluster, leader, present)


def _of_coordinator(
    cluster: Evidence, leader: CoreNodeStatus, present: Sequence[CoreNodeStatus]
) -> Iterator[Problem]:
    name = leader["name"]
    for row in present:
        if False in (hears(leader, row["name"]), hears(row, name)):
            text = f"{name} and {row['name']} cannot reach each other"
            yield Problem(row["name"], FailoverCode.LINK_DOWN, Impact.NONE, text, _ROUTES)
    if cluster.is_paused and leader["reason_code"] is ReasonCode.POSTGRESQL:
        text = f"PostgreSQL on {name} is not running as the primary, and the cluster is paused"
        remedy = "start or promote that server, or allow a failover with `quorumdog resume`"
        yield Problem(name, FailoverCode.NO_PRIMARY, Impact.FAILOVER, text, remedy, Severity.OUTAGE)


def of_member(row: CoreNodeStatus, workloads: Workloads) -> Iterator[Problem]:
    """Yield the problems that a member reports about itself; none if it is unreachable."""
    if not row["reachable"]:
        return
    name, (code, reason) = row["name"], _ineligibility(row)
    found = [*_of_findings(row, workloads)]
    yield from found
    impact = max((one.impact for one in found), default=Impact.NONE)
    remedy = SEE_LOG.format(node=name)
    why = NO_VOTE_STATES.get(row["state"] or "", reason if code in NO_VOTE_REASONS else "")
    if why and impact < Impact.VOTE:
        text = f"{name} cannot vote: {why}"
        yield Problem(name, FailoverCode.CANNOT_VOTE, Impact.VOTE, text, remedy)
    elif impact or row["eligible"] or row["heir"] or row["role"] == "witness":
        return
    elif code is ReasonCode.VETOED:  # it yields only while a healthier node is alive
        text = f"{name} would take over only as a last resort: {reason}"
        yield Problem(name, FailoverCode.LAST_RESORT, Impact.LEAD, text, remedy)
    elif code is ReasonCode.ELSEWHERE or (code is ReasonCode.POSTGRESQL and not workloads.promotes):
        yield Problem(name, FailoverCode.EXTERNAL, Impact.LEAD, reason, "")
    elif code is ReasonCode.NO_QUORUM:
        text = f"{name} reaches too few members for a quorum"
        yield Problem(name, FailoverCode.UNSETTLED, Impact.LEAD, text, _ROUTES)
    else:
        reason = legacy.clause(reason)
        text = f"{name} is not eligible: {reason or 'it is still releasing the VIPs'}"
        remedy = "wait a second" if code is ReasonCode.RECOVERING else remedy
        yield Problem(name, FailoverCode.INELIGIBLE, Impact.LEAD, text, remedy, Severity.WARNING)


def _ineligibility(row: CoreNodeStatus) -> Reason:
    """Return why a member cannot lead, preferring a reason that would outlast the coordinator."""
    for code, text in row["findings"] or ():
        if code in HIDDEN_REASONS:
            return Reason(HIDDEN_REASONS[code], text)
    return Reason(row["reason_code"], row["reason"])


def _of_findings(row: CoreNodeStatus, workloads: Workloads) -> Iterator[Problem]:
    name, findings = row["name"], row["findings"]
    if findings is None:
        raised = (alarm for alarm in ALARM_CODES if alarm in row["alarms"])
        findings = tuple((ALARM_CODES[alarm], f"alarm {alarm}") for alarm in raised)
    for code, detail in findings:
        if code in HIDDEN_REASONS:
            continue
        if code not in FINDINGS:
            yield _of_alarm(row, code, detail)
            continue
        impact, what, remedy = FINDINGS[code]
        if code == FailoverCode.RUNNER_DOWN and workloads.has_fence:
            impact = Impact.VOTE  # a quorum of the runners must store who runs the services
        elif (code == FailoverCode.SERVICE_FAILED and name in workloads.recovered) or (
            code == FailoverCode.ARP_CACHE and row["role"] != "coordinator"
        ):
            impact = Impact.NONE
        cause, remedy = detail, remedy.format(node=name)
        # The self-test also finds a missing interface, but later and in other words.
        self_test = dict(findings).get(FailoverCode.CANNOT_ESCALATE, "")
        is_repeated = code == FailoverCode.VIP_LINK_DOWN and self_test.startswith("VIP ")
        if code in (FailoverCode.CANNOT_ESCALATE, FailoverCode.AGENT_UNUSABLE):
            cause, advice = split_remedy(detail)
            remedy = f"on {name}, {advice}" if advice else remedy
        text = what.format(node=name, **_addresses_in(detail))
        text += f": {cause}" if cause and code not in WITHOUT_DETAIL else ""
        yield Problem(
            name,
            code,
            impact,
            text if what else attributed(name, detail)[0],
            remedy,
            SEVERITIES.get(code, Severity.PROBLEM),
            explains=(FailoverCode.CANNOT_ESCALATE,) if is_repeated else (),
            allows_switchover=code in ONLY_FAILOVER and (row["eligible"] or row["heir"]),
        )


def _addresses_in(detail: str) -> dict[str, str]:
    """Return the VIP and the machine that a finding names. Every version sends only a text."""
    words = (word.strip("(),;") for word in detail.split())
    addresses = (word for word in words if word.count(".") == 3 or word.count(":") > 1)
    vip, mac = next(addresses, "a VIP"), next(addresses, "")
    machine = f"the machine with MAC address {mac}" if mac else "another machine"
    return {"vip": vip, "machine": machine}


def _of_alarm(row: CoreNodeStatus, code: str, message: str) -> Problem:
    """Return the problem for an alarm, or for a finding of a newer version."""
    name, (impact, usual) = row["name"], ALARMS.get(code, (Impact.NONE, SEE_LOG))
    text, remedy = attributed(name, message)
    severity = Severity.PROBLEM if code.upper() in row["alarms"] else Severity.WARNING
    return Problem(name, code, impact, text, remedy or usual.format(node=name), severity)
