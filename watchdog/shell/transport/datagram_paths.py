"""Per-peer UDP state: address, process incarnation ID, session keys and counters.

A peer's datagrams are accepted from the time its process identifies itself over TLS until a newer
process of that peer does so, or until the process announces its exit. They are accepted even
without a TCP connection, so a stalled or broken connection does not interrupt lease renewal.

`LinkHealth` decides from probes which of the two links to a peer process work. No I/O. Each node
sends one probe over each link per heartbeat interval. A probe has the number of its round, and
acknowledges the newest round received on either link. A link is faulty if it lags behind the other
one, in the rounds that arrive or in those that are acknowledged. Rounds are counted rather than
time, so a stalled process does not make a link look faulty.
"""

from collections import deque
from collections.abc import Callable, Mapping
from typing import Final, TypedDict

from watchdog.conditions.text import Text
from watchdog.core.messages import GONE_NO, Beacon, Message, Release
from watchdog.plan.model import MemberPlan, Plan
from watchdog.shell.transport.identity import Secret
from watchdog.shell.transport.sockets import canonical
from watchdog.timing.instant import MS, SECOND
from watchdog.timing.intervals import Timing
from watchdog.wire.seal import DatagramSession, LinkProbe
from watchdog.wire.transports import TWO_WAYS, Transport, TransportChoice, TransportSelector

FIRST_LINK: Final = 0
SECOND_LINK: Final = 1
LAG_MAX: Final = 1
"""How many probes a link may be behind the other link and still count as working.

The probes are sent over both links at the same time, but do not arrive at the same time.
"""
NOTHING_ARRIVES: Final = "nothing arrives from it"
NOT_RECEIVED: Final = Text("it receives nothing from {this_node}", {})


class LinkHealth:
    """The probes received from one peer process. Times are BOOTTIME in ns."""

    __slots__ = ("_acknowledged", "_answered_ns", "_reach_ns", "received")

    def __init__(self, reach_ns: int) -> None:
        self._reach_ns = reach_ns
        self.received = [0, 0]
        """The highest probe number that has arrived from the peer on each of the two links."""
        self._acknowledged = [0, 0]
        self._answered_ns: int | None = None

    @property
    def is_supported(self) -> bool:
        """Whether the peer has sent a link probe, which shows that its version supports them."""
        return any(self.received)

    def arrived(self, probe: LinkProbe, now_ns: int) -> None:
        """Record an authenticated probe. A replayed one changes nothing."""
        if not self.is_supported:
            # The peer probes the first link only after it has received a probe from this node.
            self.received[1 - probe.link] = probe.round + 1
        self.received[probe.link] = max(self.received[probe.link], probe.round)
        if max(probe.received) > max(self._acknowledged):
            self._answered_ns = now_ns
        self._acknowledged = list(map(max, self._acknowledged, probe.received))

    def is_answered(self, now_ns: int) -> bool:
        """Return whether probes are being acknowledged. Otherwise `problem` is outdated."""
        return self._answered_ns is not None and now_ns - self._answered_ns < self._reach_ns

    def problem(self, link: int) -> Text | str:
        """Return why `link` counts as faulty compared with the other link, or ""."""
        if max(self.received) - self.received[link] > LAG_MAX:
            return NOTHING_ARRIVES
        if max(self._acknowledged) - self._acknowledged[link] > LAG_MAX:
            return NOT_RECEIVED
        return ""

    @property
    def has_problem(self) -> bool:
        return bool(self.problem(FIRST_LINK) or self.problem(SECOND_LINK))

    def works(self, link: int, now_ns: int) -> bool:
        return self.is_answered(now_ns) and not self.problem(link)


WINDOW: Final = 64
"""Number of most recent datagrams over which the loss rate is computed."""
RECENT_NS: Final = 5 * SECOND
"""No loss rate is reported after this long without a message; standbys rarely send datagrams."""
_ALL: Final = (1 << WINDOW) - 1
_BY_TCP: Final = TransportChoice(udp=False, tcp=True)


