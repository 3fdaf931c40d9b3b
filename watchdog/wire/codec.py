"""Encodes and decodes peer messages as the msgpack array `[number, group, seq, {key: value}]`.

For any input, `decode` raises only ProtocolError, which never stops the node, and allocates a
bounded amount of memory. Unknown keys are ignored, because a newer peer may send more; unknown
message numbers and groups are rejected. `encode` checks the same limits and raises ValueError,
since a violation there is a local bug.

`LAYOUTS` is the message table of protocol version 1: the number and the fields of each message. A
field's key is its attribute name in `core.messages`; a field with a default there is optional.
Numbers and keys never change their meaning; a new meaning gets a new number or key. A field
introduced after the first release is wrapped in `added(...)`, so that older messages keep their
encoding. docs/internals/protocol.md lists this table, and tests/compatibility has a frozen frame of
each message.

On a TCP stream, each message is a frame that begins with its length. The length is checked before
the rest of a frame is buffered, so a peer can make this node buffer at most one frame. See
docs/internals/protocol.md, "Frame".
"""

from collections.abc import Callable
from dataclasses import MISSING, dataclass, fields
from typing import Any, Final, NamedTuple, NoReturn

import msgpack

from watchdog.core import messages
from watchdog.core.messages import SPARE_TOPIC, Hello, Message
from watchdog.wire.fields import (
    CONNECTIONS,
    DIGEST,
    FLAG,
    INC,
    INSTANT,
    ITEMS_MAX,
    MARK,
    MEMBER_ENTRIES,
    MEMBERSHIP,
    MS,
    NAME,
    PIECE,
    SHORT_SIZE,
    TENURE,
    TEXT,
    U64,
    U64_MAX,
    WORK,
    FieldKind,
    added,
    check_limits,
    describe,
    many,
    maybe,
    pair,
)
from watchdog.wire.record import COMMANDS


class ProtocolError(Exception):
    """`peer` (a member name, or else an address) violated the protocol as described by `what`."""

    def __init__(self, peer: str, what: str) -> None:
        super().__init__(f"{peer}: {what}")
        self.peer = peer
        self.what = what


LENGTH_SIZE: Final = 4
FRAME_SIZE_MAX: Final = 65536
"""The maximum size of an encoded message, in bytes.

Only a node's status message (HELLO) comes close. It has about 60 KiB if every list in it is full,
and the PostgreSQL manager and the service manager each add 16 KiB of their state.
"""


def pack_frame(payload: bytes) -> bytes:
    assert 0 < len(payload) <= FRAME_SIZE_MAX, f"a frame of {len(payload)} bytes"
    return len(payload).to_bytes(LENGTH_SIZE, "big") + payload


class FrameSplitter:
    """Splits the byte stream from one peer into the payloads of its frames."""

    __slots__ = ("_buffer", "_failed", "_peer")

    def __init__(self, peer: str) -> None:
        self._peer = peer
        self._buffer = bytearray()
        self._failed = ""

    @property
    def pending(self) -> int:
        return len(self._buffer)

    def feed(self, data: bytes) -> list[bytes]:
        """Buffer `data` and return the payloads of all frames that are now complete.

        Raises ProtocolError on an invalid length, and on every later call, because the next frame
        boundary is then unknown. Payloads completed earlier in the failing call are discarded.
        """
        if self._failed:
            raise ProtocolError(self._peer, self._failed)
        buffer = self._buffer
        buffer += data
        payloads, start = [], 0
        while (body := start + LENGTH_SIZE) <= len(buffer):
            size = int.from_bytes(buffer[start:body], "big")
            if not 0 < size <= FRAME_SIZE_MAX:
                self._fail(size)
            if body + size > len(buffer):
                break
            payloads.append(bytes(buffer[body : body + size]))
            start = body + size
        del buffer[:start]
        return payloads

    def _fail(self, size: int) -> None:
        self._buffer.clear()
        self._failed = f"frame of {size} bytes; allowed are 1 to {FRAME_SIZE_MAX}"
        raise ProtocolError(self._peer, self._failed)


