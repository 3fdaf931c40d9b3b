"""Logs a reset of the local MariaDB primary's GTIDs, and leaves a hole; see `gtid_reuse`."""

import asyncio
import contextlib
from typing import Final

from lifecheck.probes import outcomes
from watchdog.log.writer import LogWriter
from watchdog.plan.services import ServicePlan
from watchdog.resources.services.mariadb import MariadbServer, position_of
from watchdog.resources.services.rules.confirmed_commits import GTID_STEP
from watchdog.resources.services.rules.gtid_domains import last_reset
from watchdog.resources.services.rules.gtid_reuse import lowered
from watchdog.resources.services.rules.payload import DataRank
from watchdog.resources.services.rules.state import LogStart, Position, merged
from watchdog.resources.services.semi_sync import HOLE

RETRY_S: Final = 5
WRITTEN: Final = "SELECT @@gtid_binlog_pos AS written"
GUARDED_HOLE: Final = f"""IF @@read_only IN ('0', 'OFF') AND (
  SELECT variable_value = 0 FROM information_schema.global_status
  WHERE variable_name = 'RPL_SEMI_SYNC_MASTER_WAIT_SESSIONS'
) THEN {HOLE}; END IF"""  # noqa: S608 only numbers are inserted
"""On a demoted server, the hole would be an errant transaction. Behind a waiting commit, it would
make crash recovery fail, which cannot truncate the binary log across a FLUSH. The check is not
atomic, so a commit that begins in the same instant can still cause that."""


class GtidWatch:
    def __init__(self, plan: ServicePlan, log: LogWriter) -> None:
        self._plan, self._log = plan, log
        self._known: Position = {}
        """What the server is known to have written; empty unless it is the primary."""
        self._lowered: list[str] = []
        self._due = asyncio.Event()
        self._rank, self._failure = DataRank(), ""

    def checked(self, start: LogStart | OSError | None) -> LogStart | None:
        """Log once that the files cannot be read."""
        why = outcomes.clean(str(start)) if isinstance(start, OSError) else ""
        if why and why != self._failure:
            self._log.warning("service_binlog_not_read", service=self._plan.name, why=why)
        self._failure = why
        return None if isinstance(start, OSError) else start

    def report_reset(self, rank: DataRank) -> None:
        """Log a reset that `rank` has just noted, but not one that it has copied from a primary."""
        before, self._rank = self._rank, rank
        if (
            before.is_source
            and rank.is_source
            and before.generation < last_reset(rank) <= rank.generation
        ):
            self._log.warning("service_binlog_reset", service=self._plan.name)

    def observe(self, written: Position, own_writes: Position, of_peers: Position) -> None:
        """Note a position of the primary. `of_peers` must have been read before it."""
        of_this_server = {key: of_peers.get(key, 0) for key in own_writes}
        self._known = merged(self._known, written, of_this_server)
        reported, self._lowered = self._lowered, [*lowered(written, self._known)]
        for domain in self._lowered:
            self._due.set()
            if domain not in reported:
                self._log.warning("service_gtids_reused", service=self._plan.name, domain=domain)

    def forget(self) -> None:
        self._known = {}

    async def run(self) -> None:
        """The hole is a commit, and may wait for a replica for ever. So it has its own session."""
        while await self._due.wait():
            self._due.clear()
            try:
                with contextlib.closing(MariadbServer(self._plan)) as client:
                    await self._leave_holes(client, self._known)
            except OSError as error:
                why = outcomes.clean(str(error))
                self._log.warning("service_gtids_not_skipped", service=self._plan.name, why=why)
                await asyncio.sleep(RETRY_S)

    @staticmethod
    async def _leave_holes(client: MariadbServer, known: Position) -> None:
        written = position_of((await client.query(WRITTEN))["written"])
        for domain, highest in lowered(written, known).items():
            await client.query(GUARDED_HOLE.format(domain=domain, number=highest + GTID_STEP))
