"""The frames of gateway mode pass their filters and read back; other traffic does not pass."""

import socket

import pytest

from tests.unit.watchdog.guardian.network.frames import passes
from watchdog.guardian.network import arp, gateway_prober
from watchdog.guardian.network.arp import ChallengeSource, VipClaim
from watchdog.guardian.network.gateway_prober import (
    ContenderFrame,
    EchoReply,
    NeighbourFrame,
)

MAC = bytes.fromhex("020000000001")
ECHO_ID = 0xBEEF
V4 = [socket.inet_aton(f"10.0.0.{host}") for host in (100, 11, 12)]
V6 = [socket.inet_pton(socket.AF_INET6, f"fd00::{host}") for host in (100, 11, 12)]
families = pytest.mark.parametrize(("vip", "own", "other"), [V4, V6], ids=["ipv4", "ipv6"])


def received(frame: bytes, *addresses: bytes):
    program = gateway_prober.filter_for(int.from_bytes(frame[12:14]), addresses, ECHO_ID)
    return gateway_prober.parse(frame) if passes(program, frame) else None


def echo_reply(sender: bytes, to: bytes, echo_id: int) -> bytes:
    frame = bytearray(arp.echo_request(ChallengeSource(MAC, sender, echo_id), VipClaim(MAC, to), 7))
    at, kind = (34, 0) if len(sender) == 4 else (54, 129)
    frame[at] = kind
    return bytes(frame)


@families
def test_only_a_contenders_request_carries_a_rank(vip, own, other) -> None:
    for sender in (own, bytes(len(own))):
        frame = gateway_prober.vip_request(MAC, sender, vip, 2**31 + 5)
        assert frame.startswith(arp.BROADCAST)
        assert received(frame, other) == ContenderFrame(vip, 2**31 + 5)
        assert received(gateway_prober.vip_request(MAC, sender, vip, 0), vip) is None


@families
def test_only_frames_about_the_listed_addresses_pass(vip, own, other) -> None:
    claim = VipClaim(MAC, vip)
    announcement = arp.announcements(MAC, vip)[0]
    assert received(announcement, own, vip) == NeighbourFrame(claim, is_reply=False)
    assert received(announcement, own, other) is None
    assert received(gateway_prober.holder_frame(MAC, vip, 2**41, 5), vip) == (claim, 2**41, 5)


@families
def test_only_replies_to_this_guardians_echo_requests_pass(vip, own, other) -> None:
    assert received(echo_reply(other, own, ECHO_ID), vip) == EchoReply(other, 7)
    assert received(echo_reply(other, own, ECHO_ID + 1), vip) is None


@families
def test_a_truncated_frame_is_never_misread(vip, own, other) -> None:
    frames = [
        gateway_prober.vip_request(MAC, own, vip, 5),
        gateway_prober.holder_frame(MAC, vip, 1, 5),
        echo_reply(other, own, ECHO_ID),
    ]
    for frame in frames:
        results = {gateway_prober.parse(frame[:size]) for size in range(len(frame))}
        assert results <= {None, gateway_prober.parse(frame)}
