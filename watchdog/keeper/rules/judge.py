"""Judge: whether the VIP may lead to the server of this node.

The coordinator claims its line in its note. Every other keeper stores the claim, if the line that
it remembers does not speak against it, and repeats it. The coordinator gives its consent when
voters of quorum weight repeat the claim. So every later claim meets a voter that remembers it.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from watchdog.keeper.rules import note as notes
from watchdog.keeper.rules.council import Council
from watchdog.keeper.rules.handover import Preparation
from watchdog.keeper.rules.line import Line, Memory, is_same, line_of, newest, objection
from watchdog.keeper.rules.note import Note
from watchdog.keeper.rules.orders import Order, Stopped
from watchdog.keeper.rules.revival import is_outdated, is_rival
from watchdog.keeper.rules.server import Role, Server
from watchdog.keeper.rules.takeover import Takeover

START_MS: Final = 30_000
"""How long a server that took writes may take to recover, or may give no answer."""
FORK_LOOKS: Final = 3
"""Looks that must show two nodes with a primary. After the death of a coordinator an operator may
promote a standby a moment before the election has noticed."""
NOT_LOOKED: Final = Server(Role.STARTING, "not looked at yet")


class Statement(NamedTuple):
    """What the keeper reports to its node process."""

    elsewhere: str
    """Why the VIP may not be here; "" if it may."""
    note: str
    consent: int
    """The last epoch in which the VIPs may come here; 0 if there was none."""
    warning: str
    """What an operator should look at although nothing moves."""
    preparation: Preparation = Preparation()
    """What must end here before a planned resignation."""


class Judge:
    """The decisions of one keeper. `takeover` is None if this node promotes nothing."""

    def __init__(
        self, node: str, memory: Memory, *, has_server: bool, takeover: Takeover | None = None
    ) -> None:
        self._node = node
        self._has_server = has_server
        self._takeover = takeover
        self._memory = memory
        """As it is on the disk."""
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
        self._council = Council()
        self._notes: dict[str, Note] = {}
        """Those of the other keepers that are reachable."""
        self._consent = 0

    # --- what has happened

    def looked(self, server: Server, now_ms: int) -> None:
        """The server was looked at."""
        self._now, self._now_ms = server, now_ms
        self._was_paused = False
        is_silent = server.role is Role.STARTING
        self._silent_ms = (self._silent_ms or now_ms) if is_silent else None
        is_late = self._silent_ms is not None and now_ms - self._silent_ms >= START_MS
        if server.is_known or server.role is Role.ABSENT or is_late or not self._server.is_known:
            self._server = server
        self._rival_looks = self._rival_looks + 1 if self._is_rival() else 0
        self._inform()

    def convened(self, council: Council) -> None:
        """The facts of the election have changed."""
        self._was_paused |= self._council.paused and not council.paused
        self._council = council
        read = ((other.node, notes.read(other.note, other.node)) for other in council.others)
        self._notes = {node: note for node, note in read if note is not None}
        self._inform()

    def saved(self, memory: Memory) -> None:
        """This is on the disk now."""
        self._memory = memory
        self._inform()

    def _inform(self) -> None:
        if self._takeover is not None:
            facts = self._memory, self._council, self._notes, self._now_ms
            self._takeover.inform(self._server, self._now, *facts)

    # --- what follows

    def to_save(self) -> Memory | None:
        """What must be stored now; None if it is on the disk already."""
        line, fork = self._line(), self._fork()
        wanted = Memory(line, fork, self._member_in(line), self._promoted_in(fork))
        return wanted if wanted != self._memory else None

    def order(self) -> Order | None:
        """What must be done to the server now; None if nothing."""
        return None if self._takeover is None else self._takeover.order()

    def begun(self, order: Order) -> None:
        """The order is being carried out."""
        if self._takeover is not None:
            self._takeover.begun(order)

    def done(self, order: Order, result: Stopped | None) -> None:
        """The order was carried out."""
        if self._takeover is not None:
            self._takeover.done(order, result)

    def failed(self, order: Order, why: str) -> None:
        """The order could not be carried out."""
        if self._takeover is not None:
            self._takeover.failed(order, why)

    @property
    def is_urgent(self) -> bool:
        """True if the next look at the server must come soon.

        A successor proves its position, or the end of a pause makes the state of the server count.
        """
        is_asked = self._takeover is not None and self._takeover.place is not None
        return is_asked or self._was_paused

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
            return line.node if self._consent == council.epoch else None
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
            self._takeover.wait_no_longer(epoch)

    def decide(self, published: Mapping[str, object] | None = None) -> Statement:
        """The report for the node process. It may give the consent for the present epoch."""
        elsewhere, epoch, line = self._elsewhere(), self._council.epoch, self._memory.line
        if epoch and not elsewhere and self._now.role is Role.PRIMARY and self._is_agreed():
            self._consent = epoch
        answered, place, reached, preparation = None, None, 0, Preparation()
        if self._takeover is not None:
            answered, place = self._takeover.answered, self._takeover.place
            reached, preparation = self._takeover.reached, self._takeover.preparation
        is_manual = self._has_server and self._takeover is None
        facts = answered, place, reached, is_manual, published
        note = "" if line is None else notes.write(Note(line, *facts))
        return Statement(elsewhere, note, self._consent, self._warning(), preparation)

    # --- the memory

    def _line(self) -> Line | None:
        """The claim of the coordinator, if nothing speaks against it; else the stored line."""
        council, known = self._council, self._memory.line
        if council.epoch:
            claim = None if self._elsewhere() else self._own_line()
        else:
            note = self._notes.get(council.coordinator or "")
            claim = None if note is None else note.line
        if claim is None or claim.node != council.coordinator or objection(claim, known):
            return known
        return newest(claim, known)

    def _fork(self) -> int:
        own = self._own_line()
        if own is not None and own == self._memory.line and 0 < own.epoch == self._consent:
            return 0  # a quorum has agreed to this server
        if self._was_promoted_now():
            return self._memory.fork  # until it is a primary, a look may show either timeline
        if self._server.role is Role.STANDBY:
            # Otherwise it follows another server again, so it was copied or rewound.
            return 0 if self._takeover is None else self._takeover.next_timeline
        if self._rival_looks >= FORK_LOOKS:
            return self._memory.fork or self._server.timeline
        return self._memory.fork

    def _promoted_in(self, fork: int) -> int:
        """`fork`: the one that will be remembered."""
        is_next = self._takeover is not None and fork == self._takeover.next_timeline
        if fork and is_next:
            return self._council.epoch
        return self._memory.promoted_in if fork else 0

    def _member_in(self, line: Line | None) -> int:
        """`line`: the one that will be remembered."""
        known, server = self._memory, self._server
        if line is None:
            return 0
        is_following = server.role is Role.STANDBY and server.system == line.system
        if is_following or line.node == self._node:
            return line.epoch
        if known.line is not None and known.line.node == self._node:
            return known.line.epoch
        return known.member_in

    def _is_rival(self) -> bool:
        own, is_led = self._own_line(), self._council.coordinator not in (None, self._node)
        return own is not None and is_led and not is_same(own, self._memory.line)

    # --- the place

    def _own_line(self) -> Line | None:
        return line_of(self._server, self._node, self._council.epoch)

    def _elsewhere(self) -> str:
        if not self._has_server:
            return "this node has no PostgreSQL"
        own = self._own_line()
        if own is None:
            if self._is_excused:
                return ""
            why = self._why_no_primary()
            return why and f"PostgreSQL: {why}"
        known = newest(self._memory.line, *(note.line for note in self._notes.values()))
        why = objection(own, known)
        is_fork = 0 < self._memory.fork <= own.timeline and not is_same(own, known)
        if is_fork and not why and not self._was_promoted_after(known):
            why = "it became a primary without the lead, so rows of other nodes may be missing"
        return why and f"PostgreSQL: {why}"

    @property
    def _is_excused(self) -> bool:
        """True if the server need not run now, though this node leads to it."""
        council, line = self._council, self._memory.line
        leads = line is not None and 0 < council.epoch == line.epoch
        is_paused = council.paused or self._was_paused
        if is_paused and leads and self._server.role is not Role.STANDBY:
            return True
        return self._takeover is not None and self._takeover.handover.is_excused

    def _was_promoted_now(self) -> bool:
        epoch = self._council.epoch
        return self._takeover is not None and 0 < epoch == self._takeover.promoted_in

    def _was_promoted_after(self, known: Line | None) -> bool:
        """True if this keeper has promoted the server in a tenure, and no node has led since.

        Then it lacks nothing, though the promotion took longer than the tenure.
        """
        epoch = self._memory.promoted_in
        return epoch > 0 and (known is None or known.epoch < epoch)

    def _why_no_primary(self) -> str:
        if self._server.role is Role.STANDBY:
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
        if self._council.paused and self._is_excused and self._server.role is Role.ABSENT:
            return f"PostgreSQL: {self._server.why}; nothing moves during the pause"
        if self._rival_looks >= FORK_LOOKS and is_rival(self._server, self._memory, self._council):
            assert self._memory.line is not None, "a rival of no line"
            if not is_outdated(self._server, self._memory):
                node, leader = self._node, self._memory.line.node
                return (
                    f"PostgreSQL: two primaries run, on {node} and on {leader}, which leads. Stop "
                    f"the server of {node} if its rows are not needed"
                )
        is_odd = self._now.role is Role.REFUSING and self._server.is_known
        return f"PostgreSQL does not let the keeper in: {self._now.why}" if is_odd else ""
