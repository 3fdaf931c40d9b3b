"""Seals datagrams from one incarnation of this node to one incarnation of a peer.

Both incarnations are known from TLS. They make one key for each direction, so the number of a
datagram, which only rises, can be its nonce. Nothing sealed for or by a process that has ended can
be opened. The header has no names, only a tag that both sides derive: a datagram with an unknown
tag is dropped before any cryptography. `wire.window` decides whether a number is new.
docs/protocol.md, "Rounds by UDP".
"""

import struct
from typing import Final, NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from watchdog.core.messages import INC_SIZE
from watchdog.wire.errors import ProtocolError
from watchdog.wire.seal import KEY_SIZE, TAG_SIZE, UNKNOWN, derive

VERSION: Final = 0x81
"""The first byte. That of a will is below 0x80."""
KEY_ID: Final = 0
SESSION_TAG_SIZE: Final = 8
NUMBER_MAX: Final = 2**64 - 1

_HEAD: Final = struct.Struct(f">BB{SESSION_TAG_SIZE}sQ")
"""Version, key id, tag of the session, number. All of it is authenticated."""
_ACKNOWLEDGED: Final = struct.Struct(">Q")
_NONCE: Final = struct.Struct(">4xQ")

OVERHEAD: Final = _HEAD.size + _ACKNOWLEDGED.size + TAG_SIZE
SIZE_MAX: Final = 1200
"""Bytes that every network carries in one piece (RFC 9000, 14)."""
PAYLOAD_SIZE_MAX: Final = SIZE_MAX - OVERHEAD


class DatagramHeader(NamedTuple):
    """What can be read without the key. It is not trusted before the seal was checked."""

    tag: bytes
    number: int


class OpenedDatagram(NamedTuple):
    """The contents of a datagram: the newest number that the sender has received, and a message."""

    acknowledged: int
    payload: bytes


class DatagramSession:
    """Seals datagrams from one process of this node to one of a peer, and opens the answers."""

    def __init__(
        self, authkey: bytes, cluster_id: bytes, ours: bytes, theirs: bytes, key_id: int = KEY_ID
    ) -> None:
        """`ours` and `theirs` are incarnations."""
        assert len(ours) == len(theirs) == INC_SIZE
        out = _material(authkey, cluster_id, ours + theirs, key_id)
        into = _material(authkey, cluster_id, theirs + ours, key_id)
        self.tag = into[KEY_SIZE:]
        """The tag of the datagrams from the peer."""
        self._key_id = key_id
        self._sending_tag = out[KEY_SIZE:]
        self._sealing = ChaCha20Poly1305(out[:KEY_SIZE])
        self._opening = ChaCha20Poly1305(into[:KEY_SIZE])

    def seal(self, number: int, acknowledged: int, payload: bytes) -> bytes:
        """The datagram. Never use a number twice; `payload` has at most PAYLOAD_SIZE_MAX bytes."""
        assert 0 < number <= NUMBER_MAX
        assert len(payload) <= PAYLOAD_SIZE_MAX
        head = _HEAD.pack(VERSION, self._key_id, self._sending_tag, number)
        plain = _ACKNOWLEDGED.pack(acknowledged) + payload
        return head + self._sealing.encrypt(_NONCE.pack(number), plain, head)

    def open(self, datagram: bytes, number: int) -> OpenedDatagram:
        """The contents of datagram `number`; ProtocolError if the peer did not seal it."""
        head, sealed = datagram[: _HEAD.size], datagram[_HEAD.size :]
        try:
            plain = self._opening.decrypt(_NONCE.pack(number), sealed, head)
        except InvalidTag:
            raise ProtocolError(UNKNOWN, "round sealed with another key, or damaged") from None
        (acknowledged,) = _ACKNOWLEDGED.unpack_from(plain)
        return OpenedDatagram(acknowledged, plain[_ACKNOWLEDGED.size :])


def is_round(datagram: bytes) -> bool:
    """True if the datagram claims to be a round, not a will."""
    return datagram[:1] == b"\x81"


def read_head(datagram: bytes) -> DatagramHeader:
    """The tag and the number that a datagram claims; ProtocolError if it is no round."""
    if not OVERHEAD < len(datagram) <= SIZE_MAX:
        raise ProtocolError(UNKNOWN, f"no round has this shape: {len(datagram)} bytes")
    version, key_id, tag, number = _HEAD.unpack_from(datagram)
    if (version, key_id) != (VERSION, KEY_ID):
        what = f"round of version {version} with key {key_id}; known is {VERSION} with {KEY_ID}"
        raise ProtocolError(UNKNOWN, what)
    return DatagramHeader(tag, number)


def _material(authkey: bytes, cluster_id: bytes, context: bytes, key_id: int) -> bytes:
    """The key and the tag of one direction."""
    size = KEY_SIZE + SESSION_TAG_SIZE
    return derive(authkey, "udp", cluster_id, key_id=key_id, context=context, size=size)
