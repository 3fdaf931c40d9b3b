"""Adds, renews and removes all VIPs of this node together, and verifies their removal.

Removal starts with the configured interfaces, without listing addresses, because listing may fail.
Then all interfaces are checked. Link-local VIPs are removed only from their own interface, since
other links may use the same address. A failed announcement does not abort an escalation: clients
still find the VIP, only later. Other addresses are never removed along with a VIP.

The guardian's loop waits for each operation, so interfaces are queried once per operation, not once
per VIP.

`AddressMonitor` watches rtnetlink for the removal of a VIP and for changes of its interface. A
notification only triggers a check of the current state. A socket filter passes only address
removals and link changes; otherwise each refresh of the VIPs would wake the guardian. See
rtnetlink(7), linux/if_link.h.
"""

import contextlib
import errno
import fcntl
import os
import socket
import struct
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Final, NamedTuple

from watchdog.guardian.network import arp
from watchdog.guardian.network.addresses import Address, AddressRank, AddressSocket, is_link_local
from watchdog.guardian.network.link import (
    SETTING_SIZE,
    PacketSocket,
    attach_filter,
    hardware_address,
    source_for,
    why_ipv6_is_off,
)
from watchdog.guardian.network.routes import IFF_UP, remove_subnet_route
from watchdog.guardian.rules.actions import VipsAdded, VipsSwitched
from watchdog.log.line import abridged
from watchdog.plan.model import VipPlan
from watchdog.system import capabilities, procfs
from watchdog.system.netlink import LINK, RECEIVE_SIZE, RTM_DELADDR, RTM_NEWLINK, messages

_GONE: Final = (errno.EADDRNOTAVAIL, errno.ENODEV)
_DUMPS_MAX: Final = 5


class VipDiff(NamedTuple):
    """The difference between two VIP lists. A modified VIP is both removed and added."""

    added: tuple[VipPlan, ...]
    removed: tuple[VipPlan, ...]
    fresh: tuple[VipPlan, ...]
    """The VIPs in `added` whose address was not a VIP before."""


def difference(old: tuple[VipPlan, ...], new: tuple[VipPlan, ...]) -> VipDiff:
    """Return the address changes from `old` to `new`, ignoring the names of VIPs."""
    added, known = _without(new, old), set(map(identity_of, old))
    fresh = tuple(vip for vip in added if identity_of(vip) not in known)
    return VipDiff(added, _without(old, new), fresh)


def _without(vips: tuple[VipPlan, ...], others: tuple[VipPlan, ...]) -> tuple[VipPlan, ...]:
    nameless = {vip._replace(name="") for vip in others}
    return tuple(vip for vip in vips if vip._replace(name="") not in nameless)


