"""The control socket server: reads requests, calls a handler, and sends its replies.

A client can never block the event loop: every read has a deadline, every size has a limit, and
clients beyond the limits receive an error and are disconnected. Access is controlled by the
permissions of the socket file, by SO_PEERCRED (passed to the handler) and by an optional key. A
connection carries one request, unless the client registers (type `0`), which keeps it open.
"""

import asyncio
import errno
import hmac
import itertools
import os
import socket
import struct
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Final

from ipc.admission import Admission, Entry, Quota
from ipc.framing import Frame, FrameReader, FramingError, pack_reply
from ipc.key import MARK
from ipc.messages import (
    Answer,
    BadRequestError,
    Client,
    Handler,
    Native,
    Register,
    Reply,
    Report,
    Request,
    bad,
    timed_out,
)
from ipc.outbox import Outbox
from ipc.requests import INTERNAL, SERVED, body_of, parse_request
from ipc.reserve import Reserve, next_connection
from ipc.words import AUTH_KEY_FIELD, NATIVE, NO_DESCRIPTOR, OK, TOO_MANY_CLIENTS, find

ACCEPT_PAUSE_S: Final = 0.1
CHUNK: Final = 16 * 1024
SHORT: Final = 8 * 1024
"""The size in bytes up to which a request body is parsed immediately.

Longer bodies are parsed one at a time, so that a burst of them cannot stall the event loop.
"""
_EXHAUSTED: Final = {errno.EMFILE, errno.ENFILE}
_CREDENTIALS: Final = struct.Struct("3i")


@dataclass(frozen=True, slots=True)
class Limits:
    """Connection limits, and timeouts for reading a request, handling it and sending events."""

    quota: Quota = field(default_factory=Quota)
    request_s: float = 2.0
    answer_s: float = 30.0
    push_s: float = 10.0


@dataclass(slots=True)
class Counts:
    """Counters for the operator: requests served, and clients refused, by cause."""

    served: int = 0
    turned_away: Counter[str] = field(default_factory=Counter)


@dataclass(frozen=True, slots=True, eq=False)
class _Session:
    client: Client
    connection: socket.socket
    entry: Entry
    reader: FrameReader
    key: bytes | None
    """The authentication key in effect at connection time, which stays valid for this client."""


