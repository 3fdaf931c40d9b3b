"""Maintains the settings and slots that every server needs. None of them requires a restart.

- A stopped server starts as a standby, and only quorumdog starts it.
- The server keeps old WAL and replication slots for the other members, up to a limit. Harmful slots
  of other programs are reported.
- A primary has the replication user that it would need as a standby, and no recovery target.
- In a prepared database, pg_hba.conf and `synchronous_standby_names` follow the members.
"""

import asyncio
import contextlib
import json
import os
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final

from watchdog.log.writer import LogWriter
from watchdog.resources.postgresql import files, markers, postmaster
from watchdog.resources.postgresql.monitor import in_thread
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.registration import AdminRequests
from watchdog.resources.postgresql.replication import CREATE_SLOT, Replication
from watchdog.resources.postgresql.rules import (
    conninfo,
    preparation,
    requirements,
    settings,
    streaming,
    synchronous,
)
from watchdog.resources.postgresql.rules.conninfo import literal
from watchdog.resources.postgresql.rules.requirements import ReadinessProblem
from watchdog.resources.postgresql.rules.server import position_of
from watchdog.resources.postgresql.rules.streaming import (
    SHARED_FILES,
    LocalState,
    MemberInfo,
    ReplicationSlot,
)
from watchdog.resources.postgresql.session import (
    PG_ERRORS,
    PgRefusedError,
    PgSession,
    alter_system,
    reload_settings,
    restore_log_level,
    rewrite_auto_conf,
    stored_values,
    write_server_file,
)
from watchdog.resources.postgresql.tasks import logins

# --- replication slots

SLOTS: Final = """
SELECT coalesce(json_agg(json_build_array(
           slot_name, slot_type = 'physical', active,
           coalesce(wal_status = 'lost', false) OR to_json(s) ->> 'invalidation_reason' IS NOT NULL,
           coalesce(s.xmin, catalog_xmin) IS NOT NULL,
           coalesce((CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn()
                          ELSE pg_current_wal_lsn() END - restart_lsn) / 1048576, 0)::bigint,
           (to_json(s) ->> 'failover')::bool IS TRUE, (to_json(s) ->> 'synced')::bool IS TRUE
       ) ORDER BY slot_name), '[]'),
       (SELECT setting FROM pg_settings WHERE name = 'wal_keep_size'),
       (SELECT setting FROM pg_settings WHERE name = 'max_slot_wal_keep_size'),
       current_setting('hot_standby_feedback')
FROM pg_replication_slots s WHERE NOT temporary
"""
"""SQL: the replication slots, and the settings that limit them. Columns that older versions lack
are read through `to_json`."""
DROP_SLOT: Final = """
SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
WHERE slot_name = {} AND NOT active
"""
SUSPEND_S: Final = 3.0
"""How long a standby may fail to stream before it tries without its slot."""
SYNC_S: Final = 60.0
"""How long a failover slot may be missing on a standby before that is reported. PostgreSQL's slot
synchronization worker sleeps for up to 30 s."""
DEFAULT_LIMIT_MIB: Final = 1024
PUBLISHED_MAX: Final = 100


