"""Transport selection and duplicate suppression on a network that may lose datagrams."""

import itertools
from dataclasses import dataclass, replace

import pytest

from tests.wire.samples import FULL
from watchdog.core.messages import Beacon, Grant, Hello, Message, Nack, Release, Vote
from watchdog.timing.instant import MS, SECOND
from watchdog.wire.transports import (
    BLOCKED_NS,
    SEEN_MAX,
    TRIED_NS,
    TWO_WAYS,
    WINDOW_SIZE,
    ReplayWindow,
    Transport,
    TransportSelector,
)

REACH_NS = 700 * MS
BEACON_NS = 200 * MS
BOTH, UDP, TCP = (True, True), (True, False), (False, True)


def sample(kind: type[Message]) -> Message:
    """A message of this kind."""
    return next(message for message in FULL if type(message) is kind)


VOTE_GRANT = next(message for message in FULL if isinstance(message, Grant))
GRANT = replace(VOTE_GRANT, is_vote=False)
BEACON, NACK = sample(Beacon), sample(Nack)
BY_TCP_ONLY = {
    "Hello",
    "ResignRequest",
    "ResignReply",
    "StateRequest",
    "StateReply",
    "CheckRequest",
    "CheckReply",
    "HistoryRequest",
    "HistoryReply",
    "KeyState",
    "KeyOffer",
    "MembersRequest",
    "TickleRequest",
    "TickleReply",
    "WorkRequest",
}


@dataclass
class Pair:
    """A leader and a voter, and what the network does to datagrams in each direction."""

    leader: TransportSelector
    voter: TransportSelector
    now_ns: int = 50 * SECOND
    passes_out: bool = True
    passes_back: bool = True

    def round(self) -> tuple[tuple[bool, bool], tuple[bool, bool]]:
        """Send a BEACON and, if it arrives, its GRANT; return the transports of each."""
        self.now_ns += BEACON_NS
        asked = self.leader.choose(BEACON, self.now_ns)
        assert asked.udp
        self.carry(self.leader, self.voter, passes=self.passes_out)
        answered = self.voter.choose(GRANT, self.now_ns)
        if asked.tcp or self.passes_out:
            self.carry(self.voter, self.leader, passes=self.passes_back)
        return asked, answered

    def carry(self, source: TransportSelector, sink: TransportSelector, *, passes: bool) -> None:
        """Send one datagram."""
        number, acknowledged = source.next_datagram(self.now_ns)
        if passes and sink.is_new(number):
            sink.arrived(number, acknowledged, self.now_ns)

    def rounds(self, count: int) -> list[tuple[tuple[bool, bool], tuple[bool, bool]]]:
        """Several rounds in a row."""
        return [self.round() for _ in range(count)]


@pytest.fixture
def pair() -> Pair:
    """Two processes that have just connected."""
    return Pair(TransportSelector(REACH_NS), TransportSelector(REACH_NS))


# --- transport selection


@pytest.mark.parametrize("message", FULL, ids=lambda message: type(message).__name__)
def test_every_message_type_has_its_transports(message: Message) -> None:
    """Initially, election messages use both transports, and HELLO and state messages use TCP."""
    expected = TCP if type(message).__name__ in BY_TCP_ONLY else BOTH
    assert TransportSelector(REACH_NS).choose(message, SECOND) == expected
    assert (type(message) in TWO_WAYS) is (expected == BOTH)


def test_a_round_that_is_answered_by_datagram_needs_no_tcp(pair: Pair) -> None:
    """The first round proves one direction, the second the other."""
    assert pair.round() == (BOTH, BOTH)
    assert pair.rounds(50) == [(UDP, UDP)] * 50


def test_election_decisions_use_both_transports_even_if_udp_works(pair: Pair) -> None:
    """They are rare, and an outage lasts until they arrive."""
    pair.rounds(5)
    for message in (sample(Vote), sample(Release), replace(VOTE_GRANT, is_vote=True)):
        assert pair.leader.choose(message, pair.now_ns) == BOTH
    assert pair.leader.choose(NACK, pair.now_ns) == UDP
    assert pair.leader.choose(sample(Hello), pair.now_ns) == TCP


