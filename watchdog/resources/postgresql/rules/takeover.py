"""Decides the next action on a server with `failover = "auto"`, and whether its node is eligible.

`Takeover` combines the rules in `failover` for a lost primary, `PrimaryHandover` for a planned
switchover, `recovery_policy` for a server that is down or cannot follow, and `pair` for a two-node
cluster.

A primary whose disk hangs is given up like one that does not respond, but only if a standby could
replace it. The servers may share a storage system, and a kill would then add crash recovery to the
outage. A slow disk is not a failure: it only raises the time limits.

In a planned switchover, the coordinator keeps the VIPs and the lease while its PostgreSQL manager
(the *keeper*) takes three steps:

1. The keeper publishes the primary's WAL position, and every standby replies with its replay
   position. This detects a lagging standby before anything is stopped.
2. The keeper shuts the primary down cleanly and publishes the end of its WAL.
3. Once a standby has flushed that position, it has all commits, and the node may resign for it.

If no standby reaches that position, the server is started and promoted again, and the node remains
coordinator. If the daemon stops while all other nodes have `failover = "off"`, the server keeps
running, because none of them would promote a standby.
"""

from collections.abc import Collection, Mapping
from typing import Final

from watchdog.child.resource_api import NO_VIEW, ClusterView, HandoverProgress
from watchdog.resources.postgresql.rules import actions, synchronous
from watchdog.resources.postgresql.rules.actions import (
    Action,
    DetachResult,
    Follow,
    Promote,
    ShutDown,
)
from watchdog.resources.postgresql.rules.choice import (
    Candidate,
    Drawback,
    LastPrimary,
    choose,
    rank_of,
)
from watchdog.resources.postgresql.rules.failover import (
    Promotion,
    ReplayControl,
    Selection,
    Urgency,
)
from watchdog.resources.postgresql.rules.pair import PairPrimary, loss_text
from watchdog.resources.postgresql.rules.payload import (
    KeeperPayload,
    KeeperView,
    PairReport,
    StandbyDisk,
    Token,
    WalPosition,
)
from watchdog.resources.postgresql.rules.recovery_policy import RecoveryPolicy, RestoreHold
from watchdog.resources.postgresql.rules.server import (
    HUNG_MS,
    DiskState,
    PrimaryRecord,
    ReplayState,
    ServerRole,
    ServerState,
    SetupState,
    is_fork,
    is_own_claim,
)
from watchdog.status import postgresql

FOLLOW_MS: Final = 5_000
"""How long a switchover waits for a standby to reach the primary's WAL position. The limit applies
once before the primary is shut down, and once after."""
FOLLOW_SYNCS: Final = 8
"""On a slow disk, a switchover waits for a standby for as long as this many fsync calls take, if
that exceeds FOLLOW_MS."""
RESUME_MS: Final = 30_000
"""How long the server may take to run again after a failed switchover."""


