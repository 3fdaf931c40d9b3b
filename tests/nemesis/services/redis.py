"""Redis with the manual's or Debian's configuration."""

import math
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Final

from harness.deadlines import until
from harness.server_sessions import CONFIRM_MS, RedisSession
from tests.nemesis.services.database import connect_locally
from tests.nemesis.services.machine import ServiceMachine

SETTINGS: Final = """
bind 0.0.0.0
protected-mode no
repl-diskless-sync-delay 0
syslog-ident {node}
"""
"""`syslog-ident` lets the client find out which node has the VIP."""
OCF: Final = 'agent = "ocf:heartbeat:redis"\nparams = { config = "/etc/redis/redis.conf" }'
UNSYNCED_S: Final = 2.0
"""With `appendfsync everysec`, a write can miss one sync that is in progress."""
PAUSE_MS: Final = 300_000
BALLAST_KEYS: Final = 40
KEY_DELAY_US: Final = 100_000
"""With the ballast, a full synchronization takes four seconds."""


class RedisDatabase:
    name = "redis"
    port = 6379
    server = "/usr/bin/redis-server"
    log = "var/log/redis/redis-server.log"
    has_fallback = False
    session = RedisSession

    def __init__(self, *, is_plain: bool = False, is_ocf: bool = False) -> None:
        self.options = OCF if is_ocf else 'agent = "builtin:redis"'
        self._settings = SETTINGS
        if not is_plain:
            self._settings += "appendonly yes\n" + "replicaof 127.0.0.1 0\n" * is_ocf
        self.starts_writable = is_plain and is_ocf
        self.unsynced_s = math.inf if is_plain else UNSYNCED_S

    def install(self, machine: ServiceMachine) -> None:
        machine.write("etc/redis/redis.conf", self._settings.format(node=machine.name), "a")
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
