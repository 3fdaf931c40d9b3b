"""Chooses UDP, TCP or both for each message to a peer, and drops duplicates. No I/O.

Each datagram acknowledges the highest datagram number that its sender has received. While our
latest datagram has been acknowledged recently, heartbeats and their replies use UDP alone. After
one lost datagram they use both transports again.

The UDP and TCP copies of a message have the same `seq`, and the copy that arrives second is
dropped. Ignoring it is safe even if the reply to the first was lost: a new heartbeat follows, and
both transports are used while replies are missing. A message that arrives twice over the *same*
transport was sent twice on purpose (RELEASE), and is delivered twice.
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

WINDOW_SIZE: Final = 64
ROUNDS: Final = frozenset({Beacon, Grant, Nack})
"""Periodic lease renewal messages, sent over UDP alone while UDP works."""
DECISIONS: Final = frozenset({PreVote, PreVoteReply, Vote, Release, Transfer, Ready})
"""Rare election messages whose loss prolongs an outage; always sent over both UDP and TCP."""
TWO_WAYS: Final = ROUNDS | DECISIONS

SEEN_MAX: Final = 64
"""How many recent sequence numbers are remembered to detect duplicate messages.

A duplicate that arrives even later is delivered again, which the election tolerates.
"""
TRIED_NS: Final = 5 * SECOND
"""If no datagram has been sent for this long, the state of UDP is unknown."""
BLOCKED_NS: Final = 10 * SECOND
"""After this long without an acknowledgement, a firewall is probably blocking UDP."""


class ReplayWindow:
    """Tracks which recent datagram numbers have been received. 0 is never accepted.

    A number older than the window counts as already seen; such a late datagram can be dropped
    safely. `is_new` has no side effect, so a number is recorded only after its datagram is
    authenticated. The algorithm is IPsec's (RFC 4303, 3.4.3), using an integer whose bit n
    represents `newest - n`.
    """

    __slots__ = ("_bits", "_size", "newest")

    def __init__(self, size: int = WINDOW_SIZE) -> None:
        assert size > 0
        self._size = size
        self._bits = 1
        self.newest = 0

    def is_new(self, number: int) -> bool:
        age = self.newest - number
        if age < 0:
            return True
        return age < self._size and not (self._bits >> age) & 1

    def add(self, number: int) -> None:
        age = self.newest - number
        if age >= 0:
            self._bits |= 1 << age
            return
        # A jump beyond the window clears it: an unbounded shift could exhaust memory.
        kept = self._bits << -age if -age < self._size else 0
        self._bits = (kept | 1) & ((1 << self._size) - 1)
        self.newest = number


class Transport(Enum):
    UDP = "udp"
    TCP = "tcp"


class TransportChoice(NamedTuple):
    udp: bool
    tcp: bool


_BOTH: Final = TransportChoice(udp=True, tcp=True)
_UDP: Final = TransportChoice(udp=True, tcp=False)
_TCP: Final = TransportChoice(udp=False, tcp=True)


class TransportSelector:
    """Tracks UDP delivery to one peer process and selects transports. Times are BOOTTIME in ns."""

    __slots__ = (
        "_acknowledged",
        "_acknowledged_ns",
        "_reach_ns",
        "_seen",
        "_sent_ns",
        "_seq",
        "_waiting_ns",
        "_window",
        "copies",
        "last_round",
        "received",
        "sent",
    )

    def __init__(self, reach_ns: int, sent: int = 0) -> None:
        """Start tracking a peer process.

        UDP counts as working for `reach_ns` after an acknowledgement. Datagram numbers continue
        after `sent`, because they are encryption nonces and must not repeat.
        """
        self._reach_ns = reach_ns
        self._window = ReplayWindow()
        self._seq = 0
        self._seen: dict[int, Transport] = {}
        self._acknowledged = sent
        self._acknowledged_ns: int | None = None
        self._sent_ns: int | None = None
        self._waiting_ns: int | None = None
        """When the wait for an acknowledgement began; None if all datagrams are acknowledged."""
        self.sent = sent
        self.received = 0
        self.copies = 0
        """Number of messages dropped as duplicates of a copy from the other transport."""
        self.last_round: Transport | None = None
        """The transport over which the last heartbeat or acknowledgement arrived."""

    # --- sending

    def next_seq(self) -> int:
        self._seq += 1
        return self._seq

    def choose(self, message: Message, now_ns: int) -> TransportChoice:
        kind = type(message)
        if kind in DECISIONS:
            return _BOTH
        if kind not in ROUNDS:
            return _TCP
        if isinstance(message, Grant) and message.is_vote:
            return _BOTH
        return _UDP if self.works(now_ns) else _BOTH

    def next_datagram(self, now_ns: int) -> tuple[int, int]:
        """Record a datagram as sent; return its number and the highest number received so far."""
        self.sent += 1
        sent_ns, self._sent_ns = self._sent_ns, now_ns
        if self._waiting_ns is None or sent_ns is None or now_ns - sent_ns > TRIED_NS:
            self._waiting_ns = now_ns
        return self.sent, self._window.newest

    # --- receiving

    def is_new(self, number: int) -> bool:
        """Return whether `number` passes the replay window. Call before decrypting."""
        return self._window.is_new(number)

    def arrived(self, number: int, acknowledged: int, now_ns: int) -> None:
        """Record an authenticated datagram and the acknowledgement that it carries."""
        self._window.add(number)
        self.received += 1
        if not self._acknowledged < acknowledged <= self.sent:
            return
        self._acknowledged, self._acknowledged_ns = acknowledged, now_ns
        self._waiting_ns = None if acknowledged == self.sent else now_ns

    def heard(self, message: Message, seq: int, transport: Transport) -> bool:
        """Record a message; return False if its copy already arrived over the other transport."""
        if type(message) not in TWO_WAYS:
            return True
        first = self._seen.setdefault(seq, transport)
        if first is not transport:
            self.copies += 1
            return False
        if len(self._seen) > SEEN_MAX:
            del self._seen[next(iter(self._seen))]
        if isinstance(message, Beacon | Grant):
            self.last_round = transport
        return True

    # --- state of UDP

    def works(self, now_ns: int) -> bool:
        answered_ns = self._acknowledged_ns
        return (
            answered_ns is not None
            and self._acknowledged == self.sent
            and now_ns - answered_ns < self._reach_ns
        )

    def is_answered(self, now_ns: int) -> bool | None:
        """Return whether datagrams get through, for display; None if none was sent recently."""
        if not self._is_tried(now_ns):
            return None
        answered_ns = self._acknowledged_ns
        return answered_ns is not None and now_ns - answered_ns < self._reach_ns

    def is_blocked(self, now_ns: int) -> bool:
        if self._waiting_ns is None or not self._is_tried(now_ns):
            return False
        return now_ns - self._waiting_ns > BLOCKED_NS

    def _is_tried(self, now_ns: int) -> bool:
        return self._sent_ns is not None and now_ns - self._sent_ns <= TRIED_NS
