"""Builds and parses ICMP and ICMPv6 echo packets (RFC 792, RFC 4443). No I/O.

Replies are matched by a 16-byte random payload. The identifier field is not enough: another program
on a raw socket may use the same one, and on an unprivileged socket the kernel replaces it.
"""

import struct
from typing import Final

HEADER: Final = struct.Struct("!BBHHH")
NONCE_BYTES: Final = 16
ECHO: Final = {4: 8, 6: 128}
REPLY: Final = {4: 0, 6: 129}


def echo(version: int, identifier: int, sequence: int, nonce: bytes) -> bytes:
    """Build an ICMP echo request for IP `version` 4 or 6. For 6 the kernel adds the checksum."""
    kind = ECHO[version]
    head = HEADER.pack(kind, 0, 0, identifier, sequence & 0xFFFF)
    total = checksum(head + nonce) if version == 4 else 0
    return HEADER.pack(kind, 0, total, identifier, sequence & 0xFFFF) + nonce


def answered(version: int, packet: bytes, *, raw: bool) -> bytes | None:
    """Return the random payload of an ICMP echo reply, or None for any other packet."""
    if raw and version == 4:  # only raw IPv4 sockets include the IP header
        packet = packet[(packet[0] & 0x0F) * 4 :] if packet else b""
    if len(packet) != HEADER.size + NONCE_BYTES or packet[0] != REPLY[version] or packet[1]:
        return None
    return packet[HEADER.size :]


def checksum(data: bytes) -> int:
    """Return the Internet checksum of RFC 1071."""
    padded = data + b"\0" * (len(data) % 2)
    total: int = sum(struct.unpack(f"!{len(padded) // 2}H", padded))
    total = (total & 0xFFFF) + (total >> 16)
    return ~(total + (total >> 16)) & 0xFFFF
