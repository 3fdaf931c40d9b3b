"""`two_node = "gateway"`: of two nodes that lose contact, the one that reaches a router leads.

The node that has the *deciding vote* is a quorum alone. Two intervals recur below: `soft` is the
duration of a lease, and `hard` the time after the last renewal by which the VIPs must be gone.

`GatewayMode` keeps the deciding vote only while the peer cannot pass its takeover test. The peer
cannot pass within `hard` after a heartbeat that it granted. Nor can it after a probe that a gateway
answered, because this node was on the network then, and the probe's broadcast has reached the peer.
The latest such instant is the vote's *support*. The lease counts from it, and the vote is lost
`soft` after it, even before there is a lease (docs/internals/election.md, "The gateway").

`GatewayTakeover` runs that test. The test passes after a *silence*: a gateway has answered
throughout, while the peer has sent no message, nothing has answered for a VIP, and the peer has not
contended. The silence begins with a probe and ends with one, and lasts as long as the peer may keep
the VIPs after losing its network.

A contender marks its broadcast requests with its rank, until its VIPs are up. Of two nodes that
would both pass, the later one would have seen such a request. So at most one passes. The lower rank
stops contending, so that one does.

`GatewayProbes` paces the probes of a node in `gateway` mode, and records when a gateway last
answered. Routers and switches limit the rate of ICMP and ARP. So echo and neighbour requests
alternate, each about once a second with the default timing, and only a few retries follow an
unanswered one.

`GatewayReadiness` probes slowly while the peers see each other, to report in advance what `gateway`
mode lacks. Each probe also asks for a VIP. The coordinator must get no answer, and the standby must
get one. A node that alone gets no answer from a gateway is vetoed: a second link hides that it has
lost the network of the VIPs.
"""

from collections import OrderedDict
from typing import Final, NamedTuple, assert_never

from watchdog.child.packets import (
    ASK_ECHO,
    ASK_NEIGHBOUR,
    ASK_NONE,
    CLAIMS_MAX,
    ContenderSeen,
    GatewayAnswered,
    IgnoreClaims,
    ProbeAnswer,
    ProbeGateway,
    Reannounce,
    RivalSeen,
    VipAnswered,
)
from watchdog.conditions import alarm_texts, claims
from watchdog.conditions.alarms import AlarmName
from watchdog.core.components import NodeComponents
from watchdog.core.context import NodeContext
from watchdog.core.election.guardian_state import LeaseRound
from watchdog.core.election.leadership import Leadership
from watchdog.core.health.vip_probe import VipConflicts
from watchdog.core.states import State
from watchdog.core.two_node.deciding_vote import ABSENCE_MAX_NS, VoteSource
from watchdog.status.legacy import VIP_ANSWERS
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.status.two_node import TakeoverWait
from watchdog.timing.instant import MS, SECOND, Instant, earliest_after, elapsed_hi, elapsed_lo

ATTEMPTS: Final = 5
"""How often a silent gateway is asked before the lease expires."""
VIP_GAP_NS: Final = 200 * MS
"""The interval between ARP or NDP requests for a VIP during a takeover."""


class SentProbe(NamedTuple):
    at: Instant
    is_contending: bool
    lease_round: LeaseRound | None
    """The heartbeat from which the lease is renewed if the gateway answers this probe, or None."""


class GatewayProbes:
    """Sends the requests to the gateway and for a VIP, and matches the gateway's answers."""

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


READINESS_INTERVAL_NS: Final = 3 * SECOND
VETO_AFTER_NS: Final = 1 * SECOND
"""How long the gateway must answer only the peer before the peer is preferred as coordinator.

If the gateway itself fails, the nodes notice that up to one probe interval apart. This time plus
the delay of a handover is longer than that interval, so such a failure does not move the VIPs.
"""
MISSES_MAX: Final = 3
"""How many requests for a VIP in a row may be lost without raising an alarm."""
_SILENT_ALARM: Final = alarm_texts.GATEWAY_SILENT.report()


