"""Predicts whether a standby's answers for the VIPs would reach the clients.

A standby must not send from a VIP even as a test, because switches and hosts learn from that where
the address is. So the working coordinator is the reference, for each interface and address family:
the standby must answer ARP or NDP, reach its routers, and route and forward what the coordinator
does. A difference that may be harmless is only a warning. `coordinator_network` applies the same
rules to the coordinator.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple, TypedDict

from watchdog.conditions import network as conditions
from watchdog.conditions.model import Problem
from watchdog.core.readiness.evidence import Evidence
from watchdog.status import facts

TOPICS: Final = ("network", "network.2", "network.3")
ETHERNET_MTU: Final = 1500
DIRECT: Final = "direct"
ELSEWHERE: Final = "elsewhere"
"""The placeholder for the next hop of a route that does not use the VIP's interface.

DIRECT is the placeholder for a route on that interface that needs no router.
"""


class LinkFact(TypedDict):
    """What a node publishes about a VIP's interface, for IPv4 or IPv6. Empty fields are omitted."""

    vip: str
    """The first of the interface's VIPs in sort order.

    Nodes match their interfaces by it, because the interfaces' names can differ.
    """
    interface: str
    address: str
    mtu: int
    arp_off: str
    """The setting that keeps the kernel from answering for a VIP."""
    rp_filter: bool
    """Whether reverse path filtering is strict."""
    has_asymmetric_clients: bool
    """Whether this node has answered a client of a VIP by a default route on another interface.

    Listing connections is expensive, so it looks for one only while a standby `filters_more`.
    """
    forwards: bool
    is_router: bool
    routes: dict[str, str]
    """Maps each network in which clients may be to its next hop. A successor needs these routes."""
    discards: list[str]
    unrouted: list[str]
    """The networks to which this node has no route, although the coordinator has one.

    On the coordinator, this and the next two fields refer to the routes of its baseline.
    """
    detours: dict[str, str]
    """Maps a network to the interface that this node would use for it instead of the VIP's."""
    uncovered: list[str]
    """The coordinator's networks for which this node has only a wider route via another router."""
    diverted: list[str]
    """On a standby: the parts of the coordinator's networks that it routes by another interface."""
    undiverted: list[str]
    """On the coordinator: those of all standbys that it routes by the VIP's interface."""
    routers: list[str]
    answering: list[str]
    silent: list[str]
    """The addresses of the routers and members that do not answer ARP or NDP.

    An address that has missed only a few requests is neither here nor in `answering`.
    """
    lost: list[str]
    """On the coordinator: each `Trait` that it has lost, and each newly discarded network."""


class NetworkFact(TypedDict):
    links: list[LinkFact]
    is_partial: bool


class NodeLink(NamedTuple):
    node: str
    fact: LinkFact


def encode(links: Sequence[LinkFact], *, is_partial: bool) -> dict[str, bytes]:
    """Encode `links` for the peers in up to three size-limited pieces, omitting any excess."""
    left = [{key: value for key, value in link.items() if value} for link in links]
    encoded = dict.fromkeys(TOPICS, b"")
    for topic in TOPICS:
        for count in range(len(left), 0, -1):
            is_cut = topic == TOPICS[-1] and count < len(left)
            if data := facts.encode({"links": left[:count], "is_partial": is_partial or is_cut}):
                encoded[topic], left = data, left[count:]
                break
    return encoded


def _parts(published: facts.Facts) -> list[NetworkFact]:
    return [part for topic in TOPICS if (part := facts.read(published, topic, NetworkFact))]


def has_omissions(published: facts.Facts) -> bool:
    return any(part["is_partial"] for part in _parts(published))


def links_of(published: facts.Facts) -> dict[str, LinkFact]:
    return {link["vip"]: link for part in _parts(published) for link in part["links"]}


def problems(cluster: Evidence) -> Iterator[Problem]:
    leader = cluster.coordinator
    if leader is None:
        return
    required = links_of(leader["facts"])
    for row in cluster.standbys:
        name, causes = row["name"], list[Problem]()
        for vip, link in links_of(row["facts"]).items():
            if vip in required:
                causes += compare(NodeLink(name, link), NodeLink(leader["name"], required[vip]))
        yield from dict.fromkeys(causes)  # both families have the same MTU
        if has_omissions(row["facts"]):
            yield conditions.NETWORK_TOO_LARGE.at(name)


def hears_routers(link: LinkFact) -> bool:
    return bool(link["routers"]) and {*link["routers"]} <= {*link["answering"]}


def filters_more(link: LinkFact, model: LinkFact) -> bool:
    """Return whether only `link` drops the requests of clients behind its default route."""
    return link["rp_filter"] and not model["rp_filter"] and ELSEWHERE in link["routes"].values()