class VipSet:
    """The VIPs of this node, and the sockets that manage and announce them.

    `watch` and `forget` add descriptors to the event loop and remove them. `claimed` is called when
    another host announces a VIP.
    """

    def __init__(
        self,
        vips: tuple[VipPlan, ...],
        watch: Callable[[int, Callable[[], None]], None],
        forget: Callable[[int], None],
        claimed: Callable[[str, arp.VipClaim], None],
    ) -> None:
        self._vips = vips
        self._routed: frozenset[str] = frozenset()
        self._watch = watch
        self._forget = forget
        self._claimed = claimed
        self._links: dict[tuple[str, int], PacketSocket] = {}
        self._netlink = AddressSocket() if vips else None
        self._put_link_locals: set[Address] = set()
        """The link-local VIPs that were added, with interface indexes because names may change."""
        self._retired: list[PacketSocket] = []

    @staticmethod
    def unwatched(vips: tuple[VipPlan, ...]) -> "VipSet":
        """Return a VipSet without an event loop, for callers that only list or remove VIPs."""
        return VipSet(vips, lambda *_: None, lambda _: None, lambda *_: None)

    def set_vips(self, vips: tuple[VipPlan, ...]) -> None:
        """Replace the list of VIPs, without adding or removing any address."""
        self._vips = vips
        if vips and not self._netlink:
            self._netlink = AddressSocket()
        for key, link in list(self._links.items()):
            addresses = self._addresses_of(key)
            with contextlib.suppress(OSError):  # on failure, the next use opens a new socket
                if addresses:
                    link.set_vips(addresses)
                    continue
            self._forget(link.fd)
            self._retired.append(self._links.pop(key))

    def set_routed(self, addresses: frozenset[str]) -> None:
        """Stop announcing and probing `addresses` by ARP or NDP.

        These VIPs are moved by an external provider, such as a cloud API, and not by announcements.
        """
        if addresses != self._routed:
            self._routed = addresses
            self.set_vips(self._vips)

    @property
    def _announced(self) -> list[VipPlan]:
        return [vip for vip in self._vips if vip.address not in self._routed]

    def switch(self, vips: tuple[VipPlan, ...], lifetime_s: int) -> VipsSwitched:
        """Add and remove addresses to match `vips`, leaving unchanged VIPs untouched.

        After a failure an old VIP may be missing; the next refresh restores it.
        """
        added, removed, fresh = difference(self._vips, vips)
        if added and not self._netlink:
            self._netlink = AddressSocket()
        # New addresses come first, so that a failure leaves the old ones in place. A modified VIP
        # can only be added after its old form is removed.
        tried = fresh
        why = self._add_only(fresh, lifetime_s) or self._remove_only(removed)
        if not why:
            tried = added
            why = self._add_only(_without(added, fresh), lifetime_s)
        if not why:
            self.set_vips(vips)
            return VipsSwitched("")
        left = self._remove_only(tried) if lifetime_s else ""
        if left:
            self.set_vips(self._vips + added)
            return VipsSwitched(f"{why}; {left}", is_stuck=True)
        return VipsSwitched(why)

    def _add_only(self, vips: tuple[VipPlan, ...], lifetime_s: int) -> str:
        with self._only(vips):
            return self.add(lifetime_s).why if lifetime_s else ""

    def _remove_only(self, vips: tuple[VipPlan, ...]) -> str:
        with self._only(_without(self._vips, vips)):
            staying = self._put_link_locals.intersection(self._configured())
        # A remaining VIP may have the same address as a removed one on another interface.
        self._put_link_locals -= staying
        with self._only(vips):
            left, gone = self.remove(), self._ours
        put = self._put_link_locals
        self._put_link_locals = staying | {one for one in put if left or one.packed not in gone}
        return left and f"a VIP cannot be removed: {left}"

    @contextlib.contextmanager
    def _only(self, vips: tuple[VipPlan, ...]) -> Iterator[None]:
        """Temporarily restrict all operations to `vips`."""
        whole, self._vips = self._vips, vips
        try:
            yield
        finally:
            self._vips = whole

    def close_retired(self) -> str:
        """Close the packet sockets of removed VIPs. This blocks, so run it as a background job."""
        while self._retired:
            self._retired.pop().close()
        return ""

    def close(self) -> None:
        """Close all sockets, without removing the addresses."""
        self.set_vips(())
        self.close_retired()
        if self._netlink:
            self._netlink.close()

    def problem(self) -> str:
        """Return a foreseeable reason why a VIP cannot be added now, or ""."""
        for vip in _one_per_link(self._vips):
            try:
                socket.if_nametoindex(vip.interface)
            except OSError as error:
                return _explain(vip, error)
        return _obstacle(self._vips)

    @property
    def usable(self) -> tuple[VipPlan, ...]:
        """The VIPs that the kernel accepts, which excludes IPv6 ones where IPv6 is disabled.

        A VIP that cannot work on any node must not block the others. But if all are unusable, all
        are returned, so that adding them fails.
        """
        unusable = {_link_key(vip) for vip in _one_per_link(self._vips) if _ipv6_problem(vip)}
        return tuple(vip for vip in self._vips if _link_key(vip) not in unusable) or self._vips

    def add(self, lifetime_s: int) -> VipsAdded:
        """Add all usable VIPs. If one fails, roll back the others and report the error."""
        done: list[Address] = []
        indexes: dict[str, int] = {}
        kept: set[int] = set()
        for vip in self.usable:
            try:
                address = _resolve(vip, indexes)
                self._keep_others(address, kept)
                self._kernel.add(address, lifetime_s)
                self._put_link_locals.update([address] if _link_of(address) else [])
                done.append(address)
            except OSError as error:
                self._remove_each(done)
                return VipsAdded(ok=False, why=_explain(vip, error))
        return VipsAdded(ok=True, why="", left_out=_obstacle(self._vips))

    def refresh(self, lifetime_s: int) -> VipsAdded:
        """Renew the lifetime of all usable VIPs, and restore missing ones."""
        put_back, is_moved = [], False
        misplaced: dict[int, set[bytes]] = {}  # one dump per interface, because it may be long
        indexes: dict[str, int] = {}
        kept: set[int] = set()
        for vip in self.usable:
            try:
                address = _resolve(vip, indexes)
                self._keep_others(address, kept)
                if self._kernel.refresh(address, lifetime_s):
                    self._put_link_locals.update([address] if _link_of(address) else [])
                    put_back.append(f"{vip.address} on {vip.interface}")
                elif vip.family == 4:
                    is_moved |= self._move_behind_own(address, lifetime_s, misplaced)
            except OSError as error:
                return VipsAdded(ok=False, why=_explain(vip, error))
        return VipsAdded(True, "", abridged(put_back), _obstacle(self._vips), is_moved)

    def _move_behind_own(
        self, address: Address, lifetime_s: int, seen: dict[int, set[bytes]]
    ) -> bool:
        """Re-add a VIP that is listed before the host's own addresses. Return True if it was moved.

        The order matters because the kernel uses a subnet's first address as the source of
        connections, or the interface's first address if the gateway is in no subnet. Many programs
        also read only the first address. A VIP becomes first if a host address is re-added, for
        example. Addresses with a lifetime as short as ours are another daemon's VIPs. They are
        ignored, or the two daemons would swap places forever.
        """
        try:
            if address.interface not in seen:
                ranks = self._kernel.ranks(address.interface)
                seen[address.interface] = _misplaced(ranks, self._ours, lifetime_s)
        except OSError:
            return False  # the next refresh tries again
        if address.packed not in seen[address.interface]:
            return False
        if not _keeps_secondaries(address.interface):
            return False
        del seen[address.interface]
        self._kernel.remove(address)
        self._kernel.add(address, lifetime_s)
        return True

    def remove(self) -> str:
        """Remove all VIPs from every interface and verify it. Return what remains, or "".

        Only a complete address dump can prove that the VIPs are gone. An interrupted dump is still
        used to find VIPs to remove.
        """
        if not self._netlink or not self._vips:
            return ""
        errors, unsure = self._remove_each(self._configured()), ""
        for _ in range(_DUMPS_MAX):
            seen = self._netlink.dump_once(self._ours)
            here = self._without_foreign_link_locals(seen.addresses)
            if not (here or seen.is_torn):
                return ""
            left = self._remove_each(here)
            if left and not seen.is_torn:
                return abridged(left, "; ")
            errors = left or errors
            why = seen.problem or "they change all the time"
            unsure = f"cannot list addresses: {why}" if seen.is_torn else ""
            if seen.problem:
                break  # do not retry: this attempt may have blocked for two seconds
        return "; ".join(filter(None, [abridged(errors, "; "), unsure])) or "still there"

    def present(self) -> int:
        """Return how many VIPs are on local interfaces, or -1 if addresses cannot be listed."""
        if not self._netlink or not self._vips:
            return 0
        try:
            here = self._without_foreign_link_locals(self._netlink.addresses(self._ours))
        except OSError:
            return -1
        return len({(_link_of(address), address.packed) for address in here})

    def open_links(self) -> str:
        """Open the packet sockets for announcements and probes. Return the errors, or ""."""
        errors = []
        for vip in _one_per_link(self._announced):
            try:
                self._link(vip)
            except OSError as error:
                errors.append(_explain(vip, error))
        return "; ".join(errors)

    def announce(self) -> str:
        """Announce the VIPs. Return an error message, or ""."""
        return self._each_link(lambda link: link.announce())

    def probe(self, only: Collection[bytes] | None = None) -> str:
        """Ask by ARP or NDP who has the VIPs; answers arrive later. Return an error, or ""."""
        return self._each_link(lambda link: link.probe(only))

    def probe_neighbour(self, interface: str, address: str, answered: Callable[[], None]) -> None:
        """Send an ARP or NDP request for `address`, and call `answered` if it replies.

        `interface` must have a VIP. Errors are ignored, so they look like a missing reply.
        """
        key = interface, 6 if ":" in address else 4
        vip = next((vip for vip in self._announced if _link_key(vip) == key), None)
        if vip is None:
            return
        with contextlib.suppress(OSError, ValueError):
            packed = socket.inet_pton(_family(vip), address)
            sender = source_for(interface, packed, 0, is_routed=True).packed
            if sender in self._ours:
                sender = source_for(interface, packed, 0, is_routed=False).packed
            if self._ours.isdisjoint((sender, packed)):  # a request announces its sender
                self._link(vip).probe_neighbour(sender, packed, answered)

    def take_own_claims(self) -> list[arp.VipClaim]:
        """Return and clear the received ARP or NDP answers that carry this host's MAC address."""
        claims = {claim for link in self._links.values() for claim in link.own_claims}
        for link in self._links.values():
            link.own_claims.clear()
        return sorted(claims)

    @property
    def _kernel(self) -> AddressSocket:
        assert self._netlink, "no VIP is configured"
        return self._netlink

    @property
    def _ours(self) -> set[bytes]:
        return {packed_of(vip) for vip in self._vips}

    def _without_foreign_link_locals(self, found: list[Address]) -> list[Address]:
        """Filter out link-local addresses on interfaces where they are not VIPs."""
        if not any(map(_link_of, found)):
            return found
        ours = {_place(address) for address in (*self._configured(), *self._put_link_locals)}
        return [address for address in found if not _link_of(address) or _place(address) in ours]

    def _configured(self) -> list[Address]:
        found: list[Address] = []
        indexes: dict[str, int] = {}
        for vip in self._vips:
            with contextlib.suppress(OSError):
                found.append(_resolve(vip, indexes))
        return found

    def _remove_each(self, addresses: list[Address]) -> list[str]:
        """Remove `addresses`, and return the errors.

        They are removed in reverse order, because removing a subnet's primary address makes the
        kernel rebuild the routes of all others.
        """
        kept: set[int] = set()
        errors = [why for one in reversed(addresses) if (why := self._remove_one(one, kept))]
        for address in addresses:
            remove_subnet_route(self._kernel, address)
        return errors

    def _remove_one(self, address: Address, kept: set[int]) -> str:
        self._keep_others(address, kept)
        try:
            self._kernel.remove(address)
        except OSError as error:
            if error.errno not in _GONE:
                return f"{text_of(address.packed)}: {error.strerror}"
        return ""

    def _keep_others(self, address: Address, kept: set[int]) -> None:
        """Make the kernel keep the other addresses of the subnet when `address` is removed.

        By default, when a subnet's primary IPv4 address is removed or expires, the kernel deletes
        the secondary ones too. The interface's `promote_secondaries` setting prevents this, so it
        is enabled while a VIP is present and before one is removed. It is never disabled again,
        because another daemon's VIP or a later expiry may need it. `kept` collects the interfaces
        that are done.
        """
        if address.family != socket.AF_INET or address.interface in kept:
            return
        kept.add(address.interface)
        if not _keeps_secondaries(address.interface):
            with contextlib.suppress(OSError):  # the VIP must be removed in any case
                self._kernel.promote_secondaries(address.interface)

    def _each_link(self, act: Callable[[PacketSocket], None]) -> str:
        errors = []
        for key in _one_per_link(self._announced):
            try:
                self._use_socket(key, act)
            except OSError as error:
                self._close(key)
                errors.append(_explain(key, error))
        return "; ".join(errors)

    def _use_socket(self, vip: VipPlan, act: Callable[[PacketSocket], None]) -> None:
        """Call `act` on the VIP's socket. On error, retry with a new socket for the interface."""
        try:
            act(self._link(vip))
        except OSError:
            self._close(vip)
            act(self._link(vip))

    def _link(self, vip: VipPlan) -> PacketSocket:
        key = _link_key(vip)
        if key not in self._links:
            link = self._links[key] = PacketSocket(vip.interface, self._addresses_of(key))
            self._watch(link.fd, lambda: self._read_claims(vip, link))
        return self._links[key]

    def _addresses_of(self, key: tuple[str, int]) -> list[bytes]:
        return [packed_of(vip) for vip in self._announced if _link_key(vip) == key]

    def _read_claims(self, vip: VipPlan, link: PacketSocket) -> None:
        try:
            claims = link.claims()
        except OSError:
            self._close(vip)  # the interface was deleted; the next use opens it again
            return
        for claim in claims:
            owner = claim.mac.hex(":")
            detail = f"{text_of(claim.packed)} is claimed by {owner} on {vip.interface}"
            self._claimed(detail, claim)

    def _close(self, vip: VipPlan) -> None:
        link = self._links.pop(_link_key(vip), None)
        if link:
            self._forget(link.fd)
            link.close()