REQUIRED: Final = object()
"""Marks a mandatory field in `MessageLayout`, where an optional field has its default value."""
RENAMED_KEYS: Final = {
    "can_succeed": "heir",
    "entries": "seats",
    "payload": "note",
    "payload_rest": "note_rest",
    "runner_payload": "runner_note",
}
"""Maps each attribute that was renamed after a release to the old name, which is still sent."""
_ATTRIBUTES: Final = {key: attribute for attribute, key in RENAMED_KEYS.items()}
_FieldWriter = tuple[
    str, str, bool, object, Callable[[Any], object] | None, Callable[[object], object]
]
"""What encoding needs of a field: attribute, key, is_added, default, write and read."""


@dataclass(frozen=True, slots=True)
class MessageLayout:
    """The wire layout of one message type: its number, class and (key, kind, default) per field."""

    number: int
    make: Callable[..., Message]
    name: str
    fields: tuple[tuple[str, FieldKind, object], ...]
    readers: tuple[tuple[str, Callable[[object], object], object], ...]
    added: frozenset[str]
    writers: tuple[_FieldWriter, ...]


def _layout(number: int, cls: type[Message], **kinds: FieldKind) -> MessageLayout:
    defaults = {f.name: REQUIRED if f.default is MISSING else f.default for f in fields(cls)}
    assert list(defaults) == list(kinds), f"layout of {cls.__name__} differs from its class"
    kinds = {RENAMED_KEYS.get(name, name): kind for name, kind in kinds.items()}
    defaults = dict(zip(kinds, defaults.values(), strict=True))
    rows = tuple((key, kind, defaults[key]) for key, kind in kinds.items())
    readers = tuple((key, kind.read, default) for key, kind, default in rows)
    later = frozenset(key for key, kind in kinds.items() if kind.is_added)
    assert REQUIRED not in [defaults[key] for key in later], "an added field has a default"
    writers = tuple(
        (_ATTRIBUTES.get(key, key), key, kind.is_added, default, kind.write, kind.read)
        for key, kind, default in rows
    )
    return MessageLayout(number, cls, cls.__name__, rows, readers, later, writers)


