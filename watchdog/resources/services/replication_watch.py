"""Measures the replication of Redis and MariaDB, and protects their writes in a role change.

The OCF agents of these servers neither report lag nor wait for a replica to catch up.
`MariadbServer` reads GTIDs, blocks writes for a handover, and has the relay log applied.
`RedisServer` reads the replication offset and blocks writes. Both reach the local server with the
socket and the account that its agent uses.

`ReplicationWatch` samples the server regularly, and at the end of every agent job. So whenever a
node reports the result of a monitor or a demotion, it also reports a position that was read after
that action. It also keeps the stamp of the data, and reads the settings that can lose writes.
"""

import asyncio
import contextlib
import hashlib
import os
import re
from asyncio.subprocess import PIPE, Process
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

from lifecheck.probes import outcomes
from watchdog.log.writer import LogWriter
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.calls import ENVIRONMENT
from watchdog.resources.services import stamp_file
from watchdog.resources.services.rules import durability, events
from watchdog.resources.services.rules.choice import PromotionChoice
from watchdog.resources.services.rules.payload import DataRank, cut
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.state import (
    DIVERGED,
    AgentJob,
    FileExtent,
    LagMeter,
    Position,
    ReplicationSample,
    ServerReading,
    ServiceState,
    has_diverged,
    merged,
    missing,
    written_by,
)
from watchdog.resources.services.stamp_keeper import StampKeeper
from watchdog.resources.services.worker import Outcome
from watchdog.timing import clock

# --- MariaDB

DETACHED: Final = "it is not connected to the primary"
LOCK_WAIT_S: Final = 4
COMMIT_WAIT_S: Final = 2
RETRY_MS: Final = 5_000
"""The interval at which an SQL thread that stops with an error is started again."""
MARIADB_REPLY_SIZE_MAX: Final = 1 << 20
END: Final = b"end_of_reply\n1\n"
GTID: Final = re.compile(r"(\d{1,10}-\d{1,10})-(\d{1,20})")
THREADS: Final = "FROM information_schema.processlist WHERE"
APPLIERS: Final = "command IN ('Slave_SQL', 'Slave_worker')"
CLIENTS: Final = "user NOT IN ('system user', 'event_scheduler') AND command <> 'Binlog Dump'"
STATUS: Final = f"""SHOW SLAVE STATUS;
SELECT @@gtid_binlog_pos AS written, CONCAT(@@gtid_binlog_state, ',', @@gtid_slave_pos) AS applied,
  @@read_only IN ('0', 'OFF') AS is_writable, @@gtid_binlog_state AS logged,
  @@server_id /*M!100600 * 0 */ AS skipped_id;
SELECT COUNT(*) AS busy {THREADS} {APPLIERS} AND state NOT RLIKE 'read all relay|for work from';
SELECT state AS obstacle {THREADS} {APPLIERS} AND state RLIKE 'lock|DELAY' LIMIT 1"""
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
FLUSHED: Final = "SHOW GLOBAL STATUS LIKE 'Innodb_lsn_flushed'"
WAITING: Final = "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_master_wait_sessions'"
CONFIRMED: Final = "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_master_yes_tx'"
CONNECTED: Final = "SELECT @@max_connections AS most; SHOW GLOBAL STATUS LIKE 'Threads_connected'"
TABLES_PERIOD_MS: Final = 10_000
FEW_TABLES: Final = 100
"""From this number on, the tables are counted only every `TABLES_PERIOD_MS`."""
KILL: Final = f"""BEGIN NOT ATOMIC
  DECLARE CONTINUE HANDLER FOR 1094 BEGIN END;
  FOR one IN (SELECT id {THREADS} id <> CONNECTION_ID() AND {{}}) DO KILL one.id; END FOR;
END"""
"""An SQL template that kills all server threads that match a condition. It ignores error 1094,
which means that a thread has already exited."""


