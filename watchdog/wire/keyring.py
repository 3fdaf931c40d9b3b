"""Encodes a node's current cluster keys (key ring) for the file `keys` in its data directory.

The file is encrypted, because the health checks and the web process run as the owner of that
directory and must not obtain a key. The key in `authkey_file` decrypts it. The operator may replace
that key after a rotation, so the key from daemon start and every later key all work. Earlier keys
are listed only by ID, so that a restored old `authkey_file` is recognised. See
docs/internals/protocol.md, "File of keys".
"""

import hashlib
import struct
from typing import Final

import msgpack
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from watchdog.authkey import RING_FILE
from watchdog.core.key_rotation import RETIRED_MAX, Key, KeyRing, superseded
from watchdog.wire.seal import AUTHKEY_SIZE_MIN, KEY_SIZE, NONCE_SIZE, TAG_SIZE, derive

FILE_NAME: Final = RING_FILE
SIZE_MAX: Final = 16_384
MARK_SIZE: Final = 16
RANDOM_SIZE: Final = NONCE_SIZE + KEY_SIZE
_MAGIC: Final = b"QDKEYS\x01"
_HEAD: Final = struct.Struct(f">{len(_MAGIC)}s{NONCE_SIZE}sB")
"""File header: magic with version, nonce, number of entries."""
_ENTRY: Final = struct.Struct(f">{MARK_SIZE}s{KEY_SIZE + TAG_SIZE}s")
"""One entry of the file header: the ID of a cluster key, and the file's own encryption key.

The file's key is encrypted with that cluster key. It is replaced by zeros if the cluster key is too
old to be allowed to open the file.
"""
_SUM_SIZE: Final = 32


class KeyringError(Exception):
    """The key ring file is corrupt or has an unknown version. The message never contains a key."""


class RetiredKeyError(Exception):
    """The configured authkey has been retired and can no longer decrypt the key ring file."""


def key_of(secret: bytes, cluster_id: bytes) -> Key:
    return Key(derive(secret, "mark", cluster_id, size=MARK_SIZE), secret)


def proof(key: Key, cluster_id: bytes, public_key: bytes) -> bytes:
    """Return a value that proves to a peer that its sender knows the cluster key `key`.

    The value depends on the sender's TLS key `public_key`, so another node cannot replay it.
    """
    return derive(key.secret, "proof", cluster_id, context=hashlib.sha256(public_key).digest())


def pack_ring(ring: KeyRing, configured: Key, cluster_id: bytes, random: bytes) -> bytes:
    """Return the encrypted key ring file.

    `configured` is the key from `authkey_file`; `random` is RANDOM_SIZE fresh random bytes.
    """
    nonce, inner = random[:NONCE_SIZE], random[NONCE_SIZE:]
    keys = [*ring.retired, *ring.accepted]
    if configured not in keys:
        keys.insert(0, configured)
    earlier = superseded(ring, configured)
    head = _HEAD.pack(_MAGIC, nonce, len(keys))
    for key in keys:
        sealed = b"" if key in earlier else _cipher(key, cluster_id).encrypt(nonce, inner, None)
        head += _ENTRY.pack(key.mark, sealed)
    present = [key and key.secret for key in (ring.used, ring.new, ring.old)]
    plain = msgpack.packb([*present, [key.secret for key in ring.retired]])
    body = head + ChaCha20Poly1305(inner).encrypt(nonce, plain, head)
    return body + hashlib.sha256(body).digest()


def unpack_ring(data: bytes, configured: Key, cluster_id: bytes) -> KeyRing | None:
    """Decrypt a key ring file; return None if it has no entry for the `configured` key.

    Raises KeyringError, RetiredKeyError.
    """
    body = data[:-_SUM_SIZE]
    if len(body) < _HEAD.size or hashlib.sha256(body).digest() != data[-_SUM_SIZE:]:
        raise KeyringError("the checksum does not match")
    magic, nonce, count = _HEAD.unpack_from(body)
    end = _HEAD.size + count * _ENTRY.size
    if magic != _MAGIC or end > len(body):
        raise KeyringError("it has an unknown format")
    sealed = dict(_ENTRY.iter_unpack(body[_HEAD.size : end])).get(configured.mark)
    if sealed is None:
        return None
    if not any(sealed):
        raise RetiredKeyError
    try:
        inner = _cipher(configured, cluster_id).decrypt(nonce, sealed, None)
        plain = ChaCha20Poly1305(inner).decrypt(nonce, body[end:], body[:end])
    except InvalidTag:
        raise KeyringError("its seal is not valid") from None
    return read_ring(plain, cluster_id)


def read_ring(plain: bytes, cluster_id: bytes) -> KeyRing:
    """Parse the decrypted contents of a key ring file. Raises KeyringError."""

    def read(value: object) -> Key:
        if type(value) is not bytes or len(value) < AUTHKEY_SIZE_MIN:
            raise KeyringError("it has an entry that is not a key")
        return key_of(value, cluster_id)

    try:
        array = msgpack.unpackb(plain, max_array_len=RETIRED_MAX, max_map_len=0)
    except (ValueError, msgpack.UnpackException):
        array = None
    match array:
        case [used, new, old, list(retired)] if new is None or old is None:
            newer, older = (None if value is None else read(value) for value in (new, old))
            return KeyRing(read(used), newer, older, tuple(map(read, retired)))
        case _:
            raise KeyringError("it has unknown contents")


def _cipher(key: Key, cluster_id: bytes) -> ChaCha20Poly1305:
    return ChaCha20Poly1305(derive(key.secret, "keys", cluster_id))
