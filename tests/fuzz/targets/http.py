"""HTTP requests to the health port, and answers of a checked service to the http probe."""

import asyncio
import atexit
import logging
import os
from random import Random
from typing import Any, Final, cast

from aiohttp.http_exceptions import HttpProcessingError

from lifecheck.detector import DETAIL_MAX
from lifecheck.probes import http
from lifecheck.probes.connection import PlainStream
from lifecheck.probes.http import BODY_MAX, HEAD_MAX, HttpProbe
from lifecheck.probes.limits import BoundedPattern
from tests.fuzz.engine import PAST, REFUSED, VALID, Target
from tests.fuzz.mutate import Mutator, noise
from tests.fuzz.texts import pieces_sample
from tests.unit.watchdog.web import samples
from watchdog.history.moves import NodeHistory
from watchdog.history.reading import MoveDetails
from watchdog.plan.model import HttpPlan
from watchdog.status.parse import parse
from watchdog.web.collector import HistoryClient, OtherNodes, PageCollector
from watchdog.web.connection_limiter import ClientConnection, ConnectionLimiter
from watchdog.web.log import HTTP, LibraryLog, WebLog
from watchdog.web.node_client import NodeClient, StatusResult
from watchdog.web.server import HttpRoutes, HttpServer

CODES: Final = frozenset({200, 404, 405, 503})
LOCAL: Final = HttpPlan("127.0.0.1", 8780)
TOKENS: Final = rb"[A-Za-z0-9*/._-]+"
REQUESTS: Final = (
    b"GET /leader HTTP/1.1\r\nHost: x\r\n\r\n",
    b"OPTIONS /replica?lag=1.5MB&tag_a=b HTTP/1.0\r\n\r\n",
    b"HEAD /v1/cluster HTTP/1.0\r\nHost: x\r\nConnection: keep-alive\r\n\r\n",
    b"OPTIONS /healthy?x=1#y HTTP/1.1\r\nHost: [::1]:80\r\nAccept: */*\r\nUser-Agent: curl\r\n\r\n",
    b"POST /livez HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello",
    b"POST /livez HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n",
    b"GET http://x:80/livez HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: close\r\n\r\n",
    b"GET /nowhere HTTP/1.1\r\nHost: x\r\nCookie: a\r\nExpect: 100-continue\r\nX: y\r\n z\r\n\r\n",
)
POOL: Final = (
    *(b"GET HEAD POST CONNECT get * / // /..%2f /%00 /livez /leader /metrics HTTP/1.1".split()),
    *(b"HTTP/1.0 HTTP/2.0 HTTP/9.9 HTTP/ -1 0 5 4294967296 99999999999999999999 fffffff".split()),
    *(b"chunked Content-Length Transfer-Encoding Host Connection close gzip deflate".split()),
    *(b": # ? @ [ http://[::1 http://x:99999/ http://\xff/ G\xc3\xa9T".split()),
    *(b"\0", b"\r", b"\n", b"\r\n", b"\r\n\r\n", b"\t", b"  ", b"\x80\xff", b"X: y\r\n" * 30),
    *(b"x" * size for size in (100, 2040, 2048, 2049, 3000)),
    b"9" * 5000,
)