class GatewayReadiness:
    """Raises alarms in a healthy pair if a takeover would fail, or would cause two holders."""

    def __init__(self, parts: NodeComponents, probes: GatewayProbes) -> None:
        self._parts = parts
        self._probes = probes
        self._misses = 0
        self._worse_since: Instant | None = None

    def probe_if_due(self, now: Instant) -> None:
        if now.boot_ns < self.next_ns():
            return
        if not self._probes.is_retrying:
            self._count_miss()
        self._probes.ask(0, now)

    def _count_miss(self) -> None:
        parts = self._parts
        peer = parts.roster.peers[parts.roster.pair_peer or ""]
        is_followed = parts.voter.follows() == peer.member.name
        is_expected = is_followed and peer.hello is not None and not peer.hello.hook_runs
        is_blocked = AlarmName.TAKEOVER_BLOCKED in parts.out.alarms
        self._misses = self._misses + 1 if is_expected or is_blocked else 0
        if self._misses <= MISSES_MAX:
            return
        parts.out.clear_alarm(AlarmName.TAKEOVER_BLOCKED)
        if is_expected and not self._probes.has_failed:
            parts.out.raise_alarm(alarm_texts.VIP_UNSEEN.report(peer=peer.member.name))

    def vip_answered(self, answer: VipAnswered) -> None:
        self._misses = 0
        self._parts.out.clear_alarm(AlarmName.VIP_UNSEEN)
        if answer.has_vips:
            report = alarm_texts.TAKEOVER_BLOCKED.report(detail=answer.detail)
            claim = self._parts.probe.take_quoted_claim()
            self._parts.out.raise_alarm(claims.added_to(report, claim))

    def update_alarms(self, *, is_in_effect: bool) -> None:
        parts = self._parts
        is_silent = is_in_effect and self._probes.has_failed
        parts.out.update_alarm(AlarmName.GATEWAY_SILENT, _SILENT_ALARM if is_silent else None)
        if not (is_in_effect and parts.guardian.is_on):
            parts.out.clear_alarm(AlarmName.TAKEOVER_BLOCKED)
        if not (is_in_effect and parts.voter.follows()):
            parts.out.clear_alarm(AlarmName.VIP_UNSEEN)

    def update_veto(self, now: Instant) -> None:
        parts, roster, peer = self._parts, self._parts.roster, self._parts.roster.pair_peer
        hello = roster.peers[peer].hello if peer and roster.is_reachable(peer, now) else None
        is_answered_there = hello is not None and AlarmName.GATEWAY_SILENT not in hello.alarms
        is_worse = is_answered_there and AlarmName.GATEWAY_SILENT in parts.out.alarms
        since = self._worse_since = (self._worse_since or now) if is_worse else None
        is_vetoed = since is not None and now.boot_ns >= since.boot_ns + VETO_AFTER_NS
        parts.eligibility.gateway_error = "no gateway answers this node" if is_vetoed else ""

    def next_ns(self) -> int:
        # A gateway may answer only some kinds of request, so try all before the veto takes effect.
        return self._probes.due_ns(
            self._probes.interval_ns if self._worse_since else READINESS_INTERVAL_NS
        )


HAS_PASSED: Final = 1 << 31
"""The bit in a broadcast rank which says that the sender has passed the takeover test."""
HAS_FIRST_NAME: Final = 1
"""The lowest bit of a rank: the sender's name sorts before that of its peer."""
_PRIORITY_MAX: Final = 1 << 28


