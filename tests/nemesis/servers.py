"""The PostgreSQL servers of a nemesis cluster, their writing clients, and the check of the rows.

The first node starts as the primary. Each data directory is on a small in-memory disk that can be
filled, or on a loop device that can freeze or lose power. `DatabaseWorkload.faults` compares the
clients' journals with the tables of all servers.
"""

import random
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from harness.cluster import SystemCluster
from harness.databases import Databases
from harness.disks import Disk
from harness.postgresql import USER
from tests.nemesis import rows
from tests.nemesis.production import ProductionDatabases
from tests.nemesis.volumes import DatabasesWithVolumes
from tests.nemesis.writer import CREATE, SELECT, Target, Writer
from watchdog.cli.demo.lab import VIP, TooLateError, run
from watchdog.cli.demo.observer import now_ns
from watchdog.resources.postgresql.rules.settings import SAVED_STANDBY_NAMES, STANDBY_NAMES

TABLE: Final = '[postgresql]\ndata = "{home}/disk/pg"\nfailover = "auto"\n'
DISK_MIB: Final = 1024
"""Each promotion copies a WAL segment of 16 MiB, and the clients write too little for PostgreSQL to
remove one. This is enough for 50 promotions; a cluster of the default run has about 35."""
REPORT_S: Final = 4.0
LOSS_S: Final = 2.0
"""Rows that an asynchronous standby may lack: those of this time before the end of a primary. One
that is cut off takes rows until its lease ends (`hard`), and replication is a little behind."""
FOLLOW_S: Final = 60.0
LOG_LINES: Final = 30
NOISE: Final = re.compile(
    "INSERT|SIGHUP|parameter |FATAL: +the database system is|Consistent recovery state has not"
)
"""What servers log when they refuse the clients, or reload their configuration."""
STARTED: Final = "startup.log"
"""The log of a server that quorumdog has started."""
POLL_S: Final = 0.2
VIP_EVERY_S: Final = 0.02
ROLE_EVERY_S: Final = 0.05
OWN_EVERY_S: Final = 0.1
STREAMING: Final = "SELECT client_addr FROM pg_stat_replication WHERE state = 'streaming'"
HAS_LOST_LIST: Final = (
    f"SELECT concat(current_setting('{STANDBY_NAMES}'),"
    f" current_setting('{SAVED_STANDBY_NAMES}', true)) = ''"
)
"""True if the server has no standby list, and none that the end of a fallback would restore."""
FOLLOWERS: Final = (
    "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"
    " AND replay_lsn >= '{position}'"
)
AWAIT: Final = (
    "DO $$ BEGIN FOR i IN 1..20 LOOP EXIT WHEN ({query}) = {wanted};"
    " PERFORM pg_sleep(0.1), pg_stat_clear_snapshot(); END LOOP; END $$; {query}"
)
"""Polls within one session for up to 2 s. Starting a session costs more than all these polls."""


