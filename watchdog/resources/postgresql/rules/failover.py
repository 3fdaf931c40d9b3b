"""The steps of a failover: selecting a standby, letting it replay its WAL, and promoting it.

`Selection`. Each election begins a numbered *epoch*. The new coordinator stops streaming on its
standby (*detaches* it) and publishes the standby's WAL position. It asks all other nodes to do so
at the same time. Once all have answered, every node makes the same choice (`choice`). A planned
switchover skips this, because the successor has proved that it has all WAL.

`ReplayControl`. A standby must replay all WAL on its disk before it can be promoted or connect to
another primary. After a restart, it must also do so to find the end of its WAL. Queries that block
replay are therefore terminated whenever the primary changes. A replay pause or
`recovery_min_apply_delay` is deliberate, so it is overridden only if the cluster cannot accept
commits otherwise. The delay is saved before it is suspended, and restored afterwards.

`Promotion`. PostgreSQL cannot cancel `pg_promote()`: a request that has timed out may complete at
any later time. So a server that was asked to promote counts as a primary until it has been seen
stopped.

1. The PostgreSQL manager (keeper) stores the new timeline as unconfirmed (`KeeperRecord.fork`).
2. It registers the server with the privileged guardian process, and lets the node request the VIPs.
3. The guardian accepts the lease but does not add the VIPs yet. From now on it kills the server
   when the lease expires, whatever happens to the keeper (docs/internals/election.md, rule G15).
4. If `fence` is configured, the former coordinator is fenced.
5. The keeper calls `pg_promote()`. The VIPs are added once a quorum has confirmed the new primary.

The keeper stops the server if the call fails, or if the node steps down before the call completes.
"""

from collections.abc import Collection
from enum import IntEnum
from typing import Final

from watchdog.child.resource_api import NO_VIEW
from watchdog.resources.postgresql.rules import actions, synchronous
from watchdog.resources.postgresql.rules.actions import (
    Action,
    AwaitLease,
    Detach,
    DetachResult,
    Promote,
    RegisterPromotion,
    StopServer,
)
from watchdog.resources.postgresql.rules.choice import (
    Candidate,
    CandidateChoice,
    CandidateProfile,
    Drawback,
    LastPrimary,
    choose,
)
from watchdog.resources.postgresql.rules.pair import PairProof
from watchdog.resources.postgresql.rules.payload import DetachedState, KeeperPayload, KeeperView
from watchdog.resources.postgresql.rules.server import (
    KeeperRecord,
    PrimaryRecord,
    ReplayState,
    ServerRole,
    ServerState,
    is_same,
)

FAILURE_MS: Final = 60_000
"""How long other standbys are preferred after a failed promotion."""


