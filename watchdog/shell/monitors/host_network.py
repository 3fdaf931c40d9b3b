"""Publishes the settings, routes and reachable neighbours of this host's VIP interfaces.

`core/readiness/network` compares them between nodes. The coordinator and each standby probe each
other and their routers by ARP or NDP. The neighbour table is not enough, because TCP traffic keeps
an entry valid without a probe.

Hooks and services may add routes or enable forwarding during a takeover, so standbys need not have
those yet. A node with hooks or services therefore publishes only the routes and forwarding that it
had before it first became coordinator. They may also redirect a route on purpose, so such a
coordinator reports only the routes that it has lost entirely.

`VipRouting` finds the route that a packet from a VIP would take. The kernel refuses that lookup for
an address that this host does not have, so the policy rules are evaluated here (rtnetlink(7),
ip-rule(8)). Only rules that select by source address are considered.
"""

import asyncio
import contextlib
import errno
import socket
import struct
import sys
import threading
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import lru_cache, partial
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from itertools import islice
from typing import Final, NamedTuple

from watchdog.child.packets import NeighbourAnswered, ProbeNeighbour
from watchdog.core.events import FactReported
from watchdog.core.messages import Hello, Message
from watchdog.core.readiness import network
from watchdog.core.readiness.coordinator_network import Baseline
from watchdog.core.readiness.network import DIRECT, ELSEWHERE, LinkFact, NodeLink
from watchdog.core.status import StatusSummary
from watchdog.plan.model import Plan, VipPlan
from watchdog.shell.inbox import Inbox
from watchdog.shell.monitors.interfaces import Interfaces
from watchdog.shell.monitors.uplink import index_of
from watchdog.system import netlink, procfs, tcp_sockets

Network = IPv4Network | IPv6Network
MAIN: Final = 254
ENTRIES_MAX: Final = 1000
"""The most routes or rules that are read. A full BGP table would take too long."""
_DUMPS_MAX: Final = 5
GET_ROUTE: Final = 26
GET_RULE: Final = 34
_HEADER: Final = struct.Struct("=xBBxBBxBI")
"""The header of a netlink route (struct rtmsg) or policy rule (struct fib_rule_hdr).

The fields are the prefix lengths of destination and source, the table, the protocol, the route's
type or the rule's action, and the flags.
"""
_DESTINATION, _SOURCE, _INTERFACE, _GATEWAY, _METRIC, _TABLE = 1, 2, 4, 5, 6, 15
_SUPPRESS_PREFIX: Final = 14
_SELECTORS: Final = frozenset({1, 3, 10, 12, 17, 19, 20, 22, 23, 24})
"""The FRA_* attributes by which a policy rule matches on more than the source address.

They select by destination, interface, mark, tunnel, VRF, user, protocol or port. Rules with any of
them are ignored.
"""
_UNICAST: Final = 1
_TO_TABLE: Final = 1
_DISCARDING: Final = (6, 7, 8)
"""The route types and rule actions that drop a packet: blackhole, unreachable and prohibit."""
_THROW: Final = 9
_CONFIGURED: Final = (2, 3, 4, 9, 16)
"""The RTPROT_* origins of routes that no routing daemon made: kernel, boot, static, ra and dhcp."""
_CLONED: Final = 0x200
_INVERTED: Final = 0x2
_SOL_NETLINK: Final = 270
_STRICT_CHECK: Final = 12


class Route(NamedTuple):
    destination: Network
    interface: int = 0
    """The index of the outgoing interface; 0 if the route has several next hops, or none."""
    gateway: str = ""
    metric: int = 0
    table: int = MAIN
    kind: int = _UNICAST
    is_configured: bool = True

    @property
    def discards(self) -> bool:
        return self.kind in _DISCARDING


class Rule(NamedTuple):
    source: Network
    table: int
    """The routing table that the rule selects; 0 if the rule discards the packet."""
    prefix_min: int = 0


def dump_table(kind: int, family: int) -> tuple[bytes, ...]:
    """Return the kernel's routes or rules, unparsed. Raises OSError, and may block."""
    for _ in range(_DUMPS_MAX):
        if (found := _dump_once(kind, family)) is not None:
            return found
    raise OSError(errno.EAGAIN, "the table has changed during every dump")