class PacketLoss:
    """Measures datagram loss to and from one peer process. Times are BOOTTIME in ns.

    No extra packets are needed: datagrams are numbered, and each acknowledges the highest number
    that its sender has received. A gap in the peer's numbers is an incoming loss. An outgoing
    datagram counts as lost if the peer's acknowledgements skip it. The exception is a datagram sent
    within one round trip of the acknowledged one, because one reply may cover both.
    """

    __slots__ = (
        "_arrived",
        "_bits",
        "_heard_ns",
        "_newest",
        "_overdue",
        "_reach_ns",
        "_round_trip_ns",
        "_sent",
        "_tracked",
    )

    def __init__(self, round_trip_ns: int, reach_ns: int) -> None:
        """Start without any measurements.

        `round_trip_ns` is the longest expected round-trip time. A datagram counts as lost if it is
        not acknowledged within `reach_ns`.
        """
        self._round_trip_ns = round_trip_ns
        self._reach_ns = reach_ns
        self._newest = 0
        self._bits = 0
        """One bit for each of the peer's last `_tracked` datagram numbers, set if it arrived."""
        self._tracked = 0
        self._overdue = 0
        """Number of messages since the last datagram that arrived only over TCP."""
        self._heard_ns = -RECENT_NS
        self._sent: deque[tuple[int, int]] = deque(maxlen=WINDOW)
        """(number, send time) of each outgoing datagram that has not been acknowledged."""
        self._arrived: deque[bool] = deque(maxlen=WINDOW)

    def sent(self, number: int, now_ns: int) -> None:
        self._sent.append((number, now_ns))

    def received(self, number: int, acknowledged: int, now_ns: int) -> None:
        self._heard_ns, self._overdue = now_ns, 0
        gap = number - self._newest if self._tracked else 1
        if gap <= 0:  # reordered: a later datagram arrived first
            self._bits |= 1 << -gap if -gap < self._tracked else 0
            return
        self._newest = number
        self._bits = (self._bits << min(gap, WINDOW) | 1) & _ALL
        self._tracked = min(self._tracked + gap, WINDOW)
        self._settle(acknowledged, gap - 1, now_ns)

    def received_by_tcp(self, now_ns: int) -> None:
        """Record that a message arrived over TCP first, so its datagram is late or lost."""
        self._heard_ns = now_ns
        self._overdue = min(self._overdue + 1, WINDOW + 1)

    def _settle(self, acknowledged: int, missed: int, now_ns: int) -> None:
        """Classify outgoing datagrams as delivered or lost, given a new acknowledgement.

        `missed` counts lost incoming datagrams, each of which may have acknowledged one of ours.
        """
        waiting = self._sent
        while waiting and waiting[0][0] <= acknowledged:
            number, sent_ns = waiting.popleft()
            if number == acknowledged:
                self._arrived.append(True)
            elif missed:
                missed -= 1
            elif waiting and waiting[0][1] - sent_ns > self._round_trip_ns:
                self._arrived.append(False)
        while waiting and now_ns - waiting[0][1] > self._reach_ns:
            waiting.popleft()
            self._arrived.append(False)

    def inbound_percent(self, now_ns: int) -> int | None:
        """Return the loss rate of datagrams from the peer, or None without recent traffic."""
        late = max(0, self._overdue - 1)  # the newest may still arrive
        total = min(self._tracked + late, WINDOW)
        return self._percent((self._bits << late & _ALL).bit_count(), total, now_ns)

    def outbound_percent(self, now_ns: int) -> int | None:
        """Return the loss rate of datagrams to the peer, or None without recent replies."""
        return self._percent(sum(self._arrived), len(self._arrived), now_ns)

    def _percent(self, arrived: int, total: int, now_ns: int) -> int | None:
        if not total or now_ns - self._heard_ns > RECENT_NS:
            return None
        return round(100 * (total - arrived) / total)


class PathStats(TypedDict):
    udp: bool | None
    """Whether our datagrams are acknowledged; None if none were sent recently."""
    is_blocked: bool
    """Whether datagrams are sent continuously but none has been acknowledged for a long time."""
    last_round: str | None
    """The transport, udp or tcp, that delivered the last heartbeat, acknowledgement or vote."""
    received: int
    sent: int
    copies: int
    loss_in_percent: int | None
    """Loss rate of datagrams from the peer; None without recent traffic."""
    loss_out_percent: int | None
    """Loss rate of datagrams to the peer; None without recent traffic."""


