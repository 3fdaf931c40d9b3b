"""Requests the status of the peers from their HTTP servers, for the web page.

Only `/v1/cluster` is used, because every released version serves it. Responses are untrusted: their
size, duration and fields are checked. After a failure, a peer is not queried again for 5 s.
"""

import asyncio
import ipaddress
import json
import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from watchdog.plan.model import HttpPlan, MemberPlan
from watchdog.status.parse import StatusError, parse
from watchdog.status.reply import StatusReply
from watchdog.timing import clock
from watchdog.web.overview import NodeReport

TIMEOUT_S: Final = 0.5
PAUSE_S: Final = 5.0
SIZE_MAX: Final = 1 << 20
CHUNK: Final = 64 * 1024
REQUEST: Final = b"GET /v1/cluster HTTP/1.0\r\nHost: quorumdog\r\n\r\n"
"""The request for a peer's status; with HTTP/1.0 the server closes the connection afterwards."""


class OtherNodes:
    """Fetches the peers' status over HTTP, assuming that they use the same port as this node."""

    def __init__(
        self, http: HttpPlan, peers: Sequence[MemberPlan], now_s: Callable[[], float] = clock.boot_s
    ) -> None:
        self.http = http
        self._peers = {peer.name: peer.address for peer in peers}
        self._now_s = now_s
        self._failed: dict[str, tuple[float, NodeReport]] = {}

    def follow(self, status: StatusReply) -> tuple[str, ...]:
        """Update the peers to query from the local node's status, and return all member names."""
        found = {row["name"]: row["address"] for row in status["nodes"]}
        peers = {name: at for name, at in found.items() if name != status["local"]}
        if peers != self._peers:
            self._peers, self._failed = peers, {}
        return tuple(found)

    async def latest(self) -> list[NodeReport]:
        """Request the status of all peers concurrently; a slow or failed peer yields an error."""
        async with asyncio.TaskGroup() as tasks:
            asked = [tasks.create_task(self._view(*peer)) for peer in self._peers.items()]
        return [task.result() for task in asked]

    async def _view(self, name: str, address: str) -> NodeReport:
        if ipaddress.ip_address(self.http.address).is_loopback:
            why = "the health ports listen only on the loopback address ([http] listen)"
            return NodeReport(name, None, why)
        until_s, failed = self._failed.get(name, (0.0, NodeReport(name, None)))
        if self._now_s() < until_s:
            return failed
        try:
            async with asyncio.timeout(TIMEOUT_S):
                answer = await _get(address, self.http.port)
            return NodeReport(name, parse(_body(answer, name)))
        except TimeoutError:
            why = f"its health port does not answer within {TIMEOUT_S:g} s"
        except OSError as error:
            why = os.strerror(error.errno) if error.errno else str(error)
            why = f"its health port does not answer: {why}"
        except StatusError as error:
            why = f"its health port sent an invalid response: {error}"
        failed = NodeReport(name, None, why)
        self._failed[name] = self._now_s() + PAUSE_S, failed
        return failed


async def _get(address: str, port: int) -> bytes:
    """Request `/v1/cluster` from a peer and return the raw HTTP response. Raises OSError."""
    reader, writer = await asyncio.open_connection(address, port)
    try:
        writer.write(REQUEST)
        answer = bytearray()
        while data := await reader.read(CHUNK):
            answer += data
            if len(answer) > SIZE_MAX:
                raise OSError(0, "its answer is too long")
        return bytes(answer)
    finally:
        writer.close()
        with suppress(OSError):
            await writer.wait_closed()


def _body(answer: bytes, name: str) -> dict[str, object]:
    """Return the status of node `name` in an HTTP response. Raises StatusError."""
    head, _, data = answer.partition(b"\r\n\r\n")
    try:
        body = json.loads(data)
    except (ValueError, RecursionError) as error:
        raise StatusError("no JSON") from error
    if not isinstance(body, dict):
        raise StatusError("no status")
    if head.split(b" ", 2)[1:2] != [b"200"]:
        raise StatusError(str(body.get("error", "no status")))
    if body.get("local") != name:
        raise StatusError("the response is from a different node")
    return body
