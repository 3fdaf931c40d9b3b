"""The demo's observer process: `python -m watchdog.cli.demo.observer SPEC`, with SPEC in JSON.

It enters each namespace only to open sockets there. A single loop then probes the VIP, answers on
behalf of the nodes' services and records address changes, so all timestamps are comparable. The
process exits when its stdin is closed, so it cannot outlive its parent.

With NETLINK_LISTEN_ALL_NSID, one socket receives the address changes of every namespace that has an
ID, in the order in which the kernel made them. Two simultaneous holders can therefore be
distinguished from a fast handover, even if the messages are read late. A queue overflow (ENOBUFS)
is recorded and invalidates the results.

The client sends a datagram to the VIP every few milliseconds and records which node answered, and
when. An echo service binds to the VIP in every node's namespace, even while the address is absent
(IP_FREEBIND). Datagrams reach only the node that holds the VIP.

All processes of the demo append what they observe to one journal, a JSON object per line. Its
timestamp `t` is CLOCK_BOOTTIME in ns, which is the same in all namespaces. Each line is one write()
to an O_APPEND descriptor, so lines never interleave. timeline.py computes the results from this
file alone.
"""

import ctypes
import errno
import json
import os
import select
import socket
import struct
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeVar

from watchdog.system import bounded


def now_ns() -> int:
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


class Journal:
    def __init__(self, path: Path) -> None:
        self.path = path
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC
        self._fd = os.open(path, flags, 0o644)

    def write(self, kind: str, t: int | None = None, **fields: object) -> None:
        self.write_all([{"t": now_ns() if t is None else t, "kind": kind, **fields}])

    def write_all(self, observations: Iterable[Mapping[str, object]]) -> None:
        lines = [json.dumps(one, separators=(",", ":")) + "\n" for one in observations]
        if lines:
            os.write(self._fd, "".join(lines).encode())

    def close(self) -> None:
        os.close(self._fd)


def read_journal(path: Path) -> list[dict[str, Any]]:
    """Return all observations sorted by time. ValueError if a line is not JSON."""
    with path.open(encoding="utf-8") as file:  # it grows for as long as the cluster runs
        return sorted(map(json.loads, bounded.lines(file)), key=lambda one: int(one["t"]))


# --- the client and the echo service

PORT: Final = 7777
_IP_FREEBIND: Final = 15
_SEQ: Final = struct.Struct("!Q")
_BURST_MAX: Final = 256


class EchoService:
    """Replies to probes on the VIP with its node's name. Create it in that node's namespace."""

    def __init__(self, vip: str, node: str) -> None:
        self.node = node
        self._socket = _udp(vip)
        self._socket.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
        self._socket.bind((vip, PORT))

    def fileno(self) -> int:
        return self._socket.fileno()

    def answer(self) -> None:
        for data, sender in _receive(self._socket):
            try:
                self._socket.sendto(data[: _SEQ.size] + self.node.encode(), sender)
            except OSError:  # the VIP was removed before the answer
                continue


class VipClient:
    """A client that sends numbered UDP probes to the VIP. Create it in the bridge's namespace."""

    def __init__(self, vip: str) -> None:
        self._vip = vip
        self._socket = _udp(vip)
        self.asked = 0

    def fileno(self) -> int:
        return self._socket.fileno()

    def ask(self) -> int:
        """Send the next probe and return its number. A send error counts as an unanswered probe."""
        self.asked += 1
        with suppress(OSError):  # no node has the address, so the neighbour lookup failed
            self._socket.sendto(_SEQ.pack(self.asked), (self._vip, PORT))
        return self.asked

    def answers(self) -> Iterator[tuple[int, str]]:
        """Yield (probe number, node name) for each pending reply."""
        for data, _ in _receive(self._socket):
            if len(data) > _SEQ.size:
                yield _SEQ.unpack_from(data)[0], data[_SEQ.size :].decode(errors="replace")


def _udp(address: str) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_DGRAM)
    sock.setblocking(False)
    return sock


