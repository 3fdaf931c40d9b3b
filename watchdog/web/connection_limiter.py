"""Limits the connections to the HTTP server, and chooses which one to close at the limit.

A connection counts as idle unless a request is being answered, so a client that sends slowly or
does not read is idle too. Connections are closed after 10 s of idleness. At the limit, a new
connection replaces the one that has been idle longest, so idle connections never block a health
check. Each client address also has its own limit.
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
"""The length of the IPv6 prefix that counts as a single source, in bits."""


@dataclass(slots=True, eq=False)
class ClientConnection:
    """An open HTTP connection. `is_busy` is true while one of its requests is being answered."""

    source: str
    idle_since_s: float
    is_busy: bool = False
    is_closed: bool = False
    end: Callable[[], None] = field(default=lambda: None, repr=False)
    """A callback that aborts the connection."""


class ConnectionLimiter:
    def __init__(self) -> None:
        self._clients: set[ClientConnection] = set()
        self.ended: Counter[str] = Counter()

    def __len__(self) -> int:
        return len(self._clients)

    def enter(self, address: str, now_s: float) -> ClientConnection | None:
        """Register a connection from `address`; return None if the limit is reached."""
        source = source_of(address)
        same = [client for client in self._clients if client.source == source]
        is_full = len(self._clients) >= TOTAL_MAX
        # A source at its own limit displaces only its own connections.
        competing = same if len(same) >= PER_SOURCE_MAX else list(self._clients) if is_full else []
        if competing:
            idle = [client for client in competing if not client.is_busy]
            if not idle:
                self.ended["refused"] += 1
                return None
            self._end(min(idle, key=lambda client: client.idle_since_s), "displaced")
        client = ClientConnection(source, now_s)
        self._clients.add(client)
        return client

    def leave(self, client: ClientConnection) -> None:
        client.is_closed = True
        self._clients.discard(client)

    def sweep(self, now_s: float) -> None:
        for client in list(self._clients):
            if not client.is_busy and now_s - client.idle_since_s >= QUIET_S:
                self._end(client, "idle")

    def _end(self, client: ClientConnection, reason: str) -> None:
        self.ended[reason] += 1
        self.leave(client)
        client.end()


def source_of(address: str) -> str:
    """Return the key for the per-client connection limit: the IPv4 address, or the IPv6 /64."""
    try:
        found = ipaddress.ip_address(address.partition("%")[0])
    except ValueError:
        return address
    if isinstance(found, ipaddress.IPv4Address):
        return str(found)
    if found.ipv4_mapped is not None:
        return str(found.ipv4_mapped)
    return str(ipaddress.ip_network((found, _IPV6_SITE), strict=False))
