"""The coordinator's keeper during a planned switchover.

Three steps, while VIPs and lease stay.  *Ask*: the note has the present position, and every standby
answers with its replay position, so one that could not be promoted at once is found before anything
is stopped. *End*: the server is shut down cleanly, and the note has the end of its WAL.  *Prove*: a
standby has flushed that position, so it lacks nothing, and the node may resign for it.  If no
standby gets that far, the server is started and promoted again, and the node remains coordinator.

If the daemon stops, and all other nodes have `failover = "off"`, the server runs on: none of them
would promote a standby.
"""

from collections.abc import Collection, Mapping
from typing import Final

from watchdog.resources.api import ClusterView, HandoverProgress
from watchdog.resources.postgresql.rules.actions import (
    Order,
    ReleaseServer,
    RestartPrimary,
    ShutDown,
)
from watchdog.resources.postgresql.rules.choice import Drawback
from watchdog.resources.postgresql.rules.payload import KeeperPayload, WalPosition
from watchdog.resources.postgresql.rules.record import PrimaryRecord
from watchdog.resources.postgresql.rules.server import ServerRole, ServerState

FOLLOW_MS: Final = 5_000
"""How long a standby may take to answer with a position: before the shutdown, and after it."""
RESUME_MS: Final = 30_000
"""How long the server may take to run again after a failed switchover."""


