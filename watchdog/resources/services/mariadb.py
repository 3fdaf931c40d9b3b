"""Reads MariaDB's GTIDs and health, blocks its writes, and has its relay log applied."""

import asyncio
import contextlib
import hashlib
import os
import re
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final

from watchdog.plan.services import ServicePlan
from watchdog.resources.services.binlog_files import BinlogFiles
from watchdog.resources.services.mariadb_session import MariadbSession, SqlError, literal
from watchdog.resources.services.rules import durability, gtid_reuse
from watchdog.resources.services.rules.health import Health
from watchdog.resources.services.rules.state import (
    FileExtent,
    LogStart,
    Obstacle,
    Position,
    ReplicationSample,
    missing,
    written_by,
)
from watchdog.system import bounded
from watchdog.timing import clock

DETACHED: Final = "it is not connected to the primary"
NO_BINLOG: Final = Obstacle("it has no binary log", "set log_bin in its configuration")
SEE_STATUS: Final = "see SHOW SLAVE STATUS"
LINK_HINTS: Final = {
    "1045": "check replication_user and its password",
    "1236": "see docs/mariadb.md#rebuild-a-replica",
    "1593": "check that each server_id is unique",
    "2026": "TLS needs a trusted certificate for its IP address",
}
LASTING_LINK_ERRORS: Final = ("1236",)
"""The primary's binary log does not have the replica's position."""
LOCK_WAIT_S: Final = 4
COMMIT_WAIT_S: Final = 2
RETRY_MS: Final = 5_000
"""The interval at which an SQL thread that stops with an error is started again."""
DISCONNECTED: Final = (0, 1927, 2006, 2013, 2026, 4031)
"""The errors of a session that was ended while it was idle, as by an OCF agent's demotion."""
FREE_SIZE_MIN: Final = 256 << 10
"""XFS still reports a few free blocks when it refuses writes."""
GTID: Final = re.compile(r"(\d{1,10}-\d{1,10})-(\d{1,20})")
THREADS: Final = "FROM information_schema.processlist WHERE"
APPLIERS: Final = "command IN ('Slave_SQL', 'Slave_worker')"
CLIENTS: Final = "user NOT IN ('system user', 'event_scheduler') AND command <> 'Binlog Dump'"
STATUS: Final = f"""SHOW SLAVE STATUS;
SELECT @@gtid_binlog_pos AS written, CONCAT(@@gtid_binlog_state, ',', @@gtid_slave_pos) AS applied,
  @@read_only IN ('0', 'OFF') AS is_writable, @@gtid_binlog_state AS logged,
  HEX(@@datadir) AS data_dir, HEX(IFNULL(@@log_bin_index, '')) AS log_index,
  @@server_id AS server_id, @@server_id /*M!100600 * 0 */ AS skipped_id, @@log_bin AS has_binlog;
SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_slave_status';
SELECT COUNT(*) AS busy {THREADS} {APPLIERS} AND state NOT RLIKE 'read all relay|for work from';
SELECT state AS obstacle {THREADS} {APPLIERS} AND state RLIKE 'lock|DELAY' LIMIT 1"""
HEALTH: Final = f"""SELECT HEX(@@datadir) AS data_dir, HEX(IFNULL(@@log_bin_basename, '')) AS log,
  @@max_connections AS most, SUM(user NOT IN ('system user', 'event_scheduler')) AS connected,
  SUM(state = 'Waiting for someone to free space') AND SUM(state = 'Commit') AS lacks_space
  /*M! , @@gtid_binlog_pos AS written */
  /*M!100600 , SUM(state = 'Waiting to finalize termination')
    AND SUM(command = 'Binlog Dump' AND state = 'starting')
    AND @@rpl_semi_sync_master_timeout > 15000 AS blocks_replica */ {THREADS} TRUE"""
"""`blocks_replica`: a replica's new connection waits for the end of its previous one, and commits
will not stop waiting soon by themselves."""
USER_TABLES: Final = """FROM information_schema.tables
  WHERE table_schema NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')"""
TABLES: Final = f"SELECT COUNT(*) AS count {USER_TABLES}"
NEXT_TABLES: Final = f"""SET group_concat_max_len = 1000000;
SELECT IFNULL(GROUP_CONCAT(name), '') AS names FROM (
  SELECT CONCAT(HEX(table_schema), '.', HEX(table_name)) AS name {USER_TABLES}
  AND table_type <> 'VIEW' HAVING name > '{{}}' ORDER BY name LIMIT 1000
) AS page"""  # noqa: S608 only hexadecimal digits are inserted
AT_START: Final = """SELECT 1 AS one /*M! , (
  SELECT global_value FROM information_schema.system_variables
  WHERE variable_name = 'RPL_SEMI_SYNC_SLAVE_ENABLED' AND global_value_origin <> 'SQL'
) AS Value */"""
PRIVILEGED_EVENTS: Final = """SELECT COUNT(*) AS Value FROM information_schema.events
  WHERE status = 'ENABLED' AND definer IN (
    SELECT REPLACE(grantee, '''', '') FROM information_schema.user_privileges
    WHERE privilege_type IN ('SUPER', 'READ_ONLY ADMIN')
  )"""
