"""Whether the VIP may lead to the server of this node.

The coordinator claims its line in its note. Every other keeper stores the claim, if the line that
it remembers does not speak against it, and repeats it. The coordinator gives its consent when
voters of quorum weight repeat the claim. So every later claim meets a voter that remembers it.
"""

from collections.abc import Mapping
from typing import Final

from watchdog.resources.api import NO_VIEW, ClusterView, HandoverProgress, ResourceReport
from watchdog.resources.postgresql.rules import payload as notes
from watchdog.resources.postgresql.rules.actions import DetachResult, Order, Promote, Rejoin
from watchdog.resources.postgresql.rules.choice import Drawback
from watchdog.resources.postgresql.rules.durability import CommitPolicy, policy_of
from watchdog.resources.postgresql.rules.payload import KeeperPayload
from watchdog.resources.postgresql.rules.progress import WalProgress
from watchdog.resources.postgresql.rules.record import (
    KeeperRecord,
    PrimaryRecord,
    is_same,
    line_of,
    newest,
    objection,
)
from watchdog.resources.postgresql.rules.recovery_policy import is_fork, is_outdated, is_rival
from watchdog.resources.postgresql.rules.server import ServerRole, ServerState
from watchdog.resources.postgresql.rules.takeover import Takeover
from watchdog.resources.postgresql.rules.view import KeeperView
from watchdog.status.reasons import Reason, ReasonCode

START_MS: Final = 30_000
"""How long a server that took writes may take to recover, or may give no answer."""
FORK_LOOKS: Final = 3
"""Looks that must show two nodes with a primary. After the death of a coordinator an operator may
promote a standby a moment before the election has noticed."""
NOT_LOOKED: Final = ServerState(ServerRole.STARTING, "not looked at yet")


