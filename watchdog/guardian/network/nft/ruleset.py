"""The nftables rules that drop VIP traffic unless an expiring set element shows a valid lease.

The rules drop packets that would be delivered to a VIP on *this* host, or that leave with a VIP as
their source. Traffic to and from a VIP on another host passes, so a standby can be a client
(docs/operations.md). Tables are always created without a lease, in the same transaction that
deletes the old ones. When the VIPs change, only the rules are replaced, so set elements survive.
"""

import socket
import struct
from collections.abc import Iterable
from typing import Final, NamedTuple

from watchdog.guardian.network.addresses import is_link_local
from watchdog.guardian.network.nft import expressions as on
from watchdog.guardian.network.nft.attributes import nest, raw, s32, text, u32
from watchdog.guardian.network.nft.batch import (
    ARP,
    DELCHAIN,
    DELRULE,
    DELTABLE,
    INET,
    NETDEV,
    NEWCHAIN,
    NEWRULE,
    NEWSET,
    NEWTABLE,
    NLM_F_APPEND,
    NLM_F_CREATE,
    NftRequest,
)
from watchdog.plan.model import VipPlan

LEASE: Final = "lease"
TICKETS: Final = "tickets"
TICKET: Final = struct.Struct("=II")
PRIORITY: Final = -300
"""Chain priority `raw`: before connection tracking, and so before NAT."""

_COMMENT: Final = "quorumdog: a VIP has traffic only while there is a lease; see docs/operations.md"
_TYPE_MARK: Final = 19
_TWO_MARKS: Final = _TYPE_MARK << 6 | _TYPE_MARK
_HAS_TIMEOUT: Final = 0x10
_POLICY_ACCEPT: Final = 1
_PREROUTING: Final = 0
_LOCAL_OUT: Final = 3
_ARP_OUT: Final = 1
_INGRESS: Final = 0
_EGRESS: Final = 1
_ETH_ARP: Final = struct.pack(">H", 0x0806)
_ETH: Final = {4: struct.pack(">H", 0x0800), 6: struct.pack(">H", 0x86DD)}
_NFPROTO: Final = {4: b"\x02", 6: b"\x0a"}
_SOURCE: Final = {4: 12, 6: 8}
_DESTINATION: Final = {4: 16, 6: 24}
_ARP_SENDER: Final = 14
_ICMPV6: Final = b"\x3a"
_ADVERTISEMENT: Final = b"\x88"
_ND_TARGET: Final = 8


_CHAINS: Final = {
    INET: {"prerouting": _PREROUTING, "output": _LOCAL_OUT},
    ARP: {"output": _ARP_OUT},
    NETDEV: {"ingress": _INGRESS, "egress": _EGRESS},
}


class GateSetup(NamedTuple):
    """The table name, VIPs and interfaces of the VIP filter. Missing interfaces get no chain."""

    table: str
    vips: tuple[VipPlan, ...]
    interfaces: tuple[str, ...]

    @property
    def families(self) -> tuple[int, ...]:
        """The nftables families that need a table; inet is first and holds the renewal permits."""
        has_v4 = any(vip.family == 4 for vip in self.vips)
        return (INET, ARP, NETDEV) if has_v4 else (INET, NETDEV)


def chains(family: int) -> tuple[str, ...]:
    return tuple(_CHAINS[family])


def table_name(tag: str) -> str:
    return f"quorumdog_{tag}"


def removal(table: str, families: Iterable[int]) -> list[NftRequest]:
    return [NftRequest(DELTABLE, 0, family, text(1, table)) for family in families]


def creation(setup: GateSetup) -> list[NftRequest]:
    """Return requests that create or replace all tables, which initially block VIP traffic."""
    requests = []
    for family in setup.families:
        table = _table(setup.table, family)
        requests += [table, *removal(setup.table, [family]), table, _set(setup, family, LEASE)]
    requests.append(_set(setup, INET, TICKETS))
    return requests + _inet(setup) + _arp(setup) + _netdev(setup)


def replacement(old: GateSetup, new: GateSetup) -> list[NftRequest]:
    """Return requests that replace the rules of `old` by `new`. New tables block VIP traffic."""
    table = text(1, new.table)
    kept = [family for family in old.families if family in new.families]
    requests = removal(old.table, [family for family in old.families if family not in kept])
    requests += [NftRequest(DELRULE, 0, family, table) for family in kept]
    kept_chains = set(kept)
    if set(old.interfaces) != set(new.interfaces):
        kept_chains.remove(NETDEV)  # older kernels cannot change the devices of a chain
        names = chains(NETDEV) if old.interfaces else ()
        requests += [NftRequest(DELCHAIN, 0, NETDEV, table + text(3, name)) for name in names]
    return requests + [
        request
        for request in creation(new)
        if request.kind == NEWRULE
        or request.family not in (kept_chains if request.kind == NEWCHAIN else kept)
    ]


