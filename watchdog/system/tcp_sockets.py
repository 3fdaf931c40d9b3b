"""List and abort the TCP sockets of this machine with sock_diag(7). Listing needs no privileges."""

import contextlib
import os
import socket
import struct
from collections.abc import Collection, Iterable, Iterator
from typing import Final, NamedTuple

from watchdog.system import netlink, procfs

SNMP_SIZE: Final = 16384
NETLINK_SOCK_DIAG: Final = 4
SOCK_DIAG_BY_FAMILY: Final = 20
SOCK_DESTROY: Final = 21
OPEN_STATES: Final = sum(1 << state for state in (1, 3, 4, 8, 9, 11))
"""The TCP states in which the peer may still be waiting, as a bit mask.

They are ESTABLISHED, SYN_RECV, FIN_WAIT1, CLOSE_WAIT, LAST_ACK and CLOSING.
"""

_LISTENING: Final = 1 << 10
_UNCONNECTED: Final = 1 << 7
_V4_MAPPED: Final = bytes(10) + b"\xff\xff"
_ANY_COOKIE: Final = b"\xff" * 8
_ENDPOINTS: Final = struct.Struct(">HH16s16s")
_REQUEST: Final = struct.Struct("=BBxxI48s")
"""inet_diag_req_v2: family, protocol, states, socket ID (endpoints, interface, cookie)."""
_REPLY: Final = struct.Struct("=BBxx48s")
"""The start of inet_diag_msg: family, state, socket ID."""
_OWNER: Final = struct.Struct("=64xII")
"""The end of inet_diag_msg: uid, inode number."""


class TcpEndpoints(NamedTuple):
    """The ports and addresses of a TCP connection. An address has 4 or 16 bytes."""

    local_port: int
    remote_port: int
    local: bytes
    remote: bytes

    @property
    def family(self) -> socket.AddressFamily:
        """The address family; AF_INET even for an IPv4 client of a dual-stack listener."""
        return socket.AF_INET if len(self.local) == 4 else socket.AF_INET6

    def encode(self) -> bytes:
        """Encode the endpoints as a 36-byte record, with IPv4 addresses as ::ffff:10.0.0.1."""
        prefix = _V4_MAPPED if len(self.local) == 4 else b""
        return _ENDPOINTS.pack(*self[:2], prefix + self.local, prefix + self.remote)


def decode(records: bytes) -> Iterator[TcpEndpoints]:
    """Decode 36-byte TCP connection records, skipping truncated and mixed-family ones."""
    whole = records[: len(records) - len(records) % _ENDPOINTS.size]
    for local_port, remote_port, *addresses in _ENDPOINTS.iter_unpack(whole):
        local, remote = (address.removeprefix(_V4_MAPPED) for address in addresses)
        if len(local) == len(remote):
            yield TcpEndpoints(local_port, remote_port, local, remote)


def open_connections(addresses: Collection[bytes]) -> Iterator[TcpEndpoints]:
    """Yield the connections with one of these local addresses. Raises OSError.

    The kernel walks all its sockets, so do not call this from an event loop.
    """
    for family, size in ((socket.AF_INET, 4), (socket.AF_INET6, 16)):
        for socket_id, _ in _dump(family):
            local_port, remote_port, local, remote = _ENDPOINTS.unpack_from(socket_id)
            local = local[:size].removeprefix(_V4_MAPPED)
            if local in addresses:
                remote = remote[:size].removeprefix(_V4_MAPPED)
                yield TcpEndpoints(local_port, remote_port, local, remote)


def listeners() -> Iterator[tuple[bytes, int]]:
    """Yield the address and port of each listening socket. Raises OSError."""
    return _bound(_LISTENING, socket.IPPROTO_TCP)


def udp_listeners() -> Iterator[tuple[bytes, int]]:
    """Yield the address and port of each unconnected UDP socket. Raises OSError."""
    return _bound(_UNCONNECTED, socket.IPPROTO_UDP)


def _bound(states: int, protocol: int) -> Iterator[tuple[bytes, int]]:
    for family, size in ((socket.AF_INET, 4), (socket.AF_INET6, 16)):
        for socket_id, _ in _dump(family, states, protocol):
            port, _, address, _ = _ENDPOINTS.unpack_from(socket_id)
            yield address[:size].removeprefix(_V4_MAPPED), port


def listening_ports(files: Collection[str]) -> set[int]:
    """Return the TCP ports on which a process listens. Raises OSError.

    `files` are the targets of the links in its /proc/PID/fd, such as `socket:[1234]`.
    """
    return {port for port, (_, inode) in _owned_ports() if f"socket:[{inode}]" in files}


def ports_of_user(uid: int) -> set[int]:
    """Return the TCP ports on which the processes of a user listen. Raises OSError."""
    return {port for port, (owner, _) in _owned_ports() if owner == uid}