class FakeTransport(asyncio.Transport):
    """Records what was written, and whether the connection was closed."""

    def __init__(self) -> None:
        super().__init__()
        self.said = bytearray()
        self.is_closed = False

    def write(self, data: Any) -> None:
        self.said += data

    def writelines(self, lines: Any) -> None:
        for line in lines:
            self.said += line

    def close(self) -> None:
        self.is_closed = True

    def abort(self) -> None:
        self.is_closed = True

    def is_closing(self) -> bool:
        """True if the connection was closed."""
        return self.is_closed

    def pause_reading(self) -> None:
        """Do nothing: no more data is sent anyway."""

    def resume_reading(self) -> None:
        """Do nothing."""

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return the address; other information is not available."""
        return ("127.0.0.1", 1) if name == "peername" else default


class FakeNode:
    """A node that answers at once."""

    status_requests = 0

    def __init__(self) -> None:
        self._look = StatusResult(0.0, parse(samples.body()), raw=samples.body())

    async def latest(self) -> StatusResult:
        """Return the same status each time."""
        return self._look


class FakeHistory:
    """A node without a history."""

    async def latest(self) -> list[NodeHistory]:
        """Return nothing."""
        return []

    async def last_move(self) -> MoveDetails:
        """Return nothing."""
        return MoveDetails(None, 0, False, [])


class Port:
    """The health port without its socket; its event loop runs only while there is work."""

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        atexit.register(self.loop.close)  # the loop is needed until the process ends
        self.loop.set_exception_handler(self._escaped)
        self.escaped: list[dict[str, Any]] = []
        self.loop.run_until_complete(self._open())

    async def _open(self) -> None:
        visitors, node = ConnectionLimiter(), cast("NodeClient", FakeNode())
        nowhere = os.open(os.devnull, os.O_WRONLY | os.O_CLOEXEC)
        self.faults = LibraryLog(WebLog("alpha", fd=nowhere))
        library = logging.getLogger(HTTP)
        library.addHandler(self.faults)
        library.setLevel(logging.DEBUG)
        library.propagate = False
        history, others = cast("HistoryClient", FakeHistory()), OtherNodes(LOCAL, ())
        collector = PageCollector(("alpha",), "alpha", node, others, history)
        self._front = HttpServer(
            HttpRoutes(node, history, collector, visitors, self.faults, has_postgresql=True),
            visitors,
        )

    def _escaped(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        self.escaped.append(context)

    def ask(self, data: bytes) -> bytes:
        """Send bytes to the port in two pieces, and return its answer."""
        return self.loop.run_until_complete(self._ask(data))

    async def _ask(self, data: bytes) -> bytes:
        handler, transport = self._front(), FakeTransport()
        self._front._by_handler[handler] = ClientConnection("127.0.0.1", 0.0)
        handler.connection_made(transport)
        half = len(data) // 2 if data[-1:] < b"\x20" else len(data)
        for piece in (data[:half], data[half:]):
            if piece and not transport.is_closed:
                handler.data_received(piece)
            for _ in range(3):
                await asyncio.sleep(0)
        handler.connection_lost(None)
        await asyncio.sleep(0)
        return bytes(transport.said)

    async def answer(self, data: bytes) -> list[int]:
        """Return the status codes for the requests in these bytes, without a connection."""
        parser = self._front()._parser
        assert parser is not None
        messages, _, _ = parser.feed_data(data)
        codes = []
        for message, _ in messages:
            response = await self._front._pages.respond(
                message.method, message.url.path, message.url.query
            )
            assert len(response.headers) < 20, "too many headers"
            codes.append(response.status)
        return codes


def _mutator() -> Mutator:
    return Mutator([pieces_sample(data, TOKENS) for data in REQUESTS], POOL, damage=0.2)


def requests() -> Target:
    """Fuzz the HTTP request parser and the pages, with the port's limits."""
    port = Port()

    def judge(data: bytes) -> int:
        asked = port.answer(data)
        try:
            asked.send(None)
        except StopIteration as answered:
            codes = answered.value
        except HttpProcessingError:
            return REFUSED
        else:
            raise AssertionError("an answer from memory had to wait")
        assert set(codes) <= CODES, f"no page has the code {codes}"
        return VALID if 200 in codes or 503 in codes else PAST if codes else REFUSED

    return Target("http", _mutator(), judge, past_min=12, valid_min=8)


def port() -> Target:
    """Fuzz the whole health port, including connections, responses and pipelining."""
    served = Port()

    def judge(data: bytes) -> int:
        said = served.ask(data)
        assert not served.escaped, f"escaped into the event loop: {served.escaped}"
        assert not served.faults._errors, "a fault of ours was logged"
        first = said[9:12]
        assert said == b"" or first.isdigit(), f"an answer that is no HTTP: {said[:40]!r}"
        assert first != b"500", "a fault of ours was answered"
        return (
            VALID if first in {b"200", b"503"} else PAST if first in {b"404", b"405"} else REFUSED
        )

    return Target("http-port", _mutator(), judge, past_min=12, valid_min=8, share=0.05)


ANSWERS: Final = (
    b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 12\r\n\r\nall is ready",
    b"HTTP/1.0 503 Service Unavailable\r\nServer: x\r\n\r\nnot ready",
    b"HTTP/1.1 302 Found\nLocation: /x\n\nready",
    b"HTTP/2 200\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nready\r\n0\r\n\r\n",
)


class FakeStream:
    """Returns data in pieces, then the end."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0
        self._piece = 1 + (data[-1] if data else 0) * 8

    async def send(self, data: bytes) -> None:
        """Ignore the request."""

    async def recv(self, size: int) -> bytes:
        """Return the next piece."""
        assert 0 < size <= max(HEAD_MAX, BODY_MAX), f"asked for {size} bytes"
        start = self._at
        self._at += min(size, max(self._piece, len(self._data) // 20))
        return self._data[start : self._at]


def answers() -> Target:
    """Answers of a checked service to the http probe."""
    probe = HttpProbe(
        http.parse_url("http://127.0.0.1:8080/x"), frozenset({200}), BoundedPattern("ready")
    )
    mutate = Mutator([pieces_sample(data, TOKENS) for data in ANSWERS], POOL, damage=0.2)

    def make(rng: Random) -> bytes:
        return noise(rng, 200) if rng.random() < 0.1 else mutate(rng)

    def judge(data: bytes) -> int:
        stream = cast("PlainStream", FakeStream(data))
        try:
            probe._ask(stream).send(None)
        except StopIteration as answered:
            outcome = answered.value
        else:
            raise AssertionError("a whole answer was not enough")
        assert len(outcome.detail) <= DETAIL_MAX, "a detail too long for a line"
        assert outcome.detail.isprintable(), "a detail that could forge a line"
        if "which is not HTTP" in outcome.detail or "closed after" in outcome.detail:
            return REFUSED
        return VALID if outcome.ok else PAST

    return Target("http-answers", make, judge, past_min=40, valid_min=5)
