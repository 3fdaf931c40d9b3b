"""The nftables rules that drop VIP traffic unless an expiring set element shows a valid lease.

The rules drop packets that would be delivered to a VIP on *this* host, or that leave with a VIP as
their source. Traffic to and from a VIP on another host passes, so a standby can be a client
(docs/reference/commands.md). Tables are always created without a lease, in the same transaction
that deletes the old ones. When the VIPs change, only the rules are replaced, so set elements
survive.

The number of rules does not depend on the number of VIPs, because every packet of the host passes
them. A rule for several VIPs has an anonymous set, which cannot change and is deleted with it.

The transactions that renew the lease are built in advance, and only numbers are patched in later.
Each renewal consumes a ticket, which is a short-lived set element. The last message of the
transaction deletes it, so a failure of only that message means that the ticket had expired. The
lease element is added, deleted and added again, because adding an existing element may keep its old
timeout. docs/internals/election.md explains when the kernel reads its clock.

The *gate* is the nftables filter that blocks VIP traffic without a lease.
"""

import functools
import socket
import struct
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from watchdog.guardian.network import nft_codec
from watchdog.guardian.network.addresses import is_link_local, pack_ip
from watchdog.guardian.network.nft_codec import (
    ARP,
    DELCHAIN,
    DELRULE,
    DELSETELEM,
    DELTABLE,
    ELEMENT,
    GETSETELEM,
    INET,
    NETDEV,
    NEWCHAIN,
    NEWRULE,
    NEWSET,
    NEWSETELEM,
    NEWTABLE,
    NLM_F_APPEND,
    NLM_F_CREATE,
    ZERO,
    NftRequest,
    batch,
    nest,
    raw,
    s32,
    text,
    u32,
    u64,
    value,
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
_TYPE_INTEGER: Final = 4
_TYPE_ADDRESS: Final = {4: 7, 6: 8}
_ANONYMOUS_CONSTANT: Final = 0x3
_HAS_TIMEOUT: Final = 0x10
_FIRST_ANONYMOUS_ID: Final = 3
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
_ARP_SENDER: Final = (nft_codec.NETWORK, 14)
_ICMPV6: Final = b"\x3a"
_ADVERTISEMENT: Final = b"\x88"
_ND_TARGET: Final = (nft_codec.TRANSPORT, 8)


_CHAINS: Final = {
    INET: {"prerouting": _PREROUTING, "output": _LOCAL_OUT},
    ARP: {"output": _ARP_OUT},
    NETDEV: {"ingress": _INGRESS, "egress": _EGRESS},
}


class GateSetup(NamedTuple):
    """The table name, VIPs and interfaces of the gate. Missing interfaces get no chain."""

    table: str
    vips: tuple[VipPlan, ...]
    interfaces: tuple[str, ...]
    ports: tuple[int, ...] = ()
    """The TCP ports of a PostgreSQL primary, which are filtered on every local address."""

    @property
    def families(self) -> tuple[int, ...]:
        """The nftables families that need a table. `inet` is first, and holds the tickets."""
        has_v4 = any(vip.family == 4 for vip in self.vips)
        return (INET, ARP, NETDEV) if has_v4 else (INET, NETDEV)


class _Rule(NamedTuple):
    """A rule that drops packets with one of `vips` in the header `field` if there is no lease.

    `before` and `after` are further encoded conditions, tested before and after the address.
    """

    family: int
    chain: str
    before: bytes
    field: tuple[int, int]
    """Where the address is in the packet: which header, and the byte offset within it."""
    vips: tuple[VipPlan, ...]
    after: bytes = b""


def chains(family: int) -> tuple[str, ...]:
    return tuple(_CHAINS[family])


def table_name(tag: str) -> str:
    return f"quorumdog_{tag}"


def removal(table: str, families: Iterable[int]) -> list[NftRequest]:
    return [NftRequest(DELTABLE, 0, family, text(1, table)) for family in families]


def creation(setup: GateSetup) -> list[NftRequest]:
    """Return requests that create or replace all tables, which initially block VIP traffic."""
    return _containers(setup) + _rule_requests(setup)


def object_count(setup: GateSetup) -> int:
    """Return how many tables, named sets, chains and rules `creation` leaves in the kernel."""
    rules = len(_rules(setup)) + len(_port_requests(setup))
    return len(_containers(setup)) - 2 * len(setup.families) + rules


def _containers(setup: GateSetup) -> list[NftRequest]:
    """Return the requests that recreate the tables with their sets and chains, but no rules.

    Each table is added before it is deleted, because deleting a missing one would abort the
    transaction.
    """
    requests = []
    for family in setup.families:
        table = _table(setup.table, family)
        requests += [table, *removal(setup.table, [family]), table, _set(setup, family, LEASE)]
    requests.append(_set(setup, INET, TICKETS))
    for family in setup.families:
        requests += _chains(setup, family) if family != NETDEV or setup.interfaces else []
    return requests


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
    requests += [
        request
        for request in _containers(new)
        if request.family not in (kept_chains if request.kind == NEWCHAIN else kept)
    ]
    return requests + _rule_requests(new)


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


def _rules(setup: GateSetup) -> list[_Rule]:
    rules: list[_Rule] = []
    for version in (4, 6):
        vips = tuple(vip for vip in setup.vips if vip.family == version)
        # Other interfaces may have the same link-local address, so only netdev chains match it.
        routed = tuple(vip for vip in vips if not is_link_local(pack_ip(vip.address)))
        rules += _host_rules(version, routed) if routed else []
        rules += _interface_rules(version, vips) if vips and setup.interfaces else []
    return rules


def _host_rules(version: int, vips: tuple[VipPlan, ...]) -> list[_Rule]:
    is_family = nft_codec.meta(nft_codec.META_NFPROTO, _NFPROTO[version])
    source, destination = (
        (nft_codec.NETWORK, _SOURCE[version]),
        (nft_codec.NETWORK, _DESTINATION[version]),
    )
    return [
        _Rule(INET, "prerouting", is_family, destination, vips, nft_codec.is_to_this_machine()),
        _Rule(INET, "output", is_family, source, vips),
        _Rule(INET, "output", is_family + _is_advertisement(), _ND_TARGET, vips)
        if version == 6
        else _Rule(ARP, "output", b"", _ARP_SENDER, vips),
    ]


def _interface_rules(version: int, vips: tuple[VipPlan, ...]) -> list[_Rule]:
    is_family = nft_codec.meta(nft_codec.META_PROTOCOL, _ETH[version])
    return [
        _Rule(NETDEV, "ingress", is_family, (nft_codec.NETWORK, _DESTINATION[version]), vips),
        _Rule(NETDEV, "egress", is_family, (nft_codec.NETWORK, _SOURCE[version]), vips),
        _Rule(NETDEV, "egress", is_family + _is_advertisement(), _ND_TARGET, vips)
        if version == 6
        else _Rule(
            NETDEV, "egress", nft_codec.meta(nft_codec.META_PROTOCOL, _ETH_ARP), _ARP_SENDER, vips
        ),
    ]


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


def _rule_requests(setup: GateSetup) -> list[NftRequest]:
    requests = []
    for set_id, rule in enumerate(_rules(setup), _FIRST_ANONYMOUS_ID):
        keys = tuple(dict.fromkeys(pack_ip(vip.address) for vip in rule.vips))
        if len(keys) == 1:
            match = nft_codec.payload(*rule.field, keys[0])
        else:
            requests += _anonymous_set(setup, rule, keys, set_id)
            match = nft_codec.payload_in(*rule.field, len(keys[0]), set_id)
        requests.append(_drop(setup, rule.family, rule.chain, rule.before + match + rule.after))
    return requests + _port_requests(setup)


def _port_requests(setup: GateSetup) -> list[NftRequest]:
    """Return the rules that block PostgreSQL's ports without a lease.

    Loopback is not exempt, because a proxy or a pooler on this host connects through it.
    """
    requests, is_tcp = [], nft_codec.meta(nft_codec.META_L4PROTO, bytes([socket.IPPROTO_TCP]))
    for port in setup.ports:
        is_from, is_to = (
            is_tcp + nft_codec.payload(nft_codec.TRANSPORT, at, port.to_bytes(2)) for at in (0, 2)
        )
        requests.append(_drop(setup, INET, "prerouting", is_to + nft_codec.is_to_this_machine()))
        requests.append(_drop(setup, INET, "output", is_from))
    return requests


def _drop(setup: GateSetup, family: int, chain: str, match: bytes) -> NftRequest:
    steps = match + nft_codec.unless_in(LEASE) + nft_codec.drop()
    attributes = text(1, setup.table) + text(2, chain) + nest(4, steps)
    return NftRequest(NEWRULE, NLM_F_CREATE | NLM_F_APPEND, family, attributes)


def _anonymous_set(
    setup: GateSetup, rule: _Rule, keys: tuple[bytes, ...], set_id: int
) -> list[NftRequest]:
    name = text(1, setup.table) + text(2, nft_codec.ANONYMOUS)
    # `nft` uses the type only for printing. Some versions print the target as a raw number.
    key_type = _TYPE_INTEGER if rule.field == _ND_TARGET else _TYPE_ADDRESS[rule.vips[0].family]
    shape = u32(3, _ANONYMOUS_CONSTANT) + u32(4, key_type) + u32(5, len(keys[0]))
    size = nest(9, u32(1, len(keys)))
    return [
        NftRequest(NEWSET, NLM_F_CREATE, rule.family, name + shape + u32(10, set_id) + size),
        NftRequest(NEWSETELEM, NLM_F_CREATE, rule.family, name + u32(4, set_id) + _elements(keys)),
    ]


@functools.lru_cache(maxsize=4)
def _elements(keys: tuple[bytes, ...]) -> bytes:
    return nest(3, *(nest(nft_codec.ELEMENT, nest(1, nft_codec.value(key))) for key in keys))


def _is_advertisement() -> bytes:
    return nft_codec.meta(nft_codec.META_L4PROTO, _ICMPV6) + nft_codec.payload(
        nft_codec.TRANSPORT, 0, _ADVERTISEMENT
    )


TIMEOUT_MIN_MS: Final = 10
"""The shortest element timeout. A smaller one may round to 0 jiffies, which means no timeout."""
TIMEOUT_MAX_MS: Final = 600_000

_MARK: Final = bytes.fromhex("a5c3d2e1f0968778")
"""Placeholder for a ticket's key in a `BatchTemplate`. `_MARK_TIME` stands for a timeout."""
_MARK_TIME: Final = int.from_bytes(bytes.fromhex("5ac33c2d1e0f6987"), "big")
_AHEAD: Final = bytes.fromhex("b7d4e3f201a97889")
_AHEAD_TIME: Final = int.from_bytes(bytes.fromhex("6bd44d3e2f107a98"), "big")
"""Placeholders for the key and the timeout of the next renewal's ticket."""
_WORDS: Final = 0xFFFFFFFF


class BatchOffsets(NamedTuple):
    tickets: list[int]
    timeouts: list[int]


class BatchTemplate:
    """A transaction that is encoded once, because it is sent at every heartbeat."""

    def __init__(self, requests: Sequence[NftRequest]) -> None:
        self.size = len(requests)
        self.data = bytearray(batch(requests))
        self._own = _places(self.data, _MARK, _MARK_TIME)
        self._ahead = _places(self.data, _AHEAD, _AHEAD_TIME)

    def fill(
        self, no: int, round_no: int, timeout_ms: int, ahead: int = 0, ahead_ms: int = 0
    ) -> bytearray:
        """Fill in the prebuilt nftables lease renewal and return its buffer, which is reused."""
        self._put(self._own, ticket_key(no, round_no), timeout_ms)
        if ahead:
            self._put(self._ahead, ticket_key(no, ahead), ahead_ms)
        return self.data

    def _put(self, places: BatchOffsets, key: bytes, timeout_ms: int) -> None:
        assert TIMEOUT_MIN_MS <= timeout_ms <= TIMEOUT_MAX_MS, f"a timeout of {timeout_ms} ms"
        for at in places.tickets:
            self.data[at : at + len(key)] = key
        for at in places.timeouts:
            struct.pack_into(">Q", self.data, at, timeout_ms)


def ticket_key(no: int, round_no: int) -> bytes:
    """Return the set key for lease renewal `round_no` of leadership period `no` (32 bits each)."""
    return TICKET.pack(no & _WORDS, round_no & _WORDS)


def opening(table: str) -> list[NftRequest]:
    """Return the requests that add a ticket, replacing one with the same key."""
    ticket = elements(table, TICKETS, element(_MARK, _MARK_TIME))
    put = NftRequest(NEWSETELEM, NLM_F_CREATE, INET, ticket)
    old = NftRequest(DELSETELEM, 0, INET, elements(table, TICKETS, element(_MARK)))
    return [put, old, put]


def arming(table: str, families: Sequence[int], *, is_ahead: bool = False) -> list[NftRequest]:
    """Return the requests that renew the lease and consume its ticket.

    With `is_ahead`, they also add the ticket for the next renewal, unless it exists.
    """
    requests = []
    if is_ahead:
        ticket = elements(table, TICKETS, element(_AHEAD, _AHEAD_TIME))
        requests.append(NftRequest(NEWSETELEM, NLM_F_CREATE, INET, ticket))
    for family in families:
        lease = elements(table, LEASE, element(ZERO, _MARK_TIME))
        put = NftRequest(NEWSETELEM, NLM_F_CREATE, family, lease)
        old = NftRequest(DELSETELEM, 0, family, elements(table, LEASE, element(ZERO)))
        requests += [put, old, put]
    return [*requests, NftRequest(DELSETELEM, 0, INET, elements(table, TICKETS, element(_MARK)))]


def closing(table: str, families: Sequence[int]) -> list[NftRequest]:
    """Return the requests that delete the lease and all tickets."""
    requests = [NftRequest(DELSETELEM, 0, family, elements(table, LEASE)) for family in families]
    return [*requests, NftRequest(DELSETELEM, 0, INET, elements(table, TICKETS))]


def question(table: str, family: int) -> NftRequest:
    """Return the query for the lease element, which fails if there is none."""
    return NftRequest(GETSETELEM, 0, family, elements(table, LEASE, element(ZERO)))


def elements(table: str, name: str, *found: bytes) -> bytes:
    """Encode a selection of the elements `found` in the set `name`, or else of the whole set."""
    return text(1, table) + text(2, name) + (nest(3, *found) if found else b"")


def element(key: bytes, timeout_ms: int = 0) -> bytes:
    timeout = u64(4, timeout_ms) if timeout_ms else b""
    return nest(ELEMENT, timeout, nest(1, value(key)))


def _places(data: bytearray, key: bytes, timeout: int) -> BatchOffsets:
    return BatchOffsets(_find(data, key), _find(data, timeout.to_bytes(8, "big")))


def _find(data: bytearray, mark: bytes) -> list[int]:
    found = []
    at = data.find(mark)
    while at >= 0:
        found.append(at)
        at = data.find(mark, at + len(mark))
    return found
