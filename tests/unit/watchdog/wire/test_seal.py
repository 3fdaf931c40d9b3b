"""Every purpose has its own key, and an exit release applies to only one incarnation."""

import pytest
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from tests.wire.samples import AUTHKEY, CLUSTER_ID, INC, NONCE, OTHER_INC
from watchdog.core.messages import Nack, Release, Tenure
from watchdog.wire import seal
from watchdog.wire.codec import encode
from watchdog.wire.errors import ProtocolError

OTHER_KEY = bytes(32)
LONGEST = "n" * 63


def will(node: str = "alpha", nonce: bytes = NONCE) -> bytes:
    """Return the exit release of the sample incarnation."""
    return seal.seal_exit_release(AUTHKEY, CLUSTER_ID, node, INC, nonce)


def test_an_exit_release_decrypts_to_its_node_and_incarnation() -> None:
    """It contains nothing else."""
    assert seal.open_exit_release(AUTHKEY, CLUSTER_ID, will()) == ("alpha", INC)


def test_the_longest_exit_release_fits_the_guardians_packet() -> None:
    """Its field there has a fixed size."""
    assert len(will(LONGEST)) <= seal.WILL_SIZE_MAX
    assert seal.open_exit_release(AUTHKEY, CLUSTER_ID, will(LONGEST)) == (LONGEST, INC)


def test_an_exit_release_has_no_names_in_cleartext() -> None:
    """The receiver finds the key by the incarnation, which means nothing to a listener."""
    assert INC in will()
    assert b"alpha" not in will()
    assert b"tenure" not in will()
    assert will() != will(nonce=bytes(12))


def test_no_byte_of_an_exit_release_can_be_changed() -> None:
    """Header, nonce, text and tag are authenticated."""
    good = will()
    for place in range(len(good)):
        for change in (1, 0x80, 0xFF):
            bad = bytearray(good)
            bad[place] ^= change
            with pytest.raises(ProtocolError):
                seal.open_exit_release(AUTHKEY, CLUSTER_ID, bytes(bad))


def test_a_truncated_or_padded_exit_release_is_refused() -> None:
    """Cut off at any place, or with bytes after its end."""
    good = will()
    for size in range(len(good)):
        with pytest.raises(ProtocolError):
            seal.open_exit_release(AUTHKEY, CLUSTER_ID, good[:size])
    for more in (1, 200, 65_000):
        with pytest.raises(ProtocolError):
            seal.open_exit_release(AUTHKEY, CLUSTER_ID, good + bytes(more))


def test_another_cluster_or_key_cannot_decrypt_an_exit_release() -> None:
    """The error names no node, because the header proves nothing."""
    for authkey, cluster_id in ((OTHER_KEY, CLUSTER_ID), (AUTHKEY, bytes(32))):
        with pytest.raises(ProtocolError, match="another key") as caught:
            seal.open_exit_release(authkey, cluster_id, will())
        assert caught.value.peer == seal.UNKNOWN


def forge(header_inc: bytes, payload: bytes) -> bytes:
    """Return a datagram that is encrypted with the right key but is not an exit release."""
    key = seal._will_key(AUTHKEY, CLUSTER_ID, header_inc, 0)
    header = bytes([seal.WILL_VERSION, 0]) + header_inc
    return header + NONCE + ChaCha20Poly1305(key).encrypt(NONCE, payload, header)


LIVING = Release(Tenure("alpha", INC, 7), 0, None, gone=True, was_on=True)


@pytest.mark.parametrize(
    ("datagram", "words"),
    [
        (forge(INC, encode(seal.will("alpha", OTHER_INC))), "not its sender"),
        (forge(INC, encode(LIVING)), "not its sender"),
        (forge(INC, encode(Nack(1, leading=True, reason=""))), "not its sender"),
        (forge(INC, b"garbage"), "not a message"),
    ],
)
def test_a_member_cannot_seal_anything_but_its_own_release(datagram: bytes, words: str) -> None:
    """The right key alone does not make a datagram an exit release."""
    with pytest.raises(ProtocolError, match=words):
        seal.open_exit_release(AUTHKEY, CLUSTER_ID, datagram)


def test_version_and_key_id_are_read_from_the_header() -> None:
    """So keys can be replaced node by node later."""
    rotated = seal.seal_exit_release(AUTHKEY, CLUSTER_ID, "alpha", INC, NONCE, key_id=3)
    assert rotated[:2] == bytes([seal.WILL_VERSION, 3])
    assert seal.open_exit_release(AUTHKEY, CLUSTER_ID, rotated) == ("alpha", INC)
    with pytest.raises(ProtocolError, match="exit release of version 9; expected 1"):
        seal.open_exit_release(AUTHKEY, CLUSTER_ID, b"\x09" + rotated[1:])


def test_every_derivation_input_changes_the_key() -> None:
    """A key with two purposes would help an attacker."""
    keys = {
        seal.derive(AUTHKEY, "will", CLUSTER_ID),
        seal.derive(AUTHKEY, "ca", CLUSTER_ID),
        seal.derive(AUTHKEY, "will", bytes(32)),
        seal.derive(OTHER_KEY, "will", CLUSTER_ID),
        seal.derive(AUTHKEY, "will", CLUSTER_ID, key_id=1),
        seal.derive(AUTHKEY, "will", CLUSTER_ID, context=INC),
        seal.derive(AUTHKEY, "will", CLUSTER_ID, context=OTHER_INC),
    }
    assert len(keys) == 7
    assert {len(key) for key in keys} == {seal.KEY_SIZE}


def test_keys_are_the_same_in_every_version_of_this_program() -> None:
    """Nodes of two versions derive the same certificate authority (see also RFC 5869)."""
    assert seal.derive(AUTHKEY, "ca", CLUSTER_ID).hex() == (
        "f528c1f1cf5f41861508922593eb95693c9e13c92eacf09ded638d4ad927ba98"
    )
    assert len(seal.derive(AUTHKEY, "ca", CLUSTER_ID, size=48)) == 48


@pytest.mark.parametrize(("authkey", "cluster_id"), [(b"short", CLUSTER_ID), (AUTHKEY, b"id")])
def test_a_short_key_or_invalid_cluster_id_fails_an_assertion(
    authkey: bytes, cluster_id: bytes
) -> None:
    """Both are checked when they are read."""
    with pytest.raises(AssertionError):
        seal.derive(authkey, "will", cluster_id)


def test_an_exit_release_needs_a_full_nonce() -> None:
    """The caller supplies the nonce; this module uses no randomness."""
    with pytest.raises(AssertionError):
        will(nonce=b"short")
