"""What the nodes publish about their probes of the VIPs, and how it appears in a status reply.

The coordinator publishes an offer while its VIPs should work. The other nodes, the observers,
publish their results with the ID of that offer, so that no result outlives a move or a reload.
A set of VIPs is a hexadecimal bit mask over the sorted list of their addresses.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from functools import lru_cache
from typing import Final, NamedTuple, TypedDict

from watchdog.core.status import CoreStatus
from watchdog.status import facts
from watchdog.status.reply import VipProbeStatus

TOPIC: Final = "probes"
ADDRESS: Final = "address"
POSTGRESQL: Final = "postgresql"


class ProbeOutcome(StrEnum):
    """The result of a probe. An HTTP error is given as its status code instead."""

    OK = "ok"
    CHANGING = "changing"
    """A failure or a recovery that the other observers may not have seen yet."""

    SILENT = "silent"
    UNDELIVERED = "undelivered"
    """Silence at a routed VIP."""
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
    """What the observers can expect of the coordinator."""

    macs: dict[str, str]
    """Its MAC addresses, each with the VIPs for which it should answer."""
    on_link: str
    """The VIPs in whose subnet it has an address of its own."""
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


class ProbeFact(TypedDict):
    id: str
    """The offer that this is about, as `EPOCH DIGEST`; only the VIPs' digest before any result."""
    offer: Offer | None
    results: dict[str, str]
    """Maps a result such as `refused 80` to the bit mask of the VIPs that had it."""
    interfaces: dict[str, str]
    """This node's interfaces for the VIPs that some node does not reach."""
    request: int
    """The ID with which this node asks all nodes to measure the next move; otherwise 0."""
    outage: Outage | None


class ProbeKey(NamedTuple):
    vip: int
    target: str


Results = dict[ProbeKey, str]
NO_RESULTS: Final[Results] = {ProbeKey(0, "all"): ProbeOutcome.CHANGING}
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
    """Return the facts of the nodes that probe `addresses`, while a coordinator is ready."""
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
        results = unpack(fact["results"], count) if fact else NO_RESULTS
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
