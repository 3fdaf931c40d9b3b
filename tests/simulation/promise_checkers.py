"""Checkers of promises: never shortened, never moved back, and only one at a time.

A voter's obligation is computed from the requests that it got and the answers that it gave, by its
own clock. A promise ends only by time, by a RELEASE that the voter got, or by a loss of power
followed by a sit-out. It lasts as long as its holder may be escalated, even if the timings of their
files differ.
"""

from dataclasses import dataclass

from tests.simulation.checkers import Watched
from tests.simulation.context import SimulationContext, Violation
from tests.simulation.node_process import NodeProcess
from watchdog.core import events
from watchdog.core.messages import Beacon, Grant, Release, Tenure, Vote
from watchdog.core.settings import LENT_MAX_MS
from watchdog.timing.instant import MS, Instant, elapsed_lo

Round = tuple[Tenure, int]
RATES = (1010, 990)
"""The rates of two clocks may differ this much, in thousandths."""
ASKED_MAX = 1024
"""After a freeze, a node with a slow disk gets seconds of beacons at once."""


def owed_ns(own_ns: int, hard_ns: int) -> int:
    """Return the minimum length of a promise: the voter's own setting, and more than `hard`."""
    fast, slow = RATES
    return max(own_ns, -(-hard_ns * fast // slow))


@dataclass(slots=True)
class OutstandingPromise:
    """A promise to support only `tenure` until `since` + `length_ns` on the slower clock."""

    tenure: Tenure
    since: Instant
    length_ns: int


class PromiseIsKept:
    """While a promise stands, the voter grants no other node and sends no round of its own."""

    def __init__(self, context: SimulationContext) -> None:
        self._debts: dict[int, dict[str, OutstandingPromise]] = {}
        self._asked: dict[int, dict[Round, tuple[Instant, int]]] = {}
        """When each round arrived first, and how long its holder may be on."""
        watch = context.watch
        watch.handled.setdefault(events.MessageReceived, []).append(self.handled)
        watch.sent.setdefault(Grant, []).append(self.saw_grant)
        watch.sent.setdefault(Vote, []).append(self.own_round)
        watch.sent.setdefault(Beacon, []).append(self.own_round)
        watch.sent.setdefault(Release, []).append(self.released_own)
        watch.process_started.append(self.saw_start)

    def saw_start(self, process: NodeProcess) -> None:
        """A new process has forgotten its promises. `SitsOut` checks its sit-out instead."""
        self._debts[process.index] = {}
        self._asked[process.index] = {}

    def handled(self, process: NodeProcess, event: events.MessageReceived) -> None:
        """A request may lead to a promise, and a RELEASE ends one."""
        message = event.message
        kind = type(message)
        if kind is Beacon or kind is Vote:
            assert isinstance(message, (Beacon, Vote))
            self._note(process, message)
        elif kind is Release:
            assert isinstance(message, Release)
            self._forgive(process, message.tenure)

    def _note(self, process: NodeProcess, message: Beacon | Vote) -> None:
        if isinstance(message, Vote) and message.transfer is not None:
            self._forgive(process, message.transfer)
        asked = self._asked[process.index]
        key = (message.tenure, message.round)
        if key not in asked:
            now = process.machine.clock.read(process.context.heap.now)
            asked[key] = now, message.hard_ms * MS
            if len(asked) > ASKED_MAX:
                del asked[next(iter(asked))]

    def _forgive(self, process: NodeProcess, over: Tenure) -> None:
        debts = self._debts[process.index]
        debt = debts.get(over.node)
        if debt is not None and debt.tenure.inc == over.inc and debt.tenure.no <= over.no:
            del debts[over.node]

    def saw_grant(self, process: NodeProcess, _: str, grant: Grant) -> None:
        """A voter promises."""
        now = process.machine.clock.read(process.context.heap.now)
        asked = self._asked[process.index].get((grant.tenure, grant.round))
        if asked is None:
            raise Violation("promise is kept", f"{process.name} grants what it was not asked")
        self._check_other_debts(process, grant.tenure, now)
        self._owe(process, grant.tenure, *asked)

    def own_round(self, process: NodeProcess, _: str, message: Vote | Beacon) -> None:
        """A candidate or coordinator relies on its own promise."""
        now = process.machine.clock.read(process.context.heap.now)
        self._check_other_debts(process, message.tenure, now)
        self._owe(process, message.tenure, now, message.hard_ms * MS)

    def released_own(self, process: NodeProcess, _: str, release: Release) -> None:
        """A node has ended a tenure of its own."""
        self._forgive(process, release.tenure)

    def _check_other_debts(self, process: NodeProcess, tenure: Tenure, now: Instant) -> None:
        for node, debt in self._debts[process.index].items():
            if node in {process.name, tenure.node}:
                continue
            left = debt.length_ns - elapsed_lo(now, debt.since)
            if left > 0:
                raise Violation(
                    "promise is kept",
                    f"{process.name} supports {tenure.node}, owes {node} {left / 1e6:.1f} ms more",
                )

    def _owe(self, process: NodeProcess, tenure: Tenure, since: Instant, hard_ns: int) -> None:
        length_ns = owed_ns(process.settings.timing.promise_ns, hard_ns)
        debts = self._debts[process.index]
        debt = debts.get(tenure.node)
        if debt is None or debt.since < since:
            debts[tenure.node] = OutstandingPromise(tenure, since, length_ns)


class PromiseIsNewer:
    """Only a newer round renews a promise. The round granted last may be granted again."""

    def __init__(self, context: SimulationContext) -> None:
        self._last: dict[tuple[bytes, bytes], tuple[int, int]] = {}
        context.watch.sent.setdefault(Grant, []).append(self.saw_grant)

    def saw_grant(self, process: NodeProcess, _: str, grant: Grant) -> None:
        """A voter promises."""
        key = (process.inc, grant.tenure.inc)
        this = (grant.tenure.no, grant.round)
        last = self._last.get(key, (0, 0))
        if this < last:
            raise Violation(
                "promise is renewed by newer rounds only",
                f"{process.name} grants {this} of {grant.tenure.node} after {last}",
            )
        self._last[key] = this


class ReleasedStaysReleased:
    """After the RELEASE of a tenure, a voter promises nothing more to it."""

    def __init__(self, context: SimulationContext) -> None:
        self._over: dict[tuple[bytes, bytes], int] = {}
        context.watch.handled.setdefault(events.MessageReceived, []).append(self.handled)
        context.watch.sent.setdefault(Grant, []).append(self.saw_grant)

    def handled(self, process: NodeProcess, event: events.MessageReceived) -> None:
        """A RELEASE ends a tenure, and all earlier ones of that process."""
        message = event.message
        if type(message) is Release:
            key = (process.inc, message.tenure.inc)
            self._over[key] = max(self._over.get(key, -1), message.tenure.no)

    def saw_grant(self, process: NodeProcess, _: str, grant: Grant) -> None:
        """A voter promises."""
        tenure = grant.tenure
        if tenure.no <= self._over.get((process.inc, tenure.inc), -1):
            raise Violation(
                "a released tenure gets no promise",
                f"{process.name} grants tenure {tenure.no} of {tenure.node}, which is over",
            )


class SitsOut:
    """A restarted node neither votes nor campaigns while a promise from before may be valid."""

    def __init__(self, context: SimulationContext) -> None:
        context.watch.sent.setdefault(Grant, []).append(self.saw_grant)
        context.watch.sent.setdefault(Vote, []).append(self.saw_vote)

    def saw_grant(self, process: NodeProcess, _: str, grant: Grant) -> None:
        """Only votes are forbidden: a node with intact state may grant beacons."""
        if grant.is_vote:
            self._look(process)

    def saw_vote(self, process: NodeProcess, _: str, vote: Vote) -> None:
        """A candidate votes for itself."""
        self._look(process)

    def _look(self, process: NodeProcess) -> None:
        now = process.machine.clock.read(process.context.heap.now)
        gone = elapsed_lo(now, process.born)
        if gone < process.settings.timing.promise_ns:
            raise Violation("sits out", f"{process.name} votes {gone / 1e6:.1f} ms after its start")


class ForgottenPromises:
    """A new process supports no other node while the promise of an earlier one may still be used.

    Exceptions: the process of its holder is gone, or an old copy of the state was put back.
    """

    def __init__(self, context: SimulationContext) -> None:
        self._stage = context
        self._hard: dict[Tenure, int] = {}
        self._given: dict[int, dict[bytes, dict[Tenure, tuple[Instant, int]]]] = {}
        context.watch.sent.setdefault(Vote, []).append(self.asks)
        context.watch.sent.setdefault(Beacon, []).append(self.asks)
        context.watch.sent.setdefault(Grant, []).append(self.grants)
        context.watch.state_gone.append(self.state_gone)

    def asks(self, process: NodeProcess, _: str, message: Vote | Beacon) -> None:
        """Record how long a round lets its sender stay escalated. The sender supports itself."""
        self._hard[message.tenure] = message.hard_ms * MS
        if isinstance(message, Vote):
            self._look(process, message.tenure.node)

    def grants(self, process: NodeProcess, _: str, grant: Grant) -> None:
        """A voter promises."""
        if grant.is_vote:
            self._look(process, grant.tenure.node)
        now = process.machine.clock.read(self._stage.heap.now)
        given = self._given.setdefault(process.index, {}).setdefault(process.inc, {})
        given[grant.tenure] = now, self._hard.get(grant.tenure, 0)

    def state_gone(self, machine: Watched, how: str) -> None:
        """An old copy may know only of shorter promises, and perhaps no peer knows better."""
        if how == "old copy":
            self._given.pop(machine.index, None)

    def _look(self, process: NodeProcess, supported: str) -> None:
        now = process.machine.clock.read(self._stage.heap.now)
        fast, slow = RATES
        for inc, given in self._given.get(process.index, {}).items():
            for tenure, (since, hard_ns) in given.items():
                if inc == process.inc or tenure.node == supported or self._is_gone(tenure):
                    continue
                if elapsed_lo(now, since) * slow < hard_ns * fast:
                    raise Violation(
                        "forgotten promises stand",
                        f"{process.name} supports {supported}, an earlier process {tenure.node}",
                    )

    def _is_gone(self, tenure: Tenure) -> bool:
        return all(m.node is None or m.node.inc != tenure.inc for m in self._stage.machines)


class PromiseCoversHard:
    """A voter's promise outlasts the hard deadline of the lease holder."""

    def __init__(self, context: SimulationContext) -> None:
        self._hard: dict[Tenure, int] = {}
        context.watch.sent.setdefault(Vote, []).append(self.asked)
        context.watch.sent.setdefault(Beacon, []).append(self.asked)
        context.watch.sent.setdefault(Grant, []).append(self.saw_grant)

    def asked(self, process: NodeProcess, _: str, message: Vote | Beacon) -> None:
        """Record how long a round lets its sender stay escalated."""
        self._hard[message.tenure] = process.settings.timing.hard_ns

    def saw_grant(self, process: NodeProcess, _: str, grant: Grant) -> None:
        """A voter promises."""
        hard = self._hard.get(grant.tenure, 0)
        promise = max(process.settings.timing.promise_ns, LENT_MAX_MS * MS)
        fast, slow = RATES
        if promise * slow < hard * fast:
            raise Violation(
                "promise covers hard",
                f"{process.name} promises {promise} ns to {grant.tenure.node} with hard {hard} ns",
            )
