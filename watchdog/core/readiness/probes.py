"""Judges the probes of the VIPs: whether clients are affected, and which node has the fault.

The coordinator publishes an offer while its VIPs should work. The other nodes, the observers,
publish their results with the ID of that offer, so that no result outlives a move or a reload. A
set of VIPs is a hexadecimal bit mask over the sorted list of their addresses.

A node that gets no answer for a VIP cannot tell whose network is at fault. A third party decides:
another observer, or a router that only one of the two nodes reaches. Without one, the problem says
that it may be either. Nothing is reported while any observer's result is changing.
"""

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum, StrEnum, auto
from functools import lru_cache
from typing import Final, NamedTuple, TypedDict

from watchdog.conditions import network as conditions
from watchdog.conditions.alarms import AlarmName
from watchdog.conditions.codes import Code
from watchdog.conditions.model import Problem
from watchdog.conditions.postgresql_failover import LEAVE_ISOLATED
from watchdog.core.readiness import coordinator_network, network
from watchdog.core.readiness.evidence import Evidence
from watchdog.core.status import CoreStatus
from watchdog.status import facts
from watchdog.status.reply import VipProbeStatus

TOPIC: Final = "probes"
ADDRESS: Final = "address"
ALL_TARGETS: Final = "all"
"""The target of the placeholder for a VIP that has not been probed yet."""
POSTGRESQL: Final = "postgresql"


class ProbeOutcome(StrEnum):
    """The result of a probe. An HTTP error is given as its status code instead."""

    OK = "ok"
    CHANGING = "changing"
    """A failure or a recovery that the other observers may not have seen yet."""

    SILENT = "silent"
    UNDELIVERED = "undelivered"
    """No answer came from a VIP that is reached by a host route, as with BGP, instead of by ARP."""
    OTHER_INTERFACE = "other_interface"
    OTHER_MACHINE = "other_machine"
    REFUSED = "refused"
    HANGS = "hangs"
    BAD_REPLY = "bad_reply"
    EXPIRED = "expired"

    NO_LINK = "no_link"
    ROUTED = "routed"
    NO_PATH = "no_path"
    PROXIED = "proxied"
    UNUSED = "unused"
    NEVER_OPEN = "never_open"
    SUSPENDED = "suspended"
    NOT_SENT = "not_sent"


FAILURES: Final[Mapping[str, str]] = {
    ProbeOutcome.SILENT: "does not answer",
    ProbeOutcome.UNDELIVERED: "does not answer",
    ProbeOutcome.OTHER_INTERFACE: "answers only from another interface of the coordinator",
    ProbeOutcome.OTHER_MACHINE: "is answered only by another machine",
    ProbeOutcome.REFUSED: "refuses connections",
    ProbeOutcome.HANGS: "accepts connections but does not respond",
    ProbeOutcome.BAD_REPLY: "sends no valid response",
    ProbeOutcome.EXPIRED: "has an expired certificate",
}
UNVERIFIED: Final[Mapping[str, str]] = {
    ProbeOutcome.NO_LINK: "the interface is missing, is down or does not use ARP",
    ProbeOutcome.ROUTED: "it is routed, so only its services can be probed",
    ProbeOutcome.NO_PATH: "it has never answered there, and may be on another network",
    ProbeOutcome.PROXIED: "a router or proxy answers for it",
    ProbeOutcome.UNUSED: "PostgreSQL has never answered at this VIP",
    ProbeOutcome.NEVER_OPEN: "PostgreSQL has never admitted this node at a VIP",
    ProbeOutcome.SUSPENDED: "the service may be stopped on purpose",
    ProbeOutcome.NOT_SENT: "the probe could not be sent",
}


class Offer(TypedDict):
    """What the coordinator publishes so that the other nodes know which answers to expect."""

    macs: dict[str, str]
    """Maps each MAC address of the coordinator to the bit mask of the VIPs that it answers for."""
    on_link: str
    """The bit mask of the VIPs in whose subnet the coordinator also has a permanent address."""
    postgresql_port: int
    logs_connections: bool
    has_reached_postgresql: bool
    """Whether the coordinator once reached PostgreSQL at a VIP, so that its peers should too."""
    in_maintenance: bool
    has_stopped_service: bool


