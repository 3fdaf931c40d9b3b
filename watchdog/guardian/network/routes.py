"""Adds and removes the routes that belong to the VIPs, over rtnetlink (rtnetlink(7)).

No other route is ever changed. NLM_F_REPLACE is not used, and each request carries quorumdog's own
protocol number or subnet metric, so the kernel matches a removal only against a VIP's routes.

An IPv4 route is inserted before others with the same destination and metric, which apply again once
it is removed. IPv6 has no such order: the kernel would merge the two into a multipath route, or
cancel the expiry of the existing one. An IPv6 route is therefore added with NLM_F_EXCL, and needs a
metric of its own.

The routing tables are never listed, because they can be huge. A missing route is found by adding it
again. A failure is reported, but never keeps a node from holding or releasing the VIPs.
"""

import contextlib
import errno
import socket
import struct
from collections.abc import Iterator
from functools import lru_cache
from typing import Final, NamedTuple

from watchdog.guardian.network.addresses import (
    SUBNET_METRIC,
    Address,
    AddressSocket,
    family_of,
    pack_ip,
)
from watchdog.plan.model import NextHop, RoutePlan, VipPlan
from watchdog.system import netlink
from watchdog.system.netlink import (
    ROUTE_METRICS,
    ROUTE_SCOPES,
    ROUTE_TYPES,
    VIP_PROTOCOL,
    attribute,
)

RTM_GETLINK: Final = 18
RTM_NEWROUTE: Final = 24
RTM_DELROUTE: Final = 25
RTM_GETROUTE: Final = 26
RTA_DST, RTA_OIF, RTA_GATEWAY, RTA_PRIORITY, RTA_PREFSRC = 1, 4, 5, 6, 7
RTA_METRICS, RTA_MULTIPATH, RTA_TABLE = 8, 9, 15
RTNH_F_ONLINK: Final = 0x4
RTM_F_FIB_MATCH: Final = 0x2000
"""The flag that makes a route lookup return the matching entry of the routing table, as `ip route
get fibmatch` does."""
IFF_UP: Final = 0x1
RTPROT_KERNEL: Final = 2
LOOPBACK_INDEX: Final = 1

_HEADER: Final = struct.Struct("=BBxxxBBBI")
"""rtmsg: family, prefix length, protocol, scope, type, flags."""
_HOP: Final = struct.Struct("=HBBi")
"""rtnexthop: size, flags, weight minus one, interface."""
_U32: Final = struct.Struct("=I")


class RouteProblem(NamedTuple):
    route: RoutePlan
    cause: str
    remedy: str

    def __str__(self) -> str:
        return f"the route {self.route} cannot be added: {self.cause}; {self.remedy}"


class _Match(NamedTuple):
    """The kernel's best route to an address."""

    prefix: int
    protocol: int
    kind: int
    attributes: dict[int, bytes]