class SlotMaintainer:
    """Maintains the local replication slots; if `is_bounded`, limits the WAL that they retain."""

    def __init__(self, replication: Replication, *, is_bounded: bool) -> None:
        self._replication = replication
        self._is_bounded = is_bounded
        self._since: dict[str, float] = {}
        self._earlier: dict[str, float] = {}
        self._period: object = None
        self._has_feedback = False

    def _duration_s(self, condition: str) -> float:
        """Return the seconds for which every `maintain` call has seen the named `condition`."""
        now = asyncio.get_running_loop().time()
        return now - self._since.setdefault(condition, self._earlier.get(condition, now))

    async def maintain(self, session: PgSession) -> None:
        """Reconcile the slots once, and publish the server's state."""
        replication, state = self._replication, self._replication.state
        async with replication.locked(session) as local:
            period = local.started_at, state.primary, state.is_paused
            is_steady = period == self._period and not state.is_paused
            self._earlier, self._since = self._since if is_steady else {}, {}
            self._period = period
            found, limit_mib = await self._read(session)
            names = [slot.name for slot in found]
            wanted = streaming.with_peer_slots(local, replication.servers, replication.peers, names)
            problems = list(self._foreign_problems(wanted, found, limit_mib))
            if not local.is_standby and state.primary == local.node:
                wanted = await self._on_primary(session, wanted, found, limit_mib, problems)
            elif upstream := replication.upstream(local):
                primary = replication.peers.get(upstream, MemberInfo())
                wanted = await self._on_standby(session, wanted, found, primary)
                problems += self._sync_problems(local, found, primary)
            await replication.change(session, local, wanted)
            replication.publish(replication.info.describing(wanted))
            state.set_problems("slots", problems)

    async def _read(self, session: PgSession) -> tuple[list[ReplicationSlot], int | None]:
        rows, kept, maximum, feedback = (value or "" for value in await session.ask(SLOTS))
        self._has_feedback = feedback == "on"
        found = [
            slot if slot.is_active else slot._replace(idle_s=self._duration_s(f"idle {slot.name}"))
            for slot in (ReplicationSlot(*row) for row in json.loads(rows))
        ]
        return found, int(kept) if self._is_bounded and int(maximum) <= int(kept) else None

    async def _on_primary(
        self,
        session: PgSession,
        local: LocalState,
        found: Sequence[ReplicationSlot],
        limit_mib: int | None,
        problems: list[ReadinessProblem],
    ) -> LocalState:
        active = {slot.name for slot in found if slot.is_active}
        for slot in found:
            if streaming.obsolete_on_primary(local, slot, limit_mib):
                await session.ask(DROP_SLOT.format(literal(slot.name)))
        free = []
        for name in sorted({*local.stored.slots.values()} - active):
            try:
                await session.ask(CREATE_SLOT.format(literal(name), "false"))
                free.append(name)
            except PgRefusedError as error:
                cause = f"cannot create replication slot {name}: {error}"
                remedy = "raise max_replication_slots"
                problems.append(ReadinessProblem("slot_missing", cause, remedy))
        listed = streaming.slot_names_in(local.settings[streaming.AWAITED_SLOTS])
        kept = [name for name in listed if name not in {*local.stored.retired_slots} - active]
        failover = [slot.name for slot in found if slot.is_failover and not slot.is_invalid]
        problems += [
            ReadinessProblem(
                "logical_decoding_waits",
                f"logical decoding waits for the inactive replication slot {name}",
                f"start its standby, or remove it from {streaming.AWAITED_SLOTS}",
            )
            for name in sorted({*kept} - active)
            if failover and self._duration_s(f"awaited {name}") >= streaming.ABANDONED_S
        ]
        self._replication.info = self._replication.info._replace(
            free_slots=tuple(free),
            failover_slots=tuple(failover[:PUBLISHED_MAX]),
            awaited_slots=tuple(sorted({*kept, *local.stored.awaited_slots})),
        )
        return streaming.with_awaited_slots(local, kept, active)

    async def _on_standby(
        self,
        session: PgSession,
        local: LocalState,
        found: Sequence[ReplicationSlot],
        primary: MemberInfo,
    ) -> LocalState:
        info = self._replication.info._replace(free_slots=(), failover_slots=(), awaited_slots=())
        self._replication.info = info
        for slot in found:
            if streaming.obsolete_on_standby(local, slot, primary):
                await session.ask(DROP_SLOT.format(literal(slot.name)))
        is_stuck = not local.is_streaming and self._duration_s("not streaming") >= SUSPEND_S
        if is_stuck or not local.settings["primary_slot_name"]:
            local = streaming.using_free_slot(local, primary)
        if not primary.is_up:
            return local
        if primary.awaited_slots:
            # The setting would name slots that do not exist on a standby.
            local = local.after({streaming.AWAITED_SLOTS: ""})
        return streaming.inheriting_awaited(local, primary)

    def _foreign_problems(
        self, local: LocalState, found: Sequence[ReplicationSlot], limit_mib: int | None
    ) -> Iterator[ReadinessProblem]:
        for slot in found:
            is_copy = local.is_standby and slot.is_synced
            if (
                slot.idle_s < streaming.ABANDONED_S
                or is_copy
                or streaming.is_member_slot(local, slot)
            ):
                continue
            is_large = slot.retained_mib > (limit_mib or DEFAULT_LIMIT_MIB)
            if local.is_standby and slot.holds_xmin and self._has_feedback and not slot.is_invalid:
                harm = "holds back VACUUM on the primary"
            elif (limit_mib or local.is_standby) and is_large:
                harm = "retains more WAL than wal_keep_size"
            else:
                continue
            yield ReadinessProblem(
                "slot_abandoned",
                f"the inactive replication slot {slot.name} {harm}",
                f"reconnect its client, or run pg_drop_replication_slot('{slot.name}') on "
                f"{local.node}",
            )

    def _sync_problems(
        self, local: LocalState, found: Sequence[ReplicationSlot], primary: MemberInfo
    ) -> Iterator[ReadinessProblem]:
        synced = {slot.name for slot in found if slot.is_synced and not slot.is_invalid}
        is_on = local.settings["sync_replication_slots"] == "on"
        is_configured = is_on and self._has_feedback and local.slot
        for name in sorted({*primary.failover_slots} - synced):
            patience_s = SYNC_S if is_configured else streaming.ABANDONED_S
            if self._duration_s(f"unsynced {name}") >= patience_s:
                yield ReadinessProblem(
                    "failover_slot_not_synced",
                    f"failover slot {name} would be lost in a failover to {local.node}",
                    "let its consumer catch up, and look for slot synchronization in the server log"
                    if is_configured
                    else "set sync_replication_slots, hot_standby_feedback and primary_slot_name",
                )


