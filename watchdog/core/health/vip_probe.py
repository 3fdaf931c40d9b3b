"""Checks whether another host still answers for a VIP before this node takes it.

If the old holder fell silent, the probe starts when its lease expires. It runs concurrently with
the election, so it adds almost no delay. If the old holder confirmed removing the VIP, this node
adds the VIP immediately, and an answer to the probe only raises an alarm. The probe detects
conflicts that no lease can prevent (docs/internals/election.md, "What stays impossible").

`VipConflicts` tracks hosts outside the cluster that answer for a VIP, so that they do not block a
failover. Before it adds a VIP, a new coordinator probes whether the old one still answers for it.
It must not mistake a foreign host for the old coordinator. So the coordinator periodically probes
for other hosts that answer for its VIPs, and sends their MAC addresses to its peers. Each peer
reports which of them are not its own (docs/internals/election.md, "A machine outside of the cluster
that has the VIP").
"""

from collections.abc import Collection
from typing import Final

from watchdog.child.packets import QUOTED_CLAIM, ProbeVip
from watchdog.conditions import alarm_texts
from watchdog.conditions import claims as claim_fields
from watchdog.conditions.alarms import AlarmName
from watchdog.core.context import NodeContext
from watchdog.core.messages import Hello
from watchdog.timing.instant import MS, SECOND, Instant

MAC_SIZE: Final = 6
"""The length of the MAC address in a *claim*: the MAC of a host, then the VIP it answers for."""
CLAIMS_MAX: Final = 16
KEPT_NS: Final = 600 * SECOND
"""How long a coordinator's list of conflicting hosts stays valid after it was last sent."""


class VipConflicts:
    """Decides whether a host that answers for a VIP is foreign, or may be a former coordinator."""

    def __init__(self, ctx: NodeContext) -> None:
        self._ctx = ctx
        self._own: frozenset[bytes] | None = None
        """This host's MAC addresses; None while they are unknown."""
        self._holder = ""
        self._listed: frozenset[bytes] = frozenset()
        """The (MAC, VIP) pairs that answered the last coordinator while it held the VIPs."""
        self._listed_ns = 0
        self._foreign_to: dict[str, tuple[bytes, ...]] = {}
        self.others: tuple[bytes, ...] = ()
        """The (MAC, VIP) pairs of other hosts that answer while this node holds the VIPs."""
        self.foreign: tuple[bytes, ...] = ()
        """The conflicts that the coordinator has reported, and that this host is not causing."""

    def own_addresses_changed(self, macs: Collection[bytes]) -> None:
        self._own = frozenset(macs)
        self._update_foreign()

    def hello_received(self, peer: str, hello: Hello, now: Instant) -> None:
        if self._foreign_to.get(peer) != hello.foreign:
            self._foreign_to[peer] = hello.foreign
        # A coordinator that has released the VIPs reports no conflicts, so keep its last list.
        if hello.claimants or (peer == self._holder and hello.leader == peer):
            self._store_list(peer, frozenset(hello.claimants), now.boot_ns)

    def record(self, claims: Collection[bytes], now_ns: int) -> bool:
        """Store the (MAC, VIP) pairs that answered a probe for the VIPs that this node holds.

        Answers from this host's own interfaces are ignored. Return True if any other host answered.
        """
        others = [claim for claim in claims if claim[:MAC_SIZE] not in (self._own or ())]
        # While this machine's MAC addresses are unknown, a reply could be its own.
        self.others = tuple(sorted(others)[:CLAIMS_MAX]) if self._own is not None else ()
        if self.others or self._holder == self._ctx.me:
            self._store_list(self._ctx.me, frozenset(self.others), now_ns)
        return bool(others)

    def may_override(self, claims: Collection[bytes], now_ns: int) -> bool:
        """Return True if all hosts that answered for a VIP are known to be outside the cluster."""
        return bool(claims) and not self.suspects(claims, now_ns)

    def outsiders(self, now_ns: int) -> tuple[bytes, ...]:
        """Return the (MAC, VIP) pairs that are known to be outside the cluster."""
        return tuple(claim for claim in self.foreign if self.may_override([claim], now_ns))

    def suspects(self, claims: Collection[bytes], now_ns: int) -> list[str]:
        """Return the MAC addresses that answered for a VIP and may belong to a cluster member.

        `claims` has (MAC, VIP) pairs. A MAC is ruled out only if the last coordinator saw it answer
        while holding the VIPs itself, and every other member reports that the MAC is not its own.
        """
        is_current = self._own is not None and now_ns - self._listed_ns <= KEPT_NS
        others = [name for name in self._ctx.roster.peers if name != self._holder]
        return [
            claim[:MAC_SIZE].hex(":")
            for claim in claims
            if not is_current
            or claim not in self._listed
            or claim[:MAC_SIZE] in (self._own or ())
            or any(claim not in self._foreign_to.get(name, ()) for name in others)
        ]

    def _store_list(self, holder: str, named: frozenset[bytes], now_ns: int) -> None:
        is_new = named != self._listed
        self._holder, self._listed, self._listed_ns = holder, named, now_ns
        if is_new:
            self._update_foreign()

    def _update_foreign(self) -> None:
        own = self._own
        if own is None:
            return
        foreign = sorted(claim for claim in self._listed if claim[:MAC_SIZE] not in own)
        self.foreign = tuple(foreign[:CLAIMS_MAX])


