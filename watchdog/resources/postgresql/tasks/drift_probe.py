"""Regularly compares a standby with the inventory that the primary's node publishes.

The probe has its own short sessions, takes none of the keeper's locks, and starts nothing while
there is no confirmed primary. On a primary it uses only the database postgres, so it cannot block
DROP DATABASE or the copy of a template. A standby visits the other databases only if it has to know
whether they use something that it lacks.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import postmaster, survey
from watchdog.resources.postgresql.client.session import DATABASE, PG_ERRORS, PgSession
from watchdog.resources.postgresql.monitor import in_thread
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.rules import drift, hba, inventory, local_state
from watchdog.resources.postgresql.rules.drift import DatabaseNeeds, Survey
from watchdog.resources.postgresql.rules.inventory import Inventory
from watchdog.resources.postgresql.tasks.cluster_state import ClusterState, ReadinessProblem
from watchdog.status import postgresql
from watchdog.status.postgresql import DRIFT_FAULTS, NodeProblem

POLL_S: Final = 1.0
INTERVAL_S: Final = 25.0
RETRY_S: Final = 5.0
"""The interval while a fault awaits its repair, or databases their first visit."""
SESSION_S: Final = 10.0
VISITS_MAX: Final = 20
WARNINGS_SIZE_MAX: Final = 3000
SOURCE: Final = "drift"


class DriftProbe:
    """`servers` maps nodes to addresses. Unless the node `promotes`, faults are only warnings."""

    def __init__(
        self,
        data: str,
        user: str,
        node: str,
        servers: Mapping[str, str],
        state: ClusterState,
        *,
        promotes: bool,
    ) -> None:
        self._data = Path(data)
        self._user = user
        self._node = node
        self._servers = servers
        self._state = state
        self._promotes = promotes
        self._needs: dict[str, DatabaseNeeds] = {}
        """By database, the least recently visited first."""
        self._suspects: set[str] = set()
        self._surplus: list[str] = []
        self._compared: tuple[Survey, Inventory, str] | None = None
        self._found: list[ReadinessProblem] = []

    async def run(self) -> None:
        """Probe at intervals, and after a reload here or a change on the primary."""
        loop, state = asyncio.get_running_loop(), self._state
        seen: object = None
        primary, due = state.primary, 0.0
        while True:
            await asyncio.sleep(POLL_S)
            inputs = state.loaded_at, self._published_by(state.primary)
            if state.primary != primary or primary is None or state.loaded_at is None:
                primary, seen = state.primary, None
                state.publish(inventory.KEY, None)
                self._report([])
            elif inputs != seen or loop.time() >= due:
                is_settled = False
                with contextlib.suppress(*PG_ERRORS):  # the sampler reports an unusable server
                    is_settled = await self.probe(primary)
                seen, due = inputs, loop.time() + (INTERVAL_S if is_settled else RETRY_S)

    async def probe(self, primary: str) -> bool:
        """Publish the findings. Return False if the next probe should come soon."""
        server = await in_thread(postmaster.find, self._data)
        if server is None or server.is_stopping:
            return False
        if primary != self._node:
            return await self._compare(server, primary)
        async with self._session(server) as session:
            own = await survey.read(session, server.version)
        text, omitted = inventory.encode(own.inventory._replace(surplus=self._surplus))
        self._state.publish(inventory.KEY, text)
        pending = drift.pending_restart(own.pending, is_primary=True)
        self._report([*pending, *map(drift.not_compared, omitted)])
        return True

    async def _compare(self, server: Postmaster, primary: str) -> bool:
        wanted = inventory.decode(self._published_by(primary))
        async with self._session(server) as session:
            own = await survey.read(session, server.version)
            rules = own.inventory.rules
            if rules and wanted.rules and rules != wanted.rules:
                patterns = hba.patterns([*rules, *wanted.rules]) if server.version >= 16 else []
                clients = await survey.read_clients(session, patterns, self._members())
                own = own._replace(clients=clients)
            suspects = drift.suspects(own.inventory, wanted)
            databases = await survey.names(session, survey.VISITABLE) if suspects else None
        if suspects != self._suspects:
            self._suspects, self._needs = suspects, {}
        is_complete = await self._visit(server, databases or (), primary)
        own = own._replace(needs=dict(self._needs))
        if self._state.primary == primary and self._compared != (own, wanted, primary):
            self._found = await asyncio.to_thread(drift.findings, own, wanted, primary)
            if wanted != Inventory():  # a primary withdraws it when it stops
                self._surplus = await asyncio.to_thread(drift.surplus, own, wanted)
            self._compared = own, wanted, primary
        self._report(self._found if self._state.primary == primary else [])
        return is_complete and not any(one.code in DRIFT_FAULTS for one in self._found)

    async def _visit(self, server: Postmaster, databases: Collection[str], primary: str) -> bool:
        """Read what new databases need, or refresh a few. Return True once all are known."""
        known = self._needs = {x: needs for x, needs in self._needs.items() if x in databases}
        new = [name for name in databases if name not in known]
        for name in new[:VISITS_MAX] or [*known][:2]:
            if self._state.primary != primary:
                break
            known[name] = known.pop(name, DatabaseNeeds())
            with contextlib.suppress(*PG_ERRORS):
                async with self._session(server, name) as session:
                    known[name] = await survey.read_needs(session)
        return len(known) == len(databases)

    @contextlib.asynccontextmanager
    async def _session(self, server: Postmaster, name: str = DATABASE) -> AsyncIterator[PgSession]:
        async with asyncio.timeout(SESSION_S):
            session = await PgSession.log_in(server, self._user, database=name)
            with contextlib.closing(session):
                await session.ask(survey.PREPARE)
                yield session

    def _published_by(self, node: str | None) -> object:
        return self._state.peers.get(node or "", {}).get(inventory.KEY)

    def _members(self) -> set[str]:
        state = self._state
        infos = filter(None, map(local_state.member_info, (state.published, *state.peers.values())))
        announced = (name.lower() for info in infos for name in (*info.addresses, *info.names))
        return {*self._servers, *self._servers.values(), *state.vips, *announced}

    def _report(self, found: Sequence[ReadinessProblem]) -> None:
        faults = [one for one in found if self._promotes and one.code in DRIFT_FAULTS]
        self._state.set_problems(SOURCE, faults)
        warnings = (NodeProblem(self._node, *one) for one in found if one not in faults)
        rows = postgresql.encode(warnings, WARNINGS_SIZE_MAX)
        self._state.publish(postgresql.WARNINGS_KEY, rows or None)
