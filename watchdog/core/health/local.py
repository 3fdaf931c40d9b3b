"""What this node does about its own health. It stays away, hands over, or gives way.

Health decides which node *should* lead, never which one may: it ends no lease and no promise. A
coordinator that must leave asks the best other node to take over, and resigns if that one is not
ready at once. If another node is merely better off (a veto, a dead VIP interface, a lowered
priority), it leads on until a better node says that it is ready. A service that runs only where the
VIP is (`when = "escalated"`) does not count against a standby. When it dies, the coordinator
leaves, and is ineligible for a time that doubles. During a pause none of this moves the VIPs.
"""

from typing import Final

from watchdog.child.packets import Reannounce
from watchdog.core.components import NodeComponents
from watchdog.core.election.handover import TransferOffer
from watchdog.core.election.leadership import Leadership, LeadershipPhase
from watchdog.core.events import (
    LIFECHECK,
    LifecheckLost,
    LifecheckReported,
    ResourceReported,
    StandingReported,
    VipLinksChanged,
)
from watchdog.resources.api import KEEPER
from watchdog.status import legacy
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.timing.instant import SECOND, Instant

TARGETS_SILENT: Final = "TARGETS_SILENT"
VETO_SETTLES_NS: Final = 3 * SECOND
"""How long a veto must last before a coordinator leaves for it. Nodes with the same dead gateway
notice its end, and its return, at different moments."""
VIP_LINK_DOWN: Final = "VIP_LINK_DOWN"
LINK_SETTLES_NS: Final = 2 * SECOND
"""The same for a dead VIP interface. The kernel reports a lost carrier up to a second late, and
some drivers look only once a second, so nodes at the same dead switch notice it that far apart."""
OFFER_GAP_NS: Final = 1 * SECOND
"""The shortest time between two offers of the lead to a better node."""
OFFER_GAP_MAX_NS: Final = 60 * SECOND
"""The gap doubles up to this, while no other node is ready to lead."""
LIFECHECK_START_NS: Final = 10 * SECOND
"""A lifecheck that a reload starts has this much longer for its first report."""
LOST: Final = "the lifecheck is gone ([lifecheck] on_loss)"


