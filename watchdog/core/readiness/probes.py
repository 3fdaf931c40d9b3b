"""Decides from the probes of all nodes whether clients are affected, and which node has the fault.

A node that gets no answer for a VIP cannot tell whose network is at fault. A third party decides:
another observer, or a router that only one of the two nodes reaches. Without one, the problem
says that it may be either. Nothing is reported while any observer's result is changing.
"""

from collections.abc import Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

from watchdog.core.readiness import network, probe_facts
from watchdog.core.readiness.evidence import Evidence
from watchdog.core.readiness.probe_facts import (
    ADDRESS,
    POSTGRESQL,
    ProbeFact,
    ProbeKey,
    ProbeOutcome,
    describe_outcome,
    is_failure,
    is_suspect,
)
from watchdog.status.failover import FailoverCode, Impact, Problem, Severity

LISTED_MAX: Final = 3
MOVE_FIRST: Final = "run `quorumdog switchover`, then "
CONSEQUENCES: Final = (
    FailoverCode.VIP_UNSEEN,
    FailoverCode.GATEWAY_SILENT,
    FailoverCode.ARP_UNANSWERED,
    FailoverCode.ROUTER_SILENT,
    FailoverCode.NETWORK_UNVERIFIED,
)
"""The problems that are hidden as mere symptoms if a node is cut off from a VIP's network."""
REPORTED: Final = (ProbeOutcome.NEVER_OPEN, ProbeOutcome.NO_PATH)
"""The inconclusive outcomes of a service probe that `status` mentions."""
Outcomes = Mapping[str, str]
"""The outcome of one probe on each node."""


class Fault(Enum):
    COORDINATOR = auto()
    OBSERVER = auto()
    EITHER = auto()
    UNVERIFIED = auto()


class Finding(NamedTuple):
    """Whose fault a failed probe of one VIP is. Equal findings become a single problem."""

    fault: Fault
    target: str
    observers: tuple[str, ...]
    outcome: str
    evidence: str = ""


def problems(cluster: Evidence) -> Iterator[Problem]:
    addresses, leader = cluster.workloads.vips, cluster.core["coordinator"] or ""
    published = probe_facts.current(cluster.core, addresses)
    entries = (x.partition(" ") for fact in published.values() for x in fact["results"])
    if not any(is_failure(x) or (x in REPORTED and to != ADDRESS) for x, _, to in entries):
        return  # unpacking the results for many VIPs takes milliseconds
    seen: dict[ProbeKey, dict[str, str]] = {}
    for node, fact in published.items():
        for key, outcome in probe_facts.unpack(fact["results"], len(addresses)).items():
            seen.setdefault(key, {})[node] = outcome
    standbys = [row["name"] for row in cluster.standbys]
    findings: dict[Finding, list[int]] = {}
    for (vip, target), outcomes in sorted(seen.items()):
        if ProbeOutcome.CHANGING in outcomes.values():
            continue
        if target == ADDRESS:
            routers = dict(_routers(cluster, published, vip))
            found = _of_address(outcomes, routers, leader, standbys)
        else:
            found = _of_service(target, outcomes, seen.get(ProbeKey(vip, ADDRESS), {}), standbys)
        for finding in found:
            findings.setdefault(finding, []).append(vip)
    targets: dict[tuple[Finding, tuple[int, ...]], list[str]] = {}
    for finding, numbers in findings.items():
        # Services that fail in the same way probably have one cause.
        kind = finding.target if finding.target in (ADDRESS, POSTGRESQL) else ""
        group = finding._replace(target=kind), tuple(numbers)
        targets.setdefault(group, []).append(finding.target)
    for (finding, vips), names in targets.items():
        listed = _listed([addresses[vip] for vip in vips])
        if finding.fault is Fault.UNVERIFIED:
            yield _note(finding, _services(names, listed))
        elif finding.target == ADDRESS:
            ports = {
                node: f"{_interface(fact, vips[0]) or 'the VIP interface'} on {node}"
                for node, fact in published.items()
            }
            yield _network_problem(finding, listed, leader, ports)
        else:
            yield _service_outage(finding, _services(names, listed), leader)


def _routers(
    cluster: Evidence, published: Mapping[str, ProbeFact], vip: int
) -> Iterator[tuple[str, bool]]:
    """Yield each node that asks a router on the interface of `vip`, and whether one answers."""
    pair = cluster.core["two_node"]
    for row in cluster.rows:
        if row["name"] in published and (name := _interface(published[row["name"]], vip)):
            links = network.links_of(row["facts"]).values()
            answers = [
                router in link["answering"]
                for link in links
                if link["interface"] == name and link["address"] and not link["arp_off"]
                for router in link["routers"]
            ]
            if answers:
                yield row["name"], any(answers)
            elif pair and pair["mode"] == "gateway":
                yield row["name"], "GATEWAY_SILENT" not in row["alarms"]


def _of_address(
    outcomes: Outcomes, routers: Mapping[str, bool], leader: str, standbys: Sequence[str]
) -> Iterator[Finding]:
    reaching = [node for node, outcome in outcomes.items() if outcome == ProbeOutcome.OK]
    failing = tuple(node for node, outcome in outcomes.items() if is_failure(outcome))
    # A witness may be on any network, so its failure only supports that of a standby.
    affected = [node for node in failing if node in standbys]
    has_router = routers.get(leader)
    connected = [node for node in failing if routers.get(node)]
    cut_off = [node for node in failing if has_router and routers.get(node) is False]
    is_holder_cut_off = bool(connected) and routers.get(leader) is False
    if affected and is_holder_cut_off:
        evidence = f", and the router there answers {connected[0]} but not {leader}"
        yield Finding(Fault.COORDINATOR, ADDRESS, failing, ProbeOutcome.SILENT, evidence)
    elif affected and not reaching and len(failing) - len(cut_off) > 1:
        yield Finding(Fault.COORDINATOR, ADDRESS, failing, ProbeOutcome.SILENT)
    else:
        for node in affected:
            evidence = ", nor the router there" if node in cut_off else ""
            evidence = f", although {reaching[0]} can" if reaching else evidence
            fault = Fault.OBSERVER if evidence else Fault.EITHER
            yield Finding(fault, ADDRESS, (node,), outcomes[node], evidence)


