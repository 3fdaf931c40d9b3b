"""Measures the replication of Redis and MariaDB, and protects their writes in a role change.

The OCF agents of these servers neither report lag nor wait for a replica to catch up.

`ReplicationWatch` samples the server regularly, and at the end of every agent job. So whenever a
node reports the result of a monitor or a demotion, it also reports a position that was read after
that action. It also keeps the stamp of the data, and reads the settings that can lose writes.
"""

import asyncio
import contextlib
import hashlib
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

from lifecheck.probes import outcomes
from watchdog.log.writer import LogWriter
from watchdog.resources.services import stamp_file
from watchdog.resources.services.fallback_watch import FallbackWatch
from watchdog.resources.services.gtid_watch import GtidWatch
from watchdog.resources.services.health_watch import HealthWatch
from watchdog.resources.services.mariadb import MariadbServer
from watchdog.resources.services.redis import RedisServer
from watchdog.resources.services.redis_log import NotTrimmedError
from watchdog.resources.services.rules import (
    confirmed_commits,
    durability,
    events,
    tampering,
)
from watchdog.resources.services.rules.choice import PromotionChoice
from watchdog.resources.services.rules.health import Health, health_of
from watchdog.resources.services.rules.payload import DataRank, cut
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.rank import cannot_continue, unverified
from watchdog.resources.services.rules.state import (
    DIVERGED,
    AgentJob,
    FileExtent,
    LagMeter,
    Obstacle,
    Position,
    ReplicationSample,
    ServerReading,
    ServiceState,
    has_diverged,
    merged,
)
from watchdog.resources.services.semi_sync import SemiSync, skip_gtids
from watchdog.resources.services.stamp_keeper import StampKeeper
from watchdog.resources.services.worker import Outcome
from watchdog.timing import clock

T = TypeVar("T")
PERIOD_MS: Final = 1_000
URGENT_PERIOD_MS: Final = 50
"""The interval between two readings of the replication position during a handover, and in the first
`URGENT_MS` of a failover, or after the promotion of a Redis that has no online replica."""
URGENT_MS: Final = 10_000
TIMEOUT_S: Final = 10
NO_ANSWER: Final = "no answer in time"
WHY_SIZE_MAX: Final = 100
SETTINGS_PERIOD_MS: Final = 10_000
LAST_SAMPLE_S: Final = 1
HUNG_STOP_MS: Final = 5_000
HELD_UP_S: Final = 30
"""A lock or MASTER_DELAY that has held up a replica for this long would also hold up a failover."""
ERRANT: Final = Obstacle(
    "it has written transactions that the primary lacks", "save them, and rebuild it"
)
TAMPERED: Final = "someone else has changed its role or source, so it must copy a primary again"
CHECKSUM_RETRY_S: Final = 30


def _digest_of(sample: ReplicationSample) -> str:
    return hashlib.sha256(repr(sorted(sample.applied.items())).encode()).hexdigest()[:8]