LAYOUTS: Final = (
    _layout(
        1,
        messages.Hello,
        inc=INC,
        cluster_id=DIGEST,
        proto=U64,
        digest=DIGEST,
        seq=U64,
        hard_ms=MS,
        promise_ms=MS,
        priority=U64,
        witness=FLAG,
        eligible=FLAG,
        standing_down=FLAG,
        quorum_connected=FLAG,
        state=TEXT,
        leader=maybe(NAME),
        term=U64,
        healthy=FLAG,
        verdicts=many(NAME),
        alarms=many(TEXT),
        config_digests=many(pair(NAME, MARK)),
        unfit=TEXT,
        vetoed=FLAG,
        unwatched=FLAG,
        vips_down=added(U64),
        claimants=added(many(MARK)),
        foreign=added(many(MARK)),
        hook_runs=added(FLAG),
        left_out=added(many(NAME)),
        history=added(FLAG),
        payload=added(TEXT),
        work=added(maybe(many(WORK))),
        successor=added(maybe(NAME)),
        stored_for=added(maybe(TEXT)),
        can_succeed=added(FLAG),
        rotates=added(FLAG),
        address=added(TEXT),
        membership=added(maybe(MEMBERSHIP)),
        payload_rest=added(many(PIECE)),
        sets_checks=added(FLAG),
        tickles=added(FLAG),
        superseded=added(FLAG),
        successor_gone=added(FLAG),
        commands=added(maybe(COMMANDS)),
        unfit_code=added(TEXT),
        runner_payload=added(many(PIECE)),
        findings=added(maybe(many(pair(NAME, TEXT)))),
        unreachable=added(many(NAME)),
        stop_ms=added(U64),
        stopping=added(FLAG),
        restarting=added(FLAG),
        may_exit=added(many(NAME)),
        two_node=added(TEXT),
        two_node_stored=added(FLAG),
        deciding=added(FLAG),
        standby_gap_ms=added(U64),
        facts=added(many(pair(NAME, PIECE))),
        startup=added(TEXT),
        relayed=added(many(NAME)),
        unstopped=added(FLAG),
        hidden_stops=added(many(NAME)),
        unfit_form=added(TEXT),
    ),
    _layout(
        2,
        messages.PreVote,
        rid=U64,
        next_term=U64,
        tenure=TENURE,
        priority=U64,
        hard_ms=MS,
        digest=DIGEST,
    ),
    _layout(3, messages.PreVoteReply, rid=U64, ok=FLAG, term=U64, reason=TEXT, retry_ms=MS),
    _layout(
        4,
        messages.Vote,
        term=U64,
        tenure=TENURE,
        round=U64,
        sent=INSTANT,
        hard_ms=MS,
        digest=DIGEST,
        transfer=maybe(TENURE),
        epoch=added(U64),
        voter_inc=added(maybe(INC)),
    ),
    _layout(
        5,
        messages.Beacon,
        term=U64,
        tenure=TENURE,
        round=U64,
        sent=INSTANT,
        hard_ms=MS,
        digest=DIGEST,
        epoch=U64,
    ),
    _layout(
        6,
        messages.Grant,
        term=U64,
        tenure=TENURE,
        round=U64,
        sent=INSTANT,
        voter_inc=INC,
        is_vote=FLAG,
        stored=added(maybe(DIGEST)),
        two_node=added(TEXT),
    ),
    _layout(7, messages.Nack, term=U64, leading=FLAG, reason=TEXT),
    _layout(
        8,
        messages.Release,
        tenure=TENURE,
        term=U64,
        successor=maybe(NAME),
        gone=FLAG,
        was_on=FLAG,
        reason=TEXT,
        prepared=added(U64),
        reason_code=added(TEXT),
        reason_form=added(TEXT),
    ),
    _layout(9, messages.Transfer, tenure=TENURE),
    _layout(10, messages.Ready, tenure=TENURE, ok=FLAG, reason=TEXT),
    _layout(
        11,
        messages.ResignRequest,
        rid=U64,
        target=maybe(NAME),
        reason=TEXT,
        by_verdict=FLAG,
        reason_form=added(TEXT),
    ),
    _layout(12, messages.ResignReply, rid=U64, ok=FLAG, reason=TEXT),
    _layout(13, messages.StateRequest, rid=U64, seq=U64),
    _layout(
        14,
        messages.StateReply,
        rid=U64,
        inc=INC,
        seq=U64,
        term=U64,
        max_promise_ms=MS,
        amnesiac=FLAG,
        digest=DIGEST,
        wall_ms=U64,
        remembered_seq=U64,
    ),
    _layout(15, messages.HistoryRequest, rid=U64, before=U64, until_ms=U64, moves=added(FLAG)),
    _layout(
        16,
        messages.HistoryReply,
        rid=U64,
        wall_ms=U64,
        before=U64,
        data=many(PIECE),
        fault=TEXT,
    ),
    _layout(17, messages.WorkRequest, rid=U64, work=WORK),
    _layout(
        18, messages.CheckRequest, rid=U64, check=TEXT, settings=many(pair(TEXT, TEXT)), uid=U64
    ),
    _layout(19, messages.CheckReply, rid=U64, outcome=NAME, text=TEXT, left_ms=maybe(MS)),
    _layout(
        20,
        messages.KeyState,
        used=MARK,
        new=maybe(MARK),
        old=maybe(MARK),
        retired=maybe(MARK),
        proofs=many(DIGEST),
        saved=FLAG,
        fault=TEXT,
    ),
    _layout(21, messages.KeyOffer, after=MARK, key=DIGEST),
    _layout(
        22, messages.MembersRequest, rid=U64, base=MEMBER_ENTRIES, entries=MEMBER_ENTRIES, by=TEXT
    ),
    _layout(
        23, messages.TickleRequest, rid=U64, connections=CONNECTIONS, remaining=added(maybe(U64))
    ),
    _layout(24, messages.TickleReply, rid=U64),
)


