"""Probes by ARP or NDP whether other hosts have a VIP, at the request of the node process.

A short probe reports every answer. If a new coordinator gets one, it continues with long probes.
These verify each answer (module `arp`) and omit those of caches and proxies. An answer that could
not be verified counts as coming from a host that has the VIP.

A coordinator also verifies answers that carry its own MAC address. If a successor would mistake
them for a live host, failover would be blocked, so the coordinator raises an alarm in advance.

`on_conflict = "takeover"` is for routers that answer for every address. With it, a coordinator
reports a conflict only with a machine that also replies to IP packets for the VIP.

The coordinator also searches periodically for other holders (`ProbeRotation`). Dynamic ARP
inspection shuts a port down at 15 ARP frames per second by default. So a probe asks only for a few
IPv4 VIPs in turn, and for those that another host has answered for or announced since the previous
probe. The first probe of an epoch asks for all.

`AddressResolver` asks which machines have a VIP, for the reachability probes in `shell/probes`. The
request bypasses this host's routes, neighbour table and IP firewall, so it needs no address on the
interface. It never has a VIP as its sender, and the holder of the VIPs does not ask for them, so it
cannot cause a conflict. The sockets are read only when a request's time is over, so no frame wakes
the guardian.
"""

import contextlib
import socket
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NamedTuple

from watchdog.child.packets import CLAIMS_MAX, AddressResolved, ResolveAddress
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import BackgroundJobs, EventLoop
from watchdog.guardian.network import arp
from watchdog.guardian.network.addresses import family_of
from watchdog.guardian.network.link import (
    FRAME_MAX,
    PACKET_OTHERHOST,
    Suspect,
    attach_filter,
    find_holders,
    source_for,
)
from watchdog.guardian.network.vip import VipSet, packed_of, text_of
from watchdog.guardian.rules import actions as act
from watchdog.plan.model import VIPS_MAX, Plan, VipPlan
from watchdog.timing import clock
from watchdog.timing.instant import MS, SECOND

IN_TURN: Final = 4


class ProbeRotation:
    """Chooses which VIPs each periodic probe asks for, to stay below ARP rate limits."""

    def __init__(self) -> None:
        self._epoch = 0
        self._position = 0
        self._repeated: set[bytes] = set()

    def repeat(self, packed: bytes) -> None:
        """Include the VIP `packed` in the next probe."""
        self._repeated.add(packed)

    def select(self, vips: Sequence[bytes], epoch: int) -> set[bytes]:
        """Return the VIPs for the next probe."""
        repeated, self._repeated = self._repeated, set()
        if epoch != self._epoch:
            self._epoch = epoch
            return set(vips)
        ipv4 = [packed for packed in vips if len(packed) == 4]
        start = self._position if self._position < len(ipv4) else 0
        self._position = start + IN_TURN
        in_turn = ipv4[start : self._position]
        return {one for one in vips if len(one) != 4 or one in in_turn or one in repeated}


PROBES: Final = 2
"""Number of ARP or neighbour requests per VIP in one probe; a frame may be lost."""
LONG_PROBE_NS: Final = SECOND
CHALLENGE_AFTER_NS: Final = 200 * MS
"""How long a long probe collects answers before it verifies them."""
SUSPECTS_MAX: Final = 3 * VIPS_MAX
SELF_TEST_GAP_NS: Final = 300 * SECOND
"""The interval between tests for ARP caches and proxies. It is shorter than the ten minutes for
which `status` shows an alarm, so a lasting problem stays visible."""


@dataclass(eq=False, slots=True)
class _RunningProbe:
    rid: int
    only: set[bytes] | None
    """The VIPs to ask for; None for all."""
    answers: dict[arp.VipClaim, str] = field(default_factory=dict)
    """The hosts that answered, with a description of each answer."""
    disproved: set[arp.VipClaim] = field(default_factory=set)
    waits: int = 1
    """The number of events that must occur before the probe's result is reported. One is the end of
    its duration, and another is added while its answers are being verified."""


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
        """The VIP for which an ARP or NDP cache answers like a live host, or None. It is included
        in every probe, so that the alarm is cleared when the cache stops answering."""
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
        """True if a successor would take the VIPs even though another host answers for them.

        `on_conflict = "takeover"` allows that, except in the two-node modes `fence` and `gateway`.
        """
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
            claim = misleading[0].claim
            self._feed(act.CacheTested(text_of(claim.packed), arp.key_of(claim)))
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


# --- reachability probes

