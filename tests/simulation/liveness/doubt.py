"""Decides whether the data of a replicated service is in doubt, as far as the nodes could know.

It watches the modelled processes, links and disks, and reads nothing that the product has
concluded. The one exception is a stored claim, which binds the voters even if nothing came of it.
"""

from typing import Any, Final

from tests.simulation.liveness.faults import FOREVER_NS
from tests.simulation.services.checker import SAMPLE_NS
from tests.simulation.services.machine import ServiceMachine
from tests.simulation.services.mariadb import SemiSyncMariadb
from tests.simulation.services.redis import Redis, SnapshotRedis
from tests.simulation.services.server import Process, Server
from watchdog.timing.instant import SECOND

BETTER_DATA: Final = "a faulty machine reports writes that the healthy ones lack"
LEFT_BEHIND: Final = "the primary is gone, and no healthy replica was known to keep up with it"
UNWATCHED: Final = "the primary is gone, and its node has led without a report of its replicas"
OUT_OF_CONTACT: Final = "the primary is gone, and the quorum has not watched it to the end"
CLAIMED: Final = "an absent node has announced its promotion, and may have served"
OLD_SNAPSHOT: Final = "Redis has crashed without a log, and no current replica has kept running"
WROTE_ON: Final = "Redis has restarted with writes that nothing has compared with its replica"
CONFIRMER_GONE: Final = "MariaDB's primary is gone, and so is a relay log that may have commits"
GTID_MISSING: Final = "MariaDB has restarted, and its OCF agent lacks the GTID of another server"
REPLICAS_HIDDEN: Final = "the primary has crashed, and its node leads but can ask no replica"
SUCCESSOR_UNREAD: Final = "the successor's server runs, and no runner can read its position"
REPORT_NS: Final = 4 * SECOND
"""How long it may take until a replica's position is read, reported and stored."""


def is_operable(machine: ServiceMachine) -> bool:
    """Whether its daemon can report and store what it sees."""
    has_guardian = machine.guardian is not None and not machine.guardian.frozen
    is_stalled = FOREVER_NS in (machine.disk.sync_range_ns or ()) or machine.kernel.suspended
    return machine.is_responsive and has_guardian and not is_stalled