def _owned_ports() -> list[tuple[int, tuple[int, int]]]:
    try:
        found = [
            (_ENDPOINTS.unpack_from(socket_id)[0], owner)
            for family in (socket.AF_INET, socket.AF_INET6)
            for socket_id, owner in _dump(family, _LISTENING)
        ]
    except OSError:  # the kernel lacks the module tcp_diag
        found = list(_listeners_in("/proc/thread-self/net/tcp"))
        with contextlib.suppress(FileNotFoundError):  # no IPv6
            found += _listeners_in("/proc/thread-self/net/tcp6")
    return found


def _listeners_in(table: str) -> Iterator[tuple[int, tuple[int, int]]]:
    """Yield port and (uid, inode) of each listening socket. They precede all connections."""
    with open(table) as file:
        file.readline()
        for fields in map(str.split, file):
            if 1 << int(fields[3], 16) != _LISTENING:
                return
            yield int(fields[1].partition(":")[2], 16), (int(fields[7]), int(fields[9]))


def accepted_count() -> int | None:
    """Return how many TCP connections the kernel has accepted, or None if it does not report it."""
    try:
        rows = procfs.read("/proc/thread-self/net/snmp", SNMP_SIZE).split(b"\nTcp:")
        names, values = (row.partition(b"\n")[0].split() for row in rows[1:])
        return int(values[names.index(b"PassiveOpens")])
    except (ValueError, IndexError):
        return None


def abort(connection: TcpEndpoints, interface: int) -> None:
    """Destroy the local socket of `connection`, so its owner gets ECONNABORTED. Raises OSError.

    Without CAP_NET_ADMIN or CONFIG_INET_DIAG_DESTROY nothing happens.
    """
    with _open_netlink() as kernel:
        if found := _find(kernel, connection, interface, OPEN_STATES):
            kernel.send(_request(SOCK_DESTROY, 0, *found))


def abort_half_open_clients(connections: Iterable[TcpEndpoints], interface: int) -> None:
    """Abort client sockets on this host that are still connected to a VIP's former holder.

    `connections` are given from the server's side. A client is spared if its server socket exists
    on this host. Raises OSError.
    """
    with _open_netlink() as kernel:
        for server in connections:
            ends = TcpEndpoints(server.remote_port, server.local_port, server.remote, server.local)
            client = _find(kernel, ends, interface, OPEN_STATES)
            if client and not _find(kernel, server, interface, ~_LISTENING):
                kernel.send(_request(SOCK_DESTROY, netlink.NLM_F_ACK, *client))
                kernel.recv(netlink.RECEIVE_SIZE, socket.MSG_DONTWAIT)


def _find(
    kernel: socket.socket, connection: TcpEndpoints, interface: int, states: int
) -> tuple[int, bytes] | None:
    """Return the family and unique sock_diag ID of a socket in one of `states`, or else None."""
    wanted = _ENDPOINTS.pack(*connection) + struct.pack("=I", interface) + _ANY_COOKIE
    kernel.send(_request(SOCK_DIAG_BY_FAMILY, 0, connection.family, wanted))
    for message in netlink.messages(kernel.recv(netlink.RECEIVE_SIZE, socket.MSG_DONTWAIT)):
        if message.kind == SOCK_DIAG_BY_FAMILY:
            family, state, socket_id = _REPLY.unpack_from(message.body)
            # If the connection is gone, the kernel returns the port's listener instead.
            if states >> state & 1:
                return family, socket_id
    return None


def _dump(
    family: int, states: int = OPEN_STATES, protocol: int = socket.IPPROTO_TCP
) -> Iterator[tuple[bytes, tuple[int, int]]]:
    """Yield the ID and (uid, inode) of each socket."""
    with _open_netlink() as kernel:
        kernel.send(
            _request(SOCK_DIAG_BY_FAMILY, netlink.NLM_F_DUMP, family, b"", states, protocol)
        )
        while True:
            for message in netlink.messages(kernel.recv(netlink.RECEIVE_SIZE)):
                if message.kind == SOCK_DIAG_BY_FAMILY:
                    yield _REPLY.unpack_from(message.body)[2], _OWNER.unpack_from(message.body)
                elif code := netlink.error_of(message.body):
                    raise OSError(code, os.strerror(code))
                else:
                    return


def _open_netlink() -> socket.socket:
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG)


def _request(
    kind: int,
    flags: int,
    family: int,
    socket_id: bytes,
    states: int = OPEN_STATES,
    protocol: int = socket.IPPROTO_TCP,
) -> bytes:
    body = _REQUEST.pack(family, protocol, states, socket_id)
    return netlink.request(kind, flags, 1, body)
