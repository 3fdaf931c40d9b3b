"""Which rounds can extend a claim, and until when the kernel gate is open.

A round is opened when the kernel has acknowledged a ticket for it, and is sent after that. The
ticket can arm the gate until `ticket` after the opening. So the gate closes at `s` + `ticket` +
`soft` at the latest, however long this process is stopped (docs/election.md, I6). The transaction
that arms the gate also adds the ticket of the next round (*ahead*). That one lasts longer, by
`lead`. To keep the limit, it opens its round only when it is at least that old. Pure; part of
`holding`.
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
    """The latest ROUNDS_MAX rounds, and when each was opened.

    Grants extend a claim only if their round was opened here *before* it was sent, by the clock of
    this process. The kernel has the ticket of the round since then. So that ticket expires by `s` +
    `ticket`.
    """

    def __init__(self) -> None:
        self._opened: dict[tuple[int, int], Instant] = {}

    def open(self, no: int, number: int, now: Instant) -> None:
        """Store that round `number` of tenure `no` opens now; the oldest one may be dropped."""
        self._opened.pop((no, number), None)
        self._opened[no, number] = now
        if len(self._opened) > ROUNDS_MAX:
            del self._opened[next(iter(self._opened))]

    def fault(self, no: int, number: int, s: Instant) -> str:
        """Why a lease cannot count from `s` as the sending of that round; empty if it can."""
        opened = self._opened.get((no, number))
        if opened is None:
            return "round was not opened"
        if elapsed_lo(s, opened) < 0:
            return "round was opened after it was sent"
        return ""

    def forget(self) -> None:
        """Forget all rounds: no lease may count from a round that was sent until now."""
        self._opened.clear()

    def __len__(self) -> int:
        return len(self._opened)


class PreopenedTicket(NamedTuple):
    """A ticket that was added before the node process has opened its round."""

    no: int
    round: int
    arm: int
    """Number of the arming that adds it."""
    since: Instant | None = None
    """When the kernel had acknowledged it; None: not yet."""


class LeaseRetry(NamedTuple):
    """A second request for a lease, with a ticket that was added after the grants."""

    no: int
    round: int
    until: Due
    """When the claim, and so the lease, must end."""


class GateState:
    """Without a gate every round is opened at once, and nothing closes."""

    def __init__(self, policy: Policy) -> None:
        self.rounds = Rounds()
        self._policy = policy
        self._asked: deque[bool] = deque()
        """For each ticket without an answer: whether its round can still count."""
        self._last = (0, 0)
        """(tenure, round) that the node process has opened last."""
        self._arms = self._answers = 0
        """Requested and answered armings. The answers come in the same order."""
        self._ahead: PreopenedTicket | None = None
        self._again: LeaseRetry | None = None
        self._open_until: Due | None = None

    @property
    def dues(self) -> list[Due]:
        """When the gate closes."""
        return [self._open_until] if self._open_until else []

    def follow(self, policy: Policy) -> None:
        """Use another policy. With a new gate, `arm_again` gets a ticket for an older round."""
        self._policy = policy

    # --- rounds

    def open_round(self, no: int, number: int, now: Instant) -> list[act.Action]:
        """Open a round: at once if there is a ticket for it, otherwise when the kernel has one."""
        ahead, self._ahead = self._ahead, None
        self._last = no, number
        if self._policy.has_gate and not (ahead and self._opens(ahead, now)):
            return self._ask_for_ticket(no, number)
        self.rounds.open(no, number, now)
        return [act.SendToNode(RoundOpened(no, number))]

    def _opens(self, ahead: PreopenedTicket, now: Instant) -> bool:
        """True if the ticket is for the last round, old enough, and valid until the grants come."""
        if ahead[:2] != self._last or ahead.since is None:
            return False
        lead_ns, ticket_ns = self._policy.lead_ns, self._policy.ticket_ns
        if elapsed_lo(now, ahead.since) < lead_ns:
            return False
        return elapsed_hi(now, ahead.since) <= lead_ns + ticket_ns // 2

    def _ask_for_ticket(self, no: int, number: int) -> list[act.Action]:
        if len(self._asked) >= TICKETS_MAX:
            return []  # the kernel has not answered any of these, so another one is useless
        self._asked.append(True)
        return [act.OpenTicket(no, number, self._policy.ticket_ns)]

    def on_ticket_opened(
        self, answer: act.TicketOpened, now: Instant, claim: Claim | None
    ) -> list[act.Action]:
        """Open the round. Without a ticket it may be sent too, but cannot arm the gate."""
        assert self._asked, "a ticket that was not requested"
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
        """No lease may count from an earlier request or round."""
        self.rounds.forget()
        self._asked = deque([False] * len(self._asked))
        self._ahead = self._again = None

    # --- the lease

    def arm(self, claim: Claim) -> list[act.Action]:
        """Arm the gate: the claim begins, or was extended by this round."""
        return [self._arm(claim, claim.soft_ns)] if self._policy.has_gate else []

    def _arm(self, claim: Claim, timeout_ns: int) -> act.ArmGate:
        self._arms += 1
        if not self._policy.lead_ns or self._last != (claim.no, claim.round):
            return act.ArmGate(claim.no, claim.round, timeout_ns)
        self._ahead = PreopenedTicket(claim.no, claim.round + 1, self._arms)
        ahead_ns = self._policy.lead_ns + self._policy.ticket_ns
        return act.ArmGate(claim.no, claim.round, timeout_ns, claim.round + 1, ahead_ns)

    def arm_again(self, claim: Claim) -> list[act.Action]:
        """The kernel has no lease: add a new ticket, once, and then a lease for the rest.

        This lease also ends `ticket` after the claim at the latest, as any other does.
        """
        if self._again and self._again[:2] == (claim.no, claim.round):
            return []
        self._again = LeaseRetry(claim.no, claim.round, claim.soft)
        return self._ask_for_ticket(claim.no, claim.round)

    def on_answered(self, now: Instant, *, ok: bool) -> None:
        """The answer to an arming. If it succeeded, the ticket of the next round exists, too."""
        self._answers += 1
        if self._ahead and self._ahead.arm == self._answers:
            self._ahead = self._ahead._replace(since=now) if ok else None

    def armed(self, no: int, number: int, now: Instant, soft_ns: int) -> None:
        """The gate is open for `soft`, from a moment before `now`."""
        is_again = self._again and self._again[:2] == (no, number)
        self._open_until = self._again.until if self._again and is_again else Due(now, soft_ns)

    def close(self) -> None:
        """The gate is closed, or will be, and all tickets are deleted."""
        self._open_until = self._ahead = None

    def made_anew(self) -> None:
        """The tables were missing, and so were the tickets."""
        self._ahead = None

    def is_low(self, now: Instant, soft_ns: int) -> bool:
        """True if less than half of the lease is left. A single expired ticket does not matter."""
        return self._open_until is not None and self._open_until.left_ns(now) < soft_ns // 2

    def has_shut(self, now: Instant) -> bool:
        """True if the gate has closed by itself."""
        return self._open_until is not None and self._open_until.is_past(now)