class PrimaryHandover:
    """Tracks a switchover away from `node`. `members` are the nodes with a server, best first."""

    def __init__(self, node: str, members: Collection[str], drain_ms: int) -> None:
        self._node = node
        self._members = members
        self._drain_ms = drain_ms
        self._server = ServerState(ServerRole.STARTING)
        self._record: PrimaryRecord | None = None
        self._cluster = ClusterView()
        self._payloads: Mapping[str, KeeperPayload] = {}
        self._now_ms = self._since_ms = 0
        """The current time, and when the current step of the switchover began."""
        self._asked = 0
        """The position that a standby must have before the server is shut down."""
        self._is_asked_stale = False
        """The required position (`_asked`) stems from a poll before the switchover began, so the
        next poll must raise it before the server is shut down."""
        self._stopped_in = 0
        """The number of the lease (its epoch) during which this process began to stop the server.

        It is reset to 0 when the server runs as a primary again.
        """
        self._is_acting = False
        """A ShutDown or RestartPrimary action is in progress."""
        self._result = HandoverProgress()

    def update(
        self,
        server: ServerState,
        record: PrimaryRecord | None,
        cluster: ClusterView,
        payloads: Mapping[str, KeeperPayload],
        now_ms: int,
    ) -> None:
        """Advance the switchover. `server` is the latest poll."""
        before, self._cluster = self._cluster, cluster
        if self._is_asked_stale and server is not self._server:
            self._asked, self._is_asked_stale = max(self._asked, server.position), False
        self._server, self._record, self._payloads, self._now_ms = server, record, payloads, now_ms
        if cluster.epoch != before.epoch:
            self._stopped_in, self._result = 0, HandoverProgress()
        if server.role is ServerRole.PRIMARY and not self._is_acting:
            self._stopped_in = 0
        if cluster.preparation != before.preparation:
            self._since_ms, self._asked = now_ms, server.position
            self._is_asked_stale, self._result = True, HandoverProgress()
        if cluster.preparation and self._is_coordinator and not self._is_acting:
            self._result = self._evaluate()

    @property
    def _is_coordinator(self) -> bool:
        """True if this node is the coordinator and has recorded itself as this epoch's primary."""
        return is_own_claim(self._record, self._cluster.epoch)

    @property
    def _is_down(self) -> bool:
        """True if this process has shut the server down cleanly for a switchover."""
        is_ours = 0 < self._stopped_in == self._cluster.epoch
        return is_ours and self._server.is_shut_down and not self._is_acting

    def _evaluate(self) -> HandoverProgress:
        """Return the result of the switchover so far. It may change until the node resigns."""
        cluster, known = self._cluster, self._result
        if not self._is_down:
            if known.failure or cluster.must or not self._is_late or self._following():
                return known
            return HandoverProgress(done=cluster.preparation, failure=self._failure_reason())
        following = self._following()
        if known.successor in following:
            return known
        if following:
            return HandoverProgress(done=cluster.preparation, successor=following[0])
        # This node must step down anyway, so it names no successor, and a failover follows.
        if cluster.must and (self._is_late or not self._may_answer):
            return HandoverProgress(done=cluster.preparation)
        if self._is_late:
            return HandoverProgress(done=cluster.preparation, failure=self._failure_reason())
        return HandoverProgress()

    @property
    def _is_late(self) -> bool:
        return self._now_ms - self._since_ms >= max(FOLLOW_MS, FOLLOW_SYNCS * self._cluster.sync_ms)

    @property
    def _may_answer(self) -> bool:
        """True if another node with a server can be reached, and is not stopping."""
        stopping = self._cluster.stopping
        return any(name in self._payloads and name not in stopping for name in self._members)

    def _is_last(self) -> bool:
        """Return True if every other node with a server is reachable and has failover off."""
        others = [self._payloads.get(name) for name in self._members if name != self._node]
        return bool(others) and all(payload is not None and payload.is_manual for payload in others)

    def _following(self) -> list[str]:
        """Return the acceptable successors that have the required WAL, best first."""
        wanted, record = self._cluster.successor, self._record
        position = self._server.position if self._is_down else self._asked
        complete = [
            name
            for name in self._members
            if wanted in ("", name)
            and (payload := self._payloads.get(name)) is not None
            and payload.record == record
            and payload.wal_position is not None
            and payload.wal_position.timeline == payload.record.timeline
            and payload.wal_position.position >= position
            and not self._refusal(name)
        ]
        return sorted(complete, key=lambda name: rank_of(self._payloads[name].profile))

    def _drawbacks(self, name: str) -> Drawback:
        profile = self._payloads[name].profile
        return Drawback.NONE if profile is None else profile.drawbacks

    def _refusal(self, name: str) -> str:
        """Return why standby `name` must not be the successor even with all WAL; "" if it may."""
        drawbacks = self._drawbacks(name)
        if Drawback.INELIGIBLE in drawbacks:
            return f"{name} cannot lead: see `quorumdog status`"
        if Drawback.PAUSED in drawbacks and not self._is_down:
            return f"WAL replay is paused on {name}: see `quorumdog status`"
        has_alternative = any(
            other in self._payloads and self._drawbacks(other).value < Drawback.DELAYED.value
            for other in self._members
        )
        if Drawback.DELAYED in drawbacks and has_alternative:
            return f"{name} is a delayed standby: set its recovery_min_apply_delay to 0 first"
        return ""

    def _failure_reason(self) -> str:
        wanted = self._cluster.successor
        payload = self._payloads.get(wanted)
        if not wanted:
            refusals = (self._refusal(name) for name in self._members if name in self._payloads)
            return "; ".join(["no standby has all WAL of this node", *filter(None, refusals)])
        if payload is None or payload.wal_position is None:
            return f"{wanted} has no standby that follows this node"
        verb = "received" if self._is_down else "replayed"
        lacks_wal = f"the standby of {wanted} has not {verb} all WAL of this node"
        return self._refusal(wanted) or lacks_wal

    # --- derived state

    @property
    def is_excused(self) -> bool:
        """True if the server is down for a switchover, which must not count as a failure."""
        if not (self._is_coordinator and self._stopped_in == self._cluster.epoch):
            return False
        if self._server.disk.is_hung:
            return False
        if self._is_acting or self._is_down:
            is_resuming = not self._cluster.preparation
            return not is_resuming or self._now_ms - self._since_ms < RESUME_MS
        is_coming_back = self._server.role is ServerRole.STARTING or self.is_resumed
        return is_coming_back and self._now_ms - self._since_ms < RESUME_MS

    @property
    def is_resumed(self) -> bool:
        """True if the server was restarted as a standby after a failed switchover."""
        is_ours = self._is_coordinator and self._stopped_in == self._cluster.epoch
        return is_ours and self._server.role is ServerRole.STANDBY

    @property
    def wal_position(self) -> WalPosition | None:
        """The WAL position that standbys must reach before the switchover continues; or None."""
        if self._record is None or not (self._is_coordinator and self._cluster.preparation):
            return None
        if self._is_down:
            return WalPosition(self._record.timeline, self._server.position, is_final=True)
        return WalPosition(self._record.timeline, self._asked)

    @property
    def report(self) -> HandoverProgress:
        """The state of the switchover, for the node process."""
        has_primary = self._server.role is ServerRole.PRIMARY or self.is_excused
        return self._result._replace(needed=self._is_coordinator and has_primary)

    def next_action(self) -> Action | None:
        cluster = self._cluster
        if not self._is_coordinator or self._is_acting:
            return None
        if self._is_down:
            return None if cluster.preparation else actions.RestartPrimary(cluster.epoch)
        is_primary = self._server.role is ServerRole.PRIMARY
        if not cluster.preparation or self._result.failure or not is_primary:
            return None
        if cluster.must and self._is_last():
            return None if self._result.done else actions.ReleaseServer(cluster.epoch)
        is_checked = bool(self._following()) and not self._is_asked_stale
        if is_checked or (cluster.must and (self._is_late or not self._may_answer)):
            return ShutDown(cluster.epoch, self._drain_ms)
        return None

    def begun(self, action: Action) -> None:
        if isinstance(action, ShutDown | actions.RestartPrimary):
            self._is_acting, self._stopped_in = True, action.epoch

    def ended(self, action: Action, failure: str = "") -> None:
        """Record the outcome of `action`. `failure` is empty on success."""
        if isinstance(action, actions.ReleaseServer) and not failure:
            self._result = HandoverProgress(done=self._cluster.preparation)
        if not isinstance(action, ShutDown | actions.RestartPrimary):
            return
        self._is_acting = False
        if isinstance(action, ShutDown):
            self._since_ms = self._now_ms
            if failure and self._cluster.preparation:
                self._result = HandoverProgress(done=self._cluster.preparation, failure=failure)