GROUP: Final = 0
"""The second element of every encoded message. It is reserved, and must always be 0."""
KEYS_MAX: Final = 64
STRING_SIZE_MAX: Final = 1024
"""Maximum string size in bytes: 256 characters of up to four bytes each."""

HELLOS_MAX: Final = 128
"""The number of peers whose last decoded status message (HELLO) is cached.

A peer repeats the same message for hours, so the cache saves most of the decoding.
"""

ENVELOPE_SIZE: Final = 4
_BY_NUMBER: Final = {layout.number: layout for layout in LAYOUTS}
_BY_CLASS: Final = {layout.make: layout for layout in LAYOUTS}
_ARRAY: Final = bytes([0x90 + ENVELOPE_SIZE])
_pack: Final[Callable[[object], bytes]] = msgpack.Packer().pack
_HEADS: Final = {number: _ARRAY + _pack(number) + _pack(GROUP) for number in _BY_NUMBER}
"""Maps the number of a message type to the encoded bytes that precede the sequence number."""
_HELLO_HEAD: Final = _HEADS[_BY_CLASS[Hello].number]
_FIXINT_MAX: Final = 0x7F
_INTEGER_SIZES: Final = {0xCC: 2, 0xCD: 3, 0xCE: 5, 0xCF: 9}
"""Maps the first byte of a multi-byte msgpack unsigned integer to its total length."""


class Packed(NamedTuple):
    """An encoded message without its sequence number, which differs for each receiver."""

    head: bytes
    body: bytes

    def numbered(self, seq: int) -> bytes:
        return self.head + _pack(seq) + self.body


class _CodecCache:
    """Caches the most recently encoded and decoded messages. It never affects a result."""

    def __init__(self) -> None:
        self.packed: dict[type[Message], tuple[Message, Packed]] = {}
        self.hellos: dict[str, tuple[bytes, Message]] = {}

    def store_hello(self, peer: str, body: bytes, hello: Message) -> None:
        if peer not in self.hellos and len(self.hellos) >= HELLOS_MAX:
            del self.hellos[next(iter(self.hellos))]
        self.hellos[peer] = body, hello


_memory: Final = _CodecCache()


def encode(message: Message, seq: int = 0) -> bytes:
    """Encode `message` with the sequence number `seq`, but without the length prefix.

    If a message is sent over both TCP and UDP, use the same `seq`, so that one copy is dropped.
    """
    return pack(message).numbered(seq)


def pack(message: Message) -> Packed:
    """Encode `message` without its sequence number.

    The last result for each message type is cached, as the same message often goes to all peers.
    """
    kind = type(message)
    known = _memory.packed.get(kind)
    if known is None or known[0] is not message:
        known = _memory.packed[kind] = message, _packed(message, _BY_CLASS[kind])
    return known[1]


def _packed(message: Message, layout: MessageLayout) -> Packed:
    body = {}
    for attribute, key, is_added, default, write, read in layout.writers:
        value = getattr(message, attribute)
        if is_added and value == default:
            continue
        try:
            value = write(value) if write else value
            read(value)
        except ValueError as error:
            raise ValueError(_field_error(layout, key, error, value)) from None
        body[key] = value
    packed = Packed(_HEADS[layout.number], _pack(body))
    if isinstance(message, Hello) and SPARE_TOPIC in dict(message.facts) and not _fits(packed):
        body["facts"] = [one for one in message.facts if one[0] != SPARE_TOPIC]
        packed = packed._replace(body=_pack(body))
    if "facts" in body and not _fits(packed):
        del body["facts"]  # they are only displayed, and the rest always fits
        return packed._replace(body=_pack(body))
    return packed


