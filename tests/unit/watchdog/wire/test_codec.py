"""Every message is decoded to what was encoded, and everything else is refused.

ProtocolError identifies the peer and the violation.

Frames arrive as they were sent, however the network cuts them.

The table of messages is complete and without duplicates.
"""

from collections.abc import Callable
from dataclasses import fields as dataclass_fields
from dataclasses import replace
from typing import Any, cast, get_args

import msgpack
import pytest

from ipc.requests import NOTE_MAX
from tests.wire.samples import BARE, FULL, GROWN, INC, TENURE, largest_store
from watchdog.core.election.hello_sender import (
    ALARMS_SENT_MAX,
    FINDINGS_MAX,
    TEXT_BYTES_MAX,
    UNFIT_SENT_MAX,
)
from watchdog.core.maintenance import split_for_0_2, with_short_texts
from watchdog.core.members.membership import MemberEntry, Membership
from watchdog.core.messages import Beacon, Hello, Message, StateRequest, Tenure, Transfer, Vote
from watchdog.core.resources import PAYLOAD_HEAD_SIZE, pieces
from watchdog.status import alarm_fields, facts
from watchdog.wire import codec
from watchdog.wire.codec import (
    FRAME_SIZE_MAX,
    HELLOS_MAX,
    LAYOUTS,
    REQUIRED,
    FrameSplitter,
    ProtocolError,
    decode,
    decode_numbered,
    encode,
    pack,
    pack_frame,
)
from watchdog.wire.fields import BY_SIZE_MAX, DURATION_MS_MAX, NAME, REASON_SIZE_MAX, SHORT_SIZE
from watchdog.wire.fields import TENURE as TENURE_KIND


def test_protocol_error_names_the_peer_and_the_violation() -> None:
    """Counters need them separately, the log needs them in one line."""
    error = ProtocolError("beta", "frame of 0 bytes")
    assert (error.peer, error.what) == ("beta", "frame of 0 bytes")
    assert str(error) == "beta: frame of 0 bytes"


PAYLOADS = [b"a", b"bc" * 40, b"\0" * 5, b"x" * FRAME_SIZE_MAX, b"last"]


def test_length_is_four_bytes_in_network_order() -> None:
    """As docs/internals/protocol.md describes it."""
    assert pack_frame(b"abc") == b"\0\0\0\x03abc"


@pytest.mark.parametrize("size", [0, FRAME_SIZE_MAX + 1])
def test_a_payload_that_no_peer_would_take_is_not_packed(size: int) -> None:
    """To create one would be a bug of ours."""
    with pytest.raises(AssertionError):
        pack_frame(bytes(size))


@pytest.mark.parametrize("cut", [1, 2, 3, 4, 5, 7, 1000, 70_000, 10**6])
def test_payloads_survive_any_fragmentation(cut: int) -> None:
    """TCP keeps only the order of the bytes."""
    stream = b"".join(pack_frame(payload) for payload in PAYLOADS)
    splitter = FrameSplitter("beta")
    out = []
    for start in range(0, len(stream), cut):
        out += splitter.feed(stream[start : start + cut])
    assert out == PAYLOADS
    assert splitter.pending == 0


def test_an_empty_read_yields_no_frame() -> None:
    """An empty read does not end a frame."""
    assert FrameSplitter("beta").feed(b"") == []


def test_an_unfinished_frame_shows_as_pending() -> None:
    """The shell closes a connection if a frame stays unfinished for too long."""
    splitter = FrameSplitter("beta")
    splitter.feed(pack_frame(b"abcdef")[:7])
    assert splitter.pending == 7
    assert splitter.feed(b"def" + b"\0") == [b"abcdef"]
    assert splitter.pending == 1