def missing_capabilities() -> list[str]:
    return capabilities.missing(capabilities.FOR_VIPS)


def _keeps_secondaries(interface: int) -> bool:
    try:
        name = socket.if_indextoname(interface)
    except OSError:
        return False
    setting = procfs.read(f"/proc/sys/net/ipv4/conf/{name}/promote_secondaries", SETTING_SIZE)
    return setting.strip() not in (b"", b"0")


def _ipv6_problem(vip: VipPlan) -> str:
    """Return why the kernel would reject an IPv6 VIP on its interface, or ""."""
    name = _name_of(vip) if vip.family == 6 else ""
    return why_ipv6_is_off(name) if name else ""  # a missing interface is reported separately


def _owner_of_port(vip: VipPlan) -> str:
    """Return the bridge or bond that has enslaved the VIP's interface, or ""."""
    links = "/sys/class/net"
    try:
        uppers = [n[6:] for n in os.listdir(f"{links}/{_name_of(vip)}") if n.startswith("upper_")]
    except OSError:
        return ""
    kinds = ("bridge", "bonding")
    owners = (u for u in uppers if any(os.path.isdir(f"{links}/{u}/{kind}") for kind in kinds))
    return next(owners, "")


def _name_of(vip: VipPlan) -> str:
    """Return the primary name of the VIP's interface, resolving an altname; "" if it is missing."""
    try:
        return socket.if_indextoname(socket.if_nametoindex(vip.interface))
    except OSError:
        return ""


