"""Tracks whether the privileged (guardian) process holds the VIPs, and numbers its commands.

"Off" means that the guardian has confirmed that it holds no VIPs. After command n has asked it to
add them, only a confirmation numbered n or higher counts as off. A confirmation with a lower number
was sent before the guardian read command n (docs/internals/election.md, "The candidate and the
leader").
"""

from dataclasses import dataclass
from typing import Final

from watchdog.child.packets import Deescalate, Escalate, Extend, Welcome
from watchdog.timing.instant import Instant, elapsed_hi

NEVER: Final = -1


@dataclass(frozen=True, slots=True)
class LeaseRound:
    """One lease renewal: its number, and the instant `s` just before it was sent."""

    round: int
    s: Instant


class GuardianState:
    """What the election knows about the guardian. During a change it is neither on nor off."""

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
        self.is_connected = True
        self.is_off = hello.off_clean
        self.has_gate, self.has_watchdog = hello.gate, hello.watchdog
        self.last_epoch = max(self.last_epoch, hello.last_epoch)

    def lost(self) -> None:
        """Record that the guardian's socket has closed, so the state of the VIPs is unknown."""
        self.is_connected = self.is_off = self.is_on = False

    def _next_n(self) -> int:
        self._n += 1
        return self._n

    def asked(self, now: Instant) -> None:
        """Record that the guardian owes a reply, so that a frozen guardian can be detected."""
        if self._unanswered_since is None:
            self._unanswered_since = now

    def answered(self) -> None:
        """Record that a packet has arrived, which shows that the guardian is running."""
        self._unanswered_since = None

    def escalate(self, no: int, epoch: int, at: LeaseRound, now: Instant) -> Escalate:
        """Return the command to add the VIPs, and assume from now on that they may be up.

        `no` numbers this process's candidacies, `epoch` is the term in which it won, and `at` is
        the renewal from which its lease counts.
        """
        assert self.is_off, "escalation of a node that is not off"
        self.asked(now)
        self._escalate_n = n = self._next_n()
        self.is_off = self._is_leaving = False
        self.off_failed = ""
        return Escalate(n, no, epoch, at.round, at.s)

    def extend(self, no: int, epoch: int, at: LeaseRound) -> Extend:
        """Return the command that extends the lease on the VIPs. It is answered only if refused."""
        return Extend(self._next_n(), no, epoch, at.round, at.s)

    def deescalate(self, why: str, now: Instant) -> Deescalate:
        self.asked(now)
        self.is_on = False
        self._is_leaving = True
        return Deescalate(self._next_n(), why)

    def escalated(self, n: int) -> bool:
        """Record that guardian command number `n` added the VIPs. Return False if outdated."""
        if n != self._escalate_n or self.is_off or self._is_leaving:
            return False
        self.is_on = True
        return True

    def is_latest_escalation(self, n: int) -> bool:
        return n == self._escalate_n

    def went_off(self, n: int) -> bool:
        """Record that the guardian held no VIPs after it had read the command with the number `n`.

        Return False, and ignore the report, if a later command has asked it to add them.
        """
        if n < self._escalate_n:
            return False
        self.is_off, self.is_on = True, False
        self.off_failed = ""
        return True

    def failed_to_go_off(self, n: int, why: str) -> bool:
        """Record that the guardian could not remove the VIPs after the command number `n`.

        Return False, and ignore the report, if a later command has asked it to add them.
        """
        if n < self._escalate_n:
            return False
        self.is_on = False
        self._is_leaving = True
        self.off_failed = why
        return True

    @property
    def awaits_reply(self) -> bool:
        """True while the guardian owes a reply."""
        return self._unanswered_since is not None

    def unanswered_ns(self, now: Instant) -> int:
        """Return how long the privileged process has left a request unanswered, or 0."""
        return elapsed_hi(now, self._unanswered_since) if self._unanswered_since else 0