class DatabaseWorkload:
    """The servers and writing clients of one cluster."""

    def __init__(self, cluster: SystemCluster, witness: str, client: str, judge: str) -> None:
        """`client` and `judge`: the namespaces from which the VIP and each server are used."""
        self._cluster = cluster
        self._spaces = client, judge
        self.is_synchronous = True
        self.is_compared = False
        """Whether the last call of `faults` could read the table of the primary."""
        self.frozen: list[range] = []
        """Times around the freeze of a whole machine. Its server thaws together with the guardian
        that kills it, so it may still be seen as a primary. It must not commit."""
        self.disks: dict[str, Disk] = {}
        self._clients = 0
        self._witnesses = 1 if witness else 0
        self._databases: Databases | None = None
        self._writer: Writer | None = None

    @property
    def databases(self) -> Databases:
        assert self._databases is not None, "create() makes them"
        return self._databases

    def create(
        self,
        *,
        is_synchronous: bool,
        is_production: bool,
        can_freeze: bool,
        settings: str,
        has_volumes: bool = False,
    ) -> None:
        """Start all servers, before the nodes."""
        self.is_synchronous = is_synchronous
        names = ", ".join(self._cluster.names[: -self._witnesses or None])
        setting = f"ANY 1 ({names})" if is_synchronous else ""
        settings += "fsync = on\n" if can_freeze or has_volumes else ""
        kind = ProductionDatabases if is_production else Databases
        kind = DatabasesWithVolumes if has_volumes else kind
        self._databases = kind(self._cluster, setting, self._witnesses, "disk/pg", settings)
        for name in self._databases.names:
            place = self._disk(name)
            if can_freeze or has_volumes:
                self.disks[name] = Disk(place.with_suffix(".img"), place)
                self.disks[name].make(DISK_MIB << 20, has_journal=has_volumes)
                continue
            place.mkdir()
            run(["mount", "-t", "tmpfs", "-o", f"size={DISK_MIB}m,mode=755", "tmpfs", str(place)])
        self._databases.create()
        for disk in self.disks.values():
            disk.sync()

    def _disk(self, name: str) -> Path:
        return self._cluster.cluster.folder / name / "disk"

    def manual_log(self, name: str) -> Path:
        """The log for manual starts. It is outside the data directory, which a rejoin replaces."""
        file = self._cluster.home(name) / "manual.log"
        file.touch()
        shutil.chown(file, USER)
        return file

    def begin(self, port: int) -> None:
        """Begin to write, as soon as the VIP leads to the primary. `port` is used on the VIP."""
        self._wait("a table", lambda: self.databases.ask(VIP, f"{CREATE}; SELECT 1") == "1", 30.0)
        client, judge = self._spaces
        places = [self._cluster.lab.places[name] for name in self.databases.names]
        targets = [Target(client, VIP, VIP_EVERY_S, port=port)]
        targets += [Target(judge, place.address, OWN_EVERY_S) for place in places]
        targets += [Target(judge, place.address, ROLE_EVERY_S, is_probe=True) for place in places]
        folders = {str(self.databases.data(name)): name for name in self.databases.names}
        self._clients = len(targets)
        self._writer = Writer(self._cluster.cluster.folder / "rows.jsonl", targets, folders)
        self.wait_commit(FOLLOW_S)

    def primary(self) -> str:
        """The server behind the VIP; "" if there is none."""
        folder = self.databases.try_query(VIP, "SHOW data_directory")
        return next((n for n in self.databases.names if str(self.databases.data(n)) == folder), "")

    def wait_following(self, seconds: float = FOLLOW_S) -> None:
        """Wait until all other servers have what the primary has now."""
        self._wait("a primary", lambda: self.primary() != "", seconds)
        position = self.databases.query(VIP, "SELECT pg_current_wal_lsn()")
        others = str(len(self.databases.names) - 1)
        question = AWAIT.format(query=FOLLOWERS.format(position=position), wanted=others)
        self._wait(
            f"{others} standbys that follow {self.primary()}",
            lambda: self.databases.try_query(VIP, question) == others,
            seconds,
        )

    def wait_commit(self, seconds: float, other_than: str = "") -> None:
        """Wait until a row that is sent through the VIP from now on has been acknowledged."""
        since_ns, known = now_ns(), len(self._writer.writes())

        def has_committed() -> bool:
            new = [o for o in self._writer.writes()[known:] if o.number % self._clients == 1]
            return any(
                o.sent_ns > since_ns
                and o.outcome is rows.Outcome.ACKNOWLEDGED
                and o.place.server != other_than
                for o in new
            )

        what = f"a commit on a server other than {other_than}" if other_than else "a commit"
        self._wait(what, lambda: has_committed() and self.primary(), seconds)

    @contextmanager
    def backlog(self, leader: str, dice: random.Random) -> Iterator[None]:
        """Let one standby of a production cluster fall behind in replay."""
        standby = dice.choice([name for name in self.databases.names if name != leader])
        self.databases.expire_archive()
        with self.databases.blocked_replay(standby, seconds=REPORT_S):
            self.databases.write_wal(2)
            yield

    def _wait(self, what: str, is_so, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while not is_so():
            if time.monotonic() > deadline:
                raise TooLateError(f"waited {seconds:g} s, but not yet: {what}")
            self._cluster.pause(POLL_S)

    def faults(self) -> list[str]:
        """Every safety violation so far. A cluster that has not recovered is checked, too."""
        if self._writer is None:
            return []
        writes = [
            one
            for one in self._writer.writes()
            if one.outcome is not rows.Outcome.PROBED
            or not any(one.sent_ns in span for span in self.frozen)
        ]
        primary, followers = self.primary(), self.databases.try_query(VIP, STREAMING) or ""
        names = [n for n in self.databases.names if self.databases.address(n) in followers.split()]
        # The primary is read last, so that it has every row that a standby has.
        tables = {name: self._table(name) for name in (*names, primary) if name}
        readable = {name: table for name, table in tables.items() if table is not None}
        self.is_compared = primary in readable and primary == self.primary()
        if not self.is_compared:
            return rows.two_primaries(writes, readable.values())
        promise = rows.Durability(0.0 if self.is_synchronous else LOSS_S)
        found = rows.faults(writes, readable, primary, promise)
        if self.is_synchronous and self.databases.try_query(VIP, HAS_LOST_LIST) == "t":
            found.append(f"ASYNCHRONOUS: {primary} has lost its {STANDBY_NAMES}")
        return found

    def _table(self, name: str) -> rows.Table | None:
        assert self._writer is not None
        result = self.databases.try_query(self.databases.address(name), SELECT)
        if result is None:
            return None
        found: dict[int, rows.RowOrigin] = {}
        for line in result.splitlines():
            numbers, timeline, system, folder = line.split("|")
            place = self._writer.place(folder, int(timeline), int(system))
            found |= dict.fromkeys(map(int, numbers.split()), place)
        return found

    def logs(self) -> Iterator[str]:
        """The last lines of the servers."""
        for name in self.databases.names:
            files = self._cluster.home(name) / "service.log", self.databases.data(name) / STARTED
            for file in (*files, self.manual_log(name)):
                if file.exists() and file.stat().st_size:
                    yield f"--- {name}, {file.name}:"
                    lines = file.read_text(errors="replace").splitlines()
                    yield from [line for line in lines if not NOISE.search(line)][-LOG_LINES:]

    def close(self) -> None:
        """End clients and servers, and remove the disks."""
        if self._writer is not None:
            self._writer.close()
        if self._databases is None:
            return
        self._databases.fleet.end()
        for name in self._databases.names:
            subprocess.run(["umount", "-l", self._disk(name)], capture_output=True, check=False)
