"""Builds and parses the frames that announce, probe and verify a VIP, and their filters. No I/O.

IPv4 uses ARP (RFC 826). An announcement is sent as both a request and a reply, because some
receivers accept only one of them (RFC 5227, 3). A probe has the sender 0.0.0.0, so it claims no
address. IPv6 announces by neighbour advertisements with the override flag, and probes by
solicitations from `::` (RFC 4861, 4.3, 4.4, 7.2.6). An advertisement without that flag comes from a
proxy and does not claim the address (7.2.8).

An answer for a VIP does not prove that a host has the address. A switch may answer from a cache,
with the MAC address of a dead node, and a router may answer as a proxy, with its own. Each
answering MAC address therefore gets these challenges:

- Ping and a TCP SYN. Any IP packet from the VIP proves that a host has it.
- A *direct* ARP or NDP request, unicast to that MAC address. A host answers it even if its firewall
  drops everything else. A cache that answers only broadcasts does not.
- A *decoy*: the same request, unicast to a MAC address that nobody has. No host answers it, so a
  reply comes from a cache that intercepts every request, and direct replies prove nothing.
- A ping with a hop limit of 1. A router that would forward it reports "time exceeded".
"""

import struct
from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final, NamedTuple

ETH_ARP: Final = 0x0806
ETH_IPV6: Final = 0x86DD
ICMPV6: Final = 58
BROADCAST: Final = b"\xff" * 6
NOBODY: Final = b"\0" * 6
ARP_REQUEST: Final = 1
ARP_REPLY: Final = 2
ND_SOLICITATION: Final = 135
ND_ADVERTISEMENT: Final = 136
ND_NONCE: Final = 14
ND_ROUTER: Final = 0x8000_0000
ND_OVERRIDE: Final = 0x2000_0000
ALL_NODES: Final = bytes.fromhex("ff020000000000000000000000000001")

_V4_MAPPED: Final = bytes(10) + b"\xff\xff"

_ETHERNET: Final = struct.Struct(">6s6sH")
_ARP: Final = struct.Struct(">HHBBH6s4s6s4s")
_IPV6: Final = struct.Struct(">IHBB16s16s")
_ND_FLAGS: Final = 58
_ND_TARGET: Final = 62
_ARP_SENDER: Final = 28


class VipClaim(NamedTuple):
    """An ARP or NDP announcement that the machine with `mac` has the binary IP address `packed`."""

    mac: bytes
    packed: bytes


def key_of(claim: VipClaim) -> bytes:
    """Pack an announcement's MAC and IP address into 22 bytes, with IPv4 mapped into IPv6."""
    is_v4 = len(claim.packed) == 4
    return claim.mac + (_V4_MAPPED + claim.packed if is_v4 else claim.packed)


def announcements(mac: bytes, packed: bytes, *, is_router: bool = False) -> list[bytes]:
    """Build the broadcast frames that announce address `packed` at hardware address `mac`.

    An IPv6 host deletes its default routes through an address that is advertised without the router
    flag (RFC 4861, 7.2.5), so `is_router` must be set if the interface forwards. The target of
    an ARP reply is the broadcast address, because switches that inspect ARP compare it with the
    frame's.
    """
    if len(packed) == 4:
        return [
            _arp(ARP_REQUEST, mac, packed, NOBODY, packed),
            _arp(ARP_REPLY, mac, packed, BROADCAST, packed),
        ]
    option = struct.pack(">BB6s", 2, 1, mac)
    body = struct.pack(">I16s", ND_OVERRIDE | (ND_ROUTER if is_router else 0), packed) + option
    return [_neighbour(mac, packed, ALL_NODES, ND_ADVERTISEMENT, body)]


def probe(mac: bytes, packed: bytes) -> bytes:
    """Build a frame that asks which host has address `packed`, without claiming it."""
    return request(mac, bytes(len(packed)), packed)


def request(mac: bytes, sender: bytes, packed: bytes, mark: bytes = NOBODY) -> bytes:
    """Build an ARP or NDP request for the IP address `packed`. `sender` may be all zeros.

    `mark` carries six bytes for another quorumdog node, in a field that ordinary hosts ignore: the
    target hardware address in ARP, or a nonce option in NDP (RFC 7527).
    """
    if len(packed) == 4:
        return _arp(ARP_REQUEST, mac, sender, mark, packed)
    body = struct.pack(">I16s", 0, packed)
    body += struct.pack(">BB6s", ND_NONCE, 1, mark) if any(mark) else b""
    body += struct.pack(">BB6s", 1, 1, mac) if any(sender) else b""
    group = bytes.fromhex("ff0200000000000000000001ff") + packed[-3:]
    return _neighbour(mac, sender, group, ND_SOLICITATION, body)