REPLICATED_EVENTS: Final = """SELECT COUNT(*) AS Value FROM information_schema.events
  WHERE status = 'SLAVESIDE_DISABLED'"""
FLUSHED: Final = "SHOW GLOBAL STATUS LIKE 'Innodb_lsn_flushed'"
WAITING: Final = "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_master_wait_sessions'"
CONFIRMED: Final = "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_master_yes_tx'"
SEMI_SYNC_LINKS: Final = "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_master_clients'"
CONNECTED: Final = "SHOW GLOBAL STATUS LIKE 'Threads_connected'"
CONNECTIONS_MAX: Final = 100_000
REPLICAS: Final = "command = 'Binlog Dump' AND user = {}"
"""The process list has no server IDs, so only the account tells replicas from other readers."""
TABLES_PERIOD_MS: Final = 10_000
FEW_TABLES: Final = 100
"""From this number on, the tables are counted only every `TABLES_PERIOD_MS`."""
KILL: Final = f"""BEGIN NOT ATOMIC
  DECLARE CONTINUE HANDLER FOR 1094 BEGIN END;
  FOR one IN (SELECT id {THREADS} id <> CONNECTION_ID() AND {{}}) DO KILL one.id; END FOR;
END"""
"""An SQL template that kills all server threads that match a condition. It ignores error 1094,
which means that a thread has already exited."""


class RaisedLimit:
    """The `usual` and the `raised` value of `max_connections`; both are 0 unless it is raised.

    They are kept in the file `path`, because the server outlives a restart of this process.
    """

    def __init__(self, path: Path | None) -> None:
        self.usual = self.raised = 0
        self._path = path
        if path:
            with contextlib.suppress(OSError, ValueError):
                self.usual, self.raised = map(int, bounded.read_text(path).split())

    def store(self, usual: int, raised: int) -> None:
        self.usual, self.raised = usual, raised
        if self._path:
            with contextlib.suppress(OSError):  # a full /run must not lock out the replica
                self._path.write_text(f"{usual} {raised}\n")


