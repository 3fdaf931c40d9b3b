"""Decides what happens to a server that is down, cannot follow the primary, or was restored.

`RecoveryPolicy` starts servers only as standbys. An old primary becomes a standby of the new one.
After an outage of all nodes, it starts as a standby without an upstream, and an ordinary failover
promotes it. If cron or an operator starts an old primary, it is stopped and made a standby too.
Otherwise clients that connect to it directly would make commits that are later lost. quorumdog
starts a server as a primary in just two cases: the first start of a prepared database (`takeover`),
and after an operator's declaration (below).

Data that was restored, replaced or promoted without quorumdog is called *restored*.

Timeline IDs cannot tell such data from that of an old primary: a restore may keep its timeline, or
get an ID that another server uses too. So each node stores on which timeline it has let its own
server write, and from which base backup the data stems. Any other data that has been a primary's
is an operator's work. The verdict is stored as well, because `standby.signal` hides the evidence.

`RestoreHold` *holds* a restored server until an operator has chosen between its data and the
cluster's.

A held server is never started, promoted, rewound or re-cloned, and does not count in a failover.
Beside a confirmed primary it is stopped. `quorumdog rejoin` discards its data.

`quorumdog takeover` *declares* it the primary. All other nodes then become ineligible, so this one
is elected after the old primary's lease has ended. If its server is down, it is started only then,
and directly as a primary: a standby would replay the unwanted WAL from the archive. It then
replaces every primary that the nodes have recorded, and all other servers must rejoin
(`KeeperView.is_superseded`).
"""

from collections.abc import Iterable
from typing import Final

from watchdog.child.resource_api import NO_VIEW, ClusterView
from watchdog.resources.postgresql.rules import actions
from watchdog.resources.postgresql.rules.actions import Action, Rejoin, StartStandby, StopServer
from watchdog.resources.postgresql.rules.payload import KeeperView
from watchdog.resources.postgresql.rules.requirements import ReadinessProblem
from watchdog.resources.postgresql.rules.server import (
    KeeperRecord,
    PrimaryRecord,
    Provenance,
    ReplayState,
    ServerRole,
    ServerState,
    WalExtent,
    conflict,
    is_fork,
    record_of,
    text_of,
)
from watchdog.status.postgresql import RESTORE_UNFINISHED, RESTORED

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
        record = stored.record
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
        # There is no primary to follow, but a failover can consider only a running server.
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


def is_rival(server: ServerState, stored: KeeperRecord, cluster: ClusterView) -> bool:
    """Return True if the local server is a second primary, besides that of the coordinator."""
    record = stored.record
    is_other = record is not None and record.node == cluster.coordinator and not cluster.epoch
    is_ours = record is not None and server.system == record.system
    return is_other and is_ours and server.role is ServerRole.PRIMARY


# --- recognizing restored data

NOT_A_PRIMARY: Final = 0


def trusted_provenance(known: Provenance, server: ServerState) -> Provenance:
    """Return the timeline and base backup to remember for a `server` whose data is trusted.

    Later polls are compared with these values in order to detect a restore.
    """
    timeline = server.timeline if server.role is ServerRole.PRIMARY else NOT_A_PRIMARY
    return Provenance(timeline, server.origin.backup or known.backup)


def observed_provenance(known: Provenance, server: ServerState, view: KeeperView) -> Provenance:
    """Update the `known` origin of the local data from the poll `server`, noting any restore."""
    record = view.stored.record
    if record is None or known.restored_in:
        return known
    if _is_restored(known, server, view.stored, view.node):
        return known._replace(restored_in=record.epoch)
    if is_restore_in_progress(known, server, view):
        return known
    if server.is_shut_down and server.timeline == known.timeline:
        return known._replace(stopped_at=server.position)
    return trusted_provenance(known, server) if server.is_known else known


