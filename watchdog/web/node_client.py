"""Fetches the local node's status over the control socket; waiting HTTP clients share a request.

Replies and errors are cached for 0.1 s, which limits the load to ten requests per second. A reply
that is older than one second is discarded, even if a stall of this process caused the delay.
"""

import asyncio
import socket
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from ipc.framing import REPLY_SIZE_MAX, Frame, FrameReader, FramingError, pack_request, parse_body
from ipc.words import AUTH_KEY_FIELD, NATIVE, OK
from watchdog.status.parse import TEXT_SIZE_MAX, StatusError, parse
from watchdog.status.reply import StatusReply
from watchdog.timing import clock

FRESH_S: Final = 0.1
TIMEOUT_S: Final = 1.0
CHUNK: Final = 64 * 1024
SILENT: Final = "the node process does not answer"


@dataclass(frozen=True, slots=True)
class StatusResult:
    asked_s: float
    status: StatusReply | None
    why: str = ""
    raw: Mapping[str, Any] | None = None
    """The status reply as received from the node process, which `/v1/cluster` serves unchanged."""

    def age_s(self, now_s: float) -> float:
        """Return the maximum age of the status: the time since it was requested."""
        return now_s - self.asked_s


class NodeClient:
    """Fetches the status of the node process, with at most one request under way."""

    def __init__(
        self,
        path: Path,
        key: str | None,
        tasks: asyncio.TaskGroup,
        now_s: Callable[[], float] = clock.boot_s,
    ) -> None:
        """`key` authenticates requests to the control socket; None if no key is configured."""
        self._path = path
        self.use_key(key)
        self._tasks = tasks
        self._now_s = now_s
        self._last: StatusResult | None = None
        self._pending: asyncio.Task[StatusResult] | None = None
        self.status_requests = 0

    def use_key(self, key: str | None) -> None:
        body: dict[str, object] = {"verb": "status"}
        if key is not None:
            body[AUTH_KEY_FIELD] = key
        self._request = pack_request(NATIVE, body)

    async def latest(self) -> StatusResult:
        """Return the node's status or an error, reusing a result up to 0.1 s old."""
        last = self._last
        if last is not None and 0 <= last.age_s(self._now_s()) < FRESH_S:
            return last
        if self._pending is None:
            self._pending = self._tasks.create_task(self._ask())
        # shield: if one caller is cancelled, the others still get the answer.
        latest = await asyncio.shield(self._pending)
        if latest.age_s(self._now_s()) > TIMEOUT_S:
            return StatusResult(latest.asked_s, None, f"{SILENT} within {TIMEOUT_S:g} s")
        return latest

    async def _ask(self) -> StatusResult:
        self.status_requests += 1
        # The age counts from the request, so the remaining lease is never overestimated.
        asked_s = self._now_s()
        try:
            async with asyncio.timeout(TIMEOUT_S):
                frame = await exchange(self._path, self._request)
            body = _body_of(frame)
            latest = StatusResult(asked_s, parse(body), raw=body)
        except (OSError, FramingError, StatusError) as error:
            latest = StatusResult(asked_s, None, describe_failure(error, TIMEOUT_S))
        self._last, self._pending = latest, None
        return latest


def describe_failure(error: Exception, timeout_s: float) -> str:
    """Return the message for a request to the node process that has raised `error`."""
    if isinstance(error, TimeoutError):
        return f"{SILENT} within {timeout_s:g} s"
    if isinstance(error, OSError):
        return f"{SILENT}: {error.strerror or error}"
    return f"the node process gave no usable reply: {error}"


async def exchange(path: Path, request: bytes) -> Frame:
    """Send a request to the control socket and return the reply. Raise OSError or FramingError."""
    loop, reader = asyncio.get_running_loop(), FrameReader(REPLY_SIZE_MAX)
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as connection:
        await loop.sock_connect(connection, str(path))
        with suppress(BrokenPipeError):  # the daemon refused us; its reason can still be read
            await loop.sock_sendall(connection, request)
        while data := await loop.sock_recv(connection, CHUNK):
            if (frame := reader.feed(data)) is not None:
                return frame
    raise FramingError("the connection was closed before a full answer")


def _body_of(frame: Frame) -> Mapping[str, Any]:
    body: Mapping[str, Any] = parse_body(frame.data)
    if frame.kind != OK:
        raise StatusError(f"it refused: {str(body.get('MESSAGE', 'no reason'))[:TEXT_SIZE_MAX]}")
    return body
