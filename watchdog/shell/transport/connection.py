"""One TCP connection to or from a peer, with TLS, frames and time limits.

Handshake, HELLO and each frame must be complete within two seconds, or the connection ends. Each
message is written at once. If the kernel does not take it, it waits in the outbox, where a newer
one can replace it. The `ConnectionOwner` decides about the messages; this class only transports
them.
"""

import asyncio
import socket
from dataclasses import dataclass
from typing import Final, Protocol, cast

from watchdog.shell.transport.identity import Identity, WrongNameError
from watchdog.shell.transport.refusals import RefusalKind
from watchdog.shell.transport.send_queue import CoalescedFrame, SendQueue
from watchdog.shell.transport.tls import READ_SIZE, TlsChannel, TlsClosedError, TlsError
from watchdog.wire import frames
from watchdog.wire.errors import ProtocolError

HANDSHAKE_TIMEOUT_S: Final = 2.0
HELLO_TIMEOUT_S: Final = 2.0
FRAME_TIMEOUT_S: Final = 2.0
DISMISS_S: Final = 0.5
UNSENT_SIZE_MAX: Final = 16_384
"""Bytes that the kernel may hold unsent. The rest stays where a newer beacon can replace it."""


@dataclass(frozen=True, slots=True)
class CloseReason:
    """Why a connection ended. `refusal` is None if the peer did nothing wrong."""

    why: str
    refusal: RefusalKind | None = None


class ConnectionOwner(Protocol):
    """Decides about connections. Each call may close the connection."""

    def authenticated(self, connection: "Connection", name: str) -> None:
        """TLS is up, and the certificate names the member `name`."""

    def frame_received(self, connection: "Connection", payload: bytes) -> None:
        """A whole frame has come. A ProtocolError ends the connection."""

    def ended(self, connection: "Connection", end: CloseReason) -> None:
        """The connection has ended. Called exactly once."""


def set_options(sock: socket.socket, user_timeout_ms: int) -> None:
    """Send each frame at once; notice a dead peer within `user_timeout_ms`; keep little unsent.

    Only for connected sockets: during a dial the timeout would already end it at the first lost
    SYN.
    """
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, user_timeout_ms)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, UNSENT_SIZE_MAX)


