"""Checkers: what must never happen in any run. Each is a small object.

A checker only looks at what processes send, save and hold. `never two on` has no exception. A term
that is won twice, or an epoch that falls, is allowed and counted only in a run that
`DocumentedExceptions` accepts: these are the cases in docs/internals/election.md, section 4, rules
4 and 6. The checkers of promises are in `promise_checkers`.
"""

from bisect import bisect_left
from typing import Protocol

from tests.simulation.context import SimulationContext, Violation
from tests.simulation.guardian_process import GuardianProcess
from tests.simulation.keeper import Keeper
from tests.simulation.kernel import Kernel
from tests.simulation.member_checkers import is_majority
from tests.simulation.node_process import NodeProcess
from watchdog.child import packets
from watchdog.core import effects as fx
from watchdog.core.messages import GONE_NO, Beacon, Grant, Release, Tenure, Vote
from watchdog.terms import PAIR_STEP


class Watched(Protocol):
    """The view of a machine that checkers get."""

    context: SimulationContext
    index: int
    name: str
    kernel: Kernel
    keeper: Keeper
    node: NodeProcess | None
    guardian: GuardianProcess | None
    durable: fx.HardState | None

    @property
    def is_on(self) -> bool:
        """Whether the machine's guardian reports that it may be escalated."""

    @property
    def is_serving(self) -> bool:
        """Whether clients get an answer."""


class NeverTwoOn:
    """Two machines never serve the VIP or are escalated at once. See `kernel` for the exemption."""

    def __init__(self, context: SimulationContext) -> None:
        self._stage = context
        context.watch.held.append(self.look)

    def look(self, _: Watched) -> None:
        """Check the invariant after a machine has acquired something."""
        machines = [m for m in self._stage.machines if not m.is_stale]
        on = [m.name for m in machines if m.is_on and not m.kernel.exempt]
        serving = [m.name for m in machines if m.is_serving]
        if len(on) > 1 or len(serving) > 1:
            raise Violation("never two on", f"on: {on}, serving the VIP: {serving}")


class NeverTwoPrimaries:
    """At no instant do the database servers of two machines accept writes under a lease.

    A machine on which guardian and sentinel are both stopped or dead is exempt: only a hardware
    watchdog, or the clean-up that the service manager runs, can stop its server.
    """

    def __init__(self, context: SimulationContext) -> None:
        self._stage = context
        context.watch.held.append(self.look)

    def look(self, _: Watched) -> None:
        """Check the invariant after a machine has acquired something."""
        primaries = [m.name for m in self._stage.machines if m.has_guarded_primary]
        if len(primaries) > 1:
            raise Violation("never two primaries", f"{primaries}")


class DocumentedExceptions:
    """Decides whether a term won twice, or a decreasing epoch, is a documented exception."""

    def __init__(self, context: SimulationContext) -> None:
        self._stage = context
        self._lost: set[str] = set()
        self._old_copy = self._forgot = self._took_over_behind = False
        self._recovering: set[str] = set()
        self._highest = 0
        context.watch.state_gone.append(self.state_gone)
        context.watch.saved.append(self.saw_record)

    def state_gone(self, machine: Watched, how: str) -> None:
        """A disk was wiped or damaged, or an old copy was put back."""
        if how == "old copy":
            self._old_copy = True
        self._lost.add(machine.name)
        self._recovering.add(machine.name)

    def saw_term(self, term: int) -> None:
        """A node leads in this term."""
        self._highest = max(self._highest, term)

    def saw_takeover(self, known_term: int, wall_ms: int) -> None:
        """A node of a pair continues without its peer, and skips terms by its wall clock."""
        self._took_over_behind |= max(known_term + PAIR_STEP, wall_ms) <= self._highest

    def saw_record(self, machine: Watched, record: fx.HardState) -> None:
        """The first record after a loss has the term with which the node recovered."""
        if machine.name in self._recovering:
            self._recovering.remove(machine.name)
            self._forgot = self._forgot or record.term < self._highest

    def or_raise(self, checker: str, text: str) -> None:
        """Count the case if it is documented. Otherwise it is a violation."""
        context = self._stage
        offsets = context.wall_offsets_ms
        wrong_walls = max(offsets) != min(offsets)
        most = 2 * len(self._lost) > len(offsets)
        if not (
            self._old_copy or self._took_over_behind or (wrong_walls and (most or self._forgot))
        ):
            raise Violation(checker, text)
        context.excused[checker] += 1


