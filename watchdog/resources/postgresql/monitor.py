"""Polls the local PostgreSQL server for its role, its WAL position and the state of its replay.

Every reply or failure becomes a `ServerState`; `ServerMonitor.poll` never raises. A server counts
as stopped or unresponsive only by its own behaviour, not because the keeper cannot read something.
"""

import asyncio
import contextlib
import errno
import json
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeVar

from watchdog.conditions import postgresql as conditions
from watchdog.conditions.model import Report
from watchdog.observation import Unknown, UnknownError
from watchdog.resources.postgresql import (
    config_files,
    files,
    linked_data,
    markers,
    postmaster,
    wal_files,
)
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.registration import PostmasterRegistration
from watchdog.resources.postgresql.rules import conninfo, control_data
from watchdog.resources.postgresql.rules.protocol import PgProtocolError
from watchdog.resources.postgresql.rules.server import (
    INHERITED,
    IS_STREAMING,
    ReplayState,
    ServerRole,
    ServerState,
    SetupState,
    Unanswered,
    position_of,
)
from watchdog.resources.postgresql.rules.settings import SAVED_STANDBY_NAMES, split_override
from watchdog.resources.postgresql.rules.synchronous import (
    AWAITS_REPLAY,
    COMMITS_WAIT,
    HAS_LOWERED_DEFAULT,
    CommitPolicy,
)
from watchdog.resources.postgresql.rules.task_channel import TaskChannel
from watchdog.resources.postgresql.rules.task_events import PostmasterFound, WalReplayed
from watchdog.resources.postgresql.session import PgRefusedError, PgSession
from watchdog.status.legacy import NOT_PREPARED
from watchdog.status.reasons import ReasonForm
from watchdog.system import access, activity

POLL_TIMEOUT_S: Final = 5.0
RETRY_S: Final = 0.05
"""The pause after a poll that has timed out."""
FILES_TIMEOUT_S: Final = 0.5
"""How long a poll may spend on reading the files of a server that has not answered."""
QUICK_STOP_S: Final = 3.0
LOGIN_EVERY_S: Final = 5.0
"""How often a new connection is tried. Open sessions keep working while the postmaster hangs."""
NOT_YET: Final = ("57P01", "57P02", "57P03")
"""SQLSTATE of a server that is starting, stopping, or recovers from a crash."""
REJECTED: Final = ("28", "53300")
"""SQLSTATE with which a working server rejects a login: authorization, or too many clients."""
FILE_ERRORS: Final = ("42501", "58")
"""SQLSTATE of a backend that cannot open a file: access is denied, or another error."""
OWN_ERRORS: Final = (errno.EACCES, errno.EPERM, errno.EMFILE, errno.ENFILE, errno.ENOMEM)
"""Errors that concern the keeper's process, and show nothing about the server."""
QUEUE_FULL: Final = (errno.EAGAIN, errno.ENOTCONN)
"""The listen queue of a Unix socket is full. asyncio notices that only when it first sends."""
IS_CONFLICT: Final = (
    "(wait_event LIKE 'RecoveryConflict%' OR wait_event IN ('BufferPin', 'BufferCleanup')"
    " OR wait_event_type = 'Lock')"
)
"""An SQL condition on the startup process's row in pg_stat_activity. It is true while a conflicting
query blocks WAL replay."""
IS_OLD_MINOR: Final = """current_setting('server_version_num')::int % 10000
  < (ARRAY[21, 18, 13, 9, 5])[current_setting('server_version_num')::int / 10000 - 12]"""
