"""A child process's connection to the node's control socket, for reports and requests.

`send` writes to the socket synchronously, so that a failure report is not delayed. The child never
waits for the node process, and reconnects if that process stops reading or replying. On each new
connection, the child registers and then resends its current status report.
"""

import asyncio
from collections import deque
from typing import Final, Protocol

from ipc.framing import REPLY_SIZE_MAX, Frame, FrameReader, FramingError, pack_request, parse_body
from ipc.key import clean
from ipc.words import AUTH_KEY_FIELD, IN_TRANSITION, NATIVE, NODES_PUSH, OK, REGISTER
from watchdog.log.writer import LogWriter

NAME: Final = "lifecheck"
REGISTER_S: Final = 5.0
BUSY_S: Final = 0.1
"""Delay before resending a report that the node process was too busy to accept."""
UNANSWERED_MAX: Final = 64
UNSENT_SIZE_MAX: Final = 256 * 1024
BACK_OFF_MIN_S: Final = 0.05
BACK_OFF_MAX_S: Final = 2.0
READ_SIZE: Final = 16 * 1024
"""The size of the reusable receive buffer. Without this buffer, asyncio would map and unmap 256 KiB
of memory for every reply."""
KEY_SIZE_MAX: Final = 4096


class NodeLinkListener(Protocol):
    """Callbacks of a `NodeLink`. They run on the event loop and must not block."""

    def registered(self) -> None:
        """Send the current status report; called after each registration with the node."""

    def repeat(self) -> None:
        """Send the current status report again; called periodically and after a busy reply."""

    def pushed(self, push: dict[str, object]) -> None:
        """Handle a message or request pushed by the node process."""


class NodeLink(asyncio.BufferedProtocol):
    def __init__(
        self,
        path: str,
        key_file: str | None,
        repeat_s: float,
        listener: NodeLinkListener,
        log: LogWriter,
        name: str = NAME,
    ) -> None:
        """`repeat_s` is the interval between repeated reports; `name` is the client's name."""
        self._name = name
        self._path = path
        self._repeat_s = repeat_s
        self._key_file = key_file
        self._listener = listener
        self._log = log
        self._key: str | None = None
        self._transport: asyncio.Transport | None = None
        self._woken = asyncio.Event()
        self._answered_or_closed = asyncio.Event()
        self._frames = FrameReader(REPLY_SIZE_MAX)
        self._buffer = memoryview(bytearray(READ_SIZE))
        self._unanswered: deque[str] = deque()
        self._close_reason = ""
        self._last_reason = ""
        self.is_registered = False
        self._was_registered = False
        self.heard_at = 0.0
        """The event loop's time of the node's last message or reply."""
        self._retry: asyncio.TimerHandle | None = None

    async def run(self) -> None:
        wait_s = BACK_OFF_MIN_S
        while True:
            was_registered = await self._connect_once()
            wait_s = BACK_OFF_MIN_S if was_registered else min(wait_s * 2, BACK_OFF_MAX_S)
            self._log_once(self._close_reason)
            await asyncio.sleep(wait_s)

    def change(self, key_file: str | None, repeat_s: float) -> None:
        self._key_file, self._repeat_s = key_file, repeat_s
        self._woken.set()

    def send(self, body: dict[str, object]) -> bool:
        """Send a JSON request to the node process now. Return False if not yet registered."""
        if not self.is_registered:
            return False
        return self._request(NATIVE, body)

    def get_buffer(self, sizehint: int) -> memoryview:
        del sizehint
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        try:
            frame = self._frames.feed(bytes(self._buffer[:nbytes]))
            while frame is not None:
                self._handle_frame(frame)
                frame = self._frames.feed()
        except FramingError as error:
            self._disconnect(f"invalid data from the node: {error}")

    def connection_lost(self, exc: Exception | None) -> None:
        self._disconnect(str(exc) if exc else "the node closed the connection")

    async def _connect_once(self) -> bool:
        self._woken.clear()
        self._answered_or_closed.clear()
        self._close_reason = ""
        self._frames = FrameReader(REPLY_SIZE_MAX)
        self._unanswered.clear()
        self._was_registered = False
        try:
            self._key = self._read_key()
            loop = asyncio.get_running_loop()
            transport, _ = await loop.create_unix_connection(lambda: self, self._path)
            self._transport = transport
            self._request(REGISTER, {"Name": self._name, "Native": 1})
            await _wait(self._answered_or_closed, REGISTER_S)
            while self.is_registered:
                await _wait(self._woken, self._repeat_s)
                self._woken.clear()
                self._repeat()
        except (OSError, ValueError) as error:
            self._disconnect(f"cannot connect: {error}")
        finally:
            self.is_registered = False
            self._disconnect("no answer to the registration")
            if self._transport is not None:
                self._transport.abort()
                self._transport = None
        return self._was_registered

    def _handle_frame(self, frame: Frame) -> None:
        self.heard_at = asyncio.get_running_loop().time()
        if frame.kind == NATIVE:
            self._listener.pushed(parse_body(frame.data))
        elif frame.kind != NODES_PUSH:
            self._handle_reply(frame)

    def _handle_reply(self, frame: Frame) -> None:
        asked = self._unanswered.popleft() if self._unanswered else "nothing"
        if frame.kind == IN_TRANSITION and asked == "report":
            # The rejected report may announce a failure, so retry sooner than `repeat_s`.
            if self._retry is not None:
                self._retry.cancel()
            self._retry = asyncio.get_running_loop().call_later(BUSY_S, self._repeat)
        elif frame.kind != OK:
            message = str(parse_body(frame.data).get("MESSAGE", "")) if frame.data else "no reason"
            self._log_once(f"the node refused {asked}: {message}")
            if asked == REGISTER:
                self._disconnect(f"registration refused: {message}")
        elif asked == REGISTER and not self.is_registered:
            self.is_registered = self._was_registered = True
            self._last_reason = ""
            self._answered_or_closed.set()
            self._log.info("registered", socket=self._path)
            self._listener.registered()

    def _repeat(self) -> None:
        if self.is_registered:
            self._listener.repeat()

    def _request(self, kind: str, body: dict[str, object]) -> bool:
        transport = self._transport
        if transport is None:
            return False
        if self._key is not None:
            body[AUTH_KEY_FIELD] = self._key
        transport.write(pack_request(kind, body))
        self._unanswered.append(kind if kind == REGISTER else str(body.get("verb")))
        is_unresponsive = len(self._unanswered) > UNANSWERED_MAX
        if is_unresponsive or transport.get_write_buffer_size() > UNSENT_SIZE_MAX:
            self._disconnect("the node does not read or does not answer")
        return True

    def _disconnect(self, why: str) -> None:
        self.is_registered = False
        self._close_reason = self._close_reason or why
        self._woken.set()
        self._answered_or_closed.set()

    def _log_once(self, why: str) -> None:
        if why != self._last_reason:
            self._last_reason = why
            self._log.warning("node_not_reached", why=why, socket=self._path)

    def _read_key(self) -> str | None:
        if self._key_file is None:
            return None
        with open(self._key_file, "rb") as file:  # noqa: PTH123 pathlib costs memory
            return clean(file.read(KEY_SIZE_MAX)).decode()


async def _wait(event: asyncio.Event, seconds: float) -> None:
    try:
        async with asyncio.timeout(seconds):
            await event.wait()
    except TimeoutError:
        return