class OneWinnerPerTerm:
    """Only one node ever leads in a term."""

    def __init__(self, context: SimulationContext, excuse: DocumentedExceptions) -> None:
        self._excuse = excuse
        self._leader: dict[int, str] = {}
        context.watch.sent.setdefault(Beacon, []).append(self.saw_beacon)
        context.watch.changed_state.append(self.saw_change)

    def saw_beacon(self, process: NodeProcess, _: str, beacon: Beacon) -> None:
        """The sender of a beacon leads."""
        self._leads(beacon.term, process.name)

    def saw_change(self, process: NodeProcess, change: fx.StateChanged) -> None:
        """A node that reports COORDINATOR leads."""
        if change.new == "COORDINATOR":
            self._leads(change.term, process.name)

    def _leads(self, term: int, name: str) -> None:
        self._excuse.saw_term(term)
        first = self._leader.setdefault(term, name)
        if first != name:
            self._leader[term] = name
            text = f"term {term} is led by {first} and by {name}"
            self._excuse.or_raise("one winner per term", text)


class EpochsRise:
    """The fencing token of an escalation is higher than those of all earlier tenures."""

    def __init__(self, context: SimulationContext, excuse: DocumentedExceptions) -> None:
        self._excuse = excuse
        self._last: tuple[int, str] = (0, "")
        context.watch.accepted.append(self.saw_claim)

    def saw_claim(self, machine: Watched, claim: packets.Extend | packets.Escalate) -> None:
        """Check a guardian that has escalated."""
        if type(claim) is not packets.Escalate:
            return
        last, who = self._last
        self._last = (claim.epoch, machine.name)
        if claim.epoch < last or (claim.epoch == last and machine.name != who):
            text = f"epoch {claim.epoch} of {machine.name} after {last} of {who}"
            self._excuse.or_raise("epochs only rise", text)


class KeeperAgrees:
    """No guardian escalates in an epoch for which its resource manager has not reported ready."""

    def __init__(self, context: SimulationContext) -> None:
        context.watch.accepted.append(self.saw_claim)

    def saw_claim(self, machine: Watched, claim: packets.Extend | packets.Escalate) -> None:
        """Check a guardian that has escalated."""
        if type(claim) is not packets.Escalate or machine.node is None:
            return
        if machine.node.settings.has_keeper and claim.epoch not in machine.keeper.agreed:
            text = f"{machine.name} has the VIPs in epoch {claim.epoch}"
            raise Violation("the keeper agrees first", text)


class WorkEndsFirst:
    """A planned resignation names a successor only after local resources have stopped cleanly."""

    def __init__(self, context: SimulationContext) -> None:
        self._stage = context
        context.watch.sent.setdefault(Release, []).append(self.saw_release)

    def saw_release(self, process: NodeProcess, _: str, release: Release) -> None:
        """A tenure has ended."""
        if not process.settings.has_keeper or not release.was_on or release.successor is None:
            return
        ended = self._stage.machines[process.index].keeper.ended
        if not release.prepared or ended.get(release.prepared) != release.successor:
            text = f"{process.name} resigns for {release.successor}: {release.reason}"
            raise Violation("work ends before the lead moves", text)


