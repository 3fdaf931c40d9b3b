"""One TCP connection to or from a peer, with TLS, framing and timeouts.

The handshake, the peer's first message and each frame must complete within two seconds, or the
connection is closed. Each message is written immediately. While the kernel's buffer is full,
messages wait in a send queue, where a newer one can replace an outdated one. This class only
transports messages; the `ConnectionOwner` interprets them.

`TlsChannel` runs TLS over memory buffers, without a socket. It replaces asyncio's TLS layer, so
that one message is one write, errors are classified precisely, and handshakes can be tested in
memory.

`SendQueue` is the queue of frames waiting for a slow peer, in which newer frames replace outdated
ones. A new heartbeat is appended to the queue, and any older heartbeat is removed. The same applies
to heartbeat acknowledgements. A new status message (HELLO) takes the position of the older one,
because HELLO must be the first frame. If the queue exceeds its limit, the peer is not reading and
the connection is closed.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from functools import partial
from typing import Final, Protocol, cast

from watchdog.core.messages import Beacon, Grant, Hello, Message
from watchdog.shell.transport.identity import ALPN, Identity, WrongNameError
from watchdog.shell.transport.refusals import RefusalKind
from watchdog.system import libc
from watchdog.wire import codec
from watchdog.wire.codec import ProtocolError

OUTBOX_SIZE_MAX: Final = 256 * 1024


class CoalescedFrame(Enum):
    """The kinds of frames for which a newer frame replaces the one already in the send queue."""

    HELLO = "hello"
    BEACON = "beacon"
    GRANT = "grant"


def slot_of(message: Message) -> CoalescedFrame | None:
    """Return the kind of queued frame that `message` replaces, or None if it replaces none."""
    match message:
        case Hello():
            return CoalescedFrame.HELLO
        case Beacon():
            return CoalescedFrame.BEACON
        case Grant(is_vote=False):
            return CoalescedFrame.GRANT
        case _:
            return None


class SendQueue:
    """The frames that wait while the kernel's send buffer is full."""

    def __init__(self, size_max: int = OUTBOX_SIZE_MAX) -> None:
        self._size_max = size_max
        self._frames: dict[int, bytes] = {}  # by position; a dict keeps insertion order
        self._positions: dict[CoalescedFrame, int] = {}
        self._next = 0
        self.size = 0
        self.replaced = 0

    def put(self, frame: bytes, slot: CoalescedFrame | None = None) -> bool:
        """Add a frame. Return False, adding nothing, if it would exceed the size limit."""
        position = None if slot is None else self._positions.get(slot)
        old_size = 0 if position is None else len(self._frames[position])
        if self.size - old_size + len(frame) > self._size_max:
            return False
        self.size += len(frame) - old_size
        if position is not None:
            self.replaced += 1
            if slot is CoalescedFrame.HELLO:
                self._frames[position] = frame
                return True
            del self._frames[position]
        self._frames[self._next] = frame
        if slot is not None:
            self._positions[slot] = self._next
        self._next += 1
        return True

    def take(self) -> list[bytes]:
        frames = list(self._frames.values())
        self._frames.clear()
        self._positions.clear()
        self.size = 0
        return frames


READ_SIZE: Final = 16_384
"""The maximum size of one TLS record."""
_TLS_RECORDS: Final = {0x15, 0x16}
"""The first byte of a TLS alert record and of a TLS handshake record."""

# X.509 verification codes that mean: not signed by a CA that this node trusts.
_OTHER_CA: Final = frozenset({2, 7, 18, 19, 20, 21})