class Promotion:
    """Tracks a promotion of the local standby.

    `has_guardian_support` is False under a guardian process of version 0.2.0, which cannot bind the
    server to the lease before the promotion.
    """

    def __init__(self, *, has_guardian_support: bool) -> None:
        self._has_guardian_support = has_guardian_support
        self._is_initialized = False
        self._epoch = 0
        self.chosen: Promote | None = None
        """The promotion in progress. Later answers of other standbys no longer change it."""
        self._steps_done: set[type] = set()
        self._failed_in = 0
        self._now_ms = 0
        self._failed_ms: int | None = None
        self.requested_in = 0
        """The epoch of a pending `pg_promote()`; 0 once it is confirmed or the server is down."""
        self.registered_in = 0
        """The last epoch in which a promotion was registered with the guardian. The node may then
        request the VIPs although it has no primary yet, because the guardian holds them back."""

    def update(self, server: ServerState, stored: KeeperRecord, epoch: int, now_ms: int) -> None:
        if not self._is_initialized:  # the previous process may have called pg_promote()
            self._is_initialized, self.requested_in = True, stored.promoted_in
        is_confirmed = server.role is ServerRole.PRIMARY and not stored.fork
        if server.role is ServerRole.ABSENT or is_confirmed:
            self.requested_in = 0
        if server.role is ServerRole.ABSENT or is_confirmed or epoch != self._epoch:
            self.chosen, self._steps_done = None, set()
        self._epoch, self._now_ms = epoch, now_ms

    @property
    def has_failed(self) -> bool:
        """True if `pg_promote()` failed in this epoch, so that the node must resign."""
        return 0 < self._epoch == self._failed_in

    @property
    def has_failed_recently(self) -> bool:
        """True for a minute after a failed promotion, so that other standbys are tried first."""
        return self._failed_ms is not None and self._now_ms - self._failed_ms < FAILURE_MS

    @property
    def is_abandoned(self) -> bool:
        """True if a pending `pg_promote()` is no longer allowed but could still complete."""
        return self.requested_in > 0 and (self.requested_in != self._epoch or self.has_failed)

    def next_step(self, promote: Promote) -> Action | None:
        """Return the next action of the promotion `promote`; None when all are done.

        The caller must first have stored the new timeline ID on disk.
        """
        self.chosen = promote
        steps: list[Action] = [RegisterPromotion(promote.epoch), AwaitLease(promote.epoch)]
        steps = [*steps, promote] if self._has_guardian_support else [promote]
        return next((step for step in steps if type(step) not in self._steps_done), None)

    def begun(self, action: Action) -> None:
        if isinstance(action, Promote):
            self.requested_in = action.epoch

    def ended(self, action: Action, *, is_done: bool) -> None:
        match action:
            case StopServer() if is_done:
                self.requested_in = 0
            case Promote(epoch) if not is_done:
                self._failed_ms = self._now_ms
                self._failed_in = epoch if self.requested_in else self._failed_in
            case RegisterPromotion(epoch) | AwaitLease(epoch) | Promote(epoch) if is_done:
                if self.chosen is not None and epoch == self._epoch:
                    self._steps_done.add(type(action))
                    self.registered_in = epoch if self._has_guardian_support else 0