HAS_RECOVERY_WINDOW: Final = (
    f"current_setting('server_version_num')::int < 150000 AND {IS_OLD_MINOR}"
)
"""SQL: this release admits clients after a crash recovery before commits obey the standby list."""
CHECKPOINTER: Final = f"""CASE
  WHEN {IS_OLD_MINOR}
  THEN coalesce((SELECT json_build_array(
      (extract(epoch FROM backend_start) * 1e6)::bigint,
      (wait_event ~ '^(Checkpoint|DataFile)' OR (NOT pg_is_in_recovery() AND (
        SELECT checkpoint_time BETWEEN backend_start AND now() FROM pg_control_checkpoint())))
      IS TRUE)
    FROM pg_stat_get_activity(NULL) WHERE backend_type = 'checkpointer'), '[-1, false]') END
"""  # noqa: S608 only a constant is inserted
"""SQL: when the checkpointer started, and whether it is seen to have reached its main loop. It is
null from 13.21, 14.18, 15.13, 16.9 and 17.5 on, where commits obey the list even before that."""
IS_COMMIT_WAITING: Final = """EXISTS (SELECT FROM pg_stat_get_activity(NULL)
  WHERE wait_event_type = 'IPC' AND wait_event = 'SyncRep')"""
IS_LIST_PROVEN: Final = f"""CASE
  WHEN current_setting('synchronous_standby_names') = '' THEN false
  WHEN pg_postmaster_start_time() - pg_conf_load_time() BETWEEN '0' AND '10 s'
       AND coalesce(({CHECKPOINTER} ->> 1)::bool, true) THEN true
  ELSE {IS_COMMIT_WAITING} END
"""
"""SQL: the server has not reloaded since it started with a standby list, or a commit waits. The
upper bound allows for a clock that was set back. A lightweight lock is also called `SyncRep`."""
QUERY: Final = f"""
SELECT json_build_object(
  'system', (SELECT system_identifier FROM pg_control_system()),
  'names', current_setting('synchronous_standby_names'),
  'saved_names', current_setting('{SAVED_STANDBY_NAMES}', true),
  'is_list_proven', {IS_LIST_PROVEN},
  'checkpointer', {CHECKPOINTER},
  'has_recovery_window', {HAS_RECOVERY_WINDOW} AND current_setting('restart_after_crash')::bool,
  'postmaster_us', CASE WHEN current_setting('server_version_num')::int < 150000 THEN 0
     ELSE (extract(epoch FROM pg_postmaster_start_time()) * 1e6)::bigint END,
  'loaded_us', (extract(epoch FROM pg_conf_load_time()) * 1e6)::bigint,
  'cluster_name', current_setting('cluster_name'),
  'waits', {COMMITS_WAIT},
  'awaits_replay', {AWAITS_REPLAY},
  'conninfo', CASE current_setting('is_superuser')
     WHEN 'on' THEN current_setting('primary_conninfo') ELSE '' END,
  'apply_delay', CASE current_setting('recovery_min_apply_delay') WHEN '0' THEN '' ELSE
     (SELECT CASE WHEN sourcefile LIKE '%/postgresql.auto.conf' THEN current_setting(name)
                  ELSE '{INHERITED}' END
      FROM pg_settings WHERE name = 'recovery_min_apply_delay') END),
CASE WHEN pg_is_in_recovery() THEN json_build_object(
  'received', pg_last_wal_receive_lsn(),
  'replayed', pg_last_wal_replay_lsn(),
  'timeline', greatest((SELECT timeline_id FROM pg_control_checkpoint()),
                       (SELECT min_recovery_end_timeline FROM pg_control_recovery())),
  'segment_size', pg_size_bytes(current_setting('wal_segment_size')),
  'page_size', current_setting('wal_block_size')::int,
  'is_delay_fixed', CASE current_setting('recovery_min_apply_delay') WHEN '0' THEN false ELSE
     (SELECT source = 'command line' FROM pg_settings WHERE name = 'recovery_min_apply_delay') END,
  'has_lowered_default', {HAS_LOWERED_DEFAULT},
  'streaming', {IS_STREAMING},
  'is_silent', (SELECT now() - last_msg_receipt_time > '45 s' FROM pg_stat_wal_receiver),
  'replay', (SELECT CASE
     WHEN {IS_CONFLICT} THEN 'blocked'
     WHEN wait_event = 'RecoveryPause' THEN 'paused'
     WHEN wait_event = 'RecoveryApplyDelay' THEN 'delayed'
     WHEN wait_event IN ('RecoveryWalStream', 'RecoveryRetrieveRetryInterval') THEN 'idle' END
     FROM pg_stat_get_activity(NULL) WHERE backend_type = 'startup'))
ELSE json_build_object(
  'flushed', pg_current_wal_flush_lsn(),
  'wal_file', pg_walfile_name(pg_current_wal_lsn()),
  'is_commit_waiting', {IS_COMMIT_WAITING},
  'starting', ARRAY(SELECT application_name FROM pg_stat_replication
                    WHERE sync_priority > 0 AND state <> 'streaming'),
  'senders', ARRAY(SELECT json_build_array(application_name, coalesce(max(flush_lsn), '0/0'),
                     coalesce(max(replay_lsn), '0/0'), bool_and(sync_state = 'potential'))
                   FROM pg_stat_replication WHERE sync_priority > 0 AND state = 'streaming'
                   GROUP BY application_name, client_addr ORDER BY application_name)) END
"""  # noqa: S608 only constants are inserted
"""SQL: the server's settings, and the WAL positions for its role.

`received` is null until replay has first run out of local WAL, so it is read before `replayed`. A
standby that has reconnected may still have its old WAL sender, so those are grouped.
`is_list_proven` is read before `flushed`, so it holds for all later commits.
"""
_reader: Final = ThreadPoolExecutor(1)
_wal_reader: Final = ThreadPoolExecutor(1)
"""A separate thread, so that a hung WAL volume cannot hide that the server has exited."""
Result = TypeVar("Result")


