"""A PostgreSQL primary with standbys, one on each node, for tests of the keeper.

The servers ask for no password. Each has the name of its node, as `cluster_name` and for
`synchronous_standby_names`.
"""

import shutil
import subprocess
import time
from pathlib import Path
from typing import Final

from harness.cluster import SystemCluster
from harness.deadlines import expect_in_time
from harness.safety import expect_rows, expect_safe
from tests.system.fleet import PATIENCE_S, Fleet, binary, home
from tests.system.programs import postgresql
from watchdog.cli.demo.lab import SUBNET, VIP

PROBE_S: Final = 5.0
SETTINGS: Final = """
listen_addresses = '0.0.0.0'
unix_socket_directories = '{sockets}'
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
    """The first node has the primary. The last ones may be witnesses, without a server."""

    def __init__(
        self,
        cluster: SystemCluster,
        synchronous: str = "",
        witnesses: int = 0,
        folder: str = "pg",
    ) -> None:
        """`folder`: the data directory below the folder of each node."""
        self._cluster = cluster
        self._place = folder
        self.names = cluster.names[: len(cluster.names) - witnesses]
        self._synchronous = synchronous
        self.acknowledged: set[int] = set()
        """The committed values of `n` in the table `rows`."""
        self.is_lossless = bool(synchronous)
        """Whether all of them must survive what the test does."""
        user = "--reuid=postgres", "--regid=postgres", "--clear-groups"
        self._as_user = [binary("setpriv"), *user]

        def argv(name: str) -> list[str]:
            return [*self._as_user, postgresql("postgres"), "-D", str(self.data(name))]

        self.fleet = Fleet(cluster, argv, self.name_at)

    def data(self, name: str) -> Path:
        """The data directory of a node."""
        return home(self._cluster, name) / self._place

    def create(self) -> None:
        """Make the primary, copy it to all other nodes, and start all of them."""
        first, *others = self.names
        data = self._folder(first)
        self.run(first, postgresql("initdb"), "-D", str(data), "-A", "trust", "--no-sync")
        with (data / "pg_hba.conf").open("a") as file:
            file.write(f"host all,replication all {SUBNET}.0/24 trust\n")
        self._configure(first)
        self.fleet.start(first)
        self.fleet.wait(first)
        for name in others:
            self.copy(first, name)

    def copy(self, source: str, name: str) -> None:
        """Make the server of `name` a standby of `source`, whatever it was before."""
        self.fleet.kill(name)
        data = self._folder(name)
        place = f"host={self._cluster.lab.places[source].address} user=postgres"
        copy = [postgresql("pg_basebackup"), "-D", str(data), "-R", "-c", "fast", "-d", place]
        self.run(name, *copy)
        self._configure(name)
        self.fleet.start(name)
        self.fleet.wait(name)

    def _folder(self, name: str) -> Path:
        data = self.data(name)
        for folder in (data, self._sockets(name)):
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir(mode=0o700)
            shutil.chown(folder, "postgres", "postgres")
        return data

    def _sockets(self, name: str) -> Path:
        return home(self._cluster, name) / "sockets"

    def _configure(self, name: str) -> None:
        with (self.data(name) / "postgresql.conf").open("a") as file:
            values = {"sockets": self._sockets(name), "synchronous": self._synchronous}
            file.write(SETTINGS.format(name=name, **values))

    def run(self, name: str, *argv: str) -> None:
        """Run a program on a node, as the owner of the data."""
        command = self._cluster.lab.command(name, [*self._as_user, *argv])
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=PATIENCE_S, check=False, cwd="/"
        )
        assert done.returncode == 0, done.stderr

    def start_as_standby(self, name: str) -> None:
        """Start a server that was a primary, so that it follows another one."""
        file = self.data(name) / "standby.signal"
        file.touch()
        shutil.chown(file, "postgres", "postgres")
        self.fleet.start(name)
        self.fleet.wait(name)

    def name_at(self, address: str) -> str:
        """The name of the server that answers there."""
        return self.ask(address, "show cluster_name")

    def ask(self, address: str, question: str) -> str:
        """Ask from the client's machine. Returns the answer, or "" if there is none."""
        return self._psql(address, question, PATIENCE_S) or ""

    def try_query(self, address: str, sql: str) -> str | None:
        """Return the result, or None if the server does not give one soon."""
        try:
            return self._psql(address, sql, PROBE_S)
        except subprocess.TimeoutExpired:
            return None

    def query(self, address: str, sql: str) -> str:
        """Repeat a query until it succeeds, so that a failure is never taken for an empty table."""
        deadline = time.monotonic() + PATIENCE_S
        while (result := self._psql(address, sql, PATIENCE_S)) is None:
            expect_in_time(time.monotonic() < deadline, f"no result from {address} for: {sql}")
            time.sleep(0.1)
        return result

    def address(self, name: str) -> str:
        """The node's own address."""
        return self._cluster.lab.places[name].address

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

    def _psql(self, address: str, question: str, timeout_s: float) -> str | None:
        place = f"host={address} user=postgres dbname=postgres connect_timeout=1"
        words = [postgresql("psql"), "-XAtq", "-v", "ON_ERROR_STOP=1", "-c", question, place]
        asked = subprocess.run(
            ["ip", "netns", "exec", self._cluster.lab.network, *words],
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
        )
        return asked.stdout.strip() if asked.returncode == 0 else None
