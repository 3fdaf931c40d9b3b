"""Takeover: the part of one keeper in the choice of a new primary.

The elected node stops its own standby from receiving, and puts the position into its note. This
asks all others to do the same. When they have answered, each keeper makes the same choice: the
chosen node may lead, the others may not. A primary that still runs leads again without a choice.
After a planned switchover no keeper is asked: the successor has proved that it lacks nothing.
"""

from collections.abc import Collection, Mapping

from watchdog.keeper.rules.choice import Answer, Choice, Last, choose
from watchdog.keeper.rules.council import Council
from watchdog.keeper.rules.handover import Handover, Preparation
from watchdog.keeper.rules.line import Line, Memory, newest
from watchdog.keeper.rules.note import Answered, Note, Place
from watchdog.keeper.rules.orders import Detach, Follow, Order, Promote, Stopped
from watchdog.keeper.rules.progress import Progress
from watchdog.keeper.rules.revival import Revival
from watchdog.keeper.rules.server import Role, Server


class Takeover:
    """What this node does. `members`: all nodes with a server, in the order of preference."""

    def __init__(
        self,
        node: str,
        members: Collection[str],
        drain_ms: int = 10_000,
        lag_max: int | None = None,
    ) -> None:
        """`lag_max`: bytes of WAL that a failover may lose; None: any number."""
        self._lag_max = lag_max
        self._progress = Progress(node)
        self._accepted: Line | None = None
        """An operator has accepted what is lost if this node follows the primary of this line."""
        self.handover = Handover(node, members, drain_ms)
        self._revival = Revival()
        self._node = node
        self._members = members
        self._server = Server(Role.STARTING)
        self._memory = Memory()
        self._council = Council()
        self._epoch = 0
        self._coordinator: str | None = None
        self._now_ms = 0
        self._notes: Mapping[str, Note] = {}
        self._stopped: tuple[int, Stopped] | None = None
        """The epoch for which the standby has stopped receiving, and where."""
        self._unanswered = 0
        """The epoch in which members that have not answered are not waited for any longer."""
        self._followed: Follow | None = None
        self._seen_leading: Line | None = None
        """The last line whose node led with a primary while this keeper ran."""
        self._timeline = 0
        """The newest timeline of our standby. The last look may show that of an old checkpoint."""
        self._complete: Line | None = None
        """This standby has all WAL of the primary of this line, which was shut down in order."""
        self._last_asked = 0
        """The last epoch in which positions were asked for."""
        self.promoted_in = 0
        """The epoch in which this keeper has promoted its server, or has begun to."""

    def inform(
        self,
        server: Server,
        seen: Server,
        memory: Memory,
        council: Council,
        notes: Mapping[str, Note],
        now_ms: int,
    ) -> None:
        """The present facts. `server` is the look that counts, `seen` the last one."""
        self._server, self._memory, self._council = server, memory, council
        self._epoch, self._coordinator, self._notes = council.epoch, council.coordinator, notes
        self._now_ms = now_ms
        self.handover.inform(seen, memory.line, council, notes, now_ms)
        self._progress.inform(server, memory.line, notes.values(), now_ms)
        self._compare(memory.line)
        self._last_asked = max(self._last_asked, self._asked())
        line = memory.line
        if line is not None and line.node == self._coordinator and self._has_primary(line):
            self._seen_leading = line
        if server.role is Role.PRIMARY:
            self._stopped = self._followed = None

    def _compare(self, line: Line | None) -> None:
        """See whether our standby has all WAL of a primary that was shut down."""
        server = self._server
        self._timeline = max(self._timeline, server.timeline) if server.role is Role.STANDBY else 0
        if self._complete != line or server.role is not Role.STANDBY:
            self._complete = None
        note = None if line is None else self._notes.get(line.node)
        if line is None or note is None or note.line != line:
            return
        end = note.place if note.place is not None and note.place.is_final else None
        if end is None:  # it has resigned, or its server runs again
            self._complete = None if self._has_primary(line) else self._complete
            return
        is_following = self._timeline == line.timeline and server.role is Role.STANDBY
        self._complete = line if is_following and server.position >= end.position else None

    # --- orders and their results

    def order(self) -> Order | None:
        """What must be done to the server now; None if nothing."""
        asked, line = self._asked(), self._memory.line
        order = self.handover.order()
        if order is None:
            facts = self._memory, self._council, self._now_ms
            order = self._revival.order(self._server, *facts, is_led=self.is_led)
        if order is not None or self._server.role is not Role.STANDBY:
            return order
        if asked > self._stopped_epoch:
            return Detach(asked)
        is_stored = (self._memory.fork, self._memory.promoted_in) == (
            self.next_timeline,
            self._epoch,
        )
        if self.next_timeline and is_stored:
            return self._promotion()
        if asked or line is None or self._epoch or line.node != self._coordinator:
            return None  # it has no primary yet
        follow = Follow(line.node, line.epoch)
        return None if follow == self._followed else follow

    def begun(self, order: Order) -> None:
        """The order is being carried out."""
        self.handover.begun(order)
        if isinstance(order, Promote):
            self.promoted_in = order.epoch

    def done(self, order: Order, result: Stopped | None) -> None:
        """The order was carried out."""
        self.handover.ended(order)
        match order:
            case Detach(epoch) if result is not None:
                self._stopped, self._followed = (epoch, result), None
            case Follow():
                self._stopped, self._followed = None, order  # its last position is old now

    def failed(self, order: Order, why: str) -> None:
        """The order could not be carried out."""
        self.handover.ended(order, why)

    def wait_no_longer(self, epoch: int) -> None:
        """Choose among those who have answered."""
        self._unanswered = epoch

    # --- the loss

    @property
    def reached(self) -> int:
        """How far the last primary was, for our note; 0: it is not said."""
        return self._progress.said(self._server, is_asked=self._stopped is not None)

    def _lacks(self) -> int:
        """Bytes of WAL of the last primary that our server lacks, as far as known."""
        return max(0, self._progress.reached - self._server.position)

    def take_over(self, *, is_accepted: bool) -> tuple[bool, str]:
        """An operator wants our standby to lead although rows may be missing.

        Returns whether it can, and what may be lost or why not.
        """
        line, server = self._line(), self._server
        if server.role is not Role.STANDBY:
            return False, f"the server here is no standby: {server.why or server.role.value}"
        if line is None:
            return False, "no node has led to a primary yet: `select pg_promote()` makes one"
        if self._coordinator is not None or self._has_primary(line):
            leader = self._coordinator or line.node
            return False, f"{leader} leads: `quorumdog switchover` moves the lead without a loss"
        if not self.objection():
            return False, "this node may lead already, so nothing has to be accepted"
        lacks = self._lacks()
        known = f"at least {lacks} bytes of WAL" if lacks else "an unknown number of rows"
        text = f"what {line.node} has written last may be lost: {known}"
        if is_accepted:
            self._accepted = line
        return True, text

    # --- a planned switchover

    @property
    def place(self) -> Place | None:
        """The position for our note: asked for by the coordinator, or the answer to it."""
        if self._epoch:
            return self.handover.place
        line, note = self._memory.line, self._notes.get(self._coordinator or "")
        if self._server.role is not Role.STANDBY or note is None or note.place is None:
            return None
        is_ours = note.line == line and not self._server.is_diverged
        return Place(self._timeline, self._server.position) if is_ours else None

    @property
    def preparation(self) -> Preparation:
        """What the node process must know for planned switchovers."""
        line, server = self._memory.line, self._server
        is_heir = (
            line is not None
            and line.node == self._coordinator != self._node
            and server.role is Role.STANDBY
            and self._timeline == line.timeline
            and not server.is_diverged
        )
        return self.handover.report._replace(heir=is_heir)

    @property
    def _inherits(self) -> bool:
        """True if the last primary was shut down for this node, which leads now."""
        line = self._line()  # another node may have led since
        is_for_us = line is not None and 0 < line.epoch == self._council.inherited < self._epoch
        return is_for_us and line is not None and line.node != self._node

    # --- the choice

    @property
    def answered(self) -> Answered | None:
        """The state of our server for the notes; None if it was not asked for."""
        server, line = self._server, self._memory.line
        if server.role is Role.STANDBY:
            if self._stopped is None:
                return None
            epoch, at = self._stopped
            was_there = line is not None and line == self._seen_leading
            place = at.system, at.timeline, at.position
            answer = Answer(self._node, *place, was_there=was_there)
            return Answered(epoch, answer)
        epoch = max(self._last_asked, 0 if line is None else line.epoch)
        if server.role is not Role.PRIMARY:
            return Answered(epoch, None)
        is_fork = self._memory.fork > 0 and (line is None or line.node != self._node)
        answer = Answer(self._node, server.system, server.timeline, 0, is_fork=is_fork)
        return Answered(epoch, answer)

    @property
    def next_timeline(self) -> int:
        """The timeline that a promotion will begin; 0 if our server is not to be promoted."""
        if self._inherits and self._server.role is Role.STANDBY:
            return self._timeline + 1
        is_asked = 0 < self._epoch == self._stopped_epoch
        if not is_asked or self._server.role is not Role.STANDBY:
            return 0
        choice = self._choice()
        is_ours = choice is not None and choice.node == self._node
        return self._server.timeline + 1 if is_ours else 0

    def objection(self) -> str:
        """Why this node may not lead although its standby works; "" if it may."""
        line, leader = self._line(), self._coordinator
        if line is None:
            return "a standby, and no node has led to its primary yet"
        if self._inherits:
            return ""
        if line == self._complete and leader in (None, self._node, line.node):
            return ""
        if 0 < self._epoch == line.epoch:
            return "a standby again, though it took writes in this epoch"
        asked = self._asked()
        if leader not in (None, self._node) and not asked:
            return f"a standby of {leader}"
        if self._has_primary(line):
            return f"a standby, and the primary is on {line.node}"
        choice = self._choice()
        if choice is None or choice.node == self._node:
            return ""
        if choice.node is None:
            return f"a standby that {choice.why}"
        return f"a standby, and that of {choice.node} is chosen: {choice.why}"

    def _promotion(self) -> Promote:
        if self._inherits:
            return Promote(self._epoch, "it has all that the last primary has written", 0)
        choice = self._choice()
        assert choice is not None, "a promotion without a choice"
        assert self._stopped is not None, "a choice without a position of our own"
        # The last primary has said how far it was up to a second before its end.
        is_known = self._stopped[1].synchronous.need > 0 or self._progress.reached > 0
        return Promote(self._epoch, choice.why, choice.lost if is_known else None)

    @property
    def _stopped_epoch(self) -> int:
        return 0 if self._stopped is None else self._stopped[0]

    def _asked(self) -> int:
        """The epoch in which the coordinator asks for positions; 0 if it does not."""
        if self._inherits:
            return 0
        if self._epoch:
            line = self._memory.line
            return 0 if line is not None and line.epoch == self._epoch else self._epoch
        note = self._notes.get(self._coordinator or "")
        if note is None or note.answered is None or note.answered.epoch <= note.line.epoch:
            return 0
        return note.answered.epoch

    def _line(self) -> Line | None:
        return newest(self._memory.line, *(note.line for note in self._notes.values()))

    def _has_primary(self, line: Line) -> bool:
        """True if the last primary is reachable and still takes writes."""
        note = self._notes.get(line.node)
        answer = None if note is None or note.answered is None else note.answered.answer
        return answer is not None and answer.timeline == line.timeline and not answer.position

    @property
    def is_led(self) -> bool:
        """True if a quorum has agreed to the last line, and its primary takes writes."""
        line, council = self._memory.line, self._council
        if line is None or not self._has_primary(line):
            return False
        agreeing = {node for node, note in self._notes.items() if note.line == line}
        return council.has_quorum({self._node, *agreeing}, self._node)

    def _choice(self) -> Choice | None:
        """The choice of the last epoch in which positions were asked for; None if unfinished."""
        line, epoch = self._line(), self._stopped_epoch
        if line is not None and line == self._accepted:
            return Choice(self._node, "an operator has accepted the loss", self._lacks())
        if self._stopped is None or line is None:
            return None
        answers: list[Answer] = []
        for name in self._members:
            note = self._notes.get(name)
            answered = self.answered if name == self._node else note and note.answered
            if note is None and name != self._node:
                continue  # its node or its keeper is lost
            if answered is None or answered.epoch < epoch:
                if self._unanswered == epoch:
                    continue
                return None
            if answered.answer is not None:
                answers.append(answered.answer)
        last = Last(line, self._stopped[1].synchronous, self._progress.reached)
        return choose(answers, last, self._members, self._lag_max)