@pytest.mark.parametrize("length", [0, FRAME_SIZE_MAX + 1, 2**31, 2**32 - 1])
def test_an_invalid_length_is_refused_before_its_frame_is_buffered(length: int) -> None:
    """Four bytes of a peer must not reserve 4 GiB."""
    splitter = FrameSplitter("beta")
    with pytest.raises(ProtocolError, match=f"beta: frame of {length} bytes") as caught:
        splitter.feed(length.to_bytes(4, "big") + b"x" * 100)
    assert caught.value.peer == "beta"
    assert splitter.pending == 0


def test_after_an_impossible_length_nothing_is_read_any_more() -> None:
    """The start of the next frame is unknown, so the rest could only be garbage."""
    splitter = FrameSplitter("beta")
    with pytest.raises(ProtocolError):
        splitter.feed(bytes(4))
    with pytest.raises(ProtocolError, match="frame of 0 bytes"):
        splitter.feed(pack_frame(b"good"))
    assert splitter.pending == 0


def test_a_splitter_never_keeps_more_than_one_unfinished_frame() -> None:
    """So a slow or hostile sender does no harm."""
    splitter = FrameSplitter("beta")
    frame = pack_frame(b"x" * FRAME_SIZE_MAX)
    for _ in range(20):
        assert len(splitter.feed(frame[:-1])) <= 1
        assert splitter.pending <= len(frame)
        splitter.feed(frame[-1:])
    assert splitter.pending == 0


def test_every_message_has_one_layout_and_one_number() -> None:
    """The core could otherwise create a message that cannot be sent."""
    assert {layout.make for layout in LAYOUTS} == set(get_args(Message))
    assert [layout.number for layout in LAYOUTS] == list(range(1, len(LAYOUTS) + 1))


def test_keys_are_the_attributes_of_the_message_in_order() -> None:
    """The codec creates the message from the values in this order."""
    for layout in LAYOUTS:
        names = [field.name for field in dataclass_fields(cast("type[Message]", layout.make))]
        names = [codec.RENAMED_KEYS.get(name, name) for name in names]
        assert [key for key, _, _ in layout.fields] == names
        assert [key for key, _, _ in layout.readers] == names


def test_only_fields_with_a_default_may_be_missing() -> None:
    """The defaults are those of the class."""
    optional = {
        (layout.name, key): default
        for layout in LAYOUTS
        for key, _, default in layout.fields
        if default is not REQUIRED
    }
    assert optional == {
        ("Hello", "verdicts"): (),
        ("Hello", "alarms"): (),
        ("Hello", "config_digests"): (),
        ("Hello", "unfit"): "",
        ("Hello", "unfit_code"): "",
        ("Hello", "startup"): "",
        ("Hello", "relayed"): (),
        ("Hello", "unstopped"): False,
        ("Hello", "hidden_stops"): (),
        ("Release", "reason_code"): "",
        ("Hello", "unfit_form"): "",
        ("Release", "reason_form"): "",
        ("ResignRequest", "reason_form"): "",
        ("Hello", "vetoed"): False,
        ("Hello", "unwatched"): False,
        ("Hello", "vips_down"): 0,
        ("Hello", "claimants"): (),
        ("Hello", "foreign"): (),
        ("Hello", "work"): None,
        ("Hello", "commands"): None,
        ("Hello", "runner_note"): (),
        ("Hello", "findings"): None,
        ("Hello", "unreachable"): (),
        ("Hello", "stop_ms"): 0,
        ("Hello", "stopping"): False,
        ("Hello", "restarting"): False,
        ("Hello", "may_exit"): (),
        ("Hello", "standby_gap_ms"): 0,
        ("Hello", "facts"): (),
        ("Hello", "two_node"): "",
        ("Hello", "two_node_stored"): False,
        ("Hello", "deciding"): False,
        ("Grant", "two_node"): "",
        ("Hello", "hook_runs"): False,
        ("Hello", "left_out"): (),
        ("Hello", "history"): False,
        ("Hello", "rotates"): False,
        ("Hello", "note"): "",
        ("Hello", "sets_checks"): False,
        ("Hello", "tickles"): False,
        ("Hello", "superseded"): False,
        ("Hello", "successor_gone"): False,
        ("CheckReply", "left_ms"): None,
        ("Hello", "successor"): None,
        ("Hello", "stored_for"): None,
        ("Hello", "heir"): False,
        ("Hello", "note_rest"): (),
        ("Hello", "address"): "",
        ("Hello", "membership"): None,
        ("Grant", "stored"): None,
        ("Vote", "transfer"): None,
        ("Vote", "epoch"): 0,
        ("Vote", "voter_inc"): None,
        ("Release", "was_on"): False,
        ("Release", "reason"): "",
        ("Release", "prepared"): 0,
        ("TickleRequest", "remaining"): None,
        ("HistoryRequest", "moves"): False,
        ("HistoryReply", "fault"): "",
    }


