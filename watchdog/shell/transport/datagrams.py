"""The node's UDP port, which carries election messages and lease releases.

An election datagram must be encrypted by the peer process that last identified itself over TLS, and
must be neither a replay nor a duplicate. A lease release is sent by a peer's privileged process
after its node process has died, and only needs to be authentic. Other datagrams are counted and
never answered. The cheap checks (size, version, session, number) precede decryption. After too many
invalid datagrams, reading pauses briefly.
"""

import asyncio
import contextlib
import socket
from collections.abc import Callable
from typing import Final

from watchdog.core.events import MessageReceived
from watchdog.core.messages import Message
from watchdog.plan.model import Plan
from watchdog.shell.inbox import Inbox
from watchdog.shell.transport.datagram_paths import DatagramPath, DatagramPaths
from watchdog.shell.transport.listener import bound_socket
from watchdog.shell.transport.refusals import RefusalCounter, RefusalKind
from watchdog.shell.transport.secret import Secret
from watchdog.timing.instant import MS
from watchdog.wire import codec, seal, session
from watchdog.wire.errors import ProtocolError
from watchdog.wire.transports import TWO_WAYS, Transport

READ_BATCH: Final = 16
"""Maximum number of datagrams read before yielding to the event loop."""
GARBAGE_MAX: Final = 256
"""Budget for the CPU cost of invalid datagrams per 10 ms. Reading pauses when it is exceeded."""
GARBAGE_NS: Final = 10 * MS
PAUSE_S: Final = 0.01
CHEAP: Final = 1
SEALED: Final = 2
SEALED_WILL: Final = 8
"""Relative CPU cost of rejecting a forged lease release; the highest, as a key is derived."""


