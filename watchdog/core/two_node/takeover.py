"""Takes over from the silent node of a pair once a fence device or an operator says it is off.

To take over is to take the *deciding vote*, which makes this node a quorum alone.

`FenceTakeover` implements `two_node = "fence"`: the standby has its silent peer powered off, and
takes the deciding vote. Only a node whose latest promise was to its peer may power it off. A node
that campaigns or leads has promised itself, and a new process has promised nothing. So at most one
node may fence, and a fenced node does not retaliate when it boots. Any other node can only ask the
device whether its peer is already off (docs/internals/election.md, "Takeover tests"). A peer that
reports that it cannot stop its workloads counts as silent, because it can neither vote nor give up
the deciding vote.

The service runner calls the agent. It finds the request in its cluster view, and answers it with a
`PeerFenceReported`. A power-off cannot be recalled, so this node is ineligible while one may act.

`OperatorTakeover` implements `quorumdog form --without PEER` in a pair: the operator confirms that
the peer is off. The peer keeps its vote, and rejoins by itself. The command waits until a peer that
is only frozen has lost the deciding vote and its lease (docs/internals/election.md, "Takeover
tests").
"""

from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from watchdog.child.resource_api import PeerFence
from watchdog.conditions.alarms import AlarmName
from watchdog.core.components import NodeComponents
from watchdog.core.effects import CommandReply
from watchdog.core.events import PeerFenceReported
from watchdog.core.health.vip_probe import LONG_PROBE_NS
from watchdog.core.two_node.deciding_vote import ABSENCE_MAX_NS, VoteSource
from watchdog.status.legacy import VIP_ANSWERS
from watchdog.status.reasons import ReasonCode
from watchdog.status.two_node import TakeoverWait
from watchdog.timing.instant import MS, SECOND, Instant, earliest_after, elapsed_hi

GAP_NS: Final = 1 * SECOND
"""After a stall of this length, messages may be unread, so the wait for the peer restarts."""
POLL_NS: Final = GAP_NS // 4
PROBE_AGE_MAX_NS: Final = 3 * LONG_PROBE_NS
"""The peer is fenced only if an ARP or NDP probe at most this old got no answer for the VIPs."""
STUCK_NS: Final = 10 * SECOND
"""The least wait before fencing a peer that reports a failed stop, which may only be slow."""
PORT_BLOCKED_NS: Final = 60 * SECOND
"""How long a node refrains from fencing a silent peer after its own link has changed state.

Spanning tree may block a switch port for 50 s after its carrier has returned.
"""
PAUSE_MIN_NS: Final = 1 * SECOND
PAUSE_MAX_NS: Final = 30 * SECOND
CONFIRMED_OFF: Final = (VoteSource.FENCE, VoteSource.OPERATOR)


