"""Reads the GTIDs of MariaDB, blocks its writes for a handover, and has its relay log applied.

The server is reached with the client program, the socket and the account that the agent uses.
"""

import asyncio
import contextlib
import re
from asyncio.subprocess import PIPE, STDOUT, Process
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.calls import ENVIRONMENT
from watchdog.resources.services.rules.positions import Position, ReplicationSample, missing
from watchdog.timing import clock

LOCK_WAIT_S: Final = 4
RETRY_MS: Final = 5_000
"""The interval at which an SQL thread that stops with an error is started again."""
REPLY_SIZE_MAX: Final = 1 << 20
END: Final = b"end_of_reply: 1\n"
GTID: Final = re.compile(r"(\d{1,10}-\d{1,10})-(\d{1,20})")
FIELD: Final = re.compile(r"^ *(\w+): (.*)$", re.MULTILINE)
THREADS: Final = "FROM information_schema.processlist WHERE"
APPLIERS: Final = "command IN ('Slave_SQL', 'Slave_worker')"
CLIENTS: Final = "user NOT IN ('system user', 'event_scheduler') AND command <> 'Binlog Dump'"
STATUS: Final = f"""SHOW SLAVE STATUS;
SELECT @@gtid_binlog_pos AS written, CONCAT(@@gtid_binlog_state, ',', @@gtid_slave_pos) AS applied,
  @@read_only IN ('0', 'OFF') AS is_writable;
SELECT state AS obstacle {THREADS} {APPLIERS} AND state RLIKE 'lock|DELAY' LIMIT 1"""
KILL: Final = f"""BEGIN NOT ATOMIC
  DECLARE CONTINUE HANDLER FOR 1094 BEGIN END;
  FOR one IN (SELECT id {THREADS} id <> CONNECTION_ID() AND {{}}) DO KILL one.id; END FOR;
END"""
"""Error 1094 means that the thread has already exited."""


class MariadbServer:
    """The local server. All methods raise OSError, and the caller limits their time."""

    def __init__(self, plan: ServicePlan) -> None:
        self.acknowledged: dict[str, Position] = {}
        """Always empty: a primary does not report the positions of its replicas."""
        self._params = plan.params
        self._client: Process | None = None
        self._has_lock = False
        self._retry_ms = 0

    async def sample(self) -> ReplicationSample:
        return sample_of(await self._status())

    async def block_writes(self) -> None:
        """Make all clients wait with their commits, as long as this process keeps its session.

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
        """Take a step towards ending the replication with everything applied; do not wait for it.

        The agent ignores a stopped SQL thread, and does not wait for parallel workers.
        """
        status = await self._status()
        if not sample_of(status).has_relay_log:
            return
        is_stopped = status["Slave_SQL_Running"] == "No"
        if is_stopped and clock.now_ms() >= self._retry_ms:
            self._retry_ms = clock.now_ms() + RETRY_MS
            if status["Slave_IO_Running"] == "No":
                # In GTID mode, the first thread to start deletes the relay log (MDEV-4698).
                file = status["Relay_Log_File"].replace("'", "''")
                place = f"RELAY_LOG_FILE = '{file}', RELAY_LOG_POS = {status['Relay_Log_Pos']}"
                await self._query(f"CHANGE MASTER TO MASTER_USE_GTID = no, {place}")
            await self._query("START SLAVE SQL_THREAD")
        await self._query("STOP SLAVE IO_THREAD")
        if not (await self.sample()).backlog:
            await self._query("STOP SLAVE; RESET SLAVE ALL")

    async def discard_relay_log(self) -> None:
        """End the replication at once, even if it waits for a lock."""
        await self._query(f"{KILL.format(APPLIERS)}; STOP SLAVE; RESET SLAVE ALL")

    def close(self) -> None:
        client, self._client, self._has_lock = self._client, None, False
        if client is not None and client.stdin is not None:
            client.stdin.close()
            with contextlib.suppress(ProcessLookupError):
                client.terminate()

    async def _status(self) -> dict[str, str]:
        if self._client is not None and not self._has_lock:
            with contextlib.suppress(OSError):  # the agent kills all sessions before a demotion
                return await self._query(STATUS)
        return await self._query(STATUS)

    async def _query(self, statements: str) -> dict[str, str]:
        """Return the columns of all results. An error or a cancellation ends the session."""
        client = self._client = self._client or await self._connect()
        assert client.stdin is not None, "no input pipe"
        assert client.stdout is not None, "no output pipe"
        reply = b""
        try:
            client.stdin.write(f"{statements}; SELECT 1 AS end_of_reply//\n".encode())
            reply = await client.stdout.readuntil(END)
        except asyncio.IncompleteReadError as error:
            line = error.partial.decode(errors="replace").strip().rpartition("\n")[2]
            raise OSError(line.partition(": ")[2] or line or "its client has exited") from None
        except asyncio.LimitOverrunError:
            raise OSError("its reply is too long") from None
        finally:
            if not reply:
                self.close()
        return dict(FIELD.findall(reply.decode(errors="replace")))

    async def _connect(self) -> Process:
        params = self._params
        return await asyncio.create_subprocess_exec(
            *params.get("client_binary", "mysql").split()[:1],
            *("--no-defaults", "--batch", "--vertical", "--unbuffered", "--skip-reconnect"),
            "--delimiter=//",
            "--init-command=SET sql_mode = '', autocommit = 1",
            f"--socket={params.get('socket') or await asyncio.to_thread(_default_socket)}",
            f"--user={params.get('replication_user', 'root')}",
            env=ENVIRONMENT | {"MYSQL_PWD": params.get("replication_passwd", "")},
            stdin=PIPE,
            stdout=PIPE,
            stderr=STDOUT,
            limit=REPLY_SIZE_MAX,
        )


def _default_socket() -> str:
    """Return the agent's default, which Debian has changed."""
    debian = "/var/run/mysqld/mysqld.sock"
    return debian if Path(debian).exists() else "/var/lib/mysql/mysql.sock"


def sample_of(status: Mapping[str, str]) -> ReplicationSample:
    """Interpret the columns that `STATUS` returns."""
    is_replica = status.get("is_writable") == "0" and "Slave_SQL_Running" in status
    relayed = status.get("Gtid_IO_Pos", "") if is_replica else ""
    received = _position(f"{status.get('written')},{relayed}")
    applied = _position(status.get("applied", ""))
    if not is_replica:
        return ReplicationSample(received, applied, is_known=True)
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
        why = "it is not connected to the primary"
    has_relay_log = (io, sql) != ("No", "No") or missing(received, applied) > 0
    return ReplicationSample(
        received,
        applied,
        is_known=True,
        why=why,
        is_receiving=io != "No",
        has_relay_log=has_relay_log,
        is_stopped=sql == "No",
    )


def _position(gtids: str) -> Position:
    found = ((stream, int(number)) for stream, number in GTID.findall(gtids))
    return dict(sorted(found))  # the highest number of each stream comes last
