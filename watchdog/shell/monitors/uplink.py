"""Monitors the interface of the cluster network and the interfaces of the VIPs.

The cluster network is usable if this node's address is on an interface with a carrier; a loopback
address always is. With a second address, one of the two is enough. A VIP needs an interface that
exists, is up and has a carrier.

A direct cable loses its carrier with the peer's power. So in a two-node mode, a node whose cluster
links carry no VIP also has a network while the interfaces of all VIPs are usable. The loss of those
links is then a partition in which the VIPs answer, like a firewall between the nodes.

Behind 1:1 NAT no interface has the node's address, and the listen address takes its place; a
wildcard stands for any address. A node that has had its own address once is not behind NAT, so the
loss of that address is still noticed.

The kernel reports changes through rtnetlink. After an error some may have been lost, so the monitor
starts over with a new socket, on which late replies cannot mix with new ones. The previous state
applies until the new one is complete. If the kernel does not reply, the network counts as usable,
and the election detects unreachable peers.
"""

import asyncio
import ipaddress
import socket
from collections.abc import Callable, Mapping
from typing import Final

from watchdog.core.events import OwnAddressesChanged, UplinkChanged, VipLinksChanged
from watchdog.log.line import abridged
from watchdog.shell.inbox import Inbox
from watchdog.shell.monitors.interfaces import Interfaces

_GROUPS: Final = 0x1 | 0x10 | 0x100
"""The netlink multicast groups RTMGRP_LINK, RTMGRP_IPV4_IFADDR and RTMGRP_IPV6_IFADDR."""
_READ_SIZE: Final = 65_536
_READ_BURST: Final = 16
_BUFFER_SIZE: Final = 1 << 20
"""The size of the netlink receive buffer.

It is large because each lease renewal refreshes every VIP, and each refresh causes a notification.
"""
_ANSWER_S: Final = 2.0
"""Timeout for the link and address dumps, which normally take milliseconds."""
_PAUSE_S: Final = 0.1
"""Initial delay before reopening the socket. It doubles after each failure."""
_PAUSE_MAX_S: Final = 3.0
LOOPBACK: Final = "a loopback address"


def index_of(interface: str) -> int | None:
    """Return the index for an interface name or altname, or None. Uncached: names can change."""
    try:
        return socket.if_nametoindex(interface)
    except OSError:
        return None