class FenceTakeover:
    """Decides when to ask the fence device about a silent peer, and takes over once it is off."""

    def __init__(self, parts: NodeComponents, now: Instant) -> None:
        self._parts = parts
        self.request = PeerFence()
        self.waiting = TakeoverWait()
        """What the takeover is waiting for, as one line; "" if no takeover is needed."""
        self._stepped_at = now
        self._may_fence = False
        """Whether this node last supported the peer, and has not frozen or been cut off since."""
        self._silent_ns: int | None = None
        """BOOTTIME since which this node has been listening, without a sign of its peer."""
        self._blocked_until_ns = 0
        """Until this BOOTTIME the peer's silence may be due to this node's own switch port."""
        self._is_peer_stuck = False
        self._vip_holder = ""
        self._failure = ""
        self._retry_ns = 0
        self._pause_ns = PAUSE_MIN_NS
        self._is_unanswered = False
        """True until the process that runs the fence agent answers the last power-off request."""
        self._busy_until_ns = 0
        self._settled_no = -1
        """Fence requests up to this number are ignored, as the peer was confirmed to be off."""

    # --- events

    def peer_heard(self, peer: str) -> None:
        """Cancel the takeover. Call this for every message, before it is handled."""
        if peer != self._parts.roster.pair_peer:
            return
        self._blocked_until_ns = 0
        if self._silent_ns is not None and not self._is_peer_stuck:
            self._reset()

    def uplink_changed(self, now: Instant) -> None:
        """Restart the wait before fencing, because this node's own link has gone down or up."""
        self._blocked_until_ns = now.boot_ns + PORT_BLOCKED_NS
        self._interrupt()

    def reported(self, event: PeerFenceReported, now: Instant) -> None:
        if event.no <= self._settled_no:
            return
        is_answer = event.no == self.request.no and bool(event.outcome)
        has_returned = is_answer and event.outcome != "cancelled"
        until_ns = event.busy_until_ms * MS
        self._busy_until_ns = until_ns if has_returned else max(until_ns, self._busy_until_ns)
        if not is_answer:
            return
        self._is_unanswered = False
        if not self.request.action:
            return
        self._withdraw()
        if event.outcome == "off":
            self._parts.take_over(VoteSource.FENCE, now)
            return
        peer = self._parts.roster.pair_peer
        self._failure = event.why or f"the fence device reports {peer} as on"
        self._retry_ns = now.boot_ns + self._pause_ns
        self._pause_ns = min(2 * self._pause_ns, PAUSE_MAX_NS)

    # --- every step

    def expire(self, now: Instant) -> None:
        """Restart the wait before fencing if this node has stalled. Call before each event."""
        vote = self._parts.deciding_vote
        if vote.returned_ns == now.boot_ns:
            self._may_fence = False
            self._interrupt()
        elif not self.request.action and elapsed_hi(now, self._stepped_at) >= GAP_NS:
            self._silent_ns = None
        self._stepped_at = now

    def tick(self, now: Instant) -> None:
        parts, peer = self._parts, self._parts.roster.pair_peer
        promise, last, vote = parts.voter.promise, parts.voter.last_supported, parts.deciding_vote
        if vote.is_held or last is None or last.node != peer:
            self._may_fence = False
        elif promise is not None:
            self._may_fence = not vote.has_just_returned(promise.since)
        self._is_peer_stuck = peer is not None and self._may_fence and self._is_stuck(peer, now)
        if peer is not None and vote.is_mode("fence") and self._is_silent(peer, now):
            self.waiting = self._advance(peer, now)
        elif self.waiting.text:
            self._reset()
        if vote.source in CONFIRMED_OFF:  # a late power-off would change nothing
            self._settled_no, self._is_unanswered, self._busy_until_ns = self.request.no, False, 0
        is_busy = self._is_unanswered or now.boot_ns < self._busy_until_ns
        parts.eligibility.is_fencing_peer = is_busy

    def next_ns(self, now: Instant) -> int | None:
        ends = [self._busy_until_ns, self._blocked_until_ns if self.waiting.text else 0]
        if self._silent_ns is not None:
            due_ns = self._due_ns(self._silent_ns)
            ends += [now.boot_ns + POLL_NS, due_ns - LONG_PROBE_NS, due_ns]
        return earliest_after(now, ends)

    # --- the test

    def _is_silent(self, peer: str, now: Instant) -> bool:
        parts, state = self._parts, self._parts.roster.peers[peer]
        if parts.deciding_vote.is_held or parts.voter.promise or parts.leadership:
            return False
        is_heard = parts.roster.is_reachable(peer, now) or (state.is_linked and state.refused)
        return self._is_peer_stuck or not is_heard

    def _is_stuck(self, peer: str, now: Instant) -> bool:
        roster = self._parts.roster
        hello = roster.peers[peer].hello
        return (
            hello is not None
            and AlarmName.OFF_FAILED in hello.alarms
            and roster.is_reachable(peer, now)
        )

    def _advance(self, peer: str, now: Instant) -> TakeoverWait:
        """Take the next step towards the takeover. Return what it is waiting for."""
        if fault := self._network_fault():
            self._interrupt()
            return TakeoverWait(
                f"this node does not fence {peer}, because its own network has failed: {fault}"
            )
        if self._may_fence and now.boot_ns < self._blocked_until_ns:
            self._interrupt()
            return TakeoverWait(
                f"this node does not fence {peer} for {PORT_BLOCKED_NS // SECOND} s after its own "
                "link was down, because its switch port may not forward yet"
            )
        if self._silent_ns is None:
            self._silent_ns = now.boot_ns
        if obstacle := self._obstacle(peer, now):
            self._withdraw()
            return TakeoverWait(obstacle)
        if not self.request.action and self._is_due(self._silent_ns, now):
            self._ask(now)
        if self._vip_holder:
            return TakeoverWait(
                f"{peer} is not fenced, because {VIP_ANSWERS} ({self._vip_holder})",
                vip_answers=True,
            )
        if self.request.action == "off":
            return TakeoverWait(
                f"powering {peer} off" + (self._failure and f" again ({self._failure})")
            )
        if not self._may_fence:
            why = self._failure or "waiting until the fence device reports it as off"
            return TakeoverWait(
                f"this node may not fence {peer}, which it has not been following: {why}"
            )
        how = "stops its workloads" if self._is_peer_stuck else "or the VIP answers"
        return TakeoverWait(
            self._failure or f"{peer} will be powered off after `fence_delay`, unless it {how}"
        )

    def _network_fault(self) -> str:
        """Return why the silence of the peer and of the VIPs may be due to this node; or ""."""
        parts = self._parts
        if not parts.eligibility.has_uplink:
            return "the cluster interface is down"
        links = parts.eligibility.vip_links
        return links.why if links.down else parts.sources.check_veto

    def _obstacle(self, peer: str, now: Instant) -> str:
        """Return why this node could not replace its peer even if that were off; or ""."""
        parts = self._parts
        reason = parts.eligibility.ineligibility_reason(now)
        if reason and reason.code not in (ReasonCode.NO_QUORUM, ReasonCode.FENCE_PENDING):
            return f"this node does not fence {peer}, because it is not eligible: {reason.text}"
        if not (parts.guardian.is_connected and parts.guardian.is_off):
            return f"this node does not fence {peer} until it has stopped its own workloads"
        if not self._may_fence and parts.ctx.settings.has_replicated_data:
            return f"this node has not been following {peer}, which may have newer data"
        return ""

    def _due_ns(self, silent_ns: int) -> int:
        delay_ns = max(self._parts.ctx.settings.fence_delay_ns, STUCK_NS * self._is_peer_stuck)
        return max(silent_ns + delay_ns, self._retry_ns)

    def _is_due(self, silent_ns: int, now: Instant) -> bool:
        """Return True if the delay has passed, and a probe at its end has found no VIP."""
        due_ns = self._due_ns(silent_ns)
        since_ns = max(silent_ns, due_ns - LONG_PROBE_NS, now.boot_ns - PROBE_AGE_MAX_NS)
        if now.boot_ns < since_ns:
            return False
        holder = self._parts.probe.holder_since(since_ns, now)
        if holder is None:
            return False
        self._vip_holder = holder
        if holder:
            self._silent_ns = now.boot_ns
            self._retry_ns = now.boot_ns + LONG_PROBE_NS + PAUSE_MIN_NS
        return not holder and now.boot_ns >= due_ns

    def _ask(self, now: Instant) -> None:
        # The runner may have answered an earlier node process, so the number comes from the clock.
        no = max(self.request.no + 1, now.boot_ns // MS)
        self._is_unanswered |= self._may_fence
        self.request = PeerFence(no, "off" if self._may_fence else "status")

    def _withdraw(self) -> None:
        self.request = PeerFence(self.request.no)

    def _interrupt(self) -> None:
        self._withdraw()
        self._silent_ns = None

    def _reset(self) -> None:
        self._interrupt()
        self.waiting = TakeoverWait()
        self._vip_holder = self._failure = ""
        self._retry_ns, self._pause_ns = 0, PAUSE_MIN_NS


@dataclass(frozen=True, slots=True)
class _Request:
    rid: int
    peer: str
    since_ns: int
    until_ns: int


class OperatorTakeover:
    """Takes over on an operator's word, unless the peer or a VIP still answers."""

    def __init__(self, parts: NodeComponents) -> None:
        self._parts = parts
        self._request: _Request | None = None

    def take_over_from(self, rid: int, names: Collection[str], now: Instant) -> str:
        """Start the takeover. Return why that is refused, or "" if it is not."""
        parts, peer = self._parts, self._parts.roster.pair_peer
        if peer is None or set(names) != {peer}:
            return f"the other node is called {peer}: run `quorumdog form --without {peer}`"
        if self._request is not None:
            return "a takeover is already in progress"
        if objection := self._objection_to(peer, now):
            return objection
        wait_ns = ABSENCE_MAX_NS + parts.voter.needed_ms * MS
        self._request = _Request(rid, peer, now.boot_ns, now.boot_ns + wait_ns)
        return ""

    def _objection_to(self, peer: str, now: Instant) -> str:
        parts = self._parts
        if not parts.deciding_vote.mode:
            return "the two-node mode is no longer in effect: see `quorumdog status`"
        if not parts.eligibility.has_uplink:
            return f"this node has no network itself, so {peer} may be running"
        if parts.deciding_vote.is_held:
            return f"this node already runs without {peer}: see `quorumdog status`"
        if parts.deciding_vote.is_mode("gateway") and AlarmName.GATEWAY_SILENT in parts.out.alarms:
            return (
                "no gateway answers, so this node could not keep the VIP: correct cluster.gateway, "
                'or set two_node = "manual", then run `quorumdog reload` and try again'
            )
        state = parts.roster.peers[peer]
        if parts.roster.is_reachable(peer, now) or (state.is_linked and state.refused):
            return f"{peer} can be reached, and so is not down"
        return ""

    def tick(self, now: Instant) -> None:
        parts, request = self._parts, self._request
        if request is None:
            return
        objection = self._objection_to(request.peer, now)
        if (parts.deciding_vote.returned_ns or 0) > request.since_ns:
            objection = "this node has stalled meanwhile: check the other node, and try again"
        is_probed = not (objection or parts.ctx.settings.takeover)
        holder = parts.probe.holder_since(request.since_ns, now) if is_probed else ""
        if holder:
            objection = f"the VIP still answers ({holder}): switch {request.peer} off first"
        if objection:
            self._finish(request, objection, ok=False)
        elif holder is not None and now.boot_ns >= request.until_ns:
            parts.take_over(VoteSource.OPERATOR, now)
            text = f"done: this node continues without {request.peer}, which may rejoin at any time"
            self._finish(request, text, ok=True)

    def _finish(self, request: _Request, text: str, *, ok: bool) -> None:
        self._request = None
        self._parts.out.put(CommandReply(request.rid, ok, text))

    def next_ns(self, now: Instant) -> int | None:
        request = self._request
        return request.until_ns if request and request.until_ns > now.boot_ns else None
