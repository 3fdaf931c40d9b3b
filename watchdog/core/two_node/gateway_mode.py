"""The deciding vote in `gateway` mode: it lasts only while the peer cannot pass its takeover test.

The peer cannot pass within `hard` after a heartbeat that it granted. Nor can it after a probe that
a gateway answered, because this node was on the network then, and the probe's broadcast has reached
the peer. The latest such instant is the vote's *support*. The lease counts from it, and the vote is
lost `soft` after it, even before there is a lease (docs/internals/election.md, "The gateway").
"""

from typing import assert_never

from watchdog.child.packets import (
    ContenderSeen,
    GatewayAnswered,
    ProbeAnswer,
    Reannounce,
    RivalSeen,
    VipAnswered,
)
from watchdog.core.components import SPLIT_BRAIN, NodeComponents
from watchdog.core.election.leadership import Leadership
from watchdog.core.two_node.deciding_vote import ABSENCE_MAX_NS, VoteSource
from watchdog.core.two_node.gateway_probes import GatewayProbes
from watchdog.core.two_node.gateway_readiness import GatewayReadiness
from watchdog.core.two_node.gateway_takeover import HAS_FIRST_NAME, HAS_PASSED, GatewayTakeover
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.timing.instant import Instant, elapsed_hi


class GatewayMode:
    def __init__(self, parts: NodeComponents) -> None:
        self._parts = parts
        self._probes = GatewayProbes(parts.ctx, parts.vip_conflicts)
        self._test = GatewayTakeover(parts, self._probes)
        self._readiness = GatewayReadiness(parts, self._probes)
        self._was_in_effect = False
        self._support: Instant | None = None
        self._leadership: Leadership | None = None
        """The tenure with which the vote ends."""
        self._passed_ns: int | None = None
        """BOOTTIME at which this node passed the test, until the peer grants a heartbeat."""
        self._rival_epoch = 0
        """The epoch of the latest rival against which this node has announced the VIPs."""

    @property
    def _is_in_effect(self) -> bool:
        return self._parts.deciding_vote.mode == "gateway"

    @property
    def _rank(self) -> int:
        return self._test.rank | (0 if self._passed_ns is None else HAS_PASSED)

    # --- keeping and losing the vote

    def expire(self, now: Instant) -> None:
        """Give up a vote that has lost its support. Call this before the event is handled."""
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
        """Resolve a split brain in which no heartbeat passes, with the result that one would have.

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
            parts.out.alarm(SPLIT_BRAIN, f"{peer} holds the VIPs too, and must release them")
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

    def waiting(self, now: Instant) -> str:
        """Describe what the takeover test is waiting for; "" if it is not running."""
        return self._test.waits_for(now) if self._is_in_effect else ""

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
        """Return True if this node wants to keep the vote, and the peer's grants do not suffice."""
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
        """Probe just after a heartbeat, which the answer confirms while its ticket is valid."""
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
        """True if the VIPs may not be up yet, so that the peer sees only the broadcasts.

        Services can delay the VIPs after the escalation.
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
        return min((end for end in ends if end is not None and end > now.boot_ns), default=None)
