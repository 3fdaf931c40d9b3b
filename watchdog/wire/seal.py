"""Encrypts the UDP datagrams between nodes, with keys derived from the cluster's authkey.

`DatagramSession` encrypts election datagrams between this node process and one peer's node process.
Each run of a process has a random ID (incarnation), and the two sides exchange their IDs over TLS.
One key per direction is derived from both IDs. So the strictly increasing datagram number can serve
as the nonce, and datagrams to or from an earlier process cannot be decrypted. The header contains
no node names, only a session tag that both sides derive. A datagram with an unknown tag is dropped
without decryption. `ReplayWindow` detects replays. See docs/internals/protocol.md, "Rounds by UDP".

`seal_exit_release` encrypts the message that gives up a dead process's lease. That message is the
exit release ("will" in the protocol). It gives up all leases of one run of the node process (an
incarnation). The node process encrypts it at start-up, because the guardian has no cryptography
library. The guardian sends it after that process has exited and teardown is complete. A replay is
harmless, because the message only concerns a dead process. So the nonce is random and no replay
window is needed. The cipher is ChaCha20-Poly1305; the header is authenticated and contains no node
names. See docs/internals/protocol.md, "Exit releases".
"""

import struct
from typing import Final, NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from watchdog.core.messages import GONE_NO, INC_SIZE, Release, Tenure
from watchdog.wire.codec import ProtocolError, decode, encode
from watchdog.wire.fields import read_inc, read_name

SALT: Final = b"quorumdog/v1"
KEY_SIZE: Final = 32
AUTHKEY_SIZE_MIN: Final = 32
CLUSTER_ID_SIZE: Final = 32
NONCE_SIZE: Final = 12
TAG_SIZE: Final = 16
EXIT_RELEASE_SIZE_MAX: Final = 256
EXIT_RELEASE_VERSION: Final = 1
EXIT_RELEASE_REASON: Final = "its node process died"
"""The reason text in a dead process's lease release. Receivers require this exact wording."""

_EXIT_RELEASE_HEAD: Final = struct.Struct(f">BB{INC_SIZE}s")
"""The cleartext header of the message that gives up the lease of a dead node process.

It has the format version, the key ID, and the random ID (incarnation) of that process.
"""
UNKNOWN: Final = "unknown sender"
"""The peer name used in errors about a datagram that could not be authenticated."""


def derive(
    authkey: bytes,
    label: str,
    cluster_id: bytes,
    *,
    key_id: int = 0,
    context: bytes = b"",
    size: int = KEY_SIZE,
) -> bytes:
    """Derive a purpose-specific key from `authkey` with HKDF-SHA256.

    `label` names the purpose; each cluster and key ID gets a different key. `context` narrows the
    scope further, for example to one incarnation, and must have a fixed length for each label.
    """
    assert len(authkey) >= AUTHKEY_SIZE_MIN
    assert len(cluster_id) == CLUSTER_ID_SIZE
    info = label.encode("ascii") + b"|" + cluster_id + bytes([key_id]) + context
    return HKDF(algorithm=SHA256(), length=size, salt=SALT, info=info).derive(authkey)


def seal_exit_release(
    authkey: bytes, cluster_id: bytes, node: str, inc: bytes, nonce: bytes, key_id: int = 0
) -> bytes:
    """Encrypt the message that gives up the leases of the node process with the random ID `inc`.

    `nonce` must be NONCE_SIZE fresh random bytes. The result has at most EXIT_RELEASE_SIZE_MAX
    bytes.
    """
    assert len(nonce) == NONCE_SIZE
    header = _EXIT_RELEASE_HEAD.pack(EXIT_RELEASE_VERSION, key_id, read_inc(inc))
    cipher = ChaCha20Poly1305(_exit_release_key(authkey, cluster_id, inc, key_id))
    return (
        header + nonce + cipher.encrypt(nonce, encode(exit_release(read_name(node), inc)), header)
    )


