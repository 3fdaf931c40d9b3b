"""Records when each node last served clients, and takes this node's part in a drill.

A *drill* (`quorumdog drill`) moves the service to each standby in turn to test it. Every node
answers the drill's requests for probes, and remembers whether it has failed the drill itself.

A coordinator counts as serving once it has been ready for `PROVEN_S` without an outage, or has
passed a drill. The nodes exchange these times. Only standbys write them to disk periodically: a
process cannot exit while a thread waits for a disk, and a coordinator's late exit delays a
failover.

On the coordinator, this module also tells the election which standbys would fail as successors.
"""

import asyncio
import contextlib
import ipaddress
import threading
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final

from watchdog.core.events import (
    Event,
    FactReported,
    LinkClosed,
    MessageReceived,
    SuccessorsAssessed,
)
from watchdog.core.messages import Hello
from watchdog.core.readiness import drill as rules
from watchdog.core.readiness.network import LinkFact, links_of
from watchdog.core.readiness.probes import ProbeKey, pack
from watchdog.core.status import CoreStatus
from watchdog.plan.model import NO_PROBES, Plan, VipPlan
from watchdog.shell.inbox import Inbox
from watchdog.shell.probes.observer import probe_router, probe_service, run_all
from watchdog.status import facts, services, switchover
from watchdog.status.drill import PROVEN_S, SELF_REPORT, SERVED, DrillFact, Retest, ServedFact
from watchdog.status.parse import normalize
from watchdog.status.reply import StatusReply
from watchdog.system import private_file, tcp_sockets
from watchdog.timing import clock

FILE_NAME: Final = "last-served"
IDLE_S: Final = 10.0
STANDBY_IDLE_S: Final = 60.0
GAP_S: Final = 0.5
DRILL_GAP_S: Final = 0.05
SAVE_S: Final = 600
"""The interval at which a standby writes to disk that the coordinator is still serving."""
AHEAD_MAX_S: Final = 60
"""A timestamp that is further in the future than this is ignored.

The latest timestamp of a node wins, so a value from a wrong clock would hide all correct values.
"""
HOST_PORTS: Final = (22, 111, 5355, 9100)
"""Ports that a drill ignores unless bound to a VIP: SSH, rpcbind, LLMNR, the node exporter."""
DYNAMIC_PORTS: Final = 32768
"""The first ephemeral port. Such ports differ between nodes, so a drill does not compare them."""
UDP_SERVICES: Final = frozenset((53, 67, 69, 443, 500, 514, 1194, 1812, 4500, 5060))
"""DNS, DHCP, TFTP, QUIC, IKE, syslog, OpenVPN, RADIUS and SIP. Other ports may be a client's."""
PORTS_MAX: Final = 32
RESULTS_SIZE_MAX: Final = facts.SIZE_MAX - 100