async def in_thread(inspect: Callable[[Path], Result], data: Path) -> Result:
    """Inspect a data directory without blocking the event loop, as even reads hang on a dead NFS.

    One thread does this, so that timeouts cannot use up the threads that store the keeper's state.
    """
    return await asyncio.get_running_loop().run_in_executor(_reader, inspect, data)


class ServerMonitor:
    """Polls the local server over one session, whose loss reveals a crash at once."""

    def __init__(
        self,
        data: str,
        user: str,
        registration: PostmasterRegistration | None = None,
        setup_of: Callable[[Path], SetupState] | None = None,
        channel: TaskChannel | None = None,
    ) -> None:
        """Monitor the server of the data directory `data`, logging in as `user`.

        If `registration` is given, each postmaster is reported to quorumdog's privileged process,
        which kills a primary when the lease expires. If `setup_of` is given, a database that it
        reports as unprepared is left alone. What cannot be read becomes a problem in `state`.
        """
        self._channel = channel or TaskChannel()
        self._last_found: Postmaster | None = None
        self._setup_of = setup_of
        self._registration = registration
        self._data = Path(data)
        self._user = user
        self._session: PgSession | None = None
        self._complete_pid = 0
        """The last standby that was found to have all its databases."""
        self._login_due = 0.0
        self._processes: activity.Sample = {}
        """The server's processes after the last poll, if that was not answered."""
        self._stopping = 0, 0.0
        """The last postmaster that was seen to shut down, and since when."""
        self._has_timed_out = False
        self._senders: set[str] = set()
        self._refusal = ""
        """Why the last new connection was refused, while the open one still works."""

    async def poll(self) -> ServerState:
        self._has_timed_out = False
        limit_ms = self._channel.findings.disk.capped_ms(int(POLL_TIMEOUT_S * 1000))
        try:
            async with asyncio.timeout(limit_ms / 1000):
                server = await self._poll_or_explain()
                if not server.is_known:
                    server = await self._with_origin(server)
        except TimeoutError:
            self.close()
            self._has_timed_out = True
            server = await self._timed_out(limit_ms)
            server = server._replace(unanswered=Unanswered(limit_ms))
        server = self._with_activity(server)
        unknown = server.unreadable
        self._channel.set_problems("poll", [] if unknown is None else [unreadable_problem(unknown)])
        return server if server.is_known else await self.with_files(server)

    def _with_activity(self, server: ServerState) -> ServerState:
        before, self._processes = self._processes, {}
        if server.unanswered is None or self._last_found is None:
            return server
        self._processes = activity.sample(self._last_found.pid)
        is_busy = activity.is_busy(self._last_found.pid, before, self._processes)
        may_spin = activity.may_spin(before, self._processes)
        unanswered = server.unanswered._replace(is_busy=is_busy, may_spin=may_spin)
        return server._replace(unanswered=unanswered)

    async def _timed_out(self, limit_ms: int) -> ServerState:
        """Tell a hung server, which may be restarted, from hung reads, which may hide a restore."""
        server = ServerState(
            ServerRole.STARTING,
            f"no answer within {limit_ms / 1000:g} s",
            why_form=ReasonForm.SERVER,
        )
        if self._last_found is not None:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(FILES_TIMEOUT_S):
                    return await self._with_origin(server)
        return server._replace(unreadable=Unknown(str(self._data), server.why))

    async def with_files(self, server: ServerState) -> ServerState:
        """Add what the files show of a server that has not answered."""
        server, (names, is_lowered) = await asyncio.gather(self._with_wal(server), self._settings())
        return server._replace(names_in_files=names, is_commit_lowered_in_files=is_lowered)

    async def _with_wal(self, server: ServerState) -> ServerState:
        loop, directory = asyncio.get_running_loop(), self._data / "pg_wal"
        try:
            async with asyncio.timeout(FILES_TIMEOUT_S):
                end = await loop.run_in_executor(_wal_reader, wal_files.written_end, directory)
        except OSError as error:
            is_gone = error.errno == errno.ENOENT and str(error.filename) == str(directory)
            is_lost = is_gone or error.errno in (errno.EIO, errno.ESTALE)
            return server._replace(is_wal_lost=is_lost and server.role is ServerRole.STARTING)
        return server._replace(written=end)

    async def _settings(self) -> tuple[str | None, bool]:
        def read(data: Path) -> tuple[str | None, bool]:
            return config_files.standby_names(data), config_files.lowers_synchronous_commit(data)

        with contextlib.suppress(OSError, ValueError):
            async with asyncio.timeout(FILES_TIMEOUT_S):
                return await in_thread(read, self._data)
        return None, False

    async def _with_origin(self, server: ServerState) -> ServerState:
        if server.setup is SetupState.UNPREPARED or server.unreadable is not None:
            return server
        return await in_thread(partial(_add_origin, server), self._data)

    async def _explain(self, error: OSError) -> Unknown:
        return await in_thread(partial(access.explain, error=error), self._data)

    async def _without_files(self) -> ServerState:
        """Judge the server by its process and its socket, so that a dead disk still fails over."""
        last = self._last_found
        if last is None or not postmaster.is_alive(last.pid):
            if not await in_thread(postmaster.may_run, self._data):
                return ServerState(ServerRole.ABSENT)
            return ServerState(ServerRole.UNKNOWN if last is None else ServerRole.STARTING)
        try:
            (await PgSession.log_in(last, self._user)).close()
        except PgRefusedError as refused:
            role = ServerRole.UNKNOWN if refused.code.startswith(REJECTED) else ServerRole.STARTING
            return ServerState(role, stays_closed=refused.code.startswith(FILE_ERRORS))
        except (ConnectionError, BlockingIOError, PgProtocolError):
            return ServerState(ServerRole.STARTING)
        except OSError:
            """The socket is inaccessible too."""
        return ServerState(ServerRole.UNKNOWN)

    async def _poll_or_explain(self) -> ServerState:
        try:
            if self._session is not None:
                # The session may have been closed since the last poll. If so, reconnect.
                with contextlib.suppress(OSError):
                    return await self._poll()
                self.close()
            try:
                return await self._poll()
            except ConnectionError:
                # If the postmaster died during the login, a failover must not await the next poll.
                if await in_thread(postmaster.find, self._data) is not None:
                    raise
            return await self._poll()
        except PgRefusedError as refused:
            self.close()
            role = ServerRole.STARTING if refused.code in NOT_YET else ServerRole.REFUSING
            return ServerState(role, str(refused))
        except (OSError, PgProtocolError, ValueError) as error:
            self.close()
            if not (isinstance(error, OSError) and _is_inconclusive(error)):
                is_full = isinstance(error, OSError) and error.errno in QUEUE_FULL
                unanswered = Unanswered() if is_full else None
                return ServerState(ServerRole.STARTING, str(error), unanswered=unanswered)
            unknown = await self._explain(error)
            return (await self._without_files())._replace(why=str(unknown), unreadable=unknown)

    async def _poll(self) -> ServerState:
        last, is_steady = self._last_found, self._channel.view.is_steady
        if is_steady and self._session and last and postmaster.is_alive(last.pid):
            return await self._query(await self._connect(last), last.pid, assumed=last)
        try:
            setup, running = await self._find()
        except FileNotFoundError:
            if self._last_found is not None and postmaster.is_alive(self._last_found.pid):
                raise  # the directory was renamed or unmounted under the running server
            return ServerState(
                ServerRole.ABSENT, f"there is no {self._data}", why_form=ReasonForm.SERVER
            )
        if setup is SetupState.UNPREPARED:
            self.close()
            return ServerState(
                ServerRole.ABSENT, NOT_PREPARED, setup=setup, why_form=ReasonForm.SERVER_IT
            )
        self._last_found = running
        if running is None:
            self.close()
            return (await in_thread(_absent, self._data))._replace(setup=setup)
        self._channel.send(PostmasterFound(running.pid))
        if running.is_stopping:
            self.close()  # a smart shutdown waits until all clients have left
            is_waiting = await self._awaits_sessions(running.pid)
            return ServerState(
                ServerRole.STARTING,
                "it is being stopped",
                stays_closed=is_waiting,
                why_form=ReasonForm.SERVER_IT,
            )
        return await self._query(await self._connect(running), running.pid)

    async def _query(
        self, session: PgSession, pid: int, assumed: Postmaster | None = None
    ) -> ServerState:
        """An `assumed` postmaster is verified afterwards, which saves a switch of threads."""
        facts = await _query_facts(session)
        is_primary = "flushed" in facts
        if self._registration is not None:  # before any read of pg_wal, which may hang
            await self._registration.register(pid, is_primary=is_primary)
        is_complete = is_primary or pid == self._complete_pid
        rows = [] if is_complete else await session.rows(linked_data.DATABASES)

        def inspect(data: Path) -> tuple[ServerState, Report | None]:
            if assumed is not None and postmaster.find(data) != assumed:
                raise ConnectionResetError("the server has changed")
            skipped = None if is_primary else linked_data.problem(data, pid, rows)
            return _add_origin(_server(facts, data), data), skipped

        found, skipped = await in_thread(inspect, self._data)
        # Replay can be ahead of the files: it skips the padding after a WAL switch.
        replayed = min(position_of(facts.get(name) or "0/0") for name in ("received", "replayed"))
        self._channel.send(WalReplayed((pid, replayed)))
        self._complete_pid = 0 if skipped or is_primary else pid
        self._channel.set_problems("copy", [skipped] if skipped else [])
        if skipped:
            return ServerState(ServerRole.STARTING, skipped.cause)
        before, self._senders = self._senders, {*found.senders}
        if before - self._senders and self._last_found is not None:
            # A hung postmaster keeps its standby out. A fallback would then declare that standby
            # outdated, and so prevent the failover.
            self._login_due = 0.0
            await self._connect(self._last_found)
        return found._replace(why=self._refusal)

    async def _awaits_sessions(self, pid: int) -> bool:
        """Reading `pg_control` runs a program, which must not delay a quick shutdown."""
        now = asyncio.get_running_loop().time()
        if pid != self._stopping[0]:
            self._stopping = pid, now
        return now - self._stopping[1] >= QUICK_STOP_S and await _is_in_production(self._data)

    def _locate(self, data: Path) -> tuple[SetupState, Postmaster | None]:
        setup = SetupState.PREPARED if self._setup_of is None else self._setup_of(data)
        return setup, None if setup is SetupState.UNPREPARED else postmaster.find(data)

    async def _find(self) -> tuple[SetupState, Postmaster | None]:
        """Return the state of the setup, and the postmaster unless the server is down.

        If it is stopping or down, the role of its next start is settled first, so that a failover
        cannot begin while the server could return as a primary.
        """
        registration, was_restartable = self._registration, self._may_restart()
        setup, running = await in_thread(self._locate, self._data)
        is_up = running is not None and not running.is_stopping
        # An unprepared database must be neither registered nor locked.
        if registration is None or is_up or setup is SetupState.UNPREPARED:
            return setup, running
        # Outside a pause, the start lock has kept a stopped primary from returning meanwhile.
        is_final = running is None and not (was_restartable or self._may_restart())
        await registration.on_stopping(is_down=running is None)
        return setup, None if is_final else await in_thread(postmaster.find, self._data)

    def _may_restart(self) -> bool:
        return self._registration is not None and self._registration.may_restart

    async def _connect(self, running: Postmaster) -> PgSession:
        now = asyncio.get_running_loop().time()
        is_due = now >= self._login_due or activity.is_blocked(running.pid)
        if self._session is not None and not is_due:
            return self._session
        self._login_due, self._refusal = now + LOGIN_EVERY_S, ""
        if self._session is None:
            is_standby = (self._data / markers.STANDBY_SIGNAL).exists()
            if self._registration is not None and not is_standby:
                # A primary must be killed when the lease expires, even one that refuses logins.
                await self._registration.register(running.pid, is_primary=True)
            self._session = await PgSession.log_in(running, self._user)
            return self._session
        try:
            (await PgSession.log_in(running, self._user)).close()
        except (PgRefusedError, FileNotFoundError) as error:  # the latter: a deleted socket file
            self._refusal = str(error)
        return self._session

    async def sleep(self, seconds: float) -> None:
        """Wait until the next poll is due, or until the server closes the connection."""
        if self._session is None:
            await asyncio.sleep(min(seconds, RETRY_S) if self._has_timed_out else seconds)
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._session.ended()
                self.close()

    def close(self) -> None:
        if self._session is not None:
            self._session.close()
            self._session = None


