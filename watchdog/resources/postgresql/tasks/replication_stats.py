"""Collects what `status` shows of the local server, and publishes its problems."""

import asyncio
import contextlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from watchdog.log.writer import LogWriter
from watchdog.plan.model import PostgresqlPlan
from watchdog.resources.postgresql import binaries, diverged_wal, files, postmaster
from watchdog.resources.postgresql.rules import clients, readiness, requirements, stats
from watchdog.resources.postgresql.rules.readiness import ObservedProblem
from watchdog.resources.postgresql.rules.stats import LeaseTimes
from watchdog.resources.postgresql.tasks.cluster_state import ClusterState, ReadinessProblem
from watchdog.resources.postgresql.tasks.sampler import ServerSampler
from watchdog.status import postgresql
from watchdog.status.postgresql import NodeProblem

INSPECT_EVERY_MS: Final = 10_000
INSPECT_S: Final = 5.0


class ReplicationStats:
    """Samples the local server for `status`. `members` maps nodes with a server to addresses."""

    def __init__(
        self,
        plan: PostgresqlPlan,
        user: str,
        node: str,
        members: Mapping[str, str],
        limits: LeaseTimes,
        state: ClusterState,
        log: LogWriter,
    ) -> None:
        self._plan = plan
        self._data = Path(plan.data)
        self._node = node
        self._members = members
        self._limits = limits
        self._state = state
        self._log = log
        self._sampler = ServerSampler(self._data, user)
        lag_max = None if plan.lag_max_mib is None else plan.lag_max_mib << 20
        self._rules = readiness.ReadinessRules(node, members, state, lag_max)
        self._grace = readiness.GraceFilter()
        self._since = stats.SynchronousSince()
        self._progress = stats.StandbyProgress()
        self._inspect_due_ms = 0
        self._installation: list[ReadinessProblem] = []
        self._inspection: asyncio.Future[None] | None = None
        self._notices: list[str] = []
        self._can_rewind = True
        self._memory = 0
        self._listener_pid = 0

    async def poll(self, now_ms: int) -> dict[str, Any]:
        """Return the server's problems, advice and (if it answers) statistics for `status`."""
        reached = self._state.reached if self._state.primary else None
        sample = await self._sampler.sample(now_ms)
        progress = self._progress.update(sample, reached, now_ms)
        self._state.loaded_at = self._sampler.loaded_at if sample else None
        if self._inspection is None or self._inspection.done():
            loop = asyncio.get_running_loop()
            self._inspection = loop.run_in_executor(None, self._inspect, now_ms)
            with contextlib.suppress(TimeoutError):  # a hung disk must still be reported
                await asyncio.wait_for(asyncio.shield(self._inspection), INSPECT_S)
        facts: dict[str, Any] = {}
        if sample:
            self._publish_settings(is_standby=sample["role"] == "standby")
            self._publish_listener()
            awaits_delay = sample["replay_delayed"] and not sample["streaming"]
            self._state.publish(readiness.DELAY_KEY, awaits_delay or None)
            others = {node: at for node, at in self._members.items() if node != self._node}
            facts = stats.facts(sample, others, self._rules.standby_names(), self._since) | progress
            facts["failover"] = "auto" if self._plan.takes_over else "off"
        if not self._plan.takes_over:
            advice = [f"{problem.cause}; {problem.remedy}" for problem in self._installation]
            return facts | {"advice": advice, postgresql.KEY: self._publish_problems(facts, now_ms)}
        if "synchronous" in facts:
            self._state.publish(postgresql.SYNCHRONOUS_KEY, self._rules.confirming(facts))
        problems = self._publish_problems(facts, now_ms)
        return facts | {"advice": self._advice(facts), postgresql.KEY: problems}

    def _inspect(self, now_ms: int) -> None:
        self._notices = list(diverged_wal.notices(self._data))
        if now_ms >= self._inspect_due_ms:
            self._inspect_due_ms = now_ms + INSPECT_EVERY_MS
            self._inspect_installation()

    def _inspect_installation(self) -> None:
        found = list(requirements.version_problems(postmaster.major_version(self._data)))
        server = self._sampler.server
        if self._plan.takes_over and server is not None:
            self._memory = postmaster.memory_of(server.pid)
            with contextlib.suppress(OSError, ValueError):
                installed = binaries.installed(self._data)
                found += requirements.program_problems(installed, self._plan.rejoin)
                control = files.control_of(self._data)
                self._can_rewind = control.can_rewind
                free = files.free_space(self._data)
                is_primary = self._state.primary == self._node
                found += requirements.space_problems(
                    free, control.segment_size, is_primary=is_primary
                )
                found += requirements.rejoin_problems(
                    self._plan.rejoin,
                    files.unreadable_entries(self._data),
                    can_rewind=self._can_rewind,
                )
        self._installation = found

    def _publish_listener(self) -> None:
        server = self._sampler.server
        if server is not None and server.pid != self._listener_pid:
            self._listener_pid, listener = server.pid, None
            with contextlib.suppress(OSError):
                listener = [
                    server.port,
                    postmaster.bound_addresses(server)[: clients.ADDRESSES_MAX],
                ]
            self._state.publish(clients.LISTENER_KEY, listener)

    def _publish_settings(self, *, is_standby: bool) -> None:
        running, in_files, *_ = self._sampler.settings
        self._state.restore_command = running.get("restore_command", "")
        limits, coming = readiness.limits_of(running), readiness.limits_of({**running, **in_files})
        self._state.publish(readiness.LIMITS_KEY, limits)
        self._state.publish(readiness.NEXT_LIMITS_KEY, None if coming == limits else coming)
        name = stats.standby_name(running, self._node, is_standby=is_standby)
        self._state.publish(readiness.NAME_KEY, name)

    def _publish_problems(self, facts: Mapping[str, Any], now_ms: int) -> list[dict[str, str]]:
        state = self._state
        findings = [
            *(ObservedProblem(self._node, problem) for problem in self._installation),
            *self._rules.findings(facts, self._sampler.settings, self._sampler.failure),
            *(ObservedProblem(self._node, one, readiness.BRIEF_MS) for one in state.problems),
            *(ObservedProblem(*one, readiness.BRIEF_MS) for one in state.peer_problems.items()),
        ]
        if not self._plan.takes_over:
            is_primary = state.primary == self._node
            findings = [x for x in findings if is_primary and x.problem.code in postgresql.OUTAGES]
        elif state.restore_problem is not None:  # it explains all others
            findings = [ObservedProblem(self._node, state.restore_problem)]
        lasting = self._grace.update(findings, now_ms, state.primary, is_paused=state.is_paused)
        rows = postgresql.encode(NodeProblem(one.node, *one.problem) for one in lasting)
        before = postgresql.decode(state.published.get(postgresql.KEY))
        self._log_changes(before, postgresql.decode(rows))
        state.publish(postgresql.KEY, rows)
        return rows

    def _log_changes(self, before: list[NodeProblem], now: list[NodeProblem]) -> None:
        for node, code, cause, remedy in sorted(set(now) - set(before)):
            self._log.warning(
                "postgresql_problem", subject=node, code=code, why=cause, remedy=remedy
            )
        for node, code in sorted({one[:2] for one in before} - {one[:2] for one in now}):
            self._log.info("postgresql_problem_cleared", subject=node, code=code)

    def _advice(self, facts: Mapping[str, Any]) -> list[str]:
        if self._state.is_unprepared:
            return []
        found = self._state.advice
        found += self._notices
        if facts:
            found += self._rules.advice(self._sampler.settings)
            found += stats.advice(
                facts,
                [*self._members, *self._rules.standby_names().values()],
                memory=self._memory,
                limits=self._limits,
                can_rewind=self._can_rewind,
            )
        return found

    def close(self) -> None:
        self._sampler.close()
