"""Which action each service needs now. It sets `ServiceState.job`, and the runner follows that.

Services go up in the order of the plan and down in the opposite order, the held ones one at a time.
One goes up only after every reachable node has answered that it is not held there.
"""

from collections.abc import Sequence
from typing import Final

from watchdog.resources.services.rules.fencing import Fencing
from watchdog.resources.services.rules.legacy_orders import entries_in
from watchdog.resources.services.rules.operator_commands import OperatorCommands
from watchdog.resources.services.rules.payload import ElectionState, ServiceRow, ServicesPayload
from watchdog.resources.services.rules.state import AgentJob, ServiceState, Verb
from watchdog.status.reasons import Reason, ReasonCode

SILENT_MS: Final = 10_000
"""How long a reachable node without a runner is waited for. Its guardian starts one sooner."""
QUORUM_WAIT_MS: Final = 5_000
"""How long a new runner waits for a quorum before it starts the services that run on every node.
The quorum may have a `service stop` that this node has missed."""


class ServicePlanner:
    """`lives` are in the order of the start. `stored` has the orders and holders of the disk."""

    def __init__(
        self,
        me: str,
        address: str,
        lives: Sequence[ServiceState],
        stored: ServicesPayload,
        *,
        has_fence: bool,
        has_database: bool = False,
    ) -> None:
        self._has_database = has_database
        self._stopping_since_ms: int | None = None
        self.me = me
        self.machine = f"{me}@{address}"
        self.lives = {life.plan.name: life for life in lives}
        self.orders = OperatorCommands(me, self.lives, entries_in(stored))
        everywhere = {life.plan.name for life in lives if not life.is_exclusive}
        self.fencing = Fencing(
            self.machine, stored.holders, everywhere, is_used=has_fence, has_database=has_database
        )
        self.facts = ElectionState()
        self.now = 0
        self.waiting = ""
        """What the coordinator waits for."""
        self.has_stopped = False
        """No service is held, except for those that a failed stop keeps."""
        self.started = 0
        """The last epoch in which all services have come up."""
        self._silent_ms: dict[str, int] = {}
        self._informed_ms: int | None = None
        """From when the operator commands count as current; None before the first view."""
        self._questions = 0
        self._needed = {name for name, life in self.lives.items() if life.is_exclusive}
        for life in reversed(lives):
            if life.plan.name in self._needed:
                self._needed.update(life.plan.after)

    def observe(self, facts: ElectionState, now: int) -> None:
        """Take the facts. Call it before a result is taken, too: a lost lease is no failure."""
        self.facts, self.now = facts, now
        is_stopping = not facts.epoch and not facts.is_off
        self._stopping_since_ms = (self._stopping_since_ms or now) if is_stopping else None
        self._silent_ms = {
            peer.name: self._silent_ms.get(peer.name, now)
            for peer in facts.peers
            if peer.note is None and not peer.is_witness
        }
        self.orders.learn(facts.commands)
        for peer in facts.peers:
            self.orders.learn(entries_in(peer.note))
        if facts.is_quorum([peer.name for peer in facts.peers]):
            self._informed_ms = 0
        elif self._informed_ms is None:
            self._informed_ms = now + QUORUM_WAIT_MS
        for life in self.lives.values():
            if life.epoch and life.epoch != facts.epoch:
                life.interrupt()
            life.is_left_alone &= facts.is_paused

    def decide(self) -> None:
        """Give each service its job."""
        lives = self.lives.values()
        silent = [name for name, since in self._silent_ms.items() if self.now - since >= SILENT_MS]
        self.fencing.look(self.facts, silent, self.now, is_holding=any(x.is_held for x in lives))
        for life in lives:
            self._ask(life)
        lowering = self._lower()
        self.has_stopped = not lowering and not any(
            life.state == "unknown" and life.is_exclusive for life in lives
        )
        raising = self._raise(silent) if self._leads and not lowering else ""
        self.waiting = (lowering or raising) if self.facts.epoch else ""
        for life in lives:
            if life.job and life.job.leader not in ("", self._promoted_on(life)):
                life.job = None  # the agent may wait for a node that leads no more
            if life.job is None:
                self._tend(life)
        if self.facts.has_vips and all(map(self._is_settled, self.needed)):
            self.started = self.facts.epoch

    # --- what follows for the election

    @property
    def needed(self) -> list[ServiceState]:
        """The services without which a coordinator is of no use."""
        return [life for name, life in self.lives.items() if name in self._needed]

    @property
    def barred(self) -> ServiceState | None:
        """A needed service because of which another node is preferred."""
        found = (life for life in self.needed if self.now < life.barred_until_ms)
        return next((life for life in found if not self.is_switched_off(life)), None)

    @property
    def is_stuck(self) -> bool:
        """True if PostgreSQL may have outlived the lease, so that this node must be fenced."""
        since_ms = self._stopping_since_ms
        return since_ms is not None and self.now - since_ms >= SILENT_MS

    @property
    def ineligible(self) -> Reason | None:
        """Why this node must not be the coordinator. A failure counts only if a peer has none."""
        for life in self.lives.values():
            if life.is_exclusive and life.state == "stop_failed":
                text = f"service {life.plan.name} could not be stopped: {life.why}"
                return Reason(ReasonCode.SERVICE_STOP_FAILED, text)
        facts = self.facts
        # Standbys are never eligible while this node is the one chosen for promotion.
        has_alternative = any(
            (peer.is_fit or (self._has_database and not peer.is_witness))
            and peer.note
            and not peer.note.is_barred
            for peer in facts.peers
        )
        if not has_alternative or (facts.is_paused and facts.epoch):
            return None
        if self._failure and not self._has_database:
            return Reason(ReasonCode.SERVICE_FAILED, self._failure)
        return Reason(ReasonCode.FENCE_FAILED, self.fencing.barred) if self.fencing.barred else None

    @property
    def unsuitable(self) -> str:
        """PostgreSQL decides which nodes are eligible; a failed service only ranks them."""
        return self._failure if self._has_database else ""

    @property
    def _failure(self) -> str:
        if (life := self.barred) is None:
            return ""
        return f"service {life.plan.name} failed (fail count {life.fail_count}): {life.why}"

    @property
    def _prerequisite(self) -> str:
        """What must finish before any service starts; "" if nothing."""
        promotion = "waiting until PostgreSQL is the primary" if self.facts.is_blocked else ""
        return self.fencing.waiting or promotion

    @property
    def wants_vips(self) -> bool:
        """True if everything is done that comes before the VIPs."""
        early = (life for life in self.lives.values() if life.plan.before_vip)
        return self._leads and not self._prerequisite and all(map(self._is_settled, early))

    def is_switched_off(self, life: ServiceState) -> bool:
        """True if an operator has stopped it, or a service that it needs."""
        names = {life.plan.name}
        for name, other in reversed(self.lives.items()):
            if name in names:
                names.update(other.plan.after)
        return any(self.orders.stop_of(name) for name in names)

    # --- inside

    @property
    def _leads(self) -> bool:
        return bool(self.facts.epoch) and not self.facts.is_leaving

    def _is_settled(self, life: ServiceState) -> bool:
        is_ours = life.epoch == self.facts.epoch or not life.is_exclusive
        return (life.is_complete and is_ours) or self.is_switched_off(life)

    def _before(self, life: ServiceState) -> list[ServiceState]:
        return [self.lives[name] for name in life.plan.after]

    def _leaders_row(self, life: ServiceState) -> ServiceRow:
        for peer in self.facts.peers:
            if peer.name == self.facts.coordinator and peer.note:
                return peer.note.rows.get(life.plan.name, ServiceRow())
        return ServiceRow()

    def _promoted_on(self, life: ServiceState) -> str:
        """The other node on which it is promoted; "" if there is none."""
        return (self.facts.coordinator or "") if self._leaders_row(life).state == "promoted" else ""

    def _begin(self, life: ServiceState, verb: Verb) -> None:
        life.job = AgentJob(verb, life.epoch, question=life.question)

    def _ask(self, life: ServiceState) -> None:
        """The coordinator asks before each start or promotion. The others take its question."""
        if not life.is_exclusive:
            return
        if not self._leads:
            life.question = self._leaders_row(life).question
        elif (
            (life.epoch and life.shown not in ("failed", "stopping"))
            or life.is_left_alone
            or self.now < life.retry_ms
            or self.is_switched_off(life)
        ):
            life.question = ""
        elif not life.question.startswith(f"{self.facts.epoch}."):
            self._questions += 1
            life.question = f"{self.facts.epoch}.{self.now}.{self._questions}"

    def _surplus(self) -> dict[str, Verb]:
        """The services that must go down, with the action for each."""
        found: dict[str, Verb] = {}
        for name, life in self.lives.items():
            if life.shown in ("stopped", "unknown"):
                continue
            lost = [x for x in self._before(life) if x.plan.name in found or x.shown == "stopped"]
            is_broken = life.state in ("failed", "stop_failed") and not life.is_left_alone
            must_end = is_broken or life.must_restart or self.orders.stop_of(name) is not None
            must_end |= life.shown == "stopping" or any(not x.is_exclusive for x in lost)
            may_hold = self._leads and life.epoch and not lost and life.shown != "demoting"
            if life.is_left_alone and not life.epoch and not life.question:
                may_hold = True  # it was not promoted when it failed
            if must_end or (life.is_held and not may_hold):
                found[name] = "demote" if life.state == "promoted" else "stop"
        return found

    def _lower(self) -> str:
        """Stop or demote what must go down. Returns which held service that waits for, or ""."""
        waiting = ""
        in_use: set[str] = set()
        stuck: set[str] = set()
        for life in self.lives.values():
            if life.state == "unknown":
                in_use.update(life.plan.after)
        for name, verb in reversed(self._surplus().items()):
            life = self.lives[name]
            if life.shown in ("starting", "promoting"):
                life.job, life.state = None, "failed"
            is_stuck = life.state == "stop_failed"
            needs = set(life.plan.after)
            if (is_stuck or name in stuck) and not life.is_exclusive:
                needs -= {x.plan.name for x in self._before(life) if x.is_held}  # they must move
            in_use.update(needs)
            is_due = self.now >= life.again_ms if is_stuck else not (waiting and life.is_held)
            if is_due and name not in in_use and not life.is_changing:
                life.is_left_alone = False
                self._begin(life, verb)
            if is_stuck or name in stuck:
                stuck.update(needs)
            elif life.is_held:
                waiting = waiting or f"waiting for the {verb} action of {name}"
        return waiting

    def _raise(self, silent: Sequence[str]) -> str:
        """Start or promote the next held service. Returns what is waited for, or ""."""
        if reason := self.ineligible:
            return reason.text
        if self._prerequisite:
            return self._prerequisite
        skipped = ""
        for name, life in self.lives.items():
            if name not in self._needed or self._is_settled(life):
                continue
            if life.is_left_alone:
                skipped = skipped or f"{name} has failed; it is restarted after the pause"
            elif self.now < life.retry_ms:
                why = (
                    "the cluster is paused" if self.facts.is_paused else "no other node can run it"
                )
                skipped = skipped or (
                    f"{name} has failed, and {why}; it is tried again later, "
                    f"or at once after `quorumdog service reset {name}`"
                )
            elif not life.is_exclusive:
                skipped = skipped or f"waiting until {name} has started"
            elif all(other.is_complete for other in self._before(life)):
                why = self._raise_one(life, silent)
                return skipped or why
        return skipped

    def _raise_one(self, life: ServiceState, silent: Sequence[str]) -> str:
        name, is_promoted = life.plan.name, life.plan.where == "promoted"
        if life.shown == ("running" if is_promoted else "stopped"):
            if why := self._objection(life, silent):
                return why
            life.epoch, life.question = self.facts.epoch, ""
            self._begin(life, "promote" if is_promoted else "start")
        return f"waiting until {name} has started"

    def _objection(self, life: ServiceState, silent: Sequence[str]) -> str:
        name = life.plan.name
        if not life.plan.before_vip and not self.facts.has_vips:
            return "waiting for the VIPs and the escalation hook"
        for peer in self.facts.peers:
            if peer.name in self._silent_ms and peer.name not in silent:
                return f"waiting for the service runner of {peer.name}"
            row = peer.note.rows.get(name) if peer.note else None
            if row and row.state == "stop_failed":
                return f"{name} is not started, because it could not be stopped on {peer.name}"
            if row and row.answer != life.question:
                return f"waiting until {peer.name} confirms that {name} is not active there"
        return "" if life.answer == life.question else f"waiting for the monitor of {name}"

    def _tend(self, life: ServiceState) -> None:
        """What needs no lease: monitors, and services that run on every node."""
        due_ms, monitor = life.next_monitor
        is_asked = life.question not in ("", life.answer) and not life.is_held
        leader = self._promoted_on(life)
        if not leader:
            life.followed = ""
        if life.state == "unknown" or is_asked:
            life.job = AgentJob("monitor", monitor=life.plan.monitors[0], question=life.question)
        elif life.state == "stopped" and life.plan.where != "coordinator":
            is_ready = all(
                other.is_complete and not other.must_restart and not self.is_switched_off(other)
                for other in self._before(life)
                if not other.is_exclusive
            )
            due_ms = max(life.retry_ms, self._informed_ms or 0)
            if is_ready and self.now >= due_ms and not self.orders.stop_of(life.plan.name):
                self._begin(life, "start")
        elif (
            life.state == "running"
            and leader not in ("", life.followed)
            and (self.now >= life.again_ms)
        ):
            life.followed = leader
            life.job = AgentJob("follow", leader=life.followed)
        elif life.is_up and self.now >= due_ms:
            life.job = AgentJob("monitor", monitor=monitor, question=life.question)
