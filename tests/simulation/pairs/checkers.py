"""Checkers of the deciding vote. `never two on` and all other checkers apply to pairs too."""

from tests.simulation.checkers import DocumentedExceptions
from tests.simulation.context import SimulationContext, Violation
from tests.simulation.node_process import NodeProcess
from watchdog.core import effects as fx
from watchdog.core.messages import Grant, Hello
from watchdog.core.two_node.deciding_vote import VoteSource

WITHOUT_PEER = {s.value for s in VoteSource} - {VoteSource.GRANT.value, VoteSource.HANDOVER.value}


def _why_taken(event: fx.LogEvent) -> str | None:
    fields = dict(event.fields)
    return fields["why"] if event.name == "deciding_vote" and fields["held"] == "true" else None


class OneDecidingVote:
    """No two running processes have the deciding vote."""

    def __init__(self, context: SimulationContext) -> None:
        self._stage = context
        context.watch.sent.setdefault(Hello, []).append(self.saw_hello)
        context.watch.logged.append(self.saw_event)

    def saw_hello(self, process: NodeProcess, _: str, hello: Hello) -> None:
        if hello.deciding:
            self._look()

    def saw_event(self, _: NodeProcess, event: fx.LogEvent) -> None:
        if _why_taken(event):
            self._look()

    def _look(self) -> None:
        # In gateway mode the vote ends with the lease, which the process may notice later.
        machines = (m for m in self._stage.machines if m.mode_in_effect != "gateway")
        holders = [m.name for m in machines if m.has_deciding_vote]
        if len(holders) > 1:
            raise Violation("one deciding vote", f"{holders} have it")


class ModeSavedBeforeSent:
    """A node passes the deciding vote on only under a mode that would survive a boot."""

    def __init__(self, context: SimulationContext) -> None:
        self._stage = context
        context.watch.sent.setdefault(Grant, []).append(self.saw_grant)

    def saw_grant(self, process: NodeProcess, _: str, grant: Grant) -> None:
        record = self._stage.machines[process.index].durable
        if grant.two_node and (record is None or record.two_node != grant.two_node):
            text = f"{process.name} passes the deciding vote on before {grant.two_node} is durable"
            raise Violation("grant only after its fsync", text)


class ClockBehindAtTakeover:
    """Excuses a falling epoch if a node took over with a wall clock behind the latest term (T7)."""

    def __init__(self, context: SimulationContext, excuse: DocumentedExceptions) -> None:
        self._stage = context
        self._excuse = excuse
        context.watch.logged.append(self.saw_event)

    def saw_event(self, process: NodeProcess, event: fx.LogEvent) -> None:
        if _why_taken(event) not in WITHOUT_PEER:
            return
        self._stage.faults[f"takeover: {VoteSource(_why_taken(event)).name.lower()}"] += 1
        now = process.machine.clock.read(self._stage.heap.now)
        wall_ms = process.node._parts.bootstrap.unix_ms(now)
        self._excuse.saw_takeover(process.node._parts.store.term, wall_ms)