REQUESTS_MAX: Final = 16
WAIT_MAX_MS: Final = 1000
FRAMES_MAX: Final = 512
"""The most frames read in one call. That is enough to empty a socket's default buffer."""


class _Request(NamedTuple):
    interface: str
    packed: bytes
    answers: set[arp.VipClaim]


class AddressResolver:
    def __init__(
        self, loop: EventLoop, scheduling_class: str, reply: Callable[[AddressResolved], None]
    ) -> None:
        self._loop = loop
        self._reply = reply
        self._jobs = BackgroundJobs(loop, scheduling_class)
        self._sockets: dict[int, socket.socket] = {}
        self._filtered: dict[int, set[bytes]] = {}
        self._requests: dict[int, _Request] = {}

    def ask(self, asked: ResolveAddress, vips: tuple[VipPlan, ...], *, has_vips: bool) -> None:
        """Send one ARP or NDP request for a VIP, and pass the answers to the `reply` callback.

        The callback runs exactly once, even if the request cannot be sent.
        """
        has_room = len(self._requests) < REQUESTS_MAX and asked.rid not in self._requests
        is_vip = any((x.interface, x.address) == (asked.interface, asked.address) for x in vips)
        if has_room and is_vip and not has_vips:
            with contextlib.suppress(OSError, ValueError):
                self._requests[asked.rid] = self._send(asked, {vip.address for vip in vips})
                wait_ns = min(asked.wait_ms, WAIT_MAX_MS) * MS
                self._loop.call_in(wait_ns, partial(self._finish, asked.rid))
                return
        self._reply(AddressResolved(asked.rid, was_sent=False, claims=()))

    def retire(self) -> None:
        """Close the sockets soon, because this node now holds the VIPs and does not need them.

        If the guardian were killed, each open packet socket would delay its exit by an RCU grace
        period.
        """
        if self._sockets:
            self._loop.call_in(WAIT_MAX_MS * MS, self._close)

    def _close(self) -> None:
        if self._requests or self._jobs.is_busy:
            return
        unused, self._sockets, self._filtered = self._sockets, {}, {}

        def close() -> str:
            for listener in unused.values():
                listener.close()
            return ""

        self._jobs.run(close, lambda _: None)

    def _send(self, asked: ResolveAddress, vips: set[str]) -> _Request:
        family = family_of(asked.address)
        ether_type = arp.ETH_ARP if family == socket.AF_INET else arp.ETH_IPV6
        packed = socket.inet_pton(family, asked.address)
        source = source_for(asked.interface, packed, 0, is_routed=asked.is_routed)
        is_vip = socket.inet_ntop(family, source.packed) in vips
        frame = arp.request(source.mac, bytes(len(packed)) if is_vip else source.packed, packed)
        listener = self._listening(ether_type, packed)
        self._read()  # earlier frames are not answers to this request
        listener.sendto(frame, (asked.interface, ether_type))
        # The kernel reports frames with the primary name of their interface.
        primary = socket.if_indextoname(socket.if_nametoindex(asked.interface))
        return _Request(primary, packed, set())

    def _listening(self, ether_type: int, packed: bytes) -> socket.socket:
        if ether_type not in self._sockets:
            kind, protocol = socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.htons(ether_type)
            self._sockets[ether_type] = socket.socket(socket.AF_PACKET, kind, protocol)
        if packed not in self._filtered.get(ether_type, ()):
            awaited = (request.packed for request in self._requests.values())
            wanted = {packed, *(other for other in awaited if len(other) == len(packed))}
            attach_filter(self._sockets[ether_type], arp.claim_filter(list(wanted)))
            self._filtered[ether_type] = wanted
        return self._sockets[ether_type]

    def _read(self) -> None:
        for ether_type, listener in self._sockets.items():
            parse = arp.parse_claim if ether_type == arp.ETH_ARP else arp.parse_advertisement
            with contextlib.suppress(OSError):  # no frame is left
                for _ in range(FRAMES_MAX):
                    frame, (interface, _, packet_type, *_) = listener.recvfrom(FRAME_MAX)
                    if packet_type != PACKET_OTHERHOST and (claim := parse(frame)):
                        self._record(interface, claim)

    def _record(self, interface: str, claim: arp.VipClaim) -> None:
        for request in self._requests.values():
            is_answer = (request.interface, request.packed) == (interface, claim.packed)
            if is_answer and len(request.answers) < CLAIMS_MAX:
                request.answers.add(claim)

    def _finish(self, rid: int) -> None:
        self._read()
        claims = tuple(map(arp.key_of, self._requests.pop(rid).answers))
        self._reply(AddressResolved(rid, was_sent=True, claims=claims))
