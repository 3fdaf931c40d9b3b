"""Bad input at the peer port, from strangers and from an attacker with the cluster's key.

All of it is dropped and counted, its connection ends, and the cluster does not change: same
coordinator, same term, same holder. The memory that a peer can use is limited.
"""

import os
import random
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

import pytest

from harness.deadlines import until
from tests.system.security.attackers import IdleConnections, Insider, dial, hello
from tests.system.security.refusal_checks import CLOSED_S, refused, steady
from tests.system.security.testbed import CLUSTER, NodeSettings, SecurityTestbed, opened
from watchdog.cli.demo import lab as labs
from watchdog.cli.demo.lab import INTERFACE, SUBNET
from watchdog.cli.demo.observer import inside
from watchdog.cli.demo.scenario import PORT
from watchdog.shell.transport.sockets import PER_ADDRESS_MAX
from watchdog.wire import codec
from watchdog.wire.seal import is_round

MEMBERS: Final = ("alpha", "bravo", "charlie")
LEGIT: Final = "charlie"
"""A member whose daemon is stopped. The attacker has its name and the key."""
OUTSIDER: Final = "mallory"
IDLE: Final = 1_000
CROWD: Final = 50
"""Source addresses of the idle connections. One address alone would be limited to four."""
RSS_MAX_MIB: Final = 64
GARBAGE: Final = random.Random(3).randbytes(4_000)


@pytest.fixture(scope="module")
def testbed() -> Iterator[SecurityTestbed]:
    """Alpha and bravo run. Charlie is a member with a stopped daemon; mallory is not a member."""
    with opened((*MEMBERS, OUTSIDER), NodeSettings(MEMBERS, scheduling="nice")) as made:
        made.form(MEMBERS)
        assert made.stop(LEGIT) == 0
        made.led()
        yield made


@contextmanager
def legit(testbed: SecurityTestbed) -> Iterator[Insider]:
    """An attacker past TLS as the stopped member, from its address.

    The coordinator must not change.
    """
    target = (testbed.lab.places[testbed.led()].address, PORT)
    with dial(testbed.lab.places[LEGIT].namespace, target) as sock:
        yield Insider(sock, testbed.authkey, CLUSTER, LEGIT)


def fresh() -> bytes:
    """The HELLO of an unknown process."""
    return hello(CLUSTER, os.urandom(16))


BAD: Final[dict[str, Callable[[Insider], None]]] = {
    "garbage first": lambda peer: peer.say(GARBAGE),
    "garbage in a frame": lambda peer: peer.say(codec.pack_frame(GARBAGE)),
    "garbage after hello": lambda peer: peer.say(fresh() + codec.pack_frame(GARBAGE)),
    "length of nothing": lambda peer: peer.say(bytes(4)),
    "length of 4 GiB": lambda peer: peer.say(b"\xff\xff\xff\xff" + GARBAGE),
    "length one above the limit": lambda peer: peer.say(
        (codec.FRAME_SIZE_MAX + 1).to_bytes(4, "big")
    ),
    "message cut off in its frame": lambda peer: peer.say(codec.pack_frame(fresh()[4:-7])),
    "not hello first": lambda peer: peer.say(
        codec.pack_frame(b"\x94\x0d\x00\x01\x82\xa3rid\x01\xa3seq\x01")
    ),
    "half a frame, then silence": lambda peer: peer.say(fresh()[:100]),
    "hello, half a frame, then silence": lambda peer: peer.say(fresh() + fresh()[:100]),
    "nothing at all": lambda peer: None,
    "another process within a connection": lambda peer: peer.say(fresh() + fresh()),
    "deep nesting": lambda peer: peer.say(codec.pack_frame(b"\x91" * 60_000)),
    "a million elements declared": lambda peer: peer.say(
        codec.pack_frame(b"\x94\x01\x00\x01\xdd\x00\x0f\x42\x40" + b"\x00" * 60_000)
    ),
}


@pytest.mark.parametrize("name", BAD)
def test_a_member_that_breaks_the_protocol_is_dropped_and_counted(
    testbed: SecurityTestbed, name: str
) -> None:
    """Right key, name and address, but wrong bytes: more cannot get through TLS."""
    with refused(testbed, "protocol", LEGIT), legit(testbed) as peer:
        BAD[name](peer)
        assert peer.was_closed(CLOSED_S), "its connection ends"


def test_altered_records_are_dropped_and_counted(testbed: SecurityTestbed) -> None:
    """An attacker between two nodes changes one bit. The tag of the record does not match."""
    with refused(testbed, "bad_record", LEGIT), legit(testbed) as peer:
        peer.say(fresh())
        peer.say_altered(fresh())
        assert peer.was_closed(CLOSED_S)