# --- admitting the members

FACTS: Final = "SELECT {}, current_setting('hba_file'), current_setting('ssl')"
SENDERS: Final = """
SELECT coalesce(json_agg(json_build_object(
  'name', lower(application_name), 'address', host(client_addr), 'confirms', sync_priority > 0,
  'flushed', CASE WHEN state = 'streaming' THEN flush_lsn END)), '[]')
FROM pg_stat_replication
"""
POSITION: Final = (
    f"SELECT pg_current_wal_flush_lsn(), current_setting('{settings.SAVED_STANDBY_NAMES}', true)"
)
TERMINATE: Final = """
SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
WHERE usename = {} AND host(client_addr) IN ({})
"""


class MemberAdmission:
    """Updates pg_hba.conf and `synchronous_standby_names` when members are added or removed."""

    def __init__(
        self, replication: Replication, role: str, hosts: Mapping[str, str], log: LogWriter
    ) -> None:
        self._replication = replication
        self._state = replication.state
        self._role = role
        self._hosts = hosts
        self._log = log
        self._list = synchronous.StandbyList()
        self._thread = ThreadPoolExecutor(1)
        self._lookups: dict[str, Future[list[str]]] = {}
        self._resolved: dict[str, list[str]] = {}
        self._is_reload_due = False
        self._removed: set[str] = set()
        """The addresses of former members that may still be connected."""

    @property
    def is_settled(self) -> bool:
        return self._list.barrier is None

    async def maintain(self, session: PgSession) -> None:
        if self._state.primary is None or self._state.is_held:
            self._list.barrier = None
            return  # the member list may be out of date
        role, file, ssl = await session.ask(FACTS.format(preparation.policy_query(self._role)))
        policy, problems = preparation.role_policy_of(json.loads(role or "null")), []
        try:
            if policy.scope in (preparation.EXCLUSIVE, preparation.SHARED):
                await self._update_rules(session, Path(file or ""), policy, has_tls=ssl == "on")
        except (PermissionError, FileNotFoundError, PgRefusedError, ValueError) as error:
            cause = f"cannot update the members in {file}: {error}"
            remedy = "correct the file, and let the server's user write to its directory"
            if isinstance(error, PgRefusedError):  # the message would quote a shell script
                cause = f"cannot write the members to {file}"
                remedy = "let the server's user write to that directory; see the server log"
            problems.append(ReadinessProblem("settings_not_stored", cause, remedy))
        self._state.set_problems("members", problems)
        if self._removed and not problems:
            await self._disconnect_removed(session)
        is_leading = self._state.primary == self._replication.node
        if policy.standbys and is_leading and not self._state.is_paused:
            await self._update_list(session, policy.standbys)
        else:
            self._list.barrier = None

    def _host_addresses(self, present: preparation.Addresses) -> preparation.Addresses:
        """Resolve `hosts` without waiting. A member keeps its rules while DNS has no answer."""
        for node, host in self._hosts.items():
            lookup = self._lookups.get(node)
            if lookup is None or lookup.done():
                if lookup is not None and (found := lookup.result()):
                    self._resolved[node] = [one for one in found if one not in self._state.vips]
                self._lookups[node] = self._thread.submit(logins.resolve, host)
        return {node: self._resolved.get(node, present.get(node, ())) for node in self._hosts}

    async def _update_rules(
        self, session: PgSession, file: Path, policy: preparation.RolePolicy, *, has_tls: bool
    ) -> None:
        text = (await in_thread(Path.read_bytes, file)).decode(errors="surrogateescape")
        before = preparation.admitted(text)
        members = preparation.member_addresses(
            self._replication.servers, self._state.configured, self._host_addresses(before)
        )
        wanted = preparation.with_block(
            text, preparation.hba_rules(self._role, policy, members, has_tls=has_tls)
        )
        self._removed = self._removed.union(*before.values()).difference(*members.values())
        if wanted != text:
            self._is_reload_due = True
            await write_server_file(session, str(await in_thread(Path.resolve, file)), wanted)
        if self._is_reload_due:
            (error,) = await session.ask(f"SELECT {preparation.INVALID_RULE}")
            if error:
                raise ValueError(error)
            async with self._replication.locked(session):
                await reload_settings(session, {})
            self._is_reload_due = False
            self._log.info("members_admitted", members=",".join(members))

    async def _disconnect_removed(self, session: PgSession) -> None:
        """End the sessions of former members, unless commits would wait without them."""
        local = await self._replication.read(session)
        confirming = [one for one in await _senders(session) if one["confirms"] and one["flushed"]]
        left = sum(one["address"] not in self._removed for one in confirming)
        need = synchronous.read(local.settings[settings.STANDBY_NAMES]).need
        if left >= min(need, len(confirming)):
            addresses = ", ".join(map(literal, self._removed))
            await session.ask(TERMINATE.format(literal(self._role), addresses))
            self._removed.clear()

    async def _update_list(self, session: PgSession, need: int) -> None:
        replication = self._replication
        async with replication.locked(session) as local:
            if local.is_standby:
                return
            text = local.settings[settings.STANDBY_NAMES]
            rows = await _senders(session)
            position, override = await session.ask(POSITION)
            if override:
                self._list.barrier = None
                return
            peers = {node: info.application_name for node, info in replication.peers.items()}
            members = synchronous.member_names(
                text, replication.servers.keys() - {local.node}, peers
            )
            senders = {row["name"]: position_of(row["flushed"] or "0/0") for row in rows}
            own = conninfo.application_name(local.settings, local.node).lower()
            wanted = self._list.step(text, need, own, members, senders, position_of(position or ""))
            if wanted != text:
                await alter_system(session, {settings.STANDBY_NAMES: wanted})
                self._log.info("synchronous_standbys_set", names=wanted)


