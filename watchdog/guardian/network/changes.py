"""Monitors rtnetlink for the removal of a VIP and for changes of its interface.

A notification only triggers a check of the current state. A socket filter passes only address
removals and link changes; otherwise each refresh of the VIPs would wake the guardian. See
rtnetlink(7), linux/if_link.h.
"""

import fcntl
import socket
import struct
from collections.abc import Callable
from typing import Final, NamedTuple

from watchdog.guardian.network.link import attach_filter, hardware_address
from watchdog.guardian.network.vip import packed_of
from watchdog.plan.model import VipPlan
from watchdog.system.netlink import LINK, RECEIVE_SIZE, RTM_DELADDR, RTM_NEWLINK, messages

GROUPS: Final = 0x1 | 0x10 | 0x100
"""RTMGRP_LINK, RTMGRP_IPV4_IFADDR, RTMGRP_IPV6_IFADDR."""
SIOCGIFFLAGS: Final = 0x8913
IFF_UP: Final = 0x1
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