def test_one_lost_beacon_brings_tcp_back_at_the_next_round(pair: Pair) -> None:
    """Both sides notice it: by the missing answer, and by the missing acknowledgement."""
    pair.rounds(5)
    pair.passes_out = False
    asked, _ = pair.round()
    assert asked == UDP
    pair.passes_out = True
    assert pair.rounds(3) == [(BOTH, UDP), (UDP, UDP), (UDP, UDP)]


@pytest.mark.parametrize(("out", "back"), [(False, False), (False, True), (True, False)])
def test_a_firewall_in_either_direction_costs_one_round(
    pair: Pair, *, out: bool, back: bool
) -> None:
    """From the second round on, every message is also sent by TCP."""
    pair.rounds(5)
    pair.passes_out, pair.passes_back = out, back
    pair.round()
    assert all(ways == (BOTH, BOTH) for ways in pair.rounds(100))


def test_udp_must_be_proven_again_after_a_silence(pair: Pair) -> None:
    """After `reach` without rounds, UDP must be proven again."""
    pair.rounds(5)
    pair.now_ns += REACH_NS
    assert pair.round()[0] == BOTH


def test_an_acknowledgement_of_what_was_never_sent_proves_nothing() -> None:
    """A bug of a peer must not prevent the use of TCP."""
    ways = TransportSelector(REACH_NS)
    number, _ = ways.next_datagram(SECOND)
    ways.arrived(1, number + 1, SECOND)
    assert not ways.works(SECOND)
    ways.arrived(2, number, SECOND)
    assert ways.works(SECOND)


def test_an_older_acknowledgement_proves_nothing() -> None:
    """Datagrams may be reordered; only an acknowledgement of the latest one counts."""
    ways = TransportSelector(REACH_NS)
    ways.next_datagram(SECOND)
    ways.next_datagram(SECOND)
    ways.arrived(1, 1, SECOND)
    assert not ways.works(SECOND)
    ways.arrived(3, 2, SECOND)
    ways.arrived(2, 1, SECOND)
    assert ways.works(SECOND)


def test_numbering_continues_for_a_new_process_of_the_peer() -> None:
    """The number is the nonce, and must never be used twice."""
    first = TransportSelector(REACH_NS)
    used = {first.next_datagram(SECOND)[0] for _ in range(5)}
    second = TransportSelector(REACH_NS, first.sent)
    assert used.isdisjoint(second.next_datagram(SECOND)[0] for _ in range(5))
    assert not TransportSelector(REACH_NS, first.sent).works(SECOND)


def test_a_replayed_number_is_not_new(pair: Pair) -> None:
    """This is checked before decryption, so a replay is cheap."""
    pair.carry(pair.leader, pair.voter, passes=True)
    assert not pair.voter.is_new(1)
    assert pair.voter.is_new(2)
    assert pair.voter.received == 1


# --- duplicates


@pytest.mark.parametrize("first", list(Transport))
def test_the_first_copy_is_delivered_on_either_transport(first: Transport) -> None:
    """The other copy is dropped, once."""
    ways = TransportSelector(REACH_NS)
    other = Transport.TCP if first is Transport.UDP else Transport.UDP
    assert ways.heard(BEACON, 1, first)
    assert not ways.heard(BEACON, 1, other)
    assert ways.last_round is first
    assert ways.copies == 1


def test_a_message_that_is_sent_again_is_not_a_duplicate() -> None:
    """Each of three RELEASEs has two copies. Three messages are delivered."""
    sender, receiver = TransportSelector(REACH_NS), TransportSelector(REACH_NS)
    release = sample(Release)
    handed_on = 0
    for _ in range(3):
        seq = sender.next_seq()
        handed_on += receiver.heard(release, seq, Transport.UDP) + receiver.heard(
            release, seq, Transport.TCP
        )
    assert handed_on == 3


def test_messages_of_a_sender_that_restarts_its_numbering_are_accepted() -> None:
    """An older version starts at 0 with every connection, and sends no datagrams."""
    ways = TransportSelector(REACH_NS)
    assert all(ways.heard(BEACON, seq, Transport.TCP) for seq in [*range(40), *range(40)])


def test_a_tcp_only_message_is_never_a_duplicate() -> None:
    """A HELLO has no second copy, whatever its number."""
    ways = TransportSelector(REACH_NS)
    assert ways.heard(BEACON, 1, Transport.UDP)
    assert ways.heard(sample(Hello), 1, Transport.TCP)