class RouteSet:
    """The routes of all VIPs of this node. Without routes, it makes no system call."""

    def __init__(self, routes: tuple[RoutePlan, ...]) -> None:
        self._socket: AddressSocket | None = None
        self._added: set[RoutePlan] = set()
        self.set_routes(routes)

    def set_routes(self, routes: tuple[RoutePlan, ...]) -> None:
        """Replace the list of routes, without adding or removing any."""
        # A direct route comes first, because it may lead to the gateway of another.
        self._routes = sorted(routes, key=lambda route: not _is_direct(route))
        if routes and not self._socket:
            self._socket = AddressSocket()

    def add(self, *, after_readding: bool = False) -> str:
        """Add the routes that are missing. Return the first failure, or "".

        `after_readding` means that a VIP was absent for a moment. The kernel then keeps an IPv6
        route with that source address, but forgets the source.
        """
        failed: list[tuple[RoutePlan, OSError]] = []
        for route in self._routes:
            if after_readding and route.family == 6 and route.source:
                self._remove(route)
            try:
                self._add(route)
            except OSError as error:
                self._added.discard(route)
                failed.append((route, error))
        if not failed:
            return ""
        route, refusal = failed[0]
        other = RouteProblem(route, refusal.strerror or "", "check the route with `ip route add`")
        problem = _collision(route) if refusal.errno == errno.EEXIST else self._problem(route, ())
        return str(problem or other)

    def remove(self) -> str:
        """Remove all routes, also if another process has added them. Return the errors, or ""."""
        return "; ".join(filter(None, map(self._remove, reversed(self._routes))))

    def switch(self, routes: tuple[RoutePlan, ...]) -> str:
        """Switch to the reloaded `routes`, and delete those that are no longer configured.

        New routes are not added here. Return the errors, or "".
        """
        dropped = self._added.difference(routes)
        self.set_routes(routes)
        return "; ".join(filter(None, map(self._remove, dropped)))

    def problems(self, vips: tuple[VipPlan, ...]) -> Iterator[RouteProblem]:
        """Predict which routes the kernel would refuse once this host has `vips`."""
        return filter(None, (self._problem(route, vips) for route in self._routes))

    def close(self) -> None:
        if self._socket:
            self._socket.close()

    @property
    def _kernel(self) -> AddressSocket:
        assert self._socket, "no route is configured"
        return self._socket

    def _add(self, route: RoutePlan) -> None:
        indexes = [_index_of(hop.interface) for hop in route.hops]
        if any(hop.interface and not at for hop, at in zip(route.hops, indexes, strict=True)):
            raise OSError(errno.ENODEV, "its interface is missing")
        flags = netlink.NLM_F_CREATE | (netlink.NLM_F_EXCL if route.family == 6 else 0)
        try:
            self._kernel.execute(RTM_NEWROUTE, flags, _body(route, indexes))
        except FileExistsError:
            # IPv4 refuses only an exact duplicate, which has our protocol number.
            if route.family == 6 and route not in self._added:
                raise
        self._added.add(route)

    def _remove(self, route: RoutePlan) -> str:
        # Index 0 matches any interface, so the route is also found on one that was renamed.
        indexes = [_index_of(hop.interface) for hop in route.hops]
        try:
            self._kernel.execute(RTM_DELROUTE, 0, _body(route, indexes))
        except OSError as error:
            if error.errno not in (errno.ESRCH, errno.ENOENT, errno.EOPNOTSUPP):
                return f"{route}: {error.strerror}"
        self._added.discard(route)
        return ""

    # --- diagnosis

    def _problem(self, route: RoutePlan, vips: tuple[VipPlan, ...]) -> RouteProblem | None:
        if isinstance(route.table, str):
            remedy = "use its number, or add it to /etc/iproute2/rt_tables and reload"
            return RouteProblem(route, f"there is no routing table {route.table}", remedy)
        for hop in route.hops:
            if hop.interface and not self._is_up(hop.interface):
                state = "is down" if _index_of(hop.interface) else "does not exist"
                return RouteProblem(route, f"{hop.interface} {state}", "see `ip link`")
            if hop.gateway and not hop.is_onlink and not self._is_adjacent(hop, vips):
                cause = f"{hop.gateway} is not in a network of {hop.interface or 'any interface'}"
                return RouteProblem(route, cause, "correct the gateway, or add `onlink`")
        if route.source and all(route.source != vip.address for vip in vips):
            match = _look_up(self._kernel, route.source)
            if not match or match.kind != ROUTE_TYPES["local"]:
                cause = f"{route.source} is neither a VIP nor a local address"
                return RouteProblem(route, cause, "correct `src`")
        return _collision(route) if route.family == 6 and self._collides(route) else None

    def _is_up(self, interface: str) -> bool:
        try:
            link = netlink.LINK.pack(0, 0, socket.if_nametoindex(interface), 0, 0)
            reply = self._kernel.execute(RTM_GETLINK, 0, link)
        except OSError:
            return False
        return bool(netlink.LINK.unpack_from(reply)[3] & IFF_UP)

    def _is_adjacent(self, hop: NextHop, vips: tuple[VipPlan, ...]) -> bool:
        match = _look_up(self._kernel, hop.gateway, _index_of(hop.interface))
        if match and not {RTA_GATEWAY, RTA_MULTIPATH} & match.attributes.keys():
            return True
        networks = [(f"{vip.address}/{vip.prefix}", vip.interface) for vip in vips]
        networks += [(r.destination, r.hops[0].interface) for r in self._routes if _is_direct(r)]
        return hop.gateway.startswith("fe80:") or any(
            hop.interface in ("", interface) and _contains(network, hop.gateway)
            for network, interface in networks
        )

    def _collides(self, route: RoutePlan) -> bool:
        """Return True if the route in use for this destination has the same table and metric."""
        address, _, prefix = route.destination.partition("/")
        match = _look_up(self._kernel, address)
        return (
            match is not None
            and match.protocol != VIP_PROTOCOL
            and match.prefix == int(prefix)
            and match.attributes.get(RTA_PRIORITY) == _U32.pack(route.metric)
            and match.attributes.get(RTA_TABLE) == _U32.pack(route.table)
        )


def predict(routes: tuple[RoutePlan, ...], vips: tuple[VipPlan, ...]) -> list[RouteProblem]:
    """Return the problems that `routes` would have on this host, without changing anything."""
    with contextlib.closing(RouteSet(routes)) as planned:
        return list(planned.problems(vips))


