"""Frames that announce an address, ask for it or claim it, and the filter for claims."""

import socket
import struct

import pytest

from tests.unit.watchdog.guardian.network.frames import passes
from watchdog.guardian.network import arp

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
def test_a_probe_claims_nothing(packed: bytes) -> None:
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
