"""Frames that announce an address, ask for it or claim it, and the filter for claims.

The frames that tell a host with a VIP from a cache or a proxy, and the verdict.
"""

import socket
import struct

import pytest

from tests.unit.watchdog.guardian.network.frames import passes
from watchdog.guardian.network import arp
from watchdog.guardian.network.arp import (
    ChallengeReply,
    ChallengeSource,
    HolderEvidence,
    ReplyKind,
    VipClaim,
)

OWN, OTHER = bytes.fromhex("020000000001"), bytes.fromhex("020000000002")
PORT = 61_000
FAMILIES = pytest.mark.parametrize("size", [4, 16])


def address(size: int, host: int) -> bytes:
    return bytes([10, *bytes(size - 2), host])


def requests(size: int) -> list[bytes]:
    source = ChallengeSource(OWN, address(size, 1), PORT)
    return arp.ip_requests(source, VipClaim(OTHER, address(size, 100)), 7, 9000)


def reply(size: int, sender: int, protocol: int, message: bytes) -> bytes:
    addresses = address(size, sender) + address(size, 1)
    if size == 4:
        return OWN + OTHER + struct.pack(">HB8xB2x", 0x0800, 0x45, protocol) + addresses + message
    return OWN + OTHER + struct.pack(">H6xBx", 0x86DD, protocol) + addresses + message


def time_exceeded(size: int, sender: int) -> bytes:
    protocol, kind = (1, 11) if size == 4 else (58, 3)
    return reply(size, sender, protocol, bytes([kind, *bytes(7)]) + requests(size)[1][14:])


def read(frame: bytes) -> ChallengeReply | None:
    is_passed = passes(arp.reply_filter(PORT), frame)
    return arp.parse_reply(frame, PORT) if is_passed else None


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
def test_a_holder_is_distinguished_from_a_cache_and_a_proxy(
    evidence: HolderEvidence, is_holder: bool
) -> None:
    assert evidence.is_holder is is_holder


@FAMILIES
def test_challenges_are_unicast_and_never_count_as_replies(size: int) -> None:
    source = ChallengeSource(OWN, address(size, 1), PORT)
    for frame in (arp.neighbour_request(source, OTHER, address(size, 100)), *requests(size)):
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
        found = arp.parse_reply(frame[:length], PORT)
        assert found is None or found.kind is ReplyKind.IP


def test_only_a_solicited_advertisement_is_a_reply() -> None:
    """It names the MAC address in its option, even if a cache sends it from its own."""
    claim = VipClaim(OTHER, address(16, 100))
    (frame,) = arp.announcements(*claim)
    assert read(frame) is None
    solicited = frame[:6] + OWN + frame[12:58] + b"\x40" + frame[59:]
    assert read(solicited) == ChallengeReply(ReplyKind.NEIGHBOUR, claim)


MAC = bytes.fromhex("020000000001")
V4 = socket.inet_pton(socket.AF_INET, "10.0.0.100")
OTHER_V4 = socket.inet_pton(socket.AF_INET, "10.0.0.101")
V6 = socket.inet_pton(socket.AF_INET6, "fd00::1:100")
OTHER_V6 = socket.inet_pton(socket.AF_INET6, "fd00::2:100")


def test_ipv4_is_announced_as_request_and_reply() -> None:
    """Receivers differ in which of the two they accept (RFC 5227, 3)."""
    request, reply = arp.announcements(MAC, V4)
    for frame in (request, reply):
        assert frame[:6] == arp.BROADCAST
        assert arp.parse_claim(frame) == arp.VipClaim(MAC, V4)
        assert frame[38:42] == V4
    assert request[20:22] == b"\0\x01"
    assert reply[20:22] == b"\0\x02"


def test_ipv6_is_announced_to_all_nodes_with_override() -> None:
    """RFC 4861, 7.2.6: caches with the old hardware address change at once."""
    (frame,) = arp.announcements(MAC, V6)
    assert frame[:6] == bytes.fromhex("333300000001")
    assert frame[54] == 136
    assert frame[58] & 0x20
    assert frame[-6:] == MAC
    assert arp.parse_claim(frame) == arp.VipClaim(MAC, V6)