class Outage(TypedDict):
    """The longest time without an answer from `target` during the move to this coordinator."""

    vip: int
    target: str
    ms: int


class EndingCertificate(TypedDict):
    """A certificate that the probe of the URL `target` has received, and is due for renewal."""

    target: str
    ends_at: str
    has_expired: bool


class ProbeFact(TypedDict):
    id: str
    """Identifies the coordinator and the VIPs that were probed, as `EPOCH DIGEST`.

    EPOCH is the term in which the coordinator was elected, and DIGEST is a hash of the VIPs. A node
    that has no results yet sends only DIGEST.
    """
    offer: Offer | None
    results: dict[str, str]
    """Maps a result such as `refused 80` to the bit mask of the VIPs that had it."""
    interfaces: dict[str, str]
    """Maps a local interface name to the bit mask of its VIPs that some node cannot reach."""
    request: int
    """A random ID if this node asks all nodes to measure the outage of the next move; else 0."""
    outage: Outage | None
    queued: str
    """The bit mask of the VIPs that still wait for their first probe."""
    certificate: EndingCertificate | None


class ProbeKey(NamedTuple):
    vip: int
    target: str


Results = dict[ProbeKey, str]
NO_RESULTS: Final[Results] = {ProbeKey(0, ALL_TARGETS): ProbeOutcome.CHANGING}
ROWS_MAX: Final = 2048
"""The most probe results in a status reply, which must fit even with 256 VIPs."""


def is_failure(outcome: str) -> bool:
    return outcome in FAILURES or outcome.isdecimal()


def is_suspect(outcome: str) -> bool:
    return outcome == ProbeOutcome.CHANGING or is_failure(outcome)


def describe_outcome(outcome: str) -> str:
    if outcome.isdecimal():
        return f"returns HTTP status {outcome}"
    return FAILURES.get(outcome) or UNVERIFIED.get(outcome, "")


def vips_digest(addresses: Sequence[str]) -> str:
    return hashlib.sha256(" ".join(addresses).encode()).hexdigest()[:8]


def mask_of(vips: Iterable[int]) -> str:
    return f"{sum(1 << vip for vip in set(vips)):x}"


def bits_of(mask: str) -> int:
    try:
        return abs(int(mask, 16))
    except ValueError:
        return 0


def pack(results: Results, room: int) -> dict[str, str]:
    """Encode as many results as fit into `room` bytes, beginning with the failed targets."""
    failed = {key.target for key, outcome in results.items() if is_suspect(outcome)}
    groups: dict[tuple[bool, str, str], list[int]] = {}
    for (vip, target), outcome in results.items():
        groups.setdefault((target not in failed, target, outcome), []).append(vip)
    packed: dict[str, str] = {}
    for (_, target, outcome), vips in sorted(groups.items()):
        entry = {f"{outcome} {target}": mask_of(vips)}
        room -= len(facts.encode(entry))
        if room < 0:
            break
        packed |= entry
    return packed


def unpack(packed: Mapping[str, str], count: int) -> Results:
    results: Results = {}
    for name, mask in packed.items():
        (outcome, _, target), bits = name.partition(" "), bits_of(mask)
        results |= {ProbeKey(vip, target): outcome for vip in range(count) if bits >> vip & 1}
    return results


def _published(core: CoreStatus, addresses: Sequence[str]) -> dict[str, ProbeFact]:
    """Return the probe data of each node whose VIPs are `addresses`, by node name.

    The result is empty unless the coordinator is ready and is one of these nodes.
    """
    digest = vips_digest(addresses)
    found = {
        row["name"]: fact
        for row in sorted(core["nodes"], key=lambda row: row["name"])
        if (fact := facts.read(row["facts"], TOPIC, ProbeFact)) and fact["id"].endswith(digest)
    }
    return found if core["coordinator_ready"] and core["coordinator"] in found else {}


def current(core: CoreStatus, addresses: Sequence[str]) -> dict[str, ProbeFact]:
    """Return what each node has published about its probes of the current coordinator.

    The result is empty unless a ready coordinator offers exactly the VIPs `addresses`.
    """
    found = _published(core, addresses)
    holder = found.get(core["coordinator"] or "")
    offered = holder["id"] if holder and holder["offer"] else None
    return {node: fact for node, fact in found.items() if fact["id"] == offered}


