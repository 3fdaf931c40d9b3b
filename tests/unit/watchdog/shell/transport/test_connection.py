"""Frames that wait for a slow peer.

Every way in which a handshake can fail has a name, on both sides.
"""

import ssl
from dataclasses import replace

import pytest

from tests.integration.handshakes import Side, converse, node, shake, stranger
from tests.integration.links import hello
from watchdog.core.messages import Beacon, Grant, StateRequest, Tenure
from watchdog.shell.transport.connection import (
    OUTBOX_SIZE_MAX,
    CoalescedFrame,
    SendQueue,
    TlsChannel,
    TlsError,
    slot_of,
)
from watchdog.shell.transport.refusals import RefusalKind
from watchdog.timing.instant import Instant


def test_a_new_beacon_replaces_an_unsent_one_and_moves_to_the_end() -> None:
    """Grants for an outdated beacon would not count any more."""
    outbox = SendQueue()
    for frame, slot in (
        (b"b1", CoalescedFrame.BEACON),
        (b"x", None),
        (b"b2", CoalescedFrame.BEACON),
        (b"y", None),
    ):
        assert outbox.put(frame, slot)
    assert outbox.replaced == 1
    assert outbox.take() == [b"x", b"b2", b"y"]


def test_a_newer_hello_keeps_the_place_of_the_older_one() -> None:
    """HELLO must be the first frame of a connection."""
    outbox = SendQueue()
    for frame, slot in ((b"h1", CoalescedFrame.HELLO), (b"x", None), (b"h2", CoalescedFrame.HELLO)):
        assert outbox.put(frame, slot)
    assert outbox.take() == [b"h2", b"x"]


