"""A simulated cluster with `failover = "auto"`, and its liveness check."""

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from typing import Final

from tests.simulation.cluster_stop import CLEAN_STOP
from tests.simulation.context import Violation
from tests.simulation.faults import FAULTS
from tests.simulation.mix import Mix
from tests.simulation.postgresql.checkers import CommitChecker
from tests.simulation.postgresql.faults import FALLBACK_FAULTS, POSTGRES_FAULTS
from tests.simulation.postgresql.interfaces import simulated_io
from tests.simulation.postgresql.keeper_process import DRAIN_MS
from tests.simulation.postgresql.machine import PostgresMachine
from tests.simulation.postgresql.mix import DatabaseConfig
from tests.simulation.postgresql.server import FULL_SPEED, PostgresServer
from tests.simulation.postgresql.wal import Timeline
from tests.simulation.world import POLL_NS, World
from watchdog.core.messages import Release
from watchdog.plan.model import HANDOVER_MS
from watchdog.shell.settings import READY_WAIT_NS
from watchdog.timing.instant import MS, SECOND

COMMITS_RESUME: Final = "commits resume"
STANDBYS_FOLLOW: Final = "all standbys follow"
DELAY_RESTORED: Final = "a suspended apply delay is restored"
FALLBACK_ENDS: Final = "an outdated standby becomes promotable again"
HELD_NEEDLESSLY: Final = "an automatic failover holds no server"
RECOVERY_NS: Final = 150 * SECOND
"""Covers a slow start that began before the healing, the keeper's backoff, and an election."""