class ReplicationWatch:
    """Polls the replication state of a Redis or MariaDB server into `service.replication`.

    It calls `wake` after a change, so that the main loop reacts at once. `owner` identifies this
    node and its cluster in the stamp. A built-in agent uses the same `client`.
    """

    def __init__(
        self,
        service: ServiceState,
        planner: ServicePlanner,
        log: LogWriter,
        wake: Callable[[], None],
        owner: str,
        client: RedisServer | MariadbServer | None = None,
    ) -> None:
        self._name, self._planner, self._log, self._wake = service.plan.name, planner, log, wake
        self._removed = ServiceState(service.plan)
        """What a task sees between the removal of the service and its own cancellation."""
        self._apply: Callable[[events.Event], None] = partial(planner.apply, self._name)
        plan = service.plan
        self._server = client or (RedisServer(plan) if plan.is_redis else MariadbServer(plan))
        self._fallback: FallbackWatch | None = None
        if plan.synchronous_fallback and isinstance(self._server, MariadbServer):
            semi_sync = SemiSync(self._server, owner)
            self._fallback = FallbackWatch(plan.name, semi_sync, planner, log, wake)
        self._gtids = GtidWatch(plan, log)
        self._resets = self._reset_in = 0
        self._settings_ms = 0
        self._stamps = StampKeeper(service, planner, log, wake, owner, self)
        self._checksum = ""
        self.health = HealthWatch(service, planner, log, wake, self._server.health)
        self._busy_after_ms = 0
        """How long a script runs before Redis replies BUSY; 0 if unknown."""
        self._lock = asyncio.Lock()
        self._due = asyncio.Event()
        self._meter = LagMeter()
        self._origin = tampering.Origin()
        self._may_be_blocked = False
        self._was_urgent = False
        self._has_timed_out = False
        self._awaited: Position = {}
        self._link_down: tuple[str, int] | None = None
        """The node to which the Redis replica has no link, and since when."""

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._stamps.run())  # a slow disk must not delay the samples
            tasks.create_task(self._keep_checksum())
            tasks.create_task(self.health.run())
            tasks.create_task(self._gtids.run())
            if self._service.plan.is_builtin:
                tasks.create_task(self.health.watch_jobs())
            if self._fallback:
                tasks.create_task(self._fallback.run())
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
        path = self._stamps.index
        return await asyncio.to_thread(stamp_file.extent_of, path) if path else FileExtent()

    async def stamp_path(self) -> Path:
        """Also find out what kind of server has started."""
        server = self._server
        self._apply(events.ServerIdentified(await self._ask(server.has_position)))
        path = await self._ask(server.stamp_path)
        self.health.directory = path.parent
        if isinstance(server, RedisServer):
            self._stamps.index = path.parent / await self._ask(server.index_name)
        return path

    async def _read_settings(self) -> None:
        do_clients_wait = self._was_urgent and not self._awaits_first_replica
        if clock.now_ms() < self._settings_ms or do_clients_wait:
            return
        self._settings_ms = clock.now_ms() + SETTINGS_PERIOD_MS
        with suppress(OSError):  # the last findings stay, and a silent server has its own alarm
            values = await self._ask(self._server.settings)
            limit = values.get(durability.BUSY_AFTER, "")
            self._busy_after_ms = int(limit) if limit.isdecimal() else 0
            self._apply(events.SettingsRead(durability.unsafe_settings(self._service.plan, values)))

    async def _ask(self, question: Callable[[], Awaitable[T]]) -> T:
        async with self._lock:
            if await self._stays_silent():
                raise TimeoutError
            async with self._deadline():
                return await question()

    @contextlib.asynccontextmanager
    async def _deadline(self) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(self._timeout_s):
                yield
        except TimeoutError:
            self._has_timed_out = self._service.is_measured
            raise

    async def _stays_silent(self, *, is_due: bool = False) -> bool:
        """Ask for the health if that is due, or a request has timed out. Needs the lock.

        Otherwise each request in the queue would delay the count towards `hang_timeout`.
        """
        is_due, self._has_timed_out = is_due or self._has_timed_out, False
        return is_due and await self.health.ask(TIMEOUT_S) is Health.SILENT

    async def _ask_health(self) -> None:
        async with self._lock:
            await self.health.ask(TIMEOUT_S)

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
        if self._fallback:
            self._fallback.step()
        self._gtids.report_reset(self._rank)
        if self._service.status != "promoted":
            self._gtids.forget()
        planner, choice = self._planner, self._choice
        is_urgent = planner.catch_up.is_active or any(
            peer.payload and peer.payload.is_catching_up for peer in planner.election.peers
        )
        is_awaited = self._service.probe_request or self._awaits_first_replica
        is_urgent |= bool(is_awaited and choice and choice.age_ms < URGENT_MS)
        if is_urgent != self._was_urgent:
            self._was_urgent = is_urgent
            self._due.set()
        # Clients wait while a replica confirms the primary's last position, so it does not pause.
        is_replica = is_urgent and self._service.state == "running"
        awaited = choice.source_position if choice and is_replica else {}
        if awaited != self._awaited:
            self._awaited = awaited
            self._due.set()

    async def poll(self) -> None:
        if not self._service.is_up:
            self._may_be_blocked = False
            self._apply(ServerReading())
        elif not self._service.is_changing:
            leader = self._service.followed
            await self._sample(with_health=self.health.is_due)
            if isinstance(self._server, MariadbServer):
                self.health.log_directory = self._server.log_directory
                await self._compare_domains(leader)  # a failure is retried at the next poll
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
        if job.verb == "follow" and await self._replicates_from(job.leader):
            return "running", ""
        loss = await self._prepare_promotion() if job.verb == "promote" else ""
        if job.verb == "promote" and (why := await self._prepare_commits()):
            return "failed", why
        state, why = await self.health.execute(job, run, self._ask_health)
        await self._stamps.after(state)
        if state == "failed" and self._was_primary:
            if await self._is_silent() and self._has_other_copy:
                self._apply(events.StopLimited(HUNG_STOP_MS))
        elif state in ("running", "promoted") or (job.verb, state) == ("monitor", "failed"):
            await self._sample()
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
        if job.verb == "start" and isinstance(self._server, RedisServer):
            await self._trim_log(self._server)
        if job.verb != "follow":
            return ""
        return await self._compare_rows(job.leader) or await self._compare_domains(job.leader)

    async def _trim_log(self, server: RedisServer) -> None:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                if size := await server.trim_log():
                    self._log.warning("service_log_trimmed", service=self._name, bytes=size)
        except NotTrimmedError as error:
            self._log.warning("service_log_not_trimmed", service=self._name, why=str(error))
        except OSError:
            pass  # there is no log, or the start fails and is reported

    async def _replicates_from(self, leader: str) -> bool:
        """Return True if the agent mariadb need not connect this replica to `leader` again.

        It would stop receiving until the relay log is applied. Behind the lock of a backup, that
        blocks the primary's semi-synchronous commits.
        """
        server, is_mariadb = self._server, self._service.plan.target.endswith("/mariadb")
        if not (is_mariadb and isinstance(server, MariadbServer) and server.source):
            return False
        await self._sample()
        address = self._planner.election.servers.get(leader, leader)
        return self._service.replication.is_known and server.source == address

    async def _is_held_by_commits(self) -> bool:
        if isinstance(self._server, MariadbServer) and self._service.is_measured:
            with suppress(OSError):  # the agent then tries
                return await self._ask(self._server.is_held_by_commits)
        return False

    async def _is_silent(self) -> bool:
        """Try to read the position of a failed primary, only briefly: its successor is waiting."""
        try:
            await asyncio.wait_for(self._sample(), LAST_SAMPLE_S)
        except TimeoutError:
            return True
        return self._service.is_measured and not self._service.replication.is_known

    @property
    def _was_primary(self) -> bool:
        """With a `hang_timeout`, this includes a server that an earlier runner has promoted."""
        service = self._service
        is_inherited = service.state == "unknown" and service.epoch > 0
        return service.state == "promoted" or (is_inherited and service.plan.hang_timeout_ms > 0)

    @property
    def _has_other_copy(self) -> bool:
        """True unless the primary's memory is the only copy of its data."""
        instances = self._choice.instances if self._choice else {}
        has_copy = any(x.rank.is_live and x.row.state == "running" for x in instances.values())
        return has_copy or self.health.is_logged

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
    def _timeout_s(self) -> float:
        """The silence of a primary counts only once the request that it has interrupted is over."""
        is_timed = self._service.status == "promoted" and self._service.plan.hang_timeout_ms
        return TIMEOUT_S / 2 if is_timed else TIMEOUT_S

    @property
    def _rank(self) -> DataRank:
        return self._choice.rank if self._choice else DataRank()

    @property
    def _awaits_first_replica(self) -> bool:
        """Redis may change its replication ID when the first replica connects.

        No replica can then be verified, or take over, until the new ID has been read.
        """
        service = self._service
        is_primary = service.plan.is_redis and service.status == "promoted"
        return is_primary and not service.reading.acknowledged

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
            return await self._mark_as_foreign()
        return ""

    async def _compare_domains(self, leader: str) -> str:
        """Remember if this replica cannot continue from `leader`. Return an error, or ""."""
        service, rank = self._service, self._rank
        source = self._choice.instances.get(leader) if self._choice else None
        if source is None or source.row.state != "promoted" or unverified(service, rank):
            return ""
        if cannot_continue(rank, service, source.rank):
            return await self._mark_as_foreign()
        if service.plan.engine == "mariadb" and service.is_measured:
            await self._stamps.note_check(source.rank)
        return ""

    async def _mark_as_foreign(self) -> str:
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
        loss = confirmed_commits.loss(choice)
        if isinstance(self._server, MariadbServer) and choice.rank.is_forced:
            await self._sample(self._server.discard_relay_log)
        return loss

    async def _prepare_commits(self) -> str:
        """Take the last steps before MariaDB is promoted. Return why they have failed, or ""."""
        server, choice = self._server, self._choice
        if not (isinstance(server, MariadbServer) and choice):
            return ""
        if confirmed_commits.must_skip_gtids(choice):
            seen = merged(*(x.sample.received for x in choice.instances.values() if x.sample))
            try:
                await self._ask(partial(skip_gtids, server, seen))
            except OSError as error:
                return f"cannot advance its GTID: {outcomes.clean(str(error)) or NO_ANSWER}"
        return await self._fallback.prepare_promotion() if self._fallback else ""

    async def _sample(
        self, action: Callable[[], Awaitable[None]] | None = None, *, with_health: bool = False
    ) -> None:
        """Run `action`, block or unblock the writes as the planner wants, and read the position."""
        server = self._server
        if not self._service.is_measured:
            self._apply(ServerReading())
            return
        async with self._lock:
            is_silent = not action and await self._stays_silent(is_due=with_health)
            now, choice, script_ms, flushed = clock.now_ms(), self._choice, None, None
            source = choice.source_position if choice and choice.promoted else {}
            is_final = not (choice and choice.promoted)
            # Only `reject_writes` may end the block once the demotion has been decided.
            blocks = (
                self._planner.catch_up.must_block(self._name)
                and not action
                and (self._may_be_blocked or self._service.status == "promoted")
            )
            try:
                sample = ReplicationSample(why=NO_ANSWER)
                if not is_silent:
                    async with self._deadline():
                        await self._act(action, blocks=blocks)
                        sample = self._meter.measure(await server.sample(), source, now)
            except OSError as error:  # includes TimeoutError
                sample = ReplicationSample(why=str(error) or NO_ANSWER)
                if self._busy_after_ms and health_of(error) is Health.BUSY:
                    script_ms = clock.now_ms() - self._busy_after_ms
            reset_in = self._check_reset()
            if sample.is_known:
                sample = self._with_divergence(source, sample)
                flushed = self.health.flushed(sample.received)
                self._check_gtids(sample, choice)
            missing = Obstacle() if sample.why else self._missing_data(sample)
            sample = sample._replace(why=sample.why or missing.text)
            why = sample.why and cut(outcomes.clean(sample.why), WHY_SIZE_MAX)
            sample = sample._replace(is_final=is_final, why=why, checksum=self._checksum)
            if sample != self._service.replication or self._was_urgent:
                self._wake()
            is_broken = not sample.is_known or (sample.is_stopped and sample.lag > 0)
            is_broken |= sample.is_diverged and sample.is_receiving  # else it may be re-copying
            is_broken |= bool(sample.backlog and why) and sample.lag_s >= HELD_UP_S
            is_broken |= sample.is_detached and bool(self._service.followed)
            broken_ms = (self._service.reading.broken_ms or now) if is_broken else None
            is_blocked = blocks and sample.is_known
            reading = ServerReading(sample, now, broken_ms, is_blocked, server.acknowledged)
            obstacle = next((x for x in (server.obstacle, ERRANT, missing) if x.text == why), None)
            reading = reading._replace(is_tampered=self._check_origin(sample), obstacle=obstacle)
            if sample.is_known and isinstance(server, MariadbServer):
                reading = reading._replace(log_start=self._gtids.checked(server.log_start))
            self._apply(reading._replace(flushed=flushed, script_ms=script_ms, reset_in=reset_in))

    def _check_reset(self) -> int:
        if isinstance(self._server, MariadbServer) and self._server.resets != self._resets:
            self._resets, self._reset_in = self._server.resets, self._rank.generation
        return self._reset_in

    def _check_gtids(self, own: ReplicationSample, before: PromotionChoice | None) -> None:
        """`before` must predate `own`, or a healthy replica could seem to be ahead."""
        server = self._server
        if not (isinstance(server, MariadbServer) and before):
            return
        if self._service.status == "promoted" and not own.is_detached:
            others = (x.sample.received for x in before.instances.values() if x.sample)
            self._gtids.observe(own.received, server.own_writes, merged(*others))

    def _check_origin(self, sample: ReplicationSample) -> bool:
        """Return True if this replica must lose its rank."""
        service, choice, found = self._service, self._choice, self._service.reading.is_tampered
        if isinstance(self._server, RedisServer) and sample.is_known and choice:
            before, self._origin = self._origin, self._server.origin
            servers = self._planner.election.servers
            found |= tampering.is_tampered(service, choice, before, self._origin, servers)
        if isinstance(self._server, MariadbServer) and sample.is_known and choice:
            found |= tampering.has_errant_writes(choice, self._server.own_writes)
        if not (found and self._rank.generation) or self._rank.is_forced:
            return False
        why = TAMPERED if service.plan.is_redis else ERRANT.text
        self._log.warning("service_not_following", service=self._name, why=why)
        self._wake()
        return True

    def _with_divergence(self, source: Position, own: ReplicationSample) -> ReplicationSample:
        """Add to `own` whether and how this replica has left the history of its primary."""
        server, choice = self._server, self._choice
        if has_diverged(source, own.applied, is_redis=isinstance(server, RedisServer)):
            own = own._replace(is_diverged=True, why=own.why or DIVERGED)
        if not (isinstance(server, MariadbServer) and choice and choice.promoted):
            return own
        if choice.instances[choice.promoted].row.state != "promoted":
            return own  # its sample may predate the last writes of the former primary
        primary = choice.instances[choice.promoted].sample
        is_ahead = primary and primary.is_known and primary.lacks(server.own_writes)
        if not is_ahead or choice.promoted == self._planner.me:
            return own
        # This replaces the resulting error, which would invite a rebuild without saving them.
        return own._replace(is_diverged=own.is_diverged or own.is_receiving, why=ERRANT.text)

    def _missing_data(self, own: ReplicationSample) -> Obstacle:
        """Explain why a new MariaDB replica stays incomplete although it has no lag."""
        if self._service.has_foreign_data:
            return Obstacle(
                "its rows may differ from the primary's", "rebuild it in an empty data directory"
            )
        choice = self._choice
        if not (choice and choice.promoted) or choice.rank.generation or own.lag:
            return Obstacle()
        source = choice.instances[choice.promoted].sample
        if source and own.skips_part_of(source):
            return Obstacle(
                "it skips the transactions that it once wrote", "rebuild it with a new server_id"
            )
        if source is None or own.tables >= source.tables:
            return Obstacle()
        return Obstacle(
            f"it has {own.tables} of {source.tables} tables", "restore a backup of the primary"
        )

    async def _act(self, action: Callable[[], Awaitable[None]] | None, *, blocks: bool) -> None:
        was_blocked, self._may_be_blocked = self._may_be_blocked, blocks
        if action:
            await action()
        if blocks:
            await self._server.block_writes()
        elif was_blocked:
            await self._server.unblock_writes()

    def _check_link(self, leader: str) -> None:
        """Have the agent reconnect a replica whose link to the primary `leader` stays down.

        The agent's monitor does not check the link. One sample is not enough evidence, because the
        link also drops just before this node learns of a handover.
        """
        service, sample = self._service, self._service.replication
        is_down = sample.is_known and not sample.is_receiving
        if isinstance(self._server, MariadbServer):  # an OCF agent's monitor fails instead
            is_down &= service.plan.is_builtin and self._server.has_given_up
        if not (leader and is_down):
            self._link_down = None
        elif self._link_down is None or self._link_down[0] != leader:
            self._link_down = leader, service.reading.sampled_ms
        elif service.reading.sampled_ms - self._link_down[1] >= PERIOD_MS:
            why = f"its replication link to {leader} is down"
            self._log.warning("service_not_following", service=service.plan.name, why=why)
            self._apply(events.Signal.SOURCE_LOST)
