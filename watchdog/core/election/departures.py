"""Keeps a stopping voter in the quorum until the coordinator can do without its vote.

A coordinator that loses its quorum kills its services and PostgreSQL. So a voter whose daemon is
stopped asks the coordinator before it exits. If the vote is needed, the coordinator first stops its
workloads cleanly and resigns. Nothing here gives, extends or ends a promise
(docs/internals/election.md, "Stopping voters").
"""

from typing import Final

from watchdog.child.packets import STILL_VOTING, CheckReady
from watchdog.core.context import NodeContext
from watchdog.core.election.leadership import Leadership, LeadershipPhase
from watchdog.core.messages import Hello, Tenure
from watchdog.timing.instant import MS, SECOND, Instant

PROMOTION_WAIT_NS: Final = 8 * SECOND
"""How long a coordinator that must step down waits for a promotion in progress to complete."""
SPARE_NS: Final = PROMOTION_WAIT_NS + 2 * SECOND
"""How much longer a stopping voter waits than the coordinator says it needs to stop."""
WAIT_MAX_NS: Final = 3600 * SECOND
REPORT_GAP_NS: Final = 2 * SECOND
"""How often a voter that delays its exit asks its parent process (the guardian) for more time."""
STORE_NS: Final = 5 * SECOND
"""How long a stopping voter waits for the coordinator's clean stop to be recorded on disk."""
RESTART_NS: Final = 3 * SECOND
"""How long a restart of a voter's daemon is assumed to take.

If the coordinator's lease lasts longer, it keeps running while a voter that it needs restarts.
"""


def stop_limit_ms(ctx: NodeContext) -> int:
    """Return how long this node's workloads may take to stop; 0 if it manages none."""
    return ctx.settings.preparation_ns // MS if ctx.settings.has_keeper else 0


class OwnDeparture:
    """The voter's side: decides when this node's process may exit after a stop request."""

    def __init__(self, ctx: NodeContext) -> None:
        self._ctx = ctx
        self.awaited: Tenure | None = None
        """The coordinator whose lease this node keeps renewing while it waits to exit, or None."""
        self.is_restart = False
        """True if the init system will start this daemon again as soon as it has exited."""
        self._until_ns = self._report_ns = 0

    def start_waiting(self, now: Instant) -> None:
        """Delay this daemon's exit if the coordinator that it votes for may run workloads."""
        ctx, promise = self._ctx, self._ctx.voter.promise
        hello = None if promise is None else self._hello_of(promise.tenure)
        if promise is None or hello is None or not hello.stop_ms:
            return
        limit_ns = min((hello.stop_ms + hello.hard_ms) * MS + SPARE_NS, WAIT_MAX_NS)
        self.awaited, self._until_ns = promise.tenure, now.boot_ns + limit_ns
        ctx.out.log(
            "stop_waits",
            coordinator=promise.tenure.node,
            limit_s=limit_ns // SECOND,
            why="if the coordinator needs this vote, it stops its services and PostgreSQL first",
        )

    def is_waiting(self, now: Instant, *, has_other_holder: bool) -> bool:
        """Return True while the process must keep running. Call this in every step.

        `has_other_holder` means that the stored fencing records show another node as running. A
        coordinator whose clean stop is not stored would be fenced if it is the last to start.
        """
        if self.awaited is None:
            return False
        is_storing = has_other_holder and self._ctx.voter.is_released(self.awaited)
        if is_storing:
            self._until_ns = min(self._until_ns, now.boot_ns + STORE_NS)
            is_storing = now.boot_ns < self._until_ns
        if not is_storing and (why := self._why_over(self.awaited, now)):
            self.awaited = None
            self._ctx.out.log("stop_continues", why=why)
            return False
        if now.boot_ns >= self._report_ns:
            self._report_ns = now.boot_ns + REPORT_GAP_NS
            self._ctx.out.put(CheckReady(STILL_VOTING))
        return True

    def _why_over(self, tenure: Tenure, now: Instant) -> str:
        """Return why this stopping voter may exit now; "" if it must keep voting."""
        if self._ctx.voter.is_released(tenure):
            return f"{tenure.node} has stepped down"
        if not self._ctx.voter.is_promised_to(tenure):
            return f"{tenure.node} no longer renews its lease"
        hello = self._hello_of(tenure)
        if hello is not None and self._ctx.me in hello.may_exit:
            return f"{tenure.node} does not need this vote"
        return f"{tenure.node} has not stopped in time" if now.boot_ns >= self._until_ns else ""

    def _hello_of(self, tenure: Tenure) -> Hello | None:
        peer = self._ctx.roster.peers.get(tenure.node)
        return None if peer is None else peer.hello or peer.old_hello

    def next_ns(self) -> int | None:
        return None if self.awaited is None else min(self._until_ns, self._report_ns)


class PeerDepartures:
    """The coordinator's side: decides which stopping voters may exit, and when to step down."""

    def __init__(self, ctx: NodeContext) -> None:
        self._ctx = ctx
        self.may_exit: tuple[str, ...] = ()
        self.needed: tuple[str, ...] = ()
        """The stopping voters without which this node has no quorum."""
        self._dismissed: set[bytes] = set()
        """The process IDs (incarnations) of the peers that were allowed to exit."""
        self._leave_ns: int | None = None

    def update(self, leadership: Leadership | None, now: Instant, *, is_leaving: bool) -> None:
        """Let stopping voters exit, one at a time, for as long as the others are a quorum.

        `is_leaving` means that this node is already stopping its workloads, or is about to.
        """
        roster = self._ctx.roster
        stopping = roster.stopping_peers()
        if leadership is None or not stopping:
            self.may_exit, self.needed, self._leave_ns = (), (), None
            self._dismissed.clear()
            return
        self._dismissed &= {hello.inc for hello in stopping.values()}
        gone = {name for name, peer in roster.peers.items() if peer.inc in peer.gone}
        gone.update(name for name, hello in stopping.items() if hello.inc in self._dismissed)
        staying, timing = leadership.lease.followers(now) - gone, self._ctx.timing
        outlasts_restart = not is_leaving and timing.soft_ns - timing.beacon_ns >= RESTART_NS
        needed = []
        # A standby may still receive WAL, so a witness goes first.
        for name in sorted(stopping.keys() - gone, key=lambda n: (not stopping[n].witness, n)):
            is_dispensable = roster.weights.has_quorum(staying - {name})
            if is_dispensable or (outlasts_restart and stopping[name].restarting):
                self._dismissed.add(stopping[name].inc)
                staying.discard(name)
            else:
                needed.append(name)
        self.may_exit = tuple(n for n, hello in stopping.items() if hello.inc in self._dismissed)
        self.needed = tuple(needed)
        if not needed:
            self._leave_ns = None
        elif self._leave_ns is None:
            self._leave_ns = now.boot_ns + self._grace_ns(leadership)

    def _grace_ns(self, leadership: Leadership) -> int:
        """Return how long to wait for absent voters, such as one that is just being restarted."""
        roster = self._ctx.roster
        others = {self._ctx.me, *roster.peers}.difference(self.needed)
        is_idle = leadership.phase is LeadershipPhase.ELECTED
        return self._ctx.timing.soft_ns if roster.weights.has_quorum(others) and not is_idle else 0

    def must_leave(self, now: Instant) -> bool:
        """Return True if this coordinator must stop its workloads and step down."""
        return self._leave_ns is not None and now.boot_ns >= self._leave_ns

    def next_ns(self, now: Instant) -> int | None:
        return None if self.must_leave(now) else self._leave_ns
