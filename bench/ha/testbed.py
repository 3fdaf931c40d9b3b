"""Three PostgreSQL servers in namespaces, with the load on them, and the client that is measured.

The servers are copies of one template: tables of pgbench, and one of empty pages, as large as
`shared_buffers`. Reading the latter makes the kernel allocate all of that memory, which it must
free when the server is killed. This module is independent of quorumdog and Patroni.
"""

import os
import shutil
import signal
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from bench.ha.insert_client import CREATE, IDLE_MS, Commit, Writer
from bench.peers import cost
from harness.hosts import NODES, Hosts, create_hosts
from harness.postgresql import USER, Instance, postgresql, psql, run_as_owner
from watchdog.cli.demo.lab import Interrupt, LabError, pids, run
from watchdog.cli.demo.observer import now_ns
from watchdog.cli.demo.scenario import RunningNode

FOLDER: Final = "/var/tmp"
DATA: Final = "pg"
EVERY_MS: Final = 20.0
"""Time between two INSERTs of the client."""
LOAD: Final = ("-n", "-N", "-c", "4", "-R", "200", "-T", "3600")
LOAD_SAYS: Final = "pgbench: 200 transactions a second of 4 clients, each one UPDATE and one INSERT"
SCALE: Final = 3
LATELY_S: Final = 1.0
SEGMENT_MIB: Final = 1024
"""Size of one file of a table."""
SETTINGS: Final = """
listen_addresses = '*'
unix_socket_directories = ''
max_connections = 200
shared_buffers = {buffers}MB
max_wal_size = 2GB
wal_keep_size = 1GB
wal_log_hints = on
log_min_messages = panic
"""
FOLLOWERS: Final = (
    "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"
    " AND pg_wal_lsn_diff(pg_current_wal_lsn(), replay_lsn) < 1000000"
)


def make_template(data: Path, buffers_mib: int) -> None:
    """Make the database cluster that all servers are copied from."""
    server = Instance(data)
    server.initdb("-E", "UTF8", "--locale=C")
    server.trust("10.0.0.0/8")
    server.configure(SETTINGS.format(buffers=buffers_mib))
    server.start("-o", f"-c listen_addresses='' -k {data} -c fsync=off")
    try:
        run_as_owner(postgresql("pgbench"), "-i", "-q", "-s", str(SCALE), "-h", str(data), USER)
        tables = f"{CREATE}; CREATE EXTENSION pg_prewarm; CREATE TABLE ballast (n int)"
        run_as_owner(*psql(f"host={data}", tables))
        place = run_as_owner(
            *psql(f"host={data}", "SELECT pg_relation_filepath('ballast')")
        ).strip()
    finally:
        server.stop()
    for number, size_mib in enumerate(_segments(buffers_mib)):
        file_of = data / (f"{place}.{number}" if number else place)
        with file_of.open("ab") as file:
            file.truncate(size_mib << 20)
        shutil.chown(file_of, USER, USER)


def _segments(total_mib: int) -> Iterator[int]:
    while total_mib > 0:
        yield min(total_mib, SEGMENT_MIB)
        total_mib -= SEGMENT_MIB


class DatabaseTestbed(Hosts):
    """Three hosts with PostgreSQL data directories, background load and the measuring client."""

    _writer: Writer | None = None

    def data(self, node: str) -> Path:
        """The data directory of a node."""
        return self.home(node) / DATA

    def server(self, node: str) -> Instance:
        return Instance(self.data(node), self.lab.command(node, []))

    def copy(self, template: Path) -> None:
        """Give each node a server: the first one the primary, the others standbys of it."""
        for node in NODES:
            server = self.server(node)
            server.copy_from(Instance(template))
            if node != NODES[0]:
                place = f"host={self.address(NODES[0])} user={USER} application_name={node}"
                server.configure(f"primary_conninfo = '{place}'\n", "postgresql.auto.conf")
                server.configure("", "standby.signal")

    def kill_server(self, node: str) -> int:
        """SIGKILL of every process of a server. Returns when."""
        processes = self.server(node).pids()
        at_ns = now_ns()
        for pid in processes:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        return at_ns

    def spent_s(self) -> dict[int, float]:
        return cost.spent_s(self._pids())

    def cost_since(self, before: Mapping[int, float], seconds: float) -> dict[str, dict[str, Any]]:
        """Measure all processes on the three hosts: PostgreSQL's, and the others ("manager")."""
        after, minutes = self.spent_s(), seconds / 60
        servers = {pid: s for pid, s in after.items() if cost.program(pid) == "postgres"}
        others = {pid: s for pid, s in after.items() if pid not in servers}
        return {
            name: cost.held(spent)
            | {"cpu_s_per_minute": round(cost.grown_s(before, spent) / minutes, 3)}
            for name, spent in (("manager", others), ("PostgreSQL", servers))
        }

    def _pids(self) -> list[int]:
        return [pid for node in NODES for pid in pids(self.lab.places[node].namespace)]

    # --- the client and the load

    def write_to(self, hosts: Sequence[str]) -> None:
        """Begin to insert rows."""
        self._writer = Writer(self.as_client(), self.folder / "rows", hosts)

    def commits(self, since_ns: int) -> list[Commit]:
        """Return the rows committed since the given time."""
        assert self._writer is not None, "write_to() comes first"
        return self._writer.commits(since_ns)

    def primary(self) -> str:
        """Return the node whose server accepts writes, or ""."""
        lately = self.commits(now_ns() - int(LATELY_S * 1e9))
        return self.node_of(lately[-1].folder) if lately else ""

    def node_of(self, folder: str) -> str:
        """The node with this data directory."""
        return Path(folder).parent.name

    def ask(self, node: str, question: str) -> str:
        """Ask a server; "" if it does not answer."""
        with suppress(LabError):
            command = psql(f"host={self.address(node)} connect_timeout=2", question)
            return run(self.as_client(*command)).strip()
        return ""

    def has_followers(self) -> bool:
        """Whether all standbys follow the primary closely."""
        node = self.primary()
        return bool(node) and self.ask(node, FOLLOWERS) == str(len(NODES) - 1)

    def fill_memory(self, node: str) -> None:
        self.ask(node, "SELECT pg_prewarm('ballast')")

    @contextmanager
    def busy(self, node: str) -> Iterator[None]:
        """Write to the primary until it is lost."""
        assert self._writer is not None, "write_to() comes first"
        words = [postgresql("pgbench"), *LOAD, "-h", self.address(node), "-U", USER, USER]
        load = RunningNode(self.as_client(*words), self.folder / "load.log", {})
        self._writer.every(EVERY_MS)
        try:
            yield
        finally:
            self._writer.every(IDLE_MS)
            load.kill()

    def close(self) -> None:
        if self._writer is not None:
            self._writer.close()


@contextmanager
def opened(interrupt: Interrupt) -> Iterator[DatabaseTestbed]:
    """Create three empty hosts, and remove them on exit."""
    with (
        create_hosts(interrupt=interrupt, cgroups=True, parent=FOLDER) as hosts,
        closing(DatabaseTestbed(**vars(hosts))) as site,
    ):
        yield site