def _fits(packed: Packed) -> bool:
    return len(packed.numbered(U64_MAX)) <= FRAME_SIZE_MAX


def decode(payload: bytes, peer: str) -> Message:
    """Return the message in `payload`. Raises ProtocolError, attributed to `peer`, if invalid."""
    return decode_numbered(payload, peer)[1]


def decode_numbered(payload: bytes, peer: str) -> tuple[int, Message]:
    """Decode `payload` into (sequence number, message). The number identifies duplicates."""
    if payload.startswith(_HELLO_HEAD):
        return _decode_hello(payload, peer)
    return _decode(payload, peer)


def _decode_hello(payload: bytes, peer: str) -> tuple[int, Message]:
    seq, body = _split_seq(payload, len(_HELLO_HEAD))
    known = _memory.hellos.get(peer)
    if known is not None and known[0] == body:
        return seq, known[1]
    seq, hello = _decode(payload, peer)
    if body:
        _memory.store_hello(peer, body, hello)
    return seq, hello


def _split_seq(payload: bytes, at: int) -> tuple[int, bytes]:
    """Read the sequence number at offset `at`, and return it with the bytes that follow it.

    If there is no valid unsigned integer at that offset, the returned bytes are empty.
    """
    first = payload[at] if at < len(payload) else 0
    if first <= _FIXINT_MAX:
        return first, payload[at + 1 :]
    end = at + _INTEGER_SIZES.get(first, len(payload))
    return int.from_bytes(payload[at + 1 : end], "big"), payload[end:]


def _decode(payload: bytes, peer: str) -> tuple[int, Message]:
    layout, seq, body = _decode_envelope(payload, peer)
    get = body.get
    try:
        return seq, layout.make(*[read(get(key, default)) for key, read, default in layout.readers])
    except ValueError:
        # The fast path above does not know which field was invalid, so read them again.
        _raise_field_error(layout, body, peer)


def _raise_field_error(layout: MessageLayout, body: dict[object, object], peer: str) -> NoReturn:
    for key, read, default in layout.readers:
        value = body.get(key, default)
        if value is REQUIRED:
            raise ProtocolError(peer, f"{layout.name} without {key}")
        try:
            read(value)
        except ValueError as error:
            raise ProtocolError(peer, _field_error(layout, key, error, value)) from None
    raise AssertionError("a field that could not be read can be read now")


def _decode_envelope(payload: bytes, peer: str) -> tuple[MessageLayout, int, dict[object, object]]:
    try:
        if len(payload) > SHORT_SIZE:
            check_limits(payload)
        envelope = msgpack.unpackb(
            payload,
            use_list=False,
            max_str_len=STRING_SIZE_MAX,
            max_bin_len=STRING_SIZE_MAX,
            max_array_len=ITEMS_MAX,
            max_map_len=KEYS_MAX,
            max_ext_len=0,
        )
    except (ValueError, msgpack.UnpackException) as error:
        _refuse(peer, f"not a message: {error}")
    if type(envelope) is not tuple or len(envelope) != ENVELOPE_SIZE:
        _refuse(peer, f"not a message [number, group, seq, body]: {describe(envelope)}")
    number, group, seq, body = envelope
    if type(number) is not int or (layout := _BY_NUMBER.get(number)) is None:
        _refuse(peer, f"unknown message number {describe(number)}")
    if type(group) is not int or group != GROUP:
        _refuse(peer, f"unknown group {describe(group)}")
    if type(seq) is not int or not 0 <= seq <= U64_MAX:
        _refuse(peer, f"{layout.name}: seq is {describe(seq)}")
    if type(body) is not dict:
        _refuse(peer, f"{layout.name}: the body is {describe(body)}, not a map")
    return layout, seq, body


def _field_error(layout: MessageLayout, key: str, error: ValueError, value: object) -> str:
    return f"{layout.name}.{key} must be {error}, but is {describe(value)}"


def _refuse(peer: str, what: str) -> NoReturn:
    raise ProtocolError(peer, what)