def _obstacle(vips: Iterable[VipPlan]) -> str:
    """Return why one of `vips` would be unreachable on this host, or "" if all would work."""
    for vip in _one_per_link(vips):
        if problem := _ipv6_problem(vip):
            return f"{_title(vip)}: {problem}"
        owner = _owner_of_port(vip)
        if owner:
            return f"{_title(vip)}: that is a port of {owner}, which receives all its traffic"
    return ""


def identity_of(vip: VipPlan) -> str:
    """Return a unique key for a VIP: its address, plus its interface if it is link-local."""
    return f"{vip.address}%{vip.interface}" if is_link_local(packed_of(vip)) else vip.address


def packed_of(vip: VipPlan) -> bytes:
    return socket.inet_pton(_family(vip), vip.address)


def _family(vip: VipPlan) -> socket.AddressFamily:
    return socket.AF_INET if vip.family == 4 else socket.AF_INET6


def _place(address: Address) -> tuple[int, bytes]:
    return address.interface, address.packed


def _link_of(address: Address) -> int:
    """Return the interface index of a link-local address, or 0 for any other address."""
    return address.interface if is_link_local(address.packed) else 0


def text_of(packed: bytes) -> str:
    return socket.inet_ntop(socket.AF_INET if len(packed) == 4 else socket.AF_INET6, packed)