class MariadbServer:
    """A client of the local MariaDB. All methods raise OSError; the caller limits their time."""

    def __init__(self, plan: ServicePlan) -> None:
        self.acknowledged: dict[str, Position] = {}
        """The positions that the replicas have acknowledged. This stays empty, because a MariaDB
        primary does not report them; it exists to match `RedisServer`."""
        self._params = plan.params
        self._client: Process | None = None
        self._has_lock = False
        self._retry_ms = self._count_ms = self._tables = 0
        self._usual_connections = 0
        """The value of `max_connections` to restore; 0 unless `admit_replica` has raised it."""

    async def sample(self) -> ReplicationSample:
        sample = sample_of(await self._read(STATUS))
        if self._usual_connections and not await self.has_waiting_commits():
            await self._query(f"SET GLOBAL max_connections = {self._usual_connections}")
            self._usual_connections = 0
        if self._tables < FEW_TABLES or clock.now_ms() >= self._count_ms:
            self._tables = int((await self._query(TABLES))["count"])
            self._count_ms = clock.now_ms() + TABLES_PERIOD_MS
        return sample._replace(tables=self._tables, is_empty=not self._tables)

    async def has_waiting_commits(self) -> bool:
        return (await self._read(WAITING)).get("Value", "0") != "0"

    async def admit_replica(self, hosts: Collection[str]) -> None:
        """Prepare this primary for a replica that starts, whose name and address are `hosts`.

        A replica that lost its power has left a connection behind. If the server itself ends that
        when the replica returns, it waits for its ACK thread, which sleeps on the silent socket,
        and no client can connect any more (10.11.19). KILL closes the socket first.

        Commits that wait for a replica can occupy all connections. They must not be killed: the
        others of their group could then return without a replica.
        """
        names = "|".join(map(re.escape, hosts))
        pattern = f"^({names})[.:]".encode().hex()
        stale = f"command = 'Binlog Dump' AND host RLIKE _utf8 x'{pattern}'"
        await self._read(KILL.format(stale))
        if await self.has_waiting_commits():
            row = await self._query(CONNECTED)
            usual = self._usual_connections = self._usual_connections or int(row["most"])
            await self._query(f"SET GLOBAL max_connections = {usual + int(row['Value'])}")

    async def is_held_by_commits(self) -> bool:
        """Return True if commits that wait for a replica keep the server from turning read-only."""
        if self._has_lock:
            return False
        confirmed = await self._read(CONFIRMED)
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
        value = (await self._read(FLUSHED)).get("Value", "")
        return FileExtent(1, int(value)) if value.isdecimal() else FileExtent()

    async def settings(self) -> dict[str, str]:
        kinds = dict.fromkeys(durability.MARIADB_SETTINGS, "VARIABLES") | {"Rpl_status": "STATUS"}
        rows = {x: await self._query(f"SHOW GLOBAL {kind} LIKE '{x}'") for x, kind in kinds.items()}
        rows[durability.SEMI_SYNC_AT_START] = await self._query(AT_START)
        return {name: row["Value"] for name, row in rows.items() if "Value" in row}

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
        await self._query(f"SET GLOBAL read_only = ON; {KILL.format(CLIENTS)}")

    async def unblock_writes(self) -> None:
        self.close()

    async def apply_relay_log(self) -> None:
        """Stop receiving, and end replication once the relay log is applied. Call repeatedly.

        This cannot be left to the OCF agent, which ignores a stopped SQL thread, and does not wait
        for parallel workers.
        """
        status = await self._read(STATUS)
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
        client, self._client, self._has_lock = self._client, None, False
        self._count_ms = 0
        if client is not None and client.stdin is not None:
            client.stdin.close()
            with contextlib.suppress(ProcessLookupError):
                client.terminate()

    async def _read(self, statements: str) -> dict[str, str]:
        if self._client is not None and not self._has_lock:
            with contextlib.suppress(OSError):  # the agent kills all sessions before a demotion
                return await self._query(statements)
        return await self._query(statements)

    async def _query(self, statements: str) -> dict[str, str]:
        """Run SQL `statements`, and return the values of all result columns by name.

        Each statement may return one row. An error or a cancellation closes the session, which also
        releases its read lock.
        """
        client = self._client = self._client or await self._connect()
        assert client.stdin is not None, "no input pipe"
        assert client.stdout is not None, "no output pipe"
        assert client.stderr is not None, "no error pipe"
        reply = b""
        try:
            client.stdin.write(f"{statements}; SELECT 1 AS end_of_reply//\n".encode())
            reply = await client.stdout.readuntil(END)
        except asyncio.IncompleteReadError:
            errors = await client.stderr.read(MARIADB_REPLY_SIZE_MAX)
            line = outcomes.last_line(outcomes.decoded(errors))
            raise OSError(line.partition(": ")[2] or line or "its client has exited") from None
        except asyncio.LimitOverrunError:
            raise OSError("its reply is too long") from None
        finally:
            if not reply:
                self.close()
        return columns_of(reply.removesuffix(END))

    async def _connect(self) -> Process:
        params = self._params
        return await asyncio.create_subprocess_exec(
            *params.get("client_binary", "mysql").split()[:1],
            *("--no-defaults", "--batch", "--unbuffered", "--skip-reconnect"),
            "--binary-mode",  # disables client commands such as `system`
            "--delimiter=//",
            "--init-command=SET sql_mode = '', autocommit = 1",
            f"--socket={params.get('socket') or await asyncio.to_thread(_default_socket)}",
            f"--user={params.get('replication_user', 'root')}",
            env=ENVIRONMENT | {"MYSQL_PWD": params.get("replication_passwd", "")},
            stdin=PIPE,
            stdout=PIPE,
            stderr=PIPE,
            limit=MARIADB_REPLY_SIZE_MAX,
        )