class MariadbServer:
    """A client of the local MariaDB. All methods raise OSError; the caller limits their time."""

    def __init__(self, plan: ServicePlan, limit_file: Path | None = None) -> None:
        self.acknowledged: dict[str, Position] = {}
        """The positions that the replicas have acknowledged. This stays empty, because a MariaDB
        primary does not report them; it exists to match `RedisServer`."""
        self.own_writes: Position = {}
        """The last transaction of each domain at the last sample, if this server is its author."""
        self.source = ""
        """The host that it replicated from at the last sample; "" unless both threads worked."""
        self.has_given_up = False
        """At the last sample, an error that may pass had ended its I/O thread."""
        self.log_directory: Path | None = None
        """That of the binary log, at the last call of `health`."""
        self.obstacle = Obstacle()
        """What held up the replication at the last sample."""
        self.resets = 0
        """How often the GTIDs of the writable server have decreased within one session. Between
        two sessions, crash recovery may have lowered them."""
        self.log_start: LogStart | OSError | None = None
        """Where its GTIDs began at the last sample; None without a binary log."""
        self._logged: Position = {}
        self._files = BinlogFiles()
        self._params = plan.params
        self._session = MariadbSession(plan)
        self._obstacle: tuple[Health, str | None] | None = None
        """What held up commits at the last call of `health`, and how far they had come."""
        self._has_lock = False
        self._retry_ms = self._count_ms = self._tables = 0
        self._limit = RaisedLimit(limit_file)

    async def sample(self) -> ReplicationSample:
        status = await self.query(STATUS)
        sample = sample_of(status)
        self.obstacle = _obstacle_of(status, sample)
        sample = sample._replace(why=self.obstacle.text)
        is_replicating = sample.is_receiving and not (sample.is_detached or sample.is_stopped)
        self.source = status.get("Master_Host", "") if is_replicating else ""
        may_pass = status.get("Last_IO_Errno", "0") not in ("0", *LASTING_LINK_ERRORS)
        self.has_given_up = may_pass and sample.is_detached and not sample.is_receiving
        latest, suffix = position_of(status.get("written", "")), f"-{status.get('server_id')}"
        self.own_writes = {key: n for key, n in latest.items() if key.endswith(suffix)}
        self.log_start = await self._read_log_start(status)
        before, self._logged = self._logged, {}
        if status.get("is_writable") == "1":
            # Unlike `latest`, this survives the replay of another server's older transaction.
            self._logged = position_of(status.get("logged", ""))
            self.resets += bool(gtid_reuse.lowered(self._logged, before))
            links = (await self._query(SEMI_SYNC_LINKS)).get("Value", "")
            sample = sample._replace(confirming=int(links) if links.isdecimal() else -1)
        if self._limit.raised and not await self.has_waiting_commits():
            await self._query(f"SET GLOBAL max_connections = {await self._usual_limit()}")
            self._limit.store(0, 0)
        if self._tables < FEW_TABLES or clock.now_ms() >= self._count_ms:
            self._tables = int((await self._query(TABLES))["count"])
            self._count_ms = clock.now_ms() + TABLES_PERIOD_MS
        return sample._replace(tables=self._tables, is_empty=not self._tables)

    async def _read_log_start(self, status: Mapping[str, str]) -> LogStart | OSError | None:
        data, index = _path_of(status, "data_dir"), _path_of(status, "log_index")
        if not index:
            return None
        try:
            origins = await asyncio.to_thread(self._files.origins, Path(data, index), Path(data))
        except OSError as error:
            return error
        return LogStart(origins, not status.get("logged"), has_own_writes=bool(self.own_writes))

    async def health(self) -> Health:
        """Find out whether a client could commit, without writing anything.

        Commits count as held only if none has ended since the previous call. Under load some always
        wait for the replica, and a query can wait for space in `tmpdir` without holding up others.
        """
        row = await self.query(HEALTH)
        data, log = _path_of(row, "data_dir"), _path_of(row, "log")
        self.log_directory = Path(log).parent if log else None
        for directory in {data.rstrip("/"), log.rpartition("/")[0]} - {""}:
            if await asyncio.to_thread(_is_unwritable, directory):
                return Health.CANNOT_PERSIST
        before, self._obstacle = self._obstacle, None
        if await self.has_waiting_commits():
            self._obstacle = Health.AWAITS_REPLICA, (await self.query(CONFIRMED)).get("Value")
        elif row.get("lacks_space") == "1" and "written" in row:  # for example at a quota
            self._obstacle = Health.CANNOT_PERSIST, row["written"]
        if before and before == self._obstacle:
            is_deadlocked = before[0] is Health.AWAITS_REPLICA and row.get("blocks_replica") == "1"
            return Health.DEADLOCKED if is_deadlocked else before[0]
        is_full = int(row.get("connected", 0)) >= int(row.get("most", CONNECTIONS_MAX))
        return Health.TOO_MANY_CLIENTS if is_full else Health.SERVING

    async def has_waiting_commits(self) -> bool:
        return (await self.query(WAITING)).get("Value", "0") != "0"

    async def admit_replica(self, hosts: Collection[str]) -> None:
        """Prepare this primary for a replica that starts, whose name and address are `hosts`.

        A replica that lost its power has left a connection behind. If the server itself ends that
        when the replica returns, it waits for its ACK thread, which sleeps on the silent socket,
        and no client can connect any more (10.11.19). KILL closes the socket first. That thread
        has only semi-synchronous connections, but the process list does not show which those are.

        Commits that wait for a replica can occupy all connections. They must not be killed: the
        others of their group could then return without a replica.
        """
        names = "|".join(map(re.escape, hosts))
        pattern = f"^({names})[.:]".encode().hex()
        user = literal(self._params.get("replication_user", "root"))
        stale = f"{REPLICAS.format(user)} AND host RLIKE _utf8 x'{pattern}'"
        if (await self.query(SEMI_SYNC_LINKS)).get("Value") != "0":
            await self.query(KILL.format(stale))
        if await self.has_waiting_commits():
            usual, connected = await self._usual_limit(), await self._query(CONNECTED)
            self._limit.store(usual, min(usual + int(connected["Value"]), CONNECTIONS_MAX))
            await self._query(f"SET GLOBAL max_connections = {self._limit.raised}")

    async def _usual_limit(self) -> int:
        """Return `max_connections` without our increase. An operator may have set it since."""
        current = int((await self._query("SELECT @@max_connections AS most"))["most"])
        return self._limit.usual if current == self._limit.raised else current

    async def is_held_by_commits(self) -> bool:
        """Return True if commits that wait for a replica keep the server from turning read-only."""
        if self._has_lock:
            return False
        confirmed = await self.query(CONFIRMED)
        try:
            await self._query(f"SET lock_wait_timeout = {COMMIT_WAIT_S}; SET GLOBAL read_only = ON")
        except OSError:
            return await self.has_waiting_commits() and await self._query(CONFIRMED) == confirmed
        return False

    async def checksum(self) -> str:
        """Return a digest of the names and rows of all tables. This reads all data."""
        digest, last = hashlib.sha256(), ""
        while names := (await self._query(NEXT_TABLES.format(last)))["names"]:
            for last in sorted(names.split(",")):
                parts = (bytes.fromhex(x).replace(b"`", b"``") for x in last.split("."))
                text = (b"CHECKSUM TABLE `%b`.`%b` EXTENDED" % tuple(parts)).hex()
                row = await self._query(f"SET NAMES utf8mb4; EXECUTE IMMEDIATE _utf8mb4 x'{text}'")
                if not row["Checksum"].isdecimal():
                    raise OSError("a table cannot be read")
                digest.update(f"{last} {row['Checksum']}\n".encode())
        return digest.hexdigest()[:16]

    async def has_position(self) -> bool:
        """Return False for Oracle's MySQL, which ignores the comment, and has other GTIDs."""
        return (await self._query("SELECT 0 /*M! + 1 */ AS is_mariadb")).get("is_mariadb") != "0"

    async def stamp_path(self) -> Path:
        directory = (await self._query("SELECT HEX(@@datadir) AS path"))["path"]
        return Path(os.fsdecode(bytes.fromhex(directory)), "quorumdog.stamp")

    async def extent(self) -> FileExtent:
        """Return the durable end of InnoDB's log. Unlike a GTID, crash recovery never lowers it."""
        value = (await self.query(FLUSHED)).get("Value", "")
        return FileExtent(1, int(value)) if value.isdecimal() else FileExtent()

    async def settings(self) -> dict[str, str]:
        names = *durability.MARIADB_SETTINGS, *durability.FILTERS
        kinds = dict.fromkeys(names, "VARIABLES") | {"Rpl_status": "STATUS"}
        rows = {x: await self._query(f"SHOW GLOBAL {kind} LIKE '{x}'") for x, kind in kinds.items()}
        rows[durability.SEMI_SYNC_AT_START] = await self._query(AT_START)
        if rows["event_scheduler"].get("Value") == "ON":
            rows[durability.PRIVILEGED_EVENTS] = await self._query(PRIVILEGED_EVENTS)
            rows[durability.REPLICATED_EVENTS] = await self._query(REPLICATED_EVENTS)
        return {name: row["Value"] for name, row in rows.items() if row.get("Value")}

    async def block_writes(self) -> None:
        """Block all commits with a global read lock, which lasts until our session ends.

        Unlike `read_only`, the lock also holds up privileged accounts, and changes no role.
        """
        if not self._has_lock:
            await self._query(
                f"SET lock_wait_timeout = {LOCK_WAIT_S}; FLUSH LOCAL TABLES WITH READ LOCK"
            )
            self._has_lock = True

    async def reject_writes(self) -> None:
        """Make the server read-only, and disconnect the clients, so that blocked commits fail."""
        await self.query(f"SET GLOBAL read_only = ON; {KILL.format(CLIENTS)}")

    async def unblock_writes(self) -> None:
        if self._has_lock:
            try:
                await self._query("UNLOCK TABLES")
            except asyncio.CancelledError:  # the statement may not have had its turn
                self.close()
                raise
            except OSError:
                self.close()
            self._has_lock = False

    async def apply_relay_log(self) -> None:
        """Stop receiving, and end replication once the relay log is applied. Call repeatedly.

        This cannot be left to the OCF agent, which ignores a stopped SQL thread, and does not wait
        for parallel workers.
        """
        status = await self.query(STATUS)
        if not sample_of(status).has_relay_log:
            return
        is_stopped = status["Slave_SQL_Running"] == "No"
        if is_stopped and clock.now_ms() >= self._retry_ms:
            self._retry_ms = clock.now_ms() + RETRY_MS
            if status["Slave_IO_Running"] == "No":
                # In GTID mode, the first thread to start deletes the relay log (MDEV-4698).
                await self._query(f"CHANGE MASTER TO MASTER_USE_GTID = no, {relay_options(status)}")
            await self._query("START SLAVE SQL_THREAD")
        await self._query("STOP SLAVE IO_THREAD")
        if not (await self.sample()).backlog:
            await self._query("STOP SLAVE; RESET SLAVE ALL")

    async def discard_relay_log(self) -> None:
        """End the replication at once, even if it waits for a lock."""
        await self._query(f"{KILL.format(APPLIERS)}; STOP SLAVE; RESET SLAVE ALL")

    def close(self) -> None:
        self._session.close()
        self._forget_session()

    async def query(self, statements: str) -> dict[str, str]:
        """Run `statements`, which must be safe to repeat, as `MariadbSession.run` does."""
        if self._session.is_open and not self._has_lock:
            try:
                return await self._query(statements)
            except SqlError as error:
                if error.code not in DISCONNECTED:
                    raise
        return await self._query(statements)

    async def _query(self, statements: str) -> dict[str, str]:
        try:
            return await self._session.run(statements)
        finally:
            if not self._session.is_open:
                self._forget_session()

    def _forget_session(self) -> None:
        self._has_lock, self._count_ms, self._logged = False, 0, {}


