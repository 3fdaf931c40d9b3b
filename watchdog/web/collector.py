"""Collects the status and event histories of all nodes, for the web page and the JSON API.

The page's data is collected on demand, at most once a second for all browsers. Histories are costly
to read, so the page rereads them only every 30 s or after an election.

A peer's status comes from `/v1/cluster` on its HTTP server, because every released version serves
that path. Responses are untrusted: their size, duration and fields are checked. After a failure, a
peer is not queried again for 5 s.
"""

import asyncio
import ipaddress
import json
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, Generic, TypeVar

from ipc.framing import FramingError, pack_request, parse_body
from ipc.words import AUTH_KEY_FIELD, NATIVE, OK
from watchdog.history.causes import Explanation, explain
from watchdog.history.moves import NodeHistory, find, in_order
from watchdog.history.reading import (
    SCHEMA,
    Fields,
    MoveDetails,
    Steps,
    errors_json,
    event_json,
    last_move,
    newest,
    why_json,
)
from watchdog.plan.model import HttpPlan, MemberPlan
from watchdog.status.parse import StatusError, parse
from watchdog.status.reply import StatusReply
from watchdog.timing import clock
from watchdog.web.node_client import CHUNK, NodeClient, describe_failure, exchange
from watchdog.web.overview import NodeReport, overview
from watchdog.web.page import render

PEER_TIMEOUT_S: Final = 0.5
PAUSE_S: Final = 5.0
SIZE_MAX: Final = 1 << 20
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
            async with asyncio.timeout(PEER_TIMEOUT_S):
                answer = await _get(address, self.http.port)
            return NodeReport(name, parse(_body(answer, name)))
        except TimeoutError:
            why = f"its health port does not answer within {PEER_TIMEOUT_S:g} s"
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


FRESH_S: Final = 1.0
HISTORY_TIMEOUT_S: Final = 2.0
EVENTS_MAX: Final = 500
T = TypeVar("T")


class CachedHistory(Generic[T]):
    def __init__(self) -> None:
        self.value: T | None = None
        self.until_s = 0.0


class HistoryRefusedError(Exception):
    """The node process has refused a `history` request."""


class HistoryClient:
    """Reads histories over the control socket at `path`. Errors are returned as strings."""

    def __init__(
        self, path: Path, key: str | None, now_s: Callable[[], float] = clock.boot_s
    ) -> None:
        """`key` authenticates requests to the control socket; None if no key is configured."""
        self._path = path
        self.use_key(key)
        self._now_s = now_s
        self._lock = asyncio.Lock()
        self._newest = CachedHistory[Mapping[str, object]]()
        self._latest = CachedHistory[list[NodeHistory] | str]()
        self._last_move = CachedHistory[MoveDetails | str]()

    def use_key(self, key: str | None) -> None:
        self._key: Fields = {} if key is None else {AUTH_KEY_FIELD: key}

    async def latest(self) -> list[NodeHistory] | str:
        """Return each node's newest history entries or an error text, cached for one second."""
        return await self._once(self._latest, newest())

    async def last_move(self) -> MoveDetails | str:
        """Return the last coordinator change with nearby entries, or an error text; cached 1 s."""
        return await self._once(self._last_move, last_move())

    async def _once(self, cache: "CachedHistory[T | str]", steps: Steps[T]) -> T | str:
        async with self._lock:
            if cache.value is None or self._now_s() >= cache.until_s:
                cache.until_s = self._now_s() + FRESH_S
                cache.value = await self._result(steps)
            return cache.value

    async def _result(self, steps: Steps[T]) -> T | str:
        """Drive a generator of history requests; return its result or an error text."""
        try:
            async with asyncio.timeout(HISTORY_TIMEOUT_S):
                fields = next(steps)
                while True:
                    fields = steps.send(await self._ask(fields))
        except StopIteration as end:
            result: T = end.value
            return result
        except (OSError, FramingError) as error:
            return describe_failure(error, HISTORY_TIMEOUT_S)
        except HistoryRefusedError as error:
            return f"it refused: {error}"

    async def _ask(self, fields: Fields) -> Mapping[str, object]:
        """Send a `history` request. If `fields` is empty, a recent reply may be reused."""
        cache = CachedHistory[Mapping[str, object]]() if fields else self._newest
        if cache.value is None or self._now_s() >= cache.until_s:
            until_s = self._now_s() + FRESH_S
            request = pack_request(NATIVE, {"verb": "history", **fields, **self._key})
            frame = await exchange(self._path, request)
            body = parse_body(frame.data)
            if frame.kind != OK:
                raise HistoryRefusedError(str(body.get("MESSAGE")))
            cache.value, cache.until_s = body, until_s
        return cache.value


