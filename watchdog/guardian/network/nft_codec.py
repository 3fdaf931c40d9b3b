"""Encodes and parses nf_tables attributes, rule expressions, messages and batches, without I/O.

A batch is an atomic transaction, and its messages are numbered by position. Only the last one
requests an acknowledgement, but the kernel reports every failure, so a single error-free
acknowledgement means that all succeeded.

Replies are parsed strictly: a wrong length raises ValueError and never yields a shorter list. See
linux/netlink.h, linux/netfilter/nfnetlink.h and linux/netfilter/nf_tables.h.
"""

import struct
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from watchdog.system import netlink

NLA_F_NESTED: Final = 0x8000
NLA_TYPE_MASK: Final = 0x3FFF


def raw(kind: int, value: bytes) -> bytes:
    return netlink.attribute(kind, value)


def u32(kind: int, value: int) -> bytes:
    return raw(kind, struct.pack(">I", value))


def s32(kind: int, value: int) -> bytes:
    return raw(kind, struct.pack(">i", value))


def u64(kind: int, value: int) -> bytes:
    return raw(kind, struct.pack(">Q", value))


def text(kind: int, value: str) -> bytes:
    return raw(kind, value.encode("ascii") + b"\0")


def nest(kind: int, *inner: bytes) -> bytes:
    return raw(kind | NLA_F_NESTED, b"".join(inner))


def parse(data: bytes) -> list[tuple[int, bytes]]:
    """Return the type and value of each attribute. Raises ValueError."""
    found = []
    at = 0
    while at < len(data):
        if at + netlink.ATTRIBUTE.size > len(data):
            raise ValueError(f"{len(data) - at} bytes where an attribute should begin")
        size, kind = netlink.ATTRIBUTE.unpack_from(data, at)
        if size < netlink.ATTRIBUTE.size or at + size > len(data):
            raise ValueError(f"an attribute of {size} bytes where {len(data) - at} are left")
        found.append((kind & NLA_TYPE_MASK, data[at + netlink.ATTRIBUTE.size : at + size]))
        at += (size + 3) & ~3
    return found


def only(found: Iterable[tuple[int, bytes]], kind: int) -> bytes:
    """Return the value of the attribute of type `kind`. Raises ValueError unless it occurs once."""
    values = [value for at, value in found if at == kind]
    if len(values) != 1:
        raise ValueError(f"{len(values)} attributes of kind {kind}, not one")
    return values[0]


def number(value: bytes) -> int:
    """Decode a 32-bit or 64-bit big-endian integer. Raises ValueError."""
    if len(value) not in {4, 8}:
        raise ValueError(f"a number of {len(value)} bytes")
    return int.from_bytes(value, "big")


def name(value: bytes) -> str:
    if value[-1:] != b"\0":
        raise ValueError("a text without an end")
    return value[:-1].decode("ascii")


ELEMENT: Final = 1
"""NFTA_LIST_ELEM: one element of a list."""
DROP: Final = 0
REGISTER: Final = 1
VERDICT: Final = 0
NETWORK: Final = 1
TRANSPORT: Final = 2
META_PROTOCOL: Final = 1
META_NFPROTO: Final = 15
META_L4PROTO: Final = 16
LOCAL: Final = 2
"""RTN_LOCAL: an address of this machine."""
ZERO: Final = b"\0" * 4
ANONYMOUS: Final = "__set%d"
"""The name of an anonymous set; the kernel fills in a number."""

_META_MARK: Final = 3
_FIB_DESTINATION: Final = 2
_FIB_TYPE: Final = 3
_INVERTED: Final = 1


def value(data: bytes) -> bytes:
    return raw(1, data)


def meta(key: int, expected: bytes) -> bytes:
    """Match packets whose metadata `key`, such as the protocol, equals `expected`."""
    return _expression("meta", u32(2, key), u32(1, REGISTER)) + _equal(expected)


def payload(base: int, offset: int, expected: bytes) -> bytes:
    """Match packets that have the bytes `expected` at `offset` of the header `base`."""
    return _load(base, offset, len(expected)) + _equal(expected)


def payload_in(base: int, offset: int, size: int, set_id: int) -> bytes:
    """Match packets whose `size` bytes at `offset` are in an anonymous set of this transaction."""
    lookup = (u32(2, REGISTER), text(1, ANONYMOUS), u32(4, set_id))
    return _load(base, offset, size) + _expression("lookup", *lookup)


def is_to_this_machine() -> bytes:
    """Match packets whose destination is a local address, on any interface."""
    load = (u32(3, _FIB_DESTINATION), u32(2, _FIB_TYPE), u32(1, REGISTER))
    return _expression("fib", *load) + _equal(struct.pack("=I", LOCAL))


def unless_in(name: str) -> bytes:
    """Match all packets while the nftables set `name` lacks the key 0, which represents the lease.

    The constant key is computed as the packet mark AND 0, a form that `nft` can list and reload.
    """
    mark = _expression("meta", u32(2, _META_MARK), u32(1, REGISTER))
    no_bit = (u32(1, REGISTER), u32(2, REGISTER), u32(6, 0), u32(3, len(ZERO)))
    bits = _expression("bitwise", *no_bit, nest(4, value(ZERO)), nest(5, value(ZERO)))
    lookup = (u32(2, REGISTER), text(1, name), u32(5, _INVERTED))
    return mark + bits + _expression("lookup", *lookup)