def test_a_layout_that_differs_from_its_class_stops_the_import() -> None:
    """So a new field of a message cannot be forgotten in its layout."""
    with pytest.raises(AssertionError, match="Transfer"):
        codec._layout(99, Transfer, tenure=TENURE_KIND, more=NAME)


STATE_REQUEST = 13
BEACON = next(message for message in FULL if isinstance(message, Beacon))


def with_keys(message, values):
    """Return `message` with other `values`, which are given by their keys on the wire."""
    attributes = {key: name for name, key in codec.RENAMED_KEYS.items()}
    return replace(message, **{attributes.get(key, key): x for key, x in values.items()})


def parts(message: Message) -> list[Any]:
    """The parts of the envelope of `message`, so that a test can change them."""
    envelope: list[Any] = msgpack.unpackb(encode(message))
    return envelope


def refusal(envelope: object) -> str:
    """The text with which `decode` refuses this envelope."""
    with pytest.raises(ProtocolError) as caught:
        decode(msgpack.packb(envelope), "beta")
    assert caught.value.peer == "beta"
    return caught.value.what


def name_of(message: Message) -> str:
    """The ids of parametrized tests."""
    return type(message).__name__


@pytest.mark.parametrize("message", [*FULL, *BARE, *GROWN.values()], ids=name_of)
def test_message_survives_the_wire(message: Message) -> None:
    """Every value keeps its type: a Tenure is a Tenure again."""
    back = decode(encode(message), "beta")
    assert back == message
    assert repr(back) == repr(message)


@pytest.mark.parametrize("message", [*FULL, *BARE], ids=name_of)
def test_ordinary_messages_are_short(message: Message) -> None:
    """So their elements need not be counted."""
    assert len(encode(message)) <= SHORT_SIZE


def test_envelope_is_number_group_seq_and_body() -> None:
    """As docs/internals/protocol.md describes it."""
    message = StateRequest(rid=1, seq=2)
    assert msgpack.unpackb(encode(message, seq=77)) == [13, 0, 77, {"rid": 1, "seq": 2}]
    assert decode(encode(message, seq=2**64 - 1), "beta") == message


def test_bytes_do_not_depend_on_anything_but_the_message() -> None:
    """The simulation replays seeds, and frozen frames are compared byte by byte."""
    assert [encode(message) for message in FULL] == [encode(message) for message in FULL]


def test_an_added_field_is_written_only_if_it_differs_from_its_default() -> None:
    """With its default, a message has the same bytes as in the first release."""
    for message in GROWN.values():
        layout = next(layout for layout in LAYOUTS if layout.make is type(message))
        quiet = {key: default for key, _, default in layout.fields if key in layout.added}
        assert parts(message)[3].keys() & layout.added
        assert not parts(with_keys(message, quiet))[3].keys() & layout.added


def test_unknown_keys_are_ignored() -> None:
    """A newer peer may send more in the same version."""
    envelope = parts(BEACON)
    envelope[3] |= {"roster": [["x", {"deep": [1]}]], "": None, b"raw": 1}
    assert decode(msgpack.packb(envelope), "beta") == BEACON


