"""Takeover: the part of one keeper in the choice of a new primary.

The elected node stops its own standby from receiving, and puts the position into its note. This
asks all others to do the same. When they have answered, each keeper makes the same choice: the
chosen node may lead, the others may not. A primary that still runs leads again without a choice.
After a planned switchover no keeper is asked: the successor has proved that it lacks nothing.
"""

from collections.abc import Collection, Mapping
from typing import Final

from watchdog.keeper.rules import synchronous
from watchdog.keeper.rules.choice import Answer, Choice, Drawback, Last, Profile, choose
from watchdog.keeper.rules.council import NOT_TOLD, Council
from watchdog.keeper.rules.durability import CommitPolicy
from watchdog.keeper.rules.handover import Handover, Preparation
from watchdog.keeper.rules.line import Line, Memory, is_same, newest
from watchdog.keeper.rules.note import NO_LINE, Answered, Note, Place
from watchdog.keeper.rules.orders import (
    Detach,
    Fetch,
    Follow,
    Order,
    Promote,
    Rejoin,
    Start,
    Stop,
    Stopped,
)
from watchdog.keeper.rules.promotion import Promotion
from watchdog.keeper.rules.replay import ReplayControl, Urgency
from watchdog.keeper.rules.revival import Revival, is_fork
from watchdog.keeper.rules.server import Replay, Role, Server

LACKING_MS: Final = 3_000
"""How long commits wait for other standbys before a paused or delayed one is made to catch up."""


