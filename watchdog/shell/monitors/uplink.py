"""Watches the interface of the cluster network, and those of the VIPs.

The cluster network is usable if our address is on an interface with a carrier. A VIP needs an
interface that exists, is up and has a carrier. The kernel reports each change (rtnetlink). After an
error some changes may be lost. Then a new socket and a new `Interfaces` are used, because late
answers on the old socket would mix with new ones. Until the new state is complete, the last one
counts. A loopback address is always usable. If the kernel does not answer, the network counts as
usable, and the election notices if the peers are silent.
"""

import asyncio
import ipaddress
import socket
from collections.abc import Callable, Mapping
from typing import Final

from watchdog.core.events import OwnAddressesChanged, UplinkChanged, VipLinksChanged
from watchdog.shell.inbox import Inbox
from watchdog.shell.monitors.interfaces import Interfaces

_GROUPS: Final = 0x1 | 0x10 | 0x100
"""RTMGRP_LINK, RTMGRP_IPV4_IFADDR, RTMGRP_IPV6_IFADDR."""
_READ_SIZE: Final = 65_536
_PORTION: Final = 16
_ANSWER_S: Final = 2.0
"""The kernel normally needs milliseconds for both lists."""
_PAUSE_S: Final = 0.1
"""Pause before a new socket. It doubles after each failure, up to the maximum."""
_PAUSE_MAX_S: Final = 3.0
LOOPBACK: Final = "a loopback address"


def index_of(interface: str) -> int | None:
    """The number of an interface by any of its names, as in the guardian; None if missing.

    An alternative name works like the first one, and names may change at any time.
    """
    try:
        return socket.if_nametoindex(interface)
    except OSError:
        return None


class InterfaceWatch:
    """Puts an event into the inbox at every change. At the start all counts as up.

    `vips`: name of each VIP -> its interface. With VIPs, the hardware addresses of this machine are
    reported too.
    """

    def __init__(
        self,
        address: str,
        inbox: Inbox,
        vips: Mapping[str, str] | None = None,
        find: Callable[[str], int | None] = index_of,
    ) -> None:
        self._address = str(ipaddress.ip_address(address))
        self._is_loopback = ipaddress.ip_address(address).is_loopback
        self._inbox = inbox
        self._find = find
        self._vips = _by_interface(vips or {})
        self._has_vips = asyncio.Event()
        self._vip_links = VipLinksChanged(0, is_missing=False, why="")
        self._macs: set[bytes] = set()
        self._interfaces = Interfaces()
        self._socket: socket.socket | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._pause_s = _PAUSE_S
        self.is_up = True
        self.why = "not looked at yet"

    async def run(self) -> None:
        """Watch until cancelled."""
        loop = asyncio.get_running_loop()
        if self._is_loopback and not self._vips:
            self.why = LOOPBACK
            await self._has_vips.wait()
        try:
            self._open()
            await loop.create_future()  # `_read` and the timer do everything
        finally:
            self._close()

    def change(self, vips: Mapping[str, str]) -> None:
        """Watch the interfaces of other VIPs from now on."""
        self._vips = _by_interface(vips)
        if vips:
            self._has_vips.set()
        if self._interfaces.is_whole:
            self._judge_vips()

    def _open(self) -> None:
        """Begin with a new socket and an empty state, and send the first request."""
        loop = asyncio.get_running_loop()
        self._interfaces = Interfaces()
        try:
            self._socket = _kernel()
            loop.add_reader(self._socket, self._read)
            self._ask()
        except OSError as error:
            self._start_over(_words(error))
            return
        self._timer = loop.call_later(_ANSWER_S, self._start_over, "the kernel does not answer")

    def _close(self) -> None:
        self._rest()
        if self._socket is not None:
            asyncio.get_running_loop().remove_reader(self._socket)
            self._socket.close()
            self._socket = None

    def _rest(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _start_over(self, why: str) -> None:
        """Begin again after a pause. During many changes, a new socket would soon be full again."""
        self._close()
        self.why = f"cannot be watched: {why}"
        self._timer = asyncio.get_running_loop().call_later(self._pause_s, self._open)
        self._pause_s = min(2 * self._pause_s, _PAUSE_MAX_S)

    def _ask(self) -> None:
        """Request the next list: the kernel sends one at a time."""
        assert self._socket is not None
        self._socket.send(self._interfaces.question())

    def _read(self) -> None:
        for _ in range(_PORTION):
            if self._socket is None:
                return  # the last message has caused a new start
            try:
                data = self._socket.recv(_READ_SIZE)
            except BlockingIOError:
                return
            except OSError as error:  # ENOBUFS: messages were lost
                self._start_over(_words(error))
                return
            self._take(data)

    def _take(self, data: bytes) -> None:
        dumps = self._interfaces.done
        self._interfaces.feed(data)
        if self._interfaces.has_failed:
            self._start_over("the kernel refused to tell everything, or it changed meanwhile")
        elif self._interfaces.is_whole:
            self._judge()
        elif self._interfaces.done != dumps:
            try:
                self._ask()
            except OSError as error:
                self._start_over(_words(error))

    def _judge(self) -> None:
        self._rest()
        self._pause_s = _PAUSE_S
        self._judge_vips()
        is_up, self.why = self._interfaces.judge(self._address)
        if self._is_loopback:
            is_up, self.why = True, LOOPBACK
        if is_up != self.is_up:
            self.is_up = is_up
            self._inbox.put_local(UplinkChanged(is_up, self.why))

    def lacks(self, interface: str, address: str) -> bool:
        """True if the kernel reports that the address is missing. False while that is unknown."""
        index = self._find(interface)
        is_here = index is not None and self._interfaces.has(index, address)
        return self._interfaces.is_whole and not is_here

    def _judge_vips(self) -> None:
        macs = self._interfaces.macs if self._vips else set()
        if macs != self._macs:
            self._macs = macs
            self._inbox.put_local(OwnAddressesChanged(tuple(sorted(macs))))
        faults, down, is_missing = [], 0, False
        for interface, vips in self._vips.items():
            index = self._find(interface)
            fault = "does not exist" if index is None else self._interfaces.link_fault(index)
            if fault:
                faults.append(f"{interface} {fault} (VIP {', '.join(vips)})")
                down += len(vips)
                is_missing = is_missing or index is None
        links = VipLinksChanged(down, is_missing, "; ".join(faults))
        if links != self._vip_links:
            self._vip_links = links
            self._inbox.put_local(links)


def _by_interface(vips: Mapping[str, str]) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for vip, interface in vips.items():
        found.setdefault(interface, []).append(vip)
    return found


def _words(error: OSError) -> str:
    return (error.strerror or str(error)).lower()


def _kernel() -> socket.socket:
    """A socket that gets every change of interfaces and addresses."""
    kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
    kernel = socket.socket(socket.AF_NETLINK, kind, socket.NETLINK_ROUTE)
    try:
        kernel.bind((0, _GROUPS))
    except OSError:
        kernel.close()
        raise
    return kernel