class Selection:
    """Collects the standbys' WAL positions in a failover, and chooses the one to promote.

    `members` are the nodes that have a server, in order of preference.
    """

    def __init__(
        self, view: KeeperView, members: Collection[str], lag_max: int | None, promotion: Promotion
    ) -> None:
        """`lag_max` is the WAL in bytes that a failover may lose; None for no limit."""
        self._view = view
        self._members = members
        self.lag_max = lag_max
        self._promotion = promotion
        self.proof = PairProof(view, lag_max)
        self._stopped: DetachResult | None = None
        self.detached_in = 0
        """The epoch for which the local standby has stopped receiving; 0 if it has not."""
        self._last_asked = 0
        """The last epoch in which a coordinator asked for WAL positions."""
        self._timed_out_in = 0
        """The epoch of the last failover in which the wait for the members' positions timed out."""
        self._has_fetched = False
        self._accepted: PrimaryRecord | None = None
        """The primary whose unreplicated commits an operator has agreed to lose."""
        self._restored: PrimaryRecord | None = None
        """The last primary, if its node has reported that its data was restored from a backup. This
        is remembered while that node is unreachable."""
        self.seen_leading: PrimaryRecord | None = None
        """The last primary that this process saw running on the coordinator."""

    def update(self, view: KeeperView) -> None:
        self._view, record = view, view.stored.record
        self._last_asked = max(self._last_asked, self.asked)
        if record and record.node == view.cluster.coordinator and view.has_primary(record):
            self.seen_leading = record
            if view.cluster.two_node:  # the primary keeps its epoch while it runs alone
                self._accepted = None
        if record and (payload := view.payloads.get(record.node)):
            self._restored = record if payload.is_restored else None
        self.proof.update(view)
        if view.server.role in (ServerRole.PRIMARY, ServerRole.ABSENT):
            self._forget_position()
        at, server = self._stopped, view.server
        if at and at.timeline == server.timeline and not server.is_streaming:
            # The archive may supply more WAL, which acknowledges nothing to the old primary.
            self._stopped = at._replace(position=max(at.position, server.position))

    def begun(self, action: Action) -> None:
        """Discard the reported WAL position if `action` may make the server stream again."""
        if isinstance(action, actions.Follow | actions.StartStandby | actions.Rejoin):
            self._forget_position()
            self._has_fetched = False

    def ended(self, action: Action, result: DetachResult | None) -> None:
        if isinstance(action, actions.Fetch):
            self._forget_position()
            self._has_fetched = True
        elif isinstance(action, Detach) and result is not None:
            self.detached_in, self._stopped = action.epoch, result

    def _forget_position(self) -> None:
        self.detached_in, self._stopped = 0, None

    def wait_no_longer(self, epoch: int) -> None:
        """Stop waiting for members that have not reported a position in `epoch`."""
        self._timed_out_in = epoch

    def accept_loss(self, record: PrimaryRecord) -> None:
        """Select the local standby to replace the primary in `record`, even if it lacks WAL."""
        self._accepted = record

    # --- the request for positions

    @property
    def is_successor(self) -> bool:
        """True if this node is coordinator after a planned switchover from the last primary."""
        view = self._view
        record, cluster = view.last_record, view.cluster  # a later primary may exist
        if record is None or record.node == view.node or self._members_without_record():
            return False
        is_intact = self._promotion.chosen is not None or not view.is_fork
        return is_intact and 0 < record.epoch == cluster.inherited < cluster.epoch

    @property
    def asked(self) -> int:
        """The epoch of the failover for which WAL positions are being collected; 0 if none."""
        cluster, record = self._view.cluster, self._view.stored.record
        if self.is_successor:
            return 0
        if cluster.epoch:
            return 0 if record is not None and record.epoch == cluster.epoch else cluster.epoch
        if cluster.coordinator is None:
            return self._open_question()
        payload = self._view.coordinator_payload
        if payload is None:
            return 0
        epoch = max(payload.asks_in, payload.answered.epoch if payload.answered else 0)
        return epoch if epoch > payload.record.epoch else 0

    @property
    def asks_in(self) -> int:
        """The epoch in which this coordinator is still detaching its own standby; else 0.

        It is sent to the peers, so that they detach their standbys at the same time.
        """
        epoch, is_standby = self._view.cluster.epoch, self._view.server.role is ServerRole.STANDBY
        return epoch if is_standby and self.detached_in < epoch == self.asked else 0

    def _open_question(self) -> int:
        """Return the epoch of an unfinished failover whose coordinator has resigned, or 0."""
        view, record = self._view, self._view.last_record
        if record is None or view.has_primary(record):
            return 0
        answered = (peer.answered.epoch for peer in view.payloads.values() if peer.answered)
        epoch = max([self._last_asked, *answered])
        return epoch if epoch > record.epoch else 0

    # --- the local answer

    @property
    def detach(self) -> Detach | None:
        """The action that stops streaming so that the WAL position can be reported, if due."""
        asked = self.asked
        # A restarted standby first reports only a lower bound. It is detached once more when replay
        # has found the real end of its WAL.
        is_provisional = self._stopped is not None and not self._stopped.is_end_known
        is_due = asked and is_provisional and self._view.server.is_end_known
        return Detach(max(asked, self.detached_in)) if is_due or asked > self.detached_in else None

    @property
    def profile(self) -> CandidateProfile:
        """What the peers need besides the WAL position to rank this server in a failover."""
        node, server, stored, cluster, *_ = self._view
        is_stalled = server.disk.bars_promotion(is_elected=cluster.epoch > 0)
        facts = {
            Drawback.SLOW: not server.has_caught_up or cluster.provider_fails,
            Drawback.PAUSED: server.replay is ReplayState.PAUSED,
            Drawback.FAILED: self._promotion.has_failed_recently,
            Drawback.DELAYED: bool(server.apply_delay or stored.suspended_delay),
            Drawback.INELIGIBLE: not cluster.eligible or bool(server.why) or is_stalled,
        }
        drawbacks = Drawback(sum(drawback.value for drawback, is_so in facts.items() if is_so))
        name = (server.policy.application_name or node) if server.is_known else ""
        return CandidateProfile(
            drawbacks, name, stored.promoted_in, self._has_fetched, stored.promoted_at
        )

    @property
    def answered(self) -> DetachedState | None:
        """The local server's reply in a failover; None while it may still receive WAL."""
        view, at = self._view, self._stopped
        server, record = view.server, view.stored.record
        epoch = max(self._last_asked, 0 if record is None else record.epoch)
        if not server.is_known or (self._promotion.is_abandoned and view.cluster != NO_VIEW):
            return DetachedState(epoch, None)
        wal_position, was_there = (server.system, server.timeline, 0), True
        if server.role is ServerRole.STANDBY:
            if at is None:
                return None
            epoch = self.detached_in
            if not at.is_end_known:
                return DetachedState(epoch, None)
            wal_position = at.system, at.timeline, at.position
            was_there = record is not None and record == self.seen_leading
        answer = Candidate(view.node, *wal_position, view.is_fork, was_there, self.profile)
        return DetachedState(epoch, answer)

    @property
    def lag(self) -> int:
        """Bytes of WAL of the last primary that the local server is known to lack."""
        return max(0, self._view.reached - self._view.server.position)

    @property
    def may_acknowledge(self) -> bool:
        """True if `synchronous_standby_names` of the primary includes the local standby."""
        view = self._view
        ours = {synchronous.ANY_NAME, view.node, view.server.policy.application_name.lower()}
        return any(name.lower() in ours for name in synchronous.read(view.policy.names).names)

    @property
    def may_settle_choice(self) -> bool:
        """True if this standby's WAL position could unblock a failover that awaits standbys."""
        view = self._view
        if synchronous.read(view.policy.names).need:
            return self.may_acknowledge
        answers = (peer.answered.answer for peer in view.payloads.values() if peer.answered)
        return self.seen_leading == view.last_record or any(a and a.was_there for a in answers)

    # --- the result

    @property
    def choice(self) -> CandidateChoice | None:
        """The server chosen for promotion, or why none is; None while positions are missing."""
        view, record = self._view, self._view.last_record
        if record is not None and record == self._accepted:
            return CandidateChoice(view.node, "an operator has accepted the loss", self.lag or None)
        if record is not None and (restored := self.awaited_restore(record)):
            return CandidateChoice(None, f"waits for {restored}: its data has been restored")
        if self._stopped is None or record is None:
            return None
        if unknown := self._members_without_record():
            why = "too few nodes remember the last primary"
            return CandidateChoice(None, f"waits for {', '.join(unknown)}: {why}")
        answers = self._answers()
        if answers is None:
            # Each election would make the answers outdated again, and so cause the next one.
            is_absent = record.node not in (view.node, *view.payloads)
            is_waiting = is_absent and self._is_restart(record) and not view.cluster.epoch
            return CandidateChoice(None, f"waits for {record.node}") if is_waiting else None
        records: list[KeeperRecord | KeeperPayload] = [view.stored, *view.payloads.values()]
        policies = {one.policy for one in records if one.policy and is_same(record, one.record)}
        last = LastPrimary(
            record, self._stopped.synchronous, view.reached, policies, view.is_stopped
        )
        choice = choose(answers, last, self._members, self.lag_max)
        if choice.node != view.node or self._has_wal_of(record, answers):
            return choice
        if not (obstacle := self.proof.obstacle(record)):
            return choice
        is_proof_coming = self.proof.can_ask_peer and not self.proof.is_peer_alone
        return None if is_proof_coming else CandidateChoice(None, obstacle)

    def awaited_restore(self, record: PrimaryRecord) -> str:
        """Return the node whose restored server may be meant to replace `record`; or "".

        A restore on a standby's node does not hold up the failover of a running cluster.
        """
        if record == self._restored:
            return record.node
        view, is_restart = self._view, self._is_restart(record)
        restored = (node for node, payload in view.payloads.items() if payload.is_restored)
        return min((node for node in restored if is_restart or node == record.node), default="")

    def _is_restart(self, record: PrimaryRecord) -> bool:
        """Return True if the cluster is starting after a planned stop, rather than failing over.

        That is assumed if the primary in `record` was stopped on purpose, and this process has
        never seen it running.
        """
        return self._view.is_stopped and record != self.seen_leading

    def _has_wal_of(self, record: PrimaryRecord, answers: list[Candidate]) -> bool:
        """Return True if the last primary has become a standby, with no more WAL than this one."""
        end = self._stopped.position if self._stopped else 0
        return record.node != self._view.node and any(
            (one.node, one.timeline) == (record.node, record.timeline) and 0 < one.position <= end
            for one in answers
        )

    def obstacle_without_peer(self, record: PrimaryRecord) -> str:
        """Return why this standby must not be promoted while its only peer is unreachable.

        Return "" if nothing forbids that, or if the cluster is not a two-node cluster.
        """
        view = self._view
        if not view.cluster.two_node or self.proof.can_ask_peer or record == self._accepted:
            return ""
        if record.epoch == view.cluster.inherited:
            return ""
        if obstacle := self.proof.obstacle(record):
            return obstacle
        if self.detached_in or not view.server.is_end_known:
            return ""
        server = view.server
        at = server.system, server.timeline, server.position
        own = Candidate(view.node, *at, view.is_fork, record == self.seen_leading, self.profile)
        last = LastPrimary(record, position=view.reached, policies=[view.policy])
        choice = choose([own], last, self._members, self.lag_max)
        return "" if choice.node else choice.why

    def _answers(self) -> list[Candidate] | None:
        """Return the servers that could be promoted; None while waiting for a node's answer."""
        view, answers = self._view, []
        for name in self._members:
            payload = view.payloads.get(name)
            answered = self.answered if name == view.node else payload and payload.answered
            if payload is None and name != view.node:
                continue  # the node or its PostgreSQL manager is unreachable
            if answered is None or answered.epoch < self.detached_in:
                # A silent node is treated like an unreachable one, so `choose` still waits for it
                # if it may have an acknowledged commit. The coordinator is always awaited.
                if self._timed_out_in == self.detached_in and not (payload and payload.asks_in):
                    continue
                return None
            if answered.answer is not None:
                answers.append(answered.answer)
        return answers

    def _members_without_record(self) -> list[str]:
        """Return the members that may have been promoted without any reachable node knowing.

        A node whose state file is new or was lost cannot confirm which primary was the latest.
        """
        view = self._view
        informed = {*view.payloads, *([view.node] if view.stored.record else [])}
        if view.cluster.has_quorum(informed, view.node) or not view.hears_quorum:
            return []
        return [name for name in self._members if name not in informed]