class Datagrams:
    """The UDP socket on which this node exchanges datagrams with peers. Call `open`, then `run`."""

    def __init__(
        self,
        plan: Plan,
        authkey: Secret,
        inbox: Inbox,
        refusals: RefusalCounter,
        paths: DatagramPaths,
        now_ns: Callable[[], int],
    ) -> None:
        self._plan = plan
        self._authkeys: tuple[Secret, ...] = (authkey,)
        self._inbox = inbox
        self._refusals = refusals
        self._paths = paths
        self._now_ns = now_ns
        self._socket: socket.socket | None = None
        self._garbage = 0
        self._garbage_ns = 0
        self.wills = 0
        self.unsent = 0
        """Number of datagrams that the kernel refused to send."""

    def open(self) -> None:
        """Bind the port early, so that start-up fails if it is unavailable. Raises ListenError."""
        self._socket = bound_socket(self._plan.node.listen, self._plan.node.port, socket.SOCK_DGRAM)

    async def run(self) -> None:
        if self._socket is None:
            self.open()
        assert self._socket is not None
        loop = asyncio.get_running_loop()
        loop.add_reader(self._socket, self._read)
        try:
            await loop.create_future()  # everything happens in `_read`
        finally:
            loop.remove_reader(self._socket)
            self._socket.close()
            self._socket = None

    def rekey(self, authkeys: tuple[Secret, ...]) -> None:
        self._authkeys = authkeys
        self._paths.rekey(authkeys)

    def stats(self) -> dict[str, int]:
        return {"wills": self.wills, "unsent": self.unsent}

    # --- sending

    def send(self, path: DatagramPath, payload: bytes, now_ns: int) -> bool:
        """Encrypt and send one message. Return False if it cannot be sent over UDP."""
        if self._socket is None or path.session is None:
            return False
        if len(payload) > session.PAYLOAD_SIZE_MAX:
            return False
        number, acknowledged = path.selector.next_datagram(now_ns)
        path.losses.sent(number, now_ns)
        datagram = path.session.seal(number, acknowledged, payload)
        # The peer is answering, so its MAC address is valid. Without MSG_CONFIRM the kernel would
        # probe the address again, and drop datagrams if those probes are lost.
        flags = socket.MSG_CONFIRM if path.selector.is_answered(now_ns) else 0
        try:
            self._socket.sendto(datagram, flags, path.endpoint)
        except OSError:  # buffer full, no route, address missing, or blocked by a firewall
            self.unsent += 1
            return False
        return True

    # --- receiving

    def _read(self) -> None:
        assert self._socket is not None
        for _ in range(READ_BATCH):
            try:
                data, sender = self._socket.recvfrom(session.SIZE_MAX + 1)
            except OSError:
                break
            self.receive(data, sender[0])
        if self._garbage > GARBAGE_MAX:
            self._pause_reading(self._socket)

    def _pause_reading(self, sock: socket.socket) -> None:
        """Pause reading and let the kernel drop the flood; TCP carries the messages meanwhile."""
        self._garbage = 0
        loop = asyncio.get_running_loop()
        loop.remove_reader(sock)
        loop.call_later(PAUSE_S, self._resume, sock)

    def _resume(self, sock: socket.socket) -> None:
        if self._socket is sock:
            asyncio.get_running_loop().add_reader(sock, self._read)

    def receive(self, datagram: bytes, address: str) -> None:
        if session.is_round(datagram):
            self._receive_round(datagram, address)
        else:
            self._receive_exit_release(datagram, address)

    def _receive_round(self, datagram: bytes, address: str) -> None:
        try:
            tag, number = session.read_head(datagram)
        except ProtocolError as error:
            self._refuse(RefusalKind.BAD_ROUND, address, error.what, CHEAP)
            return
        path = self._paths.by_tag(tag)
        if path is None or path.session is None or path.inc is None:
            self._refuse(RefusalKind.UNKNOWN_ROUND, address, "from or to an unknown process", CHEAP)
            return
        if not path.selector.is_new(number):
            self._refuse(RefusalKind.REPLAYED_ROUND, address, f"number {number} again", CHEAP)
            return
        try:
            opened = path.sessions[tag].open(datagram, number)
        except ProtocolError as error:
            self._refuse(RefusalKind.BAD_ROUND, address, error.what, SEALED)
            return
        now_ns = self._now_ns()
        path.selector.arrived(number, opened.acknowledged, now_ns)
        path.losses.received(number, opened.acknowledged, now_ns)
        self._deliver(path, path.inc, opened.payload, address)

    def _deliver(self, path: DatagramPath, inc: bytes, payload: bytes, address: str) -> None:
        try:
            seq, message = codec.decode_numbered(payload, path.name)
            _check_kind(path.name, message)
        except ProtocolError as error:
            self._refuse(RefusalKind.PROTOCOL, address, error.what, SEALED)
            return
        if self._paths.heard(path, seq, message, Transport.UDP):
            self._inbox.put_peer(MessageReceived(path.name, inc, message))

    def _receive_exit_release(self, datagram: bytes, address: str) -> None:
        try:
            node, inc = self._open_exit_release(datagram)
        except ProtocolError as error:
            cost = SEALED_WILL if datagram[:1] == bytes([seal.WILL_VERSION]) else CHEAP
            self._refuse(RefusalKind.BAD_WILL, address, error.what, cost * len(self._authkeys))
            return
        if node not in self._paths:
            what = f"exit release of {node}, which is not a peer"
            self._refuse(RefusalKind.BAD_WILL, address, what, SEALED_WILL)
            return
        self.wills += 1
        self._paths.ended(node, inc)
        self._inbox.put_peer(MessageReceived(node, inc, seal.will(node, inc)))

    def _open_exit_release(self, datagram: bytes) -> tuple[str, bytes]:
        used, *others = self._authkeys
        for key in others:
            with contextlib.suppress(ProtocolError):
                return seal.open_exit_release(key.reveal(), self._plan.node.cluster_id, datagram)
        return seal.open_exit_release(used.reveal(), self._plan.node.cluster_id, datagram)

    def _refuse(self, kind: RefusalKind, address: str, detail: str, cost: int) -> None:
        now_ns = self._now_ns()
        if now_ns - self._garbage_ns > GARBAGE_NS:
            self._garbage_ns, self._garbage = now_ns, 0
        self._garbage += cost
        # After a restart it is normal to get datagrams for the old process, or before the peer's
        # first status message.
        is_expected = kind is RefusalKind.UNKNOWN_ROUND and address in self._paths.addresses
        self._refusals.record(kind, address, detail, is_expected=is_expected)


def _check_kind(peer: str, message: Message) -> None:
    if type(message) not in TWO_WAYS:
        what = f"{type(message).__name__} by datagram: it travels by TCP alone"
        raise ProtocolError(peer, what)
