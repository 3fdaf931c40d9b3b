"""Every purpose has its own key, and an exit release applies to only one incarnation.

A session datagram can be decrypted only by the process to which it was sent.
"""

import pytest
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from tests.wire.samples import AUTHKEY, CLUSTER_ID, FULL, INC, NONCE, OTHER_INC
from watchdog.core.messages import Message, Nack, Release, Tenure
from watchdog.wire import seal
from watchdog.wire.codec import ProtocolError, encode
from watchdog.wire.seal import (
    DATAGRAM_SIZE_MAX,
    OVERHEAD,
    PAYLOAD_SIZE_MAX,
    DatagramSession,
    LinkProbe,
    OpenedDatagram,
    is_round,
    probe_tag,
    read_head,
)
from watchdog.wire.transports import TWO_WAYS

PAYLOAD = b"grant"
ALPHA = DatagramSession(AUTHKEY, CLUSTER_ID, INC, OTHER_INC)
BETA = DatagramSession(AUTHKEY, CLUSTER_ID, OTHER_INC, INC)
THIRD_INC = bytes(range(32, 48))
FROZEN = (
    "8100bbbce8d1f639caa50000000000000007cb0067f4795a7704f91ad0e3aba1ab9ec8171004ae51af95a51f2cdd7c"
)


def sealed(number: int = 7, acknowledged: int = 3, payload: bytes = PAYLOAD) -> bytes:
    """A datagram of alpha for beta."""
    return ALPHA.seal(number, acknowledged, payload)


def test_a_datagram_decrypts_to_its_message() -> None:
    """Number and tag can be read before, the rest only with the key."""
    datagram = sealed()
    head = read_head(datagram)
    assert head == (BETA.tag, 7)
    assert BETA.open(datagram, head.number) == OpenedDatagram(3, PAYLOAD)


def test_both_directions_have_keys_and_tags_of_their_own() -> None:
    """A datagram that is sent back to its sender cannot be opened."""
    assert ALPHA.tag != BETA.tag
    assert read_head(sealed()).tag != ALPHA.tag
    with pytest.raises(ProtocolError, match="encrypted with another key"):
        ALPHA.open(sealed(), 7)


@pytest.mark.parametrize(
    "other",
    [
        DatagramSession(AUTHKEY, CLUSTER_ID, THIRD_INC, INC),
        DatagramSession(AUTHKEY, CLUSTER_ID, OTHER_INC, THIRD_INC),
        DatagramSession(AUTHKEY, bytes(32), OTHER_INC, INC),
        DatagramSession(bytes(32), CLUSTER_ID, OTHER_INC, INC),
        DatagramSession(AUTHKEY, CLUSTER_ID, OTHER_INC, INC, key_id=1),
    ],
    ids=["our incarnation", "theirs", "cluster", "secret", "key id"],
)
def test_another_process_cluster_or_key_cannot_decrypt_a_datagram(other: DatagramSession) -> None:
    """Not even the tag is known there."""
    assert other.tag != BETA.tag
    with pytest.raises(ProtocolError, match="encrypted with another key"):
        other.open(sealed(), 7)


def test_no_byte_of_a_datagram_can_be_changed() -> None:
    """Header, acknowledgement, message and tag are authenticated."""
    good = sealed()
    for place in range(len(good)):
        for change in (1, 0x80, 0xFF):
            bad = bytearray(good)
            bad[place] ^= change
            with pytest.raises(ProtocolError):
                BETA.open(bytes(bad), read_head(bytes(bad)).number)


def test_a_truncated_or_padded_datagram_is_refused() -> None:
    """Cut off at any place, or with bytes after its end."""
    good = sealed()
    for bad in [*(good[:size] for size in range(len(good))), good + b"\0", good + bytes(2000)]:
        with pytest.raises(ProtocolError):
            BETA.open(bad, read_head(bad).number)


def test_the_datagram_number_is_authenticated() -> None:
    """It is the nonce. With another number, a replay could pass the window."""
    with pytest.raises(ProtocolError):
        BETA.open(sealed(), 8)


def test_a_round_has_no_names_in_clear_text() -> None:
    """A listener sees only a tag, a number and a size."""
    datagram = sealed()
    for secret in (INC, OTHER_INC, b"alpha", b"beta", PAYLOAD, CLUSTER_ID):
        assert secret not in datagram


def test_session_datagrams_and_exit_releases_are_never_confused() -> None:
    """They use the same port, and differ in the first byte."""
    exit_release = seal.seal_exit_release(AUTHKEY, CLUSTER_ID, "alpha", INC, bytes(12))
    assert is_round(sealed())
    assert not is_round(exit_release)
    assert not is_round(b"")
    with pytest.raises(ProtocolError, match="version 1"):
        read_head(exit_release)
    with pytest.raises(ProtocolError):
        seal.open_exit_release(AUTHKEY, CLUSTER_ID, sealed())


@pytest.mark.parametrize("message", [m for m in FULL if type(m) in TWO_WAYS], ids=repr)
def test_ordinary_messages_fit_a_datagram(message: Message) -> None:
    """Otherwise they would go by TCP only."""
    payload = encode(message, seq=2**63)
    assert len(payload) <= PAYLOAD_SIZE_MAX
    assert BETA.open(sealed(payload=payload), 7).payload == payload


