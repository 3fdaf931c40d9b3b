"""Encodes the nftables expressions of the VIP filter's rules (linux/netfilter/nf_tables.h)."""

import struct
from typing import Final

from watchdog.guardian.network.nft.attributes import nest, raw, text, u32

ELEMENT: Final = 1
"""NFTA_LIST_ELEM: one element of a list."""
DROP: Final = 0
REGISTER: Final = 1
VERDICT: Final = 0
LINK: Final = 0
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