async def _is_in_production(data: Path) -> bool:
    """Return True if `pg_control` shows that a primary has not begun its shutdown checkpoint."""
    with contextlib.suppress(OSError, ValueError):
        async with asyncio.timeout(FILES_TIMEOUT_S):
            return (await in_thread(files.control_of, data)).state == control_data.IN_PRODUCTION
    return False


def _is_inconclusive(error: OSError) -> bool:
    return isinstance(error, UnknownError) or bool(error.filename) or error.errno in OWN_ERRORS


def unreadable_problem(unknown: Unknown) -> Report:
    return conditions.DATA_UNREADABLE.report(path=unknown.subject, error=unknown.cause)


async def query_state(session: PgSession, data: Path) -> ServerState:
    """Query a running server. Raises OSError, PgRefusedError, PgProtocolError, ValueError."""
    return await in_thread(partial(_server, await _query_facts(session)), data)


@contextlib.contextmanager
def _decoding() -> Iterator[None]:
    try:
        yield
    except (LookupError, TypeError, AttributeError):
        raise ValueError("the server's answer lacks a value") from None


async def _query_facts(session: PgSession) -> dict[str, Any]:
    common, specific = (json.loads(value or "") for value in await session.poll(QUERY))
    with _decoding():
        return {**common, **specific}