def _dump_once(kind: int, family: int) -> tuple[bytes, ...] | None:
    """Return None if the table has changed during the dump."""
    found: list[bytes] = []
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        kernel.setsockopt(_SOL_NETLINK, _STRICT_CHECK, 1)  # omits the cached routes to clients
        body = bytes([family]).ljust(_HEADER.size, b"\0")
        kernel.send(netlink.request(kind, netlink.NLM_F_DUMP, 1, body))
        while len(found) <= ENTRIES_MAX:
            for message in netlink.messages(kernel.recv(netlink.RECEIVE_SIZE, socket.MSG_DONTWAIT)):
                if message.flags & netlink.NLM_F_DUMP_INTR:
                    return None
                if netlink.ends_dump(message):
                    return tuple(found)
                if message.body[0] == family:
                    found.append(message.body)
    raise OSError(errno.E2BIG, "too many routes")


def parse_routes(bodies: Iterable[bytes]) -> list[Route]:
    found = []
    for body in bodies:
        length, _, table, protocol, kind, flags = _HEADER.unpack_from(body)
        if kind not in (_UNICAST, _THROW, *_DISCARDING) or flags & _CLONED:
            continue
        if protocol == netlink.VIP_PROTOCOL:
            continue  # it moves with the VIPs, so a standby does not need it
        values = dict(netlink.attributes(body[_HEADER.size :]))
        route = Route(
            _network(body[0], values.get(_DESTINATION), length),
            _number(values, _INTERFACE),
            str(ip_address(values[_GATEWAY])) if _GATEWAY in values else "",
            _number(values, _METRIC),
            _number(values, _TABLE) or table,
            kind,
            protocol in _CONFIGURED,
        )
        found.append(route)
    return found


def parse_rules(bodies: Iterable[bytes]) -> list[Rule]:
    found = []
    for body in bodies:
        _, length, table, _, action, flags = _HEADER.unpack_from(body)
        values = dict(netlink.attributes(body[_HEADER.size :]))
        if action in (_TO_TABLE, *_DISCARDING) and not (
            flags & _INVERTED or _SELECTORS & {*values}
        ):
            table = (_number(values, _TABLE) or table) if action == _TO_TABLE else 0
            suppressed = values.get(_SUPPRESS_PREFIX, b"\xff")
            prefix_min = int.from_bytes(suppressed, sys.byteorder, signed=True) + 1
            found.append(Rule(_network(body[0], values.get(_SOURCE), length), table, prefix_min))
    return found


def _number(values: dict[int, bytes], key: int) -> int:
    return int.from_bytes(values.get(key, b""), sys.byteorder)


def _network(family: int, packed: bytes | None, length: int) -> Network:
    return ip_network(
        (packed or bytes(4 if family == socket.AF_INET else 16), length), strict=False
    )


class VipRouting:
    """Predicts how this host would route packets from `vip` if it had that VIP on `interface`."""

    def __init__(
        self, routes: Iterable[Route], rules: list[Rule], vip: str, prefix: int, interface: int
    ) -> None:
        self.vip = ip_address(vip)
        subnet = ip_network((vip, prefix), strict=False)
        own = Route(subnet, interface, metric=0 if subnet.version == 4 else 256)
        self.routes = [*routes, own]
        # A kernel without policy routing lists no rules.
        self._rules = [rule for rule in rules if self.vip in rule.source] or [Rule(subnet, MAIN)]

    def lookup(self, destination: Network) -> Route | None:
        """Return the route that covers the whole network `destination`; None if unroutable."""
        covering = [
            route
            for route in self.routes
            if route.destination.prefixlen <= destination.prefixlen
            and destination.network_address in route.destination
        ]
        covering.sort(key=lambda route: (-route.destination.prefixlen, route.metric))
        for rule in self._rules:
            best = next((route for route in covering if route.table == rule.table), None)
            if not rule.table or (best and best.discards):
                return None
            if best and best.kind != _THROW and best.destination.prefixlen >= rule.prefix_min:
                return best
        return None