def _resolve(vip: VipPlan, indexes: dict[str, int]) -> Address:
    """Return the kernel's form of a VIP. `indexes` caches interface indexes. Raises OSError."""
    if vip.interface not in indexes:
        indexes[vip.interface] = socket.if_nametoindex(vip.interface)
    return Address(indexes[vip.interface], _family(vip), packed_of(vip), vip.prefix, vip.label)


def _link_key(vip: VipPlan) -> tuple[str, int]:
    return vip.interface, vip.family


def _one_per_link(vips: Iterable[VipPlan]) -> Iterable[VipPlan]:
    """Return the first VIP of each interface and address family."""
    firsts: dict[tuple[str, int], VipPlan] = {}
    for vip in vips:
        firsts.setdefault(_link_key(vip), vip)
    return firsts.values()


def _misplaced(ranks: list[AddressRank], ours: set[bytes], lifetime_s: int) -> set[bytes]:
    """Return the VIPs of an interface that the kernel prefers to the host's own addresses."""
    own = [
        (place, one)
        for place, one in enumerate(ranks)
        if one.packed not in ours and one.valid_s > 2 * lifetime_s
    ]
    subnets = {one.subnet for _, one in own}
    # In another subnet, a VIP counts only if it precedes *all* host addresses. One that was added
    # later, such as a container's, is ignored.
    first = min((place for place, one in own if one.is_first), default=0)
    return {
        one.packed
        for place, one in enumerate(ranks)
        if one.packed in ours and one.is_first and (one.subnet in subnets or place < first)
    }