NO_DELAY: Final = "0"


class Urgency(IntEnum):
    """How much the cluster depends on this standby's replay."""

    NONE = 0
    WANTED = 1
    """The primary is changing or its commits are waiting, so queries that block replay are
    terminated."""
    REQUIRED = 2
    """The cluster cannot commit until this standby has caught up, so even paused or delayed replay
    is overridden."""


class ReplayControl:
    """Decides when to override blocked, paused or delayed WAL replay on the local standby.

    In all methods, `suspended` is the `recovery_min_apply_delay` saved on disk; "" if none is.
    """

    def __init__(self) -> None:
        self._is_restored = False
        """True if `recovery_min_apply_delay` has been restored on the server, but its saved value
        has not been removed from the state file yet."""

    def to_store(self, server: ServerState, urgency: Urgency, suspended: str) -> str:
        """Return the `recovery_min_apply_delay` to save for restoring it later; "" if none."""
        if self._is_restored:
            return ""
        if urgency is Urgency.REQUIRED and server.replay is ReplayState.DELAYED:
            return server.apply_delay or suspended
        return suspended

    def next_action(self, server: ServerState, urgency: Urgency, suspended: str) -> Action | None:
        """Return the action that unblocks replay or restores the delay, if one is due."""
        if not suspended:
            self._is_restored = False
        if not server.is_known or self._is_restored:
            return None
        if urgency is Urgency.REQUIRED:
            if server.replay is ReplayState.PAUSED:
                return actions.ResumeReplay()
            if server.replay is ReplayState.DELAYED and suspended and server.apply_delay:
                return actions.SetApplyDelay(NO_DELAY)
        elif suspended:
            return actions.SetApplyDelay(suspended)
        is_blocked = server.role is ServerRole.STANDBY and server.replay is ReplayState.BLOCKED
        return actions.TerminateQueries() if urgency and is_blocked else None

    def ended(self, action: Action, *, is_done: bool) -> None:
        if isinstance(action, actions.SetApplyDelay):
            self._is_restored = is_done and action.value != NO_DELAY