def test_a_truncated_record_ends_with_its_connection(testbed: SecurityTestbed) -> None:
    """The last ten bytes of the record never come, so nothing of it is used."""
    with steady(testbed) as coordinator:
        with legit(testbed) as peer:
            peer.say_cut(fresh())
        rows = {row["name"]: row for row in testbed.required_status(coordinator)["nodes"]}
        assert not rows[LEGIT]["reachable"]


def test_a_flood_of_garbage_datagrams_is_dropped_and_counted(testbed: SecurityTestbed) -> None:
    """Exit releases use UDP. A datagram that fails authentication is dropped."""
    with refused(testbed, "bad_will", OUTSIDER) as _:
        target = (testbed.lab.places[testbed.led()].address, PORT)

        def made() -> socket.socket:
            return socket.socket(socket.AF_INET, socket.SOCK_DGRAM)

        with inside(testbed.lab.places[OUTSIDER].namespace, made) as sock:
            for size in [0, 1, 19, 256, 1400] * 100:
                sock.sendto(GARBAGE[:size], target)


def overheard(testbed: SecurityTestbed, listener: str, count: int) -> list[tuple[bytes, bytes]]:
    """(sender's address, datagram) of rounds that a node sends or receives."""
    place = testbed.lab.places[listener].namespace
    found: list[tuple[bytes, bytes]] = []
    with inside(place, lambda: socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, 0x0300)) as tap:
        tap.bind((INTERFACE, 0x0003))  # ETH_P_ALL: outgoing frames, too
        while len(found) < count:
            packet = tap.recv(65_536)
            head = (packet[0] & 15) * 4
            if packet[0] >> 4 == 4 and packet[9] == socket.IPPROTO_UDP:
                payload = packet[head + 8 :]
                if is_round(payload):
                    found.append((packet[12:16], payload))
    return found


@pytest.mark.parametrize("kind", ["replayed_round", "unknown_round", "bad_round"])
def test_captured_rounds_are_useless_to_another_sender(testbed: SecurityTestbed, kind: str) -> None:
    """Unchanged; sent back to their sender; and changed, with an unused number."""
    leader = testbed.led()
    with refused(testbed, kind, OUTSIDER):
        own = socket.inet_aton(testbed.lab.places[leader].address)
        rounds = overheard(testbed, leader, 20)
        heard = [data for sender, data in rounds if sender != own]
        said = [data for sender, data in rounds if sender == own]
        assert heard
        assert said
        free = (2**63).to_bytes(8, "big")
        sent = {
            "replayed_round": heard,
            "unknown_round": said,
            "bad_round": [data[:10] + free + data[18:] for data in heard],
        }[kind]

        def made() -> socket.socket:
            return socket.socket(socket.AF_INET, socket.SOCK_DGRAM)

        with inside(testbed.lab.places[OUTSIDER].namespace, made) as sock:
            for data in sent * 100:
                sock.sendto(data, (testbed.lab.places[leader].address, PORT))


ADDRESSES: Final = [f"{SUBNET}.{number}" for number in range(150, 150 + CROWD)]


def test_a_thousand_idle_connections_do_no_harm(testbed: SecurityTestbed) -> None:
    """They are opened again whenever they are closed.

    Nothing moves, and a member can still connect.
    """
    place = testbed.lab.places[OUTSIDER]
    batch = "".join(f"addr add {address}/24 dev {INTERFACE}\n" for address in ADDRESSES)
    labs.run(["ip", "-n", place.namespace, "-batch", "-"], batch)
    with refused(testbed, "too_many", OUTSIDER, more=ADDRESSES), ExitStack() as stack:
        target = (testbed.lab.places[testbed.led()].address, PORT)
        crowd = IdleConnections(place.namespace, target, ADDRESSES, IDLE)
        stack.callback(crowd.close)
        crowd.begin()
        for _ in range(2 * PER_ADDRESS_MAX):  # and every place of the member's own address
            stack.enter_context(dial(testbed.lab.places[LEGIT].namespace, target))
        testbed.start(LEGIT)
        stack.callback(testbed.stop, LEGIT)
        until("charlie is let in past the crowd", lambda: testbed.is_whole(LEGIT))
        until("the crowd came a second time", lambda: crowd.dialled >= 2 * IDLE)
        assert testbed.rss_mib(testbed.led()) < RSS_MAX_MIB
    assert not crowd.faults
