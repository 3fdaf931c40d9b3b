"""Probes slowly while the peers see each other, to report in advance what `gateway` mode lacks.

Each probe also asks for a VIP. The coordinator must get no answer, and the standby must get one.
A node that alone gets no answer from a gateway is vetoed: a second link hides that it has lost the
network of the VIPs.
"""

from typing import Final

from watchdog.child.packets import VipAnswered
from watchdog.core.components import NodeComponents
from watchdog.core.two_node.gateway_probes import GatewayProbes
from watchdog.timing.instant import SECOND, Instant

INTERVAL_NS: Final = 3 * SECOND
VETO_AFTER_NS: Final = 1 * SECOND
"""The nodes notice an outage of the gateway up to one interval apart. This delay and
the time for which a veto must last before a handover are longer than that together."""
MISSES_MAX: Final = 3
"""How many requests for a VIP in a row may be lost without raising an alarm."""
GATEWAY_SILENT: Final = "GATEWAY_SILENT"
TAKEOVER_BLOCKED: Final = "TAKEOVER_BLOCKED"
VIP_UNSEEN: Final = "VIP_UNSEEN"
_SILENT_TEXT: Final = (
    "no gateway answers, so this node cannot hold the VIP without its peer: check that "
    "cluster.gateway is a router on the VIP's network"
)


class GatewayReadiness:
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
        is_blocked = TAKEOVER_BLOCKED in parts.out.alarms
        self._misses = self._misses + 1 if is_expected or is_blocked else 0
        if self._misses <= MISSES_MAX:
            return
        parts.out.clear_alarm(TAKEOVER_BLOCKED)
        if is_expected and not self._probes.has_failed:
            parts.out.alarm(
                VIP_UNSEEN,
                f"{peer.member.name} holds the VIP but does not answer this node's ARP or NDP "
                "requests, so a firewall between the nodes would cause two holders: put both "
                "on one layer-2 network, without port isolation",
            )

    def vip_answered(self, answer: VipAnswered) -> None:
        self._misses = 0
        self._parts.out.clear_alarm(VIP_UNSEEN)
        if answer.has_vips:
            self._parts.out.alarm(
                TAKEOVER_BLOCKED,
                f"a switch, proxy or host answers for the VIP ({answer.detail}), so the standby "
                "would not take over: turn off ARP suppression or proxy ARP for the VIP",
            )

    def update_alarms(self, *, is_in_effect: bool) -> None:
        parts = self._parts
        is_silent = is_in_effect and self._probes.has_failed
        parts.out.set_alarm(GATEWAY_SILENT, _SILENT_TEXT if is_silent else "")
        if not (is_in_effect and parts.guardian.is_on):
            parts.out.clear_alarm(TAKEOVER_BLOCKED)
        if not (is_in_effect and parts.voter.follows()):
            parts.out.clear_alarm(VIP_UNSEEN)

    def update_veto(self, now: Instant) -> None:
        parts, roster, peer = self._parts, self._parts.roster, self._parts.roster.pair_peer
        hello = roster.peers[peer].hello if peer and roster.is_reachable(peer, now) else None
        is_answered_there = hello is not None and GATEWAY_SILENT not in hello.alarms
        is_worse = is_answered_there and GATEWAY_SILENT in parts.out.alarms
        since = self._worse_since = (self._worse_since or now) if is_worse else None
        is_vetoed = since is not None and now.boot_ns >= since.boot_ns + VETO_AFTER_NS
        parts.eligibility.gateway_error = "no gateway answers this node" if is_vetoed else ""

    def next_ns(self) -> int:
        # A gateway may answer only some kinds of request, so try all before the veto takes effect.
        return self._probes.due_ns(self._probes.interval_ns if self._worse_since else INTERVAL_NS)