class DatagramPath:
    """The addresses, keys and counters for the datagrams to and from one peer."""

    def __init__(self, member: MemberPlan, timing: Timing, sent: int = 0) -> None:
        self.name = member.name
        self.endpoint = (canonical(member.address), member.port)
        self.second_endpoint: tuple[str, int] | None = None
        self.health = LinkHealth(timing.reach_ns)
        self.inc: bytes | None = None
        self.heard_ns: int | None = None
        """When the last message from the peer arrived, even if the peer has restarted since."""
        self.has_led = False
        """The peer's current process has sent a beacon."""
        self.leader_heard_ns: int | None = None
        """Like `heard_ns`, but only for a process that has led."""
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
        self.inc, self.has_led = inc, False
        self.health = LinkHealth(self._timing.reach_ns)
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
    """The UDP state for all peers. `inc` is the random ID of this run of the node process."""

    def __init__(self, plan: Plan, authkey: Secret, inc: bytes, now_ns: Callable[[], int]) -> None:
        self._cluster_id = plan.node.cluster_id
        self._authkeys: tuple[Secret, ...] = (authkey,)
        self._inc = inc
        self._now_ns = now_ns
        self._timing = plan.timing
        self._paths = {peer.name: DatagramPath(peer, self._timing) for peer in plan.node.peers}
        self._sent_to_former = 0
        """Highest datagram number sent to a removed peer, so no nonce repeats if it rejoins."""
        self._tags: dict[bytes, DatagramPath] = {}
        self.addresses = frozenset(path.endpoint[0] for path in self._paths.values())

    def __contains__(self, peer: str) -> bool:
        return peer in self._paths

    def add(self, peer: MemberPlan) -> None:
        path = self._paths[peer.name] = DatagramPath(peer, self._timing, self._sent_to_former)
        self.addresses |= {path.endpoint[0]}

    def remove(self, peer: str) -> None:
        """Reject a former member's datagrams; keep its address so late ones are not logged."""
        path = self._paths.pop(peer)
        self._sent_to_former = max(self._sent_to_former, path.selector.sent)
        self._forget(path)

    def use_second_addresses(self, addresses: Mapping[str, str]) -> None:
        """Set each peer's address on the second link. Peers that are not listed have one link."""
        for name, path in self._paths.items():
            endpoint = (addresses[name], path.endpoint[1]) if name in addresses else None
            if endpoint != path.second_endpoint:
                path.second_endpoint = endpoint
                path.health = LinkHealth(self._timing.reach_ns)
        self.addresses |= frozenset(addresses.values())

    def to(self, peer: str) -> DatagramPath:
        return self._paths[peer]

    def by_tag(self, tag: bytes) -> DatagramPath | None:
        return self._tags.get(tag)

    def start_session(self, peer: str, inc: bytes) -> None:
        """Derive UDP keys for the peer process with ID `inc`, unless they exist already."""
        path = self._paths[peer]
        if path.inc == inc:
            return
        path.begin(inc)
        self._derive(path, inc)

    def rekey(self, authkeys: tuple[Secret, ...]) -> None:
        """Switch to `authkeys`: encrypt with the first key, and decrypt with any of them.

        The sequence numbers are not reset, so no nonce is reused.
        """
        self._authkeys = authkeys
        for path in self._paths.values():
            if path.session is not None and path.inc is not None:
                self._derive(path, path.inc)

    def ended(self, peer: str, inc: bytes) -> None:
        """Stop accepting datagrams from the peer process with ID `inc`, which has exited."""
        path = self._paths[peer]
        if path.inc == inc:
            self._forget(path)

    def heard(self, path: DatagramPath, seq: int, message: Message, transport: Transport) -> bool:
        """Record a message from the peer's current process. Return False if it is a duplicate."""
        path.heard_ns = self._now_ns()
        if path.has_led or isinstance(message, Beacon):
            path.has_led, path.leader_heard_ns = True, path.heard_ns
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

    def leader_silent_ms(self, peer: str) -> int | None:
        """Like `silent_ms`, but the restart of a killed coordinator does not end its silence."""
        path = self._paths.get(peer)
        if path is None or path.leader_heard_ns is None:
            return self.silent_ms(peer)
        return (self._now_ns() - path.leader_heard_ns) // MS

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