class PrimaryHandover:
    """The preparation of `node`. `members`: all nodes with a server, in the order of the file."""

    def __init__(self, node: str, members: Collection[str], drain_ms: int) -> None:
        self._node = node
        self._members = members
        self._drain_ms = drain_ms
        self._server = ServerState(ServerRole.STARTING)
        self._line: PrimaryRecord | None = None
        self._council = ClusterView()
        self._notes: Mapping[str, KeeperPayload] = {}
        self._now_ms = self._since_ms = 0
        """`_since_ms`: when the present step began."""
        self._asked = 0
        """The position that a standby must have before the server is shut down."""
        self._is_asked_stale = False
        """That position was polled before the switchover began, up to a second earlier."""
        self._ended_in = 0
        """The epoch in which this keeper has shut the server down, or has begun to; 0 if it runs
        again."""
        self._is_acting = False
        """The order to shut it down, or to start it again, is being carried out."""
        self._result = HandoverProgress()

    def inform(
        self,
        server: ServerState,
        line: PrimaryRecord | None,
        council: ClusterView,
        notes: Mapping[str, KeeperPayload],
        now_ms: int,
    ) -> None:
        """The present facts. `server`: the last look."""
        before, self._council = self._council, council
        if self._is_asked_stale and server is not self._server:
            self._asked, self._is_asked_stale = max(self._asked, server.position), False
        self._server, self._line, self._notes, self._now_ms = server, line, notes, now_ms
        if council.epoch != before.epoch:
            self._ended_in, self._result = 0, HandoverProgress()
        if server.role is ServerRole.PRIMARY and not self._is_acting:
            self._ended_in = 0
        if council.preparation != before.preparation:
            self._since_ms, self._asked = now_ms, server.position
            self._is_asked_stale, self._result = True, HandoverProgress()
        if council.preparation and self._leads and not self._is_acting:
            self._result = self._judge()

    @property
    def _leads(self) -> bool:
        """True if this node leads to its primary."""
        return self._line is not None and 0 < self._council.epoch == self._line.epoch

    @property
    def _is_down(self) -> bool:
        """True if this keeper has shut the server down, so that a successor can follow."""
        is_ours = 0 < self._ended_in == self._council.epoch
        return is_ours and self._server.is_shut_down and not self._is_acting

    def _judge(self) -> HandoverProgress:
        """The result of the preparation. It may change until the node resigns."""
        council, known = self._council, self._result
        if not self._is_down:
            if known.failure or council.must or not self._is_late or self._following():
                return known
            return HandoverProgress(done=council.preparation, failure=self._why_none())
        following = self._following()
        if known.successor in following:
            return known
        if following:
            return HandoverProgress(done=council.preparation, successor=following[0])
        if council.must and (self._is_late or not self._may_answer):
            return HandoverProgress(done=council.preparation)
        if self._is_late:
            return HandoverProgress(done=council.preparation, failure=self._why_none())
        return HandoverProgress()

    @property
    def _is_late(self) -> bool:
        return self._now_ms - self._since_ms >= FOLLOW_MS

    @property
    def _may_answer(self) -> bool:
        """True if another node with a server can be reached."""
        return any(name in self._notes for name in self._members)

    def _is_last(self) -> bool:
        """True if every other node with a server is here, and leaves promotions to operators."""
        others = [self._notes.get(name) for name in self._members if name != self._node]
        return bool(others) and all(note is not None and note.is_manual for note in others)

    def _following(self) -> list[str]:
        """The standbys that may follow and have all WAL: of the shutdown, or what was asked for."""
        wanted, line = self._council.successor, self._line
        position = self._server.position if self._is_down else self._asked
        complete = [
            name
            for name in self._members
            if wanted in ("", name)
            and (note := self._notes.get(name)) is not None
            and note.line == line
            and note.place is not None
            and note.place.timeline == note.line.timeline
            and note.place.position >= position
            and not self._refusal(name)
        ]
        return sorted(complete, key=lambda name: self._drawbacks(name).value)

    def _drawbacks(self, name: str) -> Drawback:
        profile = self._notes[name].profile
        return Drawback.NONE if profile is None else profile.drawbacks

    def _refusal(self, name: str) -> str:
        """Why this standby must not be the successor, even with all WAL; "" if it may."""
        drawbacks = self._drawbacks(name)
        if Drawback.INELIGIBLE in drawbacks:
            return f"{name} cannot lead: see `quorumdog status`"
        if Drawback.PAUSED in drawbacks and not self._is_down:
            return f"WAL replay is paused on {name}: see `quorumdog status`"
        has_alternative = any(
            other in self._notes and self._drawbacks(other).value < Drawback.DELAYED.value
            for other in self._members
        )
        if Drawback.DELAYED in drawbacks and has_alternative:
            return f"{name} is a delayed standby: set its recovery_min_apply_delay to 0 first"
        return ""

    def _why_none(self) -> str:
        wanted = self._council.successor
        note = self._notes.get(wanted)
        if not wanted:
            refusals = (self._refusal(name) for name in self._members if name in self._notes)
            return "; ".join(["no standby has all WAL of this node", *filter(None, refusals)])
        if note is None or note.place is None:
            return f"{wanted} has no standby that follows this node"
        verb = "received" if self._is_down else "replayed"
        return (
            self._refusal(wanted) or f"the standby of {wanted} has not {verb} all WAL of this node"
        )

    # --- what follows

    @property
    def is_excused(self) -> bool:
        """True if the server may be down now, because this keeper has ended it in this epoch."""
        if not (self._leads and self._ended_in == self._council.epoch):
            return False
        if self._is_acting or self._is_down:
            is_resuming = not self._council.preparation
            return not is_resuming or self._now_ms - self._since_ms < RESUME_MS
        is_coming_back = self._server.role is ServerRole.STARTING or self.is_resumed
        return is_coming_back and self._now_ms - self._since_ms < RESUME_MS

    @property
    def is_resumed(self) -> bool:
        """True if the server is back as a standby after a failed switchover, to be promoted."""
        is_ours = self._leads and self._ended_in == self._council.epoch
        return is_ours and self._server.role is ServerRole.STANDBY

    @property
    def place(self) -> WalPosition | None:
        """The position for the note: the question to the standbys, or the end of the WAL."""
        if self._line is None or not (self._leads and self._council.preparation):
            return None
        if self._is_down:
            return WalPosition(self._line.timeline, self._server.position, is_final=True)
        return WalPosition(self._line.timeline, self._asked)

    @property
    def report(self) -> HandoverProgress:
        """What the node process gets to know."""
        is_needed = self._leads and (self._server.role is ServerRole.PRIMARY or self.is_excused)
        return self._result._replace(needed=is_needed)

    def order(self) -> Order | None:
        """What must be done to the server now; None if nothing."""
        council = self._council
        if not self._leads or self._is_acting:
            return None
        if self._is_down:
            return None if council.preparation else RestartPrimary(council.epoch)
        if (
            not council.preparation
            or self._result.failure
            or self._server.role is not ServerRole.PRIMARY
        ):
            return None
        if council.must and self._is_last():
            return None if self._result.done else ReleaseServer(council.epoch)
        is_checked = bool(self._following()) and not self._is_asked_stale
        if is_checked or (council.must and (self._is_late or not self._may_answer)):
            return ShutDown(council.epoch, self._drain_ms)
        return None

    def begun(self, order: Order) -> None:
        """The order is being carried out."""
        if isinstance(order, ShutDown | RestartPrimary):
            self._is_acting, self._ended_in = True, order.epoch

    def ended(self, order: Order, failure: str = "") -> None:
        """The order was carried out, or has failed. The next look shows the server."""
        if isinstance(order, ReleaseServer) and not failure:
            self._result = HandoverProgress(done=self._council.preparation)
        if not isinstance(order, ShutDown | RestartPrimary):
            return
        self._is_acting = False
        if isinstance(order, ShutDown):
            self._since_ms = self._now_ms
            if failure and self._council.preparation:
                self._result = HandoverProgress(done=self._council.preparation, failure=failure)
