"""Decides whether an ARP or NDP answer for a VIP comes from a host that has the address. Pure.

A switch may answer from a cache, with the MAC address of a dead node, and a router may answer as a
proxy, with its own. Each answering MAC address therefore gets these challenges:

- Ping and a TCP SYN. Any IP packet from the VIP proves that a host has it.
- A *direct* ARP or NDP request, unicast to that MAC address. A host answers it even if its firewall
  drops everything else. A cache that answers only broadcasts does not.
- A *decoy*: the same request, unicast to a MAC address that nobody has. No host answers it, so a
  reply comes from a cache that intercepts every request, and direct replies prove nothing.
- A ping with a hop limit of 1. A router that would forward it reports "time exceeded".
"""

import struct
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final, NamedTuple

from watchdog.guardian.network import arp
from watchdog.guardian.network.arp import ETH_ARP, ETH_IPV6, ICMPV6, VipClaim

ETH_IP: Final = 0x0800
_ICMP: Final = 1
_TCP: Final = 6
_HOPS: Final = 64
_SYN: Final = 0x5002
_ND_SOLICITED: Final = 0x40
_IP_START: Final = 14
_ARP_TARGET: Final = 38


class _Family(NamedTuple):
    """The numbers in which IPv4 and IPv6 differ. Offsets count from the start of the IP header."""

    ether_type: int
    header_size: int
    protocol_at: int
    source_at: int
    address_size: int
    icmp: int
    echo_request: int
    echo_reply: int
    unreachable: int
    time_exceeded: int


_V4: Final = _Family(ETH_IP, 20, 9, 12, 4, _ICMP, 8, 0, 3, 11)
_V6: Final = _Family(ETH_IPV6, 40, 6, 8, 16, ICMPV6, 128, 129, 1, 3)


class ChallengeSource(NamedTuple):
    """The source MAC, binary IP and TCP port (also the ping ID) for testing who has a VIP."""

    mac: bytes
    packed: bytes
    port: int


class ReplyKind(Enum):
    NEIGHBOUR = auto()
    """An ARP reply or a solicited neighbour advertisement."""
    IP = auto()
    """An IP packet or a gratuitous ARP reply. Only a host that has the address sends these."""
    FORWARDED = auto()
    """A router's report that the hop limit of a ping was exceeded."""


class ChallengeReply(NamedTuple):
    """A reply to a test of who has a VIP. For kind FORWARDED, `number` is the ping's sequence."""

    kind: ReplyKind
    claim: VipClaim
    number: int = 0


@dataclass(slots=True)
class HolderEvidence:
    """The replies that show whether a MAC address belongs to a VIP's holder, a cache or a proxy."""

    decoy_replies: int = 0
    direct_replies: int = 0
    has_ip_reply: bool = False
    is_forwarder: bool = False

    @property
    def is_holder(self) -> bool:
        """True if the replies come from a host that has the VIP, not just a cache or a proxy.

        Without an IP reply, direct requests must get over 1.5 times as many replies as the equally
        many decoys: a cache answers both kinds, and a host behind it doubles the direct replies.
        """
        answers_itself = 2 * self.direct_replies > 3 * self.decoy_replies
        return self.has_ip_reply or (answers_itself and not self.is_forwarder)


def neighbour_request(source: ChallengeSource, mac: bytes, packed: bytes) -> bytes:
    """Build an ARP request or a neighbour solicitation for `packed` that is unicast to `mac`."""
    if len(packed) == 4:
        return mac + arp.probe(source.mac, packed)[len(mac) :]
    message = struct.pack(">B7x16sBB6s", arp.ND_SOLICITATION, packed, 1, 1, source.mac)
    return _ip_frame(source, VipClaim(mac, packed), ICMPV6, message, hops=255)


def ip_requests(source: ChallengeSource, claim: VipClaim, number: int, port: int) -> list[bytes]:
    """Build two pings with sequence `number`, one with a hop limit of 1, and a SYN to `port`."""
    syn = struct.pack(">HH8xHH4x", source.port, port, _SYN, 1024)
    return [
        echo_request(source, claim, number),
        echo_request(source, claim, number, hops=1),
        _ip_frame(source, claim, _TCP, syn, hops=_HOPS),
    ]


