"""Holds a restored server until an operator has chosen between its data and the cluster's.

A held server is never started, promoted, rewound or re-cloned, and does not count in a failover.
Beside a confirmed primary it is stopped. `quorumdog rejoin` discards its data.

`quorumdog takeover` *declares* it the primary. All other nodes then become ineligible, so this one
is elected after the old primary's lease has ended. If its server is down, it is started only then,
and directly as a primary: a standby would replay the unwanted WAL from the archive. Its claim
overrules every earlier record, and all other servers must rejoin (`KeeperView.is_superseded`).
"""

from collections.abc import Iterable
from typing import Final

from watchdog.resources.postgresql.rules import actions, provenance
from watchdog.resources.postgresql.rules.actions import Action
from watchdog.resources.postgresql.rules.record import (
    PrimaryRecord,
    Provenance,
    conflict,
    record_of,
)
from watchdog.resources.postgresql.rules.recovery_policy import RIVAL_POLLS, is_rival
from watchdog.resources.postgresql.rules.server import ServerRole, ServerState
from watchdog.resources.postgresql.rules.view import KeeperView
from watchdog.resources.postgresql.tasks.cluster_state import ReadinessProblem
from watchdog.status.postgresql import RESTORE_UNFINISHED, RESTORED

STREAMING_POLLS: Final = 5
"""Polls that prove a manual re-clone. A diverged standby also streams, but only for a moment."""
UNFINISHED: Final = ReadinessProblem(
    RESTORE_UNFINISHED,
    "a restore has not finished, so the server is left alone",
    "start it and let its recovery end, at a paused target with SELECT pg_wal_replay_resume()",
)
UNDECIDED: Final = "its data was restored or promoted outside quorumdog"
PAUSED: Final = "the cluster is paused: run `quorumdog resume` first"


class RestoreHold:
    """With `failover = "off"` (not `is_managed`) nothing is held, but a primary can be declared."""

    def __init__(self, view: KeeperView, *, is_managed: bool) -> None:
        self._view = view
        self._is_managed = is_managed
        self.provenance = view.stored.provenance if is_managed else Provenance()
        self._seen = view.server
        self._flushed = 0
        """The last WAL position of the local primary. Only older data has a lower one."""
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
        self.provenance = provenance.observed(known, server, view)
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
            self.provenance = provenance.trusted(self.provenance, server)

    def update(self, view: KeeperView) -> None:
        """Cancel an operator's choice if the cluster has got another primary since."""
        self._view, record = view, view.last_record
        is_replaced = record and record != self._to_replace and record.node != view.node
        if is_replaced or view.server.role is ServerRole.STANDBY:
            self._to_replace = None
        if record != self._rejoin_source or not self.is_held:
            self._rejoin_source = None

    def on_confirmed(self) -> None:
        """A quorum has recorded the local server as the primary."""
        self._to_replace, self._was_standby = None, False
        if self._is_managed:
            self.provenance = provenance.trusted(self.provenance, self._seen)

    # --- the verdict

    @property
    def is_held(self) -> bool:
        is_restoring = provenance.is_in_progress(self.provenance, self._seen, self._view)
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
        """True if the held server runs as a primary, and no other node has a competing claim."""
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
        """What the operator must do, if anything."""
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
        losses = [provenance.describe_loss(x, extents.get(x), self._seen.extent) for x in others]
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
        is_possible = own.system in (0, leader.line.system)
        if is_accepted and is_possible:
            self._to_replace, self._rejoin_source = None, view.last_record
        return is_possible, provenance.describe_loss(view.node, own, leader.extent)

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
            self.provenance = Provenance(provenance.NOT_A_PRIMARY)