def test_the_queue_refuses_frames_beyond_its_limit_and_keeps_the_others() -> None:
    """A peer that never reads costs at most 256 KiB."""
    outbox = SendQueue()
    frame = bytes(1024)
    assert all(outbox.put(frame) for _ in range(OUTBOX_SIZE_MAX // 1024))
    assert not outbox.put(b"x")
    assert outbox.size == OUTBOX_SIZE_MAX
    assert len(outbox.take()) == OUTBOX_SIZE_MAX // 1024


def test_only_the_newest_beacon_takes_space_in_the_queue() -> None:
    """Only the newest one is stored."""
    outbox = SendQueue(size_max=100)
    for size in (60, 80, 20):
        assert outbox.put(bytes(size), CoalescedFrame.BEACON)
        assert outbox.size == size


def test_taken_frames_leave_the_send_queue() -> None:
    """Sent frames are not sent again, and do not replace later ones."""
    outbox = SendQueue()
    outbox.put(b"b1", CoalescedFrame.BEACON)
    outbox.take()
    outbox.put(b"b2", CoalescedFrame.BEACON)
    assert (outbox.take(), outbox.take(), outbox.size, outbox.replaced) == ([b"b2"], [], 0, 0)


def test_only_hello_beacon_and_their_answers_are_replaced() -> None:
    """Later messages of all other kinds do not contain the earlier ones."""
    tenure = Tenure("alpha", b"i" * 16, 1)
    beacon = Beacon(1, tenure, 1, Instant(1, 1), 1200, b"d" * 32, 1)
    answer = Grant(1, tenure, 1, Instant(1, 1), b"j" * 16, is_vote=False)
    assert slot_of(beacon) is CoalescedFrame.BEACON
    assert slot_of(answer) is CoalescedFrame.GRANT
    assert slot_of(replace(answer, is_vote=True)) is None
    assert slot_of(hello(b"i" * 16)) is CoalescedFrame.HELLO
    assert slot_of(StateRequest(1, 1)) is None


GARBAGE = {
    "text": b"GET / HTTP/1.1\r\nHost: alpha\r\n\r\n",
    "ssh": b"SSH-2.0-OpenSSH_9.2\r\n" * 3,
    "zeros": bytes(100),
    "ones": b"\xff" * 100,
    "bad hello": b"\x16\x03\x01\x00\x05hello",
    "long record": b"\x16\x03\x01\x48\x05" + bytes(20_000),
    "alert first": b"\x15\x03\x03\x00\x02\x02\x28",
    "data first": b"\x17\x03\x03\x00\x20" + b"y" * 32,
    "pgpool": b"4" + b"\x00\x00\x00\x10" + b'{"state":"x"}' * 9,
}


def listener() -> Side:
    """The side that accepts the connection."""
    return Side(TlsChannel(node("alpha").server_context, is_server=True))


def linked() -> tuple[Side, Side]:
    """Two ends after the handshake."""
    return shake(node("alpha").server_context, node("beta").client_context)


def test_encrypted_data_are_decrypted_at_the_other_end() -> None:
    """Also data larger than one TLS record."""
    server, client = linked()
    client.channel.seal(b"x" * 60_000)
    server.channel.seal(b"y")
    converse(server, client)
    assert (server.heard, client.heard) == (b"x" * 60_000, b"y")


def test_tls_data_may_arrive_split_at_any_byte() -> None:
    """TCP may deliver them in any portions."""
    server, client = linked()
    client.channel.seal(b"one")
    for byte in client.channel.outgoing():
        server.feed(bytes([byte]))
    assert server.heard == b"one"


def test_a_close_notify_is_noticed_as_the_end() -> None:
    """A clean close must be distinguished from a reset."""
    server, client = linked()
    client.channel.send_close_notify()
    server.feed(client.channel.outgoing())
    assert server.has_ended
    assert server.fault is None


def test_close_notify_is_harmless_before_the_handshake() -> None:
    """A connection may be closed in any state."""
    side = listener()
    side.channel.send_close_notify()
    assert side.channel.outgoing() == b""


def test_a_foreign_certificate_is_a_wrong_key_also_when_the_client_trusts_us() -> None:
    """A scanner may accept any server. So the server must check the client."""
    server, client = shake(node("alpha").server_context, stranger())
    assert server.fault is not None
    assert server.fault.kind is RefusalKind.WRONG_KEY
    assert client.fault is not None
    assert client.fault.kind is RefusalKind.WRONG_KEY, "in TLS 1.3 the client learns it later"


def test_a_client_without_certificate_is_named() -> None:
    """For example a TLS scanner."""
    server, _ = shake(node("alpha").server_context, stranger(certificate=False))
    assert server.fault is not None
    assert server.fault.kind is RefusalKind.NO_CERTIFICATE


def test_an_older_tls_is_refused_by_version() -> None:
    """Only TLS 1.3 is accepted."""
    old = stranger(version=ssl.TLSVersion.TLSv1_2)
    server, client = shake(node("alpha").server_context, old)
    assert server.fault is not None
    assert server.fault.kind is RefusalKind.TLS_VERSION
    assert client.fault is not None
    assert client.fault.kind is RefusalKind.TLS_VERSION


def test_another_application_is_refused_after_the_handshake() -> None:
    """In PKI mode other programs may have certificates of the same CA."""
    client = node("beta").client_context
    client.set_alpn_protocols(["h2"])
    server, _ = shake(node("alpha").server_context, client)
    assert server.fault is not None
    assert server.fault.kind is RefusalKind.PROTOCOL


@pytest.mark.parametrize("name", GARBAGE)
def test_garbage_is_not_tls(name: str) -> None:
    """All data that are not TLS have one name, and get no answer but an alert."""
    side = listener()
    side.feed(GARBAGE[name])
    assert side.fault is not None
    assert side.fault.kind is RefusalKind.NOT_TLS
    assert len(side.channel.outgoing()) <= 7


def test_a_replayed_handshake_is_refused() -> None:
    """The server's part of the key is new each time, so recorded data cannot be decrypted."""
    alpha, beta = node("alpha"), node("beta")
    server = Side(TlsChannel(alpha.server_context, is_server=True))
    client = Side(TlsChannel(beta.client_context, is_server=False))
    client.channel.start()
    flights = []
    for _ in range(3):
        flights.append(client.channel.outgoing())
        server.feed(flights[-1])
        client.feed(server.channel.outgoing())
    assert server.channel.is_up
    again = Side(TlsChannel(alpha.server_context, is_server=True))
    for flight in flights:
        if again.fault is None:
            again.feed(flight)
    assert not again.channel.is_up
    assert again.fault is not None
    assert again.fault.kind is RefusalKind.BAD_RECORD


def test_an_altered_record_ends_a_link() -> None:
    """A single bit is changed."""
    server, client = linked()
    client.channel.seal(b"vote for me")
    record = bytearray(client.channel.outgoing())
    record[-1] ^= 1
    server.feed(bytes(record))
    assert server.fault is not None
    assert server.fault.kind is RefusalKind.BAD_RECORD
    assert server.heard == b""


def test_an_error_has_a_readable_text() -> None:
    """`status` shows this text."""
    server, _ = shake(node("alpha").server_context, stranger())
    assert isinstance(server.fault, TlsError)
    assert (
        server.fault.text
        == "certificate: signed with another authkey or CA, or for another cluster.name"
    )
    side = listener()
    side.feed(GARBAGE["text"])
    assert side.fault is not None
    assert side.fault.text == "TLS: http request"
