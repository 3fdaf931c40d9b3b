"""A PostgreSQL server on each host: a primary with standbys, or independent servers.

The servers ask for no password. Each has the name of its node, as `cluster_name` and for
`synchronous_standby_names`.
"""

import signal
import socket
import time
from pathlib import Path
from typing import Final

from harness.deadlines import expect_in_time
from harness.fleet import PATIENCE_S, Fleet
from harness.hosts import Hosts
from harness.postgresql import AS_OWNER, Instance, make_directory, postgresql, run_as_owner
from harness.safety import expect_rows, expect_safe
from harness.sql_client import run_sql
from watchdog.cli.demo.lab import SUBNET, VIP
from watchdog.cli.demo.observer import inside

PROBE_S: Final = 5.0
SETTINGS: Final = """
listen_addresses = '0.0.0.0'
unix_socket_directories = '{home}/sockets'
fsync = off
max_connections = 30
shared_buffers = 16MB
wal_log_hints = on
wal_keep_size = '256MB'
wal_retrieve_retry_interval = '500ms'
cluster_name = '{name}'
synchronous_standby_names = '{synchronous}'
"""


class Databases:
    """One server per host, with the primary on the first. Trailing witness nodes have none."""

    def __init__(
        self,
        hosts: Hosts,
        synchronous: str = "",
        witnesses: int = 0,
        folder: str = "pg",
        settings: str = "",
    ) -> None:
        """`folder` is the data directory, relative to the host's. `settings` extend SETTINGS."""
        self._hosts = hosts
        self._folder = folder
        self._settings = SETTINGS + settings
        self._synchronous = synchronous
        self.names = hosts.names[: len(hosts.names) - witnesses]
        self.address = hosts.address
        self.acknowledged: set[int] = set()
        """The committed values of `n` in the table `rows`."""
        self.is_lossless = bool(synchronous)
        """Whether all of them must survive what the test does."""

        def argv(name: str) -> list[str]:
            return [*AS_OWNER, postgresql("postgres"), "-D", str(self.data(name))]

        # During a smart shutdown, the daemons would begin a failover that no test checks.
        self.fleet = Fleet(hosts, argv, self.name_at, signal.SIGQUIT)

    def data(self, name: str) -> Path:
        """The data directory of a node."""
        return self._hosts.home(name) / self._folder

    def instance(self, name: str) -> Instance:
        return Instance(self.data(name), self._hosts.lab.command(name, []))

    def create(self) -> None:
        """Start the primary, then clone and start the standbys."""
        first, *others = self.names
        self._initdb(first)
        self._start(first)
        for name in others:
            self.copy(first, name)

    def create_independent(self) -> None:
        """Give each node a primary of its own. `fleet` starts them."""
        first, *others = self.names
        self._initdb(first)
        for name in others:
            self.instance(name).copy_from(self.instance(first))
        for name in self.names:
            self._configure(name)

    def copy(self, source: str, name: str) -> None:
        """Make the server of `name` a standby of `source`, whatever it was before."""
        self.fleet.kill(name)
        self.instance(name).clone(f"host={self.address(source)} user=postgres")
        self._start(name)

    def _initdb(self, name: str) -> None:
        self.instance(name).create()
        self.instance(name).trust(f"{SUBNET}.0/24")

    def _configure(self, name: str) -> None:
        home = self._hosts.home(name)
        make_directory(home / "sockets")
        text = self._settings.format(name=name, home=home, synchronous=self._synchronous)
        self.instance(name).configure(text)

    def _start(self, name: str) -> None:
        self._configure(name)
        self.fleet.start(name)
        self.fleet.wait(name)

    def run(self, name: str, *argv: str) -> None:
        """Run a program on a node, as the owner of the data."""
        run_as_owner(*argv, enter=self._hosts.lab.command(name, []))

    def alter(self, name: str, **settings: str) -> None:
        """Change settings of a running server."""
        for setting, value in settings.items():
            self.query(self.address(name), f"alter system set {setting} = $${value}$$")
        self.query(self.address(name), "select pg_reload_conf()")

    def synchronize_slots(self, primary: str, standby: str) -> None:
        """Start the slot synchronization worker of a standby. Needs `wal_level = logical`."""
        address = self.address(primary)
        self.query(address, f"select pg_create_physical_replication_slot('{standby}')")
        self.alter(
            standby,
            primary_conninfo=f"host={address} user=postgres dbname=postgres",
            primary_slot_name=standby,
            hot_standby_feedback="on",
            sync_replication_slots="on",
        )
        idle = "select 1 from pg_stat_activity where wait_event = 'ReplicationSlotsyncMain'"
        self._hosts.wait(
            "the worker", lambda: bool(self.ask(self.address(standby), idle)), PATIENCE_S
        )

    def name_at(self, address: str) -> str:
        """The name of the server that answers there."""
        return Path(self.ask(address, "show cluster_name")).name

    def ask(self, address: str, question: str) -> str:
        """Ask from the client's machine. Returns the answer, or "" if there is none."""
        return self._run_sql(address, question, PATIENCE_S) or ""

    def try_query(self, address: str, sql: str) -> str | None:
        """Return the result, or None if the server does not give one soon."""
        try:
            return self._run_sql(address, sql, PROBE_S)
        except TimeoutError:
            return None

    def query(self, address: str, sql: str) -> str:
        """Repeat a query until it succeeds, so that a failure is never taken for an empty table."""
        deadline = time.monotonic() + PATIENCE_S
        while (result := self._run_sql(address, sql, PATIENCE_S)) is None:
            expect_in_time(time.monotonic() < deadline, f"no result from {address} for: {sql}")
            time.sleep(0.1)
        return result

    def primaries(self) -> set[str]:
        """The servers that answer and are not in recovery."""
        sql = "select pg_is_in_recovery()"
        return {name for name in self.names if self.try_query(self.address(name), sql) == "f"}

    def expect_one_primary(self) -> None:
        """Check that at most one primary runs. It polls twice: one poll may span a failover."""
        found = self.primaries() & self.primaries()
        expect_safe(len(found) <= 1, f"two primaries: {', '.join(sorted(found))}")

    def expect_safe(self) -> None:
        """Check for two primaries and for lost rows, as far as the servers answer."""
        self.expect_one_primary()
        acknowledged = set(self.acknowledged)
        if self.is_lossless and (found := self.try_query(VIP, "select n from rows")) is not None:
            expect_rows(acknowledged, map(int, found.split()))

    def _run_sql(self, address: str, question: str, timeout_s: float) -> str | None:
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        with inside(self._hosts.lab.network, lambda: socket.socket(family)) as connection:
            return run_sql(connection, address, question, timeout_s)