def _explain(vip: VipPlan, error: OSError) -> str:
    # Before Python 3.15, if_nametoindex sets no errno. "ENODEV" or "ENXIO" helps no operator.
    what = error.strerror or os.strerror(error.errno or 0)
    if error.errno == errno.EEXIST:
        what = "the address is already there; remove it (`ip addr del`) or what puts it there"
    if error.errno in (errno.ENODEV, errno.ENXIO) or "no interface" in str(error):
        what = "there is no such interface; see `ip link`"
    if error.errno in (errno.EPERM, errno.EACCES):
        what = "not permitted; the guardian needs root or CAP_NET_ADMIN and CAP_NET_RAW"
    return f"{_title(vip)}: {_ipv6_problem(vip) or what}"


def _title(vip: VipPlan) -> str:
    return f"VIP {vip.name} {vip.address}/{vip.prefix} on {vip.interface}"


# --- notifications from the kernel

GROUPS: Final = 0x1 | 0x10 | 0x100
"""RTMGRP_LINK, RTMGRP_IPV4_IFADDR, RTMGRP_IPV6_IFADDR."""
SIOCGIFFLAGS: Final = 0x8913
IFF_RUNNING: Final = 0x40
READS_MAX: Final = 16
_REMOVAL, _NEWS = socket.htons(RTM_DELADDR), socket.htons(RTM_NEWLINK)
FILTER: Final = b"".join(
    struct.pack("=HBBI", *step)
    for step in (
        (0x28, 0, 0, 4),  # the type of the message; the filter reads it as big-endian
        (0x15, 2, 0, _REMOVAL),
        (0x15, 1, 0, _NEWS),
        (0x06, 0, 0, 0),
        (0x06, 0, 0, 0xFFFF_FFFF),
    )
)