def is_restore_in_progress(known: Provenance, server: ServerState, view: KeeperView) -> bool:
    """Return True if the data directory looks like an unfinished restore.

    This verdict is not stored, because the data may turn out to be a new standby's: `pg_basebackup
    -R` writes `standby.signal` last, and the node of a re-cloned old primary learns only later that
    it has been replaced.
    """
    origin, record = server.origin, view.last_record
    is_last_primary = record is not None and record.node == view.node
    is_emptied = origin.is_incomplete and view.stored.is_stopped
    return origin.is_restoring or (
        is_last_primary and (is_emptied or _is_new_backup(known, server))
    )


def _is_new_backup(known: Provenance, server: ServerState) -> bool:
    return known.timeline is not None and server.origin.backup not in (0, known.backup)


def _is_restored(known: Provenance, server: ServerState, stored: KeeperRecord, node: str) -> bool:
    """Return True if the poll shows data that quorumdog's own actions cannot explain."""
    record, wal = stored.record, server.extent
    assert record is not None, "a restore before the first primary"
    if server.origin.is_restoring:
        return server.is_known
    if server.role is not ServerRole.PRIMARY and not server.origin.starts_as_primary:
        return server.is_shut_down and server.position < known.stopped_at
    if _is_new_backup(known, server) or wal.position < known.stopped_at:
        return True
    if wal.system != record.system:
        return stored.member_in >= stored.declared_in or wal.timeline != known.timeline
    if stored.promoted_in:  # the promotion may have skipped IDs, or not have completed
        return wal.timeline < stored.fork - 1
    if known.timeline is None:
        is_member = stored.member_in > 0 or record.node == node
        return not is_member or wal.timeline > record.timeline
    return wal.timeline != known.timeline


def describe_loss(node: str, lost: WalExtent | None, kept: WalExtent | None) -> str:
    """Return what `node`, which has the WAL `lost`, gives up by following a server with `kept`."""
    if lost is None or kept is None or not (lost.system and kept.system):
        return f"{node} loses every commit that only it has; the amount is unknown"
    if lost.system != kept.system:
        return f"{node} has another database cluster; replace it with `quorumdog postgresql clone`"
    shared = max({*lost.branches} & {*kept.branches}, default=(0, 0))  # a peer omits old branches
    forks = [begin for number, begin in lost.branches + kept.branches if number > shared[0]]
    fork = min(forks, default=kept.position)
    if forks and lost.position > fork:
        return (
            f"{node} loses all commits after {text_of(fork)}: at least {lost.position - fork} "
            f"bytes of WAL on timeline {lost.timeline}"
        )
    if forks:
        return f"{node} loses any commit after {text_of(fork)}; none is known"
    at = f"it is at {text_of(lost.position)}, and the other at {text_of(kept.position)}"
    return f"{node} loses any commit that only its copy of timeline {lost.timeline} has: {at}"


# --- holding restored data

STREAMING_POLLS: Final = 5
"""If a restored server streams from the primary for this many polls in a row, it is accepted as a
standby without an operator's decision. One poll is not enough, because a diverged standby also
streams for a moment."""
UNFINISHED: Final = ReadinessProblem(
    RESTORE_UNFINISHED,
    "a restore has not finished, so the server is left alone",
    "start it and let its recovery end, at a paused target with SELECT pg_wal_replay_resume()",
)
UNDECIDED: Final = "its data was restored or promoted outside quorumdog"
PAUSED: Final = "the cluster is paused: run `quorumdog resume` first"


