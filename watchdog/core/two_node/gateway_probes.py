"""Paces the probes of a node in `gateway` mode, and records when a gateway last answered.

Routers and switches limit the rate of ICMP and ARP. So echo and neighbour requests alternate, each
about once a second with the default timing, and only a few retries follow an unanswered one.
"""

from collections import OrderedDict
from typing import Final, NamedTuple

from watchdog.child.packets import (
    ASK_ECHO,
    ASK_NEIGHBOUR,
    ASK_NONE,
    CLAIMS_MAX,
    IgnoreClaims,
    ProbeGateway,
)
from watchdog.core.context import NodeContext
from watchdog.core.election.guardian_state import LeaseRound
from watchdog.core.health.vip_conflicts import VipConflicts
from watchdog.timing.instant import MS, Instant, elapsed_hi

ATTEMPTS: Final = 5
"""How many requests in quick succession fit into the rest of a lease."""
VIP_GAP_NS: Final = 200 * MS
"""The interval between the requests for a VIP while their result decides who may add it."""


class SentProbe(NamedTuple):
    at: Instant
    is_contending: bool
    lease_round: LeaseRound | None
    """The newest heartbeat of this node's lease at that time, if it had one."""


class GatewayProbes:
    def __init__(self, ctx: NodeContext, conflicts: VipConflicts) -> None:
        self._conflicts = conflicts
        self._ctx = ctx
        self._pending: OrderedDict[int, SentProbe] = OrderedDict()
        self._method = ASK_ECHO
        self._unanswered = 0
        self.asked_ns = 0
        """BOOTTIME of the latest request to a gateway."""
        self.vip_due_ns = 0
        """The earliest BOOTTIME of a probe that asks only for a VIP."""
        self.answered: Instant | None = None
        """When the latest request that a gateway has answered was sent."""

    @property
    def interval_ns(self) -> int:
        return self._ctx.timing.soft_ns * 5 // 9

    @property
    def retry_ns(self) -> int:
        return (self._ctx.timing.soft_ns - self.interval_ns) // ATTEMPTS

    @property
    def is_waiting(self) -> bool:
        return self._unanswered > 0

    @property
    def is_retrying(self) -> bool:
        return 0 < self._unanswered < ATTEMPTS

    @property
    def has_failed(self) -> bool:
        """True if a request and all its retries have remained unanswered."""
        return self._unanswered > ATTEMPTS

    def is_answering(self, now: Instant) -> bool:
        answered = self.answered
        return answered is not None and elapsed_hi(now, answered) < self._ctx.timing.soft_ns

    def due_ns(self, interval_ns: int) -> int:
        """Return the BOOTTIME of the next request, if they are normally `interval_ns` apart."""
        if not 0 < self._unanswered <= ATTEMPTS:
            return self.asked_ns + interval_ns
        return self.asked_ns + (self.retry_ns if self.is_retrying else self.interval_ns)

    def ask(self, rank: int, now: Instant, lease_round: LeaseRound | None = None) -> None:
        """Send a request to a gateway, and one for a VIP."""
        self._method = ASK_NEIGHBOUR if self._method == ASK_ECHO else ASK_ECHO
        self._unanswered += 1
        # The time is an ID that no earlier process of this node has used.
        self.asked_ns = max(now.boot_ns, self.asked_ns + 1)
        self._pending[self.asked_ns] = SentProbe(now, bool(rank), lease_round)
        if len(self._pending) > ATTEMPTS:
            self._pending.popitem(last=False)
        self._send(ProbeGateway(self.asked_ns, self._method, rank), now)

    def ask_for_vip(self, rank: int, now: Instant) -> None:
        self._send(ProbeGateway(0, ASK_NONE, rank), now)

    def _send(self, probe: ProbeGateway, now: Instant) -> None:
        self.vip_due_ns = now.boot_ns + VIP_GAP_NS
        if outsiders := self._conflicts.outsiders(now.boot_ns):
            self._ctx.out.put(IgnoreClaims(outsiders[:CLAIMS_MAX]))
        self._ctx.out.put(probe)

    def take_answer(self, rid: int) -> SentProbe | None:
        """Return the probe that a gateway has answered; None if a later one was answered before."""
        sent = self._pending.get(rid)
        if sent is not None:
            self._pending = OrderedDict(one for one in self._pending.items() if one[0] > rid)
            self._unanswered, self.answered = 0, sent.at
        return sent
