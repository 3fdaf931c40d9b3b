"""Predicts whether a standby's answers for the VIPs would reach the clients.

A standby must not send from a VIP even as a test, because switches and hosts learn from that where
the address is. So the working coordinator is the reference, for each interface and address family:
the standby must answer ARP or NDP, reach its routers, and route and forward what the coordinator
does. A difference that may be harmless is only a warning. `coordinator_network` applies the same
rules to the coordinator.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple, TypedDict

from watchdog.core.readiness.evidence import Evidence
from watchdog.status import facts
from watchdog.status.failover import FailoverCode, Impact, Problem, Severity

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


def links_of(published: facts.Facts) -> dict[str, LinkFact]:
    return {link["vip"]: link for part in _parts(published) for link in part["links"]}


def problems(cluster: Evidence) -> Iterator[Problem]:
    leader = cluster.coordinator
    if leader is None:
        return
    required = links_of(leader["facts"])
    for row in cluster.standbys:
        name, causes = row["name"], dict[str, Problem]()
        for vip, link in links_of(row["facts"]).items():
            if vip in required:
                found = compare(NodeLink(name, link), NodeLink(leader["name"], required[vip]))
                causes |= {one.text: one for one in found}  # both families have the same MTU
        yield from causes.values()
        if any(part["is_partial"] for part in _parts(row["facts"])):
            text = f"{name} has too many routes or interfaces to compare them all"
            yield _unverified(name, text)


def hears_routers(link: LinkFact) -> bool:
    return bool(link["routers"]) and {*link["routers"]} <= {*link["answering"]}


def compare(examined: NodeLink, model: NodeLink) -> Iterator[Problem]:
    """Yield what `examined` lacks of the network of `model`."""
    yield from _neighbours(examined, model)
    yield from _routes(examined, model)
    name, own, reference = examined.node, examined.fact, model.fact
    if reference["is_router"] and not own["forwards"]:
        setting = "ipv6.conf.all" if ":" in own["vip"] else "ipv4.conf.all"
        text = f"{name} does not forward {_family(own)} packets, but {model.node} is a router"
        remedy = f"set the sysctl net.{setting}.forwarding = 1 on {name}"
        yield _problem(name, FailoverCode.FORWARDING_OFF, text, remedy)
    if own["mtu"] < reference["mtu"]:
        text = (
            f"{own['interface']} on {name} has an MTU of {own['mtu']}, and would drop packets "
            f"that {model.node} receives with {reference['mtu']}"
        )
        remedy = f"run `ip link set {own['interface']} mtu {reference['mtu']}` on {name}"
        yield _problem(
            name, FailoverCode.MTU_SMALLER, text, remedy, blocks=own["mtu"] < ETHERNET_MTU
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
        text = f"{name} would not answer {requests} for {own['vip']} because of {own['arp_off']}"
        remedy = f"configure {interface} on {name} like {reference['interface']} on {model.node}"
        yield _problem(name, FailoverCode.ARP_UNANSWERED, text, remedy)
    elif is_silent and (
        (reference["address"] in own["answering"] and not is_deaf)
        or hears_members
        or (dead and is_routed)
    ):
        if not (own["rp_filter"] and own["detours"]):  # that is reported as the cause
            text = f"{name} does not answer {requests} on {interface}, so clients would not find it"
            remedy = f"check the firewall of {name}, and the VLAN and filters of its switch port"
            yield _problem(name, FailoverCode.ARP_UNANSWERED, text, remedy)
    elif dead and is_routed:
        text = f"{name} routes through {dead[0]}, which does not answer it on {interface}"
        remedy = f"compare `{_ip(own)} route` on {name} and {model.node}"
        if dead[0] in reference["routers"]:
            remedy = f"check the switches between {name} and that router"
        yield _problem(name, FailoverCode.ROUTER_SILENT, text, remedy)
    elif is_silent:
        text = f"{name} and {model.node} do not see each other's {requests} on {interface}"
        yield _unverified(name, text)


def _routes(examined: NodeLink, model: NodeLink) -> Iterator[Problem]:
    name, own, needed = examined.node, examined.fact, model.fact["routes"]
    remedy = f"compare `{_ip(own)} route` and `{_ip(own)} rule` on {name} and {model.node}"
    for destination, hop in needed.items():
        is_default = destination.endswith("/0")
        route = f"{_family(own)} default route" if is_default else f"route to {destination}"
        via = "" if hop in (DIRECT, ELSEWHERE) else f" via {hop}"
        if destination in own["unrouted"] or destination in own["uncovered"]:
            text = f"{name} has no {route} for its answers, but {model.node} has one{via}"
            is_used = hop != ELSEWHERE or model.fact["is_router"]
            blocks = is_used and destination in own["unrouted"]
            yield _problem(name, FailoverCode.ROUTE_MISSING, text, remedy, blocks=blocks)
        elif hop != ELSEWHERE and (other := own["detours"].get(destination)):
            text = f"the {route} of {name} uses {other} instead of {own['interface']}, so "
            text += "rp_filter would drop requests" if own["rp_filter"] else "answers may be lost"
            yield _problem(name, FailoverCode.ROUTE_DIFFERS, text, remedy, blocks=own["rp_filter"])
    if own["rp_filter"] and not model.fact["rp_filter"] and ELSEWHERE in own["routes"].values():
        text = (
            f"rp_filter on {name} would drop requests from other networks to {own['vip']}, because "
            f"its default route does not use {own['interface']}"
        )
        loosen = f"set the sysctl net.ipv4.conf.all.rp_filter = 2 on {name}"
        if not own["detours"]:
            yield _problem(name, FailoverCode.ROUTE_DIFFERS, text, loosen, blocks=False)
    for destination in own["discards"]:
        if destination not in (*model.fact["discards"], *own["unrouted"]):
            text = f"{name} has a route that discards its answers to {destination}"
            yield _problem(name, FailoverCode.ROUTE_DIFFERS, text, remedy, blocks=False)


def _family(link: LinkFact) -> str:
    return "IPv6" if ":" in link["vip"] else "IPv4"


def _ip(link: LinkFact) -> str:
    return "ip -6" if ":" in link["vip"] else "ip"


def _problem(node: str, code: str, text: str, remedy: str, *, blocks: bool = True) -> Problem:
    if blocks:
        return Problem(node, code, Impact.LEAD, text, remedy, wins_anyway=True)
    return Problem(node, code, Impact.NONE, text, remedy, Severity.WARNING)


def _unverified(node: str, text: str) -> Problem:
    remedy = "`quorumdog drill` tests whether it can serve"
    return Problem(node, FailoverCode.NETWORK_UNVERIFIED, Impact.NONE, text, remedy, Severity.NOTE)