SUCCESSOR_MS: Final = 5_000
"""How long a standby must have been able to take over before a primary with a hung disk is given
up. After an outage of shared storage, one node's disk returns a little earlier."""
SYNC_STEPS_MS: Final = (500, 1000, 2000, 4000, 8000)
"""The measured fsync time is rounded up to one of these values, so that the state sent to peers
rarely changes."""
SLOW_SYNC_MS: Final = 250
"""A disk counts as slow if an fsync takes at least this long. Below that, the fixed time limits of
a failover suffice."""
DISK_HUNG: Final = f"its disk has completed no write for {HUNG_MS // 1000} s"
DISK_STALLED: Final = "a standby whose disk completes no write"


class DiskPolicy:
    """Decides when a hung disk causes a failover, and how far slow disks raise time limits.

    `members` are the nodes with a server. `lag_max` is the WAL in bytes that a failover may lose.
    """

    def __init__(self, view: KeeperView, members: Collection[str], lag_max: int | None) -> None:
        self._view = view
        self._members = members
        self._lag_max = lag_max
        self._disk = DiskState()
        self._successor_ms: int | None = None
        """Since when a standby could have replaced the local primary, whose disk has stalled."""
        self._assumed_ms = 0
        """The fsync time that is assumed after an action has timed out, even if the disk seems
        fast. It doubles with each timeout, which gives the next attempt more time."""
        self.sync_ms = 0
        """How long a sync takes on the slowest server, rounded up; 0 if no disk is slow."""

    def update(self, view: KeeperView, disk: DiskState) -> None:
        self._view, self._disk = view, disk
        is_replaceable = disk.stalled_ms > 0 and self._has_successor()
        self._successor_ms = (self._successor_ms or view.now_ms) if is_replaceable else None
        is_settled = view.is_led or (self._leads and not view.cluster.preparation)
        if is_settled and (self._leads or view.server.is_streaming):
            self._assumed_ms = 0
        peers = (one.disk.sync_ms for one in view.payloads.values() if one.disk)
        # A limit must not shrink under the failover or switchover that relies on it.
        self.sync_ms = _rounded(max(0 if is_settled else self.sync_ms, self._own_ms, *peers))

    def timed_out(self, action: actions.Action) -> None:
        """Allow more time for the next attempt of `action`.

        The disk probe may not show the cause, because an I/O throttle can apply to the server
        alone.
        """
        if isinstance(action, actions.Detach | actions.Follow | actions.Promote):
            self._assumed_ms = _rounded(2 * max(self.sync_ms, SYNC_STEPS_MS[0]))

    def effective_state(self, server: ServerState) -> ServerState:
        """Return the polled state `server`, or "not responding" if a failover should begin.

        A failover should begin if the primary's disk hangs, a standby can take over, and the
        cluster is not paused.
        """
        if server.lacks_data:
            why = "its data is incomplete"
            return ServerState(ServerRole.STARTING, why, disk=server.disk, origin=server.origin)
        if server.disk.is_hung and self.is_replaceable and not self._view.cluster.paused:
            return ServerState(ServerRole.STARTING, DISK_HUNG, disk=server.disk)
        return server

    def must_keep_primary(self, server: ServerState) -> bool:
        """Return True if the primary's disk has stalled, and no standby could take over."""
        return self._leads and server.disk.is_stalled and not self.is_replaceable

    @property
    def is_replaceable(self) -> bool:
        since_ms = self._successor_ms
        return since_ms is not None and self._view.now_ms - since_ms >= SUCCESSOR_MS

    @property
    def obstacle(self) -> str:
        """Why the local standby must not lead, or ""."""
        is_unfit = self._disk.bars_promotion(is_elected=self._view.cluster.epoch > 0)
        return DISK_STALLED if is_unfit else ""

    @property
    def published(self) -> StandbyDisk | None:
        """The state of the disk for the peers; None unless this is a standby whose disk works."""
        view, record = self._view, self._view.stored.record
        if record is None or view.server.role is not ServerRole.STANDBY or not self._disk.works:
            return None
        is_close = self._lag_max is None or view.reached - view.server.position <= self._lag_max
        can_succeed = view.is_standby_on(record) and is_close and view.cluster.eligible
        return StandbyDisk(self._own_ms, can_succeed)

    @property
    def _own_ms(self) -> int:
        return max(_rounded(self._disk.sync_ms), self._assumed_ms)

    @property
    def _leads(self) -> bool:
        return is_own_claim(self._view.stored.record, self._view.cluster.epoch)

    def _has_successor(self) -> bool:
        """Return True if the standbys with working disks would suffice for a failover."""
        view, record = self._view, self._view.stored.record
        if record is None or not self._leads or view.stored.is_alone:
            return False
        answers = [
            Candidate(node, record.system, record.timeline, view.reached, profile=one.profile)
            for node, one in view.payloads.items()
            if one.disk and not _is_stale(one)
        ]
        choice = choose(answers, LastPrimary(record, policies=[view.policy]), self._members)
        disks = (view.payloads[answer.node].disk for answer in answers)
        is_any_fit = any(disk and disk.can_succeed for disk in disks)
        return is_any_fit and choice.node is not None


