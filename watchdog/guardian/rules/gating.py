"""Tracks which heartbeats can renew the lease, and until when nftables passes VIP traffic.

The *gate* is the nftables filter that blocks VIP traffic without a lease. Each lease renewal
(*round*) opens it for `soft_ns`. That needs a *ticket*: a single-use nftables entry that expires
after `ticket_ns`. The heartbeat is sent, at time `s`, only after the kernel has added the ticket.
So the gate closes by `s` + `ticket_ns` + `soft_ns`, however long this process stalls
(docs/internals/election.md, I6).

The kernel measures both timeouts on a clock that a time daemon may slow down. The gate must close
by `s` + `hard_ns` even then, so together they never exceed `despite_slew` of the time until that
deadline. The ticket gives up a quarter at most, and the lease the rest. If no renewal follows a
shortened lease, it is *topped up* under the same rule, so a running guardian still gets all of
`soft_ns`. None of this is visible to other nodes.

Each renewal also adds the next round's ticket in advance (`ahead`). That ticket lives `lead_ns`
longer. To keep the bound above, it may be used only once it is at least `lead_ns` old.

`GateJobQueue` orders the work of the thread that updates the gate. The jobs, most urgent first:
delete the tables, block traffic, renew the lease, add a ticket, update the VIPs, check the tables.
A newer renewal replaces a queued one. A job that blocks traffic cancels all queued renewals and
tickets, so that none of them can unblock the VIPs afterwards. The caller must do the locking.
"""

from collections import deque
from typing import Final, NamedTuple

from watchdog.child.packets import RoundOpened
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.policy import Claim, Due, Policy
from watchdog.plan.model import VipPlan
from watchdog.timing.instant import Instant, elapsed_hi, elapsed_lo

TICKETS_MAX: Final = 64
ROUNDS_MAX: Final = 64


def despite_slew(duration_ns: int) -> int:
    """Return the longest kernel timeout that ends within `duration_ns` at chrony's maximum slew."""
    return duration_ns * 11 // 12


class Rounds:
    """The times at which the node process announced its latest lease renewals to the guardian.

    A heartbeat renews the lease only if it was announced before it was sent. Its ticket then
    existed before the heartbeat was sent, and so expires at most `ticket_ns` after that.
    """

    def __init__(self) -> None:
        self._opened: dict[tuple[int, int], Instant] = {}

    def open(self, no: int, number: int, now: Instant) -> None:
        self._opened.pop((no, number), None)
        self._opened[no, number] = now
        if len(self._opened) > ROUNDS_MAX:
            del self._opened[next(iter(self._opened))]

    def problem(self, no: int, number: int, s: Instant) -> str:
        """Return "" if the lease renewal was announced before its send time `s`, else an error."""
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
    """The ticket for the next round, which the previous renewal adds to save a transaction."""

    no: int
    round: int
    arm: int
    """Sequence number of the nftables transaction that adds this entry."""
    since: Instant | None = None
    """When the kernel acknowledged the entry; None until then."""


class LeaseRetry(NamedTuple):
    """A second attempt to apply an acknowledged lease renewal to the gate."""

    no: int
    round: int
    until: Due
    """When the lease ends, and therefore nftables must block VIP traffic again."""