def _table(table: str, family: int) -> NftRequest:
    parts = _COMMENT.encode("ascii") + b"\0"
    comment = raw(6, bytes((0, len(parts))) + parts)
    return NftRequest(NEWTABLE, NLM_F_CREATE, family, text(1, table) + u32(2, 0) + comment)


def _set(setup: GateSetup, family: int, name: str) -> NftRequest:
    key_type, key_size = (_TYPE_MARK, 4) if name == LEASE else (_TWO_MARKS, TICKET.size)
    number = 1 if name == LEASE else 2
    attributes = (
        text(1, setup.table),
        text(2, name),
        u32(3, _HAS_TIMEOUT),
        u32(4, key_type),
        u32(5, key_size),
        u32(10, number),
    )
    return NftRequest(NEWSET, NLM_F_CREATE, family, b"".join(attributes))


def _inet(setup: GateSetup) -> list[NftRequest]:
    requests = _chains(setup, INET)
    for vip in setup.vips:
        if is_link_local(_packed(vip)):
            continue  # other interfaces may have the same address; `_netdev` has its rule
        is_family = on.meta(on.META_NFPROTO, _NFPROTO[vip.family])
        to_vip = is_family + _address(vip, _DESTINATION) + on.is_to_this_machine()
        requests.append(_rule(setup, INET, "prerouting", to_vip))
        requests.append(_rule(setup, INET, "output", is_family + _address(vip, _SOURCE)))
        if vip.family == 6:
            requests.append(_rule(setup, INET, "output", is_family + _advertises(vip)))
    return requests


def _arp(setup: GateSetup) -> list[NftRequest]:
    if ARP not in setup.families:
        return []
    claims = [
        _rule(setup, ARP, "output", on.payload(on.NETWORK, _ARP_SENDER, _packed(vip)))
        for vip in setup.vips
        if vip.family == 4 and not is_link_local(_packed(vip))
    ]
    return _chains(setup, ARP) + claims


def _netdev(setup: GateSetup) -> list[NftRequest]:
    if not setup.interfaces:
        return []
    requests = _chains(setup, NETDEV)
    for vip in setup.vips:
        is_family = on.meta(on.META_PROTOCOL, _ETH[vip.family])
        to_vip = is_family + _address(vip, _DESTINATION)
        requests.append(_rule(setup, NETDEV, "ingress", to_vip))
        requests.append(_rule(setup, NETDEV, "egress", is_family + _address(vip, _SOURCE)))
        if vip.family == 6:
            claim = is_family + _advertises(vip)
        else:
            claim = on.meta(on.META_PROTOCOL, _ETH_ARP)
            claim += on.payload(on.NETWORK, _ARP_SENDER, _packed(vip))
        requests.append(_rule(setup, NETDEV, "egress", claim))
    return requests


def _chains(setup: GateSetup, family: int) -> list[NftRequest]:
    return [_chain(setup, family, name, hook) for name, hook in _CHAINS[family].items()]


def _chain(setup: GateSetup, family: int, name: str, hook: int) -> NftRequest:
    where = u32(1, hook) + s32(2, PRIORITY)
    if family == NETDEV:
        where += nest(4, *(text(1, interface) for interface in setup.interfaces))
    attributes = (
        text(1, setup.table),
        text(3, name),
        text(7, "filter"),
        u32(5, _POLICY_ACCEPT),
        nest(4, where),
    )
    return NftRequest(NEWCHAIN, NLM_F_CREATE, family, b"".join(attributes))


def _rule(setup: GateSetup, family: int, chain: str, match: bytes) -> NftRequest:
    steps = match + on.unless_in(LEASE) + on.drop()
    attributes = text(1, setup.table) + text(2, chain) + nest(4, steps)
    return NftRequest(NEWRULE, NLM_F_CREATE | NLM_F_APPEND, family, attributes)


def _address(vip: VipPlan, offset: dict[int, int]) -> bytes:
    return on.payload(on.NETWORK, offset[vip.family], _packed(vip))


def _advertises(vip: VipPlan) -> bytes:
    return (
        on.meta(on.META_L4PROTO, _ICMPV6)
        + on.payload(on.TRANSPORT, 0, _ADVERTISEMENT)
        + on.payload(on.TRANSPORT, _ND_TARGET, _packed(vip))
    )


def _packed(vip: VipPlan) -> bytes:
    family = socket.AF_INET if vip.family == 4 else socket.AF_INET6
    return socket.inet_pton(family, vip.address)
