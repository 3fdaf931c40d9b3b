"""Configures from which server the local standby streams WAL."""

from collections.abc import Mapping
from typing import Final

from watchdog.keeper.postmaster import Postmaster
from watchdog.keeper.rules import conninfo, synchronous
from watchdog.keeper.session import Session

PRESENT: Final = """
SELECT current_setting('primary_conninfo'), current_setting('cluster_name'),
       current_setting('synchronous_standby_names')
"""


class Replication:
    """`servers`: name and address of each node with a server."""

    def __init__(self, node: str, servers: Mapping[str, str]) -> None:
        self._node = node
        self._servers = servers

    async def follow(self, session: Session, server: Postmaster, node: str) -> bool:
        """Configure streaming from `node`. Return True if the configuration had to change."""
        if node not in self._servers:
            raise ValueError(f"{node} is no longer a member")
        return await self._point(session, self._servers[node], server.port)

    async def disconnect(self, session: Session, server: Postmaster) -> None:
        """Configure an unreachable host. The caller stops a WAL receiver that is still running."""
        await self._point(session, conninfo.STOPPED, server.port)

    async def prepare_promotion(self, session: Session) -> None:
        """Create what the other standbys need in order to follow this server."""

    async def configure(self, session: Session, values: Mapping[str, str | None]) -> None:
        """Change settings durably and reload them. None removes an earlier change."""
        for name, value in values.items():
            text = "DEFAULT" if value is None else conninfo.literal(value)
            await session.ask(f"ALTER SYSTEM SET {name} = {text}")
        await session.ask("SELECT pg_reload_conf()")

    async def _point(self, session: Session, host: str, port: int) -> bool:
        found = await session.ask(PRESENT)
        present, cluster_name, names = (value or "" for value in found)
        known = self._node, *synchronous.read(names).names
        is_there = conninfo.is_at(present, host, port)
        if is_there and conninfo.is_named(present, cluster_name, known):
            return False
        values = {"primary_conninfo": conninfo.pointed_at(present, host, port, self._node)}
        if not is_there:  # the slot is on the old primary
            values["primary_slot_name"] = ""
        await self.configure(session, values)
        return True
