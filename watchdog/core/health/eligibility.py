"""Whether this node may lead now, and if not, why not.

Fitness never changes a promise or a lease. It only decides which node stands for election, and
which one hands over. A node that lost its lease or was asked to resign *stands down*: it ranks
behind all others for a second. One that failed to escalate is ineligible for a time that doubles.
During a pause a failing check is only a veto: a node with working checks leads first, if one can.
"""

from typing import Final

from watchdog.core.context import NodeContext
from watchdog.core.health.vip_links import VipLinks
from watchdog.core.maintenance import Maintenance, attribution
from watchdog.core.members.membership import MemberRole
from watchdog.core.members.roster import Order
from watchdog.core.messages import Hello
from watchdog.status import legacy
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.timing.instant import SECOND, Instant

HEALTHY_FOR_NS: Final = 1 * SECOND
PENALTY_MIN_NS: Final = 1 * SECOND
PENALTY_MAX_NS: Final = 60 * SECOND
PENALTY_RESET_NS: Final = 60 * SECOND


class Eligibility:
    """The reasons for and against leading."""

    def __init__(self, ctx: NodeContext) -> None:
        self._ctx = ctx
        self.maintenance = Maintenance(ctx.me, [ctx.me, *ctx.roster.peers])
        self.is_healthy = True
        self.health_reason = ""
        self.handicap = 0
        """How much failing checks lower this node's priority."""
        self.veto = ""
        """Why another node should lead, if one can; "" if there is no reason."""
        self.vip_links = VipLinks()
        self.guardian_error = ""
        """Why an escalation would fail here, according to the guardian of a standby; "" if it would
        not."""
        self.elsewhere: Reason | None = None
        """Why the VIP belongs to another node, though this one is healthy."""
        self.is_waiting = False
        """The keeper waits for the coordinator's preparation. Nothing else speaks against us."""
        self.elsewhere_prepared: Reason | None = None
        """As `elsewhere`, but without the reason that ends with that preparation."""
        self.ready_epoch = 0
        """The last epoch in which the keeper lets the VIPs come here."""
        self._healthy_since_ns = -HEALTHY_FOR_NS
        self._standdown_until_ns = 0
        self._penalty_until_ns = 0
        self._penalty_ns = PENALTY_MIN_NS
        self._rival = ""
        self._rival_until_ns = 0
        self.has_uplink = True
        self.is_stopping = False

    def report_health(self, *, healthy: bool, reason: str, now: Instant) -> None:
        """Store whether the health sources call this node healthy."""
        if healthy and not self.is_healthy:
            self._healthy_since_ns = now.boot_ns
        self.is_healthy, self.health_reason = healthy, reason

    def stand_down(self, now: Instant) -> None:
        """Rank behind every eligible node for a while."""
        self._standdown_until_ns = now.boot_ns + self._ctx.timing.standdown_ns

    def start_penalty(self, now: Instant) -> None:
        """An escalation failed here: be ineligible, each time for longer."""
        if now.boot_ns - self._penalty_until_ns > PENALTY_RESET_NS:
            self._penalty_ns = PENALTY_MIN_NS
        self._penalty_until_ns = now.boot_ns + self._penalty_ns
        self._penalty_ns = min(2 * self._penalty_ns, PENALTY_MAX_NS)

    def give_way(self, rival: str, until_ns: int) -> None:
        """Another node leads by a different list of members: do not lead until `until_ns`."""
        self._rival, self._rival_until_ns = rival, until_ns

    def is_standing_down(self, now: Instant) -> bool:
        """True while this node ranks behind every other one."""
        return now.boot_ns < self._standdown_until_ns

    def ineligibility_reason(self, now: Instant, *, is_prepared: bool = False) -> Reason | None:
        """Why this node may not lead; None if it may. Does not check that the guardian is off.

        `is_prepared`: judge as if the coordinator had prepared its resignation.
        """
        ctx, elsewhere = self._ctx, self.elsewhere_prepared if is_prepared else self.elsewhere
        if ctx.roster.me.witness:
            return Reason(ReasonCode.WITNESS, "witness")
        if ctx.roster.standing is not MemberRole.MEMBER:
            return Reason(ReasonCode.NOT_A_VOTER, str(ctx.roster.standing.value))
        if ctx.voter.is_amnesiac:
            return Reason(ReasonCode.STATE_LOST, "state lost")
        if ctx.voter.is_sitting_out(now):
            return Reason(ReasonCode.SITTING_OUT, "sitting out")
        if self.maintenance.drain is not None:
            return Reason(ReasonCode.DRAINED, legacy.DRAINED + attribution(self.maintenance.drain))
        if not self.maintenance.is_paused:
            if not self.is_healthy:
                return Reason(ReasonCode.UNHEALTHY, self.health_reason or "unhealthy")
            if elsewhere:
                return elsewhere
        elif elsewhere and ctx.settings.has_keeper:
            return elsewhere  # it would be elected, and get no consent
        if now.boot_ns - self._healthy_since_ns < HEALTHY_FOR_NS:
            return Reason(ReasonCode.RECOVERING, "healthy again only just now")
        if self.vip_links.is_missing:
            return Reason(ReasonCode.VIP_LINK_DOWN, self.vip_links.why)
        if self.is_vetoed and (veto := self.effective_veto(now)):
            is_elsewhere = elsewhere is not None and veto == elsewhere.text  # during a pause
            return elsewhere if is_elsewhere else Reason(ReasonCode.VETOED, veto)
        if now.boot_ns < self._penalty_until_ns:
            return Reason(ReasonCode.ESCALATION_FAILED, "its last escalation failed")
        if now.boot_ns < self._rival_until_ns:
            return Reason(
                ReasonCode.RIVAL_COORDINATOR, f"{self._rival} leads by another list of members"
            )
        if not self.has_uplink:
            return Reason(ReasonCode.NETWORK_LOST, "no uplink")
        if self.is_stopping:
            return Reason(ReasonCode.STOP, "stopping")
        if ctx.guardian.unanswered_ns(now) >= ctx.timing.soft_ns:
            return Reason(ReasonCode.GUARDIAN_SILENT, "its guardian does not answer")
        if ctx.store.is_bad(now):
            return Reason(ReasonCode.STORAGE_BAD, "storage is bad")
        if not ctx.roster.is_quorum_connected(now):
            return Reason(ReasonCode.NO_QUORUM, "hears no quorum")
        if not ctx.roster.is_covered(now):
            return Reason(ReasonCode.PROMISES_TOO_SHORT, "promises of the others are too short")
        return None

    @property
    def _paused_veto(self) -> str:
        """What checks and verdicts say against this node, while a pause makes it a mere veto."""
        if not self.maintenance.is_paused:
            return ""
        if not self.is_healthy:
            return self.health_reason or "unhealthy"
        return self.elsewhere.text if self.elsewhere else ""

    def is_ready_for(self, epoch: int) -> bool:
        """True if the VIPs may be taken in this epoch, as far as the keeper is concerned."""
        return self.ready_epoch == epoch or not self._ctx.settings.has_keeper

    @property
    def is_vetoed(self) -> bool:
        """True if another node should lead, provided that one is better off."""
        is_worse = self.veto or self.guardian_error or self.vip_links.down
        return bool(is_worse or self._paused_veto)

    def effective_veto(self, now: Instant) -> str:
        """Why another node should lead, while a fit one is better off; "" otherwise.

        So a gateway or switch that is dead for all nodes stops none of them. A VIP without a usable
        interface weighs more than any veto, and two such VIPs weigh more than one.
        """
        roster = self._ctx.roster
        for name, peer in roster.peers.items():
            if peer.hello and self.is_worse_than(peer.hello) and roster.is_candidate(name, now):
                why = self.vip_links.why or self.guardian_error
                return why or self._paused_veto or self.veto
        return ""

    def is_worse_than(self, hello: Hello) -> bool:
        """True if the node that sent `hello` is better off than this one."""
        return (hello.vips_down, hello.vetoed) < (self.vip_links.down, self.is_vetoed)

    @property
    def priority(self) -> int:
        """The priority of this node, lowered by failing checks."""
        if not self.handicap:
            return self._ctx.roster.me.priority
        return max(0, self._ctx.roster.me.priority - self.handicap)

    def is_fit(self, now: Instant) -> bool:
        """True if this node may lead or go on leading. The guardian need not be off."""
        return not self.ineligibility_reason(now)

    def is_eligible(self, now: Instant) -> bool:
        """True if this node may stand for election now."""
        guardian = self._ctx.guardian
        return guardian.is_connected and guardian.is_off and self.is_fit(now)

    def is_heir(self, now: Instant) -> bool:
        """True if this node will be eligible once the coordinator has prepared its resignation."""
        guardian = self._ctx.guardian
        is_off = self.is_waiting and guardian.is_connected and guardian.is_off
        return is_off and not self.ineligibility_reason(now, is_prepared=True)

    def order(self, now: Instant) -> Order:
        """The preference of this node, on the scale of `Roster.order_of`."""
        me = self._ctx.roster.me
        is_behind = self.is_standing_down(now) or self.is_vetoed
        return (-self.vip_links.down or not is_behind, self.priority, -me.order)

    def next_change_ns(self, now: Instant) -> int | None:
        """BOOTTIME at which the next reason ends by itself; None if none does."""
        boot_ns, healthy_ns = now.boot_ns, self._healthy_since_ns + HEALTHY_FOR_NS
        ends = (healthy_ns, self._penalty_until_ns, self._standdown_until_ns, self._rival_until_ns)
        return min([end for end in ends if end > boot_ns], default=None)
