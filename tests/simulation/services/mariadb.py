"""MariaDB with strict GTIDs and `sync_binlog = 1`. A restart discards the relay log.

Statements are recognised by their text, not interpreted; the system tests check the SQL itself.
"""

import math
from typing import Final

from tests.simulation.services.data import History, is_prefix
from tests.simulation.services.server import Server
from watchdog.resources.services import gtid_watch, semi_sync
from watchdog.resources.services import mariadb as client
from watchdog.resources.services import mariadb_driver as driver

CLIENTS: Final = 3
DIVERGED: Final = 1236
DUPLICATE_KEY: Final = 1062


def gtid_of(history: History) -> str:
    return f"0-{history[-1].server_id}-{len(history)}" if history else ""


class Mariadb(Server):
    """Replicates asynchronously."""

    _waiting: History = ()
    """The commits that are in the binary log, but not yet in InnoDB."""
    _host = ""
    gtid_skips = starts = 0
    other_gtids = ""
    """Those of further domains, each after a comma. They are only reported."""

    def start(self) -> None:
        super().start()
        self.data.log_number += 1
        self.starts += 1
        self.reset_replica()

    def reset_replica(self) -> None:
        self.is_configured = self.is_applying = False
        self.io_error = 0
        self.process.source = self.process.link = None

    def change_source(self, source: Server | None) -> None:
        self.reset_replica()
        self.process.received = self.data.written
        self.is_configured = self.is_applying = True
        self.follow(source)

    def promote(self) -> None:
        self.reset_replica()
        super().promote()

    def make_read_only(self) -> None:
        """Also disconnect the clients."""
        self.process.is_primary = False

    @property
    def has_backlog(self) -> bool:
        return self.is_configured and len(self.process.received) > len(self.data.written)

    def respond_to(self, statements: str) -> dict[str, str]:
        if statements in (client.STATUS, "SHOW SLAVE STATUS"):
            return self._status()
        if statements in (client.HEALTH, driver.ROLE):
            return {
                "is_writable": str(int(self.is_primary)),
                "has_binlog": "1",
                "most": "1",
                "connected": str(int(self.has_too_many_clients)),
                "lacks_space": str(int(self.is_disk_full)),
                "written": gtid_of(self.data.written),
            }
        if statements == client.TABLES:
            return {"count": str(int(bool(self.data.written)))}
        if statements == client.SEMI_SYNC_LINKS:
            runs = (x.server.process for x in self.machine.context.machines if x.server)
            return {"Value": str(sum(bool(x and x.link is self.process) for x in runs))}
        if "AS names" in statements:
            return {"names": "74.74" if statements == client.NEXT_TABLES.format("") else ""}
        if "EXECUTE IMMEDIATE" in statements:
            return {"Checksum": "0" + "".join(str(x.server_id) for x in self.data.written)}
        if "Innodb_lsn_flushed" in statements:
            return {"Value": str(1 + len(self.data.written) - len(self._waiting))}
        if "@@datadir" in statements:
            return {"path": b"/nonexistent".hex()}
        if statements in (semi_sync.DOMAINS, gtid_watch.WRITTEN):
            return {"written": gtid_of(self.data.written), "own": "0"}
        if "gtid_seq_no" in statements:  # a replica here compares the writes, not their GTIDs
            self.gtid_skips += 1
            return {}
        self._execute(statements)
        return {}

    def _execute(self, statements: str) -> None:
        if statements == driver.PROMOTE:
            self.is_synchronous = True
            self.promote()
        elif statements.startswith("CHANGE MASTER TO MASTER_HOST"):
            self._host = statements.split("'")[1]
        elif statements == driver.REPLICATE:
            self.change_source(self.peer(self._host))
        elif statements == "UNLOCK TABLES":
            self.end_session()
        elif "WITH READ LOCK" in statements:
            self.process.blocked_until_ns = math.inf
        elif "read_only = ON" in statements:
            self.make_read_only()
        elif statements.endswith("RESET SLAVE ALL"):
            self.reset_replica()
        elif statements == "STOP SLAVE IO_THREAD":
            self.follow(None)
        elif statements == "START SLAVE SQL_THREAD":
            self.is_applying = True
        elif not statements.startswith(
            ("SHOW GLOBAL", "BEGIN NOT ATOMIC", "CHANGE MASTER", "SELECT 0 /*M!", client.AT_START)
        ):
            raise NotImplementedError(statements)

    def end_session(self) -> None:
        if self.process is not None:
            self.process.blocked_until_ns = 0

    def _status(self) -> dict[str, str]:
        run, written = self.process, self.data.written
        last = {write.server_id: write.number for write in written}
        status = {
            "written": gtid_of(written),
            "applied": ",".join(f"0-{server}-{number}" for server, number in last.items()),
            "is_writable": str(int(run.is_primary)),
            "server_id": str(self.id),
        }
        status |= {key: status[key] + self.other_gtids for key in ("written", "applied")}
        if not self.is_configured:
            return status
        return status | {
            "Master_Host": self._host,
            "Value": "ON",
            "Slave_IO_Running": "Yes" if run.link else "Connecting" if run.source else "No",
            "Slave_SQL_Running": "Yes" if self.is_applying else "No",
            "Gtid_IO_Pos": gtid_of(run.received),
            "Last_IO_Errno": str(self.io_error),
            "Last_SQL_Errno": str(0 if self.is_applying else DUPLICATE_KEY),
            "Relay_Log_File": "relay.000001",
            "Relay_Log_Pos": "4",
        }

    def _write(self) -> None:
        super()._write()
        self._commit()

    def _commit(self) -> None:
        self.checker.on_acknowledged(self.data.written[-1])

    def _connect(self, source: Server) -> bool:
        if not is_prefix(self.process.received, source.data.written):
            self.io_error, self.process.source = DIVERGED, None
            self.trace("diverged")
        return not self.io_error

    def _work(self) -> None:
        data, received = self.data, self.process.received
        self.is_applying &= not (self.has_backlog and self.is_apply_broken)
        if self.is_applying:
            data.written = self._advanced(data.written, received, is_slow=self.is_apply_slow)
        data.synced = data.written


class SemiSyncMariadb(Mariadb):
    """A commit returns once a replica has received it. Crash recovery discards waiting commits."""

    needed_to_commit = 2

    def respond_to(self, statements: str) -> dict[str, str]:
        waiting = len(self._waiting)
        counters = {client.WAITING: waiting, client.CONNECTED: waiting}
        counters[client.CONFIRMED] = len(self.data.written) - waiting
        if statements in counters:
            return {"Value": str(counters[statements])}
        if statements.startswith(("SELECT @@max_connections", "SET GLOBAL max_connections")):
            return {"most": "1"}
        return super().respond_to(statements)

    def make_read_only(self) -> None:
        super().make_read_only()
        self._waiting = ()

    def kill(self) -> None:
        if self._waiting:
            self.data.synced = self.data.written = self.data.written[: -len(self._waiting)]
        self._waiting = ()
        super().kill()

    def _write(self) -> None:
        if len(self._waiting) < CLIENTS:
            super()._write()

    def _commit(self) -> None:
        self._waiting += self.data.written[-1:]

    def _receive(self, source: "SemiSyncMariadb") -> None:
        super()._receive(source)
        while source._waiting and source._waiting[0].is_in(self.process.received):
            self.checker.on_acknowledged(source._waiting[0])
            source._waiting = source._waiting[1:]