class LocalHealth:
    """The reports of this node's health sources, and their consequences."""

    def __init__(self, parts: NodeComponents, now: Instant) -> None:
        self._parts = parts
        self._sources = parts.sources
        self._lost: Instant | None = now if parts.ctx.settings.on_loss_release else None
        """Since when nothing is known of the built-in lifecheck; None if that does not matter."""
        self._vetoed: Instant | None = None
        """Since when, without a break, another node has been better off."""
        self._offer_ns = 0
        """BOOTTIME from which the lead may be offered again."""
        self._offer_gap_ns = OFFER_GAP_NS
        self._penalised: int | None = None
        """The number of the tenure that ended because its service died."""

    # --- reports of the sources

    def reported(self, event: LifecheckReported, now: Instant) -> None:
        """Process a verdict about this node or another member."""
        parts = self._parts
        self._source_reported(event.source)
        if event.subject != parts.ctx.me and event.subject not in parts.roster.peers:
            return
        if self._sources.reported(event):
            parts.out.log(
                "verdict",
                subject=event.subject,
                verdict=event.verdict.value,
                source=event.source,
                reason=event.reason,
            )
        self._update_eligibility(now)

    def standing_reported(self, event: StandingReported, now: Instant) -> None:
        """A source lowers this node's priority, or wants another node to lead."""
        self._source_reported(event.source)
        self._sources.standing_reported(event)
        self._update_eligibility(now)

    def resource_reported(self, event: ResourceReported, now: Instant) -> None:
        """Store a manager's report, and escalate if only its readiness was missing."""
        parts = self._parts
        parts.resources.reported(event, now)
        is_new = parts.resources.ready_epoch != parts.eligibility.ready_epoch
        parts.eligibility.ready_epoch = parts.resources.ready_epoch
        if is_new and parts.leadership is not None:
            parts.leadership.managers_ready(now)

    def vip_links_changed(self, event: VipLinksChanged, now: Instant) -> None:
        """Process the state of the VIPs' interfaces. A witness never has a VIP."""
        links = self._parts.eligibility.vip_links
        if self._parts.roster.me.witness:
            return
        was_down = links.is_down_now
        links.changed(event, now)
        if was_down and not links.is_down_now and self._parts.guardian.is_on:
            self._parts.out.put(Reannounce())  # the link may lead to another switch now

    def lost(self, event: LifecheckLost, now: Instant) -> None:
        """A source is gone: its verdicts are unknown now, and that alone changes nothing."""
        self._sources.forget(event.source)
        self._parts.preparation.lost(event.source)
        if event.source == LIFECHECK and self._parts.ctx.settings.on_loss_release:
            self._lost = self._lost or now
        self._update_eligibility(now)

    def restarted(self, peer: str, now: Instant) -> None:
        """A peer has a new process: the verdicts of operators were about the old one."""
        self._sources.restarted(peer)
        self._update_eligibility(now)

    def removed(self, peer: str, now: Instant) -> None:
        """A machine is no member any more: the verdicts about it end."""
        self._sources.removed(peer)
        self._update_eligibility(now)

    def reconfigured(self, now: Instant) -> None:
        """The settings have changed. A lifecheck that was lost before stays lost."""
        if not self._parts.ctx.settings.on_loss_release:
            self._lost = None
        elif self._lost is None and not self._sources.knows(LIFECHECK):
            self._lost = now._replace(boot_ns=now.boot_ns + LIFECHECK_START_NS)
        self._update_eligibility(now)

    def _source_reported(self, source: str) -> None:
        if source == LIFECHECK:
            self._lost = None

    def _update_eligibility(self, now: Instant) -> None:
        parts, sources = self._parts, self._sources
        eligibility = parts.eligibility
        parts.verdicts.dead = sources.dead_peers()
        eligibility.handicap, eligibility.veto = sources.handicap, sources.veto
        eligibility.elsewhere = sources.elsewhere
        eligibility.elsewhere_prepared = sources.elsewhere_without(KEEPER)
        fault = sources.own_failure() or (LOST if self._is_long_lost(now) else "")
        if fault and eligibility.is_healthy:
            parts.out.log("unhealthy", reason=fault)
        elif not fault and not eligibility.is_healthy:
            parts.out.log("healthy")
        eligibility.report_health(healthy=not fault, reason=fault, now=now)

    def _lost_end_ns(self) -> int | None:
        if self._lost is None:
            return None
        return self._lost.boot_ns + self._parts.ctx.settings.lifecheck_deadtime_ns

    def _is_long_lost(self, now: Instant) -> bool:
        end_ns = self._lost_end_ns()
        return end_ns is not None and now.boot_ns >= end_ns

    # --- what follows

    def tick(self, now: Instant) -> None:
        """Give up a candidacy or the lead if this node's health requires it."""
        parts, leadership, eligibility = (
            self._parts,
            self._parts.leadership,
            self._parts.eligibility,
        )
        if self._lost is not None and self._is_long_lost(now) and eligibility.is_healthy:
            self._update_eligibility(now)
        eligibility.vip_links.tick(now)
        is_vetoed = eligibility.is_vetoed and bool(eligibility.effective_veto(now))
        self._alarm(now, has_better_peer=is_vetoed)
        self._vetoed = (self._vetoed or now) if is_vetoed else None
        is_paused = parts.maintenance.is_paused
        is_ineligible = bool(eligibility.elsewhere) or not eligibility.is_healthy
        if is_vetoed or eligibility.vip_links.is_missing or (is_ineligible and not is_paused):
            parts.candidacy.abandon(now)
        if leadership is None or leadership.phase is LeadershipPhase.RESIGNING:
            return
        if is_paused and leadership.phase is not LeadershipPhase.ELECTED:
            return
        if reason := self._reason_to_leave(leadership, now):
            self._leave(leadership, reason, now)
        elif leadership.phase is LeadershipPhase.ESCALATED and (is_vetoed or eligibility.handicap):
            self._offer(leadership, now)
        else:
            self._offer_gap_ns = OFFER_GAP_NS

    def _reason_to_leave(self, leadership: Leadership, now: Instant) -> Reason | None:
        eligibility = self._parts.eligibility
        if not self._parts.maintenance.is_paused:
            if not eligibility.is_healthy:
                return Reason.of(ReasonCode.UNHEALTHY, eligibility.health_reason)
            if eligibility.elsewhere:
                return eligibility.elsewhere
        if leadership.phase is LeadershipPhase.ELECTED and self._vetoed is not None:
            return self._why_replaced(now)  # nothing is on yet, so nothing is interrupted
        if leadership.phase is not LeadershipPhase.ESCALATED or not leadership.is_armed:
            return None
        if not self._parts.resources.is_steady:
            return None  # the service runner is at work, and decides itself whether to leave
        fault = self._sources.own_failure(leadership.epoch)
        if fault and self._penalised != leadership.tenure.no:
            self._penalised = leadership.tenure.no
            eligibility.start_penalty(now)
        return Reason.of(ReasonCode.UNHEALTHY, fault) if fault else None

    def _veto_settled_ns(self) -> int | None:
        """BOOTTIME from which a coordinator leaves for a better node."""
        if self._vetoed is None:
            return None
        is_link = self._parts.eligibility.vip_links.down > 0
        return self._vetoed.boot_ns + (LINK_SETTLES_NS if is_link else VETO_SETTLES_NS)

    def _leave(self, leadership: Leadership, reason: Reason, now: Instant) -> None:
        is_on = leadership.phase is LeadershipPhase.ESCALATED
        if not is_on or not self._parts.handover.ask_best(leadership, reason, now):
            self._parts.leave(reason, now, is_pausable=True)

    def _offer(self, leadership: Leadership, now: Instant) -> None:
        """Ask a better node to lead. The VIPs stay here until it is ready."""
        parts = self._parts
        is_leaving = parts.handover.offer is not None or parts.preparation.plan is not None
        if is_leaving or now.boot_ns < self._offer_ns:
            return
        for name in parts.roster.better_than(parts.eligibility.order(now), now):
            reason = self._reason_to_offer(name, now)
            if reason and not parts.handover.objection_to(name, leadership, now):
                self._offer_ns = now.boot_ns + self._offer_gap_ns
                self._offer_gap_ns = min(2 * self._offer_gap_ns, OFFER_GAP_MAX_NS)
                parts.handover.ask_ready(
                    TransferOffer(name, reason, is_pausable=True), leadership, now
                )
                return

    def _reason_to_offer(self, name: str, now: Instant) -> Reason | None:
        """Why `name` should lead in place of this node; None if it should not."""
        eligibility, hello = self._parts.eligibility, self._parts.roster.peers[name].hello
        assert hello is not None, "a candidate has said HELLO"
        settled_ns = self._veto_settled_ns()
        # If the link is up again at this moment, it may stay up: do not move.
        is_steady = not eligibility.vip_links.down or eligibility.vip_links.is_down_now
        if settled_ns is not None and now.boot_ns >= settled_ns and is_steady:
            return self._why_replaced(now) if eligibility.is_worse_than(hello) else None
        is_lowered = eligibility.handicap > 0 and hello.priority > eligibility.priority
        return Reason(ReasonCode.PRIORITY_LOWERED, legacy.PRIORITY_LOWERED) if is_lowered else None

    def _why_replaced(self, now: Instant) -> Reason:
        """The reason that is given for a move to a node that is better off."""
        eligibility = self._parts.eligibility
        code = ReasonCode.VIP_LINK_DOWN if eligibility.vip_links.down else ReasonCode.UNHEALTHY
        return Reason.of(code, eligibility.effective_veto(now))

    def _alarm(self, now: Instant, *, has_better_peer: bool) -> None:
        eligibility, out = self._parts.eligibility, self._parts.out
        if eligibility.veto and not has_better_peer and (veto := self._sources.check_veto):
            text = f"{veto}; no other fit node is better off, so nothing moves"
            out.alarm(TARGETS_SILENT, text)
        else:
            out.clear_alarm(TARGETS_SILENT)
        links = eligibility.vip_links
        if links.is_down_now and links.lasted_ns(now) >= LINK_SETTLES_NS:
            out.alarm(VIP_LINK_DOWN, links.why)
        elif not links.down:
            out.clear_alarm(VIP_LINK_DOWN)

    def next_ns(self, now: Instant) -> int | None:
        """BOOTTIME at which this part needs the next step; None if it needs none."""
        parts, links = self._parts, self._parts.eligibility.vip_links
        if self._lost is None and self._vetoed is None and not links.down:
            return None
        ends = [self._lost_end_ns()] if parts.eligibility.is_healthy else []
        ends += [self._veto_settled_ns()] if parts.leadership is not None else []
        if links.down:
            ends += [links.next_ns(), now.boot_ns + LINK_SETTLES_NS - links.lasted_ns(now)]
        return min([end for end in ends if end is not None and end > now.boot_ns], default=None)
