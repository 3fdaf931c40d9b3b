"""Resets the TCP connections left behind when the VIPs move, so that clients do not hang.

Only the former VIP holder knows these connections, and only the new holder may send from a VIP.
After releasing the VIPs, a node therefore lists its sockets and offers them to its peers, one batch
at a time. The current or next holder has its privileged process send tickle ACKs and confirms the
batch. The former holder then aborts its own sockets. Neither the release nor the election waits for
this.
"""

import asyncio
import contextlib
import ipaddress
import os
import threading
from collections.abc import Callable
from concurrent.futures import Future
from itertools import islice
from typing import Final

from watchdog.child import packets
from watchdog.core.events import Event
from watchdog.core.messages import Message, TickleReply, TickleRequest
from watchdog.log.writer import LogWriter
from watchdog.plan.model import Plan
from watchdog.system import tcp_sockets

BATCH: Final = 28
"""Connections per message; the privileged process handles this many in under a millisecond."""
CONNECTIONS_MAX: Final = 200_000
PASSES: Final = 3
"""How many tickle ACKs each connection gets, as one of them or the gratuitous ARP may be lost."""
REPEAT_S: Final = 1.0
SCAN_DELAY_S: Final = 0.02
"""Delay before listing sockets, so that the election after a release gets the CPU first."""
PAUSE_S: Final = 0.001
GUARDIAN_TRIES: Final = 100
SHUTDOWN_S: Final = 1.0


class ConnectionResetter:
    """Resets stale client connections, as either the former or the new holder of the VIPs.

    `peers` returns the peers that can send tickle ACKs. `to_guardian` passes a batch of connections
    to the privileged process, and returns False if that process is busy.
    """

    def __init__(
        self,
        *,
        plan: Callable[[], Plan],
        is_holder: Callable[[], bool],
        peers: Callable[[], list[str]],
        send: Callable[[str, Message], None],
        to_guardian: Callable[[packets.ConnectionBatch], bool],
        log: LogWriter,
    ) -> None:
        self._plan = plan
        self._name = plan().node.name
        self._is_enabled = plan().node.reset_connections
        self._is_holder = is_holder
        self._peers = peers
        self._send = send
        self._to_guardian = to_guardian
        self._log = log
        self._scan_wanted = asyncio.Event()
        self._delivered = asyncio.Event()
        """Set when a tickle ACK has been sent for every known client connection."""
        self._delivered.set()
        self._rid = 0
        self._confirmed = asyncio.Event()
        self._holder: str | None = None
        """The node that confirmed sending tickle ACKs for the previous batch of connections."""
        self._requests: dict[str, TickleRequest] = {}
        """Each node's latest request for tickle ACKs, kept until this node holds the VIPs."""
        self._may_serve = asyncio.Event()

    async def run(self) -> None:
        if self._is_enabled:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._serve_requests())
                tasks.create_task(self._hand_over())

    def observe(self, event: Event) -> None:
        # Also scan at start-up (Welcome): a daemon that was killed may have left connections.
        if self._is_enabled and isinstance(event, (packets.Off, packets.Welcome)):
            self._delivered.clear()
            self._scan_wanted.set()
        elif self._requests and self._is_holder():
            self._may_serve.set()

    def received(self, node: str, message: TickleRequest | TickleReply) -> None:
        if isinstance(message, TickleRequest):
            self._requests[node] = message
            self._may_serve.set()
        elif message.rid == self._rid:
            self._holder = node
            self._confirmed.set()

    async def flush(self) -> None:
        """Before a clean exit, wait briefly for the next VIP holder to reset our old clients."""
        if self._peers():
            await _wait(self._delivered, SHUTDOWN_S)

    # --- as the former holder

    async def _hand_over(self) -> None:
        batches: list[tuple[bytes, int]] = []  # with the number of passes that each has had
        while True:
            if await _wait(self._scan_wanted, REPEAT_S if batches else None):
                await asyncio.sleep(SCAN_DELAY_S)
                self._scan_wanted.clear()
                batches = [(records, 0) for records in await self._scan()] + batches
            self._holder = None
            for records, passes in batches:
                await self._deliver(records)
                if not passes and self._holder != self._name:
                    await self._submit(packets.AbortConnections(records))
            batches = [(records, passes + 1) for records, passes in batches if passes + 1 < PASSES]
            if not self._scan_wanted.is_set():
                self._delivered.set()

    async def _scan(self) -> list[bytes]:
        addresses = {ipaddress.ip_address(vip.address).packed for vip in self._plan().held_vips}
        if not addresses:
            return []
        listed: Future[tuple[list[bytes], int]] = Future()
        listed.set_running_or_notify_cancel()
        try:
            # Not `asyncio.to_thread`: the exit of this process would wait for that thread.
            threading.Thread(target=_list_batches, args=(addresses, listed), daemon=True).start()
            batches, count = await asyncio.wrap_future(listed)
        except (OSError, RuntimeError) as error:  # RuntimeError: no thread can be started
            self._log.info("connections_not_listed", why=str(error))
            return []
        if count:
            self._log.info("connections_left", count=count)
        return batches

    async def _deliver(self, records: bytes) -> None:
        """Offer a batch of connections until a VIP holder confirms it; there is no timeout."""
        self._rid += 1
        self._confirmed.clear()
        request = TickleRequest(self._rid, records)
        while True:
            for node in (self._name, *self._peers()):
                if self._holder in (None, node):
                    self._send_to(node, request)
            if await _wait(self._confirmed, REPEAT_S):
                return
            self._holder = None

    # --- as the new holder

    async def _serve_requests(self) -> None:
        while True:
            if not await _wait(self._may_serve, 2 * REPEAT_S if self._requests else None):
                self._requests.clear()  # not repeated, so another node has served them
            self._may_serve.clear()
            while self._requests and self._is_holder():
                node = next(iter(self._requests))
                request = self._requests.pop(node)
                is_sent = await self._submit(packets.TickleConnections(request.connections))
                if is_sent and node in (self._name, *self._peers()):
                    self._send_to(node, TickleReply(request.rid))
                await asyncio.sleep(PAUSE_S)  # this process may have real-time priority

    # --- in both roles

    def _send_to(self, node: str, message: TickleRequest | TickleReply) -> None:
        (self.received if node == self._name else self._send)(node, message)

    async def _submit(self, packet: packets.ConnectionBatch) -> bool:
        for _ in range(GUARDIAN_TRIES):
            if self._to_guardian(packet):
                return True
            await asyncio.sleep(PAUSE_S)
        return False


def _list_batches(addresses: set[bytes], listed: Future[tuple[list[bytes], int]]) -> None:
    """In a thread, list the TCP connections on `addresses`; set `listed` to (batches, count)."""
    batches, count = [], 0
    try:
        if os.sched_getscheduler(0) == os.SCHED_RR:
            # Below the event loop, but still real-time: a starved thread could hold the GIL.
            os.sched_setparam(0, os.sched_param(1))
        connections = islice(tcp_sockets.open_connections(addresses), CONNECTIONS_MAX)
        while batch := [connection.encode() for connection in islice(connections, BATCH)]:
            batches.append(b"".join(batch))
            count += len(batch)
    except OSError as error:
        listed.set_exception(error)
    else:
        listed.set_result((batches, count))


async def _wait(event: asyncio.Event, timeout_s: float | None) -> bool:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()
    return event.is_set()
