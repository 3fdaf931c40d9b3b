"""Decides whether the VIPs may point to the local server.

In its heartbeats, the coordinator claims that its server is the primary. Every other node stores
and echoes the claim, unless it conflicts with the primary that the node has already recorded. The
coordinator reports its term (*epoch*) as ready for the VIPs once a quorum echoes the claim. Because
quorums intersect, every later claim is checked by at least one voter that has stored this one. In a
two-node cluster they need not intersect, and `pair.PairProof` decides instead whether a standby may
be promoted.
"""

from collections.abc import Mapping
from typing import Final

from watchdog.child.resource_api import NO_VIEW, ClusterView, HandoverProgress, ResourceReport
from watchdog.resources.postgresql.rules import payload as payload_format
from watchdog.resources.postgresql.rules.actions import Action, DetachResult, Promote, Rejoin
from watchdog.resources.postgresql.rules.choice import Drawback
from watchdog.resources.postgresql.rules.cluster_state import PairState
from watchdog.resources.postgresql.rules.pair import PeerRecord, TakeoverTimes, loss_text
from watchdog.resources.postgresql.rules.payload import (
    DetachedState,
    KeeperPayload,
    KeeperView,
    WalPosition,
    WalProgress,
)
from watchdog.resources.postgresql.rules.recovery_policy import RestoreHold, is_rival
from watchdog.resources.postgresql.rules.server import (
    HUNG_MS,
    KeeperRecord,
    PrimaryRecord,
    ServerRole,
    ServerState,
    SetupState,
    conflict,
    is_fork,
    is_own_claim,
    is_same,
    newest,
    record_of,
)
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy, KnownLists, policy_of
from watchdog.resources.postgresql.rules.takeover import Takeover
from watchdog.status.reasons import Reason, ReasonCode

FORK_POLLS: Final = 3
"""How many polls in a row must show a local primary under another coordinator before it counts as
diverged. One is not enough: after a coordinator fails, an operator may promote a standby just
before the election notices the failure."""
NOT_POLLED: Final = ServerState(ServerRole.STARTING, "not polled yet")


