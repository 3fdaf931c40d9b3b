"""Tracks which rounds can renew the lease, and until when the kernel gate is open.

A round is opened when the kernel has acknowledged a ticket for it, and is sent only after that. The
ticket can arm the gate for the duration `ticket` after the opening. So the gate closes by `s` +
`ticket` + `soft`, however long this process stalls (docs/election.md, I6). The transaction that
arms the gate also pre-adds the next round's ticket (`ahead`), which lives longer by `lead`. To keep
the bound, its round may use it only once it is at least `lead` old. Pure.
"""

from collections import deque
from typing import Final, NamedTuple

from watchdog.child.packets import RoundOpened
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.due import Due
from watchdog.guardian.rules.policy import Claim, Policy
from watchdog.timing.instant import Instant, elapsed_hi, elapsed_lo

TICKETS_MAX: Final = 64
ROUNDS_MAX: Final = 64


class Rounds:
    """The opening times of the latest ROUNDS_MAX lease renewal rounds.

    Grants renew a claim only if their round was opened here before its send time `s`. The kernel
    has had the round's gate ticket since the opening, so it expires by `s` + `ticket`.
    """

    def __init__(self) -> None:
        self._opened: dict[tuple[int, int], Instant] = {}

    def open(self, no: int, number: int, now: Instant) -> None:
        self._opened.pop((no, number), None)
        self._opened[no, number] = now
        if len(self._opened) > ROUNDS_MAX:
            del self._opened[next(iter(self._opened))]

    def problem(self, no: int, number: int, s: Instant) -> str:
        """Return why a lease cannot start at `s`, the claimed send time of a round, or ""."""
        opened = self._opened.get((no, number))
        if opened is None:
            return "round was not opened"
        if elapsed_lo(s, opened) < 0:
            return "round was opened after it was sent"
        return ""

    def forget(self) -> None:
        self._opened.clear()

    def __len__(self) -> int:
        return len(self._opened)


class PreopenedTicket(NamedTuple):
    """A gate ticket that was added before the node process opened its round."""

    no: int
    round: int
    arm: int
    """Sequence number of the ArmGate action that adds the ticket."""
    since: Instant | None = None
    """When the kernel acknowledged the ticket; None until then."""


class LeaseRetry(NamedTuple):
    """A second attempt to open the gate, with a ticket that was added after the grants."""

    no: int
    round: int
    until: Due
    """When the claim expires, and therefore the gate must close."""


class GateState:
    """The guardian's view of the kernel gate. Without a gate, rounds open immediately."""

    def __init__(self, policy: Policy) -> None:
        self.rounds = Rounds()
        self._policy = policy
        self._asked: deque[bool] = deque()
        """For each unacknowledged ticket, whether its round may still renew the lease."""
        self._last = (0, 0)
        """The (tenure, round) that the node process opened last."""
        self._arms = self._answers = 0
        """Counts of ArmGate actions and of their replies, which arrive in the same order."""
        self._ahead: PreopenedTicket | None = None
        self._again: LeaseRetry | None = None
        self._open_until: Due | None = None

    @property
    def dues(self) -> list[Due]:
        return [self._open_until] if self._open_until else []

    def follow(self, policy: Policy) -> None:
        """Switch policy. If that adds a gate, `arm_again` gets a ticket for the current round."""
        self._policy = policy

    # --- rounds

    def open_round(self, no: int, number: int, now: Instant) -> list[act.Action]:
        """Open a round now if it has a usable ticket, otherwise once the kernel has one."""
        ahead, self._ahead = self._ahead, None
        self._last = no, number
        if self._policy.has_gate and not (ahead and self._opens(ahead, now)):
            return self._ask_for_ticket(no, number)
        self.rounds.open(no, number, now)
        return [act.SendToNode(RoundOpened(no, number))]

    def _opens(self, ahead: PreopenedTicket, now: Instant) -> bool:
        """Return True if a pre-added ticket is for this round, and neither too new nor too old."""
        if ahead[:2] != self._last or ahead.since is None:
            return False
        lead_ns, ticket_ns = self._policy.lead_ns, self._policy.ticket_ns
        if elapsed_lo(now, ahead.since) < lead_ns:
            return False
        return elapsed_hi(now, ahead.since) <= lead_ns + ticket_ns // 2

    def _ask_for_ticket(self, no: int, number: int) -> list[act.Action]:
        if len(self._asked) >= TICKETS_MAX:
            return []  # the kernel is not responding, so another request is useless
        self._asked.append(True)
        return [act.OpenTicket(no, number, self._policy.ticket_ns)]

    def on_ticket_opened(
        self, answer: act.TicketOpened, now: Instant, claim: Claim | None
    ) -> list[act.Action]:
        """Open the round. If the kernel refused its ticket, it is sent but cannot arm the gate."""
        assert self._asked, "a reply for a ticket that was not requested"
        counts = self._asked.popleft() and answer.ok
        if self._again and self._again[:2] == (answer.no, answer.round):
            is_current = claim and (claim.no, claim.round) == self._again[:2]
            return [self._arm(claim, claim.soft.left_ns(now))] if claim and is_current else []
        opened = act.SendToNode(RoundOpened(answer.no, answer.round))
        if counts:
            self.rounds.open(answer.no, answer.round, now)
        elif answer.why:
            return [act.WriteLog("ticket_refused", answer.why), opened]
        return [opened]

    def forget(self) -> None:
        """Invalidate all earlier rounds and ticket requests."""
        self.rounds.forget()
        self._asked = deque([False] * len(self._asked))
        self._ahead = self._again = None

    # --- the lease

    def arm(self, claim: Claim) -> list[act.Action]:
        return [self._arm(claim, claim.soft_ns)] if self._policy.has_gate else []

    def _arm(self, claim: Claim, timeout_ns: int) -> act.ArmGate:
        self._arms += 1
        if not self._policy.lead_ns or self._last != (claim.no, claim.round):
            return act.ArmGate(claim.no, claim.round, timeout_ns)
        self._ahead = PreopenedTicket(claim.no, claim.round + 1, self._arms)
        ahead_ns = self._policy.lead_ns + self._policy.ticket_ns
        return act.ArmGate(claim.no, claim.round, timeout_ns, claim.round + 1, ahead_ns)

    def arm_again(self, claim: Claim) -> list[act.Action]:
        """Request a new ticket, once per round, to reopen the gate for the rest of the lease.

        The usual bound holds: the gate closes at most `ticket` after the claim expires.
        """
        if self._again and self._again[:2] == (claim.no, claim.round):
            return []
        self._again = LeaseRetry(claim.no, claim.round, claim.soft)
        return self._ask_for_ticket(claim.no, claim.round)

    def on_answered(self, now: Instant, *, ok: bool) -> None:
        """Count a reply to ArmGate. On success, the next round's ticket also exists."""
        self._answers += 1
        if self._ahead and self._ahead.arm == self._answers:
            self._ahead = self._ahead._replace(since=now) if ok else None

    def armed(self, no: int, number: int, now: Instant, soft_ns: int) -> None:
        """Record that the gate was opened for `soft_ns`, shortly before `now`."""
        is_again = self._again and self._again[:2] == (no, number)
        self._open_until = self._again.until if self._again and is_again else Due(now, soft_ns)

    def close(self) -> None:
        self._open_until = self._ahead = None

    def on_recreated(self) -> None:
        self._ahead = None

    def is_low(self, now: Instant, soft_ns: int) -> bool:
        return self._open_until is not None and self._open_until.left_ns(now) < soft_ns // 2

    def has_shut(self, now: Instant) -> bool:
        return self._open_until is not None and self._open_until.is_past(now)
