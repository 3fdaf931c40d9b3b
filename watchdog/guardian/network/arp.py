"""Builds the frames that announce or probe a VIP, and a BPF filter for the answers. No I/O.

IPv4 uses ARP (RFC 826). An announcement is sent as both a request and a reply, because some
receivers accept only one of them (RFC 5227, 3). A probe has the sender 0.0.0.0, so it claims no
address. IPv6 announces by neighbour advertisements with the override flag, and probes by
solicitations from `::` (RFC 4861, 4.3, 4.4, 7.2.6). An advertisement without that flag comes from a
proxy and does not claim the address (7.2.8).
"""

import struct
from collections.abc import Iterable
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
    """Build a request for address `packed` from the IP address `sender`, which may be all zeros.

    Receivers ignore the six bytes of `mark`: the target hardware address, or a nonce (RFC 7527).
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
    before Linux 6.9. Of `neighbours`, only replies pass.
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
    """Encode `program`, followed by the rejection of the frame."""
    return b"".join(struct.pack("=HBBI", *step) for step in [*program, (_RETURN, 0, 0, 0)])