class Takeover:
    """What this node does. `members`: all nodes with a server, in the order of preference."""

    def __init__(
        self,
        node: str,
        members: Collection[str],
        drain_ms: int = 10_000,
        lag_max: int | None = None,
        *,
        has_guardian_support: bool = True,
    ) -> None:
        """`lag_max`: bytes of WAL that a failover may lose; None: any number."""
        self._lag_max = lag_max
        self._reached = 0
        """The highest known WAL position of the last primary."""
        self.promotion = Promotion(has_guardian_support=has_guardian_support)
        self._replay = ReplayControl()
        self._accepted: Line | None = None
        """An operator has accepted what is lost if this node follows the primary of this line."""
        self.handover = Handover(node, members, drain_ms)
        self._revival = Revival()
        self._node = node
        self.members = members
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
        self._complete: Line | None = None
        """This standby has all WAL of the primary of this line, which was shut down in order."""
        self._last_asked = 0
        """The last epoch in which positions were asked for."""
        self._has_fetched = False
        self._lacking_ms: int | None = None
        """Since when the primary has reported too few synchronous standbys."""

    def inform(
        self,
        server: Server,
        seen: Server,
        memory: Memory,
        council: Council,
        notes: Mapping[str, Note],
        now_ms: int,
        reached: int,
    ) -> None:
        """The present facts. `server` is the look that counts, `seen` the last one."""
        self._server, self._memory, self._council = server, memory, council
        self._epoch, self._coordinator, self._notes = council.epoch, council.coordinator, notes
        self._now_ms, self._reached = now_ms, reached
        self.handover.inform(seen, memory.line, council, notes, now_ms)
        self.promotion.inform(seen, memory, council.epoch, now_ms)
        self._compare(memory.line)
        self._last_asked = max(self._last_asked, self._asked())
        line = memory.line
        if line is not None and line.node == self._coordinator and self._has_primary(line):
            self._seen_leading = line
        if server.role in (Role.PRIMARY, Role.ABSENT):
            self._stopped = self._followed = None
        note = notes.get(self._coordinator or "")
        if note is None or not note.lacks_standbys:
            self._lacking_ms = None
        elif self._lacking_ms is None:
            self._lacking_ms = now_ms

    def _compare(self, line: Line | None) -> None:
        """See whether our standby has all WAL of a primary that was shut down."""
        server = self._server
        if self._complete != line or server.role is not Role.STANDBY:
            self._complete = None
        note = None if line is None else self._notes.get(line.node)
        if line is None or note is None or note.line != line:
            return
        end = note.place if note.place is not None and note.place.is_final else None
        if end is None:  # it has resigned, or its server runs again
            self._complete = None if self._has_primary(line) else self._complete
            return
        self._complete = line if self._is_on(line) and server.position >= end.position else None

    def _is_on(self, line: Line) -> bool:
        """True if the local server is a standby on the timeline of `line`."""
        server = self._server
        is_same_timeline = (server.system, server.timeline) == (line.system, line.timeline)
        return server.role is Role.STANDBY and is_same_timeline and not self._is_fork

    @property
    def _is_fork(self) -> bool:
        line, server = self._line(), self._server
        is_claimed = line is not None and (line.node, line.timeline) == (
            self._node,
            server.timeline,
        )
        return is_fork(server, self._memory) and not is_claimed

    # --- orders and their results

    def order(self) -> Order | None:
        """What must be done to the server now; None if nothing."""
        if self._council == NOT_TOLD:
            return None
        if self.promotion.is_abandoned:
            return Stop()
        server, memory = self._server, self._memory
        wanted = (
            self.handover.order(),
            self._revival.order(server, memory, self._council, self._now_ms, is_led=self.is_led),
            self._standby_order() if server.role is Role.STANDBY else None,
            self._replay.order(server, self._urgency(), memory.suspended_delay),
        )
        return next((order for order in wanted if order is not None), None)

    def _standby_order(self) -> Order | None:
        asked, memory = self._asked(), self._memory
        is_provisional = self._stopped is not None and not self._stopped[1].is_end_known
        if asked > self._stopped_epoch or (asked and is_provisional and self._server.is_end_known):
            return Detach(max(asked, self._stopped_epoch))
        if (promote := self._promotion()) is not None:
            is_stored = memory.fork > 0 and memory.promoted_in == self._epoch
            is_ready = is_stored and self._server.has_caught_up
            return self.promotion.next_step(promote) if is_ready else None
        choice = self._choice() if asked else None
        if choice is not None and choice.transfer is not None:
            source, receiver = choice.transfer
            can_stream = receiver == self._node and self._server.replay is Replay.IDLE
            return Fetch(source.node, source.position) if can_stream else None
        line = memory.line
        if asked or line is None or line.node != self._coordinator:
            return None
        # Only a confirmed timeline is followed: the number of another one may be used again.
        follow = Follow(line.node, line.epoch)
        return follow if self.is_led and not self._is_fork and follow != self._followed else None

    def begun(self, order: Order) -> None:
        """The order is being carried out."""
        self.handover.begun(order)
        self.promotion.begun(order)
        if isinstance(order, Follow | Start | Rejoin):
            # It may receive WAL again, even if the order fails.
            self._stopped, self._followed, self._has_fetched = None, None, False

    def done(self, order: Order, result: Stopped | None) -> None:
        """The order was carried out."""
        self._ended(order, "")
        self._revival.done(order)
        match order:
            case Detach(epoch) if result is not None:
                self._stopped, self._followed = (epoch, result), None
            case Follow():
                self._followed = order

    def failed(self, order: Order, why: str) -> None:
        """The order could not be carried out."""
        self._ended(order, why or "it failed")

    def _ended(self, order: Order, failure: str) -> None:
        self.handover.ended(order, failure)
        self.promotion.ended(order, is_done=not failure)
        self._replay.ended(order, is_done=not failure)
        if isinstance(order, Fetch):
            self._stopped, self._has_fetched = None, True

    def wait_no_longer(self, epoch: int) -> None:
        """Choose among those who have answered."""
        self._unanswered = epoch

    # --- replay

    def _urgency(self) -> Urgency:
        server, line = self._server, self._memory.line
        if server.role is not Role.STANDBY or line is None:
            return Urgency.NONE
        if self._promotion() is not None:
            return Urgency.REQUIRED
        if self._asked():
            choice = self._choice()
            if choice is None or choice.node is not None:
                return Urgency.REQUIRED if choice and choice.node == self._node else Urgency.WANTED
            is_receiver = choice.transfer is not None and choice.transfer[1] == self._node
            is_awaited = not server.is_end_known and self._may_settle_choice()
            return Urgency.REQUIRED if is_receiver or is_awaited else Urgency.WANTED
        since_ms = self._lacking_ms
        holds_up_commits = not server.is_streaming or self._policy.awaits_replay
        if since_ms is not None and holds_up_commits and self._may_acknowledge():
            return Urgency.REQUIRED if self._now_ms - since_ms >= LACKING_MS else Urgency.WANTED
        is_changing = self.place is not None or server.timeline < line.timeline
        return Urgency.WANTED if is_changing else Urgency.NONE

    @property
    def _policy(self) -> CommitPolicy:
        return self._memory.policy or self._server.policy

    def _may_settle_choice(self) -> bool:
        """False if the choice would wait for another node whatever WAL this standby has."""
        if synchronous.read(self._policy.names).need:
            return self._may_acknowledge()
        answers = (note.answered.answer for note in self._notes.values() if note.answered)
        return self._seen_leading == self._line() or any(a and a.was_there for a in answers)

    def _may_acknowledge(self) -> bool:
        """True if `synchronous_standby_names` of the primary includes this standby."""
        names = synchronous.read(self._policy.names).names
        ours = {synchronous.ANY_NAME, self._node, self._server.policy.application_name.lower()}
        return any(name.lower() in ours for name in names)

    @property
    def suspended_delay(self) -> str:
        """The value that `Memory.suspended_delay` must have."""
        return self._replay.to_store(self._server, self._urgency(), self._memory.suspended_delay)

    @property
    def is_urgent(self) -> bool:
        """True if other nodes wait for the result of the next poll."""
        is_replaying = self._server.replay in (Replay.RUNNING, Replay.BLOCKED)
        return self.place is not None or (is_replaying and self._urgency() > Urgency.NONE)

    # --- the loss

    def _lacks(self) -> int:
        """Bytes of WAL of the last primary that our server lacks, as far as known."""
        return max(0, self._reached - self._server.position)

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
        if note.line != line or self._is_fork:
            return None
        backlog = 0 if note.place.is_final else self._server.backlog
        return Place(self._server.timeline, self._server.position - backlog)

    @property
    def preparation(self) -> Preparation:
        """What the node process must know for planned switchovers."""
        line = self._memory.line
        is_heir = (
            line is not None and line.node == self._coordinator != self._node and self._is_on(line)
        )
        return self.handover.report._replace(heir=is_heir)

    @property
    def _inherits(self) -> bool:
        """True if the last primary was shut down for this node, which leads now."""
        line = self._line()  # another node may have led since
        is_for_us = line is not None and 0 < line.epoch == self._council.inherited < self._epoch
        is_intact = self.promotion.chosen is not None or not self._is_fork
        is_other = line is not None and line.node != self._node
        return is_for_us and is_intact and is_other and not self._may_have_led()

    # --- the choice

    @property
    def profile(self) -> Profile:
        """What the other keepers must know in order to rank our server."""
        server = self._server
        facts = {
            Drawback.BACKLOG: not server.has_caught_up,
            Drawback.PAUSED: server.replay is Replay.PAUSED,
            Drawback.FAILED: self.promotion.has_failed_recently,
            Drawback.DELAYED: bool(server.apply_delay or self._memory.suspended_delay),
            Drawback.INELIGIBLE: not self._council.eligible or bool(server.why),
        }
        drawbacks = Drawback(sum(drawback.value for drawback, is_so in facts.items() if is_so))
        name = server.policy.application_name
        memory = self._memory
        return Profile(drawbacks, name, memory.promoted_in, self._has_fetched, memory.promoted_at)

    @property
    def is_detached(self) -> bool:
        """True if our standby has stopped receiving for a choice."""
        return self._stopped is not None

    @property
    def answered(self) -> Answered | None:
        """The state of our server for the notes; None if it was not asked for."""
        server, line = self._server, self._memory.line
        epoch = max(self._last_asked, 0 if line is None else line.epoch)
        if not server.is_known or (self.promotion.is_abandoned and self._council != NOT_TOLD):
            return Answered(epoch, None)
        place, was_there = (server.system, server.timeline, 0), True
        if server.role is Role.STANDBY:
            if self._stopped is None:
                return None
            epoch, at = self._stopped
            if not at.is_end_known:
                return Answered(epoch, None)
            place = at.system, at.timeline, at.position
            was_there = line is not None and line == self._seen_leading
        return Answered(epoch, Answer(self._node, *place, self._is_fork, was_there, self.profile))

    @property
    def next_timeline(self) -> int:
        """The lowest timeline that a promotion may begin; 0 if our server is not to be promoted."""
        return 0 if self._promotion() is None else self._server.timeline + 1

    def objection(self) -> str:
        """Why this node may not lead although its standby works; "" if it may."""
        line, leader = self._line(), self._coordinator
        if line is None:
            return "a standby, and no node has led to its primary yet"
        if self._inherits or self.promotion.chosen is not None:
            return ""
        is_successor = line == self._complete and self._stopped is None
        if is_successor and leader in (None, self._node, line.node):
            return ""
        if 0 < self._epoch == line.epoch:
            return "a standby again, though it took writes in this epoch"
        asked = self._asked()
        if leader not in (None, self._node) and not asked:
            return f"a standby of {leader}"
        if self._has_primary(line):
            return f"a standby, and the primary is on {line.node}"
        choice = self._choice()
        if choice is None:
            return ""
        if choice.node == self._node:  # a long replay would outlast the election's time limit
            return (
                ""
                if self._server.has_caught_up
                else "a standby that is replaying its WAL to be promoted"
            )
        if choice.node is None:
            return f"a standby that {choice.why}"
        return f"a standby, and that of {choice.node} is chosen: {choice.why}"

    def _promotion(self) -> Promote | None:
        """The promotion that is due in this epoch, if any."""
        epoch, promotion = self._epoch, self.promotion
        is_barred = promotion.has_failed or promotion.is_abandoned
        if not epoch or is_barred or self._server.role is not Role.STANDBY:
            return None
        if promotion.chosen is not None:
            return promotion.chosen
        if self.handover.is_resumed:
            return Promote(epoch, "the switchover failed", 0)
        if not self._hears_quorum:
            return None
        if self._inherits:
            return Promote(epoch, "it has all that the last primary has written", 0, self._names())
        choice = self._choice() if epoch == self._stopped_epoch else None
        if choice and choice.node == self._node:
            # If its last promotion was never confirmed, the loss of that one takes effect now.
            lost = None if is_fork(self._server, self._memory) else choice.lost
            return Promote(epoch, choice.why, lost, self._names())
        return None

    @property
    def _hears_quorum(self) -> bool:
        """True if a quorum of keepers runs. Fewer are not certain to know the last line."""
        running = (other.node for other in self._council.others if other.note.startswith(NO_LINE))
        return self._council.has_quorum({self._node, *running}, self._node)

    def _may_have_led(self) -> list[str]:
        """The members that may have been promoted without any reachable keeper remembering it.

        A keeper whose file is new or was lost cannot vouch for the last line.
        """
        informed = {*self._notes, *([self._node] if self._memory.line else [])}
        if self._council.has_quorum(informed, self._node) or not self._hears_quorum:
            return []
        return [name for name in self.members if name not in informed]

    def _names(self) -> str | None:
        """The last primary's `synchronous_standby_names`, as our server needs it."""
        line, policy = self._memory.line, self._memory.policy
        if line is None or policy is None or line.node == self._node or line != self._seen_leading:
            return None
        own = self._server.policy.application_name or self._node
        return synchronous.turned(policy.names, policy.application_name or line.node, own)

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
        if self._coordinator is None:
            return self._open_question()
        note = self._notes.get(self._coordinator)
        if note is None or note.answered is None or note.answered.epoch <= note.line.epoch:
            return 0
        return note.answered.epoch

    def _open_question(self) -> int:
        """The epoch of an unfinished choice whose coordinator has resigned; 0 if there is none."""
        line = self._line()
        if line is None or self._has_primary(line):
            return 0
        answered = (note.answered.epoch for note in self._notes.values() if note.answered)
        epoch = max([self._last_asked, *answered])
        return epoch if epoch > line.epoch else 0

    def _line(self) -> Line | None:
        return newest(self._memory.line, *(note.line for note in self._notes.values()))

    def _has_primary(self, line: Line) -> bool:
        """True if the last primary is reachable and still takes writes."""
        note = self._notes.get(line.node)
        return note is not None and note.has_primary(line)

    @property
    def is_led(self) -> bool:
        """True if a quorum has agreed to the last line, and its primary takes writes."""
        line, council = self._memory.line, self._council
        note = None if line is None else self._notes.get(line.node)
        if line is None or note is None or not (note.is_manual or self._has_primary(line)):
            return False
        if note.is_confirmed and note.line == line:
            return True
        agreeing = {node for node, note in self._notes.items() if note.line == line}
        return council.has_quorum({self._node, *agreeing}, self._node)

    def _choice(self) -> Choice | None:
        """The choice of the last epoch in which positions were asked for; None if unfinished."""
        line, epoch = self._line(), self._stopped_epoch
        if line is not None and line == self._accepted:
            return Choice(self._node, "an operator has accepted the loss", self._lacks() or None)
        if self._stopped is None or line is None:
            return None
        if unknown := self._may_have_led():
            why = "too few nodes have a record of the last primary"
            return Choice(None, f"waits for {', '.join(unknown)}: {why}")
        answers: list[Answer] = []
        for name in self.members:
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
        records: list[Memory | Note] = [self._memory, *self._notes.values()]
        policies = {one.policy for one in records if one.policy and is_same(line, one.line)}
        last = Last(line, self._stopped[1].synchronous, self._reached, policies)
        return choose(answers, last, self.members, self._lag_max)