def _path_of(row: Mapping[str, str], column: str) -> str:
    return os.fsdecode(bytes.fromhex(row.get(column, "")))


def _is_unwritable(directory: str) -> bool:
    """Return True if the file system is known to be read-only, or full for a user but root."""
    try:
        found = os.statvfs(directory)
    except OSError:
        return False
    is_full = found.f_blocks > 0 and found.f_bavail * found.f_frsize < FREE_SIZE_MIN
    return is_full or bool(found.f_flag & os.ST_RDONLY)


def relay_options(status: Mapping[str, str]) -> str:
    """Return the options of CHANGE MASTER that keep the relay log's position. Raises OSError."""
    file, offset = status["Relay_Log_File"].replace("'", "''"), status["Relay_Log_Pos"]
    if not offset.isdecimal():
        raise OSError("its relay log position is not a number")
    return f"RELAY_LOG_FILE = '{file}', RELAY_LOG_POS = {int(offset)}"


def sample_of(status: Mapping[str, str]) -> ReplicationSample:
    """Convert the result of the `STATUS` query into MariaDB's replication position and state."""
    is_replica = _is_replica(status)
    relayed = status.get("Gtid_IO_Pos", "") if is_replica else ""
    received = position_of(f"{status.get('written')},{relayed}")
    applied = position_of(status.get("applied", ""))
    if not is_replica:
        is_detached = status.get("is_writable") == "0"
        return ReplicationSample(received, applied, is_known=True, is_detached=is_detached)
    io, sql = status.get("Slave_IO_Running"), status["Slave_SQL_Running"]
    read = status.get("Master_Log_File"), status.get("Read_Master_Log_Pos")
    executed = status.get("Relay_Master_Log_File"), status.get("Exec_Master_Log_Pos")
    is_idle = sql == "Yes" and status.get("busy") == "0"  # the rest is a partial transaction
    has_uncounted = status.get("Using_Gtid") == "No" and read != executed and not is_idle
    skipped_id = int(status.get("skipped_id", "0"))
    has_relay_log = (io, sql) != ("No", "No") or missing(received, applied) > 0 or has_uncounted
    return ReplicationSample(
        received,
        applied,
        is_known=True,
        is_receiving=io != "No",
        has_relay_log=has_relay_log,
        is_stopped=sql == "No",
        is_detached=io != "Yes",
        has_uncounted=has_uncounted,
        skipped_id=skipped_id,
        confirming=int(io == "Yes" and status.get("Value") == "ON"),
        own_logged=written_by(skipped_id, position_of(status.get("logged", ""))),
    )


def _is_replica(status: Mapping[str, str]) -> bool:
    return status.get("is_writable") == "0" and "Slave_SQL_Running" in status


def _obstacle_of(status: Mapping[str, str], sample: ReplicationSample) -> Obstacle:
    if not _is_replica(status):
        obstacle = NO_BINLOG if status.get("has_binlog") == "0" else Obstacle(DETACHED)
        return obstacle if sample.is_detached else Obstacle()
    if sample.is_stopped:  # the text of an error would show the data of a row
        if (code := status.get("Last_SQL_Errno", "0")) == "0":
            return Obstacle("its SQL thread is stopped")
        return Obstacle(f"its SQL thread fails with error {code}", SEE_STATUS)
    if sample.is_detached and not missing(sample.received, sample.applied):
        if (code := status.get("Last_IO_Errno", "0")) == "0":
            return Obstacle(DETACHED)
        return Obstacle(f"{DETACHED}: error {code}", LINK_HINTS.get(code, SEE_STATUS))
    return Obstacle(status.get("obstacle", ""))


def position_of(gtids: str) -> Position:
    found = ((stream, int(number)) for stream, number in GTID.findall(gtids))
    return dict(sorted(found))  # the highest number of each stream comes last
