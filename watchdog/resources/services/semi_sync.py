"""Turns MariaDB's wait for a replica off and on, and reads its state.

A stalled server can execute a statement long after its sender has given up or died. So only the
session that already holds a named lock can turn the wait off, and a reading must get that lock. The
server releases it when the session has ended.

With `init_rpl_role = SLAVE`, crash recovery discards each transaction that InnoDB has only
prepared, on the assumption that a replica has the acknowledged ones. Without a replica, InnoDB must
therefore sync the commit too: `innodb_flush_log_at_trx_commit = 3`.
"""

import hashlib
from collections.abc import Iterable
from typing import Final

from watchdog.resources.services.mariadb import MariadbServer, position_of
from watchdog.resources.services.rules.confirmed_commits import GTID_STEP
from watchdog.resources.services.rules.durability import FOREVER_MS, LONG_MS
from watchdog.resources.services.rules.fallback import Command, CommitReading

HAS_LOCK: Final = "IS_USED_LOCK('{lock}') <=> CONNECTION_ID()"
STATUS_COLUMNS: Final = ", ".join(
    f"MAX(IF(variable_name = 'Rpl_semi_sync_master_{name}', variable_value, NULL)) AS {name}"
    for name in ("status", "clients", "wait_sessions", "yes_tx")
)
READ: Final = f"""SELECT IF({HAS_LOCK}, 1, GET_LOCK('{{lock}}', 1)) AS has_lock;
SELECT {STATUS_COLUMNS},
  @@rpl_semi_sync_master_wait_no_slave AND @@rpl_semi_sync_master_timeout >= {LONG_MS} AS is_strict
  FROM information_schema.global_status WHERE variable_name LIKE 'RPL_SEMI_SYNC_MASTER%';
SELECT @@gtid_binlog_pos AS written"""  # noqa: S608 only constants are inserted
TURN_OFF: Final = f"""SET GLOBAL sync_binlog = 1, GLOBAL innodb_flush_log_at_trx_commit = 3;
IF {HAS_LOCK} THEN SET GLOBAL rpl_semi_sync_master_enabled = OFF; END IF"""
TURN_ON: Final = f"""SET GLOBAL rpl_semi_sync_master_timeout = {FOREVER_MS},
  GLOBAL rpl_semi_sync_master_wait_no_slave = ON;
IF {HAS_LOCK} AND (SELECT variable_value = 'OFF' FROM information_schema.global_status
  WHERE variable_name = 'RPL_SEMI_SYNC_MASTER_STATUS')
THEN SET GLOBAL rpl_semi_sync_master_enabled = OFF; END IF;
SET GLOBAL rpl_semi_sync_master_enabled = ON"""  # noqa: S608
"""After a timeout of its own, the server is enabled but does not wait. Disabling it resets that."""
STATEMENTS: Final = {
    Command.READ: READ,
    Command.STOP_WAITING: f"{TURN_OFF}; {READ}",
    Command.START_WAITING: f"{TURN_ON}; {READ}",
}
DOMAINS: Final = """SELECT CONCAT(@@gtid_binlog_pos, ',', @@gtid_slave_pos) AS written,
  @@global.gtid_domain_id AS own"""
"""The binary log of a rebuilt server lacks the domains that have had no commit since."""
HOLE: Final = "SET gtid_domain_id = {domain}; SET gtid_seq_no = {number}; FLUSH QUERY CACHE"
"""FLUSH is logged, and changes no data. A single SET would check the number against the previous
domain."""
SKIP: Final = f"""SET GLOBAL rpl_semi_sync_master_enabled = OFF;
{HOLE};
SET GLOBAL rpl_semi_sync_master_enabled = ON"""
"""The OCF agent turns the wait on only in its start."""


async def skip_gtids(server: MariadbServer, seen: Iterable[str] = ()) -> None:
    """Leave a hole in the GTIDs of a read-only server. Raises OSError.

    A replica whose position is in the hole fails with error 1236. Recovery may have discarded a
    whole domain, so the server's own and those of the streams `seen` elsewhere get a hole too.
    """
    row = await server.query(DOMAINS)
    written = sorted(position_of(row["written"]).items(), key=lambda item: item[1])
    streams = *((x, 0) for x in (row["own"], *seen)), *written
    for domain, last in {x.partition("-")[0]: last for x, last in streams}.items():
        if domain.isdecimal():  # a peer has sent it
            await server.query(SKIP.format(domain=domain, number=last + GTID_STEP))


class SemiSync:
    """The lock is named after `owner`, which must be the same for each runner of this node."""

    def __init__(self, server: MariadbServer, owner: str) -> None:
        self._server = server
        self._lock = f"quorumdog.{hashlib.sha256(owner.encode()).hexdigest()[:16]}"

    async def execute(self, command: Command) -> CommitReading:
        """Only the result shows whether `command` has had its effect. Raises OSError."""
        row = await self._server.query(STATEMENTS[command].format(lock=self._lock))
        if row.get("has_lock") != "1":
            raise OSError(f"another connection holds the lock '{self._lock}'")
        try:
            return CommitReading(
                is_synchronous=(row["status"], row["is_strict"]) == ("ON", "1"),
                has_link=int(row["clients"]) > 0,
                has_waiting=int(row["wait_sessions"]) > 0,
                confirmed=int(row["yes_tx"]),
                position=position_of(row["written"]),
            )
        except (KeyError, ValueError):
            raise OSError("it reports no state of semi-synchronous replication") from None
