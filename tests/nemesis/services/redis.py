"""Redis with the manual's or Debian's configuration, and a minimal client for its protocol."""

import math
import re
import socket
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any, Final

from harness.deadlines import until
from tests.nemesis.services.database import StatementError, connect_locally
from tests.nemesis.services.machine import ServiceMachine

SETTINGS: Final = """
bind 0.0.0.0
protected-mode no
repl-diskless-sync-delay 0
syslog-ident {node}
"""
"""`syslog-ident` lets the client find out which node has the VIP."""
RECOMMENDED: Final = "appendonly yes\nreplicaof no-such-master 6379\n"
UNSYNCED_S: Final = 2.0
"""With `appendfsync everysec`, a write can miss one sync that is in progress."""
CONFIRM_MS: Final = 200
PAUSE_MS: Final = 300_000
BALLAST_KEYS: Final = 40
KEY_DELAY_US: Final = 100_000
"""With the ballast, a full synchronization takes four seconds."""


class RedisSession:
    def __init__(self, line: socket.socket) -> None:
        self._line, self._input = line, line.makefile("rb")

    def call(self, *words: object) -> Any:
        body = "".join(f"${len(str(word))}\r\n{word}\r\n" for word in words)
        self._line.sendall(f"*{len(words)}\r\n{body}".encode())
        return self._reply()

    def _reply(self) -> Any:
        line = self._input.readline().decode()
        if not line.endswith("\r\n"):
            raise ConnectionError("the server has closed the connection")
        kind, text = line[0], line[1:-2]
        if kind == "-":
            raise StatementError(text)
        if kind == "*":
            return [self._reply() for _ in range(int(text))]
        if kind == "$":
            data = self._input.read(int(text) + 2)
            if len(data) != int(text) + 2:
                raise ConnectionError("the server has closed the connection")
            return data[:-2].decode()
        return int(text) if kind == ":" else text

    def node(self) -> str:
        return self.call("CONFIG", "GET", "syslog-ident")[1]

    def try_write(self) -> None:
        self.call("DEL", "absent")

    def write(self, number: int) -> None:
        self.call("SADD", "writes", number)

    def write_ballast(self, size: int) -> None:
        self.call("SET", "ballast", "x" * size)

    def is_confirmed(self, number, replicas) -> bool:
        return self.call("WAIT", len(replicas), CONFIRM_MS) >= len(replicas)

    def numbers(self) -> set[int]:
        return set(map(int, self.call("SMEMBERS", "writes")))

    def offset(self, field: str) -> int:
        """Return a replication offset; -1 if the instance has none of that name in its role."""
        found = re.search(rf"{field}:(\d+)", self.call("INFO", "replication"))
        return int(found[1]) if found else -1

    def close(self) -> None:
        self._input.close()
        self._line.close()


class RedisDatabase:
    name = "redis"
    port = 6379
    server = "/usr/bin/redis-server"
    log = "var/log/redis/redis-server.log"
    params = '{ config = "/etc/redis/redis.conf" }'
    session = RedisSession

    def __init__(self, *, is_plain: bool) -> None:
        self.starts_writable = is_plain
        self.unsynced_s = math.inf if is_plain else UNSYNCED_S

    def install(self, machine: ServiceMachine) -> None:
        settings = SETTINGS + ("" if self.starts_writable else RECOMMENDED)
        machine.write("etc/redis/redis.conf", settings.format(node=machine.name), "a")
        machine.run("find", "/var/lib/redis", "-mindepth", "1", "-delete")

    @contextmanager
    def lagging(self, promoted: ServiceMachine, replica: ServiceMachine) -> Iterator[None]:
        """Restart the replica without its snapshot, and slow down its full synchronization."""
        with closing(connect_locally(self, promoted)) as session:
            session.call("MSET", *(x for key in range(BALLAST_KEYS) for x in (f"ballast{key}", 1)))
            session.call("CONFIG", "SET", "rdb-key-save-delay", KEY_DELAY_US)
            try:
                replica.run("rm", "-f", "/var/lib/redis/dump.rdb")
                replica.kill(replica.pids(self.server))
                until(
                    "a full synchronization",
                    lambda: "state=wait_bgsave" in session.call("INFO", "replication"),
                    30,
                )
            finally:
                with suppress(OSError):  # the process that sends the copy keeps the delay
                    session.call("CONFIG", "SET", "rdb-key-save-delay", 0)
        yield

    @contextmanager
    def locked(self, replica: ServiceMachine) -> Iterator[None]:
        with closing(connect_locally(self, replica)) as session:
            session.call("CLIENT", "PAUSE", PAUSE_MS, "WRITE")
        try:
            yield
        finally:
            # A server that is being restarted has forgotten the pause.
            with suppress(OSError), closing(connect_locally(self, replica)) as session:
                session.call("CLIENT", "UNPAUSE")

    def relayed(self, replica: ServiceMachine) -> set[int]:
        """Redis has no relay log. It discards unapplied input when the link closes."""
        return set()

    def received_from(self, promoted: ServiceMachine, replica: ServiceMachine) -> set[int]:
        with closing(connect_locally(self, promoted)) as session:
            numbers, sent = session.numbers(), session.offset("master_repl_offset")
        time.sleep(CONFIRM_MS / 1000)
        with closing(connect_locally(self, replica)) as session:
            return numbers if session.offset("slave_read_repl_offset") >= sent else set()