LONG_PROBE_NS: Final = 1 * SECOND
"""The duration of a thorough probe, which ignores the answers of ARP caches and proxies."""
LONG_PROBES: Final = 2
"""A new leader resigns if another host answers this many one-second probes for a VIP."""
CHECK_INTERVAL_NS: Final = 5 * SECOND
"""How often the VIP holder checks whether another host has the VIP too."""
RECHECK_INTERVAL_NS: Final = 2 * SECOND
"""The check interval while a conflict alarm is active, to notice the end of the conflict."""


class VipProbe:
    """Has the guardian ask for the VIPs by ARP or NDP, and decides what an answer means."""

    def __init__(self, ctx: NodeContext, claimants: VipConflicts) -> None:
        self._ctx = ctx
        self._vip_conflicts = claimants
        self._claims: tuple[bytes, ...] = ()
        """The (MAC, VIP) pairs that answered the running probe."""
        self._quoted_claim = b""
        self._may_override = False
        """Whether all hosts that answered are known to be outside the cluster, and are ignored."""
        self._rid = 0
        self._running: int | None = None
        self._is_clear = False
        self._answered = 0
        self._is_follow_up = False
        self._began_ns = 0
        self._due_ns = 0
        self._is_long = False
        self._holder: tuple[int, str] = (-1, "")
        """When the latest conclusive probe began, and which host answered it; "" if none did."""

    def holder_fell_silent(self, now: Instant) -> None:
        """Start a probe when the leader's lease expires; the next leader needs the result."""
        self._is_clear = False
        self._answered = 0
        if self._ctx.settings.has_vip and not self._ctx.roster.me.witness:
            self._start(self._ctx.timing.probe_ns, now)

    def holder_released(self) -> None:
        """Record that the holder has removed its VIPs, so that the next leader needs no probe."""
        self._is_clear = True
        self._answered = 0

    def allows_escalation(self, now: Instant) -> bool:
        """Return True if the VIPs may be added now. Start a probe if one is needed."""
        settings = self._ctx.settings
        is_overridden = self._answered > 0 and (settings.takeover or self._may_override)
        if not settings.has_vip or self._is_clear or is_overridden:
            return True
        if self._running is None or now.boot_ns >= self._due_ns:
            self._start(LONG_PROBE_NS if self._answered else self._ctx.timing.probe_ns, now)
        return False

    def holder_since(self, since_ns: int, now: Instant) -> str | None:
        """Return which host answers for a VIP, by a probe that began at `since_ns` or later.

        Return "" if none does, and None until such a probe has finished. Start one if needed.
        Caches, proxies and hosts that are known not to be members do not count.
        """
        if not self._ctx.settings.has_vip:
            return ""
        if self._holder[0] >= since_ns:
            return self._holder[1]
        if self._running is None or now.boot_ns >= self._due_ns:
            self._start(LONG_PROBE_NS, now)
        return None

    def is_answered(self) -> bool:
        """Return True if another host answered the latest probe sent before adding the VIPs."""
        return self._answered > 0 and not self._is_clear

    def is_lost(self) -> bool:
        """Return True if another host keeps answering for a VIP, so this node must not add it."""
        is_overridden = self._ctx.settings.takeover or self._may_override
        return self._answered > LONG_PROBES and not is_overridden

    def follow_up(self, now: Instant) -> None:
        """Probe for other hosts that have a VIP that this node holds. An answer raises an alarm."""
        if self._ctx.settings.has_vip:
            self._is_follow_up = True
            self._start(self._ctx.timing.probe_ns, now)

    def recheck(self, now: Instant) -> None:
        """Repeat the conflict check periodically while this node holds the VIPs."""
        alarms = self._ctx.out.alarms
        gap_ns = (
            RECHECK_INTERVAL_NS
            if AlarmName.VIP_CONFLICT in alarms or AlarmName.VIP_CLAIMED in alarms
            else CHECK_INTERVAL_NS
        )
        if self._running is None and self._rid and now.boot_ns >= self._due_ns + gap_ns:
            self.follow_up(now)

    def answered_by(self, rid: int, claims: tuple[bytes, ...]) -> None:
        """Store the (MAC, VIP) pairs that answered probe `rid`. Called before `finished`."""
        if rid == self._running:
            self._claims = claims
        elif rid == QUOTED_CLAIM:
            self._quoted_claim = claims[0] if claims else b""

    def take_quoted_claim(self) -> bytes:
        """Return the claim that the guardian's current packet quotes; b"" from an older one."""
        claim, self._quoted_claim = self._quoted_claim, b""
        return claim

    def claimed(self, now: Instant, *, leads: bool) -> None:
        """Handle another host's announcement of a VIP: if this node leads, probe for conflicts."""
        if not leads:
            self._ctx.out.clear_alarm(AlarmName.VIP_CLAIMED)
        elif self._running is None:
            self.follow_up(now)

    def finished(self, rid: int, *, answered: bool, detail: str, leads: bool = True) -> bool:
        """Handle the result of a VIP conflict probe. Return True to retry adding the VIPs.

        If this node does not lead, an answer comes from the legitimate holder and raises no alarm.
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
            # Only answers from before the VIPs were added can keep this node from adding them.
            self._answered += 0 if was_follow_up else 1
            if not was_follow_up:
                self._may_override = self._vip_conflicts.may_override(claims, self._began_ns)
            if leads:
                self._alarm(claims, detail, is_follow_up=was_follow_up)
        else:
            self._is_clear = True
            self._answered = 0
            self._may_override = False
            self._ctx.out.clear_alarm(AlarmName.VIP_CONFLICT)
            self._ctx.out.all_alarms.repaired(AlarmName.VIP_CLAIMED)
        if not was_follow_up and (self._is_long or not answered):
            is_holder = answered and not self._may_override
            self._holder = self._began_ns, (detail or "unknown host") if is_holder else ""
        return not was_follow_up

    def _alarm(self, claims: tuple[bytes, ...], detail: str, *, is_follow_up: bool) -> None:
        macs: list[str] = []
        if not is_follow_up and self._may_override:
            self._ctx.out.log(
                "vip_contested", why=f"{detail}; it also answered while the last holder had the VIP"
            )
        elif not is_follow_up and not self._ctx.settings.takeover:
            macs = self._vip_conflicts.suspects(claims, self._began_ns)
        alarm = alarm_texts.VIP_ON_SUSPECTS if macs else alarm_texts.VIP_CONFLICT
        report = alarm.report(detail=detail, macs=[*dict.fromkeys(macs)])
        claim = claim_fields.described_by(detail, claims)
        self._ctx.out.raise_alarm(claim_fields.added_to(report, claim))

    def another_node_leads(self) -> None:
        self._ctx.out.clear_alarm(AlarmName.VIP_CONFLICT)
        self._ctx.out.clear_alarm(AlarmName.VIP_CLAIMED)
        self._answered = 0

    def _start(self, duration_ns: int, now: Instant) -> None:
        self._rid += 1
        self._running = self._rid
        self._claims = ()
        self._began_ns = now.boot_ns
        self._is_long = duration_ns >= LONG_PROBE_NS
        # Probe again after this time if the guardian never replies.
        self._due_ns = now.boot_ns + 2 * duration_ns + LONG_PROBE_NS
        self._ctx.out.put(ProbeVip(self._rid, duration_ns // MS))
