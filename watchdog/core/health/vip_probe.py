"""Asks the network whether another machine still answers for a VIP, before taking it.

If the holder fell silent, the probe starts when its promise ends. It runs beside the election, so
it costs next to no time. After a confirmed RELEASE the VIP goes up at once, and the probe only
raises an alarm. It covers cases that no lease can prevent (docs/election.md, "What stays
impossible").
"""

from typing import Final

from watchdog.child.packets import ProbeVip
from watchdog.core.context import NodeContext
from watchdog.core.health.vip_conflicts import VipConflicts
from watchdog.timing.instant import MS, SECOND, Instant

LONG_PROBE_NS: Final = 1 * SECOND
LONG_PROBES: Final = 2
"""After so many long probes that are still answered, an elected node resigns."""
CHECK_INTERVAL_NS: Final = 5 * SECOND
"""A leader that is on checks this often whether another machine has the VIP too."""
RECHECK_INTERVAL_NS: Final = 2 * SECOND
"""The same while there is an alarm about it, to notice the end of the conflict."""
CONFLICT: Final = "VIP_CONFLICT"
CLAIMED: Final = "VIP_CLAIMED"
"""Alarm of the guardian: another machine announced the VIP as its own. The guardian announced it
again."""


class VipProbe:
    """The probe of this node. At most one runs."""

    def __init__(self, ctx: NodeContext, claimants: VipConflicts) -> None:
        self._ctx = ctx
        self._vip_conflicts = claimants
        self._claims: tuple[bytes, ...] = ()
        """The claims that answered the running probe."""
        self._may_override = False
        """The last coordinator held the VIPs although the same machines answered for them."""
        self._rid = 0
        self._running: int | None = None
        self._is_clear = False
        self._answered = 0
        self._is_follow_up = False
        self._began_ns = 0
        self._due_ns = 0

    def holder_fell_silent(self, now: Instant) -> None:
        """A promise has expired: the next leader needs a probe, so start it now."""
        self._is_clear = False
        self._answered = 0
        if self._ctx.settings.has_vip and not self._ctx.roster.me.witness:
            self._start(self._ctx.timing.probe_ns, now)

    def holder_released(self) -> None:
        """The holder has confirmed that it is off."""
        self._is_clear = True
        self._answered = 0

    def allows_escalation(self, now: Instant) -> bool:
        """True if the VIP may go up now. Starts a probe if one is missing."""
        settings = self._ctx.settings
        is_overridden = self._answered > 0 and (settings.takeover or self._may_override)
        if not settings.has_vip or self._is_clear or is_overridden:
            return True
        if self._running is None or now.boot_ns >= self._due_ns:
            self._start(LONG_PROBE_NS if self._answered else self._ctx.timing.probe_ns, now)
        return False

    def is_answered(self) -> bool:
        """True if another machine answered the newest probe of a VIP that is to be taken."""
        return self._answered > 0 and not self._is_clear

    def is_lost(self) -> bool:
        """True if another machine keeps answering: this node must not escalate."""
        is_overridden = self._ctx.settings.takeover or self._may_override
        return self._answered > LONG_PROBES and not is_overridden

    def follow_up(self, now: Instant) -> None:
        """The VIP is up here: check whether another machine answers too. Only for an alarm."""
        if self._ctx.settings.has_vip:
            self._is_follow_up = True
            self._start(self._ctx.timing.probe_ns, now)

    def recheck(self, now: Instant) -> None:
        """Repeat the check of `follow_up` from time to time while this leader is on."""
        alarms = self._ctx.out.alarms
        gap_ns = (
            RECHECK_INTERVAL_NS if CONFLICT in alarms or CLAIMED in alarms else CHECK_INTERVAL_NS
        )
        if self._running is None and self._rid and now.boot_ns >= self._due_ns + gap_ns:
            self.follow_up(now)

    def answered_by(self, rid: int, claims: tuple[bytes, ...]) -> None:
        """Store the claims that answered. The result of the probe follows."""
        if rid == self._running:
            self._claims = claims

    def claimed(self, now: Instant, *, leads: bool) -> None:
        """The guardian has received a claim of another machine: check whether it still answers."""
        if not leads:
            self._ctx.out.clear_alarm(CLAIMED)
        elif self._running is None:
            self.follow_up(now)

    def finished(self, rid: int, *, answered: bool, detail: str, leads: bool = True) -> bool:
        """Process a result; True if the escalation may be tried again.

        If this node does not lead, the answer comes from the rightful holder and is no reason for
        an alarm.
        """
        if rid != self._running:
            return False
        self._running = None
        was_follow_up, self._is_follow_up = self._is_follow_up, False
        claims, self._claims = self._claims, ()
        if was_follow_up and leads:
            is_other = self._vip_conflicts.record(claims, self._began_ns)
            answered = answered and (is_other or not claims)
        if answered:
            self._answered += 0 if was_follow_up else 1
            if not was_follow_up:
                self._may_override = self._vip_conflicts.may_override(claims, self._began_ns)
            if leads:
                self._alarm(claims, detail, is_follow_up=was_follow_up)
        else:
            self._is_clear = True
            self._answered = 0
            self._may_override = False
            self._ctx.out.clear_alarm(CONFLICT)
            self._ctx.out.all_alarms.repaired(CLAIMED)
        return not was_follow_up

    def _alarm(self, claims: tuple[bytes, ...], detail: str, *, is_follow_up: bool) -> None:
        text = f"another machine answers for the VIP: {detail}"
        if not is_follow_up and self._may_override:
            self._ctx.out.log("vip_contested", why=f"{detail}; the last holder defied it, too")
        elif not is_follow_up and not self._ctx.settings.takeover:
            macs = self._vip_conflicts.suspects(claims, self._began_ns)
            text += f"; it has to go first: {', '.join(macs)}" if macs else ""
        self._ctx.out.alarm(CONFLICT, text)

    def another_node_leads(self) -> None:
        """Another node leads: it reports conflicts over the VIP, not this one."""
        self._ctx.out.clear_alarm(CONFLICT)
        self._ctx.out.clear_alarm(CLAIMED)
        self._answered = 0

    def _start(self, duration_ns: int, now: Instant) -> None:
        self._rid += 1
        self._running = self._rid
        self._claims = ()
        self._began_ns = now.boot_ns
        # If the guardian never answers, the election must go on: probe again after this time.
        self._due_ns = now.boot_ns + 2 * duration_ns + LONG_PROBE_NS
        self._ctx.out.put(ProbeVip(self._rid, duration_ns // MS))