def parse_claim(frame: bytes) -> VipClaim | None:
    """Return the MAC and IP address that a filtered ARP or NDP frame announces, or None."""
    if len(frame) < _ETHERNET.size:
        return None
    kind = _ETHERNET.unpack_from(frame)[2]
    if kind == ETH_ARP and len(frame) >= _ETHERNET.size + _ARP.size:
        fields = _ARP.unpack_from(frame, _ETHERNET.size)
        return VipClaim(fields[5], fields[6])
    if kind == ETH_IPV6 and len(frame) >= _ND_TARGET + 16:
        (flags,) = struct.unpack_from(">I", frame, _ND_FLAGS)
        return parse_advertisement(frame) if flags & ND_OVERRIDE else None
    return None


def parse_advertisement(frame: bytes) -> VipClaim | None:
    """Return the MAC and IP address in a neighbour advertisement; None if it is truncated.

    The target link-layer address option overrides the frame's source, which may be a cache's MAC.
    """
    target, option = frame[_ND_TARGET:][:16], frame[_ND_TARGET + 16 :][:8]
    has_mac = len(option) == 8 and option.startswith(b"\x02\x01")
    return VipClaim(option[2:] if has_mac else frame[6:12], target) if len(target) == 16 else None


def _arp(kind: int, mac: bytes, sender: bytes, target_mac: bytes, target: bytes) -> bytes:
    header = _ETHERNET.pack(BROADCAST, mac, ETH_ARP)
    return header + _ARP.pack(1, 0x0800, 6, 4, kind, mac, sender, target_mac, target)


def _neighbour(mac: bytes, source: bytes, target: bytes, kind: int, body: bytes) -> bytes:
    multicast_mac = b"\x33\x33" + target[-4:]
    message = struct.pack(">BBH", kind, 0, 0) + body
    pseudo = source + target + struct.pack(">II", len(message), ICMPV6)
    checksum = checksum_of(pseudo + message)
    message = struct.pack(">BBH", kind, 0, checksum) + body
    header = _IPV6.pack(6 << 28, len(message), ICMPV6, 255, source, target)
    return _ETHERNET.pack(multicast_mac, mac, ETH_IPV6) + header + message


def checksum_of(data: bytes) -> int:
    """Return the Internet checksum (RFC 1071) of an even number of bytes."""
    parts: tuple[int, ...] = struct.unpack(f">{len(data) // 2}H", data)
    total = sum(parts)
    total = (total & 0xFFFF) + (total >> 16)
    total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF


# --- the filter: classic BPF, so that only frames about the VIPs wake the guardian

_LOAD_WORD: Final = 0x20
_LOAD_HALF: Final = 0x28
_LOAD_BYTE: Final = 0x30
_LOADS: Final = {1: _LOAD_BYTE, 2: _LOAD_HALF, 4: _LOAD_WORD}
_JUMP_EQUAL: Final = 0x15
_JUMP_MAX: Final = 255
_RETURN: Final = 0x06
_WHOLE: Final = 0xFFFF
_Instruction = tuple[int, int, int, int]
FrameField = tuple[int, int, int]
"""The offset, size in bytes and value of a field in a frame."""


def claim_filter(addresses: list[bytes], neighbours: Iterable[bytes] = ()) -> bytes:
    """Build a classic BPF program that passes ARP or NDP announcements of `addresses`.

    All addresses must be of one family. Only their last four bytes are compared, so the caller must
    check an IPv6 address. A longer program would exceed `net.core.optmem_max`, which is 20 KiB
    before Linux 6.9. The filter also passes replies from the addresses in `neighbours`, but not
    their requests.
    """
    required = [(12, 2, ETH_IPV6), (20, 1, ICMPV6), (54, 1, ND_ADVERTISEMENT)]
    offset = _ND_TARGET + 12
    if addresses and len(addresses[0]) == 4:
        required, offset = [(12, 2, ETH_ARP)], _ARP_SENDER
    words = sorted({int.from_bytes(packed[-4:]) for packed in addresses})
    is_reply = [(20, 2, ARP_REPLY)] if offset == _ARP_SENDER else []
    replies = [[*is_reply, (offset, 4, int.from_bytes(packed[-4:]))] for packed in neighbours]
    program = [*_requiring(required), *_passing(replies), (_LOAD_WORD, 0, 0, offset)]
    for start in range(0, len(words), _JUMP_MAX):
        *others, last = words[start : start + _JUMP_MAX]
        program += [(_JUMP_EQUAL, len(others) - at, 0, word) for at, word in enumerate(others)]
        program += [(_JUMP_EQUAL, 0, 1, last), (_RETURN, 0, 0, _WHOLE)]
    return _assembled(program)


