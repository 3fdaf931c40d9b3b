"""The frames that tell a host with a VIP from a cache or a proxy, and the verdict."""

import socket
import struct

import pytest

from tests.unit.watchdog.guardian.network.frames import passes
from watchdog.guardian.network import arp, challenge
from watchdog.guardian.network.arp import VipClaim
from watchdog.guardian.network.challenge import (
    ChallengeReply,
    ChallengeSource,
    HolderEvidence,
    ReplyKind,
)

OWN, OTHER = bytes.fromhex("020000000001"), bytes.fromhex("020000000002")
PORT = 61_000
FAMILIES = pytest.mark.parametrize("size", [4, 16])


def address(size: int, host: int) -> bytes:
    return bytes([10, *bytes(size - 2), host])


def requests(size: int) -> list[bytes]:
    source = ChallengeSource(OWN, address(size, 1), PORT)
    return challenge.ip_requests(source, VipClaim(OTHER, address(size, 100)), 7, 9000)


def reply(size: int, sender: int, protocol: int, message: bytes) -> bytes:
    addresses = address(size, sender) + address(size, 1)
    if size == 4:
        return OWN + OTHER + struct.pack(">HB8xB2x", 0x0800, 0x45, protocol) + addresses + message
    return OWN + OTHER + struct.pack(">H6xBx", 0x86DD, protocol) + addresses + message


def time_exceeded(size: int, sender: int) -> bytes:
    protocol, kind = (1, 11) if size == 4 else (58, 3)
    return reply(size, sender, protocol, bytes([kind, *bytes(7)]) + requests(size)[1][14:])


def read(frame: bytes) -> ChallengeReply | None:
    is_passed = passes(challenge.reply_filter(PORT), frame)
    return challenge.parse_reply(frame, PORT) if is_passed else None


@pytest.mark.parametrize(
    ("evidence", "is_holder"),
    [
        pytest.param(HolderEvidence(0, 4), True, id="host behind a firewall"),
        pytest.param(HolderEvidence(0, 1), True, id="packet loss"),
        pytest.param(HolderEvidence(1, 4), True, id="late answer to the broadcast"),
        pytest.param(HolderEvidence(4, 8), True, id="host and cache"),
        pytest.param(HolderEvidence(4, 4, has_ip_reply=True), True, id="host behind a cache"),
        pytest.param(HolderEvidence(0, 4, True, True), True, id="host behind a proxy"),
        pytest.param(HolderEvidence(0, 0), False, id="cache of broadcasts"),
        pytest.param(HolderEvidence(4, 4), False, id="cache of all requests"),
        pytest.param(HolderEvidence(3, 4), False, id="cache and a lost decoy"),
        pytest.param(HolderEvidence(0, 4, is_forwarder=True), False, id="proxy"),
    ],
)
def test_a_holder_is_told_from_a_cache_and_a_proxy(
    evidence: HolderEvidence, is_holder: bool
) -> None:
    assert evidence.is_holder is is_holder


@FAMILIES
def test_challenges_are_unicast_and_never_count_as_replies(size: int) -> None:
    source = ChallengeSource(OWN, address(size, 1), PORT)
    for frame in (challenge.neighbour_request(source, OTHER, address(size, 100)), *requests(size)):
        assert frame[:12] == OTHER + OWN
        assert read(frame) is None
        assert not passes(arp.claim_filter([address(size, 100)]), frame)


@FAMILIES
def test_only_tcp_segments_for_the_challenge_pass_the_filter(size: int) -> None:
    """A standby may have busy connections to the VIP."""
    ours, foreign = (struct.pack(">HH16x", 9000, port) for port in (PORT, PORT + 1))
    expected = ChallengeReply(ReplyKind.IP, VipClaim(OTHER, address(size, 100)))
    assert read(reply(size, 100, socket.IPPROTO_TCP, ours)) == expected
    assert read(reply(size, 100, socket.IPPROTO_TCP, foreign)) is None


@FAMILIES
def test_time_exceeded_reveals_a_router_unless_it_comes_from_the_vip(size: int) -> None:
    claim = VipClaim(OTHER, address(size, 100))
    assert read(time_exceeded(size, 254)) == ChallengeReply(ReplyKind.FORWARDED, claim, 7)
    assert read(time_exceeded(size, 100)) == ChallengeReply(ReplyKind.IP, claim)


@FAMILIES
def test_a_truncated_error_reveals_no_router(size: int) -> None:
    frame = time_exceeded(size, 254)
    for length in range(len(frame)):
        found = challenge.parse_reply(frame[:length], PORT)
        assert found is None or found.kind is ReplyKind.IP


def test_only_a_solicited_advertisement_is_a_reply() -> None:
    """It names the MAC address in its option, even if a cache sends it from its own."""
    claim = VipClaim(OTHER, address(16, 100))
    (frame,) = arp.announcements(*claim)
    assert read(frame) is None
    solicited = frame[:6] + OWN + frame[12:58] + b"\x40" + frame[59:]
    assert read(solicited) == ChallengeReply(ReplyKind.NEIGHBOUR, claim)
