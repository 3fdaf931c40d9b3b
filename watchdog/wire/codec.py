"""Encodes and decodes peer messages as the msgpack array `[number, group, seq, {key: value}]`.

For any input, `decode` raises only ProtocolError and allocates a bounded amount of memory. Unknown
keys are ignored, because a newer peer may send more; unknown message numbers and groups are
rejected. `encode` checks the same limits and raises ValueError, since a violation there is a local
bug. See docs/internals/protocol.md; `layouts` lists the fields of each message.
"""

from collections.abc import Callable
from typing import Final, NamedTuple, NoReturn

import msgpack

from watchdog.core.messages import Hello, Message
from watchdog.wire.errors import ProtocolError
from watchdog.wire.fields import ITEMS_MAX, U64_MAX, describe
from watchdog.wire.frames import FRAME_SIZE_MAX
from watchdog.wire.layouts import LAYOUTS, REQUIRED, MessageLayout
from watchdog.wire.limits import SHORT_SIZE, check_limits

GROUP: Final = 0
"""A reserved field of every message. Released versions refuse any other value."""
KEYS_MAX: Final = 64
STRING_SIZE_MAX: Final = 1024
"""Maximum string size in bytes: 256 characters of up to four bytes each."""

HELLOS_MAX: Final = 128
"""Number of peers whose last status message is cached; it stays the same for hours."""

ENVELOPE_SIZE: Final = 4
_BY_NUMBER: Final = {layout.number: layout for layout in LAYOUTS}
_BY_CLASS: Final = {layout.make: layout for layout in LAYOUTS}
_ARRAY: Final = bytes([0x90 + ENVELOPE_SIZE])
_pack: Final[Callable[[object], bytes]] = msgpack.Packer().pack
_HEADS: Final = {number: _ARRAY + _pack(number) + _pack(GROUP) for number in _BY_NUMBER}
"""Maps a message number to the encoded bytes that precede `seq`."""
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
    """Return the frame payload for `message`. Its TCP and UDP copies use the same `seq`."""
    return pack(message).numbered(seq)


def pack(message: Message) -> Packed:
    """Encode the receiver-independent part of `message`. The result is cached per object."""
    kind = type(message)
    known = _memory.packed.get(kind)
    if known is None or known[0] is not message:
        known = _memory.packed[kind] = message, _packed(message, _BY_CLASS[kind])
    return known[1]


def _packed(message: Message, layout: MessageLayout) -> Packed:
    body = {}
    for key, kind, default in layout.fields:
        value = getattr(message, key)
        if key in layout.added and value == default:
            continue
        try:
            value = kind.write(value) if kind.write else value
            kind.read(value)
        except ValueError as error:
            raise ValueError(_field_error(layout, key, error, value)) from None
        body[key] = value
    packed = Packed(_HEADS[layout.number], _pack(body))
    if "facts" in body and len(packed.numbered(U64_MAX)) > FRAME_SIZE_MAX:
        del body["facts"]  # they are only displayed, and the rest always fits
        return packed._replace(body=_pack(body))
    return packed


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
    """Return (sequence number at offset `at`, remaining bytes); the bytes are empty on an error."""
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