class SavedBeforeSent:
    """What a VOTE or GRANT relies on is durable on the disk of its sender."""

    def __init__(self, context: SimulationContext) -> None:
        self._stage = context
        self._hard_ms: dict[Tenure, int] = {}
        context.watch.sent.setdefault(Vote, []).append(self.saw_vote)
        context.watch.sent.setdefault(Beacon, []).append(self.saw_beacon)
        context.watch.sent.setdefault(Grant, []).append(self.saw_grant)

    def saw_beacon(self, _: NodeProcess, peer: str, beacon: Beacon) -> None:
        """Record how long the lease holder may stay escalated."""
        self._hard_ms[beacon.tenure] = beacon.hard_ms

    def saw_vote(self, process: NodeProcess, _: str, vote: Vote) -> None:
        """A VOTE needs its term, and the node's vote for itself."""
        self._hard_ms[vote.tenure] = vote.hard_ms
        record = self._stage.machines[process.index].durable
        if record is None or (record.term, record.voted_for) != (vote.term, process.name):
            self._fail(process, f"VOTE of term {vote.term}", record)

    def saw_grant(self, process: NodeProcess, _: str, grant: Grant) -> None:
        """Check that a GRANT's term, promise length and, if it answers a VOTE, vote are durable."""
        record = self._stage.machines[process.index].durable
        if record is None or record.term < grant.term:
            self._fail(process, f"GRANT of term {grant.term}", record)
        elif grant.is_vote and (record.term, record.voted_for) != (grant.term, grant.tenure.node):
            self._fail(process, f"GRANT of a vote of term {grant.term}", record)
        elif record.max_promise_ms < max(
            process.settings.timing.promise_ms, self._hard_ms.get(grant.tenure, 0)
        ):
            self._fail(process, "GRANT of a longer promise", record)

    def _fail(self, process: NodeProcess, what: str, record: fx.HardState | None) -> None:
        kept = f"term {record.term}, vote {record.voted_for}" if record else "nothing"
        raise Violation(
            "grant only after its fsync", f"{process.name} says {what}; durable is {kept}"
        )


class TermNeverFalls:
    """The term on a disk never falls, unless the disk was changed from outside."""

    def __init__(self, context: SimulationContext) -> None:
        self._terms: dict[int, int] = {}
        context.watch.saved.append(self.saw_save)
        context.watch.state_gone.append(self.gone)

    def saw_save(self, machine: Watched, record: fx.HardState) -> None:
        """A record is durable."""
        last = self._terms.get(machine.index, 0)
        if record.term < last:
            raise Violation("terms only rise", f"{machine.name} saved {record.term} after {last}")
        self._terms[machine.index] = record.term

    def gone(self, machine: Watched, _: str) -> None:
        """The disk was changed from outside."""
        self._terms.pop(machine.index, None)


class ReleaseAfterOff:
    """A RELEASE or exit release is sent only after its tenure's final de-escalation."""

    def __init__(self, context: SimulationContext) -> None:
        self._stage = context
        self._over: dict[bytes, int] = {}
        context.watch.sent.setdefault(Release, []).append(self.saw_release)
        context.watch.exit_release_sent.append(self.saw_will)
        context.watch.accepted.append(self.saw_claim)

    def saw_release(self, process: NodeProcess, _: str, release: Release) -> None:
        """A node reports that one of its tenures has ended."""
        inc = release.tenure.inc
        if inc == process.inc:
            self._ended(self._stage.machines[process.index], inc, release.tenure.no)

    def saw_will(self, machine: Watched, inc: bytes) -> None:
        """Check an exit release, which ends all tenures of an incarnation."""
        if machine.node is not None and machine.node.inc == inc:
            raise Violation("release only after off", f"will of the living node {machine.name}")
        self._ended(machine, inc, GONE_NO)

    def _ended(self, machine: Watched, inc: bytes, no: int) -> None:
        if no <= self._over.get(inc, -1):
            return  # a repeated copy
        if machine.is_on or machine.is_serving:
            raise Violation("release only after off", f"{machine.name} releases and is on")
        self._over[inc] = no

    def saw_claim(self, machine: Watched, claim: packets.Extend | packets.Escalate) -> None:
        """Check a guardian that escalates, or extends its lease, for a tenure."""
        node = machine.node
        if node is not None and claim.no <= self._over.get(node.inc, -1):
            raise Violation("release only after off", f"{machine.name}: tenure {claim.no} is back")


