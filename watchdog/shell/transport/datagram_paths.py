"""Per-peer UDP state: address, incarnation, session keys and counters.

A peer's datagrams are accepted from the time its process sends HELLO over TLS until a newer process
of that peer does so, or until the process announces its exit. They are accepted even without a TCP
connection, so a stalled or broken connection does not interrupt lease renewal.
"""

from collections.abc import Callable
from typing import Final, TypedDict

from watchdog.core.messages import GONE_NO, Message, Release
from watchdog.plan.model import MemberPlan, Plan
from watchdog.shell.transport.listener import canonical
from watchdog.shell.transport.packet_loss import PacketLoss
from watchdog.shell.transport.secret import Secret
from watchdog.timing.instant import MS
from watchdog.timing.intervals import Timing
from watchdog.wire.session import DatagramSession
from watchdog.wire.transports import TWO_WAYS, Transport, TransportChoice, TransportSelector

_BY_TCP: Final = TransportChoice(udp=False, tcp=True)


class PathStats(TypedDict):
    """UDP statistics of one peer, for `status`."""

    udp: bool | None
    """Whether our datagrams are acknowledged; None if none were sent recently."""
    is_blocked: bool
    """Datagrams are being sent continuously, but none has been acknowledged for a long time."""
    last_round: str | None
    """The transport over which the last BEACON or GRANT arrived: udp or tcp."""
    received: int
    sent: int
    copies: int
    loss_in_percent: int | None
    """Loss rate of datagrams from the peer; None without recent traffic."""
    loss_out_percent: int | None
    """Loss rate of datagrams to the peer; None without recent traffic."""


class DatagramPath:
    """The UDP state for one peer: its endpoint, session keys, transport choice and loss rate."""

    def __init__(self, member: MemberPlan, timing: Timing, sent: int = 0) -> None:
        self.name = member.name
        self.endpoint = (canonical(member.address), member.port)
        self.inc: bytes | None = None
        self.heard_ns: int | None = None
        """When the last message from the peer arrived, from any of its incarnations."""
        self.session: DatagramSession | None = None
        """The session that encrypts outgoing datagrams."""
        self.sessions: dict[bytes, DatagramSession] = {}
        """The sessions that decrypt incoming datagrams, by tag; one per accepted authkey."""
        self.selector = TransportSelector(timing.reach_ns, sent)
        self.losses = PacketLoss(timing.rtt_max_ns, timing.reach_ns)
        self._timing = timing
        self._received = 0
        self._copies = 0

    def begin(self, inc: bytes) -> None:
        self._received += self.selector.received
        self._copies += self.selector.copies
        self.inc = inc
        self.selector = TransportSelector(self._timing.reach_ns, self.selector.sent)
        self.losses = PacketLoss(self._timing.rtt_max_ns, self._timing.reach_ns)

    def choose(self, message: Message, now_ns: int) -> TransportChoice:
        """Return whether to send `message` over UDP, TCP or both."""
        return _BY_TCP if self.session is None else self.selector.choose(message, now_ns)

    def stats(self, now_ns: int) -> PathStats:
        selector = self.selector
        return PathStats(
            udp=selector.is_answered(now_ns),
            is_blocked=selector.is_blocked(now_ns),
            last_round=selector.last_round and selector.last_round.value,
            received=self._received + selector.received,
            sent=selector.sent,
            copies=self._copies + selector.copies,
            loss_in_percent=self.losses.inbound_percent(now_ns),
            loss_out_percent=self.losses.outbound_percent(now_ns),
        )


class DatagramPaths:
    """The UDP state for all peers. `inc` is the incarnation of this node process."""

    def __init__(self, plan: Plan, authkey: Secret, inc: bytes, now_ns: Callable[[], int]) -> None:
        self._cluster_id = plan.node.cluster_id
        self._authkeys: tuple[Secret, ...] = (authkey,)
        self._inc = inc
        self._now_ns = now_ns
        self._timing = plan.timing
        self._paths = {peer.name: DatagramPath(peer, self._timing) for peer in plan.node.peers}
        self._sent_to_former = 0
        """Highest number sent to a removed peer. If re-added, its nonces must not repeat."""
        self._tags: dict[bytes, DatagramPath] = {}
        self.addresses = frozenset(path.endpoint[0] for path in self._paths.values())

    def __contains__(self, peer: str) -> bool:
        return peer in self._paths

    def add(self, peer: MemberPlan) -> None:
        path = self._paths[peer.name] = DatagramPath(peer, self._timing, self._sent_to_former)
        self.addresses |= {path.endpoint[0]}

    def remove(self, peer: str) -> None:
        """Stop accepting a former member's datagrams.

        Its address stays in `addresses`, so that datagrams still in flight are not logged.
        """
        path = self._paths.pop(peer)
        self._sent_to_former = max(self._sent_to_former, path.selector.sent)
        self._forget(path)

    def to(self, peer: str) -> DatagramPath:
        return self._paths[peer]

    def by_tag(self, tag: bytes) -> DatagramPath | None:
        return self._tags.get(tag)

    def start_session(self, peer: str, inc: bytes) -> None:
        """Start a session with incarnation `inc`, which has sent HELLO over TLS. Idempotent."""
        path = self._paths[peer]
        if path.inc == inc:
            return
        path.begin(inc)
        self._derive(path, inc)

    def rekey(self, authkeys: tuple[Secret, ...]) -> None:
        """Encrypt with the first key and accept all. Numbering continues, so no nonce repeats."""
        self._authkeys = authkeys
        for path in self._paths.values():
            if path.session is not None and path.inc is not None:
                self._derive(path, path.inc)

    def ended(self, peer: str, inc: bytes) -> None:
        """Stop accepting datagrams from the peer's incarnation `inc`, which has exited."""
        path = self._paths[peer]
        if path.inc == inc:
            self._forget(path)

    def heard(self, path: DatagramPath, seq: int, message: Message, transport: Transport) -> bool:
        """Record a message from the peer's current process. Return False if it is a duplicate."""
        path.heard_ns = self._now_ns()
        if not path.selector.heard(message, seq, transport):
            return False
        if transport is Transport.TCP and type(message) in TWO_WAYS:
            path.losses.received_by_tcp(self._now_ns())
        if isinstance(message, Release) and message.tenure.no == GONE_NO:
            self.ended(path.name, message.tenure.inc)
        return True

    def silent_ms(self, peer: str) -> int | None:
        """Return the time since the last message from `peer`, or None if none has arrived."""
        path = self._paths.get(peer)
        return (
            None
            if path is None or path.heard_ns is None
            else (self._now_ns() - path.heard_ns) // MS
        )

    def stats(self) -> dict[str, PathStats]:
        now_ns = self._now_ns()
        return {name: path.stats(now_ns) for name, path in self._paths.items()}

    def _derive(self, path: DatagramPath, inc: bytes) -> None:
        self._forget(path)
        sessions = [
            DatagramSession(key.reveal(), self._cluster_id, self._inc, inc)
            for key in self._authkeys
        ]
        path.session, path.sessions = sessions[0], {session.tag: session for session in sessions}
        self._tags.update(dict.fromkeys(path.sessions, path))

    def _forget(self, path: DatagramPath) -> None:
        for tag in path.sessions:
            self._tags.pop(tag, None)
        path.session, path.sessions = None, {}
