"""Adds, renews, removes and lists interface addresses over raw rtnetlink.

Every request is acknowledged, and errors raise OSError with the kernel's errno. IPv6 addresses are
added without duplicate address detection, which would take a second (VIPs are probed beforehand),
and as deprecated, so that they are not chosen as source addresses. Their subnet route gets its own
metric; otherwise the route of the host's own address would inherit the VIP's lifetime and expire
with it. See rtnetlink(7), linux/rtnetlink.h, linux/if_addr.h, linux/ip.h.
"""

import contextlib
import errno
import os
import socket
import struct
from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from watchdog.system.netlink import (
    ADDRESS,
    IFA_ADDRESS,
    IFA_LOCAL,
    IP_SIZES,
    LINK,
    NLM_F_ACK,
    NLM_F_CREATE,
    NLM_F_DUMP,
    NLM_F_DUMP_INTR,
    NLM_F_EXCL,
    NLM_F_REPLACE,
    NLMSG_ERROR,
    RECEIVE_SIZE,
    RTM_DELADDR,
    RTM_GETADDR,
    RTM_NEWADDR,
    RTM_SETLINK,
    NetlinkMessage,
    attribute,
    attributes,
    ends_dump,
    error_of,
    messages,
    request,
)

SOL_NETLINK: Final = 270
NETLINK_GET_STRICT_CHK: Final = 12
"""Socket option that makes the kernel honor the filters of a dump request."""
IFA_LABEL: Final = 3
IFA_CACHEINFO: Final = 6
IFA_RT_PRIORITY: Final = 9
IFA_F_SECONDARY: Final = 0x01
IFA_F_NODAD: Final = 0x02
IFLA_AF_SPEC: Final = 26
IFLA_INET_CONF: Final = 1
PROMOTE_SECONDARIES: Final = 20
"""Index of `promote_secondaries` in an interface's IPv4 configuration (linux/ip.h)."""
FOREVER_S: Final = 0xFFFF_FFFF
SUBNET_METRIC: Final = 100_000
"""Metric of a VIP's subnet route. It is higher than all usual ones, so other routes come first."""
MESSAGES_MAX: Final = 100_000
DUMPS_MAX: Final = 5
TIMEOUT_S: Final = 2
SEARCHED_MAX: Final = 4
"""If at most this many addresses are wanted, each netlink message is first searched for their
bytes, and parsed only on a match. With more addresses, parsing every message is faster."""

_TIMES: Final = struct.Struct("=II")
"""The first fields of IFA_CACHEINFO: preferred and valid lifetime."""


class Address(NamedTuple):
    """One address on one interface; `packed` has 4 or 16 bytes."""

    interface: int
    family: int
    packed: bytes
    prefix: int
    label: str = ""


class AddressRank(NamedTuple):
    """An IPv4 address with its subnet, its primary or secondary status, and its lifetime."""

    packed: bytes
    subnet: tuple[int, int]
    """The subnet of the address, as its prefix length and its network bits."""
    is_first: bool
    """True for the primary address of its subnet."""
    valid_s: int


class AddressDump(NamedTuple):
    """The result of one netlink address dump. `is_torn` is True if the list may be incomplete."""

    addresses: list[Address]
    is_torn: bool
    problem: str


def address_body(address: Address, lifetime_s: int = 0) -> bytes:
    """Build the body of RTM_NEWADDR or RTM_DELADDR. The address expires after `lifetime_s`."""
    is_v6 = address.family == socket.AF_INET6
    flags = IFA_F_NODAD if is_v6 else 0
    body = ADDRESS.pack(address.family, address.prefix, flags, 0, address.interface)
    body += attribute(IFA_LOCAL, address.packed) + attribute(IFA_ADDRESS, address.packed)
    if lifetime_s:
        preferred_s = 0 if is_v6 else lifetime_s
        body += attribute(IFA_CACHEINFO, struct.pack("=IIII", preferred_s, lifetime_s, 0, 0))
    if lifetime_s and address.label:  # a removal must match any label
        body += attribute(IFA_LABEL, address.label.encode() + b"\0")
    if lifetime_s and is_v6:
        body += attribute(IFA_RT_PRIORITY, struct.pack("=I", SUBNET_METRIC))
    return body