def why_page(found: MoveDetails) -> bytes:
    move, histories = found.move, found.histories
    text = why_json(explain(move, histories)) if move else {"schema": SCHEMA, "to": None}
    return _json({**text, "silent": errors_json(histories)})


def history_page(histories: list[NodeHistory]) -> bytes:
    events = [event_json(event) for event in in_order(histories)[-EVENTS_MAX:]]
    return _json({"schema": SCHEMA, "events": events, "silent": errors_json(histories)})


def _json(body: dict[str, object]) -> bytes:
    return f"{json.dumps(body)}\n".encode()


HISTORY_S: Final = 30.0
OUTAGE_S: Final = 3.0
"""The interval between readings of the histories while no node has the VIPs."""
MOVES_MAX: Final = 8


class PageCollector:
    """Collects the data of the web page and renders it. All browsers share one cached result."""

    def __init__(
        self,
        names: tuple[str, ...],
        local: str,
        node: NodeClient,
        others: OtherNodes,
        history: HistoryClient,
        now_s: Callable[[], float] = clock.boot_s,
    ) -> None:
        """`names` is the member list to use until the node process has returned a status."""
        self._names = names
        self._local = local
        self._node = node
        self._others = others
        self._history = history
        self._now_s = now_s
        self._lock = asyncio.Lock()
        self._page = b""
        self._until_s = 0.0
        self._moves: dict[int, Explanation] = {}
        """The explanations of the most recent coordinator changes by term, the newest first."""
        self._silent = ""
        self._moves_of: object = None
        self._moves_until_s = 0.0

    async def latest(self) -> bytes:
        async with self._lock:
            if self._now_s() >= self._until_s:
                until_s = self._now_s() + FRESH_S
                self._page, self._until_s = await self._render(), until_s
            return self._page

    async def _render(self) -> bytes:
        latest = await self._node.latest()
        if latest.status is not None and latest.status["local"] == self._local:
            self._names = self._others.follow(latest.status)
        async with asyncio.TaskGroup() as tasks:
            asked = tasks.create_task(self._others.latest())
            if latest.status is not None:
                tasks.create_task(self._read_history(latest.status))
        views = {view.name: view for view in asked.result()}
        views[self._local] = NodeReport(self._local, latest.status, latest.why)
        members = [views[name] for name in self._names]
        seen = overview(
            self._local, members, [*self._moves.values()], self._silent, clock.wall_ms()
        )
        return render(seen)

    async def _read_history(self, status: StatusReply) -> None:
        present = status["term"], status["coordinator"], status["coordinator_ready"]
        if present == self._moves_of and self._now_s() < self._moves_until_s:
            return
        self._moves_of, self._moves_until_s = present, self._now_s() + HISTORY_S
        histories = await self._history.latest()
        if isinstance(histories, str):
            self._silent = f"The histories cannot be read: {histories}"
            return
        await self._explain(histories)
        # The newest pages alone may not reach back to the start of the last move.
        last = await self._history.last_move()
        if not isinstance(last, str) and (move := last.move) is not None:
            self._keep([explain(move, last.histories)])
        if any(one.move.delay_ms is None for one in self._moves.values()):
            self._moves_until_s = self._now_s() + OUTAGE_S
        silent = [f"{one.name}: {one.error}" for one in histories if one.error]
        self._silent = f"History unavailable from {'; '.join(silent)}" if silent else ""

    async def _explain(self, histories: list[NodeHistory]) -> None:
        found = []
        for move in find(histories)[-MOVES_MAX:]:
            found.append(explain(move, histories))
            await asyncio.sleep(0)  # health checks are answered between two explanations
        self._keep(found)

    def _keep(self, explanations: list[Explanation]) -> None:
        """Cache the explanations of VIP moves, keeping the more complete one for each move."""
        # An outage or a pending move is part of whichever move completes it.
        found = {term: one for term, one in self._moves.items() if one.move.delay_ms is not None}
        for new in explanations:
            old = found.get(new.move.term)
            if old is None or len(new.unknown) <= len(old.unknown):
                found[new.move.term] = new
        self._moves = dict(sorted(found.items(), reverse=True)[:MOVES_MAX])