_KINDS: Final = {
    "TLSV1_ALERT_UNKNOWN_CA": (RefusalKind.WRONG_KEY, "it does not accept our key"),
    "TLSV1_ALERT_DECRYPT_ERROR": (RefusalKind.WRONG_KEY, "it does not accept our key"),
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": (
        RefusalKind.NO_CERTIFICATE,
        "it presented no certificate",
    ),
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": (
        RefusalKind.NO_CERTIFICATE,
        "it did not receive our certificate",
    ),
    "SSLV3_ALERT_BAD_CERTIFICATE": (
        RefusalKind.CERTIFICATE,
        "it rejects our certificate as invalid",
    ),
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": (
        RefusalKind.CERTIFICATE,
        "it rejects our certificate as expired",
    ),
    "SSLV3_ALERT_CERTIFICATE_REVOKED": (
        RefusalKind.CERTIFICATE,
        "it rejects our certificate as revoked",
    ),
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN": (RefusalKind.CERTIFICATE, "it refuses our certificate"),
    "SSLV3_ALERT_UNSUPPORTED_CERTIFICATE": (RefusalKind.CERTIFICATE, "it refuses our certificate"),
    "UNSUPPORTED_PROTOCOL": (RefusalKind.TLS_VERSION, "it does not speak TLS 1.3"),
    "TLSV1_ALERT_PROTOCOL_VERSION": (RefusalKind.TLS_VERSION, "it does not speak TLS 1.3"),
    "DECRYPTION_FAILED_OR_BAD_RECORD_MAC": (RefusalKind.BAD_RECORD, "replayed or altered records"),
    "SSLV3_ALERT_BAD_RECORD_MAC": (RefusalKind.BAD_RECORD, "our records reach it altered"),
}


class TlsError(Exception):
    """A TLS handshake or record failed. `kind` classifies the failure and `text` describes it."""

    def __init__(self, kind: RefusalKind, text: str) -> None:
        super().__init__(text)
        self.kind = kind
        self.text = text


class TlsClosedError(Exception):
    """The peer closed the TLS connection cleanly (close_notify)."""


def classify_error(
    error: ssl.SSLError, first_byte: int | None, *, is_up: bool, has_cipher: bool
) -> TlsError:
    """Classify an OpenSSL error. `first_byte` is the first byte received from the peer."""
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code in _OTHER_CA:
            return TlsError(
                RefusalKind.WRONG_KEY,
                "certificate: signed with another authkey or CA, or for another cluster.name",
            )
        return TlsError(RefusalKind.CERTIFICATE, f"certificate: {error.verify_message}")
    reason = error.reason or "unknown error"
    if has_cipher and reason == "RECORD_LAYER_FAILURE":  # newer OpenSSL reports no finer reason
        reason = "DECRYPTION_FAILED_OR_BAD_RECORD_MAC"
    known = _KINDS.get(reason)
    # OpenSSL also reports non-TLS data as a wrong version, so check for a TLS record.
    if known is not None and (is_up or first_byte in _TLS_RECORDS):
        prefix = "certificate: " if known[0] in _CERTIFICATE_KINDS else ""
        return TlsError(known[0], prefix + known[1])
    text = f"TLS: {reason.lower().replace('_', ' ')}"
    return TlsError(RefusalKind.BAD_RECORD if is_up else RefusalKind.NOT_TLS, text)


_CERTIFICATE_KINDS: Final = {
    RefusalKind.WRONG_KEY,
    RefusalKind.NO_CERTIFICATE,
    RefusalKind.CERTIFICATE,
}