class PostgresWorld(World):
    """Starts with a primary on the first node, which all others follow. Close it after use."""

    faults = FAULTS | POSTGRES_FAULTS | FALLBACK_FAULTS
    machine_class = PostgresMachine

    def __init__(self, mix: Mix, database: DatabaseConfig, *, outcomes_only: bool = False) -> None:
        self.database = database
        self.first_timeline = Timeline()
        self.checker = CommitChecker(is_synchronous=database.confirmations > 0)
        self.checker.lag_max = database.lag_max if mix.two_node else None
        super().__init__(mix, outcomes_only=outcomes_only)
        self.servers: list[PostgresServer] = [m.postgres for m in self.machines if m.has_server]
        primary, *standbys = self.servers
        primary.data.has_standby_signal = False
        for server in standbys:
            server.upstream = primary.name
            if server.name == database.delayed_node:
                server.apply_delay_ns = database.apply_delay_ns
        primary.start()
        for server in standbys:
            self.heap.after(400 * MS, server.start)

    def _new_machine(self, name: str) -> PostgresMachine:
        handover_ns = (DRAIN_MS + HANDOVER_MS) * MS
        self.file = replace(
            self.file, ready_wait_ns=READY_WAIT_NS, preparation_ns=handover_ns, has_postgresql=True
        )
        return self.machine_class(self, name, self.file)

    def _watch_handovers(self) -> None:
        self.context.watch.sent.setdefault(Release, []).append(self.checker.on_release)

    @contextmanager
    def _judged(self) -> Iterator[None]:
        with simulated_io(), super()._judged():
            yield

    def run(self) -> None:
        """Wait until the cluster has formed, then run all rounds."""
        with closing(self):
            self.expect_replication()
            super().run()
            self.expect_full_recovery()

    def _expect_stopped_cleanly(self) -> None:
        for server in self.servers:
            is_killed = server.instance is None and "shut down" not in server.data.cluster_state
            if is_killed or server.accepts_writes:
                raise Violation(CLEAN_STOP, f"{server.name}: {server.describe()}")

    def close(self) -> None:
        """Unwind the keepers' coroutines."""
        for machine in self.machines:
            machine.keeper.stop()

    def _heal(self) -> None:
        """Long queries, paused replay and apply delays stay: they are not faults."""
        super()._heal()
        for server in self.servers:
            self.heal_server(server)

    @staticmethod
    def heal_server(server: PostgresServer) -> None:
        server.replay_speed, server.slowness_ns = FULL_SPEED, 0
        server.sync_ns, server.is_disk_hung = 0, False
        server.is_cut_off, server.has_clients = False, True
        server.lacks_volume, server.wal_errno = False, 0
        server.continue_postmaster()
        if server.instance is not None:
            server.instance.checkpointer_busy_until_ns = 0

    def make_synchronous(self, count: int = 1, listed: tuple[str, ...] = ("*",)) -> None:
        """From now on commits wait for `count` standbys, and none may be lost."""
        self.database = replace(self.database, standby_count=count, listed=listed)
        self.checker.is_synchronous = True
        for server in self.servers:
            server.machine.database, server.need = self.database, count
            if server.instance is not None:
                server.instance.has_reloaded = True
                server.instance.loaded_ns = server.machine.context.heap.now
                server.instance.has_list |= not server.is_checkpointer_busy

    def expect_progress(self) -> None:
        """Commits must resume without an operator, and reach every standby."""
        self._wait_for_drains()
        self.live_after_ns.append(self.expect_commits())
        self.expect_replication()

    def expect_full_recovery(self) -> None:
        """Once the operator lets all standbys replay, all must follow."""
        database = self.database
        awaits_replay = database.synchronous_commit == "remote_apply"
        stays_suspended = awaits_replay and database.standby_count > len(self.servers) - 2
        for server in self.servers:
            if server.name == database.delayed_node:
                if not stays_suspended:
                    self.wait_until(DELAY_RESTORED, lambda server=server: server.apply_delay_ns)
                server.apply_delay_ns = 0
            if server.instance is not None:
                server.instance.is_paused, server.instance.query_until_ns = False, 0
        self.advance(2 * POLL_NS)
        self.expect_replication()
        self.expect_current_standby()

    def expect_current_standby(self) -> None:
        """Wait until no keeper has stored that the standby is outdated."""

        def is_current() -> bool:
            return not any((one.keeper.stored.fallback_no or 0) % 2 for one in self.machines)

        self.wait_until(FALLBACK_ENDS, is_current)

    def expect_commits(self, limit_ns: int = RECOVERY_NS) -> int:
        """Wait for a commit through the VIP, and return how long that took."""
        start = self.heap.now
        self.wait_until(COMMITS_RESUME, lambda: self.checker.last_commit_ns > start, limit_ns)
        return self.heap.now - start

    def expect_replication(self) -> None:
        """Wait until every server that is not held back has flushed a new commit of the primary."""
        start = self.heap.now

        def is_replicated() -> bool:
            holder = self.holder
            if holder is None or not holder.postgres.accepts_writes:
                return False
            timeline = holder.postgres.instance.target
            commit = timeline.first_commit_after(timeline.begin, start)
            expected = (server for server in self.servers if not _is_held_back(server, timeline))
            flushed = min(server.data.flushed.get(timeline, 0) for server in expected)
            return commit is not None and flushed > commit

        self.wait_until(STANDBYS_FOLLOW, is_replicated)

    def _discard_split_data(self) -> None:
        """Run `quorumdog rejoin` where it is asked for. Only an operator's takeover may need it."""
        for server in self.servers:
            if server.machine.keeper.stored.provenance.is_split:
                if not any(machine.has_overruled for machine in self.machines):
                    raise Violation(HELD_NEEDLESSLY, f"{server.name} waits for an operator")
                server.machine.keeper.accept_loss("rejoin")

    def wait_until(
        self, checker: str, is_met: Callable[[], object], limit_ns: int = RECOVERY_NS
    ) -> None:
        """Let time pass until a condition holds. It is a violation if it does not in time."""
        deadline = self.heap.now + limit_ns
        while not is_met():
            if self.heap.now > deadline:
                states = "; ".join(self._describe(machine) for machine in self.machines)
                raise Violation(checker, f"not within {limit_ns // SECOND} s. {states}")
            self._discard_split_data()
            self.advance(POLL_NS)

    @staticmethod
    def _describe(machine: PostgresMachine) -> str:
        report = machine.keeper.link and machine.keeper.link.last_report
        verdict = (report.own.elsewhere or "eligible") if report else "no report"
        server = machine.postgres.describe() if machine.has_server else "witness"
        return f"{machine.name}: {server} [{verdict}]"


def _is_held_back(server: PostgresServer, timeline: Timeline) -> bool:
    """Unless commits wait, the keeper overrides only a query that blocks a timeline switch."""
    wait_event = server.instance and server.instance.wait_event
    if wait_event == "RecoveryConflictSnapshot":
        return server.instance.target is timeline
    return wait_event in ("RecoveryPause", "RecoveryApplyDelay")
