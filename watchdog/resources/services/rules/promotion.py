"""The state of all promotable services on this node, and the step that advances it.

Each observation renews the facts (`survey`), the records (`recorder`) and then the `decision`.
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple, assert_never

from watchdog.resources.services.rules import (
    candidates,
    decision,
    former_primary,
    last_write,
    recorder,
    survey,
    transitions,
)
from watchdog.resources.services.rules.blockers import Blocker, Cause
from watchdog.resources.services.rules.choice import (
    PromotionChoice,
)
from watchdog.resources.services.rules.contact import PeerContact
from watchdog.resources.services.rules.decision import Cluster, Decision, Verdict
from watchdog.resources.services.rules.payload import (
    DataRank,
    RecordCopy,
    RunnerInputs,
    ServiceRecord,
    ServicesPayload,
)
from watchdog.resources.services.rules.rank import (
    PROMOTIONS_PER_EPOCH,
    LocalData,
    Writing,
    before_writes,
    discarded,
    forced,
    promotion_of,
    ranks_after_reboot,
)
from watchdog.resources.services.rules.recorder import Claiming, Recorder, Serving
from watchdog.resources.services.rules.state import (
    ServiceState,
)


class Observed(NamedTuple):
    services: Mapping[str, ServiceState]
    wanted: Collection[str]
    """The services that a coordinator must run."""
    election: RunnerInputs
    now: int
    silent: Collection[str] = ()
    """The peers that are reachable, but have long sent no service state."""


class Claimed(NamedTuple):
    """All else is ready for a promotion on this node."""

    name: str
    election: RunnerInputs


class Saved(NamedTuple):
    copies: Mapping[str, RecordCopy]


class Forced(NamedTuple):
    name: str
    epoch: int


class Discarded(NamedTuple):
    name: str


Event = Observed | Claimed | Saved | Forced | Discarded


class PromotionState(NamedTuple):
    """Whether this node may promote the services, which must all move together."""

    me: str
    stored: Mapping[str, DataRank]
    """The ranks from the state file, until the first step."""
    recorders: Mapping[str, Recorder]
    choices: Mapping[str, PromotionChoice] = {}
    contact: PeerContact = PeerContact()
    absent: Mapping[str, int] = {}
    """For how long each silent member has been missing, counting only time with a quorum."""
    now: int = 0
    decisions: Mapping[str, Decision] = {}
    """For each wanted service, in start order."""
    stored_removed: tuple[str, ...] = ()
    """`removed` from the state file, until the first step."""

    @property
    def removed(self) -> tuple[str, ...]:
        """The former servers that may still have the only other copy of a commit."""
        names = (name for choice in self.choices.values() for name in choice.removed)
        return tuple(sorted({*self.stored_removed, *names}))

    @property
    def ineligible(self) -> Blocker | None:
        """Why another node should be the coordinator."""
        why = next((x.why for x in self.decisions.values() if x.verdict is Verdict.YIELD), None)
        return why._replace(remedy=None) if why else None

    @property
    def waiting(self) -> Blocker | None:
        """Why a coordinator on this node must neither promote nor take the VIPs."""
        return next((x.why for x in self.decisions.values() if not x.allows_vips), None)

    @property
    def wanted(self) -> list[PromotionChoice]:
        return [choice for choice in self.choices.values() if not choice.is_disabled]

    @property
    def ranks(self) -> dict[str, DataRank]:
        """How recent the local data of each service is, for the peers."""
        return {**self.stored} | {name: x.rank for name, x in self.choices.items()}

    @property
    def durable_ranks(self) -> dict[str, DataRank]:
        """The ranks for the state file.

        A promotion waits until its claim is in that file. The same write marks a Redis without an
        append-only file, so that no power failure can leave it with writes but without the mark.
        """
        claimed = {
            name: before_writes(x.data, x.service)
            for name, x in self.choices.items()
            if isinstance(self.recorders[name].phase, Claiming)
        }
        return ranks_after_reboot(self.ranks | claimed)

    @property
    def is_starting(self) -> bool:
        """True until all local instances of the promotable services are running.

        The VIPs wait for this, because Redis accepts writes while its agent is still starting it.
        """
        return not all(choice.service.is_up for choice in self.wanted)

    @property
    def takeover_objection(self) -> str:
        """Why this node of a pair could not promote even if its peer were off; "" if it could."""
        stale = (x for x in self.wanted if x.unseen and not x.rank.is_forced)
        return next((f"{x.unseen} may have newer data of {x.service.plan.name}" for x in stale), "")

    def has_promoted(self, epoch: int) -> bool:
        """Return True if this node has promoted a service in the coordinator term `epoch`."""
        first = epoch * PROMOTIONS_PER_EPOCH
        return any(x.is_source and promotion_of(x) >= first for x in self.ranks.values())

    def awaited_write(
        self, name: str, election: RunnerInputs, silent: Collection[str]
    ) -> Cause | None:
        """Return None once a quorum has stored this node's claim, or an operator has insisted.

        Even then the mark of `durable_ranks` must be on the local disk first.
        """
        kept, choice = self.recorders[name], self.choices[name]
        assert kept.phase == Claiming(election.epoch), f"a promotion in {kept.phase}"
        if not choice.rank.is_forced:
            return None if kept.is_confirmed(election, silent) else Cause.CLAIM_NOT_STORED
        needs_mark = before_writes(choice.data, choice.service).unlogged
        return Cause.MARK_NOT_STORED if needs_mark and kept.stored != kept.wanted else None

    def is_ready(self, node: str) -> bool:
        """Return True if all services run on `node`, and may be promoted there."""
        return all(candidates.is_ready(choice, node) for choice in self.wanted)

    def objection(self, node: str) -> Blocker | None:
        """Return why not all services could be promoted on `node`."""
        return next(filter(None, (candidates.objection(x, node) for x in self.wanted)), None)

    def hold(self, name: str) -> Blocker | None:
        """Return why the service has no primary until an operator chooses one."""
        return decision.hold(self.choices[name]) if name in self.decisions else None

    def successor(self, eligible: Collection[str]) -> str:
        """Return the `eligible` peer with the highest promotion scores; "" if none, or a tie."""
        scores = {
            node: [choice.instances[node].row.score or 0 for choice in self.wanted]
            for node in eligible
            if self.wanted and self.is_ready(node)
        }
        best = [node for node, own in scores.items() if own == max(scores.values())]
        return best[0] if len(best) == 1 else ""

    def is_held(self, name: str) -> bool:
        return name in self.choices and self.choices[name].is_held

    def must_stay_stopped(self, name: str) -> bool:
        """Return True if a start of the service here could destroy the data of its replicas."""
        return name in self.choices and former_primary.must_stay_stopped(self.choices[name])


def restored(me: str, stored: ServicesPayload) -> PromotionState:
    recorders = {name: recorder.restored(name, copy) for name, copy in stored.records.items()}
    contact = PeerContact(peer_takeover_ms=stored.takeover_ms)
    return PromotionState(
        me, stored.ranks, recorders, contact=contact, stored_removed=stored.removed
    )


def step(state: PromotionState, event: Event) -> PromotionState:
    new = _with_event(state, event)
    _check_invariants(state, new)
    return new


def _check_invariants(old: PromotionState, new: PromotionState) -> None:
    for name, kept in new.recorders.items():
        before, choice = old.recorders.get(name, kept), new.choices.get(name)
        transitions.check(transitions.RECORD, before.phase, kept.phase)
        assert kept.wanted >= before.wanted, f"the record of {name} went back"
        if isinstance(kept.phase, Serving):
            assert isinstance(choice and choice.data.role, Writing), f"{name} has no primary here"
        if isinstance(kept.phase, Claiming):
            assert (kept.wanted.is_claim, kept.wanted.primary) == (True, new.me), (
                f"{name} has no claim"
            )


def _with_event(state: PromotionState, event: Event) -> PromotionState:
    choices, recorders = {**state.choices}, {**state.recorders}
    match event:
        case Observed():
            return _decided(_observed(state, event), event.election)
        case Claimed(name, election):
            choice = choices[name]
            assert election.epoch, f"a claim of {name} without the lease"
            assert state.me in choice.admitted, f"a claim of {name} against the record"
            complete = {node: choice.instances[node] for node in (state.me, *choice.complete)}
            recorders[name] = recorder.claim(recorders[name], complete, election)
        case Saved(copies):
            for name in recorders.keys() & copies.keys():
                recorders[name] = recorder.saved(recorders[name], copies[name].record)
        case Forced(name, epoch):
            choice = choices[name]
            choices[name] = choice._replace(data=forced(choice.data, epoch, is_held=choice.is_held))
        case Discarded(name):
            choices[name] = choices[name]._replace(data=discarded(choices[name].data))
        case _:
            assert_never(event)
    return state._replace(choices=choices, recorders=recorders)


def _observed(state: PromotionState, event: Observed) -> PromotionState:
    services, wanted, election, now, _ = event
    choices = {
        name: _choice_of(state, service, services)
        for name, service in services.items()
        if service.plan.where == "promoted"
    }
    absent = _absent(state, election, now) if choices else {}
    is_promoted = any(choice.promoted == state.me for choice in choices.values())
    may_exclude = any(services[name].plan.excludes_replicas for name in choices)
    contact = state.contact.with_deadline(election, now) if may_exclude else state.contact
    may_retry = may_exclude and all(
        services[x].plan.excludes_replicas and not services[x].unsafe_settings for x in choices
    )
    contact = contact.after(election, now, is_promoted=is_promoted, may_retry=may_retry)
    recorders = {}
    for name in dict.fromkeys((*choices, *election.witnessed)):
        kept = state.recorders.get(name) or Recorder(name, ServiceRecord(), ServiceRecord())
        kept = recorder.listen(kept, election, now)
        if (choice := choices.get(name)) is None:
            recorders[name] = recorder.follow(kept, election)
            continue
        service = services[name]
        choice = choice._replace(service=service, absent=absent, is_disabled=name not in wanted)
        choice = survey.refreshed(choice, kept, election, now, is_current=contact.is_current)
        kept, reached_ms = _recorded(kept, choice, event), choice.data.receipts.reached_ms
        if choice.data.is_excluding:
            kept = recorder.exclude(kept, choice.rank.generation, election)
        kept = last_write.closed(kept, service, choice.rank, len(election.servers))
        kept = recorder.pulse(kept, reached_ms, election, now, is_active=service.epoch > 0)
        choices[name], recorders[name] = choice, kept
    return PromotionState(state.me, {}, recorders, choices, contact, absent, now)


def _choice_of(
    state: PromotionState, service: ServiceState, services: Mapping[str, ServiceState]
) -> PromotionChoice:
    """A service that a reload has only renamed keeps its rank."""
    name, instance = service.plan.name, service.plan.instance
    same = {n: x for n, x in state.choices.items() if x.service.plan.instance == instance}
    if name in same:
        return same[name]
    renamed = (
        x.rank
        for n, x in same.items()
        if n not in services or services[n].plan.instance != instance
    )
    rank = state.ranks.get(name) or next(renamed, DataRank())
    removed = dict.fromkeys(state.removed, 0)
    return PromotionChoice(state.me, service, LocalData(rank), removed=removed)


def _absent(state: PromotionState, election: RunnerInputs, now: int) -> dict[str, int]:
    present = {state.me, *(x.name for x in election.peers if x.payload or x.is_witness)}
    passed_ms = now - state.now if election.has_quorum else 0
    absent = sorted(election.servers.keys() - present)
    return {name: state.absent.get(name, -passed_ms) + passed_ms for name in absent}


def _recorded(kept: Recorder, choice: PromotionChoice, event: Observed) -> Recorder:
    election, status = event.election, choice.service.status
    if not choice.is_disabled:
        if isinstance(choice.data.role, Writing):
            return recorder.serve(kept, choice.instances, election, event.silent, event.now)
        if status in ("running", "promoting") and kept.phase == Claiming(election.epoch):
            return kept
    if election.epoch and choice.knows_newest_record:
        return recorder.relay(kept, election)
    return recorder.follow(kept, election)


def _decided(state: PromotionState, election: RunnerInputs) -> PromotionState:
    cluster = Cluster(election, state.wanted)
    return state._replace(decisions={x.name: decision.decide(x, cluster) for x in cluster.services})
