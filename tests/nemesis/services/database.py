"""What the nemesis needs from a replicated database, and the connections to its instances."""

import socket
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from typing import Protocol

from tests.nemesis.services.machine import ServiceMachine
from watchdog.cli.demo.observer import inside


class DatabaseSession(Protocol):
    """One connection. Each method raises OSError if it fails."""

    def node(self) -> str:
        """Return the name of the node that has accepted the connection."""

    def try_write(self) -> None:
        """Execute a write that leaves no trace. A read-only instance raises StatementError."""

    def write(self, number: int) -> None: ...

    def write_ballast(self, size: int) -> None:
        """Add `size` bytes to the replication stream."""

    def is_confirmed(
        self, number: int, replicas: Sequence[Callable[[], "DatabaseSession"]]
    ) -> bool:
        """Wait briefly, and return whether all replicas have this session's last write."""

    def numbers(self) -> set[int]:
        """Return all writes that the instance has."""

    def close(self) -> None: ...


class ReplicatedDatabase(Protocol):
    name: str
    """The name of the service, and of its agent."""
    port: int
    server: str
    """The first word of the server's command line."""
    log: str
    options: str
    """The contents of the service's table."""
    has_fallback: bool
    """There are two servers with `synchronous_fallback`, and a witness."""
    starts_writable: bool
    """The server accepts writes until the agent's `start` action has demoted it."""
    unsynced_s: float
    """For how long an acknowledged write may be only in memory."""

    def install(self, machine: ServiceMachine) -> None:
        """Configure the server as the manual describes, and leave it stopped and empty."""

    def session(self, line: socket.socket) -> DatabaseSession: ...

    def lagging(
        self, promoted: ServiceMachine, replica: ServiceMachine
    ) -> AbstractContextManager[None]:
        """Make a replica that runs, but lacks data, for the duration of the block."""

    def locked(self, replica: ServiceMachine) -> AbstractContextManager[None]:
        """Let a replica receive writes, but apply none, for the duration of the block."""

    def relayed(self, replica: ServiceMachine) -> set[int]:
        """Return the writes that a replica has stored in order to apply them."""

    def received_from(self, promoted: ServiceMachine, replica: ServiceMachine) -> set[int]:
        """Return writes that have reached a replica, even if only its connection's buffer."""


def connect(
    database: ReplicatedDatabase, namespace: str, address: str, timeout_s: float
) -> DatabaseSession:
    """Open a session from a network namespace. Raises OSError."""
    line = inside(namespace, socket.socket)
    try:
        line.settimeout(timeout_s)
        line.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        line.connect((address, database.port))
        return database.session(line)
    except OSError:
        line.close()
        raise


def connect_locally(
    database: ReplicatedDatabase, machine: ServiceMachine, timeout_s: float = 5.0
) -> DatabaseSession:
    """Open a session on the machine's loopback interface, which no network fault affects."""
    if (systemd := machine.systemd) is None:
        raise ConnectionError(f"{machine.name} is off")
    return connect(database, f"/proc/{systemd.pid}/ns/net", "127.0.0.1", timeout_s)
