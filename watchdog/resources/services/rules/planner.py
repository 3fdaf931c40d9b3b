"""Decides which agent action (start, stop, promote, demote, monitor) each service needs next.

Services start in configuration order and stop in reverse order. An *exclusive* service is one that
only the coordinator may run or promote. Exclusive services start and stop one at a time, except for
*partners*, whose systemd units can only start and stop together. Each is started or promoted only
after every reachable node has confirmed by a probe that it is not active on that node.

A service that keeps failing is *banned* on its node, which then leaves the lead to a better node.

A ban expires, but that does not show that the fault is repaired. So a node remembers a failure
(`Failures.is_remembered`) until the service has run well on some node, or an operator resets it.
Another node is *better* only if it would run every service that this node can run, and one more.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from types import MappingProxyType
from typing import Final

from watchdog.plan.services import ServicePlan
from watchdog.resources.services.rules import (
    exclusion,
    lifecycle,
    phases,
    promotion,
    reloading,
    succession,
)
from watchdog.resources.services.rules.blockers import Blocker, Cause, quoted
from watchdog.resources.services.rules.catch_up import CatchUp
from watchdog.resources.services.rules.events import Event, ProbeRequested, Signal
from watchdog.resources.services.rules.fencing import Fencing
from watchdog.resources.services.rules.operator_commands import OperatorCommands
from watchdog.resources.services.rules.payload import (
    Exclusions,
    RunnerInputs,
    ServiceRow,
    ServicesPayload,
)
from watchdog.resources.services.rules.promotion import PromotionState
from watchdog.resources.services.rules.state import AgentJob, ServiceState, Verb
from watchdog.resources.services.rules.unstopped_peers import UnstoppedPeers, relayed_stop
from watchdog.status.drbd_states import DETACHED
from watchdog.status.reasons import Reason, ReasonCode

# --- failures, and which node is better

REPAIRED_MS: Final = 10_000
"""How long a service must run on a node where its start had failed, before that failure is
forgotten."""


class FailureMemory:
    """Finds the failed services that have since run without interruption for long enough.

    A run on a peer counts only if no needed service has failed there. Otherwise two nodes on which
    different services fail would take turns.
    """

    def __init__(self) -> None:
        self._runs: dict[str, tuple[tuple[str, int], int]] = {}
        """For each service that failed here and is now running on some node: ((node, start count),
        the time at which that run was first seen)."""

    def update(
        self,
        services: Mapping[str, ServiceState],
        needed: Collection[ServiceState],
        election: RunnerInputs,
        now: int,
    ) -> list[str]:
        earlier, self._runs, reliable = self._runs, {}, []
        troubled = {
            peer.name
            for peer in election.peers
            if peer.payload and any(x.plan.name in peer.payload.failed for x in needed)
        }
        for name, service in services.items():
            run = _current_run(service, election) if service.failures.is_remembered else None
            if run is None:
                continue
            known, since_ms = earlier.get(name, (run, now))
            since_ms = since_ms if known == run else now
            self._runs[name] = run, since_ms
            needed_ms = min(service.plan.restart_within_ms, service.plan.failed_for_ms)
            if service.is_complete and service.starts == 1:  # it has never died here
                needed_ms = min(needed_ms, REPAIRED_MS)
            if (
                now >= max(since_ms + needed_ms, service.failures.banned_until_ms)
                and run[0] not in troubled
            ):
                reliable.append(name)
        return reliable


def _current_run(service: ServiceState, election: RunnerInputs) -> tuple[str, int] | None:
    """Return the node on which the service is up, with its start count; None if it is down."""
    if service.is_complete:
        return election.me, service.starts
    for peer in election.peers:
        row = peer.payload.rows.get(service.plan.name) if peer.payload else None
        if row and _is_active(service, row):
            return peer.name, row.starts
    return None


def _is_active(service: ServiceState, row: ServiceRow) -> bool:
    """Return True if a peer's `row` shows the service in the role reserved for the coordinator."""
    return row.state == {"coordinator": "running", "promoted": "promoted"}.get(service.plan.where)


def is_better(peer: ServicesPayload, needed: Collection[ServiceState]) -> bool:
    """Return True if the sender of `peer` would run more of the services than this node does.

    `needed` are the services that a coordinator must run, in start order.
    """
    if peer.is_barred and not peer.failed:
        return False  # its fence agent has failed, or it is version 0.2.0
    theirs = {
        name
        for service in needed
        if (name := service.plan.name) not in peer.rows
        or (name in peer.failed and not _is_active(service, peer.rows[name]))
    }
    ours = {
        x.plan.name
        for x in needed
        if x.failures.is_remembered and not (x.is_exclusive and x.is_complete)
    }
    return _unavailable(theirs, needed) < _unavailable(ours, needed)