def _add_origin(server: ServerState, data: Path) -> ServerState:
    try:
        return server._replace(origin=markers.origin_of(data, server))
    except OSError as error:
        return server._replace(unreadable=access.explain(data, error))


def _server(facts: dict[str, Any], data: Path) -> ServerState:
    with _decoding():
        return _decode(facts, data)


def _decode(facts: dict[str, Any], data: Path) -> ServerState:
    names, override = split_override(facts["names"], facts.get("saved_names") or "")
    settings = {
        "primary_conninfo": facts["conninfo"],
        "cluster_name": facts.get("cluster_name", ""),
        "synchronous_standby_names": names,
    }
    name = ""  # "" means that the node name is used
    with contextlib.suppress(ValueError):
        name = conninfo.application_name(settings, name)
    checkpointer_us, has_run = facts.get("checkpointer") or (0, False)
    server = ServerState(
        ServerRole.PRIMARY,
        system=facts["system"] % (1 << 64),  # SQL shows it as a signed number
        apply_delay=facts["apply_delay"],
        policy=CommitPolicy(names, facts["waits"], name, facts["awaits_replay"]),
        names_override=override,
        lacks_list_proof=bool(facts["names"]) and not facts.get("is_list_proven"),
        loaded_us=facts.get("loaded_us", 0),
        checkpointer_us=checkpointer_us,
        postmaster_us=facts.get("postmaster_us", 0),
        has_checkpointer_run=has_run,
        has_recovery_window=bool(facts.get("has_recovery_window")),
    )
    if "flushed" in facts:
        return server._replace(
            timeline=int(facts["wal_file"][:8], 16),
            position=position_of(facts["flushed"]),
            senders=tuple(name for name, *_ in facts["senders"]),
            flushed_by=tuple((name, position_of(lsn)) for name, lsn, _, _ in facts["senders"]),
            replayed_by=tuple((name, position_of(lsn)) for name, _, lsn, _ in facts["senders"]),
            spare_senders=tuple(name for name, _, _, is_spare in facts["senders"] if is_spare),
            starting_senders=tuple(facts.get("starting", ())),
            is_commit_waiting=bool(facts.get("is_commit_waiting")),
        )
    replayed = position_of(facts["replayed"])
    position = max(replayed, position_of(facts["received"] or "0/0"))
    server = server._replace(
        role=ServerRole.STANDBY,
        timeline=files.timeline_at(data, position, facts["segment_size"], facts["timeline"]),
        position=position,
        is_end_known=facts["received"] is not None,
        backlog=position - replayed,
        replay=ReplayState(facts["replay"] or ReplayState.RUNNING),
        is_streaming=facts["streaming"],
        is_receiver_silent=bool(facts.get("is_silent")),
        has_lowered_default=bool(facts.get("has_lowered_default")),
        is_delay_fixed=bool(facts.get("is_delay_fixed")),
    )
    if server.is_streaming or not server.backlog:
        return server
    span, sizes = range(replayed, position), (facts["segment_size"], facts["page_size"])
    is_torn = wal_files.is_incomplete(data / "pg_wal", server.timeline, span, *sizes)
    return server._replace(is_backlog_torn=is_torn)


def _absent(data: Path) -> ServerState:
    """Return the state of a stopped server, with its final position after a clean shutdown."""
    server = ServerState(ServerRole.ABSENT, "it does not run", why_form=ReasonForm.SERVER_IT)
    with contextlib.suppress(OSError, ValueError):
        found = files.control_of(data)
        if found.state == control_data.SHUT_DOWN:
            position = found.system, found.timeline, found.end
            return ServerState(
                ServerRole.ABSENT,
                server.why,
                *position,
                is_shut_down=True,
                why_form=server.why_form,
            )
    return server