class OffByHard:
    """A running guardian has de-escalated by the hard deadline of its tenure."""

    def __init__(self, context: SimulationContext) -> None:
        self._stage = context
        context.watch.went_off.append(self.off)

    def off(self, machine: Watched) -> None:
        """Check the time at which a guardian reports its de-escalation."""
        if not machine.kernel.exempt and machine.kernel.was_late(self._stage.heap.now):
            raise Violation("off by hard", f"{machine.name} was on after its hard bound")


class GateShutsByHard:
    """The gate is never armed beyond the hard bound, even if the process was stopped before."""

    def __init__(self, context: SimulationContext) -> None:
        self._stage = context
        context.watch.armed.append(self.armed)

    def armed(self, machine: Watched) -> None:
        """The kernel has accepted a lease."""
        if machine.kernel.is_armed_beyond_hard(self._stage.heap.now):
            raise Violation("gate shuts by hard", f"{machine.name} was armed too late")


class LeaseIsCovered:
    """A guardian is escalated only while a quorum has granted its tenure a round since `s`.

    The node's own weight counts until it grants another node, which ends all its earlier tenures.
    """

    def __init__(self, context: SimulationContext) -> None:
        self._stage = context
        self._newest: dict[Tenure, dict[str, int]] = {}
        self._claimed: dict[bytes, int] = {}
        self._lent: dict[bytes, int] = {}
        self._deciding: set[bytes] = set()
        """The processes that have had the deciding vote of a pair since their last grant."""
        context.watch.logged.append(self.saw_event)
        context.watch.sent.setdefault(Grant, []).append(self.saw_grant)
        context.watch.sent.setdefault(Vote, []).append(self.saw_vote)
        context.watch.accepted.append(self.saw_claim)

    def saw_event(self, process: NodeProcess, event: fx.LogEvent) -> None:
        if event.name == "deciding_vote" and ("held", "true") in event.fields:
            self._deciding.add(process.inc)

    def saw_vote(self, process: NodeProcess, _: str, vote: Vote) -> None:
        """A node claims a tenure."""
        self._claimed[process.inc] = vote.tenure.no

    def saw_grant(self, process: NodeProcess, _: str, grant: Grant) -> None:
        """A voter has promised."""
        self._deciding.discard(process.inc)
        self._lent[process.inc] = self._claimed.get(process.inc, 0)
        newest = self._newest.setdefault(grant.tenure, {})
        sent = grant.sent.raw_ns
        if newest.get(process.machine.address, -1) < sent:
            newest[process.machine.address] = sent

    def saw_claim(self, machine: Watched, claim: packets.Extend | packets.Escalate) -> None:
        """A guardian counts its lease from `s`."""
        node = machine.node
        if node is None:
            return
        newest = self._newest.get(Tenure(node.name, node.inc, claim.no), {})
        have = {address for address, sent in newest.items() if sent >= claim.s.raw_ns}
        if claim.no > self._lent.get(node.inc, -1):
            have.add(machine.address)
        # The last lease under a list may reach the guardian after the next list was made. So the
        # list before counts too, but not for a round that was sent after that.
        lists = node.lists[max(0, bisect_left(node.listed_ns, claim.s.raw_ns) - 1) :]
        if node.inc in self._deciding and machine.address in have and any(m.pair for m in lists):
            return  # `OneDecidingVote` checks that
        if not any(is_majority(have, membership) for membership in lists):
            raise Violation(
                "lease is covered", f"{node.name} counts from {claim.s}, grants: {newest}"
            )