def _unavailable(failed: set[str], needed: Collection[ServiceState]) -> set[str]:
    """Return the `failed` services, and those that cannot start without them."""
    found, has_vips = set(failed), True
    for plan in (service.plan for service in needed):
        waits_for_vips = not (has_vips or plan.before_vip or plan.where == "everywhere")
        if waits_for_vips or not found.isdisjoint(plan.after):
            found.add(plan.name)
        has_vips &= not (plan.before_vip and plan.name in found)
    return found


# --- scheduling

SILENT_MS: Final = 10_000
"""How long to wait for a reachable node to report its services; longer than its process takes to
restart."""
QUORUM_WAIT_MS: Final = 5_000
"""How long this process waits for a quorum after its start, before it starts the services that run
on every node. The other nodes may know of a `quorumdog service stop` that this node has missed."""


class ServicePlanner:
    """Schedules the jobs of one node's services, which must be passed in start order.

    `stored` holds the operator commands, failures and fencing records from the state file.
    """

    def __init__(
        self,
        me: str,
        address: str,
        services: Sequence[ServiceState],
        stored: ServicesPayload,
        *,
        has_fence: bool,
        has_database: bool = False,
    ) -> None:
        self._has_database = has_database
        self._stopping_since_ms: int | None = None
        self.me = me
        self.on_phase: Callable[[ServiceState, ServiceState], None] = lambda *_: None
        self.on_promotion: Callable[[PromotionState, PromotionState], None] = lambda *_: None
        self.machine = f"{me}@{address}"
        self._services = {service.plan.name: service for service in services}
        self.services = MappingProxyType(self._services)
        self.commands = OperatorCommands(me, self.services, stored.commands, self.apply)
        self._everywhere: set[str] = set()
        everywhere, holders = self._everywhere, stored.holders
        self.fencing = Fencing(
            self.machine, holders, everywhere, is_enabled=has_fence, has_database=has_database
        )
        self.promotion = promotion.restored(me, stored)
        self.catch_up = CatchUp(has_database=has_database)
        self.fencing.has_leftovers = any(x.epoch or x.state == "failed" for x in services)
        self.election = RunnerInputs()
        self.now = 0
        self.blocker: Blocker | None = None
        """What the coordinator is waiting for. The peers show it until its lease has expired."""
        self.has_stopped = False
        """True if this node has stopped or demoted all that it can for a handover. A service whose
        stop has failed, and its dependencies, may still be active."""
        self.started = 0
        """The last epoch (coordinator term) in which this node has started all services that a
        coordinator must run."""
        self._silent_ms: dict[str, int] = {}
        self._has_fence = has_fence
        self.unstopped = UnstoppedPeers()
        self.has_lost_suspects = False
        """The last runner's suspects are unknown, so the next `decide` suspects every server."""
        self.restore_suspects(stored)
        self._informed_ms: int | None = None
        """From when the services that run on every node may start: at once with a quorum, otherwise
        after QUORUM_WAIT_MS. None before the first election state."""
        self._probe_count = 0
        self._failures = FailureMemory()
        for name, service in self.services.items():
            if stored.failed.get(name) == service.plan.identity:
                self.apply(name, Signal.FAILURE_RESTORED)
        self._needed: set[str] = set()
        self._manage([*self.services.values()])

    def apply(self, name: str, event: Event) -> None:
        """The only way to change the state of a service, apart from `reload`."""
        old = self._services[name]
        new = self._services[name] = lifecycle.step(old, event)
        if type(old.phase) is not type(new.phase):
            self.on_phase(old, new)

    def restore_suspects(self, stored: ServicesPayload) -> None:
        """Take over what an earlier runner knew of services that may still run on other nodes."""
        if self._has_fence:
            self.fencing.strays.merge(stored.strays or {})
        else:
            self.unstopped.restore(stored.unstopped)

    def _suspect_all(self) -> None:
        others = [name for name in self.election.servers if name != self.me]
        if self._has_fence:
            for name in others:
                self.fencing.strays.report(name)
        else:
            self.unstopped.restore((name, node) for name in self.services for node in others)
            self.unstopped.update(self.services, self.election, self.now)
        self.has_lost_suspects = False

    def force(self, name: str) -> str:
        """Accept an operator's choice of this node's data. Return an error, or ""."""
        choice = self.promotion.choices.get(name)
        if choice is None:
            return f"{name} is not a promotable service"
        if choice.promoted and not (choice.promoted == self.me and self._promotion_blocker(name)):
            return f"{name} is promoted on {choice.promoted}; use `quorumdog switchover` to move it"
        if choice.is_disabled:
            return f"{name} was stopped by an operator; use `quorumdog service start`"
        if why := self.services[name].drbd.why_unpromotable:
            return why
        self._step_promotion(promotion.Forced(name, self.election.epoch))
        return ""

    def discard(self, name: str) -> str:
        """Accept that an operator gives up this node's held data. Return an error, or ""."""
        if not self.promotion.is_held(name):
            return f"{name} does not wait for a decision on this node"
        if not self.promotion.choices[name].promoted:
            return (
                f"{name} has no primary to follow; wait for one or, to keep this node's data "
                f"instead of that of the other nodes, run `quorumdog service promote {name}`"
            )
        self._step_promotion(promotion.Discarded(name))
        return ""

    def _step_promotion(self, event: promotion.Event) -> None:
        old, self.promotion = self.promotion, promotion.step(self.promotion, event)
        self.on_promotion(old, self.promotion)

    def reload(self, wanted: Sequence[ServicePlan]) -> bool:
        """Take one step towards the reloaded service list `wanted`; return True when it applies.

        Removed and changed services must stop first, so call this before each `decide` until it
        returns True.
        """
        self._manage(reloading.reconciled(self.services, wanted))
        return not any(service.is_outgoing for service in self.services.values())

    def _manage(self, services: Sequence[ServiceState]) -> None:
        """Replace the set of services. The collections are shared, so they change in place."""
        self._services.clear()
        self._services.update((service.plan.name, service) for service in services)
        self.commands.forget_removed()
        self._everywhere.clear()
        self._everywhere.update(x.plan.name for x in services if not x.is_exclusive)
        self._needed = set(self.services) - self._everywhere
        for service in reversed(services):
            if service.plan.name in self._needed:
                self._needed.update(service.plan.after)

    def observe(self, election: RunnerInputs, now: int) -> None:
        """Apply the election state, and interrupt the services whose lease has ended.

        Call this before recording a job's result, or a lease expiry counts as a service failure.
        """
        self.election, self.now = election, now
        is_stopping = not election.epoch and not election.is_off
        self._stopping_since_ms = (self._stopping_since_ms or now) if is_stopping else None
        self._silent_ms = {
            peer.name: now - SILENT_MS if peer.is_hung else self._silent_ms.get(peer.name, now)
            for peer in election.peers
            if peer.payload is None
        }
        if not self._has_fence:
            self.unstopped.update(self.services, election, now)
        self.commands.merge(election.commands)
        for peer in election.peers:
            self.commands.merge(peer.payload.commands if peer.payload else ())
        if election.has_quorum:
            self._informed_ms = 0
        elif self._informed_ms is None:
            self._informed_ms = now + QUORUM_WAIT_MS
        for name, service in self.services.items():
            if service.epoch and service.epoch != election.epoch:
                self.apply(name, Signal.LEASE_ENDED)
            elif service.is_unmanaged and not (election.is_paused or service.can_adopt):
                self.apply(name, Signal.PAUSE_ENDED)  # the others get one more probe

    def decide(self) -> None:
        """Set the next `job` of each service: stops first, then starts, then monitors."""
        if self.has_lost_suspects:
            self._suspect_all()
        services, wanted, silent = self.services.values(), self._wanted, self._silent
        for name in self._failures.update(self.services, wanted, self.election, self.now):
            self.apply(name, Signal.PROVED_RELIABLE)
        names = [service.plan.name for service in wanted]
        self._step_promotion(
            promotion.Observed(self.services, names, self.election, self.now, silent)
        )
        for name, choice in self.promotion.choices.items():
            if succession.must_retry(choice.service, self.promotion, self.election, self.now):
                self.apply(name, Signal.RETRY_NEEDED)
            if choice.data.has_new_source:
                self.apply(name, Signal.SOURCE_LOST)
            if choice.is_held and self.services[name].state == "promoted":
                self.apply(name, Signal.LEASE_ENDED)  # a demotion would make it follow
        self.catch_up.update(services, self.election, self.now)
        for service in (x for x in services if x.may_adopt):
            needs, may_start = (
                self._needs(service),
                self._is_coordinator and service.plan.name in names,
            )
            if reloading.is_adoption_over(service, needs, self.now, may_start=may_start):
                self.apply(service.plan.name, Signal.ADOPTION_ENDED)
        # Without services nothing waits for fencing. This node stays a holder: it may get new ones.
        has_active = self.is_empty_coordinator or any(service.is_active for service in services)
        election = self.election._replace(epoch=0) if self.is_empty_coordinator else self.election
        is_probed = not any(x.state == "unknown" and x.is_exclusive for x in services)
        self.fencing.decide(
            election,
            silent,
            self.now,
            has_active=has_active,
            has_started=any(service.epoch for service in services),
            is_start_due=any(service.probe_request for service in services),
            is_probed=is_probed,
        )
        for service in services:
            self._update_probe_request(service)
        stop_wait = self._stop_surplus()
        self.has_stopped = not stop_wait and is_probed
        start_wait = self._start_next(silent) if self._is_coordinator and not stop_wait else None
        self.has_stopped &= self.catch_up.is_done
        if stop_wait and self.election.is_leaving:
            stop_wait = Blocker(Cause.HANDING_OVER, node=self.me, detail=stop_wait.text)
        blocker = quoted(self.catch_up.waiting) or stop_wait or start_wait
        self.blocker = blocker if self.election.epoch else self._awaited_fence
        for name in self.services:
            self._schedule_local_job(name)
        if self.election.has_vips and all(map(self._is_settled, self.needed)):
            self.started = self.election.epoch

    def saved(self, stored: ServicesPayload) -> None:
        """Record that `stored` is durable, so it may be acknowledged to the peers."""
        self.fencing.saved(stored.holders)
        self._step_promotion(promotion.Saved(stored.records))

    def may_write_alone(self, name: str, *, is_obeyed: bool = True) -> bool:
        """Return True if the synchronous primary `name` may go on without its replicas."""
        choice, kept = self.promotion.choices[name], self.promotion.recorders[name]
        takeover_ms = self.promotion.contact.peer_takeover_ms
        return exclusion.is_binding(choice, kept, self.election, takeover_ms, is_obeyed=is_obeyed)

    @property
    def exclusions_awaiting_peer(self) -> Exclusions:
        """Those that become binding if a fence device reports the peer of a pair as off."""
        state, election = self.promotion, self.election
        return {
            name: state.recorders[name].stored
            for name, x in state.choices.items()
            if election.two_node == "fence" and election.pair_peer in x.absent
            if x.data.is_excluding and state.recorders[name].stored.is_alone
            if not self.may_write_alone(name)
        }

    # --- results for the election

    @property
    def waiting(self) -> str:
        return self.blocker.text if self.blocker else ""

    @property
    def needed(self) -> list[ServiceState]:
        """The services that only the coordinator runs or promotes, and their dependencies."""
        return [service for name, service in self.services.items() if name in self._needed]

    @property
    def is_empty_coordinator(self) -> bool:
        """True if this node has the lease, but a reload has removed its last workload."""
        return bool(self.election.epoch) and not self.services and not self._has_database

    @property
    def banned(self) -> ServiceState | None:
        """The first service that a coordinator needs but that is banned here after failures."""
        found = (service for service in self.needed if self.now < service.failures.banned_until_ms)
        return next((service for service in found if not self.is_disabled(service)), None)

    @property
    def unfit(self) -> ServiceState | None:
        """The first Redis or MariaDB that hangs here, or cannot write to its disk."""
        return next((x for x in self.services.values() if x.vitals.is_unfit), None)

    @property
    def successors(self) -> list[str]:
        return succession.successors(self.promotion, self.election, has_database=self._has_database)

    @property
    def _cannot_serve(self) -> str:
        if self.unfit:
            return succession.unfitness(self.unfit, self.promotion, self.successors)
        for name, service in self.services.items():
            if service.drbd.disk in DETACHED and service.is_up and self.successors:
                return f"service {name} has lost its backing disk"
        is_down = self.banned and succession.is_awaiting_retry(self.banned, self.now)
        return self._failure if is_down and self.successors else ""

    @property
    def failed(self) -> dict[str, str]:
        """The services with a remembered failure on this node, with their `plan.identity`."""
        return {
            name: x.plan.identity for name, x in self.services.items() if x.failures.is_remembered
        }

    @property
    def is_stuck(self) -> bool:
        """True if the workloads have not stopped long after the lease ended; fencing is needed."""
        since_ms = self._stopping_since_ms
        return since_ms is not None and self.now - since_ms >= SILENT_MS

    @property
    def ineligible(self) -> Reason | None:
        """Why this node must not be coordinator; None if it may.

        A service that fails to run makes this node ineligible only if a peer could take over and
        run more of the services.
        """
        for service in self.services.values():
            if service.is_exclusive and service.state == "stop_failed":
                text = f"service {service.plan.name} could not be stopped: {service.why}"
                return Reason(ReasonCode.SERVICE_STOP_FAILED, text)
        election = self.election
        is_pinned = election.is_paused and bool(election.epoch)
        # A failover or switchover during a pause must still reach the node with the best data.
        has_served = self.started == election.epoch or self.promotion.has_promoted(election.epoch)
        if self.promotion.ineligible and not self._has_database and not (is_pinned and has_served):
            return Reason(ReasonCode.SERVICE_DATA, f"service {self.promotion.ineligible.text}")
        if not (is_pinned or self._has_database) and (text := self._cannot_serve):
            return Reason(ReasonCode.SERVICE_FAILED, text)
        if is_pinned or not (self._failure or self.fencing.banned):
            return None
        # Standbys are never eligible while this node is the one chosen for promotion.
        others = [
            peer.payload
            for peer in election.peers
            if peer.payload and (peer.is_eligible or (self._has_database and not peer.is_witness))
            if not self.promotion.objection(peer.name)
        ]
        if self._failure and not self._has_database:
            wanted = self._wanted
            # Only the alarm of a ban keeps that node from giving way to this one in turn.
            gives_way = election.has_indirect_candidate and self.banned is not None
            if gives_way or any(is_better(other, wanted) for other in others):
                return Reason(ReasonCode.SERVICE_FAILED, self._failure)
        if self.fencing.banned and not all(other.is_barred for other in others):
            return Reason(ReasonCode.FENCE_FAILED, self.fencing.banned)
        return None

    @property
    def unsuitable(self) -> str:
        """Why another node would run the services better, in a cluster with PostgreSQL; or "".

        The election treats this only as a preference, because the state of the database decides
        which nodes are eligible.
        """
        if not self._has_database:
            return ""
        objection = self.promotion.objection(self.me)
        outdated = f"service {objection.text}" if objection else ""
        return self._failure or self._cannot_serve or outdated

    @property
    def _failure(self) -> str:
        # After its ban, a coordinator tries again in place. A standby cannot try.
        earlier = (x for x in self.needed if x.failures.is_remembered and not self.election.epoch)
        service = self.banned or next((x for x in earlier if not self.is_disabled(x)), None)
        if service is None:
            return ""
        name = service.plan.name
        if not service.failures.total:
            return f"service {name} failed before a restart; use `quorumdog service reset {name}`"
        return f"service {name} failed (fail count {service.failures.total}): {service.why}"

    @property
    def _prerequisite(self) -> Blocker | None:
        database = Blocker(Cause.DATABASE) if self.election.is_blocked else None
        return quoted(self.fencing.waiting) or database

    @property
    def wants_vips(self) -> bool:
        """True if the VIPs may be added, because all steps that precede them are complete.

        Those steps are fencing, the promotion of PostgreSQL and the start of `before_vip` services.
        """
        is_starting = self.promotion.is_starting and not self.banned
        if (self.promotion.waiting or is_starting) and not self._has_database:
            return False
        early = (service for service in self.services.values() if service.plan.before_vip)
        return self._is_coordinator and not self._prerequisite and all(map(self._is_settled, early))

    def is_disabled(self, service: ServiceState) -> bool:
        """Return True if an operator has stopped the service, a partner or a dependency."""
        names = {service.plan.name, *service.partners}
        for name, other in reversed(self._services.items()):
            if name in names:
                names.update(other.plan.after)
        return any(self.commands.stop_of(name) for name in names)

    def in_place_blocker(self, service: ServiceState) -> Blocker | None:
        """Return why a service that was stopped outside quorumdog cannot restart yet.

        It may have been started on another node while it was down, so all peers must first confirm
        that it is not active there.
        """
        first = next((x for x in self._group(service) if x.is_in_doubt), service)
        if first is not service:
            return Blocker(Cause.STARTING, first.plan.name)
        for other in self._needs(service):
            is_down = not other.is_complete or other.is_in_doubt
            if is_down and (service.is_exclusive or not other.is_exclusive):
                return Blocker(Cause.STARTING, other.plan.name)
        if not service.is_exclusive:
            return None
        if not self._is_coordinator or not service.probe_request:
            return Blocker(Cause.PEERS_NOT_ASKED)
        return self._peer_blocker(service, self._silent)

    # --- internals

    @property
    def _silent(self) -> list[str]:
        """The reachable peers that have sent no service state for at least `SILENT_MS`."""
        return [name for name, since in self._silent_ms.items() if self.now - since >= SILENT_MS]

    @property
    def _awaited_fence(self) -> Blocker | None:
        if not (self._has_fence and self.fencing.has_leftovers) or self.election.two_node:
            return None
        stuck = (n for n, x in self.services.items() if x.is_exclusive and x.state == "stop_failed")
        return next((Blocker(Cause.FENCE_DUE, name, self.me) for name in stuck), None)

    @property
    def _wanted(self) -> list[ServiceState]:
        return [service for service in self.needed if not self.is_disabled(service)]

    @property
    def _is_coordinator(self) -> bool:
        is_serving = not self.election.is_leaving or self.catch_up.keeps_serving
        return bool(self.election.epoch) and is_serving

    def _is_settled(self, service: ServiceState) -> bool:
        is_ours = service.epoch == self.election.epoch or not service.is_exclusive
        return (service.is_complete and is_ours) or self.is_disabled(service)

    def _needs(self, service: ServiceState) -> list[ServiceState]:
        return [self.services[name] for name in service.plan.after]

    def _group(self, service: ServiceState) -> list[ServiceState]:
        """Return the service and those that start and stop together with it, in start order."""
        names = service.plan.name, *service.partners
        return [x for name, x in self.services.items() if name in names]

    def _is_held_by_partner(self, service: ServiceState) -> bool:
        """Return True if starting the service would start a partner that must not start yet."""
        return any(
            other.status not in ("stopped", "starting", "running")
            or other.is_outgoing
            or self.now < other.failures.retry_ms
            or self.commands.stop_of(other.plan.name)
            for other in self._group(service)
            if other is not service
        )

    def _coordinator_row(self, service: ServiceState) -> ServiceRow:
        for peer in self.election.peers:
            if peer.name == self.election.coordinator and peer.payload:
                return peer.payload.rows.get(service.plan.name, ServiceRow())
        return ServiceRow()

    def _peer_question(self, service: ServiceState) -> str:
        """Return the coordinator's probe request, or without one, that of the highest epoch.

        A node that cannot vote follows no coordinator, but its answer is awaited all the same.
        """
        if self.election.coordinator:
            return self._coordinator_row(service).question
        rows = (x.payload.rows.get(service.plan.name) for x in self.election.peers if x.payload)
        return max((x.question for x in rows if x), key=lambda x: (x.find("."), x), default="")

    def _source_of(self, service: ServiceState) -> str:
        """Return the peer whose promoted instance the local one must follow, or ""."""
        is_promoted = self._coordinator_row(service).state == "promoted"
        may_follow = is_promoted and not self.promotion.is_held(service.plan.name)
        return (self.election.coordinator or "") if may_follow else ""

    def _begin(self, service: ServiceState, verb: Verb) -> None:
        request, limit_ms = service.probe_request, service.kill_after_ms
        job = AgentJob(verb, service.epoch, probe_request=request, kill_after_ms=limit_ms)
        self.apply(service.plan.name, job)

    def _update_probe_request(self, service: ServiceState) -> None:
        """Before a start or promotion, ask all nodes to confirm that the service is inactive.

        The coordinator creates the request, and the other nodes copy it.
        """
        if not service.is_exclusive:
            return
        is_down = service.status in ("failed", "stopping") or service.outside.wants_start
        token = service.probe_request
        if not self._is_coordinator:
            token = self._peer_question(service)
        elif (
            (service.epoch and not is_down)
            or service.is_unmanaged
            or self.now < service.failures.retry_ms
            or self.is_disabled(service)
        ):
            token = ""
        elif not service.probe_request.startswith(f"{self.election.epoch}."):
            self._probe_count += 1
            token = f"{self.election.epoch}.{self.now}.{self._probe_count}"
        if token != service.probe_request:
            self.apply(service.plan.name, ProbeRequested(token))

    def _surplus(self) -> dict[str, Verb]:
        """Return the services that must be stopped or demoted, with the action for each."""
        found: dict[str, Verb] = {}
        for name, service in self.services.items():
            if service.status in ("stopped", "unknown"):
                continue
            needs = self._needs(service)
            lost = [x for x in needs if x.plan.name in found or x.status == "stopped"]
            is_broken = service.state in ("failed", "stop_failed") and not service.is_unmanaged
            must_stop = is_broken or service.must_restart or self.commands.stop_of(name) is not None
            must_stop |= service.status == "stopping" or any(not x.is_exclusive for x in lost)
            must_stop |= any(x.must_restart and name in x.partners for x in self.services.values())
            must_stop |= self.promotion.is_held(name)
            is_permitted = self._is_coordinator and service.epoch
            may_stay = is_permitted and not lost and service.status != "demoting"
            if service.is_unmanaged and not service.epoch and not service.probe_request:
                may_stay = True  # it was not promoted when it failed
            if must_stop or (service.is_active and not may_stay):
                found[name] = "demote" if service.state == "promoted" else "stop"
        return found

    def _stop_surplus(self) -> Blocker | None:
        """Schedule the due stops and demotions. Return what is being waited for."""
        waiting = None
        in_use: set[str] = set()
        stuck: set[str] = set()
        for service in self.services.values():
            if service.state == "unknown":
                in_use.update(service.plan.after)
        for name, verb in reversed(self._surplus().items()):
            service = self.services[name]
            if service.status in ("starting", "promoting") and not service.must_finish:
                self.apply(name, Signal.JOB_CANCELLED)
                service = self.services[name]
            is_stuck = service.state == "stop_failed"
            needs = set(service.plan.after)
            if (is_stuck or name in stuck) and not service.is_exclusive:
                # Active dependencies must still stop, so that they can move.
                needs -= {x.plan.name for x in self._needs(service) if x.is_active}
            in_use.update(needs)
            has_turn = not (waiting and service.is_active)
            phase = service.phase
            is_due = (
                self.now >= phase.repeat_ms if isinstance(phase, phases.StopFailed) else has_turn
            )
            is_due &= in_use.isdisjoint([name, *service.partners]) and not service.is_changing
            if is_due and (verb != "demote" or self.catch_up.request_demotion(service)):
                self._begin(service, verb)
                self._stop_partners(service)
            if is_stuck or name in stuck:
                stuck.update(needs)
            elif self.services[name].is_active:
                remedy = Blocker(Cause.CLOSE_DEVICE) if service.drbd.may_be_open else None
                waiting = waiting or Blocker(Cause.STOPPING, name, detail=verb, remedy=remedy)
        return waiting

    def _stop_partners(self, service: ServiceState) -> None:
        for other in self._group(service):
            if other.status in ("starting", "running", "failed"):
                self.apply(other.plan.name, Signal.JOB_CANCELLED)
                self._begin(other, "stop")

    def _start_next(self, silent: Sequence[str]) -> Blocker | None:
        """Start or promote the next coordinator-only service. Return what is awaited."""
        if reason := self.ineligible:
            return Blocker(Cause.QUOTED, detail=reason.text)
        if self._prerequisite:
            return self._prerequisite
        skipped = None
        for name, service in self.services.items():
            if name not in self._needed or self._is_settled(service):
                continue
            if service.is_outgoing:
                skipped = skipped or Blocker(Cause.RELOAD)
            elif service.is_unmanaged:
                skipped = skipped or Blocker(Cause.UNMANAGED, name)
            elif self.now < service.failures.retry_ms:
                cause = Cause.FAILED_IN_PAUSE if self.election.is_paused else Cause.FAILED
                skipped = skipped or Blocker(cause, name, remedy=Blocker(Cause.RESET, name))
            elif not service.is_exclusive:
                skipped = skipped or Blocker(Cause.STARTING, name)
            elif self._is_held_by_partner(service):
                if any(other.state == "unknown" for other in self._group(service)):
                    return skipped or Blocker(Cause.PROBING, name)
            elif all(other.is_complete for other in self._needs(service)):
                why = self._start_service(service, silent)
                return skipped or why
        return skipped

    def _start_service(self, service: ServiceState, silent: Sequence[str]) -> Blocker | None:
        name, is_promotable = service.plan.name, service.plan.where == "promoted"
        if self.promotion.waiting and (is_promotable or not self.election.has_vips):
            return self.promotion.waiting
        if service.status == ("running" if is_promotable else "stopped"):
            group = [other for other in self._group(service) if other.status == service.status]
            for other in group:
                if why := self._start_blocker(other, silent):
                    return why
            if is_promotable:
                self._step_promotion(promotion.Claimed(name, self.election))
                if cause := self.promotion.awaited_write(name, self.election, silent):
                    return Blocker(cause, name, self.me)
            for other in group:
                job = AgentJob("promote" if is_promotable else "start", self.election.epoch)
                self.apply(other.plan.name, job)
        return self._promotion_blocker(name) or Blocker(Cause.STARTING, name)

    def _promotion_blocker(self, name: str) -> Blocker | None:
        decision = self.promotion.decisions.get(name)
        return decision.why if decision else None

    def _start_blocker(self, service: ServiceState, silent: Sequence[str]) -> Blocker | None:
        name = service.plan.name
        if not service.plan.before_vip and not self.election.has_vips:
            return Blocker(Cause.VIPS)
        if why := self._peer_blocker(service, silent) or self._promotion_blocker(name):
            return why
        is_confirmed = service.confirmed_probe == service.probe_request
        return None if is_confirmed else Blocker(Cause.PROBING, name)

    def _peer_blocker(self, service: ServiceState, silent: Sequence[str]) -> Blocker | None:
        """Return why the service may still be active on a peer; None if all have answered."""
        name = service.plan.name
        for peer in self.election.peers:
            is_cut_off = self.fencing.is_fenced(peer.name, self.election) and not peer.has_stray
            if peer.is_stop_unconfirmed and not is_cut_off:
                return Blocker(Cause.PEER_UNCONFIRMED, name, peer.name)
            if peer.name in self._silent_ms and not (peer.name in silent or peer.is_witness):
                return Blocker(Cause.PEER_SILENT, name, peer.name)
            if peer.payload and peer.payload.is_cut_off:
                continue
            row = peer.payload.rows.get(name) if peer.payload else None
            if other := reloading.renamed_on(peer, name, self.services):
                return Blocker(Cause.PEER_HAS_OLD_NAME, name, peer.name, other)
            if row and row.state == "stop_failed":
                return Blocker(Cause.PEER_STUCK, name, peer.name)
            if row and row.answer != service.probe_request:
                return Blocker(Cause.PEER_PROBING, name, peer.name)
        if node := self.unstopped.absent_node(name):
            return Blocker(Cause.PEER_MAY_RETURN, name, node)
        if relayed := relayed_stop(name, self.election):
            return Blocker(Cause.PEER_STOP_RELAYED, name, *relayed)
        if strays := self.fencing.strays.absent(self.election):
            may_return = Blocker(Cause.PEER_MAY_RETURN, name, strays[0])
            return quoted(self.fencing.stray_wait) or may_return
        return None

    def _must_probe(self, service: ServiceState) -> bool:
        return service.probe_request not in ("", service.confirmed_probe) and not service.is_active

    def _is_stray_probe_due(self, service: ServiceState) -> bool:
        """Return True if it is time to check that nobody else has started a stopped service."""
        is_due = isinstance(service.phase, phases.Stopped) and self.now >= service.phase.probe_ms
        if not is_due or self.election.is_paused:
            return False
        return service.plan.where == "coordinator" or self.is_disabled(service)

    def _schedule_local_job(self, name: str) -> None:
        service = self.services[name]
        job, leader = service.job, self._source_of(service)
        if job is not None:
            # An agent may wait for a former coordinator, and a start must not wait for two probes.
            if job.leader in ("", leader) and not (
                job.is_stray_probe and self._must_probe(service)
            ):
                return
            self.apply(name, Signal.JOB_CANCELLED)
        if self.services[name].followed and not leader:
            self.apply(name, Signal.SOURCE_LOST)
        if job := self._local_job(self.services[name], leader):
            self.apply(name, job)

    def _local_job(self, service: ServiceState, leader: str) -> AgentJob | None:
        """Return an action that any node may run: monitor, notify, or a non-exclusive start."""
        due_ms, monitor = service.next_monitor
        request, lowest = service.probe_request, service.plan.monitors[0]
        if service.state == "unknown" or self._must_probe(service):
            return AgentJob("monitor", monitor=lowest, probe_request=request)
        match service.phase:
            case phases.Unmanaged() if self.now >= due_ms or not self.election.is_paused:
                return service.examination() if service.can_adopt else None
            case phases.Stopped() if self._may_start_anywhere(service):
                return AgentJob("start", probe_request=request)
            case phases.Stopped() if self._is_stray_probe_due(service):
                return AgentJob(
                    "monitor", monitor=lowest, probe_request=request, is_stray_probe=True
                )
            case phases.Running(source, at_ms) if leader not in ("", source) and self.now >= at_ms:
                return AgentJob("follow", leader=leader)
            case phases.Running() | phases.Promoted() if self.now >= due_ms:
                return AgentJob("monitor", monitor=monitor, probe_request=request)
        return None

    def _may_start_anywhere(self, service: ServiceState) -> bool:
        plan = service.plan
        if plan.where == "coordinator" or service.is_outgoing or self.commands.stop_of(plan.name):
            return False
        if self.promotion.must_stay_stopped(plan.name) or self._is_held_by_partner(service):
            return False
        if plan.shared_storage and not self.fencing.has_storage_access:
            return False
        return self.now >= max(service.failures.retry_ms, self._informed_ms or 0) and all(
            other.is_complete and not other.must_restart and not self.is_disabled(other)
            for other in self._needs(service)
            if not other.is_exclusive
        )