def drop() -> bytes:
    verdict = nest(2, nest(2, u32(1, DROP)))
    return _expression("immediate", u32(1, VERDICT), verdict)


def _load(base: int, offset: int, size: int) -> bytes:
    return _expression("payload", u32(1, REGISTER), u32(2, base), u32(3, offset), u32(4, size))


def _equal(expected: bytes) -> bytes:
    return _expression("cmp", u32(1, REGISTER), u32(2, 0), nest(3, value(expected)))


def _expression(name: str, *attributes: bytes) -> bytes:
    return nest(ELEMENT, text(1, name), nest(2, *attributes))


SUBSYSTEM: Final = 10
BATCH_BEGIN: Final = 0x10
BATCH_END: Final = 0x11
NEWTABLE: Final = 0
GETTABLE: Final = 1
DELTABLE: Final = 2
NEWCHAIN: Final = 3
GETCHAIN: Final = 4
DELCHAIN: Final = 5
NEWRULE: Final = 6
GETRULE: Final = 7
DELRULE: Final = 8
NEWSET: Final = 9
GETSET: Final = 10
NEWSETELEM: Final = 12
GETSETELEM: Final = 13
DELSETELEM: Final = 14
NEWGEN: Final = 15
GETGEN: Final = 16
NLM_F_CREATE: Final = netlink.NLM_F_CREATE
NLM_F_APPEND: Final = 0x800
INET: Final = 1
ARP: Final = 3
NETDEV: Final = 5
FAMILIES: Final = {INET: "inet", ARP: "arp", NETDEV: "netdev"}

_GENERIC: Final = struct.Struct(">BBH")
_MESSAGES_MAX: Final = 4096


class NftRequest(NamedTuple):
    """An nf_tables request: message type (`NEWTABLE`...), flags, table family and attributes."""

    kind: int
    flags: int
    family: int
    attributes: bytes

    def pack(self, seq: int, more_flags: int = 0) -> bytes:
        kind = SUBSYSTEM << 8 | self.kind
        body = _GENERIC.pack(self.family, 0, 0) + self.attributes
        return netlink.request(kind, self.flags | more_flags, seq, body)


class NftReply(NamedTuple):
    kind: int
    family: int
    attributes: bytes


def batch(requests: Sequence[NftRequest]) -> bytes:
    """Encode `requests` as one transaction, with sequence numbers from 1."""
    assert 0 < len(requests) < _MESSAGES_MAX, "an empty or endless transaction"
    last = len(requests)
    edge = _GENERIC.pack(0, 0, SUBSYSTEM)
    messages = [
        request.pack(seq, netlink.NLM_F_ACK if seq == last else 0)
        for seq, request in enumerate(requests, 1)
    ]
    begin = netlink.request(BATCH_BEGIN, 0, 0, edge)
    return begin + b"".join(messages) + netlink.request(BATCH_END, 0, last + 1, edge)


def outcome(data: bytes) -> list[tuple[int, int]]:
    """Parse a batch's reply into (sequence number, errno or 0) pairs. Raises ValueError."""
    found = []
    for message in _split(data):
        if message.kind != netlink.NLMSG_ERROR or len(message.body) < 4:
            raise ValueError(f"nf_tables: message {message.kind:#x} instead of an outcome")
        found.append((message.seq, netlink.error_of(message.body)))
    return found


def answers(data: bytes, seq: int) -> tuple[list[NftReply], bool]:
    """Return the parsed replies to query `seq`, and whether the last reply has arrived.

    Raises OSError with the kernel's errno, or ValueError for an unexpected message.
    """
    found: list[NftReply] = []
    for message in _split(data):
        if message.seq != seq:
            raise ValueError(f"nf_tables: an answer to {message.seq}, asked was {seq}")
        if message.kind == netlink.NLMSG_DONE:
            return found, netlink.ends_dump(message)
        if message.kind == netlink.NLMSG_ERROR and len(message.body) >= 4:
            code = netlink.error_of(message.body)
            if code:
                raise OSError(code, "nf_tables: refused")
            return found, True
        found.append(_answer(message))
    return found, False


def was_torn(data: bytes) -> bool:
    """Return True if another program changed the ruleset during the dump."""
    return any(message.flags & netlink.NLM_F_DUMP_INTR for message in _split(data))


def _answer(message: netlink.NetlinkMessage) -> NftReply:
    if message.kind >> 8 != SUBSYSTEM or len(message.body) < _GENERIC.size:
        raise ValueError(f"nf_tables: message {message.kind:#x} of {len(message.body)} bytes")
    family = message.body[0]
    return NftReply(message.kind & 0xFF, family, message.body[_GENERIC.size :])


def _split(data: bytes) -> list[netlink.NetlinkMessage]:
    try:
        found = list(netlink.messages(data))
    except OSError as error:
        raise ValueError(error.strerror) from None
    if not found:
        raise ValueError(f"nf_tables: {len(data)} bytes that are no message")
    return found
