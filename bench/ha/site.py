"""Three PostgreSQL servers in namespaces, with the load on them, and the client that is measured.

The servers are copies of one template: tables of pgbench, and one of empty pages, as large as
`shared_buffers`. Reading that one makes the kernel provide all of this memory, which it must free
when the server is killed. Nothing here knows quorumdog or Patroni.
"""

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from bench.asking import PORT, USER
from bench.ha.writing import CREATE, IDLE_MS, Commit, Writer
from bench.postgres import AS_USER, binary
from watchdog.cli.demo.interrupt import Interrupt
from watchdog.cli.demo.journal import now_ns
from watchdog.cli.demo.lab import Lab, LabError, run
from watchdog.cli.demo.processes import RunningNode

NODES: Final = ("alpha", "beta", "gamma")
FOLDER: Final = "/var/tmp"
DATA: Final = "pg"
EVERY_MS: Final = 20.0
"""Time between two INSERTs of the client."""
LOAD: Final = ("-n", "-N", "-c", "4", "-R", "200", "-T", "3600")
LOAD_SAYS: Final = "pgbench: 200 transactions a second of 4 clients, each one UPDATE and one INSERT"
SCALE: Final = 3
LATELY_S: Final = 1.0
MAKE_S: Final = 300.0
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
    data.mkdir(mode=0o700)
    shutil.chown(data, USER, USER)
    _as_user("initdb", "-D", str(data), "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync")
    with (data / "pg_hba.conf").open("a", encoding="utf-8") as file:
        file.write("host all,replication all 10.0.0.0/8 trust\n")
    with (data / "postgresql.conf").open("a", encoding="utf-8") as file:
        file.write(SETTINGS.format(buffers=buffers_mib))
    only_here = f"-c listen_addresses='' -k {data} -c fsync=off"
    _as_user(
        "pg_ctl", "-D", str(data), "-w", "-s", "-l", str(data / "log"), "-o", only_here, "start"
    )
    try:
        _as_user("pgbench", "-i", "-q", "-s", str(SCALE), "-h", str(data), USER)
        ask = ["psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-h", str(data), "-c"]
        _as_user(*ask, f"{CREATE}; CREATE EXTENSION pg_prewarm; CREATE TABLE ballast (n int)")
        place = _as_user(*ask, "SELECT pg_relation_filepath('ballast')").strip()
    finally:
        _as_user("pg_ctl", "-D", str(data), "-w", "-s", "-m", "fast", "stop")
    for number, size_mib in enumerate(_segments(buffers_mib)):
        file_of = data / (f"{place}.{number}" if number else place)
        with file_of.open("ab") as file:
            file.truncate(size_mib << 20)
        shutil.chown(file_of, USER, USER)


def _segments(total_mib: int) -> Iterator[int]:
    while total_mib > 0:
        yield min(total_mib, SEGMENT_MIB)
        total_mib -= SEGMENT_MIB


def _as_user(program: str, *words: str) -> str:
    command = [*AS_USER, binary(program), *words]
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=MAKE_S, check=False, cwd="/"
    )
    if done.returncode:
        raise LabError(f"{program}: {done.stderr.strip()}")
    return done.stdout


