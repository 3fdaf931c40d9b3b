"""What is needed to exchange datagrams with each peer: address, process, keys, counters.

Datagrams of a peer count from the HELLO of its process over TLS until another process of it sends
HELLO, or this one its farewell. They also count without a connection, so a TCP connection that
stalls or breaks stops no round.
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
    """One peer for `status`."""

    udp: bool | None
    """Whether our datagrams are answered; None if none were sent lately."""
    is_blocked: bool
    """They are sent all the time, and none was answered for long."""
    last_round: str | None
    """How the last BEACON or GRANT has come: udp or tcp."""
    received: int
    sent: int
    copies: int
    loss_in_percent: int | None
    """Loss of its datagrams to this node; None if there were none lately."""
    loss_out_percent: int | None
    """Loss of our datagrams to it."""


class DatagramPath:
    """The way to one peer."""

    def __init__(self, member: MemberPlan, timing: Timing, sent: int = 0) -> None:
        self.name = member.name
        self.place = (canonical(member.address), member.port)
        self.inc: bytes | None = None
        self.heard_ns: int | None = None
        """When the last message of the peer came, of whichever process."""
        self.session: DatagramSession | None = None
        """Seals our datagrams."""
        self.sessions: dict[bytes, DatagramSession] = {}
        """Open the peer's datagrams, by tag: one for each accepted key."""
        self.ways = TransportSelector(timing.reach_ns, sent)
        self.losses = PacketLoss(timing.rtt_max_ns, timing.reach_ns)
        self._timing = timing
        self._received = 0
        self._copies = 0

    def begin(self, inc: bytes) -> None:
        """A new process of the peer: its datagrams are counted from the start."""
        self._received += self.ways.received
        self._copies += self.ways.copies
        self.inc = inc
        self.ways = TransportSelector(self._timing.reach_ns, self.ways.sent)
        self.losses = PacketLoss(self._timing.rtt_max_ns, self._timing.reach_ns)

    def choose(self, message: Message, now_ns: int) -> TransportChoice:
        """Whether `message` goes by UDP, by TCP or both."""
        return _BY_TCP if self.session is None else self.ways.choose(message, now_ns)

    def stats(self, now_ns: int) -> PathStats:
        """For `status`."""
        ways = self.ways
        return PathStats(
            udp=ways.is_answered(now_ns),
            is_blocked=ways.is_blocked(now_ns),
            last_round=ways.last_round and ways.last_round.value,
            received=self._received + ways.received,
            sent=ways.sent,
            copies=self._copies + ways.copies,
            loss_in_percent=self.losses.into_percent(now_ns),
            loss_out_percent=self.losses.out_percent(now_ns),
        )


class DatagramPaths:
    """The paths to all peers. `inc` is the incarnation of this process."""

    def __init__(self, plan: Plan, authkey: Secret, inc: bytes, now_ns: Callable[[], int]) -> None:
        self._cluster_id = plan.node.cluster_id
        self._authkeys: tuple[Secret, ...] = (authkey,)
        self._inc = inc
        self._now_ns = now_ns
        self._timing = plan.timing
        self._paths = {peer.name: DatagramPath(peer, self._timing) for peer in plan.node.peers}
        self._sent_to_former = 0
        """A process that is removed and added again has the same keys: no number may repeat."""
        self._tags: dict[bytes, DatagramPath] = {}
        self.addresses = frozenset(path.place[0] for path in self._paths.values())

    def __contains__(self, peer: str) -> bool:
        return peer in self._paths

    def add(self, peer: MemberPlan) -> None:
        """A machine has become a peer."""
        path = self._paths[peer.name] = DatagramPath(peer, self._timing, self._sent_to_former)
        self.addresses |= {path.place[0]}

    def remove(self, peer: str) -> None:
        """Its datagrams count no more. The last ones are expected, so `addresses` keeps it."""
        path = self._paths.pop(peer)
        self._sent_to_former = max(self._sent_to_former, path.ways.sent)
        self._forget(path)

    def to(self, peer: str) -> DatagramPath:
        """The path to a peer."""
        return self._paths[peer]

    def tagged(self, tag: bytes) -> DatagramPath | None:
        """The path whose datagrams have this tag; None if there is none."""
        return self._tags.get(tag)

    def introduced(self, peer: str, inc: bytes) -> None:
        """A process of the peer has sent HELLO over TLS, maybe on a second connection."""
        path = self._paths[peer]
        if path.inc == inc:
            return
        path.begin(inc)
        self._derive(path, inc)

    def rekey(self, authkeys: tuple[Secret, ...]) -> None:
        """Seal with the first key, and accept all. The numbers go on, so no nonce is repeated."""
        self._authkeys = authkeys
        for path in self._paths.values():
            if path.session is not None and path.inc is not None:
                self._derive(path, path.inc)

    def ended(self, peer: str, inc: bytes) -> None:
        """This process of the peer has ended: its datagrams do not count any more."""
        path = self._paths[peer]
        if path.inc == inc:
            self._forget(path)

    def heard(self, path: DatagramPath, seq: int, message: Message, way: Transport) -> bool:
        """Count a message of the present process. False if it is the second copy of one."""
        path.heard_ns = self._now_ns()
        if not path.ways.heard(message, seq, way):
            return False
        if way is Transport.TCP and type(message) in TWO_WAYS:
            path.losses.came_by_tcp(self._now_ns())
        if isinstance(message, Release) and message.tenure.no == GONE_NO:
            self.ended(path.name, message.tenure.inc)
        return True

    def silent_ms(self, peer: str) -> int | None:
        """How long ago the last message of a peer came; None if none came."""
        path = self._paths.get(peer)
        return (
            None
            if path is None or path.heard_ns is None
            else (self._now_ns() - path.heard_ns) // MS
        )

    def stats(self) -> dict[str, PathStats]:
        """The paths by peer, for `status`."""
        now_ns = self._now_ns()
        return {name: path.stats(now_ns) for name, path in self._paths.items()}

    def _derive(self, path: DatagramPath, inc: bytes) -> None:
        self._forget(path)
        made = [
            DatagramSession(key.reveal(), self._cluster_id, self._inc, inc)
            for key in self._authkeys
        ]
        path.session, path.sessions = made[0], {session.tag: session for session in made}
        self._tags.update(dict.fromkeys(path.sessions, path))

    def _forget(self, path: DatagramPath) -> None:
        for tag in path.sessions:
            self._tags.pop(tag, None)
        path.session, path.sessions = None, {}