PERIOD_S: Final = 10.0
RETRY_S: Final = 1.0
START_S: Final = 0.02
"""The delay before the routes are first read.

It is short, so that they are seen before this node takes over and its hooks change them.
"""
DOUBT_MISSES: Final = 2
SILENT_MISSES: Final = 6
"""The number of unanswered ARP or NDP requests after which a neighbour is reported as silent.

After DOUBT_MISSES, the neighbour is no longer reported as answering, which makes the peers probe
too. The remaining requests give them time to notice a failed router, so that it is not blamed on
this node.
"""
RETRIES_MAX: Final = 60
LINKS_MAX: Final = 16
ROUTES_MAX: Final = 6
ROUTERS_MAX: Final = 2
CLIENTS_MAX: Final = 200
MEMBERS_MAX: Final = 8
REQUEST_GAP_S: Final = 0.5
"""The pause after every GROUP requests, because switches that inspect ARP limit its rate."""
GROUP: Final = 2
GUEST_INTERFACES: Final = (
    *("docker", "br-", "podman", "cni", "cali", "cilium", "flannel", "kube"),
    *("virbr", "lxc", "lxd", "incus", "tailscale"),
)
"""The name prefixes of interfaces for containers, virtual machines and VPNs.

Such software turns on IP forwarding for itself, so forwarding does not show that the host is a
router for the clients of the VIPs.
"""
_ARP_IGNORE_SUBNET: Final = 2
_ARP_IGNORE_ALL: Final = 8

Dumps = tuple[tuple[bytes, ...], tuple[bytes, ...]]