def echo_request(source: ChallengeSource, to: VipClaim, number: int, hops: int = _HOPS) -> bytes:
    family = _V4 if len(to.packed) == 4 else _V6
    ping = struct.pack(">B3xHH", family.echo_request, source.port, number)
    return _ip_frame(source, to, family.icmp, ping, hops=hops)


def _ip_frame(
    source: ChallengeSource, to: VipClaim, protocol: int, message: bytes, *, hops: int
) -> bytes:
    addresses = source.packed + to.packed
    pseudo = b"" if protocol == _ICMP else addresses + struct.pack(">HH", protocol, len(message))
    message = _with_checksum(message, 16 if protocol == _TCP else 2, pseudo)
    if len(to.packed) == 4:
        fields = struct.pack(">BxH4xBB2x", 0x45, _V4.header_size + len(message), hops, protocol)
        kind, header = ETH_IP, _with_checksum(fields + addresses, 10, b"")
    else:
        fields = struct.pack(">IHBB", 6 << 28, len(message), protocol, hops)
        kind, header = ETH_IPV6, fields + addresses
    return to.mac + source.mac + kind.to_bytes(2) + header + message


def _with_checksum(data: bytes, offset: int, pseudo_header: bytes) -> bytes:
    return data[:offset] + arp.checksum_of(pseudo_header + data).to_bytes(2) + data[offset + 2 :]


def reply_filter(port: int) -> bytes:
    """Build a BPF filter for ARP, NDP, ICMP and TCP replies to tests sent from local `port`."""
    cases: list[list[arp.FrameField]] = [[(12, 2, ETH_ARP), (20, 2, arp.ARP_REPLY)]]
    for family in (_V4, _V6):
        is_family, protocol_at = (12, 2, family.ether_type), _IP_START + family.protocol_at
        start = _IP_START + family.header_size
        is_icmp = [is_family, (protocol_at, 1, family.icmp)]
        cases += [
            [is_family, (protocol_at, 1, _TCP), (start + 2, 2, port)],
            [*is_icmp, (start, 1, family.echo_reply), (start + 4, 2, port)],
            [*is_icmp, (start, 1, family.unreachable)],
            [*is_icmp, (start, 1, family.time_exceeded)],
        ]
    cases.append([(12, 2, ETH_IPV6), (20, 1, ICMPV6), (54, 1, arp.ND_ADVERTISEMENT)])
    return arp.filter_of(cases)


def parse_reply(frame: bytes, port: int) -> ChallengeReply | None:
    """Parse a reply to a VIP holder test sent from local `port`; None if it proves nothing."""
    kind = int.from_bytes(frame[12:14])
    if kind == ETH_ARP:
        claim = arp.parse_claim(frame)
        is_announcement = claim and frame[_ARP_TARGET:].startswith(claim.packed)
        reply_kind = ReplyKind.IP if is_announcement else ReplyKind.NEIGHBOUR
        return ChallengeReply(reply_kind, claim) if claim else None
    family, packet = _V4 if kind == ETH_IP else _V6, frame[_IP_START:]
    message, size = packet[family.header_size :], family.address_size
    if len(message) < 8:
        return None
    is_icmp = packet[family.protocol_at] == family.icmp
    if is_icmp and message[0] == arp.ND_ADVERTISEMENT:
        claim = arp.parse_advertisement(frame) if message[4] & _ND_SOLICITED else None
        return ChallengeReply(ReplyKind.NEIGHBOUR, claim) if claim else None
    mac, sender = frame[6:12], packet[family.source_at :][:size]
    if is_icmp and message[0] == family.time_exceeded:
        quoted = message[8:]
        target, ping = quoted[family.source_at + size :][:size], quoted[family.header_size :][:8]
        # A host that forwards the VIP with DNAT reports this from the VIP.
        if sender != target and len(ping) == 8 and int.from_bytes(ping[4:6]) == port:
            number = int.from_bytes(ping[6:])
            return ChallengeReply(ReplyKind.FORWARDED, VipClaim(mac, target), number)
    return ChallengeReply(ReplyKind.IP, VipClaim(mac, sender))