class Connection(asyncio.BufferedProtocol):
    """A connection from accept or connect to its end. `peer` is None until TLS is up."""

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
        self._splitter = frames.FrameSplitter(address)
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
        """That of the peer (DER), when TLS is up."""
        self.inc: bytes | None = None
        self.up_ns = 0
        self.has_said_hello = False
        self.frames_in = 0
        self.frames_out = 0

    # -- for the owner -------------------------------------------------------------------------

    @property
    def is_dialled(self) -> bool:
        """True if we opened it. `dialled` is the peer that we wanted to reach."""
        return self.dialled is not None

    @property
    def outbox_size(self) -> int:
        """Bytes in the outbox."""
        return self._outbox.size

    def send(self, payload: bytes, slot: CoalescedFrame | None = None) -> bool:
        """Send a frame, or store it. False if the outbox is full: then the connection ends."""
        if self._end is not None or self._transport is None:
            return False
        frame = frames.pack(payload)
        if not self._is_paused:
            self._write(frame)
            self.frames_out += 1
        elif not self._outbox.put(frame, slot):
            self.close(CloseReason("it does not take what we send: outbox full"))
            return False
        return True

    def heard_hello(self, inc: bytes, now_ns: int) -> None:
        """The first HELLO was accepted, so its time limit ends."""
        self.inc, self.up_ns = inc, now_ns
        self._set_timer(0, CloseReason(""))

    def dismiss(self, end: CloseReason) -> None:
        """Ignore the peer, and close soon. After a close at once it could miss our last frame."""
        self._set_timer(DISMISS_S, end)
        self._is_dismissed = True

    def close(self, end: CloseReason) -> None:
        """End the connection. The owner is informed once, from here."""
        if self._end is not None:
            return
        self._end = end
        self._set_timer(0, end)
        if self._transport is not None:
            if self._channel.is_up and not self._is_paused:
                self._channel.say_goodbye()
                self._flush()
            self._close_transport(self._transport)
        if not self.finished.done():
            self.finished.set_result(end)
        self._owner.ended(self, end)

    def round_trip_us(self) -> int | None:
        """The smallest recent round trip by the kernel's measure, in microseconds."""
        sock = None if self._transport is None else self._transport.get_extra_info("socket")
        if sock is None or self._end is not None:
            return None
        info = cast("socket.socket", sock).getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 152)
        return int.from_bytes(info[148:152], "little") if len(info) >= 152 else None

    # -- called by asyncio ---------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin the handshake, and its time limit."""
        self._transport = cast("asyncio.Transport", transport)
        # If the kernel does not take all bytes, asyncio pauses us at once. So later frames wait in
        # the outbox, not in asyncio's buffer.
        self._transport.set_write_buffer_limits(high=0)
        timed_out = CloseReason("the TLS handshake timed out", RefusalKind.HANDSHAKE_TIMEOUT)
        self._set_timer(HANDSHAKE_TIMEOUT_S, timed_out)
        if self.is_dialled:
            self._channel.start()
            self._flush()

    def get_buffer(self, sizehint: int) -> memoryview:
        """Where the next bytes go."""
        del sizehint  # one TLS record at most; the rest waits in the kernel
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        """Take `nbytes` from the buffer."""
        if self._end is not None or self._is_dismissed:
            return
        try:
            self._receive(self._buffer[:nbytes])
        except TlsError as fault:
            self._flush()
            self.close(CloseReason(fault.text, fault.kind))
        except WrongNameError as error:
            self.close(CloseReason(f"certificate: {error}", RefusalKind.WRONG_NAME))
        except ProtocolError as error:
            self.close(CloseReason(f"protocol: {error.what}", RefusalKind.PROTOCOL))
        except TlsClosedError:
            self.close(self._end_of_stream("closed by the peer"))

    def eof_received(self) -> bool:
        """The peer has closed its side, so the connection ends."""
        self.close(self._end_of_stream("closed by the peer"))
        return False

    def connection_lost(self, error: Exception | None) -> None:
        """Reset, timeout, or closed by us."""
        self.close(self._end_of_stream(_reason(error)))

    def pause_writing(self) -> None:
        """The kernel's buffer is full."""
        self._is_paused = True

    def resume_writing(self) -> None:
        """The kernel has room: send all that has waited, in one write."""
        self._is_paused = False
        waiting = self._outbox.take()
        if waiting and self._end is None:
            self.frames_out += len(waiting)
            self._write(b"".join(waiting))

    # -- inside --------------------------------------------------------------------------------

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
        self._set_timer(HELLO_TIMEOUT_S, CloseReason("no HELLO came", RefusalKind.PROTOCOL))
        self._owner.authenticated(self, name)

    def _limit_frame(self) -> None:
        """A frame must be complete in time, even if its bytes come slowly."""
        if not self._splitter.pending:
            self._set_timer(0, CloseReason(""))
        elif self._timer is None:
            self._set_timer(
                FRAME_TIMEOUT_S, CloseReason("a frame was not finished", RefusalKind.PROTOCOL)
            )

    def _set_timer(self, delay_s: float, end: CloseReason) -> None:
        """Replace the time limit of this connection; 0 removes it."""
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
        """A peer that leaves during the handshake is refused, unless it has sent nothing."""
        if self.peer is None and self._channel.has_heard and not self.is_dialled:
            return CloseReason(why, RefusalKind.GAVE_UP)
        return CloseReason(why)

    @staticmethod
    def _close_transport(transport: asyncio.Transport) -> None:
        """Close without waiting for a peer that does not read."""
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
            return "connection reset by the peer"
        case OSError():
            return (error.strerror or str(error)).lower()
        case _:
            return str(error)