class TlsChannel:
    """One TLS session over memory buffers. The client side must call `start` first."""

    def __init__(self, context: ssl.SSLContext, *, is_server: bool) -> None:
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=is_server)
        self._first_byte: int | None = None
        self.is_up = False

    @property
    def tls(self) -> ssl.SSLObject:
        return self._tls

    @property
    def has_heard(self) -> bool:
        return self._first_byte is not None

    def start(self) -> None:
        self._advance()

    def feed(self, data: bytes | memoryview) -> bytes:
        """Process received bytes and return the decrypted data.

        Raises TlsError, or TlsClosedError after a close_notify. Always send `outgoing()`
        afterwards: it may contain a handshake message or an alert.
        """
        if self._first_byte is None and len(data):
            self._first_byte = data[0]
        self._incoming.write(data)
        if not self.is_up:
            self._advance()
        return self._read() if self.is_up else b""

    def seal(self, data: bytes) -> None:
        """Encrypt `data` and append the ciphertext to the bytes waiting to be sent."""
        written = self._tls.write(data)
        assert written == len(data), "a memory BIO takes everything"

    def send_close_notify(self) -> None:
        """Queue a close_notify alert. Safe to call in any state."""
        try:
            self._tls.unwrap()
        except (ssl.SSLError, ValueError):
            return  # the peer's close_notify is not awaited, or the handshake has failed

    def outgoing(self) -> bytes:
        return self._outgoing.read()

    def _advance(self) -> None:
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return
        except ssl.SSLError as error:
            has_cipher = self._tls.cipher() is not None
            raise classify_error(
                error, self._first_byte, is_up=False, has_cipher=has_cipher
            ) from error
        if self._tls.selected_alpn_protocol() != ALPN:
            raise TlsError(RefusalKind.PROTOCOL, f"it does not speak {ALPN}")
        self.is_up = True

    def _read(self) -> bytes:
        parts: list[bytes] = []
        while self._incoming.pending or self._tls.pending():
            try:
                part = self._tls.read(READ_SIZE)
            except ssl.SSLWantReadError:
                break
            except ssl.SSLError as error:
                raise classify_error(
                    error, self._first_byte, is_up=True, has_cipher=True
                ) from error
            if not part:  # close_notify: data before it is still returned; the FIN follows
                if not parts:
                    raise TlsClosedError
                break
            parts.append(part)
        return b"".join(parts)


HANDSHAKE_TIMEOUT_S: Final = 2.0
HELLO_TIMEOUT_S: Final = 2.0
FRAME_TIMEOUT_S: Final = 2.0
DISMISS_S: Final = 0.5
UNSENT_SIZE_MAX: Final = 16_384
"""The TCP_NOTSENT_LOWAT value. Further data stays queued, where newer heartbeats replace older."""
CLOSED_BY_PEER: Final = "closed by the peer"
RESET_BY_PEER: Final = "connection reset by the peer"


@dataclass(frozen=True, slots=True)
class CloseReason:
    """Why a connection was closed. `refusal` is None unless the peer was rejected."""

    why: str
    refusal: RefusalKind | None = None


class ConnectionOwner(Protocol):
    """Callbacks of a peer `Connection`. Each callback may close the connection."""

    def authenticated(self, connection: "Connection", name: str) -> None:
        """Handle a completed TLS handshake with the peer whose certificate names `name`."""

    def receiving(self, read: Callable[[], None]) -> None:
        """Call `read`, which processes newly received bytes, and then act on its results."""

    def frame_received(self, connection: "Connection", payload: bytes) -> None:
        """Handle a complete frame. Raising ProtocolError closes the connection."""

    def ended(self, connection: "Connection", end: CloseReason) -> None:
        """Handle the closing of `connection`. Called exactly once per connection."""


def set_options(sock: socket.socket, user_timeout_ms: int) -> None:
    """Set the TCP options of a peer socket: no Nagle delay, a user timeout, little unsent data.

    Call this only after connecting; otherwise the user timeout would abort the attempt at the first
    lost SYN.
    """
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, user_timeout_ms)
    sock.setsockopt(socket.IPPROTO_TCP, libc.TCP_NOTSENT_LOWAT, UNSENT_SIZE_MAX)


