"""Checkers for lost state and membership: which nodes may promise, and under which member list.

A node without intact state stays silent until its sit-out period and recovery are over. A node uses
a member list only if its configuration has it, and a new one only when the old one has no quorum
left.
"""

from tests.simulation.checkers import Watched
from tests.simulation.context import SimulationContext, Violation
from tests.simulation.node_process import NodeProcess
from watchdog.core import effects as fx
from watchdog.core.messages import Beacon, Grant, StateRequest, Tenure, Vote
from watchdog.timing.instant import elapsed_lo


class LostMemoryWaits:
    """A node without intact state sits out, recovers, and only then promises anything."""

    def __init__(self, context: SimulationContext) -> None:
        self._blank: dict[int, NodeProcess] = {}
        context.watch.process_started.append(self.saw_start)
        context.watch.sent.setdefault(Grant, []).append(self.said)
        context.watch.sent.setdefault(Vote, []).append(self.said)
        context.watch.sent.setdefault(StateRequest, []).append(self.asks)
        context.watch.saved.append(self.saw_save)

    def saw_start(self, process: NodeProcess) -> None:
        """A process has started, with its state or without."""
        self._blank.pop(process.index, None)
        if process.loaded.amnesiac:
            self._blank[process.index] = process

    def saw_save(self, machine: Watched, record: fx.HardState) -> None:
        """Treat the first record of a node without state as its recovery."""
        process = self._blank.get(machine.index)
        if process is None or record.voted_for is None:
            return
        self._sat_out(process, "recovers")
        del self._blank[machine.index]

    def asks(self, process: NodeProcess, _: str, request: StateRequest) -> None:
        """Check a node without state that queries its peers."""
        if self._blank.get(process.index) is process:
            self._sat_out(process, "asks")

    def said(self, process: NodeProcess, _: str, message: Vote | Grant) -> None:
        """A node votes or grants."""
        if self._blank.get(process.index) is process:
            text = f"{process.name} has no memory and says {type(message).__name__}"
            raise Violation("lost memory waits", text)

    def _sat_out(self, process: NodeProcess, what: str) -> None:
        now = process.machine.clock.read(process.context.heap.now)
        if elapsed_lo(now, process.born) < process.settings.timing.promise_ns:
            text = f"{process.name} {what} before it has sat out a promise"
            raise Violation("lost memory waits", text)


class MembersAgree:
    """A voter promises a tenure only if the two have had the same list of members."""

    def __init__(self, context: SimulationContext) -> None:
        self._digests: dict[Tenure, set[bytes]] = {}
        self._agreed: set[tuple[bytes, Tenure]] = set()
        context.watch.sent.setdefault(Vote, []).append(self.asked)
        context.watch.sent.setdefault(Beacon, []).append(self.asked)
        context.watch.sent.setdefault(Grant, []).append(self.saw_grant)

    def asked(self, process: NodeProcess, _: str, message: Vote | Beacon) -> None:
        """A node claims a tenure, under its own digest."""
        self._digests.setdefault(message.tenure, set()).add(message.digest)

    def saw_grant(self, process: NodeProcess, _: str, grant: Grant) -> None:
        """A voter promises."""
        if (process.inc, grant.tenure) in self._agreed:
            return
        own = {used.digest(process.settings.cluster_id) for used in process.lists}
        if own.isdisjoint(self._digests.get(grant.tenure, own)):
            text = f"{process.name} grants {grant.tenure.node} under another list of members"
            raise Violation("members agree", text)
        self._agreed.add((process.inc, grant.tenure))


class MembershipMovesTogether:
    """A node uses a new list only when the rest of the old one is no longer a quorum of it."""

    def __init__(self, context: SimulationContext) -> None:
        self._stage = context
        self._old: dict[int, NodeProcess] = {}
        context.watch.process_started.append(self.saw_start)
        context.watch.saved.append(self.saw_save)

    def saw_start(self, process: NodeProcess) -> None:
        """A process has started in the middle of a change of members."""
        self._old.pop(process.index, None)
        if process.settings.old_members and not process.loaded.amnesiac:
            self._old[process.index] = process

    def saw_save(self, machine: Watched, record: fx.HardState) -> None:
        """A record without the old list: from now on the node uses the new one."""
        process = self._old.get(machine.index)
        if process is None or record.old_members:
            return
        del self._old[machine.index]
        old = dict(process.settings.old_members or ())
        left = sum(w for name, w in old.items() if not self._has_moved(name, record.digest))
        if 2 * left > sum(old.values()):
            text = f"{machine.name} obeys the new list while {left} of {old} have the old one"
            raise Violation("membership moves together", text)

    def _has_moved(self, name: str, digest: bytes) -> bool:
        machine: Watched = next(m for m in self._stage.machines if m.name == name)
        if machine.durable is not None:
            return machine.durable.digest == digest
        node = machine.node
        return node is None or node.settings.digest == digest