def test_the_memory_of_copies_is_bounded() -> None:
    """A copy that is later than all remembered messages is delivered."""
    ways = TransportSelector(REACH_NS)
    for seq in range(10 * SEEN_MAX):
        assert ways.heard(BEACON, seq, Transport.UDP)
    newest = 10 * SEEN_MAX - 1
    assert not ways.heard(BEACON, newest, Transport.TCP)
    assert ways.heard(BEACON, 0, Transport.TCP)


# --- for `status` and alarms


def test_the_state_of_unused_udp_is_unknown(pair: Pair) -> None:
    """Two standbys send no datagrams to each other."""
    assert pair.leader.is_answered(pair.now_ns) is None
    pair.rounds(3)
    assert pair.leader.is_answered(pair.now_ns) is True
    later_ns = pair.now_ns + TRIED_NS + 1
    assert pair.leader.is_answered(later_ns) is None
    assert not pair.leader.is_blocked(later_ns)


def test_unanswered_udp_counts_as_blocked_after_a_while(pair: Pair) -> None:
    """After ten seconds of trying. The first answer ends it."""
    pair.passes_out = False
    begun_ns = pair.now_ns
    while pair.now_ns - begun_ns < BLOCKED_NS:
        pair.round()
        assert not pair.leader.is_blocked(pair.now_ns)
    pair.rounds(2)
    assert pair.leader.is_blocked(pair.now_ns)
    assert pair.leader.is_answered(pair.now_ns) is False
    pair.passes_out = True
    pair.rounds(2)
    assert not pair.leader.is_blocked(pair.now_ns)
    assert pair.leader.is_answered(pair.now_ns) is True


def test_a_few_old_unanswered_datagrams_do_not_count_as_blocked(pair: Pair) -> None:
    """A RELEASE has no answer. The next one, minutes later, starts the time again."""
    pair.leader.next_datagram(pair.now_ns)
    pair.now_ns += 60 * SECOND
    pair.leader.next_datagram(pair.now_ns)
    assert not pair.leader.is_blocked(pair.now_ns)


def test_partial_loss_does_not_count_as_blocked(pair: Pair) -> None:
    """There is no alarm as long as a few datagrams are answered."""
    for turn in range(1000):
        pair.passes_out = turn % 5 == 0
        pair.round()
        assert not pair.leader.is_blocked(pair.now_ns)


def taken(numbers: tuple[int, ...], size: int) -> list[int]:
    """The numbers that a window of this size accepts."""
    window, passed = ReplayWindow(size), []
    for number in numbers:
        if window.is_new(number):
            window.add(number)
            passed.append(number)
    return passed


def by_the_book(numbers: tuple[int, ...], size: int) -> list[int]:
    """The same result, computed with a set instead of bits."""
    seen: set[int] = {0}
    passed = []
    for number in numbers:
        if number in seen or number <= max(seen) - size:
            continue
        seen.add(number)
        passed.append(number)
    return passed


@pytest.mark.parametrize("size", [1, 2, 3, 4])
def test_the_replay_window_matches_a_reference_model_for_all_short_sequences(size: int) -> None:
    """All sequences of six numbers from 0 to 6: every jump, repetition and late number."""
    for numbers in itertools.product(range(7), repeat=6):
        assert taken(numbers, size) == by_the_book(numbers, size), numbers


def test_the_replay_window_rejects_number_zero() -> None:
    """The first number of a sender is 1."""
    assert not ReplayWindow().is_new(0)
    assert ReplayWindow().newest == 0


def test_checking_a_number_does_not_advance_the_replay_window() -> None:
    """A forged header must not use up a number."""
    window = ReplayWindow()
    assert all(window.is_new(9) for _ in range(3))
    window.add(9)
    assert not window.is_new(9)
    assert window.newest == 9


def test_late_numbers_pass_within_the_window_only() -> None:
    """Older ones count as seen."""
    window = ReplayWindow()
    window.add(1000)
    assert window.is_new(1000 - WINDOW_SIZE + 1)
    assert not window.is_new(1000 - WINDOW_SIZE)


def test_the_replay_window_handles_a_jump_to_the_largest_number() -> None:
    """Numbers have 64 bits, and no machine could shift by that many."""
    window = ReplayWindow()
    window.add(1)
    window.add(2**64 - 1)
    assert window.newest == 2**64 - 1
    assert not window.is_new(1)
    assert window.is_new(2**64 - WINDOW_SIZE)
