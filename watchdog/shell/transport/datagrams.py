"""The node's UDP port, for rounds of the peers and the wills of dead nodes.

A round counts if it is sealed by the process that has sent the last HELLO over TLS, and is neither
a replay nor a second copy. A will counts if its seal is right. Everything else is counted and never
answered. The cheap checks come first (size, version, session, number), the seal last. After too
much garbage the port is not read for a moment.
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

PORTION: Final = 16
"""Datagrams that are read before the event loop continues."""
GARBAGE_MAX: Final = 256
"""After so much garbage within GARBAGE_NS, the port is not read for REST_S. A seal counts more."""
GARBAGE_NS: Final = 10 * MS
REST_S: Final = 0.01
CHEAP: Final = 1
SEALED: Final = 2
SEALED_WILL: Final = 8
"""More, because a key is derived for each will."""


class Datagrams:
    """Receives at our address, and sends from there. Call `open`, then `run`."""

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
        """Datagrams that the kernel has refused."""

    def open(self) -> None:
        """Open the port now, so that a start that cannot work fails. Raises ListenError."""
        self._socket = bound_socket(self._plan.node.listen, self._plan.node.port, socket.SOCK_DGRAM)

    async def run(self) -> None:
        """Receive until cancelled."""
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
        """Seal with the first key from now on, and accept all of them."""
        self._authkeys = authkeys
        self._paths.rekey(authkeys)

    def stats(self) -> dict[str, int]:
        """Counters, for `status`."""
        return {"wills": self.wills, "unsent": self.unsent}

    # --- sending

    def send(self, path: DatagramPath, payload: bytes, now_ns: int) -> bool:
        """Seal and send one message. False if it cannot be sent by UDP."""
        if self._socket is None or path.session is None:
            return False
        if len(payload) > session.PAYLOAD_SIZE_MAX:
            return False
        number, acknowledged = path.ways.next_datagram(now_ns)
        path.losses.sent(number, now_ns)
        datagram = path.session.seal(number, acknowledged, payload)
        # This peer answers, so its hardware address is right. MSG_CONFIRM tells the kernel. Else it
        # would ask for the address again, and drop datagrams if those questions are lost.
        flags = socket.MSG_CONFIRM if path.ways.is_answered(now_ns) else 0
        try:
            self._socket.sendto(datagram, flags, path.place)
        except OSError:  # no room, no route, address missing at present, or refused by a firewall
            self.unsent += 1
            return False
        return True

    # --- receiving

    def _read(self) -> None:
        assert self._socket is not None
        for _ in range(PORTION):
            try:
                data, sender = self._socket.recvfrom(session.SIZE_MAX + 1)
            except OSError:
                break
            self.receive(data, sender[0])
        if self._garbage > GARBAGE_MAX:
            self._rest(self._socket)

    def _rest(self, sock: socket.socket) -> None:
        """Let the kernel drop the rest: rounds also come by TCP."""
        self._garbage = 0
        loop = asyncio.get_running_loop()
        loop.remove_reader(sock)
        loop.call_later(REST_S, self._resume, sock)

    def _resume(self, sock: socket.socket) -> None:
        if self._socket is sock:
            asyncio.get_running_loop().add_reader(sock, self._read)

    def receive(self, datagram: bytes, address: str) -> None:
        """Process one datagram from `address`."""
        if session.is_round(datagram):
            self._take_round(datagram, address)
        else:
            self._take_will(datagram, address)

    def _take_round(self, datagram: bytes, address: str) -> None:
        try:
            tag, number = session.read_head(datagram)
        except ProtocolError as error:
            self._refuse(RefusalKind.BAD_ROUND, address, error.what, CHEAP)
            return
        path = self._paths.tagged(tag)
        if path is None or path.session is None or path.inc is None:
            self._refuse(RefusalKind.UNKNOWN_ROUND, address, "of or for another process", CHEAP)
            return
        if not path.ways.is_new(number):
            self._refuse(RefusalKind.REPLAYED_ROUND, address, f"number {number} again", CHEAP)
            return
        try:
            opened = path.sessions[tag].open(datagram, number)
        except ProtocolError as error:
            self._refuse(RefusalKind.BAD_ROUND, address, error.what, SEALED)
            return
        now_ns = self._now_ns()
        path.ways.arrived(number, opened.acknowledged, now_ns)
        path.losses.came(number, opened.acknowledged, now_ns)
        self._pass_on(path, path.inc, opened.payload, address)

    def _pass_on(self, path: DatagramPath, inc: bytes, payload: bytes, address: str) -> None:
        """The seal is right: decode the message and put it into the inbox."""
        try:
            seq, message = codec.decode_numbered(payload, path.name)
            _check_kind(path.name, message)
        except ProtocolError as error:
            self._refuse(RefusalKind.PROTOCOL, address, error.what, SEALED)
            return
        if self._paths.heard(path, seq, message, Transport.UDP):
            self._inbox.put_peer(MessageReceived(path.name, inc, message))

    def _take_will(self, datagram: bytes, address: str) -> None:
        try:
            node, inc = self._open_will(datagram)
        except ProtocolError as error:
            cost = SEALED_WILL if datagram[:1] == bytes([seal.WILL_VERSION]) else CHEAP
            self._refuse(RefusalKind.BAD_WILL, address, error.what, cost * len(self._authkeys))
            return
        if node not in self._paths:
            what = f"will of {node}, which is no peer"
            self._refuse(RefusalKind.BAD_WILL, address, what, SEALED_WILL)
            return
        self.wills += 1
        self._paths.ended(node, inc)
        self._inbox.put_peer(MessageReceived(node, inc, seal.will(node, inc)))

    def _open_will(self, datagram: bytes) -> tuple[str, bytes]:
        used, *others = self._authkeys
        for key in others:
            with contextlib.suppress(ProtocolError):
                return seal.open_will(key.reveal(), self._plan.node.cluster_id, datagram)
        return seal.open_will(used.reveal(), self._plan.node.cluster_id, datagram)

    def _refuse(self, kind: RefusalKind, address: str, detail: str, cost: int) -> None:
        now_ns = self._now_ns()
        if now_ns - self._garbage_ns > GARBAGE_NS:
            self._garbage_ns, self._garbage = now_ns, 0
        self._garbage += cost
        # At every restart, peers still send to the old process, or before its HELLO.
        is_usual = kind is RefusalKind.UNKNOWN_ROUND and address in self._paths.addresses
        self._refusals.note(kind, address, detail, is_usual=is_usual)


def _check_kind(peer: str, message: Message) -> None:
    if type(message) not in TWO_WAYS:
        what = f"{type(message).__name__} by datagram: it travels by TCP alone"
        raise ProtocolError(peer, what)