def family_of(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def pack_ip(address: str) -> bytes:
    """Return the 4 or 16 bytes of an IP address, or none for "". Raises OSError."""
    return socket.inet_pton(family_of(address), address) if address else b""


def is_link_local(packed: bytes) -> bool:
    """Return True for a link-local address, which may also exist on other interfaces."""
    if len(packed) == IP_SIZES[socket.AF_INET]:
        return packed[:2] == b"\xa9\xfe"
    return packed[0] == 0xFE and packed[1] >> 6 == 2


def secondaries_body(interface: int) -> bytes:
    setting = attribute(PROMOTE_SECONDARIES, struct.pack("=I", 1))
    family = attribute(socket.AF_INET, attribute(IFLA_INET_CONF, setting))
    head = LINK.pack(socket.AF_UNSPEC, 0, interface, 0, 0)
    return head + attribute(IFLA_AF_SPEC, family)


def parse_address(body: bytes) -> Address | None:
    """Parse an RTM_NEWADDR message. Return None if it is truncated or of an unknown family."""
    if len(body) < ADDRESS.size:
        return None
    family, prefix, _, _, index = ADDRESS.unpack_from(body)
    if family not in IP_SIZES:
        return None
    packed = b""
    for kind, value in attributes(body[ADDRESS.size :]):
        if kind in (IFA_ADDRESS, IFA_LOCAL):
            packed = value
        if kind == IFA_LOCAL:
            break
    is_whole = len(packed) == IP_SIZES[family]
    return Address(index, family, packed, prefix) if is_whole else None


def _parse_rank(body: bytes, interface: int) -> AddressRank | None:
    """Parse an RTM_NEWADDR message; None unless it is an IPv4 address of `interface`."""
    if len(body) < ADDRESS.size:
        return None
    family, prefix, flags, _, index = ADDRESS.unpack_from(body)
    if family != socket.AF_INET or index != interface:
        return None
    found = dict(attributes(body[ADDRESS.size :]))
    packed, times = found.get(IFA_LOCAL, b""), found.get(IFA_CACHEINFO, b"")
    valid_s = _TIMES.unpack_from(times)[1] if len(times) >= _TIMES.size else FOREVER_S
    subnet = prefix, int.from_bytes(packed) >> (32 - prefix)
    return AddressRank(packed, subnet, not flags & IFA_F_SECONDARY, valid_s)


def _address_of(message: NetlinkMessage, wanted: Collection[bytes]) -> Address | None:
    if message.kind != RTM_NEWADDR:
        return None
    # Parsing costs time. Skip the thousands of messages that cannot contain one of ours.
    if 0 < len(wanted) <= SEARCHED_MAX and not any(packed in message.body for packed in wanted):
        return None
    address = parse_address(message.body)
    return address if address and (not wanted or address.packed in wanted) else None


class AddressSocket:
    """A synchronous rtnetlink socket. The kernel replies within each send, so calls are short."""

    def __init__(self) -> None:
        kind = socket.SOCK_RAW | socket.SOCK_CLOEXEC
        self._socket = socket.socket(socket.AF_NETLINK, kind, socket.NETLINK_ROUTE)
        self._socket.bind((0, 0))
        with contextlib.suppress(OSError):
            self._socket.setsockopt(SOL_NETLINK, NETLINK_GET_STRICT_CHK, 1)
        timeout = struct.pack("@ll", TIMEOUT_S, 0)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, timeout)
        self._seq = 0

    def add(self, address: Address, lifetime_s: int) -> None:
        """Add an address that must not exist yet. Raises OSError."""
        body = address_body(address, lifetime_s)
        self.execute(RTM_NEWADDR, NLM_F_CREATE | NLM_F_EXCL, body)

    def refresh(self, address: Address, lifetime_s: int) -> bool:
        """Renew the lifetime. Return True if the address had to be re-added. Raises OSError."""
        try:
            self.add(address, lifetime_s)
        except OSError as error:
            if error.errno != errno.EEXIST:
                raise
        else:
            return True
        body = address_body(address, lifetime_s)
        self.execute(RTM_NEWADDR, NLM_F_CREATE | NLM_F_REPLACE, body)
        return False

    def remove(self, address: Address) -> None:
        self.execute(RTM_DELADDR, 0, address_body(address))

    def promote_secondaries(self, interface: int) -> None:
        """Make the kernel keep a subnet's secondary IPv4 addresses when the primary is removed.

        This uses netlink, because a hardened unit cannot write to /proc/sys. Raises OSError.
        """
        self.execute(RTM_SETLINK, 0, secondaries_body(interface))

    def addresses(self, wanted: Collection[bytes] = ()) -> list[Address]:
        """List the `wanted` addresses (all if empty) on all interfaces. Raises OSError."""
        for _ in range(DUMPS_MAX):
            found: list[Address] = []
            if not self._dump(found, wanted):
                return found
        raise OSError(errno.EAGAIN, "netlink: the list of addresses changes all the time")

    def ranks(self, interface: int) -> list[AddressRank]:
        """List the IPv4 addresses of an interface in the kernel's order. Raises OSError."""
        listed = self._listed(socket.AF_INET, interface)
        found = (_parse_rank(m.body, interface) for m in listed if m.kind == RTM_NEWADDR)
        return [rank for rank in found if rank]

    def dump_once(self, wanted: Collection[bytes]) -> AddressDump:
        """List the `wanted` addresses in one dump, even if it is incomplete. Never raises."""
        found: list[Address] = []
        try:
            is_torn = self._dump(found, wanted)
        except OSError as error:
            return AddressDump(found, is_torn=True, problem=error.strerror or str(error))
        return AddressDump(found, is_torn, problem="")

    def close(self) -> None:
        self._socket.close()

    def execute(self, kind: int, flags: int, body: bytes) -> bytes:
        """Send a request. Return the reply before its acknowledgement, if any. Raises OSError."""
        reply = b""
        self._send(kind, flags | NLM_F_ACK, body)
        for message in self._answers():
            if message.kind == NLMSG_ERROR:
                code = error_of(message.body)
                if code:
                    raise OSError(code, os.strerror(code))
                break
            reply = message.body
        return reply

    def _dump(self, found: list[Address], wanted: Collection[bytes] = ()) -> bool:
        """Append the addresses of one dump to `found`. Return True if the dump was interrupted."""
        is_torn = False
        is_ipv4 = set(map(len, wanted)) == {IP_SIZES[socket.AF_INET]}
        for message in self._listed(socket.AF_INET if is_ipv4 else socket.AF_UNSPEC):
            is_torn = is_torn or bool(message.flags & NLM_F_DUMP_INTR)
            address = _address_of(message, wanted)
            if address:
                found.append(address)
        return is_torn

    def _listed(
        self, family: int = socket.AF_UNSPEC, interface: int = 0
    ) -> Iterator[NetlinkMessage]:
        """Request a list of addresses from the kernel, and yield the replies. Raises OSError.

        Before Linux 4.20, the kernel ignores `interface` and lists the addresses of all interfaces.
        """
        self._send(RTM_GETADDR, NLM_F_DUMP, ADDRESS.pack(family, 0, 0, 0, interface))
        for message in self._answers():
            if ends_dump(message):
                yield message
                return
            yield message
        raise AssertionError("a dump ends with DONE or ERROR")

    def _send(self, kind: int, flags: int, body: bytes) -> None:
        self._seq += 1
        self._socket.send(request(kind, flags, self._seq, body))

    def _answers(self) -> Iterator[NetlinkMessage]:
        # Skip late replies to an earlier request that timed out.
        for _ in range(MESSAGES_MAX):
            for message in messages(self._socket.recv(RECEIVE_SIZE)):
                if message.seq == self._seq:
                    yield message
        raise OSError(errno.EOVERFLOW, "netlink: no end of answers")
