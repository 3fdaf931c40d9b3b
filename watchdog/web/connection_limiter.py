"""Limits the connections to the health port, and decides which one is closed if there are too many.

A connection is idle unless a request is being answered. An idle one is closed after QUIET_S;
that also ends clients that send their request byte by byte, or do not read. If its place is needed
for a new connection, it is closed earlier, the longest idle one first. So idle connections never
block a health check, and one address cannot take all places. Pure.
"""

import ipaddress
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

TOTAL_MAX: Final = 128
PER_SOURCE_MAX: Final = 32
QUIET_S: Final = 10.0
_IPV6_SITE: Final = 64
"""Length of the IPv6 prefix that belongs to one user's network, in bits."""


def _nothing() -> None:
    return None


@dataclass(slots=True, eq=False)
class ClientConnection:
    """One connection."""

    source: str
    quiet_since_s: float
    is_answered: bool = False
    """True while a request is being answered."""
    is_over: bool = False
    end: Callable[[], None] = field(default=_nothing, repr=False)
    """Closes the connection at once."""


class ConnectionLimiter:
    """All open connections of the health port."""

    def __init__(self) -> None:
        self._visitors: set[ClientConnection] = set()
        self.ended: Counter[str] = Counter()

    def __len__(self) -> int:
        return len(self._visitors)

    def enter(self, address: str, now_s: float) -> ClientConnection | None:
        """Register a connection from `address`; return None if the limit is reached."""
        source = source_of(address)
        same = [visitor for visitor in self._visitors if visitor.source == source]
        is_full = len(self._visitors) >= TOTAL_MAX
        crowd = same if len(same) >= PER_SOURCE_MAX else list(self._visitors) if is_full else []
        if crowd:
            quiet = [visitor for visitor in crowd if not visitor.is_answered]
            if not quiet:
                self.ended["refused"] += 1
                return None
            self._end(min(quiet, key=lambda visitor: visitor.quiet_since_s), "displaced")
        visitor = ClientConnection(source, now_s)
        self._visitors.add(visitor)
        return visitor

    def leave(self, visitor: ClientConnection) -> None:
        visitor.is_over = True
        self._visitors.discard(visitor)

    def sweep(self, now_s: float) -> None:
        """Close connections that have been idle for too long."""
        for visitor in list(self._visitors):
            if not visitor.is_answered and now_s - visitor.quiet_since_s >= QUIET_S:
                self._end(visitor, "idle")

    def _end(self, visitor: ClientConnection, reason: str) -> None:
        self.ended[reason] += 1
        self.leave(visitor)
        visitor.end()


def source_of(address: str) -> str:
    """Return the group that shares a limit: an IPv4 address, or an IPv6 network of 64 bits."""
    try:
        found = ipaddress.ip_address(address.partition("%")[0])
    except ValueError:
        return address
    if isinstance(found, ipaddress.IPv4Address):
        return str(found)
    if found.ipv4_mapped is not None:
        return str(found.ipv4_mapped)
    return str(ipaddress.ip_network((found, _IPV6_SITE), strict=False))
