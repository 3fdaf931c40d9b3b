"""Probes by ARP or NDP whether other hosts have a VIP, at the request of the node process.

A short probe reports every answer. If a new coordinator gets one, it continues with long probes.
These verify each answer (module `challenge`) and omit those of caches and proxies. An answer that
could not be verified counts as coming from a host that has the VIP.

A coordinator also verifies answers that carry its own MAC address. If a successor would mistake
them for a live host, failover would be blocked, so the coordinator raises an alarm in advance.

`on_conflict = "takeover"` is for routers that answer for every address. With it, a coordinator
reports a conflict only with a machine that also replies to IP packets for the VIP.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from watchdog.child.packets import CLAIMS_MAX
from watchdog.guardian.background_jobs import BackgroundJobs
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.network import arp
from watchdog.guardian.network.holders import Suspect, find_holders
from watchdog.guardian.network.probe_rotation import ProbeRotation
from watchdog.guardian.network.vip import VipSet, packed_of, text_of
from watchdog.guardian.rules import actions as act
from watchdog.plan.model import VIPS_MAX, Plan
from watchdog.timing import clock
from watchdog.timing.instant import MS, SECOND

PROBES: Final = 2
"""Number of ARP or neighbour requests per VIP in one probe; a frame may be lost."""
LONG_PROBE_NS: Final = SECOND
CHALLENGE_AFTER_NS: Final = 200 * MS
"""How long a long probe collects answers before it challenges them."""
SUSPECTS_MAX: Final = 3 * VIPS_MAX
SELF_TEST_GAP_NS: Final = 300 * SECOND
"""Shorter than the ten minutes for which the node process shows an alarm."""


@dataclass(eq=False, slots=True)
class _RunningProbe:
    rid: int
    only: set[bytes] | None
    """The VIPs to ask for; None for all."""
    answers: dict[arp.VipClaim, str] = field(default_factory=dict)
    """The hosts that answered, with a description of each answer."""
    disproved: set[arp.VipClaim] = field(default_factory=set)
    waits: int = 1
    """How many of its timer and its challenges are still pending."""


class VipProber:
    """Probes by ARP or NDP whether other hosts have the VIPs, and passes the results to `feed`."""

    def __init__(
        self,
        plan: Callable[[], Plan],
        vips: VipSet,
        loop: EventLoop,
        log: GuardianLog,
        feed: Callable[[act.Input], None],
    ) -> None:
        self._plan = plan
        self._vips = vips
        self._loop = loop
        self._log = log
        self._feed = feed
        self._jobs = BackgroundJobs(loop, plan().node.scheduling)
        self._running: list[_RunningProbe] = []
        self._rotation = ProbeRotation()
        self._self_test_due_ns = 0
        self._cached: bytes | None = None
        """The VIP for which the alarm about a cache was raised."""
        self._is_proxy: dict[arp.VipClaim, bool] = {}
        self._proxy_test_due_ns = 0

    def start(self, rid: int, duration_ms: int, *, held_epoch: int) -> None:
        """Start a probe. `held_epoch` is 0 unless this node holds the VIPs."""
        holds_vips, only = held_epoch > 0, None
        if self._cached:
            self._rotation.repeat(self._cached)
        if holds_vips:
            only = self._rotation.select(list(map(packed_of, self._plan().held_vips)), held_epoch)
        probe, duration_ns = _RunningProbe(rid, only), duration_ms * MS
        self._running.append(probe)
        if why := self._vips.probe(only):
            self._log.warning("probe_failed", why=why)
        is_long = duration_ns >= LONG_PROBE_NS and not holds_vips
        asking_ns = CHALLENGE_AFTER_NS if is_long else duration_ns
        for again in range(1, PROBES):
            self._loop.call_in(asking_ns * again // PROBES, lambda: self._ask_again(probe))
        if is_long:
            self._loop.call_in(asking_ns, lambda: self._challenge(probe))
        # Reply only after the full duration: the previous holder may still release the VIPs.
        self._loop.call_in(duration_ns, lambda: self._finish(probe))
        if holds_vips:
            self._loop.call_in(duration_ns, self._test_own_address)
            self._loop.call_in(duration_ns, lambda: self._test_proxies(list(probe.answers)))

    def on_claim(self, detail: str, claim: arp.VipClaim) -> None:
        self._rotation.repeat(claim.packed)
        for probe in self._running:
            probe.answers.setdefault(claim, detail)

    def _ask_again(self, probe: _RunningProbe) -> None:
        self._vips.probe(probe.only)

    def _challenge(self, probe: _RunningProbe) -> None:
        if not probe.answers:
            self._ask_again(probe)
        suspects = self._suspects(list(probe.answers))
        if not suspects or self._jobs.is_busy:
            return

        def on_examined(holders: list[Suspect]) -> None:
            probe.disproved = {one.claim for one in suspects} - {one.claim for one in holders}
            self._finish(probe)

        probe.waits += 1
        self._examine(suspects, self._plan().node.port, on_examined, on_error=suspects)

    def _finish(self, probe: _RunningProbe) -> None:
        probe.waits -= 1
        if probe.waits:
            return
        self._running.remove(probe)
        if ignored := [probe.answers.pop(claim) for claim in probe.disproved]:
            why = f"{min(ignored)}, but the answer comes from a cache or a proxy"
            self._log.info("vip_answer_ignored", why=why, count=len(ignored))
        # Proxies stay in the list of claims, from which the peers learn that they are no members.
        keys = tuple(map(arp.key_of, probe.answers))
        is_harmless = self._plan().takeover if len(keys) <= CLAIMS_MAX else self._overrides_answers
        is_proxy = self._is_proxy if is_harmless and probe.only is not None else {}
        details = [text for claim, text in probe.answers.items() if not is_proxy.get(claim)]
        self._feed(act.VipsProbed(probe.rid, bool(details), next(iter(details), ""), keys))

    @property
    def _overrides_answers(self) -> bool:
        """True if no answer blocks a failover. A pair's takeover test ignores `on_conflict`."""
        plan = self._plan()
        is_pair = len(plan.node.file_members or plan.node.members) == 2
        return plan.takeover and not (is_pair and plan.node.two_node in ("fence", "gateway"))

    def _test_proxies(self, claims: list[arp.VipClaim]) -> None:
        now_ns = clock.boot_ns()
        is_due = now_ns >= self._proxy_test_due_ns or set(claims) - self._is_proxy.keys()
        suspects = self._suspects(claims) if is_due and self._plan().takeover else []
        if not suspects or self._jobs.is_busy:
            return

        def on_examined(holders: list[Suspect]) -> None:
            hosts = {one.claim for one in holders}
            self._is_proxy = {claim: claim not in hosts for claim in claims}

        self._proxy_test_due_ns = now_ns + SELF_TEST_GAP_NS
        self._examine(suspects, self._plan().node.port, on_examined, on_error=suspects, by_ip=True)

    def _test_own_address(self) -> None:
        """Test whether an ARP or NDP cache that answers for this host would block a failover."""
        if self._jobs.is_busy:
            return
        suspects = self._suspects(self._vips.take_own_claims())
        now_ns = clock.boot_ns()
        if not suspects or self._overrides_answers:
            self._report_cache([])
        elif now_ns >= self._self_test_due_ns:
            self._self_test_due_ns = now_ns + SELF_TEST_GAP_NS
            self._examine(suspects, None, self._report_cache, on_error=[])

    def _report_cache(self, misleading: list[Suspect]) -> None:
        self._vips.take_own_claims()  # the replies to the test itself
        if misleading:
            self._feed(act.CacheTested(text_of(misleading[0].claim.packed)))
        elif self._cached:
            self._self_test_due_ns = 0  # the cache may only have missed one probe
            self._feed(act.CacheTested(""))
        self._cached = misleading[0].claim.packed if misleading else None

    def _suspects(self, claims: list[arp.VipClaim]) -> list[Suspect]:
        """Pair each ARP or NDP answer with its VIP's interfaces; [] if there are too many."""
        interfaces: dict[bytes, list[str]] = {}
        for vip in self._plan().held_vips if claims else ():
            interfaces.setdefault(packed_of(vip), []).append(vip.interface)
        found = [
            Suspect(interface, claim)
            for claim in claims[: SUSPECTS_MAX + 1]
            for interface in interfaces.get(claim.packed, ())
        ]
        return found if max(len(found), len(claims)) <= SUSPECTS_MAX else []

    def _examine(
        self,
        suspects: list[Suspect],
        port: int | None,
        done: Callable[[list[Suspect]], None],
        *,
        on_error: list[Suspect],
        by_ip: bool = False,
    ) -> None:
        """Find the real VIP holders in a thread; pass them, or `on_error` on failure, to `done`."""
        holders: list[Suspect] = []

        def work() -> str:
            try:
                holders.extend(find_holders(suspects, port, by_ip=by_ip))
            except OSError as error:
                return error.strerror or str(error)
            return ""

        def on_ended(why: str) -> None:
            if why:
                self._log.warning("probe_failed", why=f"cannot verify an answer for a VIP: {why}")
            done(on_error if why else holders)

        self._jobs.run(work, on_ended)
