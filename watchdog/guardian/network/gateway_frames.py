"""Builds and parses the frames of `two_node = "gateway"`, and their BPF filters. No I/O.

A contender's request for a VIP carries its rank in a field that other hosts ignore. It goes to the
Ethernet broadcast address in both families, because the peer has not joined the VIP's multicast
group. A holder broadcasts a frame of its own type instead, which solicits no reply and does not
count toward ARP rate limits.
"""

import struct
from collections.abc import Collection
from typing import Final, NamedTuple

from watchdog.guardian.network import arp, challenge
from watchdog.guardian.network.arp import ETH_ARP, ETH_IPV6, ICMPV6, FrameField, VipClaim
from watchdog.guardian.network.challenge import ETH_IP, ChallengeSource

ETH_HOLDER: Final = 0x88B5
"""IEEE 802's first EtherType for local use."""
_MAGIC: Final = 0x0271
_HOLDER: Final = struct.Struct(">6s6sHH17pQI15x")
_NONCE: Final = arp.ND_NONCE << 8 | 1
_SOLICITED: Final = 0x40
_ARP_BID: Final[list[FrameField]] = [(20, 2, arp.ARP_REQUEST), (32, 2, _MAGIC)]
_ND_BID: Final[list[FrameField]] = [
    (20, 1, ICMPV6),
    (54, 1, arp.ND_SOLICITATION),
    (78, 2, _NONCE),
    (80, 2, _MAGIC),
]
_ADVERTISEMENT: Final[list[FrameField]] = [(20, 1, ICMPV6), (54, 1, arp.ND_ADVERTISEMENT)]
_ECHO: Final[list[FrameField]] = [(14, 1, 0x45), (23, 1, 1), (34, 1, 0)]
_ECHO6: Final[list[FrameField]] = [(20, 1, ICMPV6), (54, 1, 129)]


class NeighbourFrame(NamedTuple):
    """An ARP or NDP frame that states a hardware address. `is_reply`: it answers a request."""

    claim: VipClaim
    is_reply: bool


class HolderFrame(NamedTuple):
    claim: VipClaim
    epoch: int
    rank: int


class EchoReply(NamedTuple):
    sender: bytes
    number: int


class ContenderFrame(NamedTuple):
    vip: bytes
    rank: int


def vip_request(mac: bytes, sender: bytes, vip: bytes, rank: int) -> bytes:
    mark = _MAGIC.to_bytes(2) + (rank & 0xFFFF_FFFF).to_bytes(4) if rank else arp.NOBODY
    return arp.BROADCAST + arp.request(mac, sender, vip, mark)[len(arp.BROADCAST) :]


def holder_frame(mac: bytes, vip: bytes, epoch: int, rank: int) -> bytes:
    return _HOLDER.pack(arp.BROADCAST, mac, ETH_HOLDER, _MAGIC, vip, epoch, rank & 0xFFFF_FFFF)


def gateway_request(source: ChallengeSource, gateway: bytes, mac: bytes | None) -> bytes:
    """Build an ARP or NDP request for `gateway`; unicast if its `mac` is given."""
    if mac is not None and len(gateway) == 16:
        return challenge.neighbour_request(source, mac, gateway)
    frame = arp.request(source.mac, source.packed, gateway)
    return frame if mac is None else mac + frame[len(mac) :]


def filter_for(ether_type: int, addresses: Collection[bytes], echo_id: int) -> bytes:
    """Build a filter for contenders' requests, echo replies, and frames about `addresses`."""
    if ether_type == ETH_HOLDER:
        return arp.filter_of([[(14, 2, _MAGIC)]])
    if ether_type == ETH_IP:
        return arp.filter_of([[*_ECHO, (38, 2, echo_id)]])
    if ether_type == ETH_ARP:
        senders = [[(28, 4, int.from_bytes(one))] for one in addresses if len(one) == 4]
        return arp.filter_of([_ARP_BID, *senders])
    targets = [
        [*_ADVERTISEMENT, (74, 4, int.from_bytes(one[-4:]))] for one in addresses if len(one) == 16
    ]
    return arp.filter_of([_ND_BID, [*_ECHO6, (58, 2, echo_id)], *targets], [(20, 1, ICMPV6)])


def parse(frame: bytes) -> NeighbourFrame | HolderFrame | EchoReply | ContenderFrame | None:
    """Parse a frame that has passed `filter_for`; None if it is truncated."""
    ether_type = int.from_bytes(frame[12:14])
    if ether_type == ETH_HOLDER and len(frame) >= _HOLDER.size:
        _, mac, _, _, vip, epoch, rank = _HOLDER.unpack_from(frame)
        return HolderFrame(VipClaim(mac, vip), epoch, rank)
    if ether_type == ETH_IP and len(frame) >= 42:
        return EchoReply(frame[26:30], int.from_bytes(frame[40:42]))
    if ether_type == ETH_ARP and (claim := arp.parse_claim(frame)):
        if _matches(frame, _ARP_BID):
            return ContenderFrame(frame[38:42], int.from_bytes(frame[34:38]))
        return NeighbourFrame(claim, int.from_bytes(frame[20:22]) == arp.ARP_REPLY)
    if ether_type != ETH_IPV6 or len(frame) < 62:
        return None
    if _matches(frame, _ECHO6):
        return EchoReply(frame[22:38], int.from_bytes(frame[60:62]))
    if _matches(frame, _ND_BID) and len(frame) >= 86:
        return ContenderFrame(frame[62:78], int.from_bytes(frame[82:86]))
    claim = arp.parse_advertisement(frame) if _matches(frame, _ADVERTISEMENT) else None
    return claim and NeighbourFrame(claim, bool(frame[58] & _SOLICITED))


def answers_anonymous_request(frame: bytes) -> bool:
    """Return True if `frame` is the reply to an ARP request without a sender address."""
    return _matches(frame, [(12, 2, ETH_ARP), (20, 2, arp.ARP_REPLY), (38, 4, 0)])


def _matches(frame: bytes, fields: list[FrameField]) -> bool:
    return all(frame[at : at + size] == value.to_bytes(size) for at, size, value in fields)