def status_rows(core: CoreStatus, addresses: Sequence[str]) -> list[list[VipProbeStatus]]:
    """Return the results for each of `addresses`. The lists are shared, so do not modify them."""
    answered = current(core, addresses)
    encoded = {x["name"]: x["facts"][TOPIC] for x in core["nodes"] if x["name"] in answered}
    observers = (node for node in _published(core, addresses) if node != core["coordinator"])
    return _rows(tuple((node, encoded.get(node, b"")) for node in observers), len(addresses))


@lru_cache(maxsize=1)
def _rows(observers: tuple[tuple[str, bytes], ...], count: int) -> list[list[VipProbeStatus]]:
    rows: list[list[VipProbeStatus]] = [[] for _ in range(count)]
    for node, encoded in observers if count else ():
        fact = facts.read({TOPIC: encoded}, TOPIC, ProbeFact)
        results = NO_RESULTS
        if fact:
            queued = {f"{ProbeOutcome.CHANGING} {ALL_TARGETS}": fact["queued"]}
            results = unpack(fact["results"] | queued, count)
        outage = fact["outage"] if fact else None
        for (vip, target), outcome in results.items():
            is_measured = outage and (outage["vip"], outage["target"]) == (vip, target)
            row: VipProbeStatus = {
                "node": node,
                "target": target,
                "ok": True
                if outcome == ProbeOutcome.OK
                else False
                if is_failure(outcome)
                else None,
                "detail": describe_outcome(outcome),
                "pending": outcome == ProbeOutcome.CHANGING,
                "outage_s": outage["ms"] / 1000 if outage and is_measured else None,
            }
            if len(rows[vip]) < ROWS_MAX // count:
                rows[vip].append(row)
    return rows


LISTED_MAX: Final = 3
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
    """A failed probe, and which node is at fault. VIPs with equal findings share one report."""

    fault: Fault
    target: str
    observers: tuple[str, ...]
    outcome: str
    evidence: str = ""
    cause: Problem | None = None
    """The fault of the coordinator's network that explains it, if one is known."""


def problems(cluster: Evidence) -> Iterator[Problem]:
    addresses, leader = cluster.workloads.vips, cluster.core["coordinator"] or ""
    published = current(cluster.core, addresses)
    yield from _certificates(published, leader)
    entries = (x.partition(" ") for fact in published.values() for x in fact["results"])
    if not any(is_failure(x) or (x in REPORTED and to != ADDRESS) for x, _, to in entries):
        return  # unpacking the results for many VIPs takes milliseconds
    seen: dict[ProbeKey, dict[str, str]] = {}
    for node, fact in published.items():
        for key, outcome in unpack(fact["results"], len(addresses)).items():
            seen.setdefault(key, {})[node] = outcome
    standbys = [row["name"] for row in cluster.standbys]
    faults = coordinator_network.by_interface(cluster)
    mute = {interface: one for interface, one in faults if one.code == Code.ARP_UNANSWERED}
    findings: dict[Finding, list[int]] = {}
    for (vip, target), outcomes in sorted(seen.items()):
        if ProbeOutcome.CHANGING in outcomes.values():
            continue
        if target == ADDRESS:
            routers = dict(_routers(cluster, published, vip))
            cause = mute.get(_interface(published[leader], vip))
            found = _of_address(outcomes, routers, leader, standbys, cause)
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
            interfaces = {
                node: _interface(fact, vips[0]) or "the VIP interface"
                for node, fact in published.items()
            }
            yield _network_problem(finding, listed, leader, interfaces)
        else:
            outage = _service_outage(finding, _services(names, listed), leader)
            is_managed = finding.target == POSTGRESQL and cluster.workloads.promotes
            yield _with_manual_failover(outage) if is_managed else outage


