"""Copies the VIP holder's list of TCP connections to the standbys, in case its machine dies.

The successor then sends tickle ACKs for the last list that it received, as in CTDB. A stale entry
is harmless: its client answers with a reset. Listing sockets is expensive, so the holder does it
only after the kernel has accepted a connection, and the less often the longer it takes.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from watchdog.core.messages import Message, TickleRequest
from watchdog.timing import clock

BATCHES_MAX: Final = 150
POLL_S: Final = 0.5
UNCHANGED_GAP_MAX_S: Final = 8.0
"""The longest pause between scans that find the same connections, as when only checks connect."""
COST_FACTOR: Final = 100
"""The pause after a scan is at least this many times its duration."""
REFRESH_S: Final = 60.0
"""The longest pause. A list with connections is then sent again, without the closed ones."""
SEND_GAP_S: Final = 0.02


class ConnectionMirror:
    """Sends this node's connections to the standbys while it holds the VIPs, and stores theirs.

    `scan` lists the connections in batches. `accepted` returns a number that changes whenever the
    kernel accepts a connection, or None if that is unknown.
    """

    def __init__(
        self,
        *,
        is_holder: Callable[[], bool],
        standbys: Callable[[], list[str]],
        send: Callable[[str, Message], None],
        scan: Callable[[], Awaitable[list[bytes]]],
        accepted: Callable[[], int | None],
    ) -> None:
        self._is_holder = is_holder
        self._standbys = standbys
        self._send = send
        self._scan = scan
        self._accepted = accepted
        self._complete: list[bytes] = []
        self._partial: list[bytes] = []

    def store(self, request: TickleRequest) -> None:
        """Store a batch of the VIP holder's TCP connections; the last one replaces the old list."""
        if len(self._partial) < BATCHES_MAX:
            self._partial.append(request.connections)
        if request.remaining == 0:
            self._complete, self._partial = self._partial, []

    def take(self) -> list[bytes]:
        """Return and forget the batches of TCP connections received from the VIP holder."""
        batches = dict.fromkeys(filter(None, self._complete + self._partial))
        self._complete, self._partial = [], []
        return list(batches)

    async def publish(self) -> None:
        """Keep the standbys' copies up to date. Return when this node no longer holds the VIPs."""
        seen: tuple[int | None, list[str]] | None = None
        sent: tuple[list[bytes], list[str]] = [], []
        gap_s, earliest_s, refresh_s = POLL_S, 0.0, 0.0
        while self._is_holder():
            await asyncio.sleep(POLL_S)
            began_s, standbys = clock.boot_s(), self._standbys()
            if began_s < earliest_s or not (standbys and self._is_holder()):
                continue
            state = self._accepted(), standbys
            is_old = began_s >= refresh_s and bool(sent[0])
            if state == seen and state[0] is not None and not is_old:
                continue
            seen, batches = state, (await self._scan())[:BATCHES_MAX]
            cost_s = min(COST_FACTOR * (clock.boot_s() - began_s), REFRESH_S)
            is_changed = (batches, standbys) != sent
            gap_s = POLL_S if is_changed else min(2 * gap_s, UNCHANGED_GAP_MAX_S)
            earliest_s, refresh_s = began_s + max(gap_s, cost_s), began_s + REFRESH_S
            if is_changed or is_old:
                sent = batches, standbys
                await self._send_list(batches or [b""])

    async def _send_list(self, batches: list[bytes]) -> None:
        for number, records in enumerate(batches, 1):
            if not self._is_holder():
                return
            for node in self._standbys():
                self._send(node, TickleRequest(0, records, remaining=len(batches) - number))
            await asyncio.sleep(SEND_GAP_S)
