"""One non-blocking connection that follows the daemon's lease, for `ipc.lease`."""

import os
import socket
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from ipc.client import CHUNK, RefusedError, _result, _with_key
from ipc.framing import REPLY_SIZE_MAX, Frame, FrameReader, FramingError, pack_request, parse_body
from ipc.words import BAD, NATIVE_PUSH, NO_DESCRIPTOR, NODES_PUSH, REGISTER, TOO_MANY_CLIENTS

_REGISTRATION: Final = {"Name": "lease", "Native": 1, "Lease": 1, "NoNodes": 1}
_MS: Final = 1_000_000
_CLOCK_TOLERANCE_NS: Final = 10 * _MS


class DisconnectedError(Exception):
    """The connection is of no further use, but a new one may work at once."""


class LeaseConnection:
    """A registration, and the state that the daemon has last pushed on it."""

    def __init__(self, path: Path, key: str | None) -> None:
        """Connect and send the registration. Raises DisconnectedError, OSError."""
        self.opened_s = time.monotonic()
        self.is_answered = False
        self.epoch: int | None = None
        self.omits_renewals = False
        """The daemon is 0.5.0, which while idle reports a renewal only to a new connection."""
        self._path = path
        self._opened_ns = _now_ns()
        self._until_ns = 0
        self._frames = FrameReader(REPLY_SIZE_MAX)
        with ExitStack() as on_error:
            self._socket = on_error.enter_context(socket.socket(socket.AF_UNIX))
            self._identity = os.fstat(self._socket.fileno())
            self._socket.setblocking(False)
            try:
                self._socket.connect(str(path))
            except BlockingIOError as error:
                raise DisconnectedError("too many clients are waiting to connect") from error
            with suppress(ConnectionError):  # the daemon has refused us; `read` gets the reason
                request = pack_request(REGISTER, _with_key(_REGISTRATION, key))
                self._socket.sendall(request, socket.MSG_NOSIGNAL)
            on_error.pop_all()

    def close(self) -> None:
        if self._owns_descriptor():
            self._socket.close()
        else:
            self._socket.detach()

    def has_expired(self) -> bool:
        return self.epoch is not None and _now_ns() >= self._until_ns

    def read(self) -> None:
        """Apply all pending frames. Raises DisconnectedError, RefusedError."""
        if not self._owns_descriptor():
            raise DisconnectedError("this program closed the connection")
        try:
            while data := self._socket.recv(CHUNK):
                while (frame := self._frames.feed(data)) is not None:
                    data = b""
                    self._apply(frame)
        except BlockingIOError:
            return
        except ConnectionError as error:
            raise DisconnectedError(error.strerror) from error
        except FramingError as error:
            what = f"{self._path} is not quorumdog's control socket: {error}"
            raise RefusedError(BAD, what) from error
        raise DisconnectedError("the daemon closed the connection")

    def _owns_descriptor(self) -> bool:
        """A program that daemonizes closes all descriptors, and then reuses their numbers."""
        try:
            return os.path.samestat(self._identity, os.fstat(self._socket.fileno()))
        except OSError:
            return False

    def _apply(self, frame: Frame) -> None:
        if frame.kind == NATIVE_PUSH:
            self._apply_push(parse_body(frame.data))
        elif frame.kind != NODES_PUSH:
            try:
                self.omits_renewals = bool(_result(frame))  # 0.5.0 also ignores `NoNodes`
            except RefusedError as error:
                if error.message in (TOO_MANY_CLIENTS, NO_DESCRIPTOR):
                    raise DisconnectedError(error.message) from error
                raise

    def _apply_push(self, body: dict[str, object]) -> None:
        match body:
            case {"event": "armed", "epoch": int(epoch), "until_boottime_ns": int(until_ns)}:
                valid_ms = body.get("valid_ms")
                if self.epoch is None and isinstance(valid_ms, int) and valid_ms > 0:
                    self._check_clock(until_ns - valid_ms * _MS)
                self.epoch, self._until_ns, self.is_answered = epoch, until_ns, True
            case {"event": "armed"}:
                raise RefusedError(BAD, "the daemon reports no lease; upgrade it to 0.5.0")
            case {"event": "disarmed"}:
                self.epoch, self.is_answered = None, True

    def _check_clock(self, sent_ns: int) -> None:
        """On another clock than the daemon's, every lease would end too early or too late."""
        if not self._opened_ns - _CLOCK_TOLERANCE_NS <= sent_ns <= _now_ns() + _CLOCK_TOLERANCE_NS:
            what = "the daemon has another CLOCK_BOOTTIME; run this program in its time namespace"
            raise RefusedError(BAD, what)


def _now_ns() -> int:
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)