class HostNetworkMonitor:
    def __init__(
        self,
        inbox: Inbox,
        *,
        plan: Callable[[], Plan],
        interfaces: Callable[[], Interfaces],
        summary: Callable[[], StatusSummary],
        to_guardian: Callable[[ProbeNeighbour], None],
    ) -> None:
        self._inbox = inbox
        self._plan = plan
        self._interfaces = interfaces
        self._summary = summary
        self._to_guardian = to_guardian
        self._changed = asyncio.Event()
        self._hellos: dict[str, Hello] = {}
        self._heard: dict[str, tuple[str | None, dict[str, bytes]]] = {}
        self._peers: dict[str, dict[str, LinkFact]] = {}
        self._misses: dict[ProbeNeighbour, int] = {}
        self._answered: set[ProbeNeighbour] = set()
        self._has_led = False
        self._before_leading: dict[str, LinkFact] = {}
        self._baselines: dict[str, Baseline] = {}
        self._dumps: dict[int, Dumps | None] = {}
        self._client_searches: dict[str, Callable[[], bool]] = {}
        """The pending searches for an asymmetric client, by the first VIP of their interface."""
        self._asymmetric: set[str] = set()
        self._inputs: object = None
        self._is_faulty = False
        self._published: dict[str, bytes] = {}

    def observe(self, peer: str, message: Message) -> None:
        if not isinstance(message, Hello) or message is self._hellos.get(peer):
            return
        self._hellos[peer] = message
        published = {topic: data for topic, data in message.facts if topic in network.TOPICS}
        self._has_led |= message.leader == self._plan().node.name
        if self._heard.get(peer) != (heard := (message.leader, published)):
            self._heard[peer], self._peers[peer] = heard, network.links_of(published)
            self._changed.set()

    def wake(self) -> None:
        self._changed.set()

    def answered(self, answer: NeighbourAnswered) -> None:
        probe = ProbeNeighbour(*answer)
        if probe in self._misses:
            is_news = probe not in self._answered or self._misses[probe] > 1
            self._misses[probe] = 0
            self._answered.add(probe)
            if is_news:
                self.sample()

    async def run(self) -> None:
        await asyncio.sleep(START_S)
        while True:
            is_routine = not self._changed.is_set()
            self._changed.clear()
            await self.read_routes()
            self.sample()
            due = [x for x in self._misses if not (is_routine and self._is_covered(x))]
            for number, probe in enumerate(due):
                if number and not number % GROUP:
                    await asyncio.sleep(REQUEST_GAP_S)
                if probe in self._misses:
                    self._misses[probe] += 1
                    self._to_guardian(probe)
            await asyncio.sleep(RETRY_S)
            if not (self._is_faulty or any(0 < n < RETRIES_MAX for n in self._misses.values())):
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(PERIOD_S - RETRY_S):
                        await self._changed.wait()

    def _is_covered(self, probe: ProbeNeighbour) -> bool:
        """Return whether `probe` is for the coordinator, and was answered the last time.

        Such a probe need not be repeated periodically, because the path is tested anyway: the
        coordinator probes this node, and this node probes the VIPs. If either test fails, `run`
        wakes up and sends all probes.
        """
        links = self._peers.get(self._summary().coordinator or "", {}).values()
        has_answered = probe in self._answered and not self._misses[probe]
        return has_answered and any(link["address"] == probe.address for link in links)

    async def read_routes(self) -> None:
        """Read the routes in a thread, because the kernel may wait for its RTNL lock."""
        loop, is_done = asyncio.get_running_loop(), asyncio.Event()
        families = {vip.family for vip in _first_vips(self._plan().held_vips)}
        dumps: dict[int, Dumps | None] = dict.fromkeys(families)
        searches, asymmetric = dict(self._client_searches), set(self._asymmetric)

        def work() -> None:
            try:
                dumps.update({family: _dump(family) for family in families})
                asymmetric.update(vip for vip, finds in searches.items() if finds())
            finally:
                with contextlib.suppress(RuntimeError):  # the loop has been closed
                    loop.call_soon_threadsafe(is_done.set)

        if families:
            with contextlib.suppress(RuntimeError):  # no thread can be started
                threading.Thread(target=work, name="routes", daemon=True).start()
                await is_done.wait()
        self._dumps, self._asymmetric = dumps, asymmetric

    def sample(self) -> None:
        """Read the interface settings, choose the neighbours to probe, and publish any change."""
        plan, interfaces, summary = self._plan(), self._interfaces(), self._summary()
        if not interfaces.is_complete:
            return
        self._has_led |= summary.coordinator == plan.node.name
        firsts = _first_vips(plan.held_vips and plan.announced_vips)
        usable = {
            vip: index
            for vip in firsts[:LINKS_MAX]
            if (index := index_of(vip.interface)) in interfaces.names
            and index
            and not interfaces.link_problem(index)
        }
        links = {vip: _inspect(vip, index, interfaces, plan) for vip, index in usable.items()}
        dumps = {vip.family: self._dumps.get(vip.family) for vip in usable}
        states = [(min(n, SILENT_MISSES), one in self._answered) for one, n in self._misses.items()]
        inputs = links, usable, dumps, summary, states, dict(self._heard), plan, self._asymmetric
        if inputs == self._inputs:
            return
        self._inputs, self._is_faulty, self._client_searches = inputs, False, {}
        described, asked = [], []
        for vip, index in usable.items():
            if not links[vip]["mtu"]:
                continue
            link, routing = links[vip].copy(), _routing(dumps[vip.family], vip, index)
            asked += self._describe(link, routing, index, summary)
            described.append(link)
        self._misses = {probe: self._misses.get(probe, 0) for probe in asked}
        self._answered &= {*asked}
        is_partial = len(firsts) > LINKS_MAX or None in dumps.values()
        for topic, data in network.encode(described, is_partial=is_partial).items():
            if data != self._published.get(topic, b""):
                self._published[topic] = data
                self._inbox.put_local(FactReported(topic, data))

    def _describe(
        self, link: LinkFact, routing: VipRouting | None, index: int, summary: StatusSummary
    ) -> list[ProbeNeighbour]:
        """Add routes and neighbours to `link`. Return the ARP or NDP probes for the neighbours."""
        plan, vip, interfaces = self._plan(), link["vip"], self._interfaces()
        leader, states = (
            summary.coordinator or "",
            zip(plan.node.peers, summary.states, strict=False),
        )
        known = ((one.name, self._peers.get(one.name, {}).get(vip)) for one, up in states if up)
        peers = {name: fact for name, fact in known if fact}
        reference, addresses = peers.get(leader), []
        if routing:
            members = {one["address"] for one in peers.values()}
            members |= {one.address for one in plan.node.members} | {v.address for v in plan.vips}
            _add_routes(link, routing, index, members)
            if reference:
                _add_differences(link, routing, index, reference["routes"], interfaces.names)
                link["diverted"] = _diverted(routing, index, reference["routes"])
            asked = (peers[name] for name in peers if leader in (name, plan.node.name))
            addresses = [
                one["address"] for one in asked if _is_adjacent(routing, one["address"], index)
            ]
        may_ask = plan.node.probes_neighbours and link["address"] and not link["arp_off"]
        probes = [
            ProbeNeighbour(link["interface"], address)
            for address in (*link["routers"], *addresses[:MEMBERS_MAX])
            if may_ask and peers
        ]
        misses = {probe: self._misses.get(probe, 0) for probe in probes}
        link["silent"] = [one.address for one, count in misses.items() if count >= SILENT_MISSES]
        link["answering"] = [
            one.address for one in probes if one in self._answered and misses[one] < DOUBT_MISSES
        ]
        if reference:
            found = network.compare(NodeLink(plan.node.name, link), NodeLink(leader, reference))
            self._is_faulty |= any(problem.impact for problem in found)
        baseline = self._baselines.get(vip, Baseline()).including(link, is_partial=not routing)
        self._baselines[vip] = baseline
        if reference:
            is_partial = network.has_omissions(self._heard[leader][1])
            self._baselines[vip] = baseline.including(reference, is_partial=is_partial)
        if leader == plan.node.name:
            link["lost"] = baseline.lost_by(link)
            if routing:
                needed = baseline.needed_routes(peers.values())
                _add_differences(link, routing, index, needed, interfaces.names)
                link["undiverted"] = _undiverted(routing, index, peers.values())
                if any(network.filters_more(one, link) for one in peers.values()):
                    self._search_clients(link, routing, index)
            if _runs_programs(plan):
                link["detours"], link["uncovered"] = {}, []
        self._omit_takeover_effects(link, has_routes=routing is not None)
        return probes

    def _search_clients(self, link: LinkFact, routing: VipRouting, index: int) -> None:
        link["has_asymmetric_clients"] = link["vip"] in self._asymmetric
        if not link["has_asymmetric_clients"]:
            search = partial(
                _has_asymmetric_client, self._plan(), link["interface"], routing, index
            )
            self._client_searches[link["vip"]] = search

    def _omit_takeover_effects(self, link: LinkFact, *, has_routes: bool) -> None:
        plan = self._plan()
        moving = {route.destination for route in plan.routes if route.table == MAIN}
        link["routes"] = {to: hop for to, hop in link["routes"].items() if to not in moving}
        before = self._before_leading.get(link["vip"])
        if not self._has_led:
            if has_routes or not (before and before["routes"]):
                self._before_leading[link["vip"]] = link
        elif _runs_programs(plan):
            kept = before["routes"] if before else {}
            link["routes"] = {to: hop for to, hop in link["routes"].items() if to in kept}
            link["is_router"] &= before is not None and before["forwards"]