@lru_cache(maxsize=1024)
def dictates_source(address: str, interface: str, source: bytes) -> bool:
    """Return True if a route added by quorumdog sets `source` for packets to `address`.

    The result is cached, because gateways are probed several times a second. Raises OSError.
    """
    with contextlib.closing(AddressSocket()) as kernel:
        match = _look_up(kernel, address, _index_of(interface))
    return (
        match is not None
        and match.protocol == VIP_PROTOCOL
        and match.attributes.get(RTA_PREFSRC) == source
    )


def remove_subnet_route(kernel: AddressSocket, vip: Address) -> None:
    """Remove the route that an IPv6 VIP leaves on `lo`, where it would hide the next holder.

    The kernel keeps the subnet route of an address that had a lifetime. It expires on every other
    interface. `noprefixroute` is no remedy, because routing daemons may then ignore the VIP.
    Another VIP in the subnet is served without the route, and its next renewal restores it.
    """
    if (vip.family, vip.interface) != (socket.AF_INET6, LOOPBACK_INDEX):
        return
    body = _HEADER.pack(vip.family, vip.prefix, RTPROT_KERNEL, 0, 0, 0)
    body += attribute(RTA_DST, vip.packed) + attribute(RTA_OIF, _U32.pack(vip.interface))
    with contextlib.suppress(OSError):
        kernel.execute(RTM_DELROUTE, 0, body + attribute(RTA_PRIORITY, _U32.pack(SUBNET_METRIC)))


def _look_up(kernel: AddressSocket, address: str, interface: int = 0) -> _Match | None:
    packed = pack_ip(address)
    body = _HEADER.pack(family_of(address), 8 * len(packed), 0, 0, 0, RTM_F_FIB_MATCH)
    body += attribute(RTA_DST, packed) + attribute(RTA_OIF, _U32.pack(interface))
    try:
        reply = kernel.execute(RTM_GETROUTE, 0, body)
    except OSError:
        return None
    _, prefix, protocol, _, kind, _ = _HEADER.unpack_from(reply)
    return _Match(prefix, protocol, kind, dict(netlink.attributes(reply[_HEADER.size :])))


def _collision(route: RoutePlan) -> RouteProblem:
    cause = f"another route to {route.destination} has the metric {route.metric}"
    return RouteProblem(route, cause, "set a different `metric`")


def _body(route: RoutePlan, indexes: list[int]) -> bytes:
    """Build RTM_NEWROUTE or RTM_DELROUTE, given the interface of each hop. Raises OSError."""
    if isinstance(route.table, str):
        raise OSError(errno.ENOENT, "its table is unknown")
    address, _, prefix = route.destination.partition("/")
    values = {
        RTA_DST: pack_ip(address),
        RTA_TABLE: _U32.pack(route.table),
        RTA_PRIORITY: _U32.pack(route.metric),
        RTA_PREFSRC: pack_ip(route.source),
        RTA_METRICS: b"".join(attribute(ROUTE_METRICS[k], _U32.pack(v)) for k, v in route.settings),
    }
    flags = 0
    if len(route.hops) == 1:
        flags = RTNH_F_ONLINK * route.hops[0].is_onlink
        values |= {RTA_GATEWAY: pack_ip(route.hops[0].gateway), RTA_OIF: _U32.pack(indexes[0])}
    else:
        values[RTA_MULTIPATH] = b"".join(map(_multipath_hop, route.hops, indexes))
    scope, kind = ROUTE_SCOPES[route.scope], ROUTE_TYPES[route.kind]
    header = _HEADER.pack(family_of(address), int(prefix), VIP_PROTOCOL, scope, kind, flags)
    return header + b"".join(attribute(key, value) for key, value in values.items() if value)


def _multipath_hop(hop: NextHop, index: int) -> bytes:
    gateway = attribute(RTA_GATEWAY, pack_ip(hop.gateway)) if hop.gateway else b""
    size = _HOP.size + len(gateway)
    return _HOP.pack(size, RTNH_F_ONLINK * hop.is_onlink, hop.weight - 1, index) + gateway


def _is_direct(route: RoutePlan) -> bool:
    return bool(route.hops) and not route.hops[0].gateway


def _contains(network: str, address: str) -> bool:
    first, _, prefix = network.partition("/")
    one, other = pack_ip(first), pack_ip(address)
    differing = int.from_bytes(one) ^ int.from_bytes(other)
    return len(one) == len(other) and not differing >> (8 * len(one) - int(prefix))


def _index_of(interface: str) -> int:
    try:
        return socket.if_nametoindex(interface) if interface else 0
    except OSError:
        return 0
