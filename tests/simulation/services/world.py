"""A simulated cluster with a replicated service, its operator, and its liveness check."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from typing import Final

from tests.simulation.context import Violation
from tests.simulation.faults import FAULTS
from tests.simulation.mix import Mix
from tests.simulation.pairs.checkers import ClockBehindAtTakeover
from tests.simulation.pairs.ethernet import Ethernet
from tests.simulation.pairs.faults import PAIR_FAULTS
from tests.simulation.services.checker import NOTICE_NS, WriteChecker
from tests.simulation.services.data import DataDirectory, extended, is_prefix
from tests.simulation.services.faults import FURTHER_FAULTS, SERVICE_FAULTS
from tests.simulation.services.interfaces import simulated_io
from tests.simulation.services.machine import ServiceMachine
from tests.simulation.services.mariadb import Mariadb
from tests.simulation.services.mix import Engine
from tests.simulation.services.redis import Redis
from tests.simulation.services.server import Server
from tests.simulation.world import World
from watchdog.timing.instant import MS, SECOND

SERVICE_RETURNS: Final = "the service returns on all servers"
FORCED: Final = "forced promotion"
INCOMPARABLE: Final = "choice among incomparable servers"
POLL_NS: Final = 250 * MS
OPERATOR_NS: Final = 15 * SECOND
RECOVERY_NS: Final = 180 * SECOND
"""Covers the timeouts of a start and a notification that began before the healing."""


class ServiceWorld(World):
    """`existing` has the number of writes that each server has made alone. Close it after use."""

    network_class = Ethernet

    def __init__(self, mix: Mix, engine: Engine, existing: Sequence[int] = ()) -> None:
        self.engine, self.checker = engine, WriteChecker(self)
        self.faults = (PAIR_FAULTS if mix.two_node else FAULTS) | SERVICE_FAULTS | FURTHER_FAULTS
        super().__init__(mix)
        self.servers: list[Server] = [x.server for x in self.machines if x.has_services]
        self.amnesiac: ServiceMachine | None = None
        self.may_skip_terms = bool(mix.two_node)
        """Only a takeover or a recovery from lost state may leave a former primary held."""
        self.damaged: set[Server] = set()
        """The servers whose files were lost or replaced since the service was last complete."""
        self.backups: dict[Server, DataDirectory] = {}
        for server, count in zip(self.servers, existing, strict=False):
            server.data.synced = server.data.written = extended((), server.id, count)
            self.checker.acknowledged |= dict.fromkeys(server.data.written, 0)
        self.checker.heirs = {x for x in self.servers if not self.checker.lacking(x)}
        self.checker.sample()

    def _new_machine(self, name: str) -> ServiceMachine:
        handover_ns = self.engine.plan.handover_ms * MS
        self.file = replace(
            self.file, has_service=True, ready_wait_ns=0, preparation_ns=handover_ns
        )
        return ServiceMachine(self, name, self.file)

    def _watch_outcomes(self) -> None:
        super()._watch_outcomes()
        if self.mix.two_node:
            ClockBehindAtTakeover(self.context, self.excuse)

    def _watch_handovers(self) -> None:
        """`WriteChecker` judges their result."""

    @contextmanager
    def _judged(self) -> Iterator[None]:
        with simulated_io(), super()._judged():
            yield

    @property
    def primary(self) -> Server | None:
        awake = (server for server in self.servers if not server.machine.kernel.suspended)
        return next((server for server in awake if server.is_primary), None)

    @property
    def is_network_fast(self) -> bool:
        network = self.network
        return not (network.loss or network.stall or network.is_tcp_stalled)

    def is_quorum(self, machines: Sequence[ServiceMachine]) -> bool:
        votes = sum(machine.own_entry.weight for machine in machines)
        is_majority = 2 * votes > sum(member.weight for member in self.file.members)
        return is_majority or any(machine.has_deciding_vote for machine in machines)

    def run(self) -> None:
        with closing(self):
            self.expect_progress()
            super().run()

    def close(self) -> None:
        """Unwind the runners' coroutines."""
        for machine in self.machines:
            machine.keeper.stop()

    def heal(self) -> None:
        while any(machine.is_kept_down for machine in self.machines):
            self.advance(SECOND)
        super().heal()

    def _heal(self) -> None:
        super()._heal()
        for server in self.servers:
            server.heal()
            if server.unmounted is not None and not server.data.written:
                server.shut_down()
                self.checker.heirs.discard(server)
                server.data = server.unmounted
                server.trace("mounted")
            server.unmounted = None

    def expect_progress(self) -> None:
        self._wait_for_drains()
        self.live_after_ns.append(self.expect_service())
        if self.heals < self.mix.rounds:
            self.take_backups()

    def take_backups(self) -> None:
        """Also wait until they are outdated, and the checker counts all servers as steady."""
        self.advance(2 * SECOND)
        self.backups = {server: server.data.copy() for server in self.servers}
        self.advance(NOTICE_NS + 2 * SECOND)
        self.amnesiac = None

    def expect_service(self) -> int:
        """Wait until a new write has reached every server, and return how long that took."""
        start, acknowledged = self.heap.now, self.checker.acknowledged

        def is_replicated() -> bool:
            ends = (x.data.written[-1] if x.data.written else None for x in self.servers)
            return all(acknowledged.get(write, 0) > start for write in ends)

        while not self.wait_until(is_replicated, OPERATOR_NS):
            if self.heap.now - start > RECOVERY_NS:
                raise Violation(SERVICE_RETURNS, self.describe())
            self._operate()
        self.damaged.clear()
        return self.heap.now - start

    def wait_until(self, is_met: Callable[[], object], limit_ns: int) -> bool:
        deadline = self.heap.now + limit_ns
        while not is_met() and self.heap.now < deadline:
            self.advance(POLL_NS)
        return bool(is_met())

    def _operate(self) -> None:
        """Do what the manual asks for after a repair. Choose data only if no rule can."""
        best = min(self.servers, key=lambda server: len(self.checker.lacking(server)))
        best.machine.keeper.command("start")
        best.machine.keeper.command("reset")
        if primary := self.primary:
            for server in self.servers:
                if self.may_skip_terms:
                    server.machine.keeper.command("rejoin")
                if isinstance(server, Mariadb) and server is not primary:
                    _repair_replica(server, primary)
        elif not self.checker.heirs or self._is_incomparable:
            self.context.faults[INCOMPARABLE if self.checker.heirs else FORCED] += 1
            best.machine.keeper.command("promote")

    @property
    def _is_incomparable(self) -> bool:
        """No voter saw the end of the primary, which has since lost its position or its files."""
        waits = self.describe()
        suspects = self.servers if issubclass(self.engine.server, Redis) else self.damaged
        if "lost or replaced" in waits and any(map(self.is_claimed_for, self.damaged)):
            return True  # it may have been promoted, and have served
        if any(f"with its data on {x.name}," in waits for x in self.damaged):
            return self._has_lost_relay_log
        return any(f"cannot be compared: {server.name} " in waits for server in suspects)

    @property
    def _has_lost_relay_log(self) -> bool:
        """Besides the damaged primary, a second server has restarted."""
        return sum(x.starts > 1 for x in self.servers) > 1

    def is_claimed_for(self, server: Server) -> bool:
        """Return True if the newest record announces `server` as a primary without replicas."""
        newest = max((x.keeper.stored_record for x in self.machines), key=lambda record: record.key)
        return newest.is_claim and newest.primary == server.name and not newest.replicas

    def describe(self) -> str:
        states = [f"{server.name}: {server.describe()}" for server in self.servers]
        waits = {x.keeper.link.waiting for x in self.machines if x.keeper.link}
        return "; ".join([*states, *sorted(waits - {""})])


def _repair_replica(server: Mariadb, primary: Server) -> None:
    is_foreign = server.data.stamp and server.data.stamp.is_foreign
    if is_foreign or not is_prefix(server.data.written, primary.data.written):
        server.kill()
        server.data = DataDirectory()
        server.trace("rebuilt")
    elif server.process and server.is_configured:
        server.is_applying = True
