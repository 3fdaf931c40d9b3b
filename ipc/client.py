"""A small blocking client for the control socket, with no third-party dependencies.

To use it in another program, copy this file, framing.py and words.py. Single requests:
`nodes(path)`, `inform(path, "beta", "dead", "no answer")`, `variable(path, "WDState")`, `call(path,
"status")`. To follow changes: `with subscribe(path) as connection: for nodes in connection: ...`.
Calls raise UnreachableError if the daemon is not running or has disconnected (retry later), and
RefusedError if it rejected the request.
"""

import select
import socket
import struct
import time
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from types import TracebackType
from typing import Final, Literal, NamedTuple, Self

from ipc.framing import REPLY_SIZE_MAX, Frame, FrameReader, FramingError, pack_request, parse_body
from ipc.words import (
    ALIVE_STATUS,
    AUTH_KEY_FIELD,
    BOOL_VALUE,
    DEAD_STATUS,
    NATIVE,
    NATIVE_PUSH,
    NODE_LIST,
    NODES_PUSH,
    OK,
    REGISTER,
    STATUS_CHANGE,
    VARIABLE,
    find,
)

TIMEOUT_S: Final = 5.0
CHUNK: Final = 64 * 1024
PUSHES_MAX: Final = 256
"""Maximum number of notifications buffered while awaiting a reply; the oldest are dropped."""
_TIMEVAL: Final = struct.Struct("@ll")


class UnreachableError(Exception):
    """The daemon is unreachable: `where` is the socket path and `why` the reason."""

    def __init__(self, where: str, why: str) -> None:
        super().__init__(f"no answer at {where}: {why}")
        self.where = where
        self.why = why


class RefusedError(Exception):
    """The daemon refused the request or failed: `kind` is the type byte of the reply."""

    def __init__(self, kind: str, message: str) -> None:
        super().__init__(message)
        self.kind = kind
        self.message = message


def call(
    path: Path,
    verb: str,
    fields: Mapping[str, object] | None = None,
    *,
    key: str | None = None,
    timeout_s: float = TIMEOUT_S,
) -> dict[str, object]:
    """Send a quorumdog command such as "status" to the daemon, and return the reply's body.

    Raises UnreachableError, RefusedError.
    """
    return _request_once(path, NATIVE, {"verb": verb, **(fields or {})}, key, timeout_s)


def nodes(
    path: Path, node_id: int = -1, *, key: str | None = None, timeout_s: float = TIMEOUT_S
) -> dict[str, object]:
    """Return the node list: all nodes, the local one first, or only `node_id`.

    Raises UnreachableError, RefusedError.
    """
    return _request_once(path, NODE_LIST, {"NodeID": node_id}, key, timeout_s)


def inform(
    path: Path,
    node: int | str,
    verdict: Literal["dead", "alive"],
    message: str = "",
    *,
    key: str | None = None,
    timeout_s: float = TIMEOUT_S,
) -> None:
    """Tell the daemon that a node (ID or name) is dead or alive, until the opposite is reported.

    Raises UnreachableError, RefusedError.
    """
    kind, body = _verdict(node, verdict, message)
    _request_once(path, kind, body, key, timeout_s)


def variable(
    path: Path, name: str, *, key: str | None = None, timeout_s: float = TIMEOUT_S
) -> object:
    """Return the daemon's pgpool-compatible variable WDState, QuorumState or Escalated (a bool).

    Raises UnreachableError, RefusedError.
    """
    answer = _request_once(path, VARIABLE, {"VarName": name}, key, timeout_s)
    value = answer.get("ValueData")
    return bool(value) if answer.get("ValueDataType") == BOOL_VALUE else value


class Push(NamedTuple):
    """A notification from the daemon: type '4' is pgpool's node list, 'q' a quorumdog event."""

    kind: str
    body: dict[str, object]