async def _senders(session: PgSession) -> list[dict[str, Any]]:
    (rows,) = await session.ask(SENDERS)
    return list(json.loads(rows or "[]"))


# --- the background task

POLL_S: Final = 0.25
RETRY_S: Final = 5.0
SETTINGS_S: Final = 5.0
"""The time between two passes over settings and slots, if nothing changes in the cluster."""
UNSETTLED_S: Final = 1.0
"""The time between passes while the server is starting or a standby is not streaming."""
LIMIT_S: Final = 10.0
LIMIT_SYNCS: Final = 15
KEPT: Final = "SELECT setting FROM pg_settings WHERE name = 'wal_keep_size'"
USER: Final = "SELECT usename FROM pg_stat_replication WHERE state = 'streaming' LIMIT 1"


class SettingsReconciler:
    """A background task that controls how the server starts, and maintains settings and slots."""

    def __init__(
        self,
        data: str,
        user: str,
        replication: Replication,
        wal_keep_mib: int,
        admin: AdminRequests,
        log: LogWriter,
        members: MemberAdmission | None = None,
    ) -> None:
        self._members = members
        self._data = Path(data)
        self._user = user
        self._replication = replication
        self._state = replication.state
        self._slots = SlotMaintainer(replication, is_bounded=wal_keep_mib > 0)
        self._wal_keep_mib = wal_keep_mib
        self._admin = admin
        self._log = log
        self._failures: dict[str, str] = {}

    async def run(self) -> None:
        """Control the server's starts and maintain its slots, concurrently, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._adopt())
            group.create_task(self._maintain())

    def _failed(self, task: str, error: Exception) -> None:
        if str(error) != self._failures.get(task):
            self._log.warning("server_not_tended", why=str(error))
        self._failures[task] = str(error)

    async def _adopt(self) -> None:
        """After each start or stop of the server, run the root job that disables its autostart.

        For a stopped server, this job ("adopt") also writes `standby.signal`.
        """
        adopted: tuple[int, str] | None = None
        """The postmaster's pid (0 if down) and the ID of its `backup_label` at the last "adopt"
        job."""
        streamed = 0
        """The last postmaster that was seen streaming."""
        was_primary = True  # the previous keeper process may have unlocked it for a restart
        while True:
            pause_s = POLL_S
            try:
                found = await in_thread(postmaster.find, self._data)
                pid = 0 if found is None else found.pid
                present = (
                    pid,
                    await in_thread(files.backup_label_id, self._data) if pid else "",
                )
                if pid != streamed and self._replication.info.is_streaming:
                    streamed = pid
                    if await in_thread(files.unarchived_wal, self._data):
                        adopted = None  # the "adopt" job archives a streaming standby's WAL
                if pid:
                    was_primary = not (self._data / markers.STANDBY_SIGNAL).exists()
                # An operator may be working on a stopped server during a pause.
                is_exempt = self._state.restart_epoch or (
                    self._state.is_paused
                    and not (was_primary or markers.is_start_locked(self._data))
                )
                is_due = present != adopted and not self._state.is_unprepared
                if is_due and (pid or not (is_exempt or self._state.is_held)):
                    await self._admin.run("adopt")
                    adopted = present
                self._failures.pop("adopt", None)
            except PG_ERRORS as error:
                pause_s = RETRY_S
                self._failed("adopt", error)
            await asyncio.sleep(pause_s)

    async def _maintain(self) -> None:
        loop, replication = asyncio.get_running_loop(), self._replication
        seen: object = None
        due = 0.0
        while True:
            found = None
            with contextlib.suppress(OSError):  # `_adopt` logs the error
                found = await in_thread(postmaster.find, self._data)
            inputs = found, self._state.primary, replication.peers, dict(replication.servers)
            if found is None or found.is_stopping or self._state.is_unprepared:
                down = replication.info._replace(is_up=False, is_streaming=False, free_slots=())
                replication.publish(down)
                self._state.set_problems("slots", ())
            elif inputs != seen or loop.time() >= due:
                await self.tend(found)
                is_settled = replication.info.is_streaming or inputs[1] == replication.node
                is_settled &= self._members is None or self._members.is_settled
                seen, due = inputs, loop.time() + (SETTINGS_S if is_settled else UNSETTLED_S)
            await asyncio.sleep(POLL_S)

    async def tend(self, server: Postmaster) -> None:
        session = None
        try:
            async with asyncio.timeout(max(LIMIT_S, LIMIT_SYNCS * self._state.sync_s)):
                session = await PgSession.log_in(server, self._user)
                with contextlib.closing(session):
                    async with self._replication.locked(session) as local:
                        await restore_log_level(session)
                        await self._keep_wal(session, local)
                        await self._inherit_login(session, local)
                        await self._forget_recovery_target(session, local)
                    await self._slots.maintain(session)
                    if self._members is not None:
                        await self._members.maintain(session)
            self._failures.pop("settings", None)
        except PG_ERRORS as error:
            if session is None:
                return  # the server is starting, or its refusal is reported already
            if "settings" in self._failures:
                cause = f"cannot maintain replication settings and slots: {str(error) or 'timeout'}"
                problem = ReadinessProblem("settings_not_stored", cause, "see the server log")
                self._state.set_problems("slots", [problem])
            self._failed("settings", error)

    async def _keep_wal(self, session: PgSession, local: LocalState) -> None:
        """Raise the server's `wal_keep_size` to at least quorumdog's `wal_keep_mib` option."""
        value = f"{self._wal_keep_mib}MB"
        if not local.stored.is_limit_checked:
            # Version 0.2.0 wrote this pair. The limit also invalidates the slots of other programs.
            present = await stored_values(session)
            if present.get("wal_keep_size") == present.get("max_slot_wal_keep_size") == value:
                await alter_system(session, {"max_slot_wal_keep_size": None})
            wanted = local.storing(local.stored._replace(is_limit_checked=True))
            await self._replication.change(session, local, wanted)
        (kept,) = await session.ask(KEPT)
        if int(kept or 0) < self._wal_keep_mib:
            await alter_system(session, {"wal_keep_size": value})

    async def _forget_recovery_target(self, session: PgSession, local: LocalState) -> None:
        """Remove the target of a finished recovery, which clones of this primary would inherit."""
        if not local.is_standby and self._state.primary == local.node:
            present = await stored_values(session)
            if left := dict.fromkeys(present.keys() & requirements.RECOVERY_SETTINGS):
                await rewrite_auto_conf(session, partial(settings.changed, values=left))

    async def _inherit_login(self, session: PgSession, local: LocalState) -> None:
        """Give a primary the `primary_conninfo` user and TLS options of a standby, if unset."""
        present = conninfo.read(local.conninfo) or {"host": conninfo.STOPPED}
        is_ours = present.get("host") == conninfo.STOPPED
        if local.is_standby or not is_ours or present.keys() - {"host", "user", "application_name"}:
            return
        standbys = (info for info in self._replication.peers.values() if info.is_streaming)
        options = {
            key: value
            for key, value in next(standbys, self._replication.info).options.items()
            if key not in SHARED_FILES
            or value == "system"
            or os.access(self._data / value, os.F_OK)
        }
        if not options and "user" not in present and (row := await session.ask(USER)):
            options = {"user": row[0] or ""}
        if present | options != present:
            wanted = conninfo.write(present | options)
            await alter_system(session, {"primary_conninfo": wanted})