def _certificates(published: Mapping[str, ProbeFact], leader: str) -> Iterator[Problem]:
    ending = {one["target"]: one for fact in published.values() if (one := fact["certificate"])}
    for url, one in ending.items():
        due = (
            conditions.CERTIFICATE_EXPIRED
            if one["has_expired"]
            else conditions.CERTIFICATE_EXPIRING
        )
        yield due.at(leader, url=url, ends_at=one["ends_at"])


def _routers(
    cluster: Evidence, published: Mapping[str, ProbeFact], vip: int
) -> Iterator[tuple[str, bool]]:
    """Yield (node, whether a router answers it) for the nodes that probe routers near `vip`."""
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
                yield row["name"], AlarmName.GATEWAY_SILENT not in row["alarms"]


def _of_address(
    outcomes: Outcomes,
    routers: Mapping[str, bool],
    leader: str,
    standbys: Sequence[str],
    cause: Problem | None,
) -> Iterator[Finding]:
    """Assign the failed probes of an address. `cause` is a known ARP fault of the coordinator."""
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
    elif affected and not reaching and cause:
        yield Finding(Fault.COORDINATOR, ADDRESS, failing, ProbeOutcome.SILENT, cause=cause)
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


def _network_problem(
    finding: Finding, vips: str, leader: str, interfaces: Mapping[str, str]
) -> Problem:
    node, observers, evidence = finding.observers[0], _listed(finding.observers), finding.evidence
    own, leaders = interfaces[node], interfaces[leader]
    if cause := finding.cause:
        return conditions.VIP_UNANSWERED.at(
            leader, observers=observers, vips=vips, detail=cause.text, repair=cause.remedy
        )
    if finding.fault is Fault.COORDINATOR:
        return conditions.VIP_UNREACHABLE.at(
            leader, observers=observers, vips=vips, evidence=evidence, interface=leaders
        )
    if finding.fault is Fault.EITHER:
        return conditions.VIP_NETWORK_UNDECIDED.at(
            node, interface=own, vips=vips, other=leader, other_interface=leaders
        )
    if finding.outcome == ProbeOutcome.OTHER_INTERFACE:
        return conditions.VIP_NETWORK_WRONG.at(node, interface=own, vips=vips)
    return conditions.VIP_NETWORK.at(node, interface=own, vips=vips, evidence=evidence)


def _service_outage(finding: Finding, service: str, leader: str) -> Problem:
    match finding.outcome:
        case ProbeOutcome.SILENT if len(finding.observers) == 1:
            condition = conditions.SERVICE_SILENT_FOR_ONE
        case ProbeOutcome.SILENT:
            condition = conditions.SERVICE_SILENT
        case ProbeOutcome.UNDELIVERED:
            condition = conditions.SERVICE_UNDELIVERED
        case ProbeOutcome.REFUSED if finding.target == POSTGRESQL:
            condition = conditions.POSTGRESQL_REFUSES
        case ProbeOutcome.REFUSED:
            condition = conditions.SERVICE_REFUSES
        case _:
            condition = conditions.SERVICE_UNREACHABLE
    observers, outcome = _listed(finding.observers), describe_outcome(finding.outcome)
    return condition.at(leader, service=service, outcome=outcome, observers=observers)


def _with_manual_failover(outage: Problem) -> Problem:
    leave = LEAVE_ISOLATED.format(node=outage.node)
    return outage._replace(remedy=f"{outage.remedy}. A blocked port starts no failover: {leave}")


def _note(finding: Finding, service: str) -> Problem:
    node, observers = finding.observers[0], _listed(finding.observers)
    if finding.outcome == ProbeOutcome.NEVER_OPEN:
        return conditions.SERVICE_NEVER_OPEN.at(None, service=service, observers=observers)
    if finding.outcome == ProbeOutcome.NO_PATH:
        return conditions.SERVICE_UNVERIFIED.at(node, service=service, observers=observers)
    return conditions.SERVICE_EXCLUDES_NODE.at(node, service=service, observers=observers)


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
    names = (name for name, mask in masks if bits_of(mask) >> vip & 1)
    return next(names, "")


def _listed(names: Sequence[str]) -> str:
    rest = len(names) - LISTED_MAX
    *others, last = [*names[:LISTED_MAX], f"{rest} more"] if rest > 0 else names
    return f"{', '.join(others)} and {last}" if others else last