class DataDoubt:
    def __init__(self, world: Any) -> None:
        self._world = world
        self._primary: Server | None = None
        self._process: Process | None = None
        self._led_ns = 0
        """Until when the last primary may have served, for all that the others could see."""
        self._linked_ns: dict[Server, int] = {}
        self._current: dict[Server, tuple[int, Process]] = {}
        """When the primary's runner could last have known a replica to be current."""
        self._caught_up: dict[Server, Process] = {}
        self._disturbed_ns: dict[ServiceMachine, int] = {}
        self._sample()

    def _sample(self) -> None:
        world, now = self._world, self._world.heap.now
        world.heap.after(SAMPLE_NS, self._sample)
        if (primary := world.primary) and primary.process is not self._process:
            self._primary, self._process = primary, primary.process
            self._linked_ns, self._current = {}, {}
        if self._primary and (primary or self._primary.machine.kernel.held_epoch):
            is_watched = is_operable(self._primary.machine)
            if not is_watched or (primary and not primary.process.is_stalled):
                self._led_ns = now if self._is_heard(self._primary.machine) else self._led_ns
        working = [x for x in world.machines if is_operable(x) and world.is_network_fast]
        for machine in world.machines:
            peers = [x for x in working if x.reaches(machine)]
            if machine not in working or not (world.mix.two_node or world.is_quorum(peers)):
                self._disturbed_ns[machine] = now
        is_measured = primary and primary.machine in working
        linked = [x for x in world.servers if is_measured and x.machine in working]
        self._linked_ns = {x: self._linked_ns.get(x, now) for x in linked if _keeps_up(x, primary)}
        for server, since_ns in self._linked_ns.items():
            if now - since_ns >= REPORT_NS:
                self._current[server] = now, server.process
                self._caught_up[server] = server.process

    def _is_heard(self, machine: ServiceMachine) -> bool:
        return machine.is_serving or bool(machine.node and machine.node.is_coordinator)

    def reason(self, healthy: list[ServiceMachine], heard: list[ServiceMachine]) -> str:
        """Return why the `healthy` machines must not promote, or "". They hear from `heard`."""
        world, primary = self._world, self._primary
        servers = [x.server for x in healthy if x.has_services]
        if world.primary in servers:
            return ""
        best = max(map(_received, servers))
        if any(_received(x) > best for x in world.servers if any(map(x.machine.reaches, healthy))):
            return BETTER_DATA
        if primary in servers and primary.process is self._process:
            return self._claim(heard)
        current = [x for x in servers if self._was_current(x, self._led_ns)]
        has_survivor = any(x.process is self._current[x][1] for x in current)
        if isinstance(primary, SnapshotRedis) and primary.has_crashed and not has_survivor:
            return OLD_SNAPSHOT
        since_ns = self._led_ns - REPORT_NS
        was_away = any(self._disturbed_ns.get(x, 0) > since_ns for x in healthy)
        if primary in servers:
            return self._claim(heard) or self._awaited_gtid(healthy, heard) or self._after_restart()
        if not current:
            return LEFT_BEHIND if primary.machine in heard else UNWATCHED
        replicas = (x for x in world.servers if x is not primary)
        if isinstance(primary, SemiSyncMariadb) and any(self._is_lost(x, heard) for x in replicas):
            return CONFIRMER_GONE
        return OUT_OF_CONTACT if was_away else self._kept_lead(healthy)

    def _kept_lead(self, healthy: list[ServiceMachine]) -> str:
        """Return why a faulty coordinator without a primary cannot name a better node."""
        servers = self._world.servers
        for server in (x for x in servers if x.machine not in healthy and _leads(x.machine)):
            machine, runner = server.machine, server.machine.keeper.loop
            if server is not self._primary:
                if server.process and (runner is None or runner.is_frozen):
                    return SUCCESSOR_UNREAD
            elif is_operable(machine) and not (server.process or server.can_start):
                peers = (x.machine for x in servers if x is not server)
                return "" if any(map(machine.reaches, peers)) else REPLICAS_HIDDEN
        return ""

    def _is_lost(self, replica: Server, heard: list[ServiceMachine]) -> bool:
        """Whether it cannot be asked, or has not caught up since its last start."""
        run = replica.process
        if run is None or run.is_stalled or replica.machine not in heard:
            return True
        is_deaf = replica.refuses_queries or replica.ignores_queries
        return is_deaf or run is not self._caught_up.get(replica)

    def _was_current(self, server: Server, at_ns: int) -> bool:
        return server in self._current and at_ns - self._current[server][0] < REPORT_NS

    def _claim(self, heard: list[ServiceMachine]) -> str:
        newest = max((x.keeper.stored_record for x in heard), key=lambda record: record.key)
        return CLAIMED if newest.is_claim and all(x.name != newest.primary for x in heard) else ""

    def _awaited_gtid(self, healthy: list[ServiceMachine], heard: list[ServiceMachine]) -> str:
        """The agent's own guard: the primary may have crashed with settings that lose commits."""
        primary = self._primary
        if not isinstance(primary, SemiSyncMariadb) or primary.machine.plan.is_builtin:
            return ""
        servers = self._world.servers
        absent = sum(
            x.machine not in heard or x.process is None or x.process.is_stalled
            for x in servers
            if x.machine not in healthy
        )
        has_survivor = any(
            x.process and x.process is self._caught_up.get(x)
            for x in servers
            if x.machine in healthy
        )
        return GTID_MISSING if absent > has_survivor else ""

    def _after_restart(self) -> str:
        """Redis has lost its offset, so only the time of its last write relates it to a replica."""
        primary, servers = self._primary, self._world.servers
        if not isinstance(primary, Redis):
            return ""
        if isinstance(primary, SnapshotRedis) and len(servers) > 2:
            return OLD_SNAPSHOT if self._have_restarted(servers) > 1 else ""
        others = [x for x in servers if x is not primary]
        survivors = [x for x in others if x.process and x.process.has_replicated]
        is_compared = all(self._was_current(x, primary.data.modified_ns) for x in survivors)
        return "" if is_compared else WROTE_ON

    def _have_restarted(self, servers: list[Server]) -> int:
        return sum(not (x.process and x.process.has_replicated) for x in servers)


def _leads(machine: ServiceMachine) -> bool:
    node = machine.node
    return bool(node and node.is_coordinator and not (node.frozen or machine.kernel.suspended))


def _keeps_up(server: Server, primary: Server) -> bool:
    is_linked = server.replicates_from(primary) and not server.process.is_stalled
    return is_linked and len(primary.data.written) - len(server.data.written) < 5


def _received(server: Server) -> int:
    """Count the acknowledged writes that it has."""
    history = server.process.received if server.process else server.data.written
    return sum(write.is_in(history) for write in server.checker.acknowledged)