class GatewayTakeover:
    """Tests whether the peer is gone: it and the VIPs stay silent, while a gateway answers."""

    def __init__(self, parts: NodeComponents, probes: GatewayProbes) -> None:
        self._parts = parts
        self._probes = probes
        self.is_running = False
        self.heard: Instant | None = None
        """When the peer's latest message arrived, not counting the one in the current step."""
        self._peer_hard_ms: int | None = None
        self._sign_ns = 0
        """BOOTTIME of the latest sign of the peer. Only probes sent after it count."""
        self._sign = TakeoverWait()
        self._since: Instant | None = None
        self._latest: Instant | None = None
        """When the latest probe that a gateway answered was sent; `_since` is for the first.

        Both are reset by any sign of the peer, so they span the time for which it has been silent.
        """
        self._yields_until_ns = 0

    @property
    def rank(self) -> int:
        """The number that decides which node proceeds if both try to take over; the higher wins.

        It is derived from the priority and the name, is never 0, and never equals the peer's rank.
        """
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
        """Run the takeover test while the peer is silent and this node could lead."""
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
            self._restart(TakeoverWait(), now)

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

    def _restart(self, sign: TakeoverWait, now: Instant) -> None:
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
        self._restart(TakeoverWait(f"{VIP_ANSWERS} ({detail})", vip_answers=True), now)

    def contender_seen(self, rank: int, now: Instant) -> None:
        self._restart(TakeoverWait(f"{self._parts.roster.pair_peer} is about to take the VIP"), now)
        if rank > self.rank:
            self._yields_until_ns = now.boot_ns + self._parts.ctx.timing.soft_ns

    def next_ns(self, now: Instant) -> int | None:
        if not self.is_running:
            return self._start_ns() if self._start_ns() > now.boot_ns else None
        due_ns = self._gateway_due_ns()
        return due_ns if self._since is None else min(due_ns, self._probes.vip_due_ns)

    def waits_for(self, now: Instant) -> TakeoverWait:
        """Describe what keeps the running test from passing."""
        if not self.is_running:
            return TakeoverWait()
        if self._probes.has_failed:
            return TakeoverWait("no gateway answers")
        if self._sign.text and now.boot_ns < self._sign_ns + self._parts.ctx.timing.soft_ns:
            return self._sign
        peer, seconds = self._parts.roster.pair_peer, self._silence_ns / SECOND
        return TakeoverWait(f"{peer} and the VIP must stay silent for {seconds:.1f} s")