class ServingMonitor:
    """Tracks when each node last served, and answers the requests of a running drill.

    `refresh` fetches the latest results of the health checks, for the next call of `status`.
    """

    def __init__(
        self,
        plan: Callable[[], Plan],
        inbox: Inbox,
        core: Callable[[], CoreStatus],
        status: Callable[[], StatusReply],
        refresh: Callable[[], Awaitable[None]],
        retest: Callable[[], Awaitable[Retest]],
    ) -> None:
        self._plan = plan
        self._inbox = inbox
        self._core = core
        self._status = status
        self._refresh = refresh
        self._retest = retest
        self._file = Path(plan().node.data_dir, FILE_NAME)
        self._own = _load(self._file)
        self._saved, self._saved_s = self._own.copy(), 0
        self._writer: threading.Thread | None = None
        self._server: str | None = None
        self._ready_s: float | None = None
        """The time since which this node has been a ready coordinator with no outage, or None."""
        self._has_failed_here = False
        """True if this node has failed a drill and has been the coordinator ever since.

        The failure is then not cleared after PROVEN_S, because nothing shows that it was repaired.
        """
        self._drill_id = 0
        self._answered: DrillFact | None = None
        self._results: dict[str, str] = {}
        """The results of this node's probes for the drill's latest request."""
        self._before: StatusReply | None = None
        """The status from before this node took over in the current drill."""
        self._published = {SELF_REPORT: b""}
        self._assessed = SuccessorsAssessed()
        self._hellos: dict[str, Hello] = {}
        self._changed = asyncio.Event()

    def observe(self, event: Event) -> None:
        if isinstance(event, (FactReported, LinkClosed)):
            self._changed.set()
        elif isinstance(event, MessageReceived) and isinstance(event.message, Hello):
            # Peers repeat their Hello. Only the coordinator also judges what changes without one.
            is_repeated = self._hellos.get(event.peer) is event.message
            self._hellos[event.peer] = event.message
            if not is_repeated or event.message.leader == self._plan().node.name:
                self._changed.set()

    def times(self) -> dict[str, int]:
        """Return the Unix time at which each node last served, if it ever did."""
        return self._own["times"] | ({self._server: _now_s()} if self._server else {})

    async def run(self) -> None:
        while True:
            self._changed.clear()
            core = self._core()
            await self._judge_self(core)
            self._merge_times(core)
            self._publish(SERVED, _encoded(self._own))
            self._save()
            await asyncio.sleep(DRILL_GAP_S if self._drill_id else GAP_S)
            is_proving = self._ready_s is not None and not (self._server or self._own["failure"])
            idle_s = STANDBY_IDLE_S if self._server and not self._own["is_serving"] else IDLE_S
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(GAP_S if self._drill_id or is_proving else idle_s):
                    await self._changed.wait()

    async def _judge_self(self, core: CoreStatus) -> None:
        own, me = self._own, self._plan().node.name
        drills = {one["id"]: one for one in rules.running(core["nodes"]).values()}
        if self._drill_id not in drills:  # of two drills, the first one that is seen here runs
            self._drill_id = min(drills, default=0)
        drill, is_leading = drills.get(self._drill_id), core["coordinator"] == me
        body = self._status() if is_leading else None
        self._assess_successors(body)
        if drill and drill["node"] == me:
            own["failure"], own["is_serving"] = drill["failure"], drill["failure"] is None
            self._has_failed_here = drill["failure"] is not None
        self._has_failed_here &= is_leading
        if not body or not body["coordinator_ready"] or self._has_failed_here or rules.outage(body):
            own["is_serving"], self._ready_s = False, None
        elif self._ready_s is None:
            self._ready_s = asyncio.get_running_loop().time()
        elif not drill and asyncio.get_running_loop().time() - self._ready_s >= PROVEN_S:
            missed = own["failure"]["ports"] if own["failure"] else []
            if not missed or set(missed) <= set(_ports(self._plan())):
                own["failure"], own["is_serving"] = None, True
        answer = await self._answer(drill, is_leading=is_leading) if drill else b""
        self._publish(SELF_REPORT, answer)

    def _assess_successors(self, body: StatusReply | None) -> None:
        unfit = switchover.obstacles(body) if body else {}
        event = SuccessorsAssessed(tuple((name, one["text"]) for name, one in unfit.items()))
        if event != self._assessed:
            self._assessed = event
            self._inbox.put_local(event)

    async def _answer(self, drill: DrillFact, *, is_leading: bool) -> bytes:
        report: dict[str, object] = {"id": drill["id"], "round": drill["round"]}
        if (drill["retest"] or not is_leading) and drill == self._answered:
            return self._published[SELF_REPORT]
        await self._refresh()
        body = normalize(self._status())
        if not (is_leading and self._answered and self._answered["id"] == drill["id"]):
            self._before = body
        if drill["retest"]:
            self._answered = drill
            return facts.encode(report | {"retest": await self._retest()})
        if is_leading:
            report |= _describe(self._plan(), self._before or body, body)
            report["forwards"] = any(x["forwards"] for x in _own_links(self._plan(), self._core()))
        if drill != self._answered:
            self._results = await (
                _probe_routers(self._plan(), drill, self._core())
                if is_leading
                else _probe(self._plan(), drill)
            )
        self._answered = drill
        return facts.encode(report | {"results": self._results})

    def _merge_times(self, core: CoreStatus) -> None:
        known = {row["name"]: facts.read(row["facts"], SERVED, ServedFact) for row in core["nodes"]}
        known[self._plan().node.name] = self._own
        leader, now_s = known.get(core["coordinator"] or ""), _now_s()
        server = core["coordinator"] if leader and leader["is_serving"] else None
        seen = [pair for fact in known.values() if fact for pair in fact["times"].items()]
        if server != self._server:
            seen += [(name, now_s) for name in (self._server, server) if name]
        self._server = server
        self._own["times"] = {
            name: at_s
            for name, at_s in sorted(seen)
            if name in known and at_s <= now_s + AHEAD_MAX_S
        }

    def _publish(self, topic: str, data: bytes) -> None:
        if self._published.get(topic) != data:
            self._published[topic] = data
            self._inbox.put_local(FactReported(topic, data))

    def _save(self) -> None:
        own, saved = self._own, self._saved
        is_due = own["times"] != saved["times"] or abs(_now_s() - self._saved_s) >= SAVE_S
        is_standby = self._server is not None and not own["is_serving"]
        is_busy = self._writer is not None and self._writer.is_alive()
        if not is_busy and (own["failure"] != saved["failure"] or (is_due and is_standby)):
            self._saved, self._saved_s = own.copy(), _now_s()
            data = _encoded({"is_serving": False, "times": self.times(), "failure": own["failure"]})
            self._writer = threading.Thread(
                target=_store, args=(self._file, data), name=FILE_NAME, daemon=True
            )
            self._writer.start()


