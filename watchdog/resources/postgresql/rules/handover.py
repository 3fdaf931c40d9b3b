"""The coordinator's side of a planned switchover.

The node keeps the VIPs and the lease during three steps:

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

from watchdog.child.resource_api import ClusterView, HandoverProgress
from watchdog.resources.postgresql.rules import actions
from watchdog.resources.postgresql.rules.actions import Action, ShutDown
from watchdog.resources.postgresql.rules.choice import Drawback, rank_of
from watchdog.resources.postgresql.rules.payload import KeeperPayload, WalPosition
from watchdog.resources.postgresql.rules.server import (
    PrimaryRecord,
    ServerRole,
    ServerState,
    is_own_claim,
)

FOLLOW_MS: Final = 5_000
"""How long a standby may take to answer with a position: before the shutdown, and after it."""
FOLLOW_SYNCS: Final = 8
"""On a slow disk, FOLLOW_MS is raised to the duration of this many syncs."""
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
        """The epoch in which this process began to stop the server; 0 once it is a primary
        again."""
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