def test_the_longest_datagram_needs_no_fragmentation() -> None:
    """One byte more is refused before it is opened."""
    longest = sealed(payload=bytes(PAYLOAD_SIZE_MAX))
    assert len(longest) == DATAGRAM_SIZE_MAX
    assert read_head(longest).number == 7
    with pytest.raises(ProtocolError, match="invalid size for a datagram: 1201 bytes"):
        read_head(longest + b"\0")
    with pytest.raises(ProtocolError, match="invalid size for a datagram"):
        read_head(bytes([0x81]) + bytes(OVERHEAD - 1))


def test_a_round_of_another_version_or_key_is_refused_by_its_header() -> None:
    """So a round of a newer node needs no cryptography here."""
    for start in (b"\x82\x00", b"\x81\x01"):
        with pytest.raises(ProtocolError, match=f"datagram version {start[0]} with key {start[1]}"):
            read_head(start + sealed()[2:])


def test_the_datagram_encoding_is_frozen() -> None:
    """They were made by hand, from the description in docs/internals/protocol.md."""
    material = seal.derive(AUTHKEY, "udp", CLUSTER_ID, context=INC + OTHER_INC, size=40)
    head = b"\x81\x00" + material[32:] + (7).to_bytes(8, "big")
    nonce = bytes(4) + (7).to_bytes(8, "big")
    plain = (3).to_bytes(8, "big") + PAYLOAD
    cipher = ChaCha20Poly1305(material[:32])
    assert sealed() == head + cipher.encrypt(nonce, plain, head)
    assert sealed().hex() == FROZEN


def test_a_probe_opens_only_unchanged_and_only_at_its_receiver() -> None:
    probe = LinkProbe(7, 1, (3, 4))
    datagram = ALPHA.seal_probe(probe)
    assert (probe_tag(datagram), BETA.open_probe(datagram)) == (BETA.tag, probe)
    assert probe_tag(datagram[:-1]) is probe_tag(sealed(payload=bytes(8))) is None
    with pytest.raises(ProtocolError):
        ALPHA.open_probe(datagram)
    for place in range(len(datagram)):
        with pytest.raises(ProtocolError):
            BETA.open_probe(datagram[:place] + bytes([datagram[place] ^ 1]) + datagram[place + 1 :])


def test_a_probe_and_a_round_with_the_same_number_have_different_nonces() -> None:
    """With one nonce, equal plain texts would give equal cipher texts."""
    probe, election = ALPHA.seal_probe(LinkProbe(7, 0, (0, 0))), sealed(14, 0, bytes(8))
    assert probe[1:18] == election[1:18]
    assert probe[18:34] != election[18:34]


OTHER_KEY = bytes(32)
LONGEST = "n" * 63


def exit_release(node: str = "alpha", nonce: bytes = NONCE) -> bytes:
    """Return the exit release of the sample incarnation."""
    return seal.seal_exit_release(AUTHKEY, CLUSTER_ID, node, INC, nonce)


def test_an_exit_release_decrypts_to_its_node_and_incarnation() -> None:
    """It contains nothing else."""
    assert seal.open_exit_release(AUTHKEY, CLUSTER_ID, exit_release()) == ("alpha", INC)


def test_the_longest_exit_release_fits_the_guardians_packet() -> None:
    """Its field there has a fixed size."""
    assert len(exit_release(LONGEST)) <= seal.EXIT_RELEASE_SIZE_MAX
    assert seal.open_exit_release(AUTHKEY, CLUSTER_ID, exit_release(LONGEST)) == (LONGEST, INC)


def test_an_exit_release_has_no_names_in_cleartext() -> None:
    """The receiver finds the key by the incarnation, which means nothing to a listener."""
    assert INC in exit_release()
    assert b"alpha" not in exit_release()
    assert b"tenure" not in exit_release()
    assert exit_release() != exit_release(nonce=bytes(12))


def test_no_byte_of_an_exit_release_can_be_changed() -> None:
    """Header, nonce, text and tag are authenticated."""
    good = exit_release()
    for place in range(len(good)):
        for change in (1, 0x80, 0xFF):
            bad = bytearray(good)
            bad[place] ^= change
            with pytest.raises(ProtocolError):
                seal.open_exit_release(AUTHKEY, CLUSTER_ID, bytes(bad))


def test_a_truncated_or_padded_exit_release_is_refused() -> None:
    """Cut off at any place, or with bytes after its end."""
    good = exit_release()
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
            seal.open_exit_release(authkey, cluster_id, exit_release())
        assert caught.value.peer == seal.UNKNOWN


def forge(header_inc: bytes, payload: bytes) -> bytes:
    """Return a datagram that is encrypted with the right key but is not an exit release."""
    key = seal._exit_release_key(AUTHKEY, CLUSTER_ID, header_inc, 0)
    header = bytes([seal.EXIT_RELEASE_VERSION, 0]) + header_inc
    return header + NONCE + ChaCha20Poly1305(key).encrypt(NONCE, payload, header)


LIVING = Release(Tenure("alpha", INC, 7), 0, None, gone=True, was_on=True)


@pytest.mark.parametrize(
    ("datagram", "words"),
    [
        (forge(INC, encode(seal.exit_release("alpha", OTHER_INC))), "not its sender"),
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
    assert rotated[:2] == bytes([seal.EXIT_RELEASE_VERSION, 3])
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
        exit_release(nonce=b"short")
