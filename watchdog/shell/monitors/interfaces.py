"""Which interfaces are up, and their addresses, from the kernel's messages.

Pure: bytes in, state out. Unknown messages and attributes are skipped (rtnetlink(7),
linux/if_link.h, linux/if_addr.h). The state is complete when both lists, links and addresses, have
ended without an error. Each list has a number, which its answers contain, so the end of another one
does not count. After an error create a new object.
"""

import socket
from enum import IntEnum
from typing import Final, NamedTuple

from watchdog.system.netlink import (
    ADDRESS,
    ERROR,
    IFA_ADDRESS,
    IFA_LOCAL,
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
_IFLA_PERM_ADDRESS: Final = 54
_ADDRESSES: Final = (_IFLA_ADDRESS, _IFLA_PERM_ADDRESS)
_MAC_SIZE: Final = 6
_IFA_F_DADFAILED: Final = 0x08
"""Another machine has the same IPv6 address, so the kernel does not use it here."""
_IFF_UP: Final = 0x1
_IFF_RUNNING: Final = 0x40


class RtnetlinkType(IntEnum):
    """The message types that are used."""

    ERROR = 2
    DONE = 3
    NEW_LINK = 16
    DELETE_LINK = 17
    GET_LINK = 18
    NEW_ADDRESS = 20
    DELETE_ADDRESS = 21
    GET_ADDRESS = 22


def dump_request(kind: RtnetlinkType, seq: int) -> bytes:
    """Ask for all links or all addresses."""
    return request(kind, NLM_F_DUMP, seq, bytes(LINK.size))


_DUMPS: Final = (RtnetlinkType.GET_LINK, RtnetlinkType.GET_ADDRESS)
_SIZES: Final[dict[int, int]] = {
    RtnetlinkType.NEW_LINK: LINK.size,
    RtnetlinkType.DELETE_LINK: LINK.size,
    RtnetlinkType.NEW_ADDRESS: ADDRESS.size,
    RtnetlinkType.DELETE_ADDRESS: ADDRESS.size,
}
"""Smallest size of each body in bytes. Shorter ones are skipped."""


class _Held(NamedTuple):
    """One entry of an interface.

    The same address may be there twice, with different prefix lengths or far ends. Each entry is
    removed separately.
    """

    interface: int
    address: str
    prefix: int
    far_end: bytes


class Interfaces:
    """The state of this machine's interfaces. `feed` it all data of the socket."""

    def __init__(self) -> None:
        self._names: dict[int, str] = {}
        self._flags: dict[int, int] = {}
        self._macs: dict[tuple[int, int], bytes] = {}
        """(interface, kind of attribute) -> address: the present one, and that of the card."""
        self._addresses: dict[_Held, bool] = {}
        """Entry -> True if the kernel does not use it, because another machine has it too."""
        self.done = 0
        """Number of finished lists."""
        self.has_failed = False
        """True if a list was refused, or changed meanwhile: this object stays incomplete."""

    @property
    def is_whole(self) -> bool:
        """True if links and addresses are complete. Nothing can be judged before."""
        return self.done == len(_DUMPS)

    def question(self) -> bytes:
        """The request for the next list. Send it once, and again after each finished list."""
        return dump_request(_DUMPS[self.done], self._seq)

    @property
    def _seq(self) -> int:
        """Number of the present list. 0 is for changes that the kernel reports by itself."""
        return self.done + 1

    def feed(self, data: bytes) -> None:
        """Process one datagram of netlink messages."""
        try:
            for message in messages(data):
                self._take(message)
        except OSError:
            self.has_failed = True

    def _take(self, message: NetlinkMessage) -> None:
        kind, flags, seq, body = message
        if seq == self._seq and not self.is_whole:
            self._follow(kind, flags, body)
        if len(body) < _SIZES.get(kind, 0):
            return
        match kind:
            case RtnetlinkType.NEW_LINK:
                self._take_link(body)
            case RtnetlinkType.DELETE_LINK:
                self._drop_link(body)
            case RtnetlinkType.NEW_ADDRESS:
                is_duplicate = bool(ADDRESS.unpack_from(body)[2] & _IFA_F_DADFAILED)
                self._addresses[_address(body)] = is_duplicate
            case RtnetlinkType.DELETE_ADDRESS:
                self._addresses.pop(_address(body), None)
            case _:
                pass

    def _follow(self, kind: int, flags: int, body: bytes) -> None:
        """Follow the present list. Its end also contains an error number."""
        is_end = kind in {RtnetlinkType.DONE, RtnetlinkType.ERROR}
        has_code = is_end and len(body) >= ERROR.size and ERROR.unpack_from(body)[0] != 0
        if has_code or flags & NLM_F_DUMP_INTR:
            self.has_failed = True
        if kind == RtnetlinkType.DONE and not self.has_failed:
            self.done += 1

    def has(self, index: int, address: str) -> bool:
        """True if that interface has the address."""
        return any(held[:2] == (index, address) for held in self._addresses)

    def judge(self, address: str) -> tuple[bool, str]:
        """True if `address` is on an interface that is up and has a carrier; and why, as text."""
        entries = self._addresses.items()
        found = [(held, is_duplicate) for held, is_duplicate in entries if held.address == address]
        if not found:
            return False, f"no interface has the address {address}"
        holders = [held.interface for held, is_duplicate in found if not is_duplicate]
        if not holders:
            return False, f"another machine has the address {address}, too (dadfailed)"
        for index in holders:
            if not self.link_fault(index):
                return True, f"{self._name(index)} has {address} and is up"
        return False, f"{self._name(holders[0])} is down or has no carrier"

    def link_fault(self, index: int) -> str:
        """Why an interface cannot be used; "" if it can.

        An unknown state, as of a dummy interface, is no fault.
        """
        flags = self._flags.get(index, 0)
        if not flags & _IFF_UP:
            return "is down"
        return "" if flags & _IFF_RUNNING else "has no carrier"

    @property
    def macs(self) -> set[bytes]:
        """All Ethernet addresses of this machine. A port of a bond has two."""
        return {mac for mac in self._macs.values() if len(mac) == _MAC_SIZE and any(mac)}

    def _name(self, index: int) -> str:
        return self._names.get(index, f"interface {index}")

    def _take_link(self, body: bytes) -> None:
        family, _, index, flags, _ = LINK.unpack_from(body)
        if family != socket.AF_UNSPEC:
            return  # the message of a bridge port has no name, and is not about the carrier
        for number, value in attributes(body[LINK.size :]):
            if number == _IFLA_IFNAME:
                self._names[index] = value.rstrip(b"\0").decode("ascii", "replace")
            elif number in _ADDRESSES:
                self._macs[index, number] = value
        self._flags[index] = flags

    def _drop_link(self, body: bytes) -> None:
        family, _, index, _, _ = LINK.unpack_from(body)
        if family != socket.AF_UNSPEC:
            return
        self._flags.pop(index, None)
        for number in _ADDRESSES:
            self._macs.pop((index, number), None)
        self._names.pop(index, None)
        for held in [held for held in self._addresses if held.interface == index]:
            del self._addresses[held]


def _address(body: bytes) -> _Held:
    """The entry in a message. A point-to-point link has two addresses; IFA_LOCAL is ours."""
    family, prefix, _, _, index = ADDRESS.unpack_from(body)
    values = dict(attributes(body[ADDRESS.size :]))
    far_end = values.get(IFA_ADDRESS) or b""
    packed = values.get(IFA_LOCAL) or far_end
    known = {socket.AF_INET: 4, socket.AF_INET6: 16}.get(family)
    text = socket.inet_ntop(family, packed) if known == len(packed) else ""
    return _Held(index, text, prefix, far_end)
