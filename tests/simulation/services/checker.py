"""Checks each promotion against the acknowledged writes. It reads none of the runner's state.

Replication is asynchronous, so a new primary may lack writes. Unless an operator has chosen it, it
must have each acknowledged write that still exists on some disk, if

- the write is older than the cluster, or the server itself had held it for `NOTICE_NS`;
- the server has not received it for `NOTICE_NS`, while the primary served with a quorum;
- or a server that has been running and within reach for `NOTICE_NS` has received it, and
  the runner can read its position.

What remains is the documented loss: the last seconds.
"""

from collections import deque
from typing import Any, Final

from tests.simulation.context import Violation
from tests.simulation.services.data import History, Write
from tests.simulation.services.server import Process, Server
from watchdog.timing.instant import MS, SECOND

ONE_PRIMARY: Final = "never two primaries"
EXISTING_DATA: Final = "data from before the first start is kept"
REPLACED_DATA: Final = "lost or older data is not promoted"
LEFT_BEHIND: Final = "a replica that was left behind is not promoted"
BEST_REPLICA: Final = "a failover keeps what a running server has received"
OVERWRITTEN: Final = "a replica is not overwritten with older data"
NOTICE_NS: Final = 10 * SECOND
SAMPLE_NS: Final = 100 * MS


class WriteChecker:
    def __init__(self, world: Any) -> None:
        self._world = world
        self.acknowledged: dict[Write, int] = {}
        """When each write returned; without those that a promotion was allowed to lose."""
        self.last_write_ns = -1
        self.heirs: set[Server] = set()
        """The servers whose data is clearly the right one: the service must return with them."""
        self._forced: set[Server] = set()
        self._since: dict[tuple[object, ...], int] = {}
        self._recent: dict[Server, deque[History]] = {}
        self._held: dict[Server, History] = {}
        self._due_ns = 0
        """A replica that lacks an earlier write has been left behind."""
        self._current: set[Process] = set()
        """The processes that have been the latest primary, or its steady replica."""

    def sample(self) -> None:
        """Track for how long each condition of the guarantee has held."""
        world, now = self._world, self._world.heap.now
        world.heap.after(SAMPLE_NS, self.sample)
        awake = [x for x in world.machines if x.is_responsive and world.is_network_fast]
        facts = [("hears", a, b) for a in awake for b in awake if a.reaches(b)]
        primary = world.primary
        voters = [x for x in awake if primary and x.reaches(primary.machine)]
        can_record = primary and primary.machine in voters and world.is_quorum(voters)
        leased_by = [x for x in world.machines if primary and x.votes_for(primary.machine)]
        is_serving = primary and not (primary.process.is_stalled or primary.is_disk_full)
        if is_serving and world.is_network_fast and world.is_quorum(leased_by):
            facts.append(("notices", primary.process))
        for server in world.servers if can_record else ():
            is_linked = server is primary or server.replicates_from(primary)
            if is_linked and server.machine in voters and _lag(server, primary) < 5:
                facts.append(("steady", server, primary.process))
        self._since = {fact: self._since.get(fact, now) for fact in facts}
        for server in world.servers if primary else ():
            self._judge(server, primary)

    def _judge(self, server: Server, primary: Server) -> None:
        recent = self._recent.setdefault(server, deque(maxlen=NOTICE_NS // SAMPLE_NS))
        recent.append(server.data.synced)
        if self._has_lasted("steady", server, primary.process):
            self._held[server] = recent[0]
            self._current.add(server.process)
            self.heirs.add(server)
            self._forced.discard(server)
        elif server is not primary:
            self.heirs.discard(server)
        if self._has_lasted("notices", primary.process):
            self._due_ns = self._world.heap.now - NOTICE_NS

    def _has_lasted(self, *fact: object) -> bool:
        now = self._world.heap.now
        return now - self._since.get(fact, now) >= NOTICE_NS

    def on_acknowledged(self, write: Write) -> None:
        running = (x for x in self._world.servers if x.process)
        holders = [x for x in running if write.is_in(x.process.received)]
        if len(holders) == 1 and holders[0].machine.is_stale:
            return  # no replica has confirmed it, and only fencing stops a resumed machine
        self.acknowledged[write] = self.last_write_ns = self._world.heap.now

    def on_forced(self, server: Server) -> None:
        self._forced.add(server)

    def on_overwritten(self, server: Server, source: Server) -> None:
        for write in self.lacking(source):
            if write.is_in(server.data.written):
                self._fail(OVERWRITTEN, f"{server.name} loses write {write.number}")

    def on_promoted(self, server: Server) -> None:
        if sum(x.is_primary and not x.machine.kernel.suspended for x in self._world.servers) > 1:
            self._fail(ONE_PRIMARY, f"{server.name} was promoted")
        for write in self.lacking(server):
            if server not in self._forced and (rule := self._broken_rule(server, write)):
                age_s = (self._world.heap.now - self.acknowledged[write]) / SECOND
                self._fail(rule, f"{server.name} lacks write {write.number} of {age_s:.1f} s ago")
            del self.acknowledged[write]
        self._forced.discard(server)
        self.heirs, self._current = {server}, {server.process}

    def lacking(self, server: Server) -> list[Write]:
        return [write for write in self.acknowledged if not write.is_in(server.data.written)]

    def _broken_rule(self, server: Server, write: Write) -> str:
        servers, written_ns = self._world.servers, self.acknowledged[write]
        for other in servers if self._world.engine.plan.lag_unit else ():
            is_heard = self._has_lasted("hears", server.machine, other.machine)
            if is_heard and other.process in self._current and write.is_in(other.process.received):
                return BEST_REPLICA
        disks = (disk for x in servers for disk in (x.data, x.unmounted) if disk)
        if not any(write.is_in(disk.written) for disk in disks):
            return ""
        if not written_ns:
            return EXISTING_DATA
        if write.is_in(self._held.get(server, ())):
            return REPLACED_DATA
        return LEFT_BEHIND if written_ns < self._due_ns else ""

    def _fail(self, rule: str, text: str) -> None:
        # Raised outside the runner, whose cleanup must not hide it.
        self._world.heap.after(0, _raise, Violation(rule, f"{text}. {self._world.describe()}"))


def _lag(server: Server, primary: Server) -> int:
    return len(primary.data.written) - len(server.data.written)


def _raise(violation: Violation) -> None:
    raise violation
