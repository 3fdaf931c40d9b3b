"""What the node process knows of its guardian, and the numbers of the commands to it.

This node counts as *not off* from the moment it writes ESCALATE(n) until an OFF with a number >= n
arrives. An OFF that the guardian sent before it read the ESCALATE has a smaller number, and is not
its answer (docs/election.md, "The candidate and the leader").
"""

from dataclasses import dataclass
from typing import Final

from watchdog.child.packets import Deescalate, Escalate, Extend, Welcome
from watchdog.timing.instant import Instant, elapsed_hi

NEVER: Final = -1


@dataclass(frozen=True, slots=True)
class LeaseRound:
    """The round that a lease counts from: its number, and the instant `s` before it was sent."""

    round: int
    s: Instant


class GuardianState:
    """The node's side of the protocol with the guardian."""

    def __init__(self) -> None:
        self.last_epoch = 0
        self.is_connected = False
        self.is_off = False
        self.is_on = False
        self.off_failed = ""
        self.has_gate = self.has_watchdog = False
        self._is_leaving = False
        self._n = 0
        self._escalate_n = NEVER
        self._unanswered_since: Instant | None = None

    def welcomed(self, hello: Welcome) -> None:
        """Process the first packet of the guardian."""
        self.is_connected = True
        self.is_off = hello.off_clean
        self.has_gate, self.has_watchdog = hello.gate, hello.watchdog
        self.last_epoch = max(self.last_epoch, hello.last_epoch)

    def lost(self) -> None:
        """The socketpair has ended: nothing is known to be off."""
        self.is_connected = self.is_off = self.is_on = False

    def _next_n(self) -> int:
        self._n += 1
        return self._n

    def asked(self, now: Instant) -> None:
        """Note that the guardian owes an answer. A stopped guardian never answers."""
        if self._unanswered_since is None:
            self._unanswered_since = now

    def answered(self) -> None:
        """A packet of the guardian has arrived, so it runs."""
        self._unanswered_since = None

    def escalate(self, no: int, epoch: int, at: LeaseRound, now: Instant) -> Escalate:
        """The command to go on. From here on this node counts as not off."""
        assert self.is_off, "escalation of a node that is not off"
        self.asked(now)
        self._escalate_n = n = self._next_n()
        self.is_off = self._is_leaving = False
        self.off_failed = ""
        return Escalate(n, no, epoch, at.round, at.s)

    def extend(self, no: int, epoch: int, at: LeaseRound) -> Extend:
        """The command for a later deadline. It is answered only if it is refused."""
        return Extend(self._next_n(), no, epoch, at.round, at.s)

    def deescalate(self, why: str, now: Instant) -> Deescalate:
        """The command to go off."""
        self.asked(now)
        self.is_on = False
        self._is_leaving = True
        return Deescalate(self._next_n(), why)

    def escalated(self, n: int) -> bool:
        """ESCALATE(n) succeeded. False if it is not the latest, or this node is going off again."""
        if n != self._escalate_n or self.is_off or self._is_leaving:
            return False
        self.is_on = True
        return True

    def is_latest_escalation(self, n: int) -> bool:
        """True if `n` is the number of the latest ESCALATE."""
        return n == self._escalate_n

    def went_off(self, n: int) -> bool:
        """OFF(n) arrived. False if it is older than the latest ESCALATE, and so means nothing."""
        if n < self._escalate_n:
            return False
        self.is_off, self.is_on = True, False
        self.off_failed = ""
        return True

    def failed_to_go_off(self, n: int, why: str) -> bool:
        """OFF could not be confirmed. False if this is about an older escalation."""
        if n < self._escalate_n:
            return False
        self.is_on = False
        self._is_leaving = True
        self.off_failed = why
        return True

    def unanswered_ns(self, now: Instant) -> int:
        """Age of the oldest question that the guardian has not answered; 0 if there is none."""
        return elapsed_hi(now, self._unanswered_since) if self._unanswered_since else 0
