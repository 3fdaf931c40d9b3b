"""TCP and UDP to one peer. Which of them a message takes, and which copy of it counts.

Both copies have the same `seq`; the copy that arrives second, by the other way, is dropped. No
answer is lost by this: a round is never repeated but followed by a new one, and both ways are used
while answers are missing. What arrives twice by the *same* way was sent twice (a RELEASE). Each
datagram acknowledges the newest number that its sender has received. UDP counts as working while
our newest datagram is acknowledged, and lately: then rounds and their answers go by UDP alone.
After one lost datagram they take both ways again. Pure: no key, no clock, no socket.
"""

from enum import Enum
from typing import Final, NamedTuple

from watchdog.core.messages import (
    Beacon,
    Grant,
    Message,
    Nack,
    PreVote,
    PreVoteReply,
    Ready,
    Release,
    Transfer,
    Vote,
)
from watchdog.timing.instant import SECOND
from watchdog.wire.window import ReplayWindow

ROUNDS: Final = frozenset({Beacon, Grant, Nack})
"""Sent again and again: by UDP alone while it works."""
DECISIONS: Final = frozenset({PreVote, PreVoteReply, Vote, Release, Transfer, Ready})
"""Rare, and an outage lasts until they arrive: always both ways."""
TWO_WAYS: Final = ROUNDS | DECISIONS

SEEN_MAX: Final = 64
"""How many messages are remembered. A copy of an older one is delivered again, which is
harmless."""
TRIED_NS: Final = 5 * SECOND
"""If no datagram was sent for this long, nothing is known about UDP."""
BLOCKED_NS: Final = 10 * SECOND
"""After this long without an acknowledgement, a firewall is probably in the way."""


class Transport(Enum):
    """How a message arrived."""

    UDP = "udp"
    TCP = "tcp"


class TransportChoice(NamedTuple):
    """The ways that a message takes."""

    udp: bool
    tcp: bool


_BOTH: Final = TransportChoice(udp=True, tcp=True)
_UDP: Final = TransportChoice(udp=True, tcp=False)
_TCP: Final = TransportChoice(udp=False, tcp=True)


class TransportSelector:
    """The two ways between this process and one incarnation of a peer. Times are BOOTTIME in ns."""

    __slots__ = (
        "_acknowledged",
        "_acknowledged_ns",
        "_reach_ns",
        "_said_ns",
        "_seen",
        "_seq",
        "_waiting_ns",
        "_window",
        "copies",
        "last_round",
        "received",
        "sent",
    )

    def __init__(self, reach_ns: int, sent: int = 0) -> None:
        """`sent`: the last number that was used for an earlier process of this peer."""
        self._reach_ns = reach_ns
        self._window = ReplayWindow()
        self._seq = 0
        self._seen: dict[int, Transport] = {}
        self._acknowledged = sent
        self._acknowledged_ns: int | None = None
        self._said_ns: int | None = None
        self._waiting_ns: int | None = None
        """Since when a datagram has been waiting for its acknowledgement, while more are sent."""
        self.sent = sent
        self.received = 0
        self.copies = 0
        """Messages that were dropped because their other copy came first."""
        self.last_round: Transport | None = None
        """How the last BEACON or GRANT arrived."""

    # --- sending

    def next_seq(self) -> int:
        """The `seq` of the next message. Its copies share it."""
        self._seq += 1
        return self._seq

    def choose(self, message: Message, now_ns: int) -> TransportChoice:
        """The ways that `message` takes."""
        kind = type(message)
        if kind in DECISIONS:
            return _BOTH
        if kind not in ROUNDS:
            return _TCP
        if isinstance(message, Grant) and message.is_vote:
            return _BOTH
        return _UDP if self.works(now_ns) else _BOTH

    def next_datagram(self, now_ns: int) -> tuple[int, int]:
        """The number of the next datagram, and the one that it acknowledges. It counts as sent."""
        self.sent += 1
        said_ns, self._said_ns = self._said_ns, now_ns
        if self._waiting_ns is None or said_ns is None or now_ns - said_ns > TRIED_NS:
            self._waiting_ns = now_ns
        return self.sent, self._window.newest

    # --- receiving

    def is_new(self, number: int) -> bool:
        """True if no datagram with this number has arrived. Checked before the seal."""
        return self._window.is_new(number)

    def arrived(self, number: int, acknowledged: int, now_ns: int) -> None:
        """A datagram has arrived, and its seal is valid."""
        self._window.add(number)
        self.received += 1
        if not self._acknowledged < acknowledged <= self.sent:
            return
        self._acknowledged, self._acknowledged_ns = acknowledged, now_ns
        self._waiting_ns = None if acknowledged == self.sent else now_ns

    def heard(self, message: Message, seq: int, way: Transport) -> bool:
        """A message has arrived; False if it is a copy, because the other way was faster."""
        if type(message) not in TWO_WAYS:
            return True
        first = self._seen.setdefault(seq, way)
        if first is not way:
            self.copies += 1
            return False
        if len(self._seen) > SEEN_MAX:
            del self._seen[next(iter(self._seen))]
        if isinstance(message, Beacon | Grant):
            self.last_round = way
        return True

    # --- what is known

    def works(self, now_ns: int) -> bool:
        """True if our newest datagram has been acknowledged, and lately."""
        answered_ns = self._acknowledged_ns
        return (
            answered_ns is not None
            and self._acknowledged == self.sent
            and now_ns - answered_ns < self._reach_ns
        )

    def is_answered(self, now_ns: int) -> bool | None:
        """For people: whether datagrams get through; None if none were sent lately."""
        if not self._is_tried(now_ns):
            return None
        answered_ns = self._acknowledged_ns
        return answered_ns is not None and now_ns - answered_ns < self._reach_ns

    def is_blocked(self, now_ns: int) -> bool:
        """True if datagrams are sent all the time, but none has been acknowledged for long."""
        if self._waiting_ns is None or not self._is_tried(now_ns):
            return False
        return now_ns - self._waiting_ns > BLOCKED_NS

    def _is_tried(self, now_ns: int) -> bool:
        """True if a datagram was sent lately."""
        return self._said_ns is not None and now_ns - self._said_ns <= TRIED_NS
