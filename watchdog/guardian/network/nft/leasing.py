"""Prebuilt nftables transactions that renew the VIP filter's lease; only numbers are patched in.

Each renewal consumes a ticket, which is a short-lived set element. The last message of the
transaction deletes it, so a failure of only that message means that the ticket had expired. The
lease element is added, deleted and added again, because adding an existing element may keep its old
timeout. docs/internals/election.md explains when the kernel reads its clock.
"""

import struct
from collections.abc import Sequence
from typing import Final, NamedTuple

from watchdog.guardian.network.nft.attributes import nest, text, u64
from watchdog.guardian.network.nft.batch import (
    DELSETELEM,
    GETSETELEM,
    INET,
    NEWSETELEM,
    NLM_F_CREATE,
    NftRequest,
    batch,
)
from watchdog.guardian.network.nft.expressions import ELEMENT, ZERO, value
from watchdog.guardian.network.nft.ruleset import LEASE, TICKET, TICKETS

TIMEOUT_MIN_MS: Final = 10
"""The shortest element timeout. A smaller one may round to 0 jiffies, which means no timeout."""
TIMEOUT_MAX_MS: Final = 600_000
NO_MAX: Final = 1 << 64

_MARK: Final = bytes.fromhex("a5c3d2e1f0968778")
"""Placeholder bytes that mark where a lease renewal's set key is patched into a transaction."""
_MARK_TIME: Final = int.from_bytes(bytes.fromhex("5ac33c2d1e0f6987"), "big")
_AHEAD: Final = bytes.fromhex("b7d4e3f201a97889")
_AHEAD_TIME: Final = int.from_bytes(bytes.fromhex("6bd44d3e2f107a98"), "big")
"""Placeholders for the key and timeout of the element that permits the next lease renewal."""
_WORDS: Final = 0xFFFFFFFF


class BatchOffsets(NamedTuple):
    tickets: list[int]
    timeouts: list[int]


class BatchTemplate:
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
    ticket = elements(table, TICKETS, element(_MARK, _MARK_TIME))
    put = NftRequest(NEWSETELEM, NLM_F_CREATE, INET, ticket)
    old = NftRequest(DELSETELEM, 0, INET, elements(table, TICKETS, element(_MARK)))
    return [put, old, put]


def arming(table: str, families: Sequence[int], *, is_ahead: bool = False) -> list[NftRequest]:
    """Return the nftables requests that renew the lease and delete the entry that permits this.

    With `is_ahead`, they also add the entry (ticket) for the next renewal, unless it exists.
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
    requests = [NftRequest(DELSETELEM, 0, family, elements(table, LEASE)) for family in families]
    return [*requests, NftRequest(DELSETELEM, 0, INET, elements(table, TICKETS))]


def question(table: str, family: int) -> NftRequest:
    return NftRequest(GETSETELEM, 0, family, elements(table, LEASE, element(ZERO)))


def elements(table: str, name: str, *found: bytes) -> bytes:
    """Encode the attributes that select elements of a set; all of them if none is given."""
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