def _probed_vips(plan: Plan, drill: DrillFact) -> list[tuple[int, VipPlan]]:
    named = plan.vip_probes or {}
    vips = {vip.address: vip for vip in plan.vips if NO_PROBES not in named.get(vip.name, ())}
    return [(number, vips[one]) for number, one in enumerate(drill["vips"]) if one in vips]


async def _probe(plan: Plan, drill: DrillFact) -> dict[str, str]:
    probes = {
        ProbeKey(number, target): partial(probe_service, vip, target, checks_expiry=True)
        for number, vip in _probed_vips(plan, drill)
        for target in drill["targets"]
        if target != rules.ROUTER
    }
    return pack(await run_all(probes), RESULTS_SIZE_MAX)


def _own_links(plan: Plan, core: CoreStatus) -> list[LinkFact]:
    own = next(row["facts"] for row in core["nodes"] if row["name"] == plan.node.name)
    return [*links_of(own).values()]


async def _probe_routers(plan: Plan, drill: DrillFact, core: CoreStatus) -> dict[str, str]:
    if rules.ROUTER not in drill["targets"]:
        return {}
    probes = {
        ProbeKey(number, rules.ROUTER): partial(probe_router, vip, router, link["address"])
        for link in _own_links(plan, core)
        for router in link["routers"][:1]
        for number, vip in _probed_vips(plan, drill)
        if vip.interface == link["interface"] and (":" in router) == (vip.family == 6)
    }
    return pack(await run_all(probes), RESULTS_SIZE_MAX)


def _describe(plan: Plan, before: StatusReply, body: StatusReply) -> dict[str, object]:
    """Return what the coordinator tells a drill about itself: ports, timeouts and failures.

    `before` is the `status` reply from before it took over, and `body` is the current reply.
    """
    checks, managed = plan.node.lifecheck.checks, plan.node.services
    periods_ms = [one.start_delay_ms + one.every_ms for check in checks for one in check.probes]
    periods_ms += [min(m.every_ms for m in one.monitors) for one in managed if one.monitors]
    parts = {"escalation hook": bool(plan.hooks.escalation), "checks": bool(checks)}
    parts |= {f"service {one['name']}": services.is_up(one) for one in services.services(body)}
    failed = rules.failed_service(before, body, plan.node.name)
    return {
        "ports": _ports(plan),
        "udp_ports": _udp_ports(plan),
        "has_fence": plan.node.fence is not None,
        "hold_s": max(periods_ms, default=0) / 1000,
        "parts": rules.shortened(", ".join(filter(parts.get, parts))),
        "move_timeout_s": max(body["hook_timeout_s"], body["handover_timeout_s"]),
        "has_failed": bool(failed),
        "doubt": rules.shortened(failed or rules.doubtful_check(body)),
    }


def _ports(plan: Plan) -> list[int]:
    """Return the TCP ports of the servers that clients may be using at a VIP."""
    node, http = plan.node, plan.node.http
    excluded = {*HOST_PORTS, *(x.port for x in (*node.members, http, http and http.agent) if x)}
    vips = {ipaddress.ip_address(vip.address).packed for vip in plan.vips}
    ports = set()
    with contextlib.suppress(OSError):
        for address, port in tcp_sockets.listeners() if vips else ():
            if address in vips or not (any(address) or port >= DYNAMIC_PORTS or port in excluded):
                ports.add(port)
    return sorted(ports)[:PORTS_MAX]


def _udp_ports(plan: Plan) -> list[int] | None:
    vips = {ipaddress.ip_address(vip.address).packed for vip in plan.vips}
    try:
        bound = [*tcp_sockets.udp_listeners()] if vips else []
    except OSError:
        return None
    return sorted({port for at, port in bound if at in vips or not any(at)} & UDP_SERVICES)


def _now_s() -> int:
    return clock.wall_ms() // 1000


def _encoded(fact: ServedFact) -> bytes:
    """Encode when each node last served. The oldest times are dropped if the result is too long."""
    times = sorted(fact["times"].items(), key=lambda pair: pair[1])
    attempts = (facts.encode({**fact, "times": dict(times[at:])}) for at in range(len(times) + 1))
    return next(filter(None, attempts), b"")


def _load(file: Path) -> ServedFact:
    stored = None
    with contextlib.suppress(OSError):
        stored = facts.read({SERVED: private_file.read(file, facts.SIZE_MAX)}, SERVED, ServedFact)
    return stored or {"is_serving": False, "times": {}, "failure": None}


def _store(file: Path, data: bytes) -> None:
    with contextlib.suppress(OSError):  # the self-test reports a bad disk
        private_file.replace(file, data)