class Connection(asyncio.BufferedProtocol):
    """A TLS connection to or from a peer. `peer` is None until the handshake has completed."""

    def __init__(
        self,
        owner: ConnectionOwner,
        identity: Identity,
        address: str,
        *,
        dialled: str | None,
        opened_ns: int,
    ) -> None:
        is_dialled = dialled is not None
        context = identity.client_context if is_dialled else identity.server_context
        self._owner = owner
        self._identity = identity
        self._channel = TlsChannel(context, is_server=not is_dialled)
        self._splitter = codec.FrameSplitter(address)
        self._outbox = SendQueue()
        self._buffer = memoryview(bytearray(READ_SIZE))
        self._transport: asyncio.Transport | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._is_paused = False
        self._is_dismissed = False
        self._end: CloseReason | None = None
        self.finished: asyncio.Future[CloseReason] = asyncio.get_running_loop().create_future()
        self.address = address
        self.dialled = dialled
        self.opened_ns = opened_ns
        self.peer: str | None = None
        self.certificate = b""
        """The peer's certificate (DER), available after the handshake."""
        self.inc: bytes | None = None
        self.up_ns = 0
        self.has_sent_hello = False
        self.frames_in = 0
        self.frames_out = 0

    # -- for the owner -------------------------------------------------------------------------

    @property
    def is_dialled(self) -> bool:
        return self.dialled is not None

    @property
    def has_heard(self) -> bool:
        """Whether the other side has sent anything, even if it is not valid."""
        return self._channel.has_heard

    @property
    def outbox_size(self) -> int:
        return self._outbox.size

    def send(self, payload: bytes, slot: CoalescedFrame | None = None) -> bool:
        """Send or queue a frame. Return False if closed; a full queue closes the connection."""
        if self._end is not None or self._transport is None:
            return False
        frame = codec.pack_frame(payload)
        if not self._is_paused:
            self._write(frame)
            self.frames_out += 1
        elif not self._outbox.put(frame, slot):
            self.close(CloseReason("the peer is not reading: send queue full"))
            return False
        return True

    def hello_received(self, inc: bytes, now_ns: int) -> None:
        self.inc, self.up_ns = inc, now_ns
        self._set_timer(0, CloseReason(""))

    def dismiss(self, end: CloseReason) -> None:
        """Ignore further input and close after a delay, so the peer can read the last frame."""
        self._set_timer(DISMISS_S, end)
        self._is_dismissed = True

    def close(self, end: CloseReason) -> None:
        """Close the connection and notify the owner. Later calls do nothing."""
        if self._end is not None:
            return
        self._end = end
        self._set_timer(0, end)
        if self._transport is not None:
            if self._channel.is_up and not self._is_paused:
                self._channel.send_close_notify()
                self._flush()
            self._close_transport(self._transport)
        if not self.finished.done():
            self.finished.set_result(end)
        self._owner.ended(self, end)

    def round_trip_us(self) -> int | None:
        sock = None if self._transport is None else self._transport.get_extra_info("socket")
        if sock is None or self._end is not None:
            return None
        info = cast("socket.socket", sock).getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 152)
        return int.from_bytes(info[148:152], "little") if len(info) >= 152 else None

    # -- called by asyncio ---------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        # With a limit of 0, asyncio pauses us as soon as the kernel's buffer is full. Later frames
        # then wait in our send queue instead of asyncio's buffer.
        self._transport.set_write_buffer_limits(high=0)
        timed_out = CloseReason("the TLS handshake timed out", RefusalKind.HANDSHAKE_TIMEOUT)
        self._set_timer(HANDSHAKE_TIMEOUT_S, timed_out)
        if self.is_dialled:
            self._channel.start()
            self._flush()

    def get_buffer(self, sizehint: int) -> memoryview:
        del sizehint  # one TLS record at most; the rest waits in the kernel
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        if self._end is None and not self._is_dismissed:
            self._owner.receiving(partial(self._read, nbytes))

    def _read(self, nbytes: int) -> None:
        try:
            self._receive(self._buffer[:nbytes])
        except TlsError as error:
            self._flush()
            self.close(CloseReason(error.text, error.kind))
        except WrongNameError as error:
            self.close(CloseReason(f"certificate: {error}", RefusalKind.WRONG_NAME))
        except ProtocolError as error:
            self.close(CloseReason(f"protocol: {error.what}", RefusalKind.PROTOCOL))
        except TlsClosedError:
            self.close(self._end_of_stream(CLOSED_BY_PEER))

    def eof_received(self) -> bool:
        self.close(self._end_of_stream(CLOSED_BY_PEER))
        return False

    def connection_lost(self, error: Exception | None) -> None:
        self.close(self._end_of_stream(_reason(error)))

    def pause_writing(self) -> None:
        self._is_paused = True

    def resume_writing(self) -> None:
        # Do not write from this callback. If that write failed, asyncio would close the transport
        # twice, and the resulting exception would stop the node.
        asyncio.get_running_loop().call_soon(self._send_queued)

    # -- internals -----------------------------------------------------------------------------

    def _send_queued(self) -> None:
        assert self._transport is not None, "resumed before the connection was made"
        if self._end is not None or self._transport.get_write_buffer_size():
            return  # closed, or paused again in the meantime
        self._is_paused = False
        if waiting := self._outbox.take():
            self.frames_out += len(waiting)
            self._write(b"".join(waiting))

    def _receive(self, data: memoryview) -> None:
        was_up = self._channel.is_up
        plain = self._channel.feed(data)
        self._flush()
        if not was_up:
            if not self._channel.is_up:
                return
            self._finish_handshake()
        for payload in self._splitter.feed(plain) if plain else ():
            if self._end is not None or self._is_dismissed:
                return
            self.frames_in += 1
            self._owner.frame_received(self, payload)
        if self.inc is not None:
            self._limit_frame()

    def _finish_handshake(self) -> None:
        name = self._identity.name_of(self._channel.tls)
        self.peer = name
        self.certificate = self._channel.tls.getpeercert(binary_form=True) or b""
        self._set_timer(
            HELLO_TIMEOUT_S, CloseReason("the peer sent no greeting in time", RefusalKind.PROTOCOL)
        )
        self._owner.authenticated(self, name)

    def _limit_frame(self) -> None:
        """Keep a timeout running while a frame is incomplete; more bytes do not restart it."""
        is_incomplete = self._splitter.pending > 0
        if not is_incomplete and self._timer is not None:
            self._set_timer(0, CloseReason(""))
        elif is_incomplete and self._timer is None:
            self._set_timer(
                FRAME_TIMEOUT_S, CloseReason("a frame was not finished", RefusalKind.PROTOCOL)
            )

    def _set_timer(self, delay_s: float, end: CloseReason) -> None:
        """Close the connection with reason `end` after `delay_s`; 0 cancels the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if delay_s and self._end is None:
            self._timer = asyncio.get_running_loop().call_later(delay_s, self.close, end)

    def _write(self, data: bytes) -> None:
        self._channel.seal(data)
        self._flush()

    def _flush(self) -> None:
        data = self._channel.outgoing()
        if data and self._transport is not None and not self._transport.is_closing():
            self._transport.write(data)

    def _end_of_stream(self, why: str) -> CloseReason:
        """Return the close reason; an abandoned incoming handshake is counted as a refused peer."""
        if self.peer is None and self._channel.has_heard and not self.is_dialled:
            return CloseReason(why, RefusalKind.GAVE_UP)
        return CloseReason(why)

    @staticmethod
    def _close_transport(transport: asyncio.Transport) -> None:
        """Close the transport without waiting for a peer that is not reading."""
        if transport.get_write_buffer_size():
            transport.abort()
        else:
            transport.close()


def _reason(error: Exception | None) -> str:
    match error:
        case None:
            return "closed"
        case TimeoutError():
            return "timed out"
        case ConnectionResetError() | BrokenPipeError():
            return RESET_BY_PEER
        case OSError():
            return (error.strerror or str(error)).lower()
        case _:
            return str(error)
