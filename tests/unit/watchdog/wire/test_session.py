"""A session datagram can be decrypted only by the process to which it was sent."""

import pytest
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from tests.wire.samples import AUTHKEY, CLUSTER_ID, FULL, INC, OTHER_INC
from watchdog.core.messages import Message
from watchdog.wire import seal
from watchdog.wire.codec import encode
from watchdog.wire.errors import ProtocolError
from watchdog.wire.session import (
    OVERHEAD,
    PAYLOAD_SIZE_MAX,
    SIZE_MAX,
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
    will = seal.seal_exit_release(AUTHKEY, CLUSTER_ID, "alpha", INC, bytes(12))
    assert is_round(sealed())
    assert not is_round(will)
    assert not is_round(b"")
    with pytest.raises(ProtocolError, match="version 1"):
        read_head(will)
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
    assert len(longest) == SIZE_MAX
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