def compare(examined: NodeLink, model: NodeLink) -> Iterator[Problem]:
    """Yield what `examined` lacks of the network of `model`."""
    yield from _neighbours(examined, model)
    yield from _routes(examined, model)
    name, own, reference = examined.node, examined.fact, model.fact
    if reference["is_router"] and not own["forwards"]:
        yield conditions.FORWARDING_OFF.at(name, other=model.node, version=_version(own))
    if (mtu := own["mtu"]) < reference["mtu"]:
        smaller = conditions.MTU_SMALLER if mtu < ETHERNET_MTU else conditions.JUMBO_MTU_SMALLER
        yield smaller.at(
            name, other=model.node, interface=own["interface"], mtu=mtu, other_mtu=reference["mtu"]
        )


def _neighbours(examined: NodeLink, model: NodeLink) -> Iterator[Problem]:
    name, own, reference = examined.node, examined.fact, model.fact
    interface, requests = (
        own["interface"],
        "neighbour solicitations" if ":" in own["vip"] else "ARP",
    )
    is_silent = own["address"] in reference["silent"]
    dead = [router for router in own["routers"] if router in own["silent"]]
    # Silence is this node's fault only if the other node's side of the network works.
    is_routed = hears_routers(reference)
    is_deaf = bool(reference["routers"]) and not reference["answering"] and hears_routers(own)
    hears_members = bool({*reference["answering"]} - {*reference["routers"]})
    if own["arp_off"] and not reference["arp_off"]:
        yield conditions.ARP_OFF.at(
            name,
            requests=requests,
            vip=own["vip"],
            setting=own["arp_off"],
            interface=interface,
            other=model.node,
            other_interface=reference["interface"],
        )
    elif is_silent and (
        (reference["address"] in own["answering"] and not is_deaf)
        or hears_members
        or (dead and is_routed)
    ):
        if not (own["rp_filter"] and own["detours"]):  # that is reported as the cause
            yield conditions.ARP_UNANSWERED.at(name, requests=requests, interface=interface)
    elif dead and is_routed and dead[0] in reference["routers"]:
        yield conditions.SHARED_ROUTER_SILENT.at(name, router=dead[0], interface=interface)
    elif dead and is_routed:
        yield conditions.ROUTER_SILENT.at(
            name, router=dead[0], interface=interface, ip=_ip(own), other=model.node
        )
    elif is_silent:
        yield conditions.NETWORK_UNVERIFIED.at(
            name, other=model.node, requests=requests, interface=interface
        )


def _routes(examined: NodeLink, model: NodeLink) -> Iterator[Problem]:
    (name, own), (other, reference) = examined, model
    interface, ip = own["interface"], _ip(own)
    for destination, hop in reference["routes"].items():
        is_default = destination.endswith("/0")
        route = f"IPv{_version(own)} default route" if is_default else f"route to {destination}"
        via = "" if hop in (DIRECT, ELSEWHERE) else f" via {hop}"
        if destination in own["unrouted"] or destination in own["uncovered"]:
            is_used = hop != ELSEWHERE or reference["is_router"]
            blocks = is_used and destination in own["unrouted"]
            missing = conditions.ROUTE_MISSING if blocks else conditions.SPARE_ROUTE_MISSING
            yield missing.at(name, route=route, via=via, ip=ip, other=other)
        elif hop != ELSEWHERE and (detour := own["detours"].get(destination)):
            differs = conditions.ROUTE_DIFFERS if own["rp_filter"] else conditions.ROUTE_ASYMMETRIC
            yield differs.at(
                name, route=route, interface=interface, other_interface=detour, ip=ip, other=other
            )
    if filters_more(own, reference) and not own["detours"]:
        is_proven = reference["has_asymmetric_clients"]
        stricter = conditions.RP_FILTER_STRICTER if is_proven else conditions.RP_FILTER_MAY_DROP
        yield stricter.at(name, vip=own["vip"], interface=interface)
    for destination in own["discards"]:
        if destination not in (*reference["discards"], *own["unrouted"]):
            yield conditions.ROUTE_DISCARDS.at(name, network=destination, ip=ip, other=other)
    if diverted := [one for one in own["diverted"] if one in reference["undiverted"]]:
        yield conditions.ROUTE_DIVERTED.at(
            name, networks=diverted, interface=interface, other=other
        )


def _version(link: LinkFact) -> int:
    return 6 if ":" in link["vip"] else 4


def _ip(link: LinkFact) -> str:
    return "ip -6" if ":" in link["vip"] else "ip"
