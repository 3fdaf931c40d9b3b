"""Derives keys from the authkey, and encrypts the message that gives up a dead process's lease.

That message is the exit release ("will" in the protocol). It gives up all leases of one run of the
node process (an incarnation). The node process encrypts it at start-up, because the guardian has no
cryptography library. The guardian sends it after that process has exited and teardown is complete.
A replay is harmless, because the message only concerns a dead process. So the nonce is random and
no replay window is needed. The cipher is ChaCha20-Poly1305; the header is authenticated and
contains no node names. See docs/internals/protocol.md, "Exit releases".
"""

import struct
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from watchdog.core.messages import GONE_NO, INC_SIZE, Release, Tenure
from watchdog.wire.codec import decode, encode
from watchdog.wire.errors import ProtocolError
from watchdog.wire.fields import read_inc, read_name

SALT: Final = b"quorumdog/v1"
KEY_SIZE: Final = 32
AUTHKEY_SIZE_MIN: Final = 32
CLUSTER_ID_SIZE: Final = 32
NONCE_SIZE: Final = 12
TAG_SIZE: Final = 16
WILL_SIZE_MAX: Final = 256
WILL_VERSION: Final = 1
WILL_REASON: Final = "its node process died"
"""The reason text in a dead process's lease release. Receivers require this exact wording."""

_HEAD: Final = struct.Struct(f">BB{INC_SIZE}s")
"""Header of a dead process's lease release: version, key ID, process run ID."""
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
    """Encrypt the message that gives up the leases of the node process with the run ID `inc`.

    `nonce` must be NONCE_SIZE fresh random bytes. The result has at most WILL_SIZE_MAX bytes.
    """
    assert len(nonce) == NONCE_SIZE
    header = _HEAD.pack(WILL_VERSION, key_id, read_inc(inc))
    cipher = ChaCha20Poly1305(_will_key(authkey, cluster_id, inc, key_id))
    return header + nonce + cipher.encrypt(nonce, encode(will(read_name(node), inc)), header)


def open_exit_release(authkey: bytes, cluster_id: bytes, datagram: bytes) -> tuple[str, bytes]:
    """Decrypt a dead process's lease release into (node, run ID), or raise ProtocolError."""
    if not _HEAD.size + NONCE_SIZE + TAG_SIZE < len(datagram) <= WILL_SIZE_MAX:
        raise ProtocolError(UNKNOWN, f"invalid size for an exit release: {len(datagram)} bytes")
    version, key_id, inc = _HEAD.unpack_from(datagram)
    if version != WILL_VERSION:
        raise ProtocolError(UNKNOWN, f"exit release of version {version}; expected {WILL_VERSION}")
    header, rest = datagram[: _HEAD.size], datagram[_HEAD.size :]
    cipher = ChaCha20Poly1305(_will_key(authkey, cluster_id, inc, key_id))
    try:
        payload = cipher.decrypt(rest[:NONCE_SIZE], rest[NONCE_SIZE:], header)
    except InvalidTag:
        raise ProtocolError(
            UNKNOWN, "exit release encrypted with another key, or damaged"
        ) from None
    release = decode(payload, UNKNOWN)
    if not isinstance(release, Release) or release != will(release.tenure.node, inc):
        raise ProtocolError(UNKNOWN, "authenticated datagram is not its sender's exit release")
    return release.tenure.node, inc


def will(node: str, inc: bytes) -> Release:
    """Return the message that announces that process run `inc` has exited and holds no VIPs."""
    gone = Tenure(node, inc, GONE_NO)
    return Release(gone, term=0, successor=None, gone=True, was_on=True, reason=WILL_REASON)


def _will_key(authkey: bytes, cluster_id: bytes, inc: bytes, key_id: int) -> bytes:
    return derive(authkey, "will", cluster_id, key_id=key_id, context=inc)