def _runs_programs(plan: Plan) -> bool:
    """Return whether a takeover runs the operator's programs, which may change the network."""
    hooks = plan.hooks
    return bool(hooks.escalation or hooks.state_change or plan.notify or plan.node.services)


@lru_cache(maxsize=1)
def _first_vips(vips: tuple[VipPlan, ...]) -> list[VipPlan]:
    """Return one VIP to represent each interface and address family: the one that sorts first."""
    ordered = sorted(vips, key=lambda vip: vip.address, reverse=True)
    return [*{(vip.interface, vip.family): vip for vip in ordered}.values()][::-1]


# --- settings


def _inspect(vip: VipPlan, index: int, interfaces: Interfaces, plan: Plan) -> LinkFact:
    """Return the settings of the interface of `vip`. The MTU is 0 if an IPv6 VIP lacks IPv6."""
    name, vips = interfaces.names[index], {one.address for one in plan.vips}
    own = [
        address
        for address in interfaces.addresses_of(index)
        if (":" in address) == (vip.family == 6) and address not in vips
    ]
    arp_off = "" if interfaces.has_neighbours(index) else f"the flag NOARP on {name}"
    is_strict = False
    if vip.family == 4:
        is_strict = max(_setting(4, scope, "rp_filter") for scope in ("all", name)) == 1
        ignore, scope = max((_setting(4, scope, "arp_ignore"), scope) for scope in ("all", name))
        if ignore == _ARP_IGNORE_ALL or (ignore == _ARP_IGNORE_SUBNET and vip.prefix == 32):
            arp_off = f"net.ipv4.conf.{scope}.arp_ignore = {ignore}"
    forwards = bool(_setting(vip.family, name if vip.family == 4 else "all", "forwarding"))
    is_off = vip.family == 6 and not own and _setting(6, name, "disable_ipv6")
    return {
        "vip": vip.address,
        "interface": vip.interface,
        "address": min(own, key=lambda address: address.startswith("fe80:"), default=""),
        "mtu": 0 if is_off else interfaces.mtus.get(index, 0),
        "arp_off": arp_off,
        "rp_filter": is_strict,
        "has_asymmetric_clients": False,
        "forwards": forwards,
        "is_router": forwards and _is_router(vip.family, interfaces, plan),
        "routes": {},
        "discards": [],
        "unrouted": [],
        "detours": {},
        "uncovered": [],
        "diverted": [],
        "undiverted": [],
        "routers": [],
        "answering": [],
        "silent": [],
        "lost": [],
    }