class Subscription:
    """A persistent connection that receives the daemon's notifications. A context manager."""

    def __init__(self, connection: "_Connection", key: str | None, timeout_s: float) -> None:
        self._connection = connection
        self._key = key
        self._timeout_s = timeout_s
        self._pushes: deque[Push] = deque(maxlen=PUSHES_MAX)
        self.nodes: dict[str, object] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection. The daemon then forgets the dead or alive reports sent on it."""
        self._connection.close()

    def __iter__(self) -> Iterator[dict[str, object]]:
        """Yield the current node list, then each update, forever. Raises UnreachableError."""
        yield self.nodes
        while True:
            push = self.wait(None)
            if push is not None and push.kind == NODES_PUSH:
                yield push.body

    def wait(self, timeout_s: float | None) -> Push | None:
        """Return the next pushed message, or None after `timeout_s` (None waits indefinitely).

        Raises UnreachableError if the daemon has disconnected.
        """
        if self._pushes:
            return self._pushes.popleft()
        with _as_unreachable(self._connection.where):
            frame = self._connection.receive(timeout_s)
            return None if frame is None else self._push(frame)

    def call(self, verb: str, fields: Mapping[str, object] | None = None) -> dict[str, object]:
        """Send a quorumdog command such as "status", and return the body of the reply.

        Raises UnreachableError, RefusedError.
        """
        return self.request(NATIVE, {"verb": verb, **(fields or {})})

    def inform(self, node: int | str, verdict: Literal["dead", "alive"], message: str = "") -> None:
        """Report a node as dead or alive for as long as this connection stays open.

        Raises UnreachableError, RefusedError.
        """
        self.request(*_verdict(node, verdict, message))

    def request(self, kind: str, body: Mapping[str, object]) -> dict[str, object]:
        """Send a request and return the reply, queueing notifications that arrive meanwhile.

        Raises UnreachableError, RefusedError.
        """
        with _as_unreachable(self._connection.where):
            self._connection.send(pack_request(kind, _with_key(body, self._key)))
            deadline_s = time.monotonic() + self._timeout_s
            while True:
                frame = self._connection.receive(max(0.0, deadline_s - time.monotonic()))
                if frame is None:
                    raise TimeoutError(f"no full answer within {self._timeout_s:g} s")
                if frame.kind not in (NODES_PUSH, NATIVE_PUSH):
                    return _result(frame)
                self._pushes.append(self._push(frame))

    def _push(self, frame: Frame) -> Push:
        push = Push(frame.kind, parse_body(frame.data))
        if push.kind == NODES_PUSH:
            self.nodes = push.body
        return push


def subscribe(
    path: Path,
    name: str = "client",
    *,
    native: bool = False,
    lease: bool = False,
    key: str | None = None,
    timeout_s: float = TIMEOUT_S,
) -> Subscription:
    """Open a persistent connection, registered as `name`, that receives node list updates.

    Raises UnreachableError, RefusedError.
    """
    with _as_unreachable(str(path)):
        connection = _Connection(path, timeout_s)
    subscription = Subscription(connection, key, timeout_s)
    try:
        body = {"Name": name, "Native": int(native), "Lease": int(lease)}
        subscription.nodes = subscription.request(REGISTER, body)
    except (UnreachableError, RefusedError):
        connection.close()
        raise
    return subscription


class _Connection:
    def __init__(self, path: Path, timeout_s: float) -> None:
        self.where = str(path)
        self._reader = FrameReader(REPLY_SIZE_MAX)
        self._connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        # Use a kernel timeout: unlike Python's, it also bounds the wait for a slot in the server's
        # listen backlog.
        wait = _TIMEVAL.pack(int(timeout_s), int(timeout_s % 1 * 1_000_000))
        try:
            self._connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, wait)
            self._connection.connect(self.where)
        except OSError:
            self.close()
            raise

    def close(self) -> None:
        self._connection.close()

    def send(self, data: bytes) -> None:
        with suppress(BrokenPipeError):  # the server closed the connection; its error is readable
            self._connection.sendall(data)

    def receive(self, timeout_s: float | None) -> Frame | None:
        """Return the next frame; None if none is complete within `timeout_s`."""
        deadline_s = None if timeout_s is None else time.monotonic() + timeout_s
        readable = select.poll()
        readable.register(self._connection, select.POLLIN)
        frame = self._reader.feed()
        while frame is None:
            left_s = None if deadline_s is None else max(0.0, deadline_s - time.monotonic())
            if not readable.poll(None if left_s is None else left_s * 1000):
                if left_s == 0:
                    return None
                continue  # only `time.monotonic` decides that the deadline has passed
            data = self._connection.recv(CHUNK)
            if not data:
                raise FramingError("the connection was closed before a full answer")
            frame = self._reader.feed(data)
        return frame


def _request_once(
    path: Path, kind: str, body: Mapping[str, object], key: str | None, timeout_s: float
) -> dict[str, object]:
    with _as_unreachable(str(path)):
        request = pack_request(kind, _with_key(body, key))
        connection = _Connection(path, timeout_s)
        try:
            connection.send(request)
            frame = connection.receive(timeout_s)
        finally:
            connection.close()
        if frame is None:
            raise TimeoutError(f"no full answer within {timeout_s:g} s")
        return _result(frame)


def _result(frame: Frame) -> dict[str, object]:
    answer = parse_body(frame.data) if frame.data else {}
    if frame.kind != OK:
        message = find(answer, "MESSAGE") or "refused without a reason"
        raise RefusedError(frame.kind, str(message))
    return answer


def _verdict(
    node: int | str, verdict: Literal["dead", "alive"], message: str
) -> tuple[str, dict[str, object]]:
    if isinstance(node, str):
        fields = {"node": node, "verdict": verdict, "message": message}
        return NATIVE, {"verb": "inform", **fields}
    status = DEAD_STATUS if verdict == "dead" else ALIVE_STATUS
    return STATUS_CHANGE, {"NodeID": node, "NodeStatus": status, "Message": message}


def _with_key(body: Mapping[str, object], key: str | None) -> dict[str, object]:
    return dict(body) if key is None else {**body, AUTH_KEY_FIELD: key}


@contextmanager
def _as_unreachable(where: str) -> Iterator[None]:
    """Convert socket errors and malformed replies into UnreachableError."""
    try:
        yield
    except FramingError as error:
        raise UnreachableError(where, f"invalid reply: {error}") from error
    except TimeoutError as error:
        raise UnreachableError(where, str(error)) from error
    except BlockingIOError as error:
        raise UnreachableError(where, "too many clients are waiting to connect") from error
    except OSError as error:
        raise UnreachableError(where, error.strerror or str(error)) from error