class RestoreHold:
    """Protects restored data until an operator runs `quorumdog takeover` or `rejoin`.

    With `failover = "off"` (not `is_managed`) nothing is held, but a primary can still be declared.
    """

    def __init__(self, view: KeeperView, *, is_managed: bool) -> None:
        self._view = view
        self._is_managed = is_managed
        self.provenance = view.stored.provenance if is_managed else Provenance()
        self._seen = view.server
        self._flushed = 0
        """The last WAL position of the local primary. If it goes back, older data was put in
        place."""
        self._was_standby = False
        """The running server has been an ordinary standby, so it was promoted and not restored."""
        self._rival_polls = self._streaming_polls = 0
        self._to_replace: PrimaryRecord | None = None
        """The primary that an operator has chosen to replace with the local server."""
        self._rejoin_source: PrimaryRecord | None = None
        """The primary for which an operator has given up the local data."""

    def on_poll(self, server: ServerState) -> None:
        view = self._view
        self._seen = server
        if not self._is_managed:
            return
        known = self.provenance
        if server.role is ServerRole.PRIMARY:
            if view.cluster.paused and server.position < self._flushed and not known.restored_in:
                known = known._replace(stopped_at=self._flushed)  # no clean shutdown was seen
            self._flushed = server.position
        elif server.role is ServerRole.STANDBY:
            self._flushed = 0
        self.provenance = observed_provenance(known, server, view)
        if server.role in (ServerRole.STANDBY, ServerRole.ABSENT) or server.origin.is_restoring:
            self._was_standby = server.role is ServerRole.STANDBY and not self.is_held
        is_led = self.is_held and view.is_led
        is_second = (
            is_led and is_rival(server, view.stored, view.cluster) and not view.cluster.paused
        )
        self._rival_polls = self._rival_polls + 1 if is_second else 0
        is_following = is_led and server.is_streaming
        self._streaming_polls = self._streaming_polls + 1 if is_following else 0
        if self._streaming_polls >= STREAMING_POLLS:
            self.provenance = trusted_provenance(self.provenance, server)

    def update(self, view: KeeperView) -> None:
        """Cancel an operator's choice if the cluster has got another primary since."""
        self._view, record = view, view.last_record
        is_replaced = record and record != self._to_replace and record.node != view.node
        if is_replaced or view.server.role is ServerRole.STANDBY:
            self._to_replace = None
        if record != self._rejoin_source or not self.is_held:
            self._rejoin_source = None

    def on_confirmed(self) -> None:
        """Accept the local data, because a quorum has recorded its server as the primary."""
        self._to_replace, self._was_standby = None, False
        if self._is_managed:
            self.provenance = trusted_provenance(self.provenance, self._seen)

    # --- the verdict

    @property
    def is_held(self) -> bool:
        is_restoring = is_restore_in_progress(self.provenance, self._seen, self._view)
        return (self._is_managed and is_restoring) or self.provenance.restored_in > 0

    @property
    def is_declared(self) -> bool:
        return self._to_replace is not None

    @property
    def _is_unfinished(self) -> bool:
        origin = self._seen.origin
        return (
            origin.is_incomplete or origin.needs_recovery or self._seen.role is ServerRole.STANDBY
        )

    @property
    def may_lead(self) -> bool:
        """True if a server that was restored or promoted by hand may lead without confirmation.

        It must be running as a primary, and must not conflict with the last recorded primary.
        """
        view = self._view
        own, record = record_of(view.server, view.node, 0), view.last_record
        if own is None or record is None or conflict(own, record) or view.is_superseded:
            return False
        if record.node != view.node:
            return self._was_standby and not view.stored.fork
        # A restore during a pause keeps the epoch, so only its timeline shows that it is claimed.
        is_newer = own.timeline > (self.provenance.timeline or 0)
        is_claimed = record.epoch > self.provenance.restored_in or (
            is_newer and record.epoch == view.cluster.epoch
        )
        return is_claimed or own.timeline > record.timeline

    @property
    def problem(self) -> ReadinessProblem | None:
        """The problem that asks the operator for a decision; None if none is needed."""
        if not self.is_held or self.is_declared or self._rejoin_source or self.may_lead:
            return None
        if self._is_unfinished:
            return UNFINISHED
        node = self._view.node
        discard = (
            "`quorumdog rejoin` there"
            if self._view.is_led
            else "`quorumdog takeover` on another node"
        )
        remedy = f"to keep that data, run `quorumdog takeover` on {node}; otherwise run {discard}"
        return ReadinessProblem(RESTORED, UNDECIDED, remedy)

    def ineligibility_reason(self) -> str:
        """Return why the node of a held server must not lead; "" if it may."""
        view = self._view
        if not self.may_lead:
            return UNFINISHED.cause if self._is_unfinished else UNDECIDED
        is_informed = view.hears_quorum or view.cluster.epoch > 0
        return "" if is_informed else "waits for a quorum that remembers the last primary"

    # --- the operator's choice

    def declare(self, members: Iterable[str], *, is_accepted: bool) -> tuple[bool, str]:
        """Handle `quorumdog takeover`: return (True, what is lost) or (False, why not)."""
        view = self._view
        if refusal := self._refusal():
            return False, refusal
        if is_accepted:
            self._to_replace, self._rejoin_source = view.last_record, None
        extents = {node: payload.extent for node, payload in view.payloads.items()}
        others = (node for node in members if node != view.node)
        losses = [describe_loss(x, extents.get(x), self._seen.extent) for x in others]
        lines = [f"the data of {view.node} replaces that of all other servers", *losses]
        if view.is_led and view.cluster.coordinator:
            lines.append(f"the primary on {view.cluster.coordinator} is stopped first")
        if view.cluster.two_node and not (view.cluster.vote_source or view.cluster.others):
            lines.append(
                f"this node also needs `quorumdog form --without {view.cluster.pair_peer}`"
            )
        return True, "\n".join(lines)

    def _refusal(self) -> str:
        view, cluster = self._view, self._view.cluster
        if self._is_unfinished:
            return f"{UNFINISHED.cause}; {UNFINISHED.remedy}"
        if cluster.paused:
            return PAUSED
        if not (view.hears_quorum or cluster.two_node):
            return "too few nodes are up: start quorumdog on a quorum of the nodes first"
        if not cluster.eligible:
            return "this node cannot lead for another reason: see `quorumdog status`"
        older = [node for node, payload in view.payloads.items() if payload.extent is None]
        if older and self.is_held:
            return f"{older[0]} has not reported its data: try again, or upgrade quorumdog there"
        leader = view.coordinator_payload
        is_kept = leader and view.is_led and (leader.is_manual or leader.extent is None)
        return f"the primary runs on {cluster.coordinator}: stop it first" if is_kept else ""

    def discard(self, *, is_accepted: bool) -> tuple[bool, str]:
        """Handle `quorumdog rejoin`: return (True, what is lost) or (False, why not)."""
        view, leader, own = self._view, self._view.coordinator_payload, self._seen.extent
        if not self.is_held:
            return False, "no restored server waits for a decision on this node"
        if view.cluster.paused:
            return False, PAUSED
        if leader is None or not view.is_led:
            return False, "no primary runs: run `quorumdog takeover` on the node to keep first"
        is_possible = own.system in (0, leader.record.system)
        if is_accepted and is_possible:
            self._to_replace, self._rejoin_source = None, view.last_record
        return is_possible, describe_loss(view.node, own, leader.extent)

    # --- actions

    def next_action(self) -> Action | None:
        view = self._view
        if self.is_declared:
            is_due = view.cluster.epoch and view.server.role is ServerRole.ABSENT
            return actions.StartPrimary(view.cluster.epoch) if is_due else None
        if self._rejoin_source and view.is_led:
            return actions.Rejoin(self._rejoin_source.node)
        # A server that has never been a member may be the real primary of a new installation.
        if self._rival_polls >= RIVAL_POLLS and view.stored.member_in:
            return actions.StopServer("because another primary is confirmed")
        return None

    def ended(self, action: Action, *, is_done: bool) -> None:
        if isinstance(action, actions.StartPrimary) and not is_done:
            self._to_replace = None  # the other nodes must not wait for a server that cannot start
        elif isinstance(action, actions.Rejoin) and is_done and self._rejoin_source:
            self.provenance = Provenance(NOT_A_PRIMARY)
