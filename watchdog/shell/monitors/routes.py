"""Reads the routing tables, and finds the route that a packet from a VIP would take.

The kernel refuses that lookup for an address that this host does not have, so the policy rules are
evaluated here (rtnetlink(7), ip-rule(8)). Only rules that select by source address are considered.
"""

import errno
import socket
import struct
import sys
from collections.abc import Iterable
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from typing import Final, NamedTuple

from watchdog.system import netlink

Network = IPv4Network | IPv6Network
MAIN: Final = 254
ENTRIES_MAX: Final = 1000
"""The most routes or rules that are read. A full BGP table would take too long."""
GET_ROUTE: Final = 26
GET_RULE: Final = 34
_HEADER: Final = struct.Struct("=xBBxBBxBI")
"""rtmsg or fib_rule_hdr: destination and source length, table, protocol, type or action, flags."""
_DESTINATION, _SOURCE, _INTERFACE, _GATEWAY, _METRIC, _TABLE = 1, 2, 4, 5, 6, 15
_SUPPRESS_PREFIX: Final = 14
_SELECTORS: Final = frozenset({1, 3, 10, 12, 17, 19, 20, 22, 23, 24})
"""The rule attributes for destination, interfaces, mark, tunnel, VRF, user, protocol and ports."""
_UNICAST: Final = 1
_TO_TABLE: Final = 1
_DISCARDING: Final = (6, 7, 8)
"""The route types and rule actions blackhole, unreachable and prohibit."""
_THROW: Final = 9
_CONFIGURED: Final = (2, 3, 4, 9, 16)
"""The protocols kernel, boot, static, ra and dhcp, as opposed to those of routing daemons."""
_CLONED: Final = 0x200
_INVERTED: Final = 0x2
_SOL_NETLINK: Final = 270
_STRICT_CHECK: Final = 12


class Route(NamedTuple):
    destination: Network
    interface: int = 0
    """0 if the route has several next hops, or none."""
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
    """0 if the rule discards the packet."""
    prefix_min: int = 0


def dump(kind: int, family: int) -> tuple[bytes, ...]:
    """Return the kernel's routes or rules, unparsed. Raises OSError, and may block."""
    found: list[bytes] = []
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        kernel.setsockopt(_SOL_NETLINK, _STRICT_CHECK, 1)  # omits the cached routes to clients
        body = bytes([family]).ljust(_HEADER.size, b"\0")
        kernel.send(netlink.request(kind, netlink.NLM_F_DUMP, 1, body))
        while len(found) <= ENTRIES_MAX:
            for message in netlink.messages(kernel.recv(netlink.RECEIVE_SIZE, socket.MSG_DONTWAIT)):
                if message.kind in (netlink.NLMSG_DONE, netlink.NLMSG_ERROR):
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
    """The routing of packets from `vip`, as it is once that address is on `interface`."""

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
        """Return the route for `destination` as a whole; None if packets would be discarded."""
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
