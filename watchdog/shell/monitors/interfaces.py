"""Tracks the state and addresses of network interfaces by parsing rtnetlink messages.

This module does no I/O. Unknown messages and attributes are skipped (rtnetlink(7), linux/if_link.h,
linux/if_addr.h). The state is complete once the link dump and the address dump have both finished
without error. Replies are matched to their dump by sequence number. After an error, create a new
`Interfaces`.
"""

import ipaddress
import socket
import sys
from enum import IntEnum
from typing import Final, NamedTuple

from watchdog.system.netlink import (
    ADDRESS,
    ERROR,
    IFA_ADDRESS,
    IFA_LOCAL,
    IFF_WITHOUT_NEIGHBOURS,
    LINK,
    NLM_F_DUMP,
    NLM_F_DUMP_INTR,
    NetlinkMessage,
    attributes,
    messages,
    request,
)

_IFLA_ADDRESS: Final = 1
_IFLA_IFNAME: Final = 3
_IFLA_MTU: Final = 4
_IFLA_PERM_ADDRESS: Final = 54
_ADDRESSES: Final = (_IFLA_ADDRESS, _IFLA_PERM_ADDRESS)
_MAC_SIZE: Final = 6
_IFA_F_DADFAILED: Final = 0x08
"""The address flag for failed IPv6 duplicate address detection; the address is unusable."""
_IFF_UP: Final = 0x1
_IFF_RUNNING: Final = 0x40
_IFF_SLAVE: Final = 0x800


class RtnetlinkType(IntEnum):
    ERROR = 2
    DONE = 3
    NEW_LINK = 16
    DELETE_LINK = 17
    GET_LINK = 18
    NEW_ADDRESS = 20
    DELETE_ADDRESS = 21
    GET_ADDRESS = 22


def dump_request(kind: RtnetlinkType, seq: int) -> bytes:
    return request(kind, NLM_F_DUMP, seq, bytes(LINK.size))


_DUMPS: Final = (RtnetlinkType.GET_LINK, RtnetlinkType.GET_ADDRESS)
_SIZES: Final[dict[int, int]] = {
    RtnetlinkType.NEW_LINK: LINK.size,
    RtnetlinkType.DELETE_LINK: LINK.size,
    RtnetlinkType.NEW_ADDRESS: ADDRESS.size,
    RtnetlinkType.DELETE_ADDRESS: ADDRESS.size,
}
"""Minimum body size in bytes for each message type. Shorter messages are skipped."""


class _AddressEntry(NamedTuple):
    interface: int
    address: str
    prefix: int
    peer: bytes


class Link(NamedTuple):
    name: str
    mac: str
    is_up: bool
    uses_arp: bool
    is_bond_port: bool
    addresses: list[tuple[str, int]]
    """Each address with its prefix length."""


