"""Finds the problems that would keep a member from voting or from taking over.

The inputs are each member's state, its eligibility and its *findings*: the problems that it has
detected itself and sent to its peers, each as a code and a text.

`requirement_problems` verifies that each standby has what the coordinator has, and that every
node's checks pass. Only the meaning of the configurations is compared. Interface names, priorities,
paths, parameters and the contents of scripts may differ between nodes.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from watchdog.core.members.roster import CALLED_DEAD_RANK
from watchdog.core.readiness.evidence import Evidence, Workloads, hears
from watchdog.core.states import State
from watchdog.core.status import CoreNodeStatus
from watchdog.status import facts, legacy, symptoms
from watchdog.status.failover import (
    ALARM_CODES,
    FailoverCode,
    Impact,
    Problem,
    Severity,
)
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.status.role import CHECKS, ROLE, ChecksFact, RoleFact, checks_of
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
        "check `ip link` on {node}, the cable, the switch and the option `interface`",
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
    "port_not_gated": (Impact.LEAD, 'correct that on {node}, or set gate = "none" in [cluster]'),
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
    "vip_flapping": (Impact.NONE, "run `quorumdog why`, and find out why a takeover causes that"),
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
        if row["reachable"] and row["rank"][0] == CALLED_DEAD_RANK and row["role"] != "witness":
            yield _called_dead(name)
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


def _called_dead(name: str) -> Problem:
    text = f"{name} is called dead by a quorum"
    return Problem(name, FailoverCode.CALLED_DEAD, Impact.LEAD, text, f"repair {name}")


def _of_coordinator(
    cluster: Evidence, leader: CoreNodeStatus, present: Sequence[CoreNodeStatus]
) -> Iterator[Problem]:
    name = leader["name"]
    for row in present:
        if False in (hears(leader, row["name"]), hears(row, name)):
            text = f"{name} and {row['name']} cannot reach each other"
            yield Problem(row["name"], FailoverCode.LINK_DOWN, Impact.NONE, text, _ROUTES)
    if leader["rank"][0] == CALLED_DEAD_RANK and not cluster.is_paused:
        yield _called_dead(name)._replace(severity=Severity.OUTAGE)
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
    elif impact or row["eligible"] or row["can_succeed"] or row["role"] == "witness":
        # A node that has just returned reports itself eligible until it has learned of the primary.
        if not impact and (service := workloads.stopped_replicas.get(name)):
            text, note = f"{service} is not running on {name} yet", Severity.NOTE
            yield Problem(name, FailoverCode.STARTING, Impact.LEAD, text, "", note)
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
    """Return why a member cannot lead.

    A PostgreSQL standby is always ineligible while the primary runs. So if the member also reports
    a reason that would still apply after the primary has failed, return that reason.
    """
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
            allows_switchover=code in ONLY_FAILOVER and (row["eligible"] or row["can_succeed"]),
        )


def _addresses_in(detail: str) -> dict[str, str]:
    """Extract the VIP and the MAC address of the conflicting machine from an alarm's text."""
    words = (word.strip("(),;") for word in detail.split())
    addresses = (word for word in words if word.count(".") == 3 or word.count(":") > 1)
    vip, mac = next(addresses, "a VIP"), next(addresses, "")
    machine = f"the machine with MAC address {mac}" if mac else "another machine"
    return {"vip": vip, "machine": machine}


def _of_alarm(row: CoreNodeStatus, code: str, message: str) -> Problem:
    """Return the problem for an alarm, or for a finding of a newer version."""
    name, (impact, usual) = row["name"], ALARMS.get(code, (Impact.NONE, SEE_LOG))
    text, remedy = attributed(name, message)
    alarm = code.upper()
    severity = symptoms.severity_of(alarm) if alarm in row["alarms"] else Severity.WARNING
    return Problem(name, code, impact, text, remedy or usual.format(node=name), severity)


LISTED_MAX: Final = 3
COMPARED: Final = ("vip", "hooks", "hook", "service", "postgresql")
"""The configuration tables whose digests may differ, as their contents are compared instead."""
LOCAL: Final = ("nodes", "ipc")
"""The tables that may differ between nodes. Different members have an alarm of their own."""


def requirement_problems(cluster: Evidence) -> Iterator[Problem]:
    leader = cluster.coordinator
    for row in cluster.rows:
        if row["reachable"]:
            yield from _checks(row, leader)
            if leader is not None and leader["reachable"] and row is not leader:
                yield from _compare(cluster, row, leader)


def _checks(row: CoreNodeStatus, leader: CoreNodeStatus | None) -> Iterator[Problem]:
    name, checks = row["name"], checks_of(row["facts"])
    is_undecided = all(check["verdict"] == "unknown" for check in checks)
    if (
        is_undecided
        and (fact := facts.read(row["facts"], CHECKS, ChecksFact))
        and fact["is_silent"]
    ):
        yield symptoms.silent_checks(name)
        return
    for check in checks:
        if check["when"] == "escalated" and row is not leader:
            continue
        if symptoms.is_failing(check):
            # A switchover makes nothing worse if the check fails on the coordinator too.
            theirs = checks_of(leader["facts"]) if leader else []
            is_shared = any(x["name"] == check["name"] and symptoms.is_failing(x) for x in theirs)
            yield symptoms.failed_check(name, check)._replace(allows_switchover=is_shared)
        elif (
            check["verdict"] == "unknown" and check["on_fail"] != "elsewhere" and row is not leader
        ):
            text = f"the check {check['name']} has no result on {name} yet"
            code, note = FailoverCode.STARTING, Severity.NOTE
            yield Problem(name, code, Impact.LEAD, text, "", note, allows_switchover=True)


