"""The simulated TCP and UDP transports from one process to a peer, without cryptography.

The production `wire.transports` decides which way a message takes, and which copy counts. A seal is
modelled by the two incarnations that make its key: only the process for which a datagram was sealed
can open it, and only while its sender is the current process of the peer.
"""

from typing import Final, NamedTuple

from watchdog.core.messages import GONE_NO, Message, Release
from watchdog.wire.transports import Transport, TransportChoice, TransportSelector

BY_TCP: Final = TransportChoice(udp=False, tcp=True)


class Frame(NamedTuple):
    """One message on its way: its `seq` for this receiver, and its bytes."""

    seq: int
    payload: bytes


class Datagram(NamedTuple):
    """A frame, sealed by one incarnation for another."""

    sender: bytes
    receiver: bytes
    number: int
    acknowledged: int
    frame: Frame


class Path:
    """The transports to one peer. `inc` is the incarnation whose datagrams are accepted."""

    __slots__ = ("_reach_ns", "inc", "ways")

    def __init__(self, reach_ns: int) -> None:
        self._reach_ns = reach_ns
        self.inc: bytes | None = None
        self.ways = TransportSelector(reach_ns)

    def introduced(self, inc: bytes) -> None:
        """The HELLO of a process has arrived over a link. It may be its second link."""
        if inc != self.inc:
            self.inc = inc
            self.ways = TransportSelector(self._reach_ns, self.ways.sent)

    def ended(self, inc: bytes) -> None:
        """Stop accepting datagrams from a process that has announced its exit."""
        if self.inc == inc:
            self.inc = None

    def choose(self, message: Message, now_ns: int) -> TransportChoice:
        """Choose the transports for `message`."""
        return BY_TCP if self.inc is None else self.ways.choose(message, now_ns)

    def seal(self, ours: bytes, frame: Frame, now_ns: int) -> Datagram:
        """The next datagram."""
        assert self.inc is not None
        number, acknowledged = self.ways.next_datagram(now_ns)
        return Datagram(ours, self.inc, number, acknowledged, frame)

    def opens(self, ours: bytes, datagram: Datagram, now_ns: int) -> bool:
        """Return whether a datagram is between the current processes and is not a replay."""
        if datagram.sender != self.inc or datagram.receiver != ours:
            return False
        if not self.ways.is_new(datagram.number):
            return False
        self.ways.arrived(datagram.number, datagram.acknowledged, now_ns)
        return True

    def is_first(self, message: Message, seq: int, way: Transport) -> bool:
        """A message of the current process has arrived; False if it is a second copy."""
        if not self.ways.heard(message, seq, way):
            return False
        if type(message) is Release and message.tenure.no == GONE_NO:
            self.ended(message.tenure.inc)
        return True