def _receive(source: socket.socket) -> Iterator[tuple[bytes, tuple[str, int]]]:
    for _ in range(_BURST_MAX):
        try:
            yield source.recvfrom(512)
        except OSError:  # no datagram, or an ICMP error for an earlier probe
            return


# --- address changes

GROUPS: Final = 0x10 | 0x100
"""The netlink multicast groups RTMGRP_IPV4_IFADDR and RTMGRP_IPV6_IFADDR."""
RECEIVE_BUFFER: Final = 8 << 20
_SOL_NETLINK: Final = 270
_LISTEN_ALL_NSID: Final = 8
_SO_RCVBUFFORCE: Final = 33
_NEWADDR: Final = 20
_DELADDR: Final = 21
_LOCAL: Final = 2
_ADDRESS: Final = 1
_HEADER: Final = struct.Struct("=IHHII")
_BODY: Final = struct.Struct("=BBBBI")
_ATTRIBUTE: Final = struct.Struct("=HH")
_TRIES: Final = 256


class AddressChange(NamedTuple):
    """An address was added (`is_up`) or removed in the namespace with ID `nsid`."""

    nsid: int
    is_up: bool
    address: str


def listen(receive_buffer: int = RECEIVE_BUFFER) -> socket.socket:
    """Open a netlink socket that reports address changes, also in other network namespaces.

    It covers each namespace that has been given an ID (`ip netns set`) in the current one.
    """
    kernel = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
    try:
        kernel.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, receive_buffer)
    except PermissionError:  # in a user namespace; an overflow of the smaller buffer is reported
        kernel.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer)
    kernel.setsockopt(_SOL_NETLINK, _LISTEN_ALL_NSID, 1)
    kernel.bind((0, GROUPS))
    kernel.setblocking(False)
    return kernel


def receive(kernel: socket.socket) -> Iterator[AddressChange | None]:
    """Yield pending address changes in kernel order; yield None where events were lost."""
    for _ in range(_TRIES):
        try:
            datagram, ancillary, _, _ = kernel.recvmsg(1 << 16, 64)
        except BlockingIOError:
            return
        except OSError as error:
            if error.errno != errno.ENOBUFS:
                raise
            yield None
            continue
        nsid = -1
        for level, kind, data in ancillary:
            if (level, kind) == (_SOL_NETLINK, _LISTEN_ALL_NSID):
                nsid = struct.unpack("=i", data[:4])[0]
        yield from parse(nsid, datagram)


def parse(nsid: int, datagram: bytes) -> Iterator[AddressChange]:
    offset = 0
    while offset + _HEADER.size <= len(datagram):
        length, kind, _, _, _ = _HEADER.unpack_from(datagram, offset)
        if length < _HEADER.size:
            return
        if kind in {_NEWADDR, _DELADDR}:
            message = datagram[offset + _HEADER.size : offset + length]
            if (address := _address(message)) is not None:
                yield AddressChange(nsid, kind == _NEWADDR, address)
        offset += (length + 3) & ~3


def _address(message: bytes) -> str | None:
    found: dict[int, bytes] = {}
    offset = _BODY.size
    while offset + _ATTRIBUTE.size <= len(message):
        length, kind = _ATTRIBUTE.unpack_from(message, offset)
        if length < _ATTRIBUTE.size:
            break
        found[kind] = message[offset + _ATTRIBUTE.size : offset + length]
        offset += (length + 3) & ~3
    raw = found.get(_LOCAL, found.get(_ADDRESS))
    return None if raw is None else str(ip_address(raw))


# --- the observer process