@pytest.mark.parametrize("message", FULL, ids=name_of)
def test_a_missing_field_is_named_or_has_its_default(message: Message) -> None:
    """The class of the message decides which."""
    layout = next(layout for layout in LAYOUTS if layout.make is type(message))
    for key, _, default in layout.fields:
        envelope = parts(message)
        envelope[3].pop(key, None)
        if default is REQUIRED:
            assert refusal(envelope) == f"{layout.name} without {key}"
        else:
            back = decode(msgpack.packb(envelope), "beta")
            assert back == with_keys(message, {key: default})


@pytest.mark.parametrize("message", FULL, ids=name_of)
@pytest.mark.parametrize("bad", [-1, 1.5, [[]], {"a": 1}, b"\xff" * 40, "\0" * 300])
def test_no_field_takes_a_value_of_another_kind(message: Message, bad: object) -> None:
    """The error names message and field, what was expected, and what was found."""
    for key in parts(message)[3]:
        envelope = parts(message)
        envelope[3][key] = bad
        what = refusal(envelope)
        assert what.startswith(f"{name_of(message)}.{key} must be ")
        assert ", but is " in what
        assert len(what) < 200


def test_a_refusal_says_what_where_and_why() -> None:
    """It is counted and logged with the name of the peer."""
    envelope = parts(BEACON)
    envelope[3]["hard_ms"] = DURATION_MS_MAX + 1
    expected = "Beacon.hard_ms must be milliseconds from 0 to 86400000, but is 86400001"
    assert refusal(envelope) == expected


@pytest.mark.parametrize(
    ("place", "bad", "words"),
    [
        (0, 0, "unknown message number 0"),
        (0, 99, "unknown message number 99"),
        (0, True, "unknown message number True"),
        (0, "13", "unknown message number str of length 2"),
        (0, [], "unknown message number tuple of length 0"),
        (1, 1, "unknown group 1"),
        (1, False, "unknown group False"),
        (1, None, "unknown group None"),
        (2, -1, "StateRequest: seq is -1"),
        (2, True, "StateRequest: seq is True"),
        (2, None, "StateRequest: seq is None"),
        (3, [], "StateRequest: the body is tuple of length 0, not a map"),
        (3, None, "StateRequest: the body is None, not a map"),
    ],
)
def test_every_element_of_the_envelope_is_checked(place: int, bad: object, words: str) -> None:
    """In Python True == 1 and False == 0. In a message they are different."""
    envelope: list[object] = [STATE_REQUEST, 0, 0, {"rid": 1, "seq": 2}]
    envelope[place] = bad
    assert refusal(envelope) == words


@pytest.mark.parametrize("envelope", [None, 1, "abcd", {}, [], [13, 0, 0], [13, 0, 0, {}, 1]])
def test_other_values_than_an_envelope_are_refused(envelope: object) -> None:
    """It has exactly four parts, in every version."""
    assert refusal(envelope).startswith("not a message")


