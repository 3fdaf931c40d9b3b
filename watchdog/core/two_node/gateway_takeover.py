"""The takeover test of `gateway` mode (docs/internals/election.md, "The gateway").

The test passes after a *silence*: a gateway has answered throughout, while the peer has sent no
message, nothing has answered for a VIP, and the peer has not contended. The silence begins with a
probe and ends with one, and lasts as long as the peer may keep the VIPs after losing its network.

A contender marks its broadcast requests with its rank, until its VIPs are up. Of two nodes that
would both pass, the later one would have seen such a request. So at most one passes. The lower rank
stops contending, so that one does.
"""

from typing import Final

from watchdog.core.components import NodeComponents
from watchdog.core.states import State
from watchdog.core.two_node.gateway_probes import GatewayProbes
from watchdog.status.reasons import ReasonCode
from watchdog.status.two_node import VIP_ANSWERS
from watchdog.timing.instant import MS, SECOND, Instant, elapsed_hi, elapsed_lo

HAS_PASSED: Final = 1 << 31
"""The highest bit of a rank: the sender has passed the test, and is about to add the VIPs."""
HAS_FIRST_NAME: Final = 1
"""The lowest bit of a rank: the sender's name sorts before that of its peer."""
_PRIORITY_MAX: Final = 1 << 28


class GatewayTakeover:
    def __init__(self, parts: NodeComponents, probes: GatewayProbes) -> None:
        self._parts = parts
        self._probes = probes
        self.is_running = False
        self.heard: Instant | None = None
        """When the peer's latest message arrived, not counting the one in the current step."""
        self._peer_hard_ms: int | None = None
        self._sign_ns = 0
        """BOOTTIME of the latest sign of the peer. Only probes sent after it count."""
        self._sign = ""
        self._since: Instant | None = None
        self._latest: Instant | None = None
        """When the first and the latest answered probe of the silence were sent."""
        self._yields_until_ns = 0

    @property
    def rank(self) -> int:
        """This node's rank as a contender. It is never 0, and never equal to that of the peer."""
        roster = self._parts.roster
        priority = min(max(roster.me.priority, 0), _PRIORITY_MAX)
        is_first = roster.me.name < (roster.pair_peer or "")
        return 2 * (priority + 1) | (HAS_FIRST_NAME if is_first else 0)

    @property
    def heard_ns(self) -> int:
        return self.heard.boot_ns if self.heard else 0

    @property
    def _silence_ns(self) -> int:
        voter, hard_ms = self._parts.voter, self._peer_hard_ms
        return MS * (voter.longest_ms if hard_ms is None else voter.length_ms(hard_ms))

    def update(self, now: Instant) -> None:
        """Start or stop the test."""
        roster = self._parts.roster
        peer = roster.peers[roster.pair_peer or ""]
        if peer.hello is not None:
            self._peer_hard_ms = peer.hello.hard_ms
        is_news = peer.heard_ns is not None and peer.heard_ns > self.heard_ns
        if is_news or (peer.is_linked and peer.refused):
            self.heard = now
        self.is_running = now.boot_ns >= self._start_ns() and self._may_contend(now)
        gap_ns = elapsed_hi(now, self._latest) if self._latest else 0
        if not self.is_running or gap_ns >= self._parts.ctx.timing.soft_ns:
            self._restart("", now)

    def _start_ns(self) -> int:
        """Return the BOOTTIME at which the peer's next message is overdue by half an interval."""
        if self.heard is None:
            return 0
        timing = self._parts.ctx.timing
        slower_ms = max(self._peer_hard_ms or 0, timing.hard_ms)
        return self.heard.boot_ns + 3 * timing.beacon_ns * slower_ms // (2 * timing.hard_ms)

    def _may_contend(self, now: Instant) -> bool:
        parts = self._parts
        if parts.deciding_vote.is_held or not parts.deciding_vote.is_mode("gateway"):
            return False
        if parts.state.now not in (State.STANDBY, State.WAITING_FOR_QUORUM):
            return False
        unfit = parts.eligibility.ineligibility_reason(now)
        is_fit = unfit is None or unfit.code is ReasonCode.NO_QUORUM
        return is_fit and parts.guardian.is_off and parts.ctx.settings.has_vip

    def _restart(self, sign: str, now: Instant) -> None:
        self._since = self._latest = None
        self._sign, self._sign_ns = sign, now.boot_ns

    # --- probes and their results

    def probe_if_due(self, now: Instant) -> None:
        is_contending = self._probes.is_answering(now) and now.boot_ns >= self._yields_until_ns
        rank = self.rank if is_contending else 0
        if now.boot_ns >= self._gateway_due_ns():
            self._probes.ask(rank, now)
        elif self._since is not None and now.boot_ns >= self._probes.vip_due_ns:
            self._probes.ask_for_vip(rank, now)

    def _gateway_due_ns(self) -> int:
        probes = self._probes
        if probes.asked_ns < self._start_ns():
            return 0
        due_ns = probes.due_ns(probes.interval_ns)
        end_ns = self._since.boot_ns + self._silence_ns + MS if self._since else 0
        return min(due_ns, end_ns) if end_ns > probes.asked_ns else due_ns

    def gateway_answered(self, sent: Instant, now: Instant) -> bool:
        """Count the answer to the probe that was sent at `sent`. Return True if the test passes."""
        self.update(now)
        if not self.is_running or sent.boot_ns <= max(self._sign_ns, self._yields_until_ns):
            return False
        if elapsed_hi(now, sent) >= self._parts.ctx.timing.soft_ns:
            return False
        self._since, self._latest = self._since or sent, sent
        return elapsed_lo(sent, self._since) >= self._silence_ns

    def vip_answered(self, detail: str, now: Instant) -> None:
        self._restart(f"{VIP_ANSWERS} ({detail})", now)

    def contender_seen(self, rank: int, now: Instant) -> None:
        self._restart(f"{self._parts.roster.pair_peer} is about to take the VIP", now)
        if rank > self.rank:
            self._yields_until_ns = now.boot_ns + self._parts.ctx.timing.soft_ns

    def next_ns(self, now: Instant) -> int | None:
        if not self.is_running:
            return self._start_ns() if self._start_ns() > now.boot_ns else None
        due_ns = self._gateway_due_ns()
        return due_ns if self._since is None else min(due_ns, self._probes.vip_due_ns)

    def waits_for(self, now: Instant) -> str:
        """Describe what keeps the running test from passing; "" if it is not running."""
        if not self.is_running:
            return ""
        if self._probes.has_failed:
            return "no gateway answers"
        if self._sign and now.boot_ns < self._sign_ns + self._parts.ctx.timing.soft_ns:
            return self._sign
        peer, seconds = self._parts.roster.pair_peer, self._silence_ns / SECOND
        return f"{peer} and the VIP must stay silent for {seconds:.1f} s"