def open_exit_release(authkey: bytes, cluster_id: bytes, datagram: bytes) -> tuple[str, bytes]:
    """Decrypt a message from `seal_exit_release`. Raises ProtocolError if it is invalid.

    Return the name of the node, and the random ID of its process that has exited.
    """
    if not _EXIT_RELEASE_HEAD.size + NONCE_SIZE + TAG_SIZE < len(datagram) <= EXIT_RELEASE_SIZE_MAX:
        raise ProtocolError(UNKNOWN, f"invalid size for an exit release: {len(datagram)} bytes")
    version, key_id, inc = _EXIT_RELEASE_HEAD.unpack_from(datagram)
    if version != EXIT_RELEASE_VERSION:
        raise ProtocolError(
            UNKNOWN, f"exit release of version {version}; expected {EXIT_RELEASE_VERSION}"
        )
    header, rest = datagram[: _EXIT_RELEASE_HEAD.size], datagram[_EXIT_RELEASE_HEAD.size :]
    cipher = ChaCha20Poly1305(_exit_release_key(authkey, cluster_id, inc, key_id))
    try:
        payload = cipher.decrypt(rest[:NONCE_SIZE], rest[NONCE_SIZE:], header)
    except InvalidTag:
        raise ProtocolError(
            UNKNOWN, "exit release encrypted with another key, or damaged"
        ) from None
    release = decode(payload, UNKNOWN)
    if not isinstance(release, Release) or release != exit_release(release.tenure.node, inc):
        raise ProtocolError(UNKNOWN, "authenticated datagram is not its sender's exit release")
    return release.tenure.node, inc


def exit_release(node: str, inc: bytes) -> Release:
    """Return the message that `node` holds no VIPs and its process with the ID `inc` has exited."""
    gone = Tenure(node, inc, GONE_NO)
    return Release(gone, term=0, successor=None, gone=True, was_on=True, reason=EXIT_RELEASE_REASON)


def _exit_release_key(authkey: bytes, cluster_id: bytes, inc: bytes, key_id: int) -> bytes:
    return derive(authkey, "will", cluster_id, key_id=key_id, context=inc)


DATAGRAM_VERSION: Final = 0x81
"""The first byte of a datagram with an election message.

It distinguishes these datagrams from the other kinds that arrive at the same UDP port.
"""
PROBE_VERSION: Final = 0x82
"""The first byte of a datagram that tests a network link (`LinkProbe`).

Probes are encrypted with the same keys as election datagrams, but are numbered separately.
"""
KEY_ID: Final = 0
SESSION_TAG_SIZE: Final = 8
NUMBER_MAX: Final = 2**64 - 1

_HEAD: Final = struct.Struct(f">BB{SESSION_TAG_SIZE}sQ")
"""Authenticated datagram header: version, key ID, session tag, datagram number."""
_ACKNOWLEDGED: Final = struct.Struct(">Q")
_NONCE: Final = struct.Struct(">4xQ")
_PROBE_NONCE: Final = struct.Struct(">B3xQ")
"""The nonce of a link probe. Its first byte keeps it distinct from that of any other datagram."""
_RECEIVED: Final = struct.Struct(">QQ")
PROBE_SIZE: Final = _HEAD.size + _RECEIVED.size + TAG_SIZE

OVERHEAD: Final = _HEAD.size + _ACKNOWLEDGED.size + TAG_SIZE
DATAGRAM_SIZE_MAX: Final = 1200
"""Maximum datagram size, which every network carries without fragmentation (RFC 9000, 14)."""
PAYLOAD_SIZE_MAX: Final = DATAGRAM_SIZE_MAX - OVERHEAD


class DatagramHeader(NamedTuple):
    """The cleartext header of a datagram; untrusted until the datagram is authenticated."""

    tag: bytes
    number: int


class OpenedDatagram(NamedTuple):
    """A decrypted datagram. `acknowledged` is the highest datagram number its sender received."""

    acknowledged: int
    payload: bytes


class LinkProbe(NamedTuple):
    """A datagram that tests one of the two network links to a peer.

    Probes are sent periodically over both links, and `round` numbers these repetitions. `link` is 0
    or 1. `received` has the highest `round` that has arrived from the peer on each link, or 0.
    """

    round: int
    link: int
    received: tuple[int, int]