def _of_service(
    target: str, outcomes: Outcomes, address: Outcomes, standbys: Sequence[str]
) -> Iterator[Finding]:
    usable = {node: one for node, one in outcomes.items() if not is_suspect(address.get(node, ""))}
    failing = tuple(node for node, outcome in usable.items() if is_failure(outcome))
    if ProbeOutcome.OK in outcomes.values():
        # A firewall may admit only some hosts, and a standby need not be a client.
        if excluded := tuple(node for node in failing if node in standbys):
            yield Finding(Fault.UNVERIFIED, target, excluded, usable[excluded[0]])
    elif failing:
        yield Finding(Fault.COORDINATOR, target, failing, usable[failing[0]])
    elif distant := tuple(node for node in standbys if usable.get(node) in REPORTED):
        yield Finding(Fault.UNVERIFIED, target, distant, usable[distant[0]])


def _network_problem(finding: Finding, vips: str, leader: str, ports: Mapping[str, str]) -> Problem:
    check, node = "check the VLAN, switch port and cable of", finding.observers[0]
    if finding.fault is Fault.COORDINATOR:
        text = f"{_listed(finding.observers)} cannot reach {vips} on {leader}{finding.evidence}"
        remedy = f"{MOVE_FIRST}{check} {ports[leader]}"
        code = FailoverCode.VIP_UNREACHABLE
        return Problem(leader, code, Impact.NONE, text, remedy, Severity.OUTAGE, CONSEQUENCES)
    text, remedy = f"{ports[node]} cannot reach {vips}{finding.evidence}", f"{check} {ports[node]}"
    if finding.fault is Fault.EITHER:
        text = (
            f"{ports[node]} cannot reach {vips} on {leader}: one of the two nodes is cut off "
            "from the clients' network, and no third node or router shows which"
        )
        remedy = f"try the VIP from a client; if it answers, {remedy}, otherwise of {ports[leader]}"
    elif finding.outcome == ProbeOutcome.OTHER_INTERFACE:
        text = f"{ports[node]} is connected to another network than {vips}"
        remedy += ", and `interface` in [vip]"
    return Problem(
        node,
        FailoverCode.VIP_NETWORK,
        Impact.LEAD,
        text,
        remedy,
        explains=CONSEQUENCES,
        wins_anyway=True,
    )


def _service_outage(finding: Finding, service: str, leader: str) -> Problem:
    observers, outcome = _listed(finding.observers), finding.outcome
    text = f"{service} on {leader} {describe_outcome(outcome)}"
    remedy = f"check the service and its log on {leader}"
    if outcome == ProbeOutcome.SILENT:
        remedy = f"check the firewall and the routes of {leader}"
        if len(finding.observers) == 1:
            remedy += f"; if clients do get through, those of {observers}"
    elif outcome == ProbeOutcome.UNDELIVERED:
        remedy = (
            f"check that {leader} announces the VIP, that the routers accept it and have no other "
            "route to it, and the firewalls"
        )
    elif outcome == ProbeOutcome.REFUSED and finding.target == POSTGRESQL:
        remedy = f"check listen_addresses and the firewall on {leader}"
    elif outcome == ProbeOutcome.REFUSED:
        remedy = f"check that the service on {leader} listens at the VIP, and the firewall there"
    code = FailoverCode.SERVICE_UNREACHABLE
    text += f", as seen from {observers}"
    return Problem(leader, code, Impact.NONE, text, remedy, Severity.OUTAGE)


def _note(finding: Finding, service: str) -> Problem:
    code = FailoverCode.SERVICE_UNVERIFIED
    if finding.outcome == ProbeOutcome.NEVER_OPEN:
        text = f"{service} has never accepted a connection from {_listed(finding.observers)}"
        remedy = (
            "check the coordinator's firewall; if that is intended, set `probe` in [vip] to the "
            "port that clients use, or to false"
        )
        return Problem(None, code, Impact.NONE, text, remedy, Severity.WARNING)
    why = "may have no route to" if finding.outcome == ProbeOutcome.NO_PATH else "cannot use"
    text = f"{_listed(finding.observers)} {why} {service}"
    text += ", which works for another node" if is_failure(finding.outcome) else " to verify it"
    return Problem(finding.observers[0], code, Impact.NONE, text, "", Severity.NOTE)


def service_name(target: str, vips: str) -> str:
    return target if vips in target else f"{_target_name(target)} at {vips}"


def _services(targets: Sequence[str], vips: str) -> str:
    names = _listed([_target_name(target) for target in targets])
    return f"{vips} ({names})" if len(targets) > 1 else service_name(targets[0], vips)


def _target_name(target: str) -> str:
    kind = "port " if target.isdecimal() else "URL " if target.startswith("/") else ""
    return "PostgreSQL" if target == POSTGRESQL else kind + target


def _interface(fact: ProbeFact, vip: int) -> str:
    masks = fact["interfaces"].items()
    names = (name for name, mask in masks if probe_facts.bits_of(mask) >> vip & 1)
    return next(names, "")


def _listed(names: Sequence[str]) -> str:
    rest = len(names) - LISTED_MAX
    *others, last = [*names[:LISTED_MAX], f"{rest} more"] if rest > 0 else names
    return f"{', '.join(others)} and {last}" if others else last
