"""From which process of a peer datagrams are accepted, and what is counted."""

from tests.unit.watchdog.core.support import hello
from tests.unit.watchdog.shell import samples
from watchdog.core.messages import GONE_NO, Beacon, Release, Tenure
from watchdog.shell.transport.datagram_paths import DatagramPaths
from watchdog.shell.transport.secret import Secret
from watchdog.timing.instant import SECOND, Instant
from watchdog.wire.transports import Transport

OURS, FIRST, SECOND_INC = b"o" * 16, b"1" * 16, b"2" * 16
NOW_NS = 100 * SECOND
BEACON = Beacon(1, Tenure("beta", FIRST, 1), 1, Instant(1, 1), 1200, b"d" * 32, 1)


def paths(inc: bytes = OURS) -> DatagramPaths:
    """The paths of a process to its peers."""
    return DatagramPaths(samples.plan(), Secret(b"k" * 32), inc, lambda: NOW_NS)


def test_before_a_hello_there_is_no_session() -> None:
    """Until then, all messages are sent over TCP."""
    path = paths().to("beta")
    assert path.session is None
    assert path.choose(BEACON, NOW_NS) == (False, True)


def test_a_hello_opens_the_session_with_its_process() -> None:
    """Both ends derive the same tags, one for each direction."""
    ours, theirs = paths(), paths(FIRST)
    ours.start_session("beta", FIRST)
    theirs.start_session("gamma", OURS)
    mine, other = ours.to("beta").session, theirs.to("gamma").session
    assert mine is not None
    assert other is not None
    assert ours.by_tag(mine.tag) is ours.to("beta")
    assert ours.by_tag(other.tag) is None
    datagram = other.seal(1, 0, b"x")
    assert mine.open(datagram, 1).payload == b"x"
    assert ours.to("beta").choose(BEACON, NOW_NS) == (True, True)


def test_one_process_of_a_peer_at_a_time() -> None:
    """The earlier process's tag is deleted, and our own numbering continues."""
    mine = paths()
    mine.start_session("beta", FIRST)
    path = mine.to("beta")
    assert path.session is not None
    old_tag = path.session.tag
    assert path.selector.next_datagram(NOW_NS) == (1, 0)
    mine.start_session("beta", SECOND_INC)
    assert mine.by_tag(old_tag) is None
    assert path.inc == SECOND_INC
    assert path.selector.next_datagram(NOW_NS) == (2, 0)


def test_a_second_hello_of_the_same_process_keeps_the_session() -> None:
    """It is a new connection of the same process. Old numbers must stay invalid."""
    mine = paths()
    mine.start_session("beta", FIRST)
    selector = mine.to("beta").selector
    mine.start_session("beta", FIRST)
    assert mine.to("beta").selector is selector


def test_a_final_release_ends_the_session_of_that_process_only() -> None:
    """By UDP or TCP. A newer process is not affected."""
    mine = paths()
    mine.start_session("beta", SECOND_INC)
    path = mine.to("beta")
    old, new = (
        Release(Tenure("beta", inc, GONE_NO), 1, None, gone=True) for inc in (FIRST, SECOND_INC)
    )
    assert mine.heard(path, 1, old, Transport.TCP)
    assert path.session is not None
    assert mine.heard(path, 2, new, Transport.TCP)
    assert path.session is None
    mine.ended("beta", SECOND_INC)
    assert not mine.heard(path, 2, new, Transport.UDP)


def test_a_message_that_comes_by_tcp_alone_is_a_lost_datagram() -> None:
    """Not a HELLO, which is never sent as a datagram."""
    mine = paths()
    mine.start_session("beta", FIRST)
    for seq in range(1, 6):
        assert mine.heard(mine.to("beta"), seq, BEACON, Transport.TCP)
    assert mine.stats()["beta"]["loss_in_percent"] == 100
    other = paths()
    assert other.heard(other.to("beta"), 1, hello(), Transport.TCP)
    assert other.stats()["beta"]["loss_in_percent"] is None


def test_counters_add_up_over_the_processes_of_a_peer() -> None:
    """Counters in `status` never fall."""
    mine = paths()
    mine.start_session("beta", FIRST)
    path = mine.to("beta")
    path.selector.next_datagram(NOW_NS)
    path.selector.arrived(1, 1, NOW_NS)
    assert mine.heard(path, 1, BEACON, Transport.UDP)
    assert not mine.heard(path, 1, BEACON, Transport.TCP)
    row = mine.stats()["beta"]
    assert (row["udp"], row["is_blocked"], row["last_round"]) == (True, False, "udp")
    mine.start_session("beta", SECOND_INC)
    row = mine.stats()["beta"]
    assert (row["udp"], row["last_round"]) == (None, None)
    assert (row["received"], row["sent"], row["copies"]) == (1, 1, 1)


def test_the_last_message_of_a_peer_is_remembered_after_its_end() -> None:
    """The history says since when a dead coordinator was silent."""
    ours = paths()
    assert ours.silent_ms("beta") is None
    ours.start_session("beta", FIRST)
    ours.heard(ours.to("beta"), 1, BEACON, Transport.TCP)
    ours.ended("beta", FIRST)
    assert ours.silent_ms("beta") == 0
    assert ours.silent_ms("") is None
