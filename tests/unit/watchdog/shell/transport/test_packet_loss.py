"""How many datagrams were lost, computed from their numbers, without extra packets."""

from watchdog.shell.transport.packet_loss import RECENT_NS, WINDOW, PacketLoss
from watchdog.timing.instant import MS, SECOND

RTT = 4 * MS
REACH = 700 * MS
BEACON = 200 * MS


class Pair:
    """A coordinator that sends rounds, and a peer that answers each. Some datagrams are lost."""

    def __init__(self) -> None:
        self.leader, self.peer = PacketLoss(RTT, REACH), PacketLoss(RTT, REACH)
        self.now = 0
        self.numbers = [0, 0]
        self.newest = [0, 0]

    def round(self, *, is_lost: bool = False, is_answer_lost: bool = False) -> None:
        """One round and its answer."""
        self.now += BEACON
        if self._say(0, self.leader, self.peer, is_lost=is_lost):
            self._say(1, self.peer, self.leader, is_lost=is_answer_lost)

    def _say(self, side: int, sender: PacketLoss, receiver: PacketLoss, *, is_lost: bool) -> bool:
        self.numbers[side] += 1
        sender.sent(self.numbers[side], self.now)
        if not is_lost:
            receiver.received(self.numbers[side], self.newest[1 - side], self.now + MS)
            self.newest[side] = self.numbers[side]
        return not is_lost

    def percent(self) -> tuple[int | None, ...]:
        """Losses measured by the coordinator (in, out), then by the peer."""
        ends = (self.leader, self.peer)
        return tuple(
            p for e in ends for p in (e.inbound_percent(self.now), e.outbound_percent(self.now))
        )


def test_nothing_is_known_before_the_first_datagram() -> None:
    assert Pair().percent() == (None,) * 4


def test_a_network_that_loses_nothing_has_no_loss() -> None:
    """At both ends and in both directions."""
    pair = Pair()
    for _ in range(100):
        pair.round()
    assert pair.percent() == (0, 0, 0, 0)


def test_lost_rounds_count_only_in_their_direction() -> None:
    """Every fourth round is lost, every answer arrives."""
    pair = Pair()
    for turn in range(WINDOW * 2):
        pair.round(is_lost=turn % 4 == 0)
    assert pair.percent() == (0, 25, 25, 0)


def test_lost_answers_count_in_the_other_direction() -> None:
    """Every fourth answer is lost, every round arrives."""
    pair = Pair()
    for turn in range(WINDOW * 2):
        pair.round(is_answer_lost=turn % 4 == 0)
    assert pair.percent() == (25, 0, 0, 25)


def test_two_datagrams_with_one_answer_are_no_loss() -> None:
    """They left within one round trip, so the answer may be for both."""
    losses = PacketLoss(RTT, REACH)
    losses.sent(1, 0)
    losses.sent(2, MS)
    losses.received(1, 2, 2 * MS)
    assert losses.outbound_percent(2 * MS) == 0


def test_datagrams_without_an_acknowledgement_count_as_lost() -> None:
    """One direction is cut: the peer sends, but receives nothing."""
    losses = PacketLoss(RTT, REACH)
    for number in range(1, 21):
        losses.sent(number, number * BEACON)
        losses.received(number, 0, number * BEACON)
    now = 20 * BEACON
    assert (losses.inbound_percent(now), losses.outbound_percent(now)) == (0, 100)


def test_messages_that_come_by_tcp_alone_are_lost_datagrams() -> None:
    """A firewall drops UDP. Only the newest datagram may just be late."""
    losses = PacketLoss(RTT, REACH)
    losses.received(1000, 0, 0)
    losses.received_by_tcp(BEACON)
    assert losses.inbound_percent(BEACON) == 0
    for turn in range(2, 200):
        losses.received_by_tcp(turn * BEACON)
    assert losses.inbound_percent(200 * BEACON) == 100
    losses.received(1198, 0, 200 * BEACON)
    assert losses.inbound_percent(200 * BEACON) == 98


def test_a_datagram_that_was_overtaken_is_not_lost() -> None:
    """One from before the first received number does not count."""
    losses = PacketLoss(RTT, REACH)
    for number in (10, 9, 12, 11, 13):
        losses.received(number, 0, 0)
    assert losses.inbound_percent(0) == 0


def test_loss_is_not_reported_without_recent_traffic() -> None:
    """Standbys rarely exchange datagrams."""
    losses = PacketLoss(RTT, REACH)
    losses.received(1, 0, 0)
    assert losses.inbound_percent(RECENT_NS) == 0
    assert losses.inbound_percent(RECENT_NS + SECOND) is None