def _is_stale(payload: KeeperPayload) -> bool:
    problems = postgresql.decode((payload.published or {}).get(postgresql.KEY))
    return any(problem.code == "keeper_down" for problem in problems)


def _rounded(sync_ms: int) -> int:
    steps = (step for step in SYNC_STEPS_MS if step >= sync_ms)
    return next(steps, SYNC_STEPS_MS[-1]) if sync_ms >= SLOW_SYNC_MS else 0


LACKING_MS: Final = 3_000
"""How long commits wait for other standbys before a paused or delayed one is made to catch up."""
UNKILLED_MS: Final = 3_000
"""How long a primary may keep running after its lease has ended, before this process stops it.
Normally the privileged guardian process has killed it by then."""


class Takeover:
    """One node's automatic failover logic. `members` are the nodes with a server, best first."""

    def __init__(
        self,
        node: str,
        members: Collection[str],
        drain_ms: int = 10_000,
        lag_max: int | None = None,
        *,
        has_guardian_support: bool = True,
        may_fall_back: bool = False,
    ) -> None:
        """`lag_max` is the WAL in bytes that a failover may lose; None for no limit."""
        self.members = members
        self._view = KeeperView(node)
        self.promotion = Promotion(has_guardian_support=has_guardian_support)
        self.selection = Selection(self._view, members, lag_max, self.promotion)
        self.handover = PrimaryHandover(node, members, drain_ms)
        self.pair = PairPrimary(self._view, lag_max, may_fall_back=may_fall_back)
        self.disks = DiskPolicy(self._view, members, lag_max)
        self._token = Token()
        self._replay = ReplayControl()
        self._recovery = RecoveryPolicy()
        self._followed: Follow | None = None
        self._complete: PrimaryRecord | None = None
        """The record of the primary that was shut down for a switchover, once the local standby has
        received all its WAL; otherwise None."""
        self._lacking_ms: int | None = None
        """Since when the primary has reported too few synchronous standbys."""
        self._unkilled_ms: int | None = None
        """Since when the guardian should have killed the local primary."""
        self._is_released = False

    def update(self, view: KeeperView, seen: ServerState) -> None:
        """Advance any failover or switchover. `seen` is the latest poll, even a failed one."""
        self._view = view
        self.disks.update(view, seen.disk)
        cluster = view.cluster._replace(sync_ms=max(view.cluster.sync_ms, self.disks.sync_ms))
        self.handover.update(seen, view.stored.record, cluster, view.payloads, view.now_ms)
        self.promotion.update(seen, view.stored, view.cluster.epoch, view.now_ms)
        self.selection.update(view)
        self._token = self._token.renewed(view.cluster, view.now_ms)
        self.pair.update(view, seen, self._token)
        self._compare(view.stored.record)
        if view.server.role in (ServerRole.PRIMARY, ServerRole.ABSENT):
            self._followed = None
        self._is_released &= not view.cluster.epoch or bool(view.cluster.preparation)
        is_overdue = not (view.cluster.epoch or view.cluster.off or self._is_released)
        is_unkilled = is_overdue and view.server.role is ServerRole.PRIMARY
        self._unkilled_ms = (self._unkilled_ms or view.now_ms) if is_unkilled else None
        payload = view.coordinator_payload
        if payload is None or not payload.lacks_standbys:
            self._lacking_ms = None
        elif self._lacking_ms is None:
            self._lacking_ms = view.now_ms

    @property
    def is_led(self) -> bool:
        """True if another node's server is the quorum-confirmed primary and accepts writes."""
        return self._view.is_led

    def _compare(self, record: PrimaryRecord | None) -> None:
        """Record whether the local standby has all WAL of a primary that was shut down."""
        view = self._view
        if self._complete != record or view.server.role is not ServerRole.STANDBY:
            self._complete = None
        payload = None if record is None else view.payloads.get(record.node)
        if record is None or payload is None or payload.record != record:
            return
        end = payload.wal_position
        if end is None or not end.is_final:  # the node has resigned, or its server is running again
            self._complete = None if view.has_primary(record) else self._complete
            return
        has_all = view.is_standby_on(record) and view.server.position >= end.position
        self._complete = record if has_all else None

    # --- actions and their results

    def next_action(self, hold: RestoreHold | None = None) -> Action | None:
        """Return the most urgent action that is due on the local server, if any."""
        view = self._view
        _, server, stored, cluster, *_ = view
        if cluster == NO_VIEW:
            return None
        # While an old primary runs here, no standby is eligible, so no node would fence this one.
        is_unkilled = view.now_ms - (self._unkilled_ms or view.now_ms) >= UNKILLED_MS
        if self.promotion.is_abandoned or is_unkilled:
            return actions.StopServer()
        if hold and (hold.is_held or hold.is_declared):
            return hold.next_action()
        # The prepared server is down before the first election, as after a reboot.
        is_first = server.setup is SetupState.FIRST_PRIMARY and view.is_new_cluster(self.members)
        if is_first and not (cluster.paused or cluster.coordinator):
            return actions.StartPrimary(0)
        wanted = (
            self.handover.next_action(),
            self.pair.next_action(),
            self._recovery.next_action(
                server,
                stored,
                cluster,
                view.now_ms,
                is_led=view.is_led,
                is_superseded=view.is_superseded,
            ),
            self._standby_action() if server.role is ServerRole.STANDBY else None,
            self._replay.next_action(server, self._urgency(), stored.suspended_delay),
        )
        return next((action for action in wanted if action is not None), None)

    def _standby_action(self) -> Action | None:
        view, asked = self._view, self.selection.asked
        if (detach := self.selection.detach) is not None:
            return detach
        if (promote := self._promotion()) is not None:
            # The new timeline must be on disk first, so that a restarted keeper knows that the
            # server may have been promoted.
            is_stored = view.stored.fork > 0 and view.stored.promoted_in == view.cluster.epoch
            is_ready = is_stored and view.server.has_caught_up
            step = self.promotion.next_step(promote) if is_ready else None
            return None if isinstance(step, Promote) and view.cluster.blocked else step
        choice = self.selection.choice if asked else None
        if choice is not None and choice.transfer is not None:
            source, receiver = choice.transfer
            can_stream = receiver == view.node and view.server.replay is ReplayState.IDLE
            return actions.Fetch(source.node, source.position) if can_stream else None
        record = view.stored.record
        if asked or record is None or record.node != view.cluster.coordinator:
            return None
        # Only a timeline that a quorum has confirmed is followed: another one's ID may be reused.
        follow = Follow(record.node, record.epoch)
        return follow if view.is_led and not view.is_fork and follow != self._followed else None

    def begun(self, action: Action) -> None:
        self.handover.begun(action)
        self.promotion.begun(action)
        self.selection.begun(action)
        self.pair.begun(action)
        if isinstance(action, Follow | actions.StartStandby | actions.Rejoin):
            self._followed = None

    def done(self, action: Action, result: DetachResult | None) -> None:
        self._ended(action, result, "")
        self._recovery.done(action)
        self.pair.done(action)
        self._is_released |= isinstance(action, actions.ReleaseServer)
        if isinstance(action, actions.Detach):
            self._followed = None
        elif isinstance(action, Follow):
            self._followed = action

    def failed(self, action: Action, why: str) -> None:
        self._ended(action, None, why or "it failed")

    def _ended(self, action: Action, result: DetachResult | None, failure: str) -> None:
        self.handover.ended(action, failure)
        self.promotion.ended(action, is_done=not failure)
        self.selection.ended(action, result)
        self._replay.ended(action, is_done=not failure)

    # --- a two-node cluster

    @property
    def pair_report(self) -> PairReport | None:
        """The report for the peer in a two-node cluster; None in other clusters.

        After the cluster has left two-node mode, it is still sent until the standby has caught up.
        """
        view, pair, proof = self._view, self.pair, self.selection.proof
        server, record, mode = view.server, view.stored.record, view.cluster.two_node
        is_alone = pair.is_alone or view.stored.is_alone
        if record is None or not (mode or is_alone or proof.is_peer_alone):
            return None
        backlog = server.backlog if view.policy.awaits_replay else 0
        return PairReport(
            self._token,
            next((one.pair.token for one in view.payloads.values() if one.pair), Token()),
            wanted_ms=proof.times.promise_ms(mode),
            streamed=server.position - backlog
            if server.is_streaming and view.is_standby_on(record)
            else 0,
            promise_ms=pair.promise_ms if view.peer_report else 0,
            is_alone=is_alone,
        )

    # --- replay

    def _urgency(self) -> Urgency:
        view, selection = self._view, self.selection
        server, record = view.server, view.stored.record
        if server.role is not ServerRole.STANDBY or record is None:
            return Urgency.NONE
        if self._promotion() is not None:
            return Urgency.REQUIRED
        if selection.asked:
            return Urgency.REQUIRED if self._is_awaited() else Urgency.WANTED
        since_ms = self._lacking_ms
        holds_up_commits = not server.is_streaming or view.policy.awaits_replay
        if since_ms is not None and holds_up_commits and selection.may_acknowledge:
            return Urgency.REQUIRED if view.now_ms - since_ms >= LACKING_MS else Urgency.WANTED
        is_changing = self.wal_position is not None or server.timeline < record.timeline
        return Urgency.WANTED if is_changing else Urgency.NONE

    def _is_awaited(self) -> bool:
        """Return True if the failover is waiting for the local standby to replay its WAL."""
        choice, view = self.selection.choice, self._view
        if choice is None or choice.node is not None:
            return choice is not None and choice.node == view.node
        is_receiver = choice.transfer is not None and choice.transfer[1] == view.node
        return is_receiver or (not view.server.is_end_known and self.selection.may_settle_choice)

    @property
    def suspended_delay(self) -> str:
        """The original `recovery_min_apply_delay`, to be saved while it is overridden; or ""."""
        view = self._view
        return self._replay.to_store(view.server, self._urgency(), view.stored.suspended_delay)

    @property
    def is_urgent(self) -> bool:
        """True if other nodes wait for the result of the next poll."""
        is_replaying = self._view.server.replay in (ReplayState.RUNNING, ReplayState.BLOCKED)
        return self.wal_position is not None or (is_replaying and self._urgency() > Urgency.NONE)

    # --- a planned switchover

    @property
    def wal_position(self) -> WalPosition | None:
        """The WAL position to publish during a switchover; None if there is none.

        The coordinator publishes the position to reach; a standby, the position it has reached.
        """
        view = self._view
        if view.cluster.epoch:
            return self.handover.wal_position
        server, payload = view.server, view.coordinator_payload
        if server.role is not ServerRole.STANDBY or payload is None or payload.wal_position is None:
            return None
        if payload.record != view.stored.record or view.is_fork:
            return None
        # Before the shutdown the replay position counts, so that a slow standby is refused in time.
        # Afterwards it is enough to have received the WAL.
        backlog = 0 if payload.wal_position.is_final else server.backlog
        return WalPosition(server.timeline, server.position - backlog)

    @property
    def preparation(self) -> HandoverProgress:
        """The progress of a switchover, and whether the local standby could take over in one."""
        view, record = self._view, self._view.stored.record
        can_succeed = False
        if record is not None and record.node == view.cluster.coordinator != view.node:
            can_succeed = view.is_standby_on(record) and not self.disks.obstacle
        return self.handover.report._replace(can_succeed=can_succeed)

    # --- the promotion

    def take_over(self, *, is_accepted: bool) -> tuple[bool, str]:
        """Handle `quorumdog takeover`, which promotes the local standby despite possible data loss.

        Return whether that is possible, and either what may be lost or why it is refused.
        """
        view = self._view
        record, server, leader = view.last_record, view.server, view.cluster.coordinator
        if server.role is ServerRole.PRIMARY:
            return False, "the local server is already a primary, so no takeover is needed"
        if server.role is not ServerRole.STANDBY:
            return False, f"the local server is not a standby: {server.why or server.role.value}"
        if record is None:
            return False, "the cluster has had no primary yet; run `select pg_promote()` once"
        if leader is not None or view.has_primary(record):
            leader = leader or record.node
            return False, f"{leader} leads: use `quorumdog switchover`, which loses no data"
        if not self.ineligibility_reason():
            return False, "this node is already eligible, so no takeover is needed"
        lag = self.selection.lag
        known = f"at least {lag} bytes of WAL" if lag else "an unknown number of commits"
        if is_accepted:
            self.selection.accept_loss(record)
        if restored := self.selection.awaited_restore(record):
            kept = f"which stays there until you run `quorumdog rejoin` on {restored}"
            lacks = "" if record.node == view.node else f"; this standby may lack {known}"
            return True, f"the cluster continues without the restored data, {kept}{lacks}"
        cluster = view.cluster
        writer = cluster.pair_peer if record.node == view.node and cluster.two_node else record.node
        return True, loss_text(cluster, writer, known)

    def ineligibility_reason(self) -> str:
        """Return why this node, with a working standby, cannot be coordinator; "" if it can."""
        view, selection = self._view, self.selection
        record, leader = view.last_record, view.cluster.coordinator
        if record is None:
            return "a standby, and the cluster has had no primary yet"
        if self.disks.obstacle:
            return self.disks.obstacle
        if selection.is_successor or self.promotion.chosen is not None:
            return ""
        if leader in (None, view.node) and (why := selection.obstacle_without_peer(record)):
            return f"a standby that {why}"
        is_complete = record == self._complete and not selection.detached_in
        if is_complete and leader in (None, view.node, record.node):
            return ""
        if 0 < view.cluster.epoch == record.epoch:
            return "the primary was restarted as a standby, and accepts no writes"
        if leader not in (None, view.node) and not selection.asked:
            if view.is_led and not view.is_standby_on(record):
                return f"a standby that has not reached the timeline of {leader}"
            return f"a standby of {leader}"
        if view.has_primary(record):
            return f"a standby, and the primary is on {record.node}"
        choice = selection.choice
        if choice is None or (choice.node == view.node and view.server.has_caught_up):
            return ""
        if choice.node == view.node:  # a long replay would outlast the election's time limit
            return "a standby that is replaying its WAL to be promoted"
        if choice.node is None:
            return f"a standby that {choice.why}"
        return f"a standby, and that of {choice.node} is chosen: {choice.why}"

    @property
    def next_timeline(self) -> int:
        """The lowest timeline ID that the upcoming promotion could create; 0 if none is due."""
        return 0 if self._promotion() is None else self._view.server.timeline + 1

    def _promotion(self) -> Promote | None:
        """Return the promotion that is due in this epoch, if any."""
        view, promotion, selection = self._view, self.promotion, self.selection
        epoch, is_barred = view.cluster.epoch, promotion.has_failed or promotion.is_abandoned
        if not epoch or is_barred or view.server.role is not ServerRole.STANDBY:
            return None
        if promotion.chosen is not None:
            return promotion.chosen
        if self.handover.is_resumed:
            return Promote(epoch, "the switchover failed", 0)
        if not view.hears_quorum:
            return None
        if selection.is_successor:
            # In an epoch in between, another standby may have accepted asynchronous commits.
            is_lossless = epoch == view.cluster.inherited + 1 or view.policy.is_synchronous
            why = "it has all that the last primary has written"
            return Promote(epoch, why, 0 if is_lossless else None, self._names())
        choice = selection.choice if epoch == selection.detached_in else None
        if choice is None or choice.node != view.node:
            return None
        # If the server's last promotion was never confirmed, that promotion's loss takes effect
        # now.
        lost = None if is_fork(view.server, view.stored) else choice.lost
        return Promote(epoch, choice.why, lost, self._names())

    def _names(self) -> str | None:
        """Return the last primary's `synchronous_standby_names`, adapted for the local server."""
        node, server, stored, *_ = self._view
        record, policy = stored.record, stored.policy
        if not record or not policy or record.node == node or record != self.selection.seen_leading:
            return None
        own = server.policy.application_name or node
        return synchronous.turned(policy.names, policy.application_name or record.node, own)