def _default_socket() -> str:
    """Return the MariaDB socket that the OCF agent uses by default. The path differs on Debian."""
    debian = "/var/run/mysqld/mysqld.sock"
    return debian if Path(debian).exists() else "/var/lib/mysql/mysql.sock"


def columns_of(output: bytes) -> dict[str, str]:
    """Parse results of one row each, as `mariadb --batch` prints them. Raises OSError.

    SHOW SLAVE STATUS quotes the statements of applications. In this format they cannot forge a
    column, because the client escapes tabs, newlines and backslashes, which `--vertical` does not.
    The escapes are those of an SQL string, and are left in the values.
    """
    lines = [line.split("\t") for line in outcomes.decoded(output).split("\n")[:-1]]
    found: dict[str, str] = {}
    try:
        for names, values in zip(lines[::2], lines[1::2], strict=True):
            found.update(zip(names, values, strict=True))
    except ValueError:
        raise OSError("its reply is not a table") from None
    return found


def relay_options(status: Mapping[str, str]) -> str:
    """Return the options of CHANGE MASTER that keep the relay log's position. Raises OSError."""
    file, offset = status["Relay_Log_File"].replace("'", "''"), status["Relay_Log_Pos"]
    if not offset.isdecimal():
        raise OSError("its relay log position is not a number")
    return f"RELAY_LOG_FILE = '{file}', RELAY_LOG_POS = {int(offset)}"


def sample_of(status: Mapping[str, str]) -> ReplicationSample:
    """Convert the result of the `STATUS` query into MariaDB's replication position and state."""
    is_replica = status.get("is_writable") == "0" and "Slave_SQL_Running" in status
    relayed = status.get("Gtid_IO_Pos", "") if is_replica else ""
    received = _position(f"{status.get('written')},{relayed}")
    applied = _position(status.get("applied", ""))
    if not is_replica:
        is_detached = status.get("is_writable") == "0"
        why = DETACHED if is_detached else ""
        return ReplicationSample(received, applied, is_known=True, why=why, is_detached=is_detached)
    io, sql = status.get("Slave_IO_Running"), status["Slave_SQL_Running"]
    why = status.get("obstacle", "")
    if sql == "No":  # the text of an error would show the data of a row
        code = status.get("Last_SQL_Errno", "0")
        why = (
            "its SQL thread is stopped"
            if code == "0"
            else f"its SQL thread fails with error {code}; see SHOW SLAVE STATUS"
        )
    elif io != "Yes" and not missing(received, applied):
        code = status.get("Last_IO_Errno", "0")
        why = DETACHED if code == "0" else f"{DETACHED}: error {code}; see SHOW SLAVE STATUS"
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
        why=why,
        is_receiving=io != "No",
        has_relay_log=has_relay_log,
        is_stopped=sql == "No",
        is_detached=io != "Yes",
        has_uncounted=has_uncounted,
        skipped_id=skipped_id,
        own_logged=written_by(skipped_id, _position(status.get("logged", ""))),
    )


def _position(gtids: str) -> Position:
    found = ((stream, int(number)) for stream, number in GTID.findall(gtids))
    return dict(sorted(found))  # the highest number of each stream comes last


# --- Redis