def filter_of(cases: list[list[FrameField]], required: Iterable[FrameField] = ()) -> bytes:
    """Build a classic BPF program that passes frames matching `required` and any one of `cases`.

    BPF jumps have a short range. Each test jumps at most to the end of its own case, so that range
    does not limit the number of cases.
    """
    return _assembled(_requiring(required) + _passing(cases))


def _passing(cases: list[list[FrameField]]) -> list[_Instruction]:
    program: list[_Instruction] = []
    for fields in cases:
        for index, (offset, size, value) in enumerate(fields):
            to_next_case = 2 * (len(fields) - index) - 1
            program += [(_LOADS[size], 0, 0, offset), (_JUMP_EQUAL, 0, to_next_case, value)]
        program.append((_RETURN, 0, 0, _WHOLE))
    return program


def _requiring(fields: Iterable[FrameField]) -> list[_Instruction]:
    program: list[_Instruction] = []
    for offset, size, value in fields:
        program += [(_LOADS[size], 0, 0, offset), (_JUMP_EQUAL, 1, 0, value), (_RETURN, 0, 0, 0)]
    return program


def _assembled(program: list[_Instruction]) -> bytes:
    """Encode BPF instructions, and append one that drops every frame that reaches the end."""
    return b"".join(struct.pack("=HBBI", *step) for step in [*program, (_RETURN, 0, 0, 0)])


# --- challenges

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
    """The sender of a challenge: MAC, binary IP address and TCP port (also the ping ID)."""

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
    """A reply to a challenge. For kind FORWARDED, `number` is the ping's sequence number."""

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

        An IP reply proves that. Otherwise the replies to direct requests are compared with those to
        the same number of decoys. A cache answers both kinds equally often, whereas a real host
        answers only direct requests. So over 1.5 times as many direct replies indicate a host.
        """
        answers_itself = 2 * self.direct_replies > 3 * self.decoy_replies
        return self.has_ip_reply or (answers_itself and not self.is_forwarder)


def neighbour_request(source: ChallengeSource, mac: bytes, packed: bytes) -> bytes:
    """Build an ARP request or a neighbour solicitation for `packed` that is unicast to `mac`."""
    if len(packed) == 4:
        return mac + probe(source.mac, packed)[len(mac) :]
    message = struct.pack(">B7x16sBB6s", ND_SOLICITATION, packed, 1, 1, source.mac)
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
    return data[:offset] + checksum_of(pseudo_header + data).to_bytes(2) + data[offset + 2 :]


def reply_filter(port: int) -> bytes:
    """Build a BPF filter for ARP, NDP, ICMP and TCP replies to tests sent from local `port`."""
    cases: list[list[FrameField]] = [[(12, 2, ETH_ARP), (20, 2, ARP_REPLY)]]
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
    cases.append([(12, 2, ETH_IPV6), (20, 1, ICMPV6), (54, 1, ND_ADVERTISEMENT)])
    return filter_of(cases)


def parse_reply(frame: bytes, port: int) -> ChallengeReply | None:
    """Parse a reply to a VIP holder test sent from local `port`; None if it proves nothing."""
    kind = int.from_bytes(frame[12:14])
    if kind == ETH_ARP:
        claim = parse_claim(frame)
        is_announcement = claim and frame[_ARP_TARGET:].startswith(claim.packed)
        reply_kind = ReplyKind.IP if is_announcement else ReplyKind.NEIGHBOUR
        return ChallengeReply(reply_kind, claim) if claim else None
    family, packet = _V4 if kind == ETH_IP else _V6, frame[_IP_START:]
    message, size = packet[family.header_size :], family.address_size
    if len(message) < 8:
        return None
    is_icmp = packet[family.protocol_at] == family.icmp
    if is_icmp and message[0] == ND_ADVERTISEMENT:
        claim = parse_advertisement(frame) if message[4] & _ND_SOLICITED else None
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