def _compare(cluster: Evidence, row: CoreNodeStatus, leader: CoreNodeStatus) -> Iterator[Problem]:
    name, other = row["name"], leader["name"]
    own, wanted = (facts.read(one["facts"], ROLE, RoleFact) for one in (row, leader))
    tables = {
        key.partition(".")[0]
        for key, digest in row["digests"].items()
        if leader["digests"].get(key, digest) != digest
    } - {*LOCAL}
    if row["role"] == "witness":
        tables -= {"vip", "external", "hooks", "hook", "service", "check"}
    elif own and wanted:
        tables -= {*COMPARED}
        if _check_names(row) >= _check_names(leader):
            tables.discard("check")
        yield from _vips(name, own, other, wanted)
        yield from _workloads(name, own, other, wanted)
    else:
        # With equal configurations, the list is empty only while the service runner restarts.
        known = cluster.workloads.services
        missing = [one for one in known.get(other, ()) if one not in known.get(name, [one])]
        if missing and "service" in tables:
            tables.remove("service")
            yield _lacks(name, FailoverCode.SERVICES_MISSING, _listed("service", missing), other)
        if any(ROLE in one["facts"] for one in cluster.rows):
            silent = leader if own else row
            why, remedy = "runs an older version", f"upgrade quorumdog on {silent['name']}"
            if silent["facts"]:
                why, remedy = "has too many services to publish them", ""
            text = f"the readiness of {name} is not fully verified: {silent['name']} {why}"
            yield Problem(name, FailoverCode.UNVERIFIED, Impact.NONE, text, remedy, Severity.NOTE)
    if tables:
        words = ", ".join("a hook script" if x == "hook" else f"[{x}]" for x in sorted(tables))
        text = f"the configuration of {name} differs from that of {other} in {words}"
        remedy = "unless that is intended, make the files equal and run `quorumdog reload`"
        severity = Severity.NOTE if tables <= {"check", "hook"} else Severity.WARNING
        yield Problem(name, FailoverCode.CONFIG_DIFFERS, Impact.NONE, text, remedy, severity)


def _check_names(row: CoreNodeStatus) -> set[str]:
    return {check["name"] for check in checks_of(row["facts"])}


def _vips(name: str, own: RoleFact, leader: str, wanted: RoleFact) -> Iterator[Problem]:
    if own["vip_digest"] == wanted["vip_digest"]:
        return
    if own["vips"] is None or wanted["vips"] is None:
        missing = "some VIPs" if own["vip_count"] <= wanted["vip_count"] else ""
        extra = "" if missing else "some VIPs"
    else:
        missing = _listed("VIP", [vip for vip in wanted["vips"] if vip not in own["vips"]])
        extra = _listed("VIP", [vip for vip in own["vips"] if vip not in wanted["vips"]])
    if missing:
        problem = _lacks(name, FailoverCode.VIPS_MISSING, missing, leader)
        text = f"{name} is configured with {extra}, but {leader} holds {missing}"
        yield problem._replace(text=text) if extra else problem
    elif extra:  # only a warning, so that a VIP can be added to one node after the other
        problem = _lacks(leader, FailoverCode.VIPS_MISSING, extra, name)
        text = f"no node holds {extra}, which the configuration of the coordinator {leader} lacks"
        remedy = f"add that to the file on {leader}, and run `quorumdog reload` there"
        yield problem._replace(text=text, remedy=remedy, severity=Severity.WARNING)


def _workloads(name: str, own: RoleFact, leader: str, wanted: RoleFact) -> Iterator[Problem]:
    if hooks := [hook for hook in wanted["hooks"] if hook not in own["hooks"]]:
        yield _lacks(name, FailoverCode.HOOKS_MISSING, _listed("hook", hooks), leader)
    code = FailoverCode.SERVICES_MISSING
    if missing := [one for one in wanted["services"] if one not in own["services"]]:
        yield _lacks(name, code, _listed("service", missing), leader)
    for service, where in wanted["services"].items():
        if own["services"].get(service, where) != where:
            yield _lacks(name, code, f'the setting where = "{where}" of {service}', leader)
    if wanted["postgresql"] and not own["postgresql"]:
        remedy = f"add it to the file on {name}, and restart quorumdog there"
        yield _lacks(name, code, "the [postgresql] table", leader)._replace(remedy=remedy)


def _lacks(name: str, code: FailoverCode, what: str, other: str) -> Problem:
    text = f"the configuration of {name} lacks {what}, which {other} has"
    remedy = f"copy that setting from {other} to {name}, and run `quorumdog reload` on {name}"
    return Problem(name, code, Impact.LEAD, text, remedy, wins_anyway=True)


def _listed(noun: str, names: Sequence[str]) -> str:
    """Return a phrase such as `the services web, db`; "" without names."""
    more = f" and {len(names) - LISTED_MAX} more" if names[LISTED_MAX:] else ""
    plural = "s" if names[1:] else ""
    return f"the {noun}{plural} {', '.join(names[:LISTED_MAX])}{more}" if names else ""