class Site:
    """The machines, the servers' data, the load and the client."""

    def __init__(self, lab: Lab, folder: Path, interrupt: Interrupt) -> None:
        self.lab = lab
        self.folder = folder
        self.interrupt = interrupt
        self._writer: Writer | None = None

    def address(self, node: str) -> str:
        """The address of a node."""
        return self.lab.places[node].address

    def data(self, node: str) -> Path:
        """The data directory of a node."""
        return self.folder / node / DATA

    def copy(self, template: Path) -> None:
        """Give each node a server: the first one the primary, the others standbys of it."""
        for node in NODES:
            data = self.data(node)
            data.parent.mkdir(mode=0o755, exist_ok=True)
            run(["cp", "-a", "--sparse=always", str(template), str(data)])
            if node != NODES[0]:
                place = (
                    f"host={self.address(NODES[0])} port={PORT} user={USER} application_name={node}"
                )
                with (data / "postgresql.auto.conf").open("a", encoding="utf-8") as file:
                    file.write(f"primary_conninfo = '{place}'\n")
                (data / "standby.signal").touch()
                shutil.chown(data / "standby.signal", USER, USER)

    def start_server(self, node: str) -> None:
        """Start a server as its service would: it goes on when this process has other work."""
        data = self.data(node)
        command = [*AS_USER, binary("pg_ctl"), "-D", str(data), "-s", "-w", "-t", "60"]
        run(self.lab.command(node, [*command, "-l", str(data / "log"), "start"]))

    def pids(self, node: str) -> list[int]:
        """Every process of a server."""
        data, found = self.data(node), []
        for folder in Path("/proc").iterdir():
            with suppress(OSError):  # it has ended
                if folder.name.isdigit() and (folder / "cwd").readlink() == data:
                    found.append(int(folder.name))
        return found

    def kill_server(self, node: str) -> int:
        """SIGKILL of every process of a server. Returns when."""
        pids = self.pids(node)
        at_ns = now_ns()
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        return at_ns

    # --- the client and the load

    def write_to(self, hosts: Sequence[str]) -> None:
        """Begin to insert rows."""
        self._writer = Writer(self.lab.network, self.folder / "rows", hosts)

    def commits(self, since_ns: int) -> list[Commit]:
        """The rows confirmed since then."""
        assert self._writer is not None, "write_to() comes first"
        return self._writer.commits(since_ns)

    def primary(self) -> str:
        """The node whose server takes rows now; "" if none does."""
        lately = self.commits(now_ns() - int(LATELY_S * 1e9))
        return self.node_of(lately[-1].folder) if lately else ""

    def node_of(self, folder: str) -> str:
        """The node with this data directory."""
        return Path(folder).parent.name

    def ask(self, node: str, question: str) -> str:
        """Ask a server; "" if it does not answer."""
        place = f"host={self.address(node)} user={USER} dbname={USER} connect_timeout=2"
        words = [binary("psql"), "-XAtq", "-v", "ON_ERROR_STOP=1", "-c", question, place]
        with suppress(LabError):
            return run(["ip", "netns", "exec", self.lab.network, *words]).strip()
        return ""

    def has_followers(self) -> bool:
        """Whether all standbys follow the primary closely."""
        node = self.primary()
        return bool(node) and self.ask(node, FOLLOWERS) == str(len(NODES) - 1)

    @contextmanager
    def busy(self, node: str) -> Iterator[None]:
        """Fill the memory of the primary, and write to it until it is lost."""
        assert self._writer is not None, "write_to() comes first"
        self.ask(node, "SELECT pg_prewarm('ballast')")
        words = [binary("pgbench"), *LOAD, "-h", self.address(node), "-U", USER, USER]
        command = ["ip", "netns", "exec", self.lab.network, *words]
        load = RunningNode(command, self.folder / "load.log", {})
        self._writer.every(EVERY_MS)
        try:
            yield
        finally:
            self._writer.every(IDLE_MS)
            load.kill()

    def wait(self, what: str, is_so: Callable[[], bool], seconds: float) -> None:
        """Wait until it is so; TooLateError."""
        self.interrupt.wait(what, is_so, seconds)

    def close(self) -> None:
        """End the client."""
        if self._writer is not None:
            self._writer.close()


@contextmanager
def opened(prefix: str, interrupt: Interrupt) -> Iterator[Site]:
    """Three empty machines. Nothing of it is left afterwards."""
    folder = Path(tempfile.mkdtemp(prefix="quorumdog-ha-", dir=FOLDER))
    folder.chmod(0o755)
    lab = Lab(prefix, NODES)
    lab.keeps_cgroups = True
    site = Site(lab, folder, interrupt)
    try:
        lab.build()
        yield site
    finally:
        site.close()
        lab.destroy()
        shutil.rmtree(folder, ignore_errors=True)
