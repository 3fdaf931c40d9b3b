"""Which authkeys decrypt the key ring file, and how corruption is handled."""

import hashlib

import msgpack
import pytest

from tests.wire.samples import CLUSTER_ID
from watchdog.core.key_rotation import RETIRED_MAX, Key, KeyRing
from watchdog.wire import keyring
from watchdog.wire.keyring import KeyringError, RetiredKeyError, key_of, unpack_ring

A, B, C, D, OTHER = (key_of(bytes([letter]) * 32, CLUSTER_ID) for letter in b"abcde")
RING = KeyRing(C, new=D, retired=(A, B))


def packed(ring: KeyRing = RING, configured: Key = B) -> bytes:
    """The file of a daemon that was started with `configured`."""
    return keyring.pack_ring(ring, configured, CLUSTER_ID, bytes(range(keyring.RANDOM_SIZE)))


def test_the_configured_key_and_all_later_ones_open_the_file() -> None:
    """An earlier key is recognised as retired; an unknown one means a manual change."""
    assert [unpack_ring(packed(), key, CLUSTER_ID) for key in (B, C, D)] == [RING] * 3
    assert unpack_ring(packed(), OTHER, CLUSTER_ID) is None
    with pytest.raises(RetiredKeyError):
        unpack_ring(packed(), A, CLUSTER_ID)


def test_the_file_shows_no_key() -> None:
    """Checks run as the user who owns it."""
    assert not any(key.secret in packed() for key in (A, B, C, D))


def test_the_configured_key_opens_the_file_after_any_number_of_rotations() -> None:
    """Also when the list of retired keys has forgotten it."""
    later = [key_of(bytes([n]) * (32 if n else 4096), CLUSTER_ID) for n in range(RETIRED_MAX)]
    ring = KeyRing(C, old=B, retired=tuple(later))
    assert unpack_ring(packed(ring, A)[: keyring.SIZE_MAX], A, CLUSTER_ID) == ring


@pytest.mark.parametrize(("place", "text"), [(6, "format"), (19, "format"), (-1, "seal")])
def test_a_changed_file_is_refused(place: int, text: str) -> None:
    """Also with a new checksum."""
    body = bytearray(packed()[:-32])
    body[place] ^= 0x80
    with pytest.raises(KeyringError, match="checksum"):
        unpack_ring(bytes(body) + packed()[-32:], B, CLUSTER_ID)
    with pytest.raises(KeyringError, match=text):
        unpack_ring(bytes(body) + hashlib.sha256(body).digest(), B, CLUSTER_ID)


@pytest.mark.parametrize("value", [{"a": 1}, [b"short", None, None, []], [*[A.secret] * 3, []]])
def test_unknown_contents_are_refused(value: object) -> None:
    """A later version may have written them."""
    with pytest.raises(KeyringError):
        keyring.read_ring(msgpack.packb(value), CLUSTER_ID)


def test_a_proof_belongs_to_one_authkey_and_one_tls_key() -> None:
    """So it cannot be passed on."""
    proofs = {keyring.proof(key, CLUSTER_ID, tls) for key in (A, B) for tls in (b"x", b"y")}
    assert len(proofs) == 4