def _setting(family: int, scope: str, name: str) -> int:
    return int(procfs.read(f"/proc/sys/net/ipv{family}/conf/{scope}/{name}", 16) or 0)


def _is_router(family: int, interfaces: Interfaces, plan: Plan) -> bool:
    """Return whether this host seems to route traffic for the clients of its VIPs.

    The signs are VIPs on several interfaces, or packets that it has forwarded.
    """
    served = {vip.interface for vip in plan.vips if vip.family == family}
    if any(name.startswith(GUEST_INTERFACES) for name in {*interfaces.names.values()} - served):
        return False
    return len(served) > 1 or _has_forwarded(family)


def _has_forwarded(family: int) -> bool:
    if family == 6:
        words = procfs.read("/proc/thread-self/net/snmp6", 1024).split()
        names, values = words[::2], words[1::2]
    else:
        heading, _, rest = procfs.read("/proc/thread-self/net/snmp", 1024).partition(b"\n")
        names, values = heading.split(), rest.split()
    counters = zip(names, values, strict=False)
    return any(name.endswith(b"ForwDatagrams") and value != b"0" for name, value in counters)


# --- routes


def _dump(version: int) -> Dumps | None:
    family = socket.AF_INET if version == 4 else socket.AF_INET6
    try:
        dumps = dump_table(GET_ROUTE, family), _dump_rules(family)
    except OSError:
        return None
    _parsed(dumps)  # fills the cache outside of the event loop
    return dumps


def _dump_rules(family: int) -> tuple[bytes, ...]:
    try:
        return dump_table(GET_RULE, family)
    except OSError as error:
        if error.errno in (errno.EOPNOTSUPP, errno.EAFNOSUPPORT):
            return ()  # the kernel has no policy routing, or none for this family
        raise


@lru_cache(maxsize=4)
def _parsed(dumps: Dumps) -> tuple[list[Route], list[Rule]]:
    return parse_routes(dumps[0]), parse_rules(dumps[1])


def _routing(dumps: Dumps | None, vip: VipPlan, index: int) -> VipRouting | None:
    return VipRouting(*_parsed(dumps), vip.address, vip.prefix, index) if dumps else None


def _is_adjacent(routing: VipRouting, address: str, index: int) -> bool:
    with contextlib.suppress(ValueError):
        host = ip_network(address).network_address
        connected = (one for one in routing.routes if one.interface == index and not one.gateway)
        return any(host in route.destination for route in connected)
    return False


