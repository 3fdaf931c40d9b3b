"""Encrypts election datagrams between this node process and one peer's node process.

Each run of a process has a random ID (incarnation), and the two sides exchange their IDs over TLS.
One key per direction is derived from both IDs. So the strictly increasing datagram number can serve
as the nonce, and datagrams to or from an earlier process cannot be decrypted. The header contains
no node names, only a session tag that both sides derive. A datagram with an unknown tag is dropped
without decryption. `ReplayWindow` detects replays. See docs/internals/protocol.md, "Rounds by UDP".
"""

import struct
from typing import Final, NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from watchdog.core.messages import INC_SIZE
from watchdog.wire.errors import ProtocolError
from watchdog.wire.seal import KEY_SIZE, TAG_SIZE, UNKNOWN, derive

VERSION: Final = 0x81
"""First byte of an election datagram. An exit release starts below 0x80."""
PROBE_VERSION: Final = 0x82
"""First byte of a link probe, which has the keys of the session but its own numbers."""
KEY_ID: Final = 0
SESSION_TAG_SIZE: Final = 8
NUMBER_MAX: Final = 2**64 - 1

_HEAD: Final = struct.Struct(f">BB{SESSION_TAG_SIZE}sQ")
"""Authenticated datagram header: version, key ID, session tag, datagram number."""
_ACKNOWLEDGED: Final = struct.Struct(">Q")
_NONCE: Final = struct.Struct(">4xQ")
_PROBE_NONCE: Final = struct.Struct(">B3xQ")
"""PROBE_VERSION and the number. Its first byte keeps it apart from every `_NONCE`."""
_RECEIVED: Final = struct.Struct(">QQ")
PROBE_SIZE: Final = _HEAD.size + _RECEIVED.size + TAG_SIZE

OVERHEAD: Final = _HEAD.size + _ACKNOWLEDGED.size + TAG_SIZE
SIZE_MAX: Final = 1200
"""Maximum datagram size, which every network carries without fragmentation (RFC 9000, 14)."""
PAYLOAD_SIZE_MAX: Final = SIZE_MAX - OVERHEAD


class DatagramHeader(NamedTuple):
    """The cleartext header of a datagram; untrusted until the datagram is authenticated."""

    tag: bytes
    number: int


class OpenedDatagram(NamedTuple):
    """A decrypted datagram. `acknowledged` is the highest datagram number its sender received."""

    acknowledged: int
    payload: bytes


class LinkProbe(NamedTuple):
    """Tests one of two links. `received` has the receiver's newest round on each link, or 0."""

    round: int
    link: int
    received: tuple[int, int]


class DatagramSession:
    def __init__(
        self, authkey: bytes, cluster_id: bytes, ours: bytes, theirs: bytes, key_id: int = KEY_ID
    ) -> None:
        """Derive the session keys from the random run IDs of this process and of the peer's."""
        assert len(ours) == len(theirs) == INC_SIZE
        out = _material(authkey, cluster_id, ours + theirs, key_id)
        into = _material(authkey, cluster_id, theirs + ours, key_id)
        self.tag = into[KEY_SIZE:]
        """The session tag carried by datagrams from the peer."""
        self._key_id = key_id
        self._sending_tag = out[KEY_SIZE:]
        self._sealing = ChaCha20Poly1305(out[:KEY_SIZE])
        self._opening = ChaCha20Poly1305(into[:KEY_SIZE])

    def seal(self, number: int, acknowledged: int, payload: bytes) -> bytes:
        """Return `payload` as an encrypted datagram. `number` is the nonce: never reuse it."""
        assert 0 < number <= NUMBER_MAX
        assert len(payload) <= PAYLOAD_SIZE_MAX
        head = _HEAD.pack(VERSION, self._key_id, self._sending_tag, number)
        plain = _ACKNOWLEDGED.pack(acknowledged) + payload
        return head + self._sealing.encrypt(_NONCE.pack(number), plain, head)

    def open(self, datagram: bytes, number: int) -> OpenedDatagram:
        """Decrypt datagram `number`. Raises ProtocolError if authentication fails."""
        head, sealed = datagram[: _HEAD.size], datagram[_HEAD.size :]
        try:
            plain = self._opening.decrypt(_NONCE.pack(number), sealed, head)
        except InvalidTag:
            raise ProtocolError(
                UNKNOWN, "datagram encrypted with another key, or damaged"
            ) from None
        (acknowledged,) = _ACKNOWLEDGED.unpack_from(plain)
        return OpenedDatagram(acknowledged, plain[_ACKNOWLEDGED.size :])

    def seal_probe(self, probe: LinkProbe) -> bytes:
        """Return `probe` as a datagram. Its round and link form the nonce: never reuse them."""
        number = 2 * probe.round + probe.link
        head = _HEAD.pack(PROBE_VERSION, self._key_id, self._sending_tag, number)
        nonce = _PROBE_NONCE.pack(PROBE_VERSION, number)
        return head + self._sealing.encrypt(nonce, _RECEIVED.pack(*probe.received), head)

    def open_probe(self, datagram: bytes) -> LinkProbe:
        """Decrypt a datagram that `probe_tag` accepts. Raises ProtocolError."""
        head, sealed = datagram[: _HEAD.size], datagram[_HEAD.size :]
        number = _HEAD.unpack(head)[-1]
        try:
            plain = self._opening.decrypt(_PROBE_NONCE.pack(PROBE_VERSION, number), sealed, head)
        except InvalidTag:
            raise ProtocolError(
                UNKNOWN, "datagram encrypted with another key, or damaged"
            ) from None
        return LinkProbe(number // 2, number % 2, _RECEIVED.unpack(plain))


def probe_tag(datagram: bytes) -> bytes | None:
    """Return the session tag of a link probe, or None if `datagram` is not a link probe."""
    if len(datagram) != PROBE_SIZE or datagram[0] != PROBE_VERSION:
        return None
    return bytes(_HEAD.unpack_from(datagram)[2])


def is_round(datagram: bytes) -> bool:
    """Return True for an election datagram, and False for others, such as an exit release."""
    return datagram[:1] == b"\x81"


def read_head(datagram: bytes) -> DatagramHeader:
    """Parse the unauthenticated header of a session datagram. Raises ProtocolError."""
    if not OVERHEAD < len(datagram) <= SIZE_MAX:
        raise ProtocolError(UNKNOWN, f"invalid size for a datagram: {len(datagram)} bytes")
    version, key_id, tag, number = _HEAD.unpack_from(datagram)
    if (version, key_id) != (VERSION, KEY_ID):
        what = f"datagram version {version} with key {key_id}; expected {VERSION} with {KEY_ID}"
        raise ProtocolError(UNKNOWN, what)
    return DatagramHeader(tag, number)


def _material(authkey: bytes, cluster_id: bytes, context: bytes, key_id: int) -> bytes:
    size = KEY_SIZE + SESSION_TAG_SIZE
    return derive(authkey, "udp", cluster_id, key_id=key_id, context=context, size=size)