class DatagramSession:
    """The two keys, one for each direction, between this process and one process of a peer."""

    def __init__(
        self, authkey: bytes, cluster_id: bytes, ours: bytes, theirs: bytes, key_id: int = KEY_ID
    ) -> None:
        """Derive the session keys from the random run IDs of this process and of the peer's."""
        assert len(ours) == len(theirs) == INC_SIZE
        out = _material(authkey, cluster_id, ours + theirs, key_id)
        into = _material(authkey, cluster_id, theirs + ours, key_id)
        self.tag = into[KEY_SIZE:]
        """The value in a datagram's header that identifies it as coming from this peer process."""
        self._key_id = key_id
        self._sending_tag = out[KEY_SIZE:]
        self._sealing = ChaCha20Poly1305(out[:KEY_SIZE])
        self._opening = ChaCha20Poly1305(into[:KEY_SIZE])

    def seal(self, number: int, acknowledged: int, payload: bytes) -> bytes:
        """Return `payload` as an encrypted datagram. `number` is the nonce: never reuse it."""
        assert 0 < number <= NUMBER_MAX
        assert len(payload) <= PAYLOAD_SIZE_MAX
        head = _HEAD.pack(DATAGRAM_VERSION, self._key_id, self._sending_tag, number)
        plain = _ACKNOWLEDGED.pack(acknowledged) + payload
        return head + self._sealing.encrypt(_NONCE.pack(number), plain, head)

    def open(self, datagram: bytes, number: int) -> OpenedDatagram:
        """Decrypt datagram `number`. Raises ProtocolError if authentication fails."""
        plain = self._decrypt(datagram, _NONCE.pack(number))
        (acknowledged,) = _ACKNOWLEDGED.unpack_from(plain)
        return OpenedDatagram(acknowledged, plain[_ACKNOWLEDGED.size :])

    def seal_probe(self, probe: LinkProbe) -> bytes:
        """Return `probe` as a datagram. Its round and link form the nonce: never reuse them."""
        number = 2 * probe.round + probe.link
        head = _HEAD.pack(PROBE_VERSION, self._key_id, self._sending_tag, number)
        nonce = _PROBE_NONCE.pack(PROBE_VERSION, number)
        return head + self._sealing.encrypt(nonce, _RECEIVED.pack(*probe.received), head)

    def open_probe(self, datagram: bytes) -> LinkProbe:
        """Decrypt a link probe, whose size `probe_tag` has checked. Raises ProtocolError."""
        number = _HEAD.unpack_from(datagram)[-1]
        plain = self._decrypt(datagram, _PROBE_NONCE.pack(PROBE_VERSION, number))
        return LinkProbe(number // 2, number % 2, _RECEIVED.unpack(plain))

    def _decrypt(self, datagram: bytes, nonce: bytes) -> bytes:
        try:
            return self._opening.decrypt(nonce, datagram[_HEAD.size :], datagram[: _HEAD.size])
        except InvalidTag:
            what = "datagram encrypted with another key, or damaged"
            raise ProtocolError(UNKNOWN, what) from None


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
    if not OVERHEAD < len(datagram) <= DATAGRAM_SIZE_MAX:
        raise ProtocolError(UNKNOWN, f"invalid size for a datagram: {len(datagram)} bytes")
    version, key_id, tag, number = _HEAD.unpack_from(datagram)
    if (version, key_id) != (DATAGRAM_VERSION, KEY_ID):
        expected = f"{DATAGRAM_VERSION} with {KEY_ID}"
        what = f"datagram version {version} with key {key_id}; expected {expected}"
        raise ProtocolError(UNKNOWN, what)
    return DatagramHeader(tag, number)


def _material(authkey: bytes, cluster_id: bytes, context: bytes, key_id: int) -> bytes:
    size = KEY_SIZE + SESSION_TAG_SIZE
    return derive(authkey, "udp", cluster_id, key_id=key_id, context=context, size=size)