class PrimaryValidator:
    """The decisions of one keeper. `takeover` is None if this node promotes nothing."""

    def __init__(
        self, node: str, memory: KeeperRecord, *, has_server: bool, takeover: Takeover | None = None
    ) -> None:
        self._node = node
        self._has_server = has_server
        self._takeover = takeover
        self._memory = memory
        """As it is on the disk."""
        self._saving = memory
        """What was last handed out to be stored."""
        self._now = NOT_LOOKED
        """The last look."""
        self._server = NOT_LOOKED
        """The look that counts: an earlier one, while the server gives no answer."""
        self._silent_ms: int | None = None
        """Since when the server has been starting."""
        self._now_ms = 0
        """The time of the last look."""
        self._rival_looks = 0
        """Looks in a row at which our server took writes while another node was coordinator."""
        self._was_paused = False
        """A pause has ended since the last look: the server may have been started meanwhile."""
        self._council = ClusterView()
        self._notes: dict[str, KeeperPayload] = {}
        """Those of the other keepers that are reachable."""
        self._confirmed: PrimaryRecord | None = None
        """The last claim of this node that a quorum has stored."""
        self._progress = WalProgress(node)
        self._is_rejoined = False
        """The server was rewound or re-cloned, and its fork is still stored."""

    # --- what has happened

    def looked(self, server: ServerState, now_ms: int) -> None:
        """The server was looked at."""
        server = server.with_idle_carried_over(self._now)
        self._now, self._now_ms = server, now_ms
        self._was_paused = False
        is_silent = server.role is ServerRole.STARTING
        self._silent_ms = (self._silent_ms or now_ms) if is_silent else None
        is_late = self._silent_ms is not None and now_ms - self._silent_ms >= START_MS
        if (
            server.is_known
            or server.role is ServerRole.ABSENT
            or is_late
            or not self._server.is_known
        ):
            self._server = server
        self._rival_looks = self._rival_looks + 1 if self._is_rival() else 0
        self._inform()

    def convened(self, council: ClusterView) -> None:
        """The facts of the election have changed."""
        self._was_paused |= self._council.paused and not council.paused
        self._council = council
        read = ((other.node, notes.read(other.note, other.node)) for other in council.others)
        self._notes = {node: note for node, note in read if note is not None}
        self._inform()

    def saved(self, memory: KeeperRecord) -> None:
        """This is on the disk now."""
        self._memory = memory
        self._is_rejoined &= memory.fork > 0
        self._inform()

    def _inform(self) -> None:
        self._progress.inform(self._server, self._memory.line, self._notes.values(), self._now_ms)
        if self._takeover is not None:
            facts = self._memory, self._council, self._notes, self._now_ms
            view = KeeperView(self._node, self._server, *facts, self._progress.reached)
            self._takeover.inform(view, self._now)

    # --- what follows

    def to_save(self) -> KeeperRecord | None:
        """What must be stored now; None if it is on the disk already."""
        line, fork = self._line(), self._fork()
        wanted = KeeperRecord(
            line,
            fork,
            member_in=self._member_in(line),
            promoted_in=self._promoted_in(fork),
            policy=self._policy(line),
            suspended_delay=(self._takeover or self._memory).suspended_delay,
            promoted_at=self._promoted_at(fork),
        )
        self._saving = wanted
        return wanted if wanted != self._memory else None

    def order(self) -> Order | None:
        """What must be done to the server now; None if nothing."""
        order = None if self._takeover is None or self._is_rejoined else self._takeover.order()
        # A write that is still in progress must not erase the fork of this promotion.
        return None if isinstance(order, Promote) and not self._saving.fork else order

    def begun(self, order: Order) -> None:
        """The order is being carried out."""
        if self._takeover is not None:
            self._takeover.begun(order)

    def done(self, order: Order, result: DetachResult | None) -> None:
        """The order was carried out."""
        self._is_rejoined = isinstance(order, Rejoin) and self._memory.fork > 0
        if self._takeover is not None:
            self._takeover.done(order, result)
        self._inform()

    def failed(self, order: Order, why: str) -> None:
        """The order could not be carried out."""
        if self._takeover is not None:
            self._takeover.failed(order, why)
        self._inform()

    @property
    def is_urgent(self) -> bool:
        """True if the next look at the server must come soon.

        Other nodes wait for our position, or the end of a pause makes the server's state count.
        """
        is_asked = self._takeover is not None and self._takeover.is_urgent
        return is_asked or self._was_paused

    @property
    def council(self) -> ClusterView:
        """The latest facts of the election."""
        return self._council

    @property
    def is_paused(self) -> bool:
        """True if an operator may stop or restart the server without consequences."""
        return self._council.paused

    @property
    def primary(self) -> str | None:
        """The coordinator, once it has claimed its primary; None during a failover."""
        line, council = self._memory.line, self._council
        if line is None or line.node != council.coordinator:
            return None
        if council.epoch:
            return line.node if self._is_confirmed else None
        return line.node if self._takeover is None or self._takeover.is_led else None

    @property
    def published(self) -> dict[str, Mapping[str, object]]:
        """What each reachable keeper has published for the background tasks of its peers."""
        return {node: note.published or {} for node, note in self._notes.items()}

    def take_over(self, *, is_accepted: bool) -> tuple[bool, str]:
        """An operator wants the standby here to lead although rows may be missing."""
        if self._takeover is None:
            return False, 'quorumdog promotes only with failover = "auto" in [postgresql]'
        return self._takeover.take_over(is_accepted=is_accepted)

    def wait_no_longer(self, epoch: int) -> None:
        """Choose a primary among the servers that have answered in this epoch."""
        if self._takeover is not None:
            self._takeover.selection.wait_no_longer(epoch)

    @property
    def confirmed_epoch(self) -> int:
        """The last epoch in which a quorum confirmed the local primary, so the VIPs may come."""
        return 0 if self._confirmed is None else self._confirmed.epoch

    def decide(self, published: Mapping[str, object] | None = None) -> ResourceReport:
        """Confirm the local primary if a quorum has stored it, and return the keeper's report."""
        elsewhere, epoch, line = self._elsewhere(), self._council.epoch, self._memory.line
        if epoch and not elsewhere and self._now.role is ServerRole.PRIMARY and self._is_agreed():
            self._confirmed = self._own_line()
        takeover = self._takeover
        return ResourceReport(
            ineligible=Reason(ReasonCode.POSTGRESQL, elsewhere) if elsewhere else None,
            ready_epoch=max(
                self.confirmed_epoch, takeover.promotion.registered_in if takeover else 0
            ),
            completed_epoch=self.confirmed_epoch if self._is_confirmed else 0,
            handover=takeover.preparation if takeover else HandoverProgress(),
            payload=notes.NO_LINE if line is None else notes.write(self._note(line, published)),
            record="" if line is None else notes.header(line),
            warning=self._warning(),
        )

    def _note(self, line: PrimaryRecord, published: Mapping[str, object] | None) -> KeeperPayload:
        takeover = self._takeover
        selection = takeover.selection if takeover else None
        return KeeperPayload(
            line,
            answered=selection.answered if selection else None,
            place=takeover.place if takeover else None,
            reached=self._progress.said(
                self._server, is_asked=bool(selection and selection.detached_in)
            ),
            is_manual=self._has_server and takeover is None,
            published=published,
            profile=selection.profile if selection else None,
            policy=self._memory.policy,
            is_confirmed=self._is_confirmed,
            lacks_standbys=self._lacks_standbys,
        )

    @property
    def _is_confirmed(self) -> bool:
        """True if our server is the primary of this epoch, and a quorum has stored that."""
        return (
            self._confirmed is not None and self._confirmed == self._own_line() == self._memory.line
        )

    # --- the memory

    def _line(self) -> PrimaryRecord | None:
        """The claim of the coordinator, if nothing speaks against it; else the stored line."""
        council, known = self._council, self._memory.line
        if council.epoch:
            claim = None if self._elsewhere() else self._own_line()
        else:
            note = self._notes.get(council.coordinator or "")
            claim = None if note is None else note.line
            if note and note.is_confirmed and known and known.system == note.line.system:
                # It replaces a stored claim that never reached a quorum, whatever its timeline.
                return newest(claim, known)
            if note and not known and not (note.is_manual or note.has_primary(note.line)):
                return None  # a copy of a stale line would count toward the quorum in `selection`
        if claim is None or claim.node != council.coordinator or objection(claim, known):
            return known
        return newest(claim, known)

    def _fork(self) -> int:
        """A fork is forgotten only when it is confirmed, rewound, or known not to have happened."""
        memory, server, takeover = self._memory, self._server, self._takeover
        if self._is_confirmed or self._is_rejoined:
            return 0
        if takeover is not None and takeover.promotion.requested_in:
            return memory.fork
        if takeover is not None and takeover.next_timeline:
            return memory.fork or takeover.next_timeline
        if server.role is ServerRole.STANDBY:
            # The keeper never points a fork at a primary, so an operator has repaired this one.
            is_repaired = takeover is None or server.is_streaming
            is_intact = server.is_end_known and not is_fork(server, memory)
            return 0 if is_repaired or is_intact else memory.fork
        if self._rival_looks >= FORK_LOOKS:
            return memory.fork or server.timeline
        return memory.fork

    def _promoted_in(self, fork: int) -> int:
        """`fork`: the one that will be remembered."""
        if fork and self._takeover is not None and self._takeover.next_timeline:
            return self._council.epoch
        return self._memory.promoted_in if fork else 0

    def _promoted_at(self, fork: int) -> int:
        """`fork`: the one that will be remembered."""
        server, stored = self._server, self._memory.promoted_at
        is_unpromoted = server.role is ServerRole.STANDBY and server.timeline < fork
        end = server.position if is_unpromoted and server.is_end_known else 0
        return max(stored, end) if self._promoted_in(fork) else 0

    def _policy(self, line: PrimaryRecord | None) -> CommitPolicy | None:
        """`line`: the one that will be remembered."""
        if line is None:
            return None
        if is_same(line, self._own_line()):
            server = self._server
            return policy_of(server.policy.with_members(self._standby_names(), server.senders))
        note = self._notes.get(line.node)
        if note is not None and note.line == line:
            return note.policy
        return self._memory.policy if is_same(line, self._memory.line) else None

    def _standby_names(self) -> dict[str, str]:
        """The `application_name` of each other member, remembered while its node is away."""
        members = self._notes.keys() if self._takeover is None else self._takeover.members
        names = dict(self._memory.policy.aliases if self._memory.policy else ())
        for node, note in self._notes.items():
            if note.profile and note.profile.application_name:
                names[node] = note.profile.application_name
        return {node: names.get(node) or node for node in members if node != self._node}

    @property
    def _lacks_standbys(self) -> bool:
        server = self._server
        held_back = [
            note.profile.application_name or node
            for node, note in self._notes.items()
            if note.profile and note.profile.drawbacks & (Drawback.DELAYED | Drawback.PAUSED)
        ]
        is_primary = server.role is ServerRole.PRIMARY
        return is_primary and server.policy.lacks_standbys(server.senders, held_back)

    def _member_in(self, line: PrimaryRecord | None) -> int:
        """`line`: the one that will be remembered."""
        known, server = self._memory, self._server
        if line is None:
            return 0
        is_following = server.role is ServerRole.STANDBY and server.system == line.system
        if is_following or line.node == self._node:
            return line.epoch
        if known.line is not None and known.line.node == self._node:
            return known.line.epoch
        return known.member_in

    def _is_rival(self) -> bool:
        own, is_led = self._own_line(), self._council.coordinator not in (None, self._node)
        return own is not None and is_led and not is_same(own, self._memory.line)

    # --- the place

    def _own_line(self) -> PrimaryRecord | None:
        return line_of(self._server, self._node, self._council.epoch)

    def _elsewhere(self) -> str:
        if not self._has_server:
            return "this node has no PostgreSQL"
        promotion = self._takeover.promotion if self._takeover else None
        if (
            promotion
            and self._council != NO_VIEW
            and (promotion.is_abandoned or promotion.has_failed)
        ):
            return "PostgreSQL: its promotion did not complete"
        own = self._own_line()
        if own is None:
            if self._is_excused:
                return ""
            why = self._why_no_primary()
            return why and f"PostgreSQL: {why}"
        known = newest(self._memory.line, *(note.line for note in self._notes.values()))
        why = objection(own, known)
        is_unconfirmed = is_fork(self._server, self._memory) and not is_same(own, known)
        if is_unconfirmed and not why and not self._was_promoted_after(known):
            why = "it became a primary without the lead, so rows of other nodes may be missing"
        return why and f"PostgreSQL: {why}"

    @property
    def _is_excused(self) -> bool:
        """True if the server need not run now, though this node leads to it."""
        council, line = self._council, self._memory.line
        leads = line is not None and 0 < council.epoch == line.epoch
        is_paused = council.paused or self._was_paused
        if is_paused and leads and self._server.role is not ServerRole.STANDBY:
            return True
        return self._takeover is not None and self._takeover.handover.is_excused

    def _was_promoted_after(self, known: PrimaryRecord | None) -> bool:
        """True if this keeper has promoted the server in a tenure, and no node has led since."""
        epoch = self._memory.promoted_in
        return epoch > 0 and (known is None or known.epoch <= epoch)

    def _why_no_primary(self) -> str:
        if self._server.role is ServerRole.STANDBY:
            return "a standby" if self._takeover is None else self._takeover.objection()
        return self._server.why

    def _is_agreed(self) -> bool:
        """True if voters of quorum weight repeat the claim of this node."""
        own = self._own_line()
        agreeing = {node for node, note in self._notes.items() if note.line == own}
        if own == self._memory.line:
            agreeing.add(self._node)
        return self._council.has_quorum(agreeing, self._node)

    def _warning(self) -> str:
        if self._council.paused and self._is_excused and self._server.role is ServerRole.ABSENT:
            return f"PostgreSQL: {self._server.why}; nothing moves during the pause"
        if self._rival_looks >= FORK_LOOKS and is_rival(self._server, self._memory, self._council):
            assert self._memory.line is not None, "a rival of no line"
            if not is_outdated(self._server, self._memory):
                node, leader = self._node, self._memory.line.node
                return (
                    f"PostgreSQL: two primaries run, on {node} and on {leader}, which leads. Stop "
                    f"the server of {node} if its rows are not needed"
                )
        is_odd = self._now.role is ServerRole.REFUSING and self._server.is_known
        return f"PostgreSQL does not let the keeper in: {self._now.why}" if is_odd else ""