class GateState:
    """Tracks the gate's tickets, and the time at which the gate will block VIP traffic.

    On a node without a gate, a heartbeat needs no ticket and may be sent immediately.
    """

    def __init__(self, policy: Policy) -> None:
        self.rounds = Rounds()
        self._policy = policy
        self._asked: deque[bool] = deque()
        """One entry for each ticket that the kernel has yet to confirm; False if `forget` has
        cancelled its round."""
        self._last = (0, 0)
        """The (leadership period, renewal number) that the node process registered last."""
        self._arms = self._answers = 0
        """Counts of lease updates sent to nftables and of their replies, which arrive in order."""
        self._ahead: PreopenedTicket | None = None
        self._again: LeaseRetry | None = None
        self._open_until: Due | None = None
        self._top_up: Due | None = None
        """When to extend a lease in the kernel that ends before the claim's."""

    @property
    def dues(self) -> list[Due]:
        return [due for due in (self._open_until, self._top_up) if due]

    @property
    def _ticket_ns(self) -> int:
        policy = self._policy
        room_ns = despite_slew(policy.hard_ns) - policy.soft_ns
        return min(policy.ticket_ns, max(room_ns, policy.ticket_ns * 3 // 4))

    def follow(self, policy: Policy) -> None:
        """Switch to reloaded settings. A new gate blocks traffic until the next lease renewal."""
        self._policy = policy

    # --- lease renewals

    def open_round(self, no: int, number: int, now: Instant) -> list[act.Action]:
        """Let the node process send the heartbeat of round `number` once its ticket exists."""
        ahead, self._ahead = self._ahead, None
        self._last = no, number
        if self._policy.has_gate and not (ahead and self._opens(ahead, now)):
            return self._ask_for_ticket(no, number)
        self.rounds.open(no, number, now)
        return [act.SendToNode(RoundOpened(no, number))]

    def _opens(self, ahead: PreopenedTicket, now: Instant) -> bool:
        """True if the ticket that was added in advance can be used for the current renewal.

        It must have been added for this renewal, and be at least `lead_ns` old, but not about to
        expire.
        """
        if ahead[:2] != self._last or ahead.since is None:
            return False
        lead_ns, ticket_ns = self._policy.lead_ns, self._ticket_ns
        if elapsed_lo(now, ahead.since) < lead_ns:
            return False
        # An older ticket might expire before the heartbeat is acknowledged.
        return elapsed_hi(now, ahead.since) <= lead_ns + ticket_ns // 2

    def _ask_for_ticket(self, no: int, number: int) -> list[act.Action]:
        if len(self._asked) >= TICKETS_MAX:
            return []  # the kernel is not responding, so another request is useless
        self._asked.append(True)
        return [act.OpenTicket(no, number, self._ticket_ns)]

    def on_ticket_opened(
        self, answer: act.TicketOpened, now: Instant, claim: Claim | None
    ) -> list[act.Action]:
        """Handle the kernel's reply to a request for a ticket.

        The heartbeat may now be sent. Without a ticket, it cannot renew the lease.
        """
        assert self._asked, "a reply for a ticket that was not requested"
        counts = self._asked.popleft() and answer.ok
        if self._again and self._again[:2] == (answer.no, answer.round):
            is_current = claim and (claim.no, claim.round) == self._again[:2]
            return [self._arm(claim, now)] if claim and is_current else []
        opened = act.SendToNode(RoundOpened(answer.no, answer.round))
        if counts:
            self.rounds.open(answer.no, answer.round, now)
        elif answer.why:
            return [act.WriteLog("ticket_refused", answer.why), opened]
        return [opened]

    def forget(self) -> None:
        """Invalidate all registered lease renewals, including those that wait for nftables."""
        self.rounds.forget()
        self._asked = deque([False] * len(self._asked))
        self._ahead = self._again = None

    # --- the lease

    def arm(self, claim: Claim) -> list[act.Action]:
        return [self._arm(claim, claim.s)] if self._policy.has_gate else []

    def _arm(self, claim: Claim, since: Instant) -> act.ArmGate:
        """Open the gate for the rest of the lease, with a ticket that existed at `since`."""
        left_ns = claim.soft.left_ns(since)
        room_ns = despite_slew(Due(claim.s, claim.hard_ns).left_ns(since)) - self._ticket_ns
        timeout_ns = min(left_ns, room_ns)
        self._top_up = Due(since, timeout_ns * 3 // 4) if timeout_ns < left_ns else None
        self._arms += 1
        if not self._policy.lead_ns or self._last != (claim.no, claim.round):
            return act.ArmGate(claim.no, claim.round, timeout_ns)
        self._ahead = PreopenedTicket(claim.no, claim.round + 1, self._arms)
        ahead_ns = self._policy.lead_ns + self._ticket_ns
        return act.ArmGate(claim.no, claim.round, timeout_ns, claim.round + 1, ahead_ns)

    def arm_again(self, claim: Claim) -> list[act.Action]:
        """Retry unblocking VIP traffic for the rest of the lease, at most once per lease renewal.

        The retry needs a new ticket. As with a first attempt, nftables blocks the traffic again
        within `ticket_ns` after the lease ends.
        """
        if self._again and self._again[:2] == (claim.no, claim.round):
            return []
        return self._retry(claim)

    def top_up(self, claim: Claim, now: Instant) -> list[act.Action]:
        """Extend a lease that was shortened for clock slew, if it is about to expire."""
        return self._retry(claim) if self._top_up and self._top_up.is_past(now) else []

    def _retry(self, claim: Claim) -> list[act.Action]:
        self._again, self._top_up = LeaseRetry(claim.no, claim.round, claim.soft), None
        return self._ask_for_ticket(claim.no, claim.round)

    def on_answered(self, now: Instant, *, ok: bool) -> None:
        """Count the kernel's reply to a renewal, which also confirms a ticket added in advance."""
        self._answers += 1
        if self._ahead and self._ahead.arm == self._answers:
            self._ahead = self._ahead._replace(since=now) if ok else None

    def armed(self, no: int, number: int, now: Instant, soft_ns: int) -> None:
        """Record that nftables passes VIP traffic for `soft_ns`, from shortly before `now`."""
        is_again = self._again and self._again[:2] == (no, number)
        self._open_until = self._again.until if self._again and is_again else Due(now, soft_ns)

    def close(self) -> None:
        self._open_until = self._ahead = self._top_up = None

    def on_recreated(self) -> None:
        self._ahead = None

    def is_low(self, now: Instant, soft_ns: int) -> bool:
        """True if the gate will close within half a lease."""
        return self._open_until is not None and self._open_until.left_ns(now) < soft_ns // 2

    def has_shut(self, now: Instant) -> bool:
        return self._open_until is not None and self._open_until.is_past(now)


# --- the queue of the gate's thread

QUEUED_TICKETS_MAX: Final = 64
REFUSED_MAX: Final = 1024


class DeleteTables(NamedTuple):
    """A job that deletes the nftables tables of the gate and stops the worker thread."""


class UpdateTables(NamedTuple):
    vips: tuple[VipPlan, ...]


Job = act.OpenTicket | act.ArmGate | act.CloseGate | act.CheckMachine | UpdateTables | DeleteTables
Refused = tuple[act.OpenTicket | act.ArmGate, str]


class GateJobQueue:
    """The job queue of the nftables thread. `refused` collects dropped jobs with their reasons."""

    def __init__(self) -> None:
        self.refused: deque[Refused] = deque(maxlen=REFUSED_MAX)
        self._arm: act.ArmGate | None = None
        self._tickets: deque[act.OpenTicket] = deque()
        self._change: UpdateTables | None = None
        self._closes = False
        self._checks = False
        self._ends = False

    def put(self, job: Job) -> None:
        match job:
            case act.OpenTicket():
                if len(self._tickets) >= QUEUED_TICKETS_MAX:
                    self._refuse(self._tickets.popleft(), "too many tickets wait for the kernel")
                self._tickets.append(job)
            case act.ArmGate():
                if self._arm:
                    self._refuse(self._arm, f"round {job.round} was armed instead")
                self._arm = job
            case act.CloseGate():
                self._closes = True
                self._drop("the gate was closed meanwhile")
            case act.CheckMachine():
                self._checks = True
            case UpdateTables():
                self._change = job
            case DeleteTables():
                self._ends = True
                self._drop("the guardian ends")

    def take(self) -> Job | None:
        if self._ends:
            return DeleteTables()
        if self._closes:
            self._closes = False
            return act.CloseGate()
        if self._arm:
            job, self._arm = self._arm, None
            return job
        if self._tickets:
            return self._tickets.popleft()
        if self._change:
            change, self._change = self._change, None
            return change
        if self._checks:
            self._checks = False
            return act.CheckMachine()
        return None

    def _drop(self, why: str) -> None:
        for ticket in self._tickets:
            self._refuse(ticket, why)
        self._tickets.clear()
        if self._arm:
            self._refuse(self._arm, why)
            self._arm = None

    def _refuse(self, job: act.OpenTicket | act.ArmGate, why: str) -> None:
        self.refused.append((job, why))
