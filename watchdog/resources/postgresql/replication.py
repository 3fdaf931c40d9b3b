"""Configures from which server the local standby streams WAL.

One lock protects the server's settings and slots. Every change reads the state and writes the new
one while holding the lock, so a background task cannot undo a `disconnect`. The lock is never held
while waiting for DNS or for another machine.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from functools import partial
from typing import Final

from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.rules import conninfo, settings, streaming
from watchdog.resources.postgresql.rules.actions import NO_DELAY
from watchdog.resources.postgresql.rules.streaming import LocalReplication, MemberInfo
from watchdog.resources.postgresql.rules.task_channel import TaskChannel
from watchdog.resources.postgresql.session import (
    PgRefusedError,
    PgSession,
    SessionPool,
    alter_system,
    rewrite_auto_conf,
    stored_values,
)

TERMINATE: Final = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE pid = {} AND pid <> pg_backend_pid() AND application_name LIKE 'quorumdog%'
"""
CREATE_SLOT: Final = """
SELECT pg_create_physical_replication_slot({0}, {1})
WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = {0})
"""


class Replication:
    """Changes the local server's replication settings. `servers` maps nodes to addresses."""

    def __init__(
        self,
        node: str,
        servers: Mapping[str, str],
        channel: TaskChannel | None = None,
        unblock_reload: Callable[[PgSession], Awaitable[None]] | None = None,
    ) -> None:
        self._unblock_reload = unblock_reload
        self.node = node
        self.servers = servers
        self.channel = channel or TaskChannel()
        self.info = MemberInfo()
        self.sessions = SessionPool()
        self._lock = asyncio.Lock()
        self._frozen_start: str | None = None
        """The start time of the postmaster that was disconnected or prepared for a promotion.
        Background tasks must not reconnect it."""
        self._interrupted_pid = 0
        """The pid of a backend whose statement timed out and may still be running; 0 if none. It is
        terminated before the next change, so that it cannot overwrite that change."""
        self._followed = ""

    async def follow(self, session: PgSession, server: Postmaster, node: str) -> bool:
        """Configure streaming from `node`. Return True if the configuration had to change."""
        del server
        if node not in self.servers:
            raise ValueError(f"{node} is no longer a member")
        address = self.servers[node]
        others = [other for other in self.servers.values() if other != address]
        async with self.locked(session) as local:
            wanted = streaming.following(local, address, others, self.peers.get(node))
            if conninfo.route_of(wanted.conninfo) != conninfo.route_of(local.conninfo):
                await self._unblock(session)
            await self.change(session, local, wanted)
            self._frozen_start, self._followed = None, node
            return wanted != local

    async def disconnect(self, session: PgSession, server: Postmaster) -> None:
        """Point `primary_conninfo` at an unreachable host. The caller stops the WAL receiver."""
        async with self.locked(session, is_urgent=True) as local:
            self._frozen_start = local.started_at
            nowhere = conninfo.ServerRoute(conninfo.STOPPED, "", str(server.port))
            wanted = streaming.pointed_at(local, nowhere)
            stored = await stored_values(session)
            if stored.get("primary_conninfo") != local.conninfo:  # a reload would change it
                local = local.after({"primary_conninfo": ""})  # noqa: PLW2901
            await self.change(session, local, wanted)

    async def prepare_promotion(self, session: PgSession) -> None:
        """Create the other nodes' replication slots. A background task retries any failure."""
        with contextlib.suppress(PgRefusedError, ValueError):
            async with self.locked(session) as local:
                self._frozen_start = local.started_at
                created = {}
                for node, name in local.stored.slots.items():
                    with contextlib.suppress(PgRefusedError):
                        await session.ask(CREATE_SLOT.format(conninfo.literal(name), "true"))
                        created[node] = name
                up = {node for node, info in self.peers.items() if info.is_up} - {self._followed}
                configured = streaming.slot_names_in(local.settings[streaming.AWAITED_SLOTS])
                listed = {*local.stored.awaited_slots, *configured}
                awaited = tuple(sorted(listed & {*created.values()}))
                free = tuple(created.values())
                self.publish(self.info._replace(free_slots=free, awaited_slots=awaited))
                wanted = local.storing(local.stored._replace(awaited_slots=awaited))
                available = [name for node, name in created.items() if node in up]
                await self.change(
                    session, local, streaming.with_awaited_slots(wanted, (), available)
                )

    async def configure(self, session: PgSession, values: Mapping[str, str | None]) -> None:
        """Change settings durably and reload them. None removes an earlier change."""
        async with self.locked(session, is_urgent=True):
            await alter_system(session, values)

    async def set_apply_delay(self, session: PgSession, value: str) -> None:
        """Suspend `recovery_min_apply_delay` if `value` is "0"; otherwise restore `value`."""
        if value == NO_DELAY:
            await self.configure(session, {settings.APPLY_DELAY: settings.SUSPENDED_DELAY})
        elif changes := settings.restoring_delay(await stored_values(session), value):
            await self.configure(session, changes)

    async def override_standbys(self, session: PgSession, names: str | None) -> None:
        """Replace `synchronous_standby_names`; None restores the configured value."""
        async with self.locked(session, is_urgent=True) as local:
            running = local.settings[settings.STANDBY_NAMES]
            edit = partial(settings.with_override, running=running, override=names)
            await rewrite_auto_conf(session, edit, always_reloads=True)

    async def _unblock(self, session: PgSession) -> None:
        if self._unblock_reload is not None:
            await self._unblock_reload(session)

    # --- for the background tasks

    async def read(self, session: PgSession) -> LocalReplication:
        return streaming.parse_local_state(
            self.node, await session.ask(streaming.LOCAL_STATE_QUERY)
        )

    @contextlib.asynccontextmanager
    async def locked(
        self, session: PgSession, *, is_urgent: bool = False
    ) -> AsyncIterator[LocalReplication]:
        """Lock the server's settings and slots against other tasks, and yield their state.

        `is_urgent` is for a failover or a fallback: it repairs files that would block the reload.
        """
        async with self._lock:
            if self._interrupted_pid:
                await session.ask(TERMINATE.format(self._interrupted_pid))
                self._interrupted_pid = 0
            local = await self.read(session)
            try:
                if is_urgent:
                    await self._unblock(session)
                yield local
            except asyncio.CancelledError:
                self._interrupted_pid = local.backend_pid
                raise

    async def change(
        self, session: PgSession, local: LocalReplication, wanted: LocalReplication
    ) -> None:
        """Write the settings in which `wanted` differs from `local`. Call within `locked`."""
        # The topology goes first, because it saves values that the other changes overwrite.
        names = sorted(wanted.settings, key=lambda name: name != conninfo.TOPOLOGY_SETTING)
        changed = [name for name in names if wanted.settings[name] != local.settings[name]]
        if changed:
            await alter_system(session, {name: wanted.settings[name] for name in changed})

    def upstream(self, local: LocalReplication) -> str | None:
        """Return the node to stream from; None without a primary, or if streaming must stay off."""
        is_disconnected = conninfo.route_of(local.conninfo).host == conninfo.STOPPED
        if not local.is_standby or is_disconnected or local.started_at == self._frozen_start:
            return None
        primary = self.channel.view.primary
        return primary if primary != self.node and primary in self.servers else None

    @property
    def peers(self) -> dict[str, MemberInfo]:
        """The replication details (port, addresses, slots) that each other node has published."""
        return {
            node: info
            for node in self.servers
            if node != self.node
            and (info := streaming.member_info(self.channel.view.peers.get(node, {})))
        }

    def publish(self, info: MemberInfo) -> None:
        self.info = info
        values = info._replace(options=dict(info.options))._asdict()
        self.channel.publish(
            streaming.MEMBER_INFO_KEY, {key: value for key, value in values.items() if value}
        )