@pytest.mark.parametrize(("is_router", "flags"), [(False, 0x20), (True, 0xA0)])
def test_only_a_router_sets_the_router_flag(is_router: bool, flags: int) -> None:
    (frame,) = arp.announcements(MAC, V6, is_router=is_router)
    assert frame[58] == flags
    assert arp.announcements(MAC, V4, is_router=is_router) == arp.announcements(MAC, V4)


@pytest.mark.parametrize("packed", [V4, V6])
def test_a_probe_does_not_announce_the_vip(packed: bytes) -> None:
    """A question must not change the caches of other machines."""
    frame = arp.probe(MAC, packed)
    claim = arp.parse_claim(frame)
    assert not passes(arp.claim_filter([packed]), frame)
    if packed == V4:
        assert claim
        assert claim.packed == b"\0" * 4
    else:
        assert frame[22:38] == b"\0" * 16
        assert frame[:6] == bytes.fromhex("3333ff") + V6[-3:]


def test_the_checksum_of_neighbour_messages_is_right() -> None:
    """The sum of all words of pseudo header and message must be all ones."""
    for frame in (*arp.announcements(MAC, V6), arp.probe(MAC, V6)):
        source, target, message = frame[22:38], frame[38:54], frame[54:]
        data = source + target + struct.pack(">II", len(message), 58) + message
        total = sum(struct.unpack(f">{len(data) // 2}H", data))
        while total >> 16:
            total = (total & 0xFFFF) + (total >> 16)
        assert total == 0xFFFF


@pytest.mark.parametrize(("ours", "other"), [(V4, OTHER_V4), (V6, OTHER_V6)])
def test_the_filter_passes_claims_of_our_addresses_only(ours: bytes, other: bytes) -> None:
    """The guardian must not wake for every frame of the network."""
    second = bytes([*ours[:-1], 200])
    program = arp.claim_filter([ours, second])
    for frame in arp.announcements(MAC, ours) + arp.announcements(MAC, second):
        assert passes(program, frame)
    for frame in arp.announcements(MAC, other):
        assert not passes(program, frame)
    assert not passes(program, b"\0" * 60)
    assert not passes(program, b"")
    assert not passes(arp.claim_filter([]), arp.announcements(MAC, ours)[0])


def test_other_frames_contain_no_claim() -> None:
    """Cut frames and other protocols are ignored."""
    assert arp.parse_claim(b"") is None
    assert arp.parse_claim(arp.announcements(MAC, V4)[0][:30]) is None
    assert arp.parse_claim(b"\0" * 100) is None


def test_a_proxy_that_answers_for_others_claims_nothing() -> None:
    """A proxy leaves out the override flag (RFC 4861, 7.2.8)."""
    (frame,) = arp.announcements(MAC, V6)
    assert arp.parse_claim(frame[:58] + b"\0" + frame[59:]) is None


def test_a_claim_has_a_key_of_the_same_form_for_both_families() -> None:
    """Hardware address and VIP, in a form that the nodes can compare."""
    mac = bytes.fromhex("020000000001")
    v4, v6 = bytes((10, 0, 0, 100)), bytes(range(16))
    assert arp.key_of(arp.VipClaim(mac, v4)) == mac + bytes(10) + b"\xff\xff" + v4
    assert arp.key_of(arp.VipClaim(mac, v6)) == mac + v6


@pytest.mark.parametrize("first", [V4, V6])
def test_the_filter_for_256_vips_passes_each_and_fits_the_limit_of_older_kernels(
    first: bytes,
) -> None:
    """The kernel may double each instruction, and charges for two programs during a reload."""
    addresses = [bytes([*first[:-2], 7, number]) for number in range(256)]
    program = arp.claim_filter(addresses)
    assert all(passes(program, arp.announcements(MAC, one)[0]) for one in addresses)
    assert not passes(program, arp.announcements(MAC, bytes([*first[:-2], 8, 0]))[0])
    assert 4 * len(program) < 20480
