"""Samples the local instance of Redis or MariaDB, and does for it what its agent omits.

Every job ends with a sample. So a node that has answered the coordinator's probe, or has finished a
demotion, has also published the position that it had afterwards.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Final

from lifecheck.probes import messages
from watchdog.log.writer import LogWriter
from watchdog.resources.services.replication.mariadb import MariadbServer
from watchdog.resources.services.replication.redis import RedisServer
from watchdog.resources.services.rules.payload import cut
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.positions import (
    DIVERGED,
    LagMeter,
    ReplicationSample,
    has_diverged,
    merged,
    missing,
)
from watchdog.resources.services.rules.promotion import PromotionChoice
from watchdog.resources.services.rules.state import AgentJob, ServiceState
from watchdog.resources.services.worker import Outcome
from watchdog.timing import clock

PERIOD_MS: Final = 1_000
URGENT_PERIOD_MS: Final = 50
"""The period during a handover, and in the first `URGENT_MS` of a failover."""
URGENT_MS: Final = 10_000
TIMEOUT_S: Final = 10
WHY_SIZE_MAX: Final = 100


class ReplicationWatch:
    """Keeps `service.replication` current. `wake` makes the runner take a step."""

    def __init__(
        self,
        service: ServiceState,
        planner: ServicePlanner,
        log: LogWriter,
        wake: Callable[[], None],
    ) -> None:
        self._service, self._planner, self._log, self._wake = service, planner, log, wake
        is_redis = service.plan.target.endswith("/redis")
        self._server = RedisServer(service.plan) if is_redis else MariadbServer(service.plan)
        self._lock = asyncio.Lock()
        self._due = asyncio.Event()
        self._meter = LagMeter()
        self._may_be_blocked = False
        self._was_urgent = False
        self._link_down: tuple[str, int] | None = None
        """The node to which the Redis replica has no link, and since when."""

    async def run(self) -> None:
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
        """Adapt the period to the planner's latest decision."""
        planner, choice = self._planner, self._choice
        is_urgent = planner.catch_up.is_active or any(
            peer.payload and peer.payload.is_catching_up for peer in planner.election.peers
        )
        is_urgent |= bool(self._service.probe_request and choice and choice.age_ms < URGENT_MS)
        if is_urgent != self._was_urgent:
            self._was_urgent = is_urgent
            self._due.set()

    async def poll(self) -> None:
        service = self._service
        if not service.is_up:
            self._may_be_blocked = service.is_blocked = False
            service.replication, service.broken_ms = ReplicationSample(), None
        elif not service.is_changing:
            leader = self._followed
            await self._sample()
            self._check_link(leader if leader == self._followed else "")
            if self._must_apply:
                service.monitor_now()
                self._wake()

    async def execute(self, job: AgentJob, run: Callable[[], Awaitable[Outcome]]) -> Outcome:
        """Run `job` through the agent (`run`), unless that would endanger the relay log."""
        service = self._service
        if job.verb == "monitor" and self._must_apply:
            await self.apply_relay_log()
            if service.replication.has_relay_log:
                return "running", ""
        if job.verb == "demote" and self._may_be_blocked:
            await self._sample(self._server.reject_writes)
        loss = await self._prepare_promotion() if job.verb == "promote" else ""
        state, why = await run()
        if state in ("running", "promoted") or (job.verb, state) == ("monitor", "failed"):
            await self._sample()
        if state == "promoted" and loss:
            service.why = loss
            self._log.error("service_writes_lost", service=service.plan.name, why=loss)
        # A lost primary can fail the monitor. A restart would drop the backlog, and keep this
        # replica out of the comparison of positions.
        sample = service.replication
        is_needed = sample.backlog or (sample.has_relay_log and sample.is_final)
        if (job.verb, state) == ("monitor", "failed") and is_needed:
            self._log.warning("service_not_following", service=service.plan.name, why=why)
            return "running", ""
        return state, why

    async def apply_relay_log(self) -> bool:
        """Stop receiving from a former primary. Return True if nothing is left to apply."""
        if not isinstance(self._server, MariadbServer):
            await self._sample(self._server.resume_replication)
            return not self._service.replication.backlog
        await self._sample(self._server.apply_relay_log)
        return self._service.replication.is_known and not self._service.replication.has_relay_log

    @property
    def _choice(self) -> PromotionChoice | None:
        return self._planner.promotion.choices.get(self._service.plan.name)

    @property
    def _must_apply(self) -> bool:
        """True if the coordinator wants to promote an instance, and this one still replicates."""
        service = self._service
        is_wanted = bool(service.probe_request) and service.status == "running"
        return is_wanted and service.replication.has_relay_log

    @property
    def _followed(self) -> str:
        """The node that this replica has synchronized with; "" if there is none."""
        service = self._service
        is_notifying = service.job is not None and service.job.verb == "follow"
        return service.followed if service.status == "running" and not is_notifying else ""

    async def _prepare_promotion(self) -> str:
        """Discard what an operator has given up. Return the known loss as text, or ""."""
        sample, choice = self._service.replication, self._choice
        if choice is None or not sample.is_known:
            return ""
        count = missing(merged(choice.source_position, sample.received), sample.applied)
        if isinstance(self._server, MariadbServer) and choice.tracker.rank.is_forced:
            await self._sample(self._server.discard_relay_log)
        amount = self._service.plan.lag_text(count)
        return f"the promotion lost at least {amount} that the old primary wrote" if count else ""

    async def _sample(self, action: Callable[[], Awaitable[None]] | None = None) -> None:
        """Run `action`, block or unblock the writes as the planner wants, and read the position."""
        service, server = self._service, self._server
        async with self._lock:
            now, choice = clock.now_ms(), self._choice
            source = choice.source_position if choice and choice.promoted else {}
            is_final = not (choice and choice.promoted)
            # Only `reject_writes` may end the block once the demotion has been decided.
            blocks = (
                service.must_block
                and not action
                and (self._may_be_blocked or service.status == "promoted")
            )
            try:
                async with asyncio.timeout(TIMEOUT_S):
                    await self._act(action, blocks=blocks)
                    sample = self._meter.measure(await server.sample(), source, now)
            except OSError as error:  # includes TimeoutError
                sample = ReplicationSample(why=str(error) or f"no answer within {TIMEOUT_S} s")
            is_redis = isinstance(server, RedisServer)
            if sample.is_known and has_diverged(source, sample.applied, is_redis=is_redis):
                sample = sample._replace(is_diverged=True, why=sample.why or DIVERGED)
            why = sample.why and cut(messages.clean(sample.why), WHY_SIZE_MAX)
            sample = sample._replace(is_final=is_final, why=why)
            if sample != service.replication or self._was_urgent:
                self._wake()
            is_broken = not sample.is_known or (sample.is_stopped and sample.lag > 0)
            is_broken |= sample.is_diverged and sample.is_receiving  # else it may be re-copying
            service.broken_ms = (service.broken_ms or now) if is_broken else None
            service.replication, service.sampled_ms = sample, now
            service.is_blocked, service.acknowledged = (
                blocks and sample.is_known,
                server.acknowledged,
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
        """Make a Redis replica follow again if its link stays down, which its monitor ignores.

        One sample is not enough: the link also drops just before this node learns of a handover.
        """
        service, sample = self._service, self._service.replication
        is_down = (
            isinstance(self._server, RedisServer) and sample.is_known and not sample.is_receiving
        )
        if not (leader and is_down):
            self._link_down = None
        elif self._link_down is None or self._link_down[0] != leader:
            self._link_down = leader, service.sampled_ms
        elif service.sampled_ms - self._link_down[1] >= PERIOD_MS:
            why = f"its replication link to {leader} is down"
            self._log.warning("service_not_following", service=service.plan.name, why=why)
            service.followed = ""