class Interfaces:
    """This host's interfaces and addresses, as built from the messages passed to `feed`."""

    def __init__(self) -> None:
        self._names: dict[int, str] = {}
        self._flags: dict[int, int] = {}
        self.mtus: dict[int, int] = {}
        self._macs: dict[tuple[int, int], bytes] = {}
        """Maps (interface index, attribute type) to the current or the permanent MAC address."""
        self._addresses: dict[_AddressEntry, bool] = {}
        """Maps each address to whether it failed duplicate address detection."""
        self.done = 0
        self.revision = 0
        """A counter by which callers detect changes.

        Every netlink message increments it, unless it only renews the lifetime of a known address.
        """
        self.has_failed = False
        """Whether a dump failed or was interrupted, which leaves the state incomplete."""

    @property
    def is_complete(self) -> bool:
        """Whether the link and address dumps have finished; until then the state is partial."""
        return self.done == len(_DUMPS)

    def next_request(self) -> bytes:
        """Return the next netlink dump request, to be sent at the start and after each dump."""
        return dump_request(_DUMPS[self.done], self._seq)

    @property
    def _seq(self) -> int:
        """The current dump's sequence number. The kernel uses 0 for notifications."""
        return self.done + 1

    def feed(self, data: bytes) -> None:
        try:
            for message in messages(data):
                self._handle(message)
        except OSError:
            self.has_failed = True

    def _handle(self, message: NetlinkMessage) -> None:
        kind, flags, seq, body = message
        self.revision += 1
        if seq == self._seq and not self.is_complete:
            self._track_dump(kind, flags, body)
        if len(body) < _SIZES.get(kind, 0):
            return
        match kind:
            case RtnetlinkType.NEW_LINK:
                self._update_link(body)
            case RtnetlinkType.DELETE_LINK:
                self._drop_link(body)
            case RtnetlinkType.NEW_ADDRESS:
                is_duplicate = bool(ADDRESS.unpack_from(body)[2] & _IFA_F_DADFAILED)
                entry = _address(body)
                self.revision -= self._addresses.get(entry) == is_duplicate
                self._addresses[entry] = is_duplicate
            case RtnetlinkType.DELETE_ADDRESS:
                self._addresses.pop(_address(body), None)
            case _:
                pass

    def _track_dump(self, kind: int, flags: int, body: bytes) -> None:
        is_end = kind in {RtnetlinkType.DONE, RtnetlinkType.ERROR}
        has_code = is_end and len(body) >= ERROR.size and ERROR.unpack_from(body)[0] != 0
        if has_code or flags & NLM_F_DUMP_INTR:
            self.has_failed = True
        if kind == RtnetlinkType.DONE and not self.has_failed:
            self.done += 1

    def has(self, index: int, address: str) -> bool:
        return any(e.address == address and e.interface == index for e in self._addresses)

    def has_anywhere(self, address: str) -> bool:
        return any(entry.address == address for entry in self._addresses)

    def with_address(self, address: str) -> set[int]:
        return {entry.interface for entry in self._addresses if entry.address == address}

    def addresses_of(self, index: int) -> list[str]:
        entries = self._addresses.items()
        return [
            e.address for e, is_duplicate in entries if e.interface == index and not is_duplicate
        ]

    def has_neighbours(self, index: int) -> bool:
        """Return whether the interface uses ARP and NDP."""
        return not self._flags.get(index, 0) & IFF_WITHOUT_NEIGHBOURS

    @property
    def names(self) -> dict[int, str]:
        return self._names

    def check_any_address(self, version: int) -> tuple[bool, str]:
        """Return whether this host has a usable address of IP version `version`, and the reason.

        Loopback and link-local addresses do not count.
        """
        parsed = (ipaddress.ip_address(entry.address) for entry in self._addresses if entry.address)
        results = (
            self.check_address(str(address))
            for address in parsed
            if address.version == version and not (address.is_loopback or address.is_link_local)
        )
        missing = False, f"no interface has an IPv{version} address"
        return max(results, key=lambda result: result[0], default=missing)

    def check_address(self, address: str) -> tuple[bool, str]:
        """Return whether `address` is on an interface that is up with a carrier, and the reason."""
        entries = self._addresses.items()
        found = [
            (entry, is_duplicate) for entry, is_duplicate in entries if entry.address == address
        ]
        if not found:
            return False, f"no interface has the address {address}"
        holders = [entry.interface for entry, is_duplicate in found if not is_duplicate]
        if not holders:
            return False, f"another machine has the address {address}, too (dadfailed)"
        for index in holders:
            if not self.link_problem(index):
                return True, f"{self._name(index)} has {address} and is up"
        return False, f"{self._name(holders[0])} is down or has no carrier"

    def link_problem(self, index: int) -> str:
        """Return why the interface is unusable, or "". State UNKNOWN (dummy devices) is usable."""
        flags = self._flags.get(index, 0)
        if not flags & _IFF_UP:
            return "is down"
        return "" if flags & _IFF_RUNNING else "has no carrier"

    @property
    def macs(self) -> set[bytes]:
        """All MAC addresses of this host, including the permanent addresses of bond ports."""
        return {mac for mac in self._macs.values() if len(mac) == _MAC_SIZE and any(mac)}

    def links(self) -> dict[int, Link]:
        """Return all interfaces by their index."""
        found = {}
        for index, flags in self._flags.items():
            mac = self._macs.get((index, _IFLA_ADDRESS), b"")
            uses_arp = len(mac) == _MAC_SIZE and self.has_neighbours(index)
            is_up, is_port = not self.link_problem(index), bool(flags & _IFF_SLAVE)
            found[index] = Link(self._name(index), mac.hex(), is_up, uses_arp, is_port, [])
        for entry in self._addresses:
            if entry.address and entry.interface in found:
                found[entry.interface].addresses.append((entry.address, entry.prefix))
        return found

    def _name(self, index: int) -> str:
        return self._names.get(index, f"interface {index}")

    def _update_link(self, body: bytes) -> None:
        family, _, index, flags, _ = LINK.unpack_from(body)
        if family != socket.AF_UNSPEC:
            return  # the message of a bridge port has no name, and is not about the carrier
        for number, value in attributes(body[LINK.size :]):
            if number == _IFLA_IFNAME:
                self._names[index] = value.rstrip(b"\0").decode("ascii", "replace")
            elif number == _IFLA_MTU:
                self.mtus[index] = int.from_bytes(value, sys.byteorder)
            elif number in _ADDRESSES:
                self._macs[index, number] = value
        self._flags[index] = flags

    def _drop_link(self, body: bytes) -> None:
        family, _, index, _, _ = LINK.unpack_from(body)
        if family != socket.AF_UNSPEC:
            return
        self._flags.pop(index, None)
        self.mtus.pop(index, None)
        for number in _ADDRESSES:
            self._macs.pop((index, number), None)
        self._names.pop(index, None)
        for entry in [entry for entry in self._addresses if entry.interface == index]:
            del self._addresses[entry]


def _address(body: bytes) -> _AddressEntry:
    """Parse an address message. On a point-to-point link, IFA_LOCAL is the local end."""
    family, prefix, _, _, index = ADDRESS.unpack_from(body)
    values = dict(attributes(body[ADDRESS.size :]))
    peer = values.get(IFA_ADDRESS) or b""
    packed = values.get(IFA_LOCAL) or peer
    known = {socket.AF_INET: 4, socket.AF_INET6: 16}.get(family)
    text = socket.inet_ntop(family, packed) if known == len(packed) else ""
    return _AddressEntry(index, text, prefix, peer)
