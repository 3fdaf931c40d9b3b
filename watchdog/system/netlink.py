"""Encodes and decodes netlink messages (netlink(7), rtnetlink(7), linux/if_addr.h). No I/O."""

import errno
import os
import socket
import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

RTM_NEWLINK: Final = 16
RTM_SETLINK: Final = 19
RTM_NEWADDR: Final = 20
RTM_DELADDR: Final = 21
RTM_GETADDR: Final = 22
NLMSG_ERROR: Final = 2
NLMSG_DONE: Final = 3
NLM_F_REQUEST: Final = 0x1
NLM_F_ACK: Final = 0x4
NLM_F_REPLACE: Final = 0x100
NLM_F_EXCL: Final = 0x200
NLM_F_DUMP: Final = 0x300
NLM_F_CREATE: Final = 0x400
NLM_F_DUMP_INTR: Final = 0x10
"""Set if the kernel's table changed during a dump, so that entries may be missing."""
IFF_WITHOUT_NEIGHBOURS: Final = 0x8 | 0x10 | 0x80
"""The flags of interfaces that do not use ARP or NDP: IFF_LOOPBACK, IFF_POINTOPOINT and
IFF_NOARP."""
IFA_ADDRESS: Final = 1
IFA_LOCAL: Final = 2
ERRNO_MAX: Final = 4095
"""The largest errno that the kernel returns (linux/err.h)."""
RECEIVE_SIZE: Final = 65536
"""Buffer size for `recv`. The kernel never sends a larger netlink datagram."""
IP_SIZES: Final = {socket.AF_INET: 4, socket.AF_INET6: 16}
ROUTE_TYPES: Final = {
    "unicast": 1, "local": 2, "blackhole": 6, "unreachable": 7, "prohibit": 8, "throw": 9,
}  # fmt: skip
ROUTE_SCOPES: Final = {"global": 0, "universe": 0, "site": 200, "link": 253, "host": 254}
ROUTE_METRICS: Final = {"mtu": 2, "advmss": 8, "initcwnd": 11, "initrwnd": 14}
VIP_PROTOCOL: Final = 113
"""The protocol number of the routes that belong to VIPs. linux/rtnetlink.h does not assign it."""

ERROR: Final = struct.Struct("=i")
HEADER: Final = struct.Struct("=IHHII")
ADDRESS: Final = struct.Struct("=BBBBI")
"""ifaddrmsg: family, prefix length, flags, scope, interface."""
LINK: Final = struct.Struct("=BxHiII")
"""ifinfomsg: family, hardware type, interface, flags, changed flags."""
ATTRIBUTE: Final = struct.Struct("=HH")


class NetlinkMessage(NamedTuple):
    kind: int
    flags: int
    seq: int
    body: bytes


def request(kind: int, flags: int, seq: int, body: bytes) -> bytes:
    return HEADER.pack(HEADER.size + len(body), kind, flags | NLM_F_REQUEST, seq, 0) + body


def attribute(kind: int, value: bytes) -> bytes:
    padding = b"\0" * (-len(value) % 4)
    return ATTRIBUTE.pack(ATTRIBUTE.size + len(value), kind) + value + padding


def messages(data: bytes) -> Iterator[NetlinkMessage]:
    """Split a netlink datagram into messages. Raises OSError if one has an invalid length."""
    at = 0
    while at + HEADER.size <= len(data):
        size, kind, flags, seq, _ = HEADER.unpack_from(data, at)
        if size < HEADER.size or at + size > len(data):
            raise OSError(errno.EBADMSG, "netlink: a message of impossible size")
        yield NetlinkMessage(kind, flags, seq, data[at + HEADER.size : at + size])
        at += (size + 3) & ~3


def attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the type and value of each netlink attribute, stopping at an invalid length."""
    at = 0
    while at + ATTRIBUTE.size <= len(data):
        size, kind = ATTRIBUTE.unpack_from(data, at)
        if size < ATTRIBUTE.size:
            return
        yield kind, data[at + ATTRIBUTE.size : at + size]
        at += (size + 3) & ~3


def error_of(body: bytes) -> int:
    """Return the errno in an NLMSG_ERROR body; 0 is an acknowledgement. Raises OSError if short."""
    if len(body) < ERROR.size:
        raise OSError(errno.EBADMSG, "netlink: an error without its number")
    code = -int(ERROR.unpack_from(body)[0])
    return code if 0 <= code <= ERRNO_MAX else errno.EPROTO


def ends_dump(message: NetlinkMessage) -> bool:
    """Return True for the last message of a successful dump. Raises OSError if it has failed.

    A dump that fails after it has begun reports its errno in NLMSG_DONE, not in NLMSG_ERROR.
    """
    if message.kind == NLMSG_ERROR:
        code = error_of(message.body) or errno.EPROTO
    else:
        code = error_of(message.body) if message.kind == NLMSG_DONE and message.body else 0
    if code:
        raise OSError(code, os.strerror(code))
    return message.kind == NLMSG_DONE