class Server:
    """The control socket server: accepts clients and passes their requests to `handler`."""

    def __init__(
        self,
        listener: socket.socket,
        handler: Handler,
        key: bytes | None = None,
        limits: Limits | None = None,
        is_reserved: Callable[[Client, Register], bool] = lambda _client, _request: False,
    ) -> None:
        """`is_reserved` recognizes the registration of one of the daemon's own processes."""
        self._is_reserved = is_reserved
        self._listener = listener
        self._handler = handler
        self.key = key
        self._limits = limits or Limits()
        self._admission = Admission(self._limits.quota, os.geteuid())
        self._sessions: dict[Entry, _Session] = {}
        self._numbers: Iterator[int] = itertools.count(1)
        self._tasks = asyncio.TaskGroup()
        self._parsing = asyncio.Lock()
        self._reserve = Reserve(0)
        self._accepting: asyncio.Task[None] | None = None
        self.counts = Counts()

    async def run(self) -> None:
        """Serve until cancelled. An exception in the handler stops the server and the daemon."""
        self._reserve = Reserve()
        try:
            async with self._tasks:
                self._accepting = self._tasks.create_task(self._accept())
        finally:
            for session in (
                self._sessions.values()
            ):  # left over by a task that was cancelled before it started
                session.connection.close()
            self._reserve.close()

    async def move(self, listener: socket.socket) -> None:
        """Accept new clients on `listener` from now on, keeping existing connections open.

        The previous listening socket is not closed.
        """
        before, self._listener = self._accepting, listener
        assert before is not None, "the server is not running"
        self._accepting = self._tasks.create_task(self._accept())
        before.cancel()
        await asyncio.wait([before])

    async def _accept(self) -> None:
        while True:
            try:
                connection, _ = await next_connection(self._listener)
            except OSError as error:
                # No free descriptor, or the client has already gone: try again after a pause.
                self.counts.turned_away[errno.errorcode.get(error.errno or 0, "error")] += 1
                if error.errno in _EXHAUSTED:
                    self._turn_away()
                await asyncio.sleep(ACCEPT_PAUSE_S)
                continue
            self._receive(connection)
            # Accepting does not yield while connections are pending, so let other tasks run.
            await asyncio.sleep(0)

    def _turn_away(self) -> None:
        """Refuse waiting clients with an error, because no descriptor is free to serve them."""
        for connection, _ in self._reserve.turn_away(self._listener):
            self.counts.turned_away["no_descriptor"] += 1
            connection.setblocking(False)
            _send_now(connection, bad(NO_DESCRIPTOR))

    def _receive(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        client = _client_of(connection)
        session = _Session(client, connection, Entry(client.uid), FrameReader(), self.key)
        if not self._admission.admit(session.entry):
            idle = self._admission.make_room(session.entry)
            self._refuse(session if idle is None else self._sessions[idle])
            if idle is None or not self._admission.admit(session.entry):
                connection.close()
                return
        self._sessions[session.entry] = session
        self._tasks.create_task(self._serve(session))

    def _refuse(self, session: _Session) -> None:
        self.counts.turned_away["too_many_clients"] += 1
        _send_now(session.connection, bad(TOO_MANY_CLIENTS))

    async def _serve(self, session: _Session) -> None:
        try:
            await self._serve_one(session)
        except TimeoutError:
            self.counts.turned_away["too_slow"] += 1
        except FramingError as error:
            self.counts.turned_away["impossible_length"] += 1
            _send_now(session.connection, bad(str(error)))
        except OSError as error:
            self.counts.turned_away[type(error).__name__] += 1
        finally:
            session.connection.close()
            self._admission.leave(session.entry)
            del self._sessions[session.entry]

    async def _serve_one(self, session: _Session) -> None:
        async with asyncio.timeout(self._limits.request_s):
            frame = await _read_frame(session)
        if frame is None:
            return
        # A long body waits for its turn, and the slots limit that queue.
        if len(frame.data) > SHORT and not self._admission.activate(session.entry):
            self._refuse(session)
            return
        parsed = await self._parse_in_turn(frame, session)
        if isinstance(parsed, Register):
            await self._serve_registered(session, parsed)
            return
        if not self._admission.activate(session.entry):
            self._refuse(session)
            return
        reply = await self._reply(session.client, parsed)
        async with asyncio.timeout(self._limits.request_s):
            data = pack_reply(reply.kind, reply.body)
            await asyncio.get_running_loop().sock_sendall(session.connection, data)

    def _register(self, session: _Session, request: Register) -> bool:
        admission, entry = self._admission, session.entry
        if request.lease:
            return admission.register_lease(entry)
        if self._is_reserved(session.client, request):
            return admission.register_reserved(entry)
        return admission.activate(entry) and admission.register(entry)

    async def _serve_registered(self, session: _Session, request: Register) -> None:
        if not self._register(session, request):
            self.counts.turned_away["too_many_registered"] += 1
            _send_now(session.connection, bad("too many registered clients, try again"))
            return
        outbox = Outbox(next(self._numbers), session.connection, is_immediate=request.lease)
        client = replace(session.client, channel=outbox)
        reply = self._handler.registered(client, request, outbox)
        self.counts.served += 1
        if reply.kind != OK:
            _send_now(session.connection, reply)
            return
        outbox.open(reply)
        sender = self._tasks.create_task(outbox.run(self._limits.push_s))
        try:
            await self._serve_requests(session, client, outbox)
        finally:
            if outbox.dropped:
                self.counts.turned_away[outbox.dropped] += 1
            sender.cancel()
            try:
                await asyncio.wait([sender])
            finally:  # a lease client needs its pushes until the connection is closed
                self._handler.gone(outbox)

    async def _serve_requests(self, session: _Session, client: Client, outbox: Outbox) -> None:
        last: tuple[Frame, Request | Reply] | None = None
        # Requests still buffered from a disconnected client are discarded.
        while not outbox.dropped and (frame := await self._next_frame(session)) is not None:
            # A health check sends the same report every second.
            if last is None or frame != last[0] or isinstance(last[1], Reply):
                last = frame, await self._parse_in_turn(frame, session)
            parsed = last[1]
            if isinstance(parsed, Register):
                parsed = bad("this connection is registered already")
            await outbox.answer(await self._reply(client, parsed))

    async def _next_frame(self, session: _Session) -> Frame | None:
        """Wait indefinitely for a frame to begin, then read the rest under the request timeout."""
        frame = session.reader.feed()
        if frame is None and not session.reader.has_begun:
            data = await asyncio.get_running_loop().sock_recv(session.connection, CHUNK)
            if not data:
                return None
            frame = session.reader.feed(data)
        if frame is not None:
            return frame
        async with asyncio.timeout(self._limits.request_s):
            return await _read_frame(session)

    async def _reply(self, client: Client, request: Request | Reply) -> Reply:
        """Return the handler's reply to `request`, or `request` itself if it is an error reply."""
        self.counts.served += 1
        if isinstance(request, Reply):
            self.counts.turned_away["bad_request"] += 1
            return request
        if client.channel is None and isinstance(request, Native):
            verb = request.verb
            if isinstance(verb, Report | Answer):
                name = type(verb).__name__.lower()
                return bad(f"{name} needs a registered connection: send type 0 on it first")
        try:
            async with asyncio.timeout(self._limits.answer_s):
                return await self._handler.handle(client, request)
        except TimeoutError:
            return timed_out(f"no answer within {self._limits.answer_s:g} s")

    async def _parse_in_turn(self, frame: Frame, session: _Session) -> Request | Reply:
        """Parse a frame. Long bodies are parsed one at a time, so that other tasks can run."""
        if len(frame.data) <= SHORT:
            return self._parse(frame, session)
        async with self._parsing:
            await asyncio.sleep(0)
            return self._parse(frame, session)

    def _parse(self, frame: Frame, session: _Session) -> Request | Reply:
        """Authenticate and parse a frame; return the request, or the error reply for the client."""
        if frame.kind not in SERVED | INTERNAL:
            return bad("unknown IPC command type")
        try:
            body = body_of(frame)
        except FramingError as error:
            return bad(str(error) if session.key is None else "authentication failed: invalid data")
        if not _has_key(body, session.key) and not _needs_no_key(frame, body, session.client):
            self.counts.turned_away["wrong_key"] += 1
            return bad("authentication failed: invalid KEY")
        try:
            return parse_request(frame.kind, body)
        except BadRequestError as error:
            return bad(str(error))


def _has_key(body: dict[str, object], key: bytes | None) -> bool:
    if key is None:
        return True
    given = find(body, AUTH_KEY_FIELD)
    return isinstance(given, str) and is_same(given, key)


def _needs_no_key(frame: Frame, body: dict[str, object], client: Client) -> bool:
    """Return True if a request needs no authentication key: a reload by root or the daemon's user.

    The key file may have changed before the reload, and these users can read the key anyway.
    """
    is_reload = frame.kind == NATIVE and find(body, "verb") == "reload"
    return is_reload and client.uid in (0, os.geteuid())


async def _read_frame(session: _Session) -> Frame | None:
    loop = asyncio.get_running_loop()
    while data := await loop.sock_recv(session.connection, CHUNK):
        if (frame := session.reader.feed(data)) is not None:
            return frame
    return None


def _client_of(connection: socket.socket) -> Client:
    raw = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    return Client(*_CREDENTIALS.unpack(raw))


def _send_now(connection: socket.socket, reply: Reply) -> None:
    """Send as much of `reply` as possible without blocking, then shut down the connection."""
    with suppress(OSError):  # the client may have gone; the connection is closed anyway
        connection.send(pack_reply(reply.kind, reply.body))
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)


def is_same(given: str, key: bytes) -> bool:
    """Compare a client's key with `key` in constant time, ignoring a leading byte-order mark."""
    return hmac.compare_digest(given.removeprefix(MARK).encode(errors="replace"), key)