class GatewayMode:
    """Takes, renews and gives up the deciding vote, according to the answers to probes."""

    def __init__(self, parts: NodeComponents) -> None:
        self._parts = parts
        self._probes = GatewayProbes(parts.ctx, parts.vip_conflicts)
        self._test = GatewayTakeover(parts, self._probes)
        self._readiness = GatewayReadiness(parts, self._probes)
        self._was_in_effect = False
        self._support: Instant | None = None
        self._leadership: Leadership | None = None
        """This node's current period as leader. When it ends, the deciding vote is given up."""
        self._passed_ns: int | None = None
        """When this node passed the takeover test; None once the peer supports it again."""
        self._rival_epoch = 0
        """The peer's epoch in the last split brain, so that the VIPs are re-announced only once."""

    @property
    def _is_in_effect(self) -> bool:
        return self._parts.deciding_vote.mode == "gateway"

    @property
    def _rank(self) -> int:
        return self._test.rank | (0 if self._passed_ns is None else HAS_PASSED)

    # --- keeping and losing the vote

    def expire(self, now: Instant) -> None:
        """Give up the deciding vote if neither the peer nor a gateway has answered in time.

        Call this before each event is handled.
        """
        if not self._is_in_effect:
            return
        parts, soft_ns, heard = self._parts, self._parts.ctx.timing.soft_ns, self._test.heard
        if heard is None or elapsed_hi(now, heard) >= soft_ns:
            # A RELEASE that has waited this long may be older than a takeover by its sender.
            parts.deciding_vote.distrust_releases(now.boot_ns + soft_ns)
        if not parts.roster.needs_gateway:
            self._support = self._leadership = self._passed_ns = None
        elif self._leadership is not None and self._leadership is not parts.leadership:
            self._give_up("this node has stepped down")
        elif self._support is not None and elapsed_hi(now, self._support) >= soft_ns:
            self._give_up(f"neither {parts.roster.pair_peer} nor a gateway has answered in time")
            parts.resign(Reason.of(ReasonCode.LEASE_LOST), now)

    def _give_up(self, why: str) -> None:
        self._support = self._leadership = self._passed_ns = None
        self._parts.deciding_vote.give_up(why)

    def _update_support(self, now: Instant) -> None:
        parts, leadership = self._parts, self._parts.leadership
        if self._support is None:
            is_released = parts.deciding_vote.source in (VoteSource.HANDOVER, VoteSource.PEER_EXIT)
            self._support = (self._test.heard if is_released else None) or now
        if leadership is None:
            return
        self._leadership, lease = leadership, leadership.lease
        if lease.start is not None and lease.start.s > self._support:
            self._support = lease.start.s
        if lease.granted_within(parts.roster.pair_peer or "", parts.ctx.timing.soft_ns, now):
            self._passed_ns = None

    def _cancel_takeover(self, why: str, now: Instant) -> None:
        self._give_up(why)
        self._parts.candidacy.abandon(now)
        self._parts.resign(Reason.of(ReasonCode.VIP_CONFLICT), now)

    # --- the results of probes

    def receive(self, answer: ProbeAnswer, now: Instant) -> None:
        if not self._is_in_effect:
            return
        parts = self._parts
        match answer:
            case GatewayAnswered(rid):
                self._gateway_answered(rid, now)
            case VipAnswered(detail, has_vips):
                self._readiness.vip_answered(answer)
                self._test.vip_answered(detail, now)
                if self._passed_ns is not None and not has_vips:
                    self._cancel_takeover(f"the VIP answers: {detail}", now)
            case ContenderSeen(rank):
                self._test.contender_seen(rank, now)
                if rank & HAS_PASSED:
                    parts.deciding_vote.distrust_releases(now.boot_ns + ABSENCE_MAX_NS)
                    if parts.roster.needs_gateway:
                        self._cancel_takeover(f"{parts.roster.pair_peer} is taking over", now)
            case RivalSeen():
                self._rival_seen(answer, now)
            case _:
                assert_never(answer)

    def _rival_seen(self, rival: RivalSeen, now: Instant) -> None:
        """Handle a broadcast that shows that the peer holds the VIPs too: the later epoch wins.

        This ends a split brain even if a firewall blocks the heartbeats.

        Frames are not authenticated, so they do not count while the peer grants the lease.
        """
        parts, leadership, peer = self._parts, self._parts.active, self._parts.roster.pair_peer
        if leadership is None or peer is None or not self._relies_on_gateway(now):
            return
        if rival.rank & HAS_FIRST_NAME == self._rank & HAS_FIRST_NAME:
            return  # not the peer's frame
        if rival.epoch > leadership.epoch or (
            rival.epoch == leadership.epoch and rival.rank & HAS_FIRST_NAME
        ):
            parts.yield_to_peer(peer, rival.epoch, now)
        elif rival.epoch != self._rival_epoch:
            self._rival_epoch = rival.epoch
            parts.out.raise_alarm(alarm_texts.RIVAL_HOLDS_VIPS.report(peer=peer))
            parts.out.put(Reannounce())

    def _gateway_answered(self, rid: int, now: Instant) -> None:
        parts, sent = self._parts, self._probes.take_answer(rid)
        if sent is None:
            return
        if self._test.gateway_answered(sent.at, now):
            parts.take_over(VoteSource.GATEWAY, now)
            self._support, self._passed_ns = sent.at, now.boot_ns
        elif self._support is not None and sent.is_contending:
            self._support = max(self._support, sent.at)
            if parts.active is not None and sent.lease_round is not None:
                parts.active.lease.confirm(sent.lease_round)
                parts.active.act_on_lease(now)

    # --- sending probes

    def tick(self, now: Instant) -> None:
        if not (self._is_in_effect or self._was_in_effect):
            return
        self._was_in_effect = self._is_in_effect
        if self._is_in_effect:
            self._act(now)
        else:
            self._support = self._leadership = self._passed_ns = None
        self._readiness.update_alarms(is_in_effect=self._is_in_effect)
        self._readiness.update_veto(now)

    def waiting(self, now: Instant) -> TakeoverWait:
        """Describe what the takeover test is waiting for."""
        return self._test.waits_for(now) if self._is_in_effect else TakeoverWait()

    def _act(self, now: Instant) -> None:
        parts = self._parts
        if parts.roster.needs_gateway:
            self._update_support(now)
        self.expire(now)
        self._test.update(now)
        heard_ns = self._test.heard_ns
        if self._passed_ns is not None and heard_ns > self._passed_ns and not parts.leadership:
            self._cancel_takeover(f"{parts.roster.pair_peer} is back", now)
        if not parts.guardian.is_connected:
            return
        if self._test.is_running:
            self._test.probe_if_due(now)
        elif self._relies_on_gateway(now):
            self._probe_for_vote(now)
        else:
            self._readiness.probe_if_due(now)

    def _relies_on_gateway(self, now: Instant) -> bool:
        """Return True if this node leads or campaigns without its peer, and so needs a gateway."""
        parts, leadership = self._parts, self._parts.active
        if self._support is None:
            return False
        if leadership is None:
            return parts.leadership is None and parts.eligibility.is_eligible(now)
        peer, interval_ns = parts.roster.pair_peer or "", self._probes.interval_ns
        return not leadership.lease.granted_within(peer, interval_ns, now)

    def _gateway_due_ns(self) -> int:
        probes, leadership = self._probes, self._parts.active
        assert self._support is not None, "a probe for a vote that this node does not have"
        retry_ns = probes.asked_ns + probes.retry_ns
        if leadership is None:
            return max(self._support.boot_ns + probes.interval_ns, retry_ns)
        if leadership.lease.start is None:
            return retry_ns if probes.is_waiting else 0
        return max(leadership.lease.start.s.boot_ns + probes.interval_ns, retry_ns)

    def _probe_for_vote(self, now: Instant) -> None:
        """Send the probes that keep the deciding vote while the peer is silent.

        The gateway's answer takes the place of the peer's reply to a heartbeat. A reply renews the
        lease only if it arrives soon after the heartbeat, so a leader probes right after each one.
        """
        probes, leadership = self._probes, self._parts.active
        if now.boot_ns < self._gateway_due_ns():
            if self._is_contending and now.boot_ns >= probes.vip_due_ns:
                probes.ask_for_vip(self._rank, now)
        elif leadership is None:
            probes.ask(self._rank, now)
        elif (newest := leadership.lease.newest) is not None and newest.s == now:
            probes.ask(self._rank, now, newest)
        elif not leadership.lease.is_opening:
            leadership.beacon(now)

    @property
    def _is_contending(self) -> bool:
        """Whether this node must keep broadcasting that it is taking over.

        The broadcasts hold the peer back until the VIPs answer. With managed services, the VIPs may
        come up later than the guardian reports the takeover, so the broadcasts continue.
        """
        return not self._parts.guardian.is_on or self._parts.ctx.settings.has_services

    def next_ns(self, now: Instant) -> int | None:
        parts = self._parts
        if not self._is_in_effect or not parts.guardian.is_connected:
            return None
        ends = [self._test.next_ns(now)]
        if self._support is not None:
            ends.append(self._support.boot_ns + parts.ctx.timing.soft_ns)
        if self._relies_on_gateway(now):
            if not (parts.active and parts.active.lease.is_opening):
                ends.append(self._gateway_due_ns())
                ends.append(self._probes.vip_due_ns if self._is_contending else None)
        elif not self._test.is_running:
            ends.append(self._readiness.next_ns())
            if self._support is not None and parts.active is not None:
                ends.append(self._support.boot_ns + self._probes.interval_ns)
        return earliest_after(now, ends)