PAUSE_MS: Final = 3_000
"""How long the writes stay blocked if this process does not renew the pause."""
REDIS_REPLY_SIZE_MAX: Final = 65_536
INFO: Final = "INFO replication\r\nINFO persistence\r\nINFO keyspace"
"""Any client can add lines to the section `errorstats`, and so push the keys out of a full INFO's
first `REDIS_REPLY_SIZE_MAX` bytes. Before version 7, one command returns only one section."""
PASSWORD: Final = re.compile(rb"^[ \t]*requirepass[ \t]+(.*?)[ \t]*$", re.MULTILINE)
REPLICA: Final = re.compile(
    r"^slave\d+:ip=([^,]+),port=\d+,state=online,offset=(\d{1,19})", re.MULTILINE
)
OFFSET: Final = re.compile(r"^master_repl_offset:(\d{1,19})\r$", re.MULTILINE)
READ_OFFSET: Final = re.compile(r"^slave_read_repl_offset:(\d{1,19})\r$", re.MULTILINE)
HAS_KEYS: Final = re.compile(r"^(?:db\d+:keys=|loading:1)", re.MULTILINE)
REWRITING: Final = re.compile(r"^aof_rewrite_(?:in_progress|scheduled):1", re.MULTILINE)
BLOCKED: Final = re.compile(r" flags=\w*b")
PID: Final = re.compile(r"^process_id:(\d+)", re.MULTILINE)
SETTING: Final = re.compile(r"\*2\r\n.*\n.*\n.*\n(.*)\r\n")
STREAM: Final = re.compile(r"^master_replid:([0-9a-f]{16})", re.MULTILINE)


class RedisServer:
    """A client of the local Redis. All methods raise OSError; the caller limits their time."""

    def __init__(self, plan: ServicePlan) -> None:
        self.acknowledged: dict[str, Position] = {}
        """The position that each replica had acknowledged at the last sample, by address."""
        self._params = plan.params
        self._password = b""

    async def sample(self) -> ReplicationSample:
        info = await self._ask(INFO)
        offset, stream = OFFSET.search(info), STREAM.search(info)
        if not (offset and stream):
            raise OSError("Redis reports no replication offset")
        key = f"0-{stream[1]}"
        self.acknowledged = {ip: {key: int(count)} for ip, count in REPLICA.findall(info)}
        position = {key: int(offset[1])}
        is_down = "\nmaster_link_status:down\r" in info
        why = "its replication link is down" if is_down else ""
        received, read = position, READ_OFFSET.search(info)
        # Unless the link is blocked, the excess is a partial command, which may never be completed.
        has_excess = read and int(read[1]) > int(offset[1])
        if (
            read
            and has_excess
            and BLOCKED.search(await self._ask("CLIENT LIST TYPE master", may_fail=True))
        ):
            received, why = {key: int(read[1])}, "it is paused by CLIENT PAUSE"
        return ReplicationSample(
            received,
            position,
            is_known=True,
            why=why,
            is_receiving=not is_down,
            is_empty=not HAS_KEYS.search(info),
            is_volatile="\naof_enabled:0" in info,
            is_rewriting=bool(REWRITING.search(info)),
        )

    async def has_position(self) -> bool:
        return True

    async def stamp_path(self) -> Path:
        """Several servers can share a directory, so the stamp is named after the snapshot."""
        if not (directory := await self._setting("dir")):
            if not (pid := PID.search(await self._ask("INFO server"))):
                raise OSError("Redis reports neither its directory nor its process ID")
            return Path(f"/proc/{pid[1]}/cwd/quorumdog-{self._params.get('port', '6379')}.stamp")
        return Path(directory, f"quorumdog-{Path(await self._setting('dbfilename')).name}.stamp")

    async def index_name(self) -> str:
        """Return the manifest or snapshot that a start loads, relative to the data directory."""
        if (await self.sample()).is_volatile:
            return await self._setting("dbfilename") or "dump.rdb"
        directory = await self._setting("appenddirname") or "appendonlydir"
        return f"{directory}/{await self._setting('appendfilename') or 'appendonly.aof'}.manifest"

    async def settings(self) -> dict[str, str]:
        return {name: await self._setting(name) for name in durability.REDIS_SETTINGS}

    async def _setting(self, name: str) -> str:
        """Return the value of a setting; "" if CONFIG is renamed or forbidden."""
        try:
            found = SETTING.match(await self._ask(f"CONFIG GET {name}", may_fail=True))
        except OSError as error:
            if str(error).startswith("NOPERM"):
                return ""
            raise
        return found[1] if found else ""

    async def block_writes(self) -> None:
        """Block writes with CLIENT PAUSE. The pause expires unless renewed within `PAUSE_MS`.

        Redis before 6.2 rejects the command, which is tolerated. If a write then misses the
        replica, the comparison of positions after the demotion detects that.
        """
        await self._ask(f"CLIENT PAUSE {PAUSE_MS} WRITE", may_fail=True)

    async def reject_writes(self) -> None:
        """Make the server read-only, so that the blocked writes fail.

        This must happen before the OCF agent runs. The agent issues its own CLIENT PAUSE for all
        commands, and Redis would merge that pause with the one from `block_writes`.
        """
        await self._ask(f"SLAVEOF no-such-master {self._params.get('port', '6379')}")

    async def unblock_writes(self) -> None:
        await self._ask("CLIENT UNPAUSE", may_fail=True)

    async def resume_replication(self) -> None:
        """Cancel any CLIENT PAUSE on this replica, so that it applies what it has received.

        The OCF agent also pauses all clients briefly. If a longer pause were still active, Redis
        would block all clients until the longer pause ends.
        """
        with suppress(OSError):  # an ACL may forbid it; the backlog is then awaited
            await self.unblock_writes()

    async def denies_clients_at(self, address: str) -> bool:
        """Return whether protected mode turns away a client that connects to `address`.

        The conditions for that differ between versions, so the setting alone proves nothing.
        """
        if "\r\nyes\r\n" not in await self._send("CONFIG GET protected-mode"):
            return False
        reader, writer = await asyncio.open_connection(address, self._params.get("port", "6379"))
        try:
            with suppress(OSError):  # the server may have closed the connection already
                writer.write_eof()
            return (await reader.read(REDIS_REPLY_SIZE_MAX)).startswith(b"-DENIED")
        finally:
            writer.close()

    def close(self) -> None:
        self._password = b""

    async def _ask(self, command: str, *, may_fail: bool = False) -> str:
        reply = await self._send(command)
        if reply.startswith("-NOAUTH"):
            self._password = await asyncio.to_thread(self._read_password)
            reply = await self._send(command)
        if not reply.startswith(("+", "$", "*")) and not (may_fail and reply.startswith("-ERR")):
            raise OSError(reply[1:].partition("\r")[0] or "Redis has closed the connection")
        return reply

    async def _send(self, command: str) -> str:
        rundir, password = self._params.get("rundir", "/var/run/redis"), self._password
        path = f"{rundir}/{self._params.get('socket_name', 'redis.sock')}"
        login = (
            b"*2\r\n$4\r\nAUTH\r\n$%d\r\n%b\r\n" % (len(password), password) if password else b""
        )
        reader, writer = await asyncio.open_unix_connection(path)
        try:
            writer.write(login + command.encode() + b"\r\nQUIT\r\n")
            reply = b""
            while len(reply) < REDIS_REPLY_SIZE_MAX and (
                more := await reader.read(REDIS_REPLY_SIZE_MAX)
            ):
                reply += more
            return (reply.partition(b"\n")[2] if login else reply).decode(errors="replace")
        finally:
            writer.close()

    def _read_password(self) -> bytes:
        default = "/etc/redis.conf" if Path("/etc/redis.conf").exists() else "/etc/redis/redis.conf"
        found: list[bytes] = PASSWORD.findall(
            Path(self._params.get("config", default)).read_bytes()
        )
        return found[-1] if found else b""