class InterfaceWatch:
    """Reports state changes of network interfaces, all of which are initially assumed to be up.

    `vips` maps each VIP's name to its interface. If there are VIPs, this host's MAC addresses are
    reported too. `listen` is the address on which the node listens, by default `address`.
    """

    def __init__(
        self,
        address: str,
        inbox: Inbox,
        vips: Mapping[str, str] | None = None,
        find: Callable[[str], int | None] = index_of,
        *,
        listen: str | None = None,
    ) -> None:
        self._listen = ipaddress.ip_address(listen or address)
        self._has_had_address = ipaddress.ip_address(address).is_loopback
        self.local_address = str(ipaddress.ip_address(address))
        """The source address for connections to peers: the node's own, or `listen` behind NAT."""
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
        self._second_address = ""
        self._is_pair = False
        self._cluster_links: dict[str, set[int]] = {}
        """Maps each of this node's cluster addresses to the interfaces that last had it.

        They are remembered because an address may be removed when its interface loses the carrier.
        """
        self._usable: tuple[bool, ...] = (True,)
        self.on_link_restored: Callable[[], None] = lambda: None
        """Called when a node with several networks regains one, so that it can redial its peers."""
        self.is_up = True
        self.why = "not checked yet"

    async def run(self) -> None:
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
        self._vips = _by_interface(vips)
        if vips:
            self._has_vips.set()
        if self._interfaces.is_complete:
            self._evaluate_vips()
            self._evaluate_uplink()

    @property
    def interfaces(self) -> Interfaces:
        return self._interfaces

    def use_two_node_mode(self, *, is_pair: bool) -> None:
        self._is_pair = is_pair
        if self._interfaces.is_complete:
            self._evaluate_uplink()

    def use_second_address(self, address: str) -> None:
        """Also watch `address`, this node's address on a second cluster network; "" for none."""
        if address != self._second_address:
            self._second_address = address
            if self._interfaces.is_complete:
                self._evaluate_uplink()

    def problem_of(self, address: str) -> str:
        """Return why the local `address` is known to be unusable, or ""."""
        parsed = ipaddress.ip_address(address)
        if not self._interfaces.is_complete or parsed.is_loopback or parsed.is_unspecified:
            return ""
        is_up, why = self._interfaces.check_address(address)
        return "" if is_up else why

    def _open(self) -> None:
        loop = asyncio.get_running_loop()
        self._interfaces = Interfaces()
        try:
            self._socket = _kernel()
            loop.add_reader(self._socket, self._read)
            self._request_dump()
        except OSError as error:
            self._start_over(_error_text(error))
            return
        self._timer = loop.call_later(_ANSWER_S, self._start_over, "the kernel does not answer")

    def _close(self) -> None:
        self._cancel_timer()
        if self._socket is not None:
            asyncio.get_running_loop().remove_reader(self._socket)
            self._socket.close()
            self._socket = None

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _start_over(self, why: str) -> None:
        """Reopen the netlink socket after a delay, so that a burst cannot overflow it again."""
        self._close()
        self.why = f"cannot be watched: {why}"
        self._timer = asyncio.get_running_loop().call_later(self._pause_s, self._open)
        self._pause_s = min(2 * self._pause_s, _PAUSE_MAX_S)

    def _request_dump(self) -> None:
        """Request the next netlink dump; the kernel serves one dump at a time per socket."""
        assert self._socket is not None
        self._socket.send(self._interfaces.next_request())

    def _read(self) -> None:
        for _ in range(_READ_BURST):
            if self._socket is None:
                return  # the previous message closed the socket
            try:
                data = self._socket.recv(_READ_SIZE)
            except BlockingIOError:
                return
            except OSError as error:  # ENOBUFS: messages were lost
                self._start_over(_error_text(error))
                return
            self._handle(data)

    def _handle(self, data: bytes) -> None:
        dumps, revision = self._interfaces.done, self._interfaces.revision
        self._interfaces.feed(data)
        if self._interfaces.has_failed:
            self._start_over("the netlink dump was refused or interrupted")
        elif self._interfaces.is_complete:
            if self._interfaces.revision != revision:
                self._evaluate()
        elif self._interfaces.done != dumps:
            try:
                self._request_dump()
            except OSError as error:
                self._start_over(_error_text(error))

    def _evaluate(self) -> None:
        self._cancel_timer()
        self._pause_s = _PAUSE_S
        self._evaluate_vips()
        self._evaluate_uplink()

    def _evaluate_uplink(self) -> None:
        links = [self._check_uplink()]
        if self._second_address:
            links.append(self._interfaces.check_address(self._second_address))
        if self._has_separate_vip_network():
            links.append((True, "the interfaces of the VIPs are up"))
        before, self._usable = self._usable, tuple(is_up for is_up, _ in links)
        if len(links) > 1 and sum(self._usable) > sum(before):
            self.on_link_restored()
        is_up = any(self._usable)
        self.why = "; ".join(dict.fromkeys(why for is_usable, why in links if is_usable == is_up))
        if is_up != self.is_up:
            self.is_up = is_up
            self._inbox.put_local(UplinkChanged(is_up, self.why))

    def _has_separate_vip_network(self) -> bool:
        interfaces = self._interfaces
        self._cluster_links = {
            address: interfaces.with_address(address) or self._cluster_links.get(address, set())
            for address in filter(None, (self.local_address, self._second_address))
        }
        cluster = set[int]().union(*self._cluster_links.values())
        return bool(self._is_pair and self._vips and cluster & interfaces.names.keys()) and all(
            index is not None
            and index not in cluster
            and interfaces.has_neighbours(index)
            and not interfaces.link_problem(index)
            for index in map(self._find, self._vips)
        )

    def _check_uplink(self) -> tuple[bool, str]:
        interfaces = self._interfaces
        self._has_had_address |= interfaces.has_anywhere(self._address)
        self.local_address = self._address if self._has_had_address else str(self._listen)
        if self._is_loopback:
            return True, LOOPBACK
        if self._listen.is_unspecified and not self._has_had_address:
            return interfaces.check_any_address(self._listen.version)
        return interfaces.check_address(self.local_address)

    def lacks(self, interface: str, address: str) -> bool:
        """Return whether `address` is known to be missing from `interface`."""
        index = self._find(interface)
        is_here = index is not None and self._interfaces.has(index, address)
        return self._interfaces.is_complete and not is_here

    def _evaluate_vips(self) -> None:
        macs = self._interfaces.macs if self._vips else set()
        if macs != self._macs:
            self._macs = macs
            self._inbox.put_local(OwnAddressesChanged(tuple(sorted(macs))))
        problems, down, is_missing = [], 0, False
        for interface, vips in self._vips.items():
            index = self._find(interface)
            problem = "does not exist" if index is None else self._interfaces.link_problem(index)
            if problem:
                problems.append(f"{interface} {problem} (VIP {abridged(vips)})")
                down += len(vips)
                is_missing = is_missing or index is None
        links = VipLinksChanged(down, is_missing, "; ".join(problems))
        if links != self._vip_links:
            self._vip_links = links
            self._inbox.put_local(links)


def _by_interface(vips: Mapping[str, str]) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for vip, interface in vips.items():
        found.setdefault(interface, []).append(vip)
    return found


def _error_text(error: OSError) -> str:
    return (error.strerror or str(error)).lower()


def _kernel() -> socket.socket:
    kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
    kernel = socket.socket(socket.AF_NETLINK, kind, socket.NETLINK_ROUTE)
    try:
        kernel.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_SIZE)
        kernel.bind((0, _GROUPS))
    except OSError:
        kernel.close()
        raise
    return kernel