class InterfaceState(NamedTuple):
    """The state of an interface. `number` is its index, which changes if it is recreated."""

    number: int
    mac: bytes
    is_running: bool


class AddressMonitor:
    """Calls `removed()` if a VIP may be gone, and `changed(how, was_down)` if its link changes.

    The constructor raises OSError without netlink; only the periodic check then detects changes.
    """

    def __init__(
        self,
        vips: tuple[VipPlan, ...],
        removed: Callable[[], None],
        changed: Callable[[str, bool], None],
    ) -> None:
        self._packed: set[bytes] = set()
        self._removed = removed
        self._changed = changed
        kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
        self._socket = socket.socket(socket.AF_NETLINK, kind, socket.NETLINK_ROUTE)
        try:
            attach_filter(self._socket, FILTER)
            self._socket.bind((0, GROUPS))
        except OSError:
            self._socket.close()
            raise
        self._downs: set[int] = set()
        """Indexes of interfaces that were administratively down since they were last usable."""
        self._states: dict[str, InterfaceState | None] = {}
        self.set_vips(vips)

    @property
    def fd(self) -> int:
        return self._socket.fileno()

    def set_vips(self, vips: tuple[VipPlan, ...]) -> None:
        self._packed = {packed_of(vip) for vip in vips}
        known, names = self._states, dict.fromkeys(vip.interface for vip in vips)
        self._states = {name: known[name] if name in known else self._query(name) for name in names}

    def take(self) -> None:
        """Read the waiting notifications, and run the callbacks."""
        is_removed = is_link = False
        for _ in range(READS_MAX):
            try:
                data = self._socket.recv(RECEIVE_SIZE)
            except BlockingIOError:
                break
            except OSError:  # ENOBUFS: messages were lost, perhaps important ones
                is_removed = is_link = True
                break
            for message in messages(data):
                if message.kind != RTM_DELADDR:
                    is_link = True
                    self._note_down(message.body)
                is_removed = is_removed or any(packed in message.body for packed in self._packed)
        for name in self._states if is_link else ():
            self._compare(name)
        if is_removed and all(map(self._query, self._states)):
            self._removed()  # a missing interface is left to the periodic check

    def _note_down(self, link: bytes) -> None:
        """Record that an interface went down, because it may be up again before it is queried."""
        if len(link) < LINK.size:
            return
        _, _, number, flags, _ = LINK.unpack_from(link)
        for name, state in self._states.items():
            if state and state.number == number and not flags & IFF_RUNNING:
                self._states[name] = state._replace(is_running=False)
                self._downs |= set() if flags & IFF_UP else {number}

    def _compare(self, name: str) -> None:
        before, now = self._states[name], self._query(name)
        if not now or not now.is_running:
            self._states[name] = before and before._replace(is_running=False)
            return
        self._states[name] = now
        was_down = now.number in self._downs
        self._downs.discard(now.number)
        if not before or now.number != before.number:
            self._changed(f"{name} is a new interface", was_down)
        elif now.mac != before.mac:
            self._changed(f"{name} has the hardware address {now.mac.hex(':')} now", was_down)
        elif was_down or not before.is_running:
            self._changed(f"{name} is up again", was_down)

    def _query(self, name: str) -> InterfaceState | None:
        try:
            number = socket.if_nametoindex(name)
            name = socket.if_indextoname(number)  # the configuration may have an alternative name
            answer = fcntl.ioctl(self._socket, SIOCGIFFLAGS, struct.pack("@16s24x", name.encode()))
            mac = hardware_address(self._socket, name)
        except OSError:
            return None
        return InterfaceState(
            number, mac, bool(struct.unpack_from("@H", answer, 16)[0] & IFF_RUNNING)
        )

    def close(self) -> None:
        self._socket.close()