def _add_routes(link: LinkFact, routing: VipRouting, index: int, members: Collection[str]) -> None:
    link["routes"] = dict(islice(_client_routes(routing, index, members), ROUTES_MAX))
    hops = (hop for hop in link["routes"].values() if hop not in (DIRECT, ELSEWHERE))
    link["routers"] = [*dict.fromkeys(hops)][:ROUTERS_MAX]
    # DHCP clients discard the unused part of a delegated IPv6 prefix, which differs on each node.
    discarding = (one.destination for one in routing.routes if one.discards and one.is_configured)
    lost = (to for to in islice(discarding, ROUTES_MAX) if to.version == 4 and to.prefixlen)
    link["discards"] = [str(to) for to in lost if routing.lookup(to) is None]


def _client_routes(
    routing: VipRouting, index: int, members: Collection[str]
) -> Iterator[tuple[str, str]]:
    """Yield (network, next hop) for the routes that may lead to clients, shortest prefix first."""
    wanted = {
        route.destination
        for route in routing.routes
        if not route.destination.prefixlen
        or (
            route.interface == index
            and route.is_configured
            and route.destination.num_addresses > 1
            and not route.destination.is_link_local
            and (route.gateway or routing.vip in route.destination)
        )
    }
    for destination in sorted(wanted, key=lambda one: (one.prefixlen, one))[: 2 * ROUTES_MAX]:
        route = routing.lookup(destination)
        if route is None or route.gateway in members:  # such as the network of a peer's containers
            continue
        if route.interface == index:
            yield str(destination), route.gateway or DIRECT
        elif not destination.prefixlen:
            yield str(destination), ELSEWHERE


def _add_differences(
    link: LinkFact, routing: VipRouting, index: int, needed: dict[str, str], names: dict[int, str]
) -> None:
    link["unrouted"], link["detours"], link["uncovered"] = [], {}, []
    for text, hop in islice(needed.items(), ROUTES_MAX):
        try:
            destination = ip_network(text)
        except ValueError:
            continue
        route = routing.lookup(destination)
        if route is None:
            link["unrouted"].append(text)
        elif hop == ELSEWHERE or not route.interface:
            continue
        elif route.interface != index:
            link["detours"][text] = names.get(route.interface, "another interface")
        elif (
            route.gateway
            and route.destination != destination
            and hop not in (DIRECT, route.gateway)
        ):
            link["uncovered"].append(text)


def _has_asymmetric_client(plan: Plan, interface: str, routing: VipRouting, index: int) -> bool:
    vips = {
        ip_address(x.address).packed
        for x in plan.vips
        if x.interface == interface and x.family == 4
    }
    own = vips | {ip_address(one.address).packed for one in plan.node.members}
    with contextlib.suppress(OSError):
        clients = {one.remote for one in islice(tcp_sockets.open_connections(vips), CLIENTS_MAX)}
        routes = (routing.lookup(ip_network(client)) for client in clients - own)
        return any(
            x and not x.destination.prefixlen and x.interface not in (0, index) for x in routes
        )
    return False


def _diverted(routing: VipRouting, index: int, needed: dict[str, str]) -> list[str]:
    """Return the widest parts of the coordinator's client networks that use another interface."""
    served = [*_networks(routing, (to for to, hop in needed.items() if hop != ELSEWHERE))]
    parts = {
        to
        for to in (one.destination for one in routing.routes if one.interface not in (0, index))
        if to.num_addresses > 1 and not to.is_link_local and to not in served
        if any(to.network_address in one and to.prefixlen > one.prefixlen for one in served)
    }
    widest = sorted(parts, key=lambda one: (one.prefixlen, one))[:ROUTES_MAX]
    return [str(to) for to in widest if (route := routing.lookup(to)) and route.interface != index]


def _undiverted(routing: VipRouting, index: int, standbys: Iterable[LinkFact]) -> list[str]:
    found = {
        str(to)
        for link in standbys
        for to in _networks(routing, link["diverted"])
        if (route := routing.lookup(to)) and route.interface == index
        if route.gateway != link["address"]  # otherwise that network is really behind the standby
    }
    return sorted(found)[:ROUTES_MAX]


def _networks(routing: VipRouting, texts: Iterable[str]) -> Iterator[Network]:
    """Parse the networks that a peer has sent, skipping any that are not of the VIP's family."""
    for text in islice(texts, ROUTES_MAX):
        with contextlib.suppress(ValueError):
            if (parsed := ip_network(text)).version == routing.vip.version:
                yield parsed