# --- sampling

T = TypeVar("T")
PERIOD_MS: Final = 1_000
URGENT_PERIOD_MS: Final = 50
"""The interval between two readings of the replication position during a handover, and in the first
`URGENT_MS` of a failover."""
URGENT_MS: Final = 10_000
TIMEOUT_S: Final = 10
WHY_SIZE_MAX: Final = 100
SETTINGS_PERIOD_MS: Final = 10_000
HUNG_STOP_MS: Final = 5_000
CHECKSUM_RETRY_S: Final = 30


def _digest_of(sample: ReplicationSample) -> str:
    return hashlib.sha256(repr(sorted(sample.applied.items())).encode()).hexdigest()[:8]


class ReplicationWatch:
    """Polls the replication state of a Redis or MariaDB server into `service.replication`.

    It calls `wake` after a change, so that the main loop reacts at once. `owner` identifies this
    node and its cluster in the stamp.
    """

    def __init__(
        self,
        service: ServiceState,
        planner: ServicePlanner,
        log: LogWriter,
        wake: Callable[[], None],
        owner: str,
    ) -> None:
        self._name, self._planner, self._log, self._wake = service.plan.name, planner, log, wake
        self._removed = ServiceState(service.plan)
        """What a task sees between the removal of the service and its own cancellation."""
        self._apply: Callable[[events.Event], None] = partial(planner.apply, self._name)
        plan = service.plan
        self._server = RedisServer(plan) if plan.is_redis else MariadbServer(plan)
        self._settings_ms = 0
        self._index_path: Path | None = None
        self._stamps = StampKeeper(service, planner, log, wake, owner, self)
        self._checksum = ""
        self._is_volatile = plan.is_redis
        self._lock = asyncio.Lock()
        self._due = asyncio.Event()
        self._meter = LagMeter()
        self._may_be_blocked = False
        self._was_urgent = False
        self._link_down: tuple[str, int] | None = None
        """The node to which the Redis replica has no link, and since when."""

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._stamps.run())  # a slow disk must not delay the samples
            tasks.create_task(self._keep_checksum())
            await self._keep_polling()

    async def _keep_checksum(self) -> None:
        """Read the rows of MariaDB before the first promotion, if several servers have tables."""
        while True:
            await asyncio.sleep(PERIOD_MS / 1000)
            if self._rank.newest:
                return
            instances = self._choice.instances.values() if self._choice else ()
            filled = sum(bool(x.sample and x.sample.tables) for x in instances)
            starts, position = self._service.starts, _digest_of(self._service.replication)
            is_read = self._checksum.startswith(f"{position} ")
            if filled < 2 or not self._service.replication.tables or is_read:
                continue
            self._checksum = position
            try:
                with contextlib.closing(MariadbServer(self._service.plan)) as client:
                    rows = await client.checksum()
            except OSError as error:
                why = f"cannot compare its rows: {outcomes.clean(str(error))}"
                self._log.warning("service_not_following", service=self._name, why=why)
                await asyncio.sleep(CHECKSUM_RETRY_S)
                continue
            if (starts, position) == (self._service.starts, _digest_of(self._service.replication)):
                self._checksum = f"{position} {rows}"
                self._due.set()

    async def extent(self) -> FileExtent:
        if isinstance(self._server, MariadbServer):
            return await self._ask(self._server.extent)
        path = self._index_path
        return await asyncio.to_thread(stamp_file.extent_of, path) if path else FileExtent()

    async def stamp_path(self) -> Path:
        """Also find out what kind of server has started."""
        server = self._server
        self._apply(events.ServerIdentified(await self._ask(server.has_position)))
        path = await self._ask(server.stamp_path)
        if isinstance(server, RedisServer):
            self._index_path = path.parent / await self._ask(server.index_name)
        return path

    async def _read_settings(self) -> None:
        if clock.now_ms() < self._settings_ms or self._was_urgent:
            return
        self._settings_ms = clock.now_ms() + SETTINGS_PERIOD_MS
        with suppress(OSError):  # the last findings stay, and a silent server has its own alarm
            values = await self._ask(self._server.settings)
            self._apply(events.SettingsRead(durability.unsafe_settings(self._service.plan, values)))

    async def _ask(self, question: Callable[[], Awaitable[T]]) -> T:
        async with self._lock, asyncio.timeout(TIMEOUT_S):
            return await question()

    async def _keep_polling(self) -> None:
        try:
            while True:
                self._due.clear()
                await self.poll()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(
                        (URGENT_PERIOD_MS if self._was_urgent else PERIOD_MS) / 1000
                    ):
                        await self._due.wait()
        finally:
            self._server.close()

    def step(self) -> None:
        """Poll faster while a handover or a failover waits for this server's position."""
        planner, choice = self._planner, self._choice
        is_urgent = planner.catch_up.is_active or any(
            peer.payload and peer.payload.is_catching_up for peer in planner.election.peers
        )
        is_urgent |= bool(self._service.probe_request and choice and choice.age_ms < URGENT_MS)
        if is_urgent != self._was_urgent:
            self._was_urgent = is_urgent
            self._due.set()

    async def poll(self) -> None:
        if not self._service.is_up:
            self._may_be_blocked = False
            self._apply(ServerReading())
        elif not self._service.is_changing:
            leader = self._service.followed
            await self._sample()
            self._check_link(leader if leader == self._service.followed else "")
            if self._must_apply:
                self._apply(events.Signal.MONITOR_DUE)
                self._wake()
            if self._service.replication.is_known or not self._service.is_measured:
                await self._read_settings()

    async def execute(self, job: AgentJob, run: Callable[[], Awaitable[Outcome]]) -> Outcome:
        """Run the agent action `job` by calling `run`, with extra steps that prevent lost writes.

        Before a promotion, the agent's monitor is skipped until MariaDB has applied its relay log.
        Before a demotion, blocked writes are rejected.
        """
        if job.verb == "monitor" and self._must_apply:
            await self.apply_relay_log()
            if self._service.replication.has_relay_log:
                return "running", ""
        if why := await self._prepare(job):
            return "failed", why
        loss = await self._prepare_promotion() if job.verb == "promote" else ""
        state, why = await run()
        await self._stamps.after(state)
        if state in ("running", "promoted") or (job.verb, state) == ("monitor", "failed"):
            await self._sample()
        if state == "failed" and self._is_hung_primary:
            self._apply(events.StopLimited(HUNG_STOP_MS))
        if state == "promoted" and loss:
            self._apply(events.Explained(loss))
            self._log.error("service_writes_lost", service=self._name, why=loss)
        # A lost primary can fail the monitor. A restart would drop the backlog, and keep this
        # replica out of the comparison of positions.
        sample = self._service.replication
        is_needed = sample.backlog or (sample.has_relay_log and sample.is_final)
        if (job.verb, state) == ("monitor", "failed") and is_needed:
            self._log.warning("service_not_following", service=self._name, why=why)
            return "running", ""
        return state, why

    async def _prepare(self, job: AgentJob) -> str:
        """Take the steps that precede the agent. Return why the job has failed, or ""."""
        self._apply(events.StopLimited(None))
        if job.verb == "demote" and await self._is_held_by_commits():
            # Crash recovery discards them; a shutdown would keep them.
            self._apply(events.StopLimited(0))
            return "demote: its commits wait for a replica"
        if job.verb == "demote" and self._may_be_blocked:
            await self._sample(self._server.reject_writes)
        if job.verb == "start" or not self._service.is_up:
            self._checksum, self._settings_ms = "", 0
            self._server.close()
        self._stamps.before(job)
        return await self._compare_rows(job.leader) if job.verb == "follow" else ""

    async def _is_held_by_commits(self) -> bool:
        if isinstance(self._server, MariadbServer) and self._service.is_measured:
            with suppress(OSError):  # the agent then tries
                return await self._ask(self._server.is_held_by_commits)
        return False

    @property
    def _is_hung_primary(self) -> bool:
        """True if the primary does not answer, and its memory is not the only copy of its data."""
        service, instances = self._service, self._choice.instances if self._choice else {}
        has_copy = any(x.rank.is_live and x.row.state == "running" for x in instances.values())
        is_silent = service.is_measured and not service.replication.is_known
        return service.state == "promoted" and is_silent and (has_copy or not self._is_volatile)

    async def admit_replica(self, node: str) -> None:
        """Make sure that the replica which starts on `node` can connect to a local MariaDB."""
        is_primary = self._service.state == "promoted" and self._service.is_measured
        if not (is_primary and isinstance(self._server, MariadbServer)):
            return
        hosts = node, self._planner.election.servers.get(node, node)
        try:
            await self._ask(partial(self._server.admit_replica, hosts))
        except OSError as error:
            why = f"pre-start of {node}: {outcomes.clean(str(error)) or 'no answer'}"
            self._log.warning("service_notify_failed", service=self._name, why=why)

    async def apply_relay_log(self) -> bool:
        """Stop receiving from a former primary. Return True if nothing is left to apply."""
        if not self._service.is_measured:
            return True
        if not isinstance(self._server, MariadbServer):
            await self._sample(self._server.resume_replication)
            return not self._service.replication.backlog
        await self._sample(self._server.apply_relay_log)
        return self._service.replication.is_known and not self._service.replication.has_relay_log

    @property
    def _service(self) -> ServiceState:
        return self._planner.services.get(self._name, self._removed)

    @property
    def _choice(self) -> PromotionChoice | None:
        return self._planner.promotion.choices.get(self._name)

    @property
    def _rank(self) -> DataRank:
        return self._choice.rank if self._choice else DataRank()

    @property
    def _must_apply(self) -> bool:
        """True if a promotion is pending, so that this MariaDB must first apply its relay log."""
        service = self._service
        is_wanted = bool(service.probe_request) and service.status == "running"
        return is_wanted and service.replication.has_relay_log

    async def _compare_rows(self, leader: str) -> str:
        """Remember if an operator has chosen other rows than these. Return an error, or ""."""
        choice = self._choice
        if not (choice and self._checksum) or choice.record.is_inferred or self._rank.generation:
            return ""
        source = choice.instances[leader].sample if leader in choice.instances else None
        if source and not source.has_rows_of(self._service.replication):
            try:
                await self._stamps.mark_as_foreign()
            except OSError as error:
                return f"cannot write its stamp: {error}"
        return ""

    async def _prepare_promotion(self) -> str:
        """Discard the relay log if the promotion is forced. Describe the lost writes, if any."""
        sample, choice = self._service.replication, self._choice
        if choice is None or not sample.is_known:
            return ""
        count = missing(merged(choice.source_position, sample.received), sample.applied)
        if isinstance(self._server, MariadbServer) and choice.rank.is_forced:
            await self._sample(self._server.discard_relay_log)
        amount = self._service.plan.lag_text(count)
        return f"the promotion lost at least {amount} that the old primary wrote" if count else ""

    async def _sample(self, action: Callable[[], Awaitable[None]] | None = None) -> None:
        """Run `action`, block or unblock the writes as the planner wants, and read the position."""
        server = self._server
        if not self._service.is_measured:
            self._apply(ServerReading())
            return
        async with self._lock:
            now, choice = clock.now_ms(), self._choice
            source = choice.source_position if choice and choice.promoted else {}
            is_final = not (choice and choice.promoted)
            # Only `reject_writes` may end the block once the demotion has been decided.
            blocks = (
                self._planner.catch_up.must_block(self._name)
                and not action
                and (self._may_be_blocked or self._service.status == "promoted")
            )
            try:
                async with asyncio.timeout(TIMEOUT_S):
                    await self._act(action, blocks=blocks)
                    sample = self._meter.measure(await server.sample(), source, now)
            except OSError as error:  # includes TimeoutError
                sample = ReplicationSample(why=str(error) or f"no answer within {TIMEOUT_S} s")
            self._is_volatile = sample.is_volatile if sample.is_known else self._is_volatile
            is_redis = isinstance(server, RedisServer)
            if sample.is_known and has_diverged(source, sample.applied, is_redis=is_redis):
                sample = sample._replace(is_diverged=True, why=sample.why or DIVERGED)
            sample = sample._replace(why=sample.why or self._missing_data(sample))
            why = sample.why and cut(outcomes.clean(sample.why), WHY_SIZE_MAX)
            sample = sample._replace(is_final=is_final, why=why, checksum=self._checksum)
            if sample != self._service.replication or self._was_urgent:
                self._wake()
            is_broken = not sample.is_known or (sample.is_stopped and sample.lag > 0)
            is_broken |= sample.is_diverged and sample.is_receiving  # else it may be re-copying
            is_broken |= sample.is_detached and bool(self._service.followed)
            broken_ms = (self._service.reading.broken_ms or now) if is_broken else None
            is_blocked = blocks and sample.is_known
            self._apply(ServerReading(sample, now, broken_ms, is_blocked, server.acknowledged))

    def _missing_data(self, own: ReplicationSample) -> str:
        """Explain why a new MariaDB replica stays incomplete although it has no lag."""
        if self._service.has_foreign_data:
            return "its rows may differ from the primary's; rebuild it in an empty data directory"
        choice = self._choice
        if not (choice and choice.promoted) or choice.rank.generation or own.lag:
            return ""
        source = choice.instances[choice.promoted].sample
        if source and own.skips_part_of(source):
            return "it skips the transactions that it once wrote; rebuild it with a new server_id"
        if source is None or own.tables >= source.tables:
            return ""
        return f"it has {own.tables} of {source.tables} tables; restore a backup of the primary"

    async def _act(self, action: Callable[[], Awaitable[None]] | None, *, blocks: bool) -> None:
        was_blocked, self._may_be_blocked = self._may_be_blocked, blocks
        if action:
            await action()
        if blocks:
            await self._server.block_writes()
        elif was_blocked:
            await self._server.unblock_writes()

    def _check_link(self, leader: str) -> None:
        """Have the agent reconnect a Redis replica whose link to the primary `leader` stays down.

        The agent's monitor does not check the link. One sample is not enough evidence, because the
        link also drops just before this node learns of a handover.
        """
        service, sample = self._service, self._service.replication
        is_down = (
            isinstance(self._server, RedisServer) and sample.is_known and not sample.is_receiving
        )
        if not (leader and is_down):
            self._link_down = None
        elif self._link_down is None or self._link_down[0] != leader:
            self._link_down = leader, service.reading.sampled_ms
        elif service.reading.sampled_ms - self._link_down[1] >= PERIOD_MS:
            why = f"its replication link to {leader} is down"
            self._log.warning("service_not_following", service=service.plan.name, why=why)
            self._apply(events.Signal.SOURCE_LOST)