@pytest.mark.parametrize(
    "payload",
    [
        b"",
        b"\xc1",
        b"\x94",
        b"\x94\x0d\x00\x00",
        b"\x94\x0d\x00\x00\x81\xa3rid",
        b"\x94\x0d\x00\x00\x80\x00",
        b"\x94\x0d\x00\x00\x81\x90\x00",
        b"\x94\x0d\x00\x00\x81\xa1\xff\x00",
        b"\xdd\xff\xff\xff\xff",
        b"\xdf\xff\xff\xff\xff",
        b"\xdb\xff\xff\xff\xff",
        b"\xc9\xff\xff\xff\xff\x05",
        b"\xc7\x00\xff",
        b"\xd7\xff" + bytes(8),
        b"\x91" * SHORT_SIZE,
        b"\x91" * FRAME_SIZE_MAX,
        b"\x81\xa0" * (FRAME_SIZE_MAX // 2),
        b"\xdc\xff\xff" + b"\x90" * (FRAME_SIZE_MAX - 3),
    ],
    ids=lambda payload: f"{len(payload)}-{payload[:6].hex()}",
)
def test_invalid_bytes_raise_protocol_error(payload: bytes) -> None:
    """Cut off, nested too deep, or with a false length: always the same error."""
    with pytest.raises(ProtocolError, match=r"^beta: not a message"):
        decode(payload, "beta")


def test_a_long_payload_is_counted_before_it_is_built() -> None:
    """A peer can put anything under an unknown key."""
    envelope = parts(BEACON)
    envelope[3]["x"] = [[[[[[[1]]]]]]]
    envelope[3]["y"] = ["x" * 1000, "x" * 1000]
    assert "deeper than 8" in refusal(envelope)
    envelope[3]["x"] = [[[[[[1]]]]]]
    assert decode(msgpack.packb(envelope), "beta") == BEACON
    envelope[3]["x"] = [[None] * 16] * 16
    envelope[3]["z"] = [[[None] * 16] * 16] * 4
    assert "more than 1024 elements" in refusal(envelope)


def test_the_largest_hello_with_ascii_texts_fits_a_frame() -> None:
    """Every list is as long as a node sends it, and both resource managers use all their space."""
    names = tuple(f"{i:063d}" for i in range(16))
    entries = tuple(MemberEntry(name, "ffff:" * 7 + "ffff", 65535, 65535) for name in names)
    work, commands = split_for_0_2(largest_store())
    payload, wide = "x" * NOTE_MAX, "\U0001f527"
    wordy = [x._replace(by=wide * BY_SIZE_MAX, reason=wide * REASON_SIZE_MAX) for x in work]
    hello = replace(
        next(message for message in FULL if isinstance(message, Hello)),
        leader=names[0],
        successor=names[0],
        stored_for=names[0],
        verdicts=names,
        left_out=names,
        unreachable=names,
        may_exit=names,
        alarms=("A" * 32,) * ALARMS_SENT_MAX,
        unfit=wide * UNFIT_SENT_MAX,
        unfit_form="server_does",
        findings=(("x" * 32, "x" * TEXT_BYTES_MAX),) * FINDINGS_MAX,
        config_digests=tuple((name, bytes(32)) for name in names),
        claimants=(bytes(22),) * 16,
        foreign=(bytes(22),) * 16,
        membership=Membership(1, 2**61, 1, entries, entries),
        work=tuple(map(with_short_texts, wordy)),
        commands=tuple(x._replace(by="", reason="") for x in commands),
        payload=payload[:PAYLOAD_HEAD_SIZE],
        payload_rest=pieces(payload[PAYLOAD_HEAD_SIZE:]),
        runner_payload=pieces(payload),
        facts=(("x" * 16, bytes(200)),) * facts.TOPICS_MAX,
    )
    packed = encode(hello, 2**64 - 1)
    assert len(packed) <= FRAME_SIZE_MAX
    assert decode(packed, "beta") == hello
    too_large = replace(hello, facts=(("x", bytes(facts.SIZE_MAX)),) * facts.TOPICS_MAX)
    assert decode(encode(too_large), "beta") == replace(hello, facts=())
    count = (FRAME_SIZE_MAX - len(encode(replace(hello, facts=()), 2**64 - 1)) - 9) // 1030
    full = replace(hello, facts=too_large.facts[:count])
    with_fields = replace(full, facts=(*full.facts, (alarm_fields.TOPIC, bytes(facts.SIZE_MAX))))
    assert decode(encode(with_fields), "beta") == full, "the fields of alarms are dropped first"


@pytest.mark.parametrize(
    "damage",
    [
        lambda: replace(BEACON, term=2**64),
        lambda: replace(BEACON, term=-1),
        lambda: replace(BEACON, hard_ms=DURATION_MS_MAX + 1),
        lambda: replace(BEACON, tenure=Tenure("Alpha", INC, 1)),
        lambda: replace(BEACON, tenure=Tenure("alpha", INC[1:], 1)),
        lambda: replace(BEACON, digest=b""),
    ],
)
def test_a_value_that_peers_would_refuse_is_not_encoded(damage: Callable[[], Message]) -> None:
    """A bug of ours must fail here, not at the receiver."""
    with pytest.raises(ValueError, match=r"^Beacon\.\w+ must be "):
        encode(damage())


def test_vote_of_a_transfer_carries_the_released_tenure() -> None:
    """The VOTE may arrive before the RELEASE."""
    vote = next(message for message in FULL if isinstance(message, Vote))
    back = decode(encode(replace(vote, transfer=TENURE)), "beta")
    assert isinstance(back, Vote)
    assert back.transfer == TENURE
    assert isinstance(back.transfer, Tenure)


@pytest.mark.parametrize("seq", [0, 1, 127, 128, 65_536, 2**64 - 1])
def test_one_encoding_serves_every_receiver(seq: int) -> None:
    """Only `seq` differs. The bytes are the same as when all is encoded at once."""
    for message in FULL:
        layout, packed = name_of(message), pack(message)
        envelope = msgpack.unpackb(packed.numbered(seq), strict_map_key=False)
        assert msgpack.packb(envelope) == packed.numbered(seq) == encode(message, seq), layout
        assert decode_numbered(packed.numbered(seq), "beta") == (seq, message)


HELLO = next(message for message in FULL if isinstance(message, Hello))
SEQS = (0, 1, 127, 128, 255, 256, 65535, 65536, 2**32 - 1, 2**32, 2**64 - 1)


@pytest.mark.parametrize("seq", SEQS)
def test_a_cached_hello_is_reused_under_another_seq(seq: int) -> None:
    """The same body is decoded only once, whatever its `seq`."""
    first = decode(encode(HELLO), "beta")
    assert decode_numbered(encode(HELLO, seq), "beta") == (seq, first)
    assert decode(encode(HELLO, seq), "beta") is first


@pytest.mark.parametrize("damage", [b"", b"\x93", b"\xc0", b"\xcf\0", b"\xd9\1a", b"\xff"])
def test_a_cached_hello_with_an_invalid_seq_is_refused(damage: bytes) -> None:
    """The cache is only for the body, not for what comes before it."""
    head, body = pack(HELLO)
    decode(head + b"\0" + body, "beta")
    with pytest.raises(ProtocolError):
        decode(head + damage + body, "beta")
    with pytest.raises(ProtocolError):
        decode(head + damage, "beta")


def test_the_hello_cache_is_bounded() -> None:
    """One per peer, for a limited number of peers."""
    for number in range(3 * HELLOS_MAX):
        said = replace(HELLO, priority=number)
        assert decode(encode(said), f"peer{number}") == said
        assert len(codec._memory.hellos) <= HELLOS_MAX
        before = len(codec._memory.hellos)
        assert decode(encode(HELLO), f"peer{number}") == HELLO
        assert len(codec._memory.hellos) == before


def test_a_hello_whose_seq_is_a_signed_integer_is_decoded_but_not_cached() -> None:
    """Otherwise a message without a body would match it."""
    head, body = pack(HELLO)
    assert decode_numbered(head + b"\xd0\x05" + body, "beta") == (5, HELLO)
    with pytest.raises(ProtocolError):
        decode(head + b"\x05", "beta")


def test_a_decoding_error_that_no_field_explains_is_not_blamed_on_the_peer() -> None:
    layout, _, body = codec._decode_envelope(encode(BEACON), "beta")
    with pytest.raises(AssertionError, match="can be read now"):
        codec._raise_field_error(layout, body, "beta")
