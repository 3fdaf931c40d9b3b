"""Decides when to start a stopped server, and when to rebuild one that cannot follow the primary.

A server is only ever started as a standby, so starting quorumdog never creates a primary. An old
primary becomes a standby of the new one. After an outage of all nodes, the old primary starts as a
standby without an upstream, and an ordinary failover (`takeover`) promotes it.

If cron or an operator starts an old primary, it is stopped and made a standby too. Otherwise
clients that connect to it directly would make commits that are later lost. None of this applies to
a server that `restore` holds.
"""

from typing import Final

from watchdog.child.resource_api import NO_VIEW, ClusterView
from watchdog.resources.postgresql.rules.actions import Action, Rejoin, StartStandby, StopServer
from watchdog.resources.postgresql.rules.record import KeeperRecord
from watchdog.resources.postgresql.rules.server import ReplayState, ServerRole, ServerState

ALONE_MS: Final = 5_000
"""How long a server that is down waits for a primary that it can follow."""
RIVAL_POLLS: Final = 5
"""Consecutive polls that must show a second primary before it is stopped."""
STUCK_MS: Final = 3_000
STUCK_MAX_MS: Final = 30_000
"""How long a server may fail to stream before its WAL is compared with the primary's. The time
doubles after each attempt."""


class RecoveryPolicy:
    def __init__(self) -> None:
        self._alone_ms: int | None = None
        """Since when the cluster has had no confirmed primary."""
        self._rival_polls = 0
        """Consecutive polls that have shown the local server as a second primary."""
        self._polled_ms = 0
        self._stuck_ms: int | None = None
        """Since when the server has failed to stream, or when that was last diagnosed."""
        self._patience_ms = STUCK_MS
        self._replayed = 0

    def next_action(
        self,
        server: ServerState,
        stored: KeeperRecord,
        cluster: ClusterView,
        now_ms: int,
        *,
        is_led: bool,
        is_superseded: bool = False,
    ) -> Action | None:
        """Return the action that starts, rewinds or re-clones the local server, if one is due.

        `is_led` means that the latest primary is running and confirmed by a quorum. A server whose
        timeline no quorum has confirmed needs `Rejoin` rather than a plain start, because
        PostgreSQL does not notice a divergence between two timelines with the same ID.
        """
        record = stored.line
        if is_led and is_rival(server, stored, cluster):
            self._rival_polls += now_ms != self._polled_ms
        else:
            self._rival_polls = 0
        self._polled_ms = now_ms
        is_stuck = self._is_stuck(server, now_ms, is_led=is_led)
        if cluster.paused and self._rival_polls >= RIVAL_POLLS:
            return StopServer("because another primary is confirmed")  # it rejoins after the pause
        if record is None or cluster == NO_VIEW or cluster.epoch or cluster.paused:
            self._alone_ms = None  # no primary is recorded yet, or recovery does not apply now
            return None
        if is_led and record.node == cluster.coordinator:
            self._alone_ms = None
            if server.role is ServerRole.PRIMARY:
                return Rejoin(record.node) if self._rival_polls >= RIVAL_POLLS else None
            needs_start = server.role is ServerRole.ABSENT or is_stuck
            is_stranded = is_fork(server, stored) and not server.is_streaming
            if is_superseded or (stored.fork and (needs_start or is_stranded)):
                return Rejoin(record.node)
            return StartStandby(record.node) if needs_start else None
        if self._alone_ms is None:
            self._alone_ms = now_ms
        is_alone = now_ms - self._alone_ms >= ALONE_MS
        return StartStandby("") if is_alone and server.role is ServerRole.ABSENT else None

    def _is_stuck(self, server: ServerState, now_ms: int, *, is_led: bool) -> bool:
        """True if a primary exists, but the local server has failed to stream for too long."""
        replayed, self._replayed = self._replayed, server.position - server.backlog
        is_unhindered = server.replay in (ReplayState.IDLE, ReplayState.RUNNING)
        is_waiting = server.role is ServerRole.STANDBY and is_unhindered
        if not is_led or server.is_streaming:
            self._stuck_ms, self._patience_ms = None, STUCK_MS
        elif server.replay is ReplayState.RUNNING and replayed != self._replayed:
            self._stuck_ms = None
        elif is_waiting or server.role is ServerRole.STARTING:
            self._stuck_ms = now_ms if self._stuck_ms is None else self._stuck_ms
            return now_ms - self._stuck_ms >= self._patience_ms
        return False

    def done(self, action: Action) -> None:
        """After a start or rejoin, wait anew for streaming to begin, twice as long as before."""
        if isinstance(action, StartStandby | Rejoin):
            self._stuck_ms, self._patience_ms = None, min(2 * self._patience_ms, STUCK_MAX_MS)


def is_fork(server: ServerState, stored: KeeperRecord) -> bool:
    """Return True if the server's timeline comes from a promotion that no quorum confirmed."""
    return 0 < stored.fork <= server.timeline


def is_rival(server: ServerState, stored: KeeperRecord, cluster: ClusterView) -> bool:
    """Return True if the local server is a second primary, besides that of the coordinator."""
    record = stored.line
    is_other = record is not None and record.node == cluster.coordinator and not cluster.epoch
    is_ours = record is not None and server.system == record.system
    return is_other and is_ours and server.role is ServerRole.PRIMARY