NETNS_FOLDER: Final = Path("/run/netns")
NICE: Final = -15
PRIORITY: Final = 20
"""Above that of every daemon process. An address change is dated when it is read, so a busy daemon
would otherwise make it look late."""
_CLONE_NEWNET: Final = 0x40000000
_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class ObserverSpec:
    """The observer's parameters; `nodes` maps a namespace ID to (node name, namespace name)."""

    journal: str
    network: str
    nodes: dict[int, tuple[str, str]]
    vips: tuple[str, ...]
    every_ms: int
    serves: bool = True
    """Whether the observer answers the probes to the VIP; False if the nodes run a service."""

    def to_json(self) -> str:
        nodes = list(self.nodes.items())
        return json.dumps(
            [self.journal, self.network, nodes, self.vips, self.every_ms, self.serves]
        )

    @classmethod
    def from_json(cls, text: str) -> "ObserverSpec":
        journal, network, nodes, vips, every_ms, serves = json.loads(text)
        named = {int(nsid): (str(name), str(space)) for nsid, (name, space) in nodes}
        return cls(journal, network, named, tuple(vips), every_ms, serves)


def inside(namespace: str, make: Callable[[], _T]) -> _T:
    """Call `make` inside a network namespace, to create sockets there. Raises OSError."""
    before = os.open("/proc/self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    there = os.open(NETNS_FOLDER / namespace, os.O_RDONLY | os.O_CLOEXEC)
    try:
        _setns(there)
        try:
            return make()
        finally:
            _setns(before)
    finally:
        os.close(before)
        os.close(there)


def _setns(descriptor: int) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.setns(descriptor, _CLONE_NEWNET) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"setns: {os.strerror(number)}")


class ObserverLoop:
    def __init__(self, spec: ObserverSpec) -> None:
        self._spec = spec
        self._journal = Journal(Path(spec.journal))
        self._kernel: socket.socket = inside(spec.network, listen)
        self._client = inside(spec.network, lambda: VipClient(spec.vips[0])) if spec.vips else None
        self._services = [self._service(name, space) for name, space in spec.nodes.values()]

    def _service(self, name: str, space: str) -> EchoService | None:
        if not self._spec.vips or not self._spec.serves:
            return None
        return inside(space, lambda: EchoService(self._spec.vips[0], name))

    def run(self) -> None:
        poll = select.poll()
        handlers: dict[int, Callable[[], None]] = {self._kernel.fileno(): self._changes}
        if self._client is not None:
            handlers[self._client.fileno()] = self._answers
        handlers |= {s.fileno(): s.answer for s in self._services if s is not None}
        for descriptor in (0, *handlers):
            poll.register(descriptor, select.POLLIN)
        self._journal.write("observer", state="ready")
        sys.stdout.write("ready\n")
        sys.stdout.flush()
        period = self._spec.every_ms / 1000
        due = time.monotonic()
        while True:
            for descriptor, _ in poll.poll(max(0.0, due - time.monotonic()) * 1000):
                if descriptor == 0:
                    return
                handlers[descriptor]()
            if time.monotonic() >= due:
                due = max(due + period, time.monotonic())
                self._ask()

    def _ask(self) -> None:
        if self._client is not None:
            asked = now_ns()
            self._journal.write("asked", asked, seq=self._client.ask())

    def _answers(self) -> None:
        assert self._client is not None
        seen = now_ns()
        self._journal.write_all(
            {"t": seen, "kind": "answer", "seq": seq, "node": node}
            for seq, node in self._client.answers()
        )

    def _changes(self) -> None:
        seen = now_ns()
        self._journal.write_all(self._change(seen, change) for change in receive(self._kernel))

    def _change(self, seen: int, change: AddressChange | None) -> dict[str, Any]:
        if change is None:
            return {"t": seen, "kind": "lost"}
        name, _ = self._spec.nodes.get(change.nsid, ("network", ""))
        return {
            "t": seen,
            "kind": "address",
            "node": name,
            "address": change.address,
            "up": change.is_up,
        }


def main() -> None:
    with suppress(OSError):  # unprivileged, so timestamps may be slightly late
        os.setpriority(os.PRIO_PROCESS, 0, NICE)
        for priority in (os.sched_get_priority_min(os.SCHED_RR), PRIORITY):  # up to RLIMIT_RTPRIO
            os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(priority))
    ObserverLoop(ObserverSpec.from_json(sys.argv[1])).run()


if __name__ == "__main__":
    main()
