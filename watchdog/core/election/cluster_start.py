"""Gives a better candidate a bounded time to become ready when the cluster starts.

Daemons never start at the same instant, so without this the first node to be ready would lead.
The wait only postpones this node's own candidacy. It changes no vote, promise or lease.

Each process begins in the start phase, reports that in its status message, and leaves it for the
rest of its life. It leaves when it learns of a coordinator, when its time is up, or when a peer
that is not a witness has left. So a node that has outlived a coordinator neither waits nor lets
others wait, and all nodes stop waiting together (docs/internals/election.md, "The first election").
"""

from enum import StrEnum
from typing import Final

from watchdog.core.components import NodeComponents
from watchdog.core.health.verdicts import NOT_SEEN
from watchdog.core.maintenance import DRAIN
from watchdog.core.members.roster import LostReason, Order, is_checked
from watchdog.status.reasons import ReasonCode
from watchdog.timing.instant import MS, Instant

_TRANSIENT: Final = (
    ReasonCode.STATE_LOST,
    ReasonCode.SITTING_OUT,
    ReasonCode.RECOVERING,
    ReasonCode.NO_QUORUM,
    ReasonCode.NETWORK_LOST,  # after a power cut, a switch port may come up later than the daemon
    ReasonCode.VIP_LINK_DOWN,
    ReasonCode.SERVICE_DATA,  # a replica looks older until its agent has set a score
)
_MAY_ARRIVE: Final = (LostReason.NEVER_SEEN, LostReason.SILENT, LostReason.CLOSED)


class StartPhase(StrEnum):
    """The values of `Hello.startup`."""

    CANDIDATE = "candidate"
    """The node is eligible, or only has to finish its start."""
    VOTER = "voter"
    """The node cannot lead, so it is not worth waiting for."""
    OVER = "over"


_STARTING: Final = (StartPhase.CANDIDATE, StartPhase.VOTER)


class ClusterStart:
    """Decides whether this node postpones its candidacy in the first election."""

    def __init__(self, parts: NodeComponents) -> None:
        self._parts = parts
        self.phase = StartPhase.CANDIDATE if parts.ctx.settings.start_wait_ns else StartPhase.OVER
        self.awaited: list[str] = []
        """The peers for which this node postpones its candidacy."""
        self.deadline_ns: int | None = None
        """The BOOTTIME at which the phase ends. It is set once, when the node first waits."""

    def update(self, now: Instant) -> None:
        if self.phase is StartPhase.OVER:
            return
        parts, was_waiting = self._parts, bool(self.awaited)
        self.phase, self.awaited = self._next_phase(now), []
        if self.phase is StartPhase.OVER:
            self.deadline_ns = None
        elif parts.eligibility.is_eligible(now):
            own = parts.eligibility.order(now)
            self.awaited = [x for x in parts.roster.peers if self._may_outrank(x, own, now)]
        if self.awaited and self.deadline_ns is None:
            wait_ns = parts.ctx.settings.start_wait_ns
            self.deadline_ns = now.boot_ns + wait_ns
            names = ",".join(self.awaited)
            parts.out.log("candidacy_postponed", waits_for=names, limit_ms=wait_ns // MS)
        if was_waiting and not self.awaited:
            parts.voter.free_since = now  # the nodes that have waited start in order of rank

    def _next_phase(self, now: Instant) -> StartPhase:
        if self._is_over(now):
            return StartPhase.OVER
        eligibility = self._parts.eligibility
        why = eligibility.ineligibility_reason(now)
        if why is None or why is NOT_SEEN or why.code in _TRANSIENT:
            return StartPhase.CANDIDATE
        lacks_carrier = why.code is ReasonCode.VETOED and eligibility.vip_links.down
        return StartPhase.CANDIDATE if lacks_carrier else StartPhase.VOTER

    def _is_over(self, now: Instant) -> bool:
        parts = self._parts
        if parts.leadership is not None or parts.resources.followed is not None:
            return True
        if parts.deciding_vote.is_held or parts.bootstrap.is_forced:
            return True  # the missing nodes are known to be off
        if self.deadline_ns is not None and now.boot_ns >= self.deadline_ns:
            return True
        hellos = (peer.hello for peer in parts.roster.peers.values())
        return any(x and x.startup not in _STARTING and (x.leader or not x.witness) for x in hellos)

    def _may_outrank(self, name: str, own: Order, now: Instant) -> bool:
        """Return True if a peer ranks above `own`, or may once it has started.

        The position in the member list is not worth a wait.
        """
        roster = self._parts.roster
        member, hello = roster.peers[name].member, roster.peers[name].hello
        if member.witness or not member.weight or name in roster.called_dead:
            return False
        if hello is not None and hello.startup != StartPhase.CANDIDATE:
            return False
        if not roster.is_reachable(name, now) and not self._is_expected(name, now):
            return False
        rank = roster.order_of(name)
        has_links = hello is not None and hello.vips_down <= self._parts.eligibility.vip_links.down
        if roster.is_candidate(name, now) and is_checked(rank) and has_links:
            return rank[:3] > own[:3]
        return (True, True, rank[2]) > (own[0], is_checked(own), own[2])

    def _is_expected(self, name: str, now: Instant) -> bool:
        """Return True if an unreachable peer is worth waiting for.

        It is not if a witness has outlived a coordinator, because it may be that coordinator.
        """
        roster = self._parts.roster
        return (
            roster.lost_reason(name, now) in _MAY_ARRIVE
            and self._parts.maintenance.find(DRAIN, name) is None
            and all(x.hello.startup in _STARTING for x in roster.peers.values() if x.hello)
        )