class PrimaryValidator:
    """The PostgreSQL manager's state machine. `takeover` is None if this node never promotes."""

    def __init__(
        self, node: str, stored: KeeperRecord, *, has_server: bool, takeover: Takeover | None = None
    ) -> None:
        self._node = node
        self._has_server = has_server
        self._takeover = takeover
        self._stored = stored
        """The state that is on disk."""
        self._saving = stored
        """The state that `to_save` last returned for writing."""
        self._last_poll = NOT_POLLED
        self._server = NOT_POLLED
        """The last conclusive poll; older than `_last_poll` while the server is unresponsive."""
        self._silent_ms: int | None = None
        """The time since which the server has been starting or not responding; otherwise None."""
        self._now_ms = 0
        """The time of the last poll."""
        self._rival_polls = 0
        """Consecutive polls that showed a local primary while another node was coordinator."""
        self._was_paused = False
        """A cluster pause has ended since the last poll, so the server may have been started."""
        self.cluster = ClusterView()
        self._payloads: dict[str, KeeperPayload] = {}
        """The state that each reachable peer's PostgreSQL manager has sent."""
        self._confirmed: PrimaryRecord | None = None
        """The last record that names this node as the primary and that a quorum has stored."""
        self._progress = WalProgress(node)
        self._peer_record = PeerRecord(node)
        self._is_rejoined = False
        """The server was rewound or re-cloned, but the state file still has its unconfirmed
        timeline. No action runs until that is cleared."""
        self._rejoined_in = self._action_in = 0
        """The epoch of the primary that the server last rejoined after an operator's takeover.
        `_action_in` is the epoch of the recorded primary when the last action began."""
        self._view = KeeperView(node, stored=stored)
        self.hold = RestoreHold(self._view, is_managed=takeover is not None)

    # --- inputs

    def on_poll(self, server: ServerState, now_ms: int) -> None:
        polled = server.with_idle_carried_over(self._last_poll)
        disks = self._takeover.disks if self._takeover else None
        server = disks.effective_state(polled) if disks else polled
        self._last_poll, self._now_ms = server, now_ms
        self._was_paused = False
        is_silent = server.role is ServerRole.STARTING
        is_silent &= not (disks and disks.must_keep_primary(server))
        self._silent_ms = (self._silent_ms or now_ms) if is_silent else None
        is_late = self._silent_ms is not None and now_ms - self._silent_ms >= HUNG_MS
        # A server that is briefly unresponsive keeps its last known role, so that crash recovery or
        # a refused login causes no failover.
        is_conclusive = server.is_known or server.role is ServerRole.ABSENT or is_late
        if is_conclusive or server != polled or not self._server.is_known:
            self._server = server
        self.hold.on_poll(server)
        self._rival_polls = self._rival_polls + 1 if self._is_rival() else 0
        self._update()

    def on_cluster_view(self, cluster: ClusterView) -> None:
        self._was_paused |= self.cluster.paused and not cluster.paused
        self.cluster = cluster
        read = (
            (peer.node, payload_format.read(peer.payload, peer.node)) for peer in cluster.others
        )
        self._payloads = {node: payload for node, payload in read if payload is not None}
        self._update()

    def on_saved(self, stored: KeeperRecord) -> None:
        self._stored = stored
        self._is_rejoined &= stored.fork > 0
        self._update()

    def _update(self) -> None:
        record = self._stored.record
        self._peer_record.update(self.cluster, record)
        self._progress.update(self._server, record, self._payloads.values(), self._now_ms)
        facts = self._stored, self.cluster, self._payloads, self._now_ms
        self._view = KeeperView(self._node, self._server, *facts, self._progress.reached)
        self.hold.update(self._view)
        if self._takeover is not None:
            self._takeover.update(self._view, self._last_poll)

    # --- outputs

    def to_save(self) -> KeeperRecord | None:
        """Return the state that must be written to disk; None if the stored state is current."""
        record, takeover = self._record_to_store(), self._takeover
        fork = self._fork() or self._unshared_timeline(record)
        is_alone = takeover is not None and takeover.pair.is_alone_under(record)
        wanted = KeeperRecord(
            record,
            fork,
            member_in=self._member_in(record),
            promoted_in=self._promoted_in(fork),
            policy=self._policy(record, is_alone=is_alone),
            suspended_delay=(self._takeover or self._stored).suspended_delay,
            promoted_at=self._promoted_at(fork),
            is_alone=is_alone,
            promise_ms=takeover.pair.longest_promise_ms if takeover else 0,
            provenance=self.hold.provenance,
            declared_in=self._declared_in(record),
            is_stopped=self._is_stopped(record),
        )
        self._saving = wanted
        return wanted if wanted != self._stored else None

    def next_action(self) -> Action | None:
        is_unsaved = self._is_rejoined or self._rejoined_in > self._stored.member_in
        # Until a finished rejoin is on disk, the stored state would ask for the same rejoin again.
        if self._takeover is None or is_unsaved or self.is_unprepared:
            return None
        action = self._takeover.next_action(self.hold)
        # A write in progress must not erase the stored unconfirmed timeline of this promotion.
        return None if isinstance(action, Promote) and not self._saving.fork else action

    def begun(self, action: Action) -> None:
        self._action_in = self._stored.record.epoch if self._stored.record else 0
        if self._takeover is not None:
            self._takeover.begun(action)

    def done(self, action: Action, result: DetachResult | None) -> None:
        self._is_rejoined = isinstance(action, Rejoin) and self._stored.fork > 0
        if isinstance(action, Rejoin) and self._view.is_superseded:
            self._rejoined_in = self._action_in
        self.hold.ended(action, is_done=True)
        if self._takeover is not None:
            self._takeover.done(action, result)
        self._update()

    def failed(self, action: Action, why: str) -> None:
        self.hold.ended(action, is_done=False)
        if self._takeover is not None:
            self._takeover.failed(action, why)
        self._update()

    def timed_out(self, action: Action) -> None:
        if self._takeover is not None:
            self._takeover.disks.timed_out(action)

    @property
    def last_poll(self) -> ServerState:
        return self._last_poll

    @property
    def was_member(self) -> bool:
        """True if the local server has ever been the cluster's primary, or one of its standbys."""
        record = self._stored.record
        return self._stored.member_in > 0 or (record is not None and record.node == self._node)

    @property
    def is_unprepared(self) -> bool:
        return self._last_poll.setup is SetupState.UNPREPARED

    @property
    def has_successor(self) -> bool:
        """True if a standby will replace the local primary unless its stalled disk recovers."""
        takeover = self._takeover
        return takeover is not None and takeover.disks.is_replaceable and not self.cluster.paused

    @property
    def reached(self) -> int:
        return self._progress.reached

    @property
    def sync_ms(self) -> int:
        """How long a sync takes on the slowest server's disk; 0 if no disk is slow."""
        return self._takeover.disks.sync_ms if self._takeover else 0

    @property
    def is_urgent(self) -> bool:
        """True if the server must be polled soon: peers await its LSN, or a pause just ended."""
        is_asked = self._takeover is not None and self._takeover.is_urgent
        # A declared primary must be bound to the lease as soon as its postmaster exists.
        is_starting = self.hold.is_declared and self.cluster.epoch > 0
        return (
            is_asked or self._was_paused or (is_starting and self._server.role is ServerRole.ABSENT)
        )

    @property
    def awaited_position(self) -> WalPosition | None:
        """The WAL position that the coordinator wants a standby to reach in a switchover."""
        payload = self._view.coordinator_payload
        return payload.wal_position if payload else None

    @property
    def primary(self) -> str | None:
        """The coordinator's name once its server is the primary; None during a failover."""
        record, cluster = self._stored.record, self.cluster
        if record is None or record.node != cluster.coordinator or self.hold.is_held:
            return None
        if cluster.epoch:
            return record.node if self._is_confirmed else None
        return record.node if self._takeover is None or self._takeover.is_led else None

    @property
    def may_restart(self) -> bool:
        """True if a pause lets an operator restart the local primary, as no other is promoted."""
        cluster, record = self.cluster, self._stored.record
        leads = is_own_claim(record, cluster.epoch)
        return leads and cluster.paused and not (cluster.preparation or self._stored.fork)

    @property
    def published(self) -> dict[str, Mapping[str, object]]:
        """The values that each reachable peer's background tasks have shared, by node name."""
        return {node: payload.published or {} for node, payload in self._payloads.items()}

    @property
    def known_lists(self) -> KnownLists:
        return self._view.known_lists

    def take_over(self, *, is_accepted: bool) -> tuple[bool, str]:
        """Handle `quorumdog takeover`: return (True, what may be lost) or (False, why not)."""
        if self._is_contested:
            manual = (node for node, payload in self._payloads.items() if payload.is_manual)
            members = self._takeover.members if self._takeover else manual
            return self.hold.declare(members, is_accepted=is_accepted)
        if self._waits_for_peer():
            if is_accepted:
                self._peer_record.accept_loss()
            peer = self.cluster.pair_peer
            return True, loss_text(self.cluster, peer, "every commit, if it was promoted")
        if self._takeover is None:
            return False, 'quorumdog promotes only with failover = "auto" in [postgresql]'
        return self._takeover.take_over(is_accepted=is_accepted)

    def use_times(self, times: TakeoverTimes) -> None:
        if self._takeover is not None:
            self._takeover.selection.proof.times = times

    @property
    def pair_state(self) -> PairState:
        """What keeps the standby of a pair from replacing the local primary."""
        takeover, mode = self._takeover, self.cluster.two_node
        if takeover is None or not mode:
            return PairState()
        pair, is_primary = takeover.pair, self._is_confirmed
        is_unbounded = mode == "fence" and pair.is_promise_short and not pair.is_alone
        return PairState(
            True, pair.falls_back, is_primary and pair.is_alone, is_primary and is_unbounded
        )

    def wait_no_longer(self, epoch: int) -> None:
        """Stop waiting for nodes that have not reported a WAL position in `epoch`."""
        if self._takeover is not None:
            self._takeover.selection.wait_no_longer(epoch)

    @property
    def confirmed_epoch(self) -> int:
        """The last epoch in which a quorum confirmed the local server as primary; 0 if none."""
        return 0 if self._confirmed is None else self._confirmed.epoch

    def decide(self, published: Mapping[str, object] | None = None) -> ResourceReport:
        """Record whether a quorum confirms the local primary; return the report to the election."""
        reason, epoch, record = (
            self._ineligibility_reason(),
            self.cluster.epoch,
            self._stored.record,
        )
        is_primary = self._last_poll.role is ServerRole.PRIMARY
        if epoch and not reason and is_primary and self._is_agreed():
            self._confirmed = self._own_record()
            self.hold.on_confirmed()
        takeover = self._takeover
        payload = payload_format.without_record(self._server.extent.timeline)
        registered_in = takeover.promotion.registered_in if takeover else 0
        if record is not None:
            payload = payload_format.write(self._payload(record, published))
        # A primary that is overruled has no successor to wait for. The guardian kills it.
        may_hand_over = not (self.hold.is_held or self._declared_peer)
        handover = takeover.preparation if takeover and may_hand_over else HandoverProgress()
        return ResourceReport(
            ineligible=Reason(ReasonCode.POSTGRESQL, reason) if reason else None,
            ready_epoch=max(self.confirmed_epoch, registered_in),
            completed_epoch=self.confirmed_epoch if self._is_confirmed else 0,
            handover=handover,
            payload=payload,
            record="" if record is None else payload_format.header(record),
            warning=self._warning(),
            sync_ms=self.sync_ms,
        )

    def _payload(
        self, record: PrimaryRecord, published: Mapping[str, object] | None
    ) -> KeeperPayload:
        takeover = self._takeover
        selection = takeover.selection if takeover else None
        is_asked = bool(selection and selection.detached_in)
        answered = selection.answered if selection else None
        is_withheld = self.hold.is_held and not self.cluster.epoch
        if selection and is_withheld:
            answered = DetachedState(max(selection.asked, record.epoch), None)
        is_compared = any(x.is_restored for x in self._payloads.values())
        return KeeperPayload(
            record,
            answered=answered,
            wal_position=takeover.wal_position if takeover and not is_withheld else None,
            reached=self._progress.to_report(self._server, is_asked=is_asked),
            is_manual=self._has_server and takeover is None,
            published=published,
            profile=selection.profile if selection else None,
            policy=self._stored.policy,
            disk=takeover.disks.published if takeover else None,
            is_confirmed=self._is_confirmed,
            lacks_standbys=self._lacks_standbys,
            pair=takeover.pair_report if takeover else None,
            is_restored=self.hold.is_held if takeover else self._is_contested,
            is_declared=self.hold.is_declared and self.cluster.eligible,
            declared_in=self._stored.declared_in,
            is_stopped=self._stored.is_stopped,
            extent=self._server.extent if is_compared else None,
            asks_in=selection.asks_in if selection and not self.hold.is_held else 0,
        )

    @property
    def _is_confirmed(self) -> bool:
        """True if the local server is the primary of this epoch, and a quorum has stored that."""
        confirmed = self._confirmed
        return confirmed is not None and confirmed == self._own_record() == self._stored.record

    # --- the stored state

    def _record_to_store(self) -> PrimaryRecord | None:
        """Return the primary to store: the coordinator's claim if valid, else the known one."""
        cluster, known = self.cluster, self._stored.record
        if cluster.epoch:
            claim = None if self._ineligibility_reason() else self._own_record()
            if claim is not None and self.hold.is_declared:
                return claim
        elif (missed := self._missed_record()) is not None:
            return missed
        else:
            payload = self._payloads.get(cluster.coordinator or "")
            claim = None if payload is None else payload.record
            # An operator's declaration overrules the stored record, even if the two conflict.
            if payload and known and payload.record.epoch >= payload.declared_in > known.epoch:
                return claim
            if payload and payload.is_confirmed and known and known.system == payload.record.system:
                # A confirmed claim replaces one that never reached a quorum, whatever its timeline.
                return newest(claim, known)
            is_backed = payload and (payload.is_manual or payload.has_primary(payload.record))
            if payload and not known and not is_backed:
                return None  # a copied stale record would count toward the quorum in a failover
        if claim is None or claim.node != cluster.coordinator or conflict(claim, known):
            return known
        return newest(claim, known)

    def _missed_record(self) -> PrimaryRecord | None:
        """Return the peer's primary record, if the peer of a two-node cluster has led since.

        The peer can become the primary while this node is away, so this node may have missed it.
        """
        peer, known = self.cluster.pair_peer, self._stored.record
        payload = self._payloads.get(peer)
        if payload is None or known is None:
            return None
        record = payload.record
        is_related = record.system == known.system or payload.declared_in > known.epoch
        is_newer = is_related and record.epoch > known.epoch
        return record if is_newer and record.node == peer else None

    def _declared_in(self, record: PrimaryRecord | None) -> int:
        is_declared = self.hold.is_declared and record == self._own_record()
        return max(self._view.declared_in, self.cluster.epoch if is_declared else 0)

    def _is_stopped(self, record: PrimaryRecord | None) -> bool:
        """Return True if the primary was last seen in a pause or in a planned handover.

        This is stored before the server is shut down, as all daemons may exit right after that.
        """
        cluster, stored = self.cluster, self._stored
        was_stopped = stored.is_stopped and record == stored.record
        if record is None or record.node != cluster.coordinator:
            return was_stopped
        if cluster.epoch:
            is_planned, is_running = cluster.must and cluster.preparation > 0, self._is_confirmed
        elif (payload := self._payloads.get(record.node)) is not None:
            is_planned = payload.wal_position is not None or record.node in cluster.stopping
            is_running = payload.has_primary(record)
        else:
            return was_stopped
        return is_planned or cluster.paused or (was_stopped and not is_running)

    def _unshared_timeline(self, record: PrimaryRecord | None) -> int:
        """Return the timeline that this primary wrote alone before its peer replaced it; or 0.

        The peer may never have seen that timeline, and may have reused its ID. So it is stored as
        unconfirmed, which forces a comparison of the WAL before the server follows.
        """
        known = self._stored.record
        is_replaced = record is not None and record.node != self._node and self._stored.is_alone
        return known.timeline if is_replaced and known and known.timeline > 1 else 0

    def _fork(self) -> int:
        """Return the first timeline from a local promotion that no quorum has confirmed, or 0.

        That timeline stays in the state file until a quorum has confirmed it, the server has been
        rewound, or the timeline is known never to have been created.
        """
        stored, server, takeover = self._stored, self._server, self._takeover
        if self._is_confirmed or self._is_rejoined:
            return 0
        if takeover is not None and takeover.promotion.requested_in:
            return stored.fork
        if takeover is not None and takeover.next_timeline:
            return stored.fork or takeover.next_timeline
        if server.role is ServerRole.STANDBY:
            # quorumdog never lets a server on an unconfirmed timeline stream, so if it streams, an
            # operator has repaired it.
            is_repaired = takeover is None or server.is_streaming
            is_intact = server.is_end_known and not is_fork(server, stored)
            return 0 if is_repaired or is_intact else stored.fork
        if self._rival_polls >= FORK_POLLS:
            return stored.fork or server.timeline
        return stored.fork

    def _promoted_in(self, fork: int) -> int:
        if fork and self._takeover is not None and self._takeover.next_timeline:
            return self.cluster.epoch
        return self._stored.promoted_in if fork else 0

    def _promoted_at(self, fork: int) -> int:
        server, stored = self._server, self._stored.promoted_at
        is_unpromoted = server.role is ServerRole.STANDBY and server.timeline < fork
        end = server.position if is_unpromoted and server.is_end_known else 0
        return max(stored, end) if self._promoted_in(fork) else 0

    def _policy(self, record: PrimaryRecord | None, *, is_alone: bool) -> CommitPolicy | None:
        """Return the synchronous replication settings of the primary that `record` names."""
        if record is None:
            return None
        if is_same(record, self._own_record()):
            server = self._server
            policy = server.policy.announcing(server.announced_lists)
            policy = policy.with_members(self._standby_names(), server.senders)
            has_fallen_back = is_alone and self._takeover and self._takeover.pair.falls_back
            return policy_of(policy._replace(waits=False) if has_fallen_back else policy)
        payload = self._payloads.get(record.node)
        if payload is not None and payload.record == record:
            return payload.policy
        return self._stored.policy if is_same(record, self._stored.record) else None

    def _standby_names(self) -> dict[str, str]:
        """Return the last known `application_name` of each other member."""
        members = self._payloads.keys() if self._takeover is None else self._takeover.members
        names = dict(self._stored.policy.aliases if self._stored.policy else ())
        for node, payload in self._payloads.items():
            if payload.profile and payload.profile.application_name:
                names[node] = payload.profile.application_name
        return {node: names.get(node) or node for node in members if node != self._node}

    @property
    def _lacks_standbys(self) -> bool:
        server = self._server
        held_back = [
            payload.profile.application_name or node
            for node, payload in self._payloads.items()
            if payload.profile and payload.profile.drawbacks & (Drawback.DELAYED | Drawback.PAUSED)
        ]
        is_primary = server.role is ServerRole.PRIMARY
        is_waiting = is_primary and server.names_override is None
        return is_waiting and server.policy.lacks_standbys(server.senders, held_back)

    def _member_in(self, record: PrimaryRecord | None) -> int:
        """Return the last epoch in which the local server was the primary or its standby."""
        known, server = self._stored, self._server
        if record is None:
            return 0
        is_following = server.role is ServerRole.STANDBY and server.system == record.system
        if self._view.is_superseded and self._takeover and record != self._own_record():
            return max(known.member_in, self._rejoined_in)
        if is_following or record.node == self._node:
            return record.epoch
        if known.record is not None and known.record.node == self._node:
            return known.record.epoch
        return known.member_in

    def _is_rival(self) -> bool:
        own, is_led = self._own_record(), self.cluster.coordinator not in (None, self._node)
        return own is not None and is_led and not is_same(own, self._stored.record)

    # --- eligibility

    def _own_record(self) -> PrimaryRecord | None:
        return record_of(self._server, self._node, self.cluster.epoch)

    def _ineligibility_reason(self) -> str:
        if not self._has_server:
            return "this node has no PostgreSQL"
        promotion = self._takeover.promotion if self._takeover else None
        is_incomplete = promotion and (promotion.is_abandoned or promotion.has_failed)
        if is_incomplete and self.cluster != NO_VIEW:
            return "PostgreSQL: its promotion did not complete"
        if self.hold.is_declared:
            return ""
        if declared := self._declared_peer:
            return f"PostgreSQL: an operator has declared the server of {declared} the primary"
        own = self._own_record()
        if own is None:
            if self._is_excused:
                return ""
            why = self._why_no_primary()
            return why and f"PostgreSQL: {why}"
        if self.hold.is_held:
            why = self.hold.ineligibility_reason() or self._peer_record.obstacle
        else:
            why = self._conflict(own) or self._waits_for_peer()
        return why and f"PostgreSQL: {why}"

    @property
    def _declared_peer(self) -> str:
        return next((node for node, payload in self._payloads.items() if payload.is_declared), "")

    def _conflict(self, own: PrimaryRecord) -> str:
        """Return why the latest record rules out the local primary; "" if it does not."""
        known = self._view.last_record
        if why := conflict(own, known):
            return why
        if self._view.is_superseded:
            return "an old primary: an operator has declared another one since"
        is_unconfirmed = is_fork(self._server, self._stored) and not is_same(own, known)
        if is_unconfirmed and not self._was_promoted_after(known):
            return "it became a primary without the lead, so rows of other nodes may be missing"
        return ""

    @property
    def _is_contested(self) -> bool:
        """True if the local data was restored, or its primary conflicts with the recorded one."""
        own = self._own_record()
        return self.hold.is_held or bool(own and self._conflict(own))

    def _waits_for_peer(self) -> str:
        """Return why the local primary must first hear from its peer in a two-node cluster.

        The peer may have been promoted in the meantime. Return "" if there is no need to wait.
        """
        own = self._own_record()
        return self._peer_record.obstacle if own and is_same(own, self._stored.record) else ""

    @property
    def _is_excused(self) -> bool:
        """True if a cluster pause or a switchover allows the coordinator's server to be down."""
        cluster, record = self.cluster, self._stored.record
        leads = is_own_claim(record, cluster.epoch)
        is_paused = cluster.paused or self._was_paused
        if (
            is_paused
            and leads
            and (self.hold.is_held or self._server.role is not ServerRole.STANDBY)
        ):
            return True
        return self._takeover is not None and self._takeover.handover.is_excused

    def _was_promoted_after(self, known: PrimaryRecord | None) -> bool:
        """Return True if this node promoted its server in the epoch of `known` or later."""
        epoch = self._stored.promoted_in
        return epoch > 0 and (known is None or known.epoch <= epoch)

    def _why_no_primary(self) -> str:
        if self.hold.is_held:
            return self.hold.ineligibility_reason()
        if self._server.role is ServerRole.STANDBY:
            return "a standby" if self._takeover is None else self._takeover.ineligibility_reason()
        return self._server.why

    def _is_agreed(self) -> bool:
        """Return True if a quorum has stored that the local server is this epoch's primary."""
        own = self._own_record()
        agreeing = {node for node, payload in self._payloads.items() if payload.record == own}
        # Like any other node, this one counts only once the record is on its disk.
        if own == self._stored.record:
            agreeing.add(self._node)
        return self.cluster.has_quorum(agreeing, self._node)

    def _warning(self) -> str:
        if self.cluster.paused and self._is_excused and self._server.role is ServerRole.ABSENT:
            return f"PostgreSQL: {self._server.why}; nothing moves during the pause"
        if self._rival_polls >= FORK_POLLS and is_rival(self._server, self._stored, self.cluster):
            assert self._stored.record is not None, "a second primary without a primary record"
            if not self._stored.member_in or self._takeover is None:
                node, leader = self._node, self._stored.record.node
                return (
                    f"PostgreSQL: two primaries run, on {node} and on {leader}, which leads. Stop "
                    "the one whose data is not needed"
                )
        is_odd = self._last_poll.role is ServerRole.REFUSING and self._server.is_known
        return f"PostgreSQL refuses quorumdog's login: {self._last_poll.why}" if is_odd else ""
