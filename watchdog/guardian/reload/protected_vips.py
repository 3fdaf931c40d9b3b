"""Keeps the safeguards' lists of VIPs up to date when a reload changes the VIPs.

The safeguards are the sockets that reserve each VIP, the file for clean-up after a crash, the
backup process and the nftables filter. Each must cover every VIP that may be on an interface.
`rules.plan_transition` decides when the lists grow and shrink. Blocking work runs in threads.
"""

import socket
from collections.abc import Callable

from watchdog.guardian.background_jobs import BackgroundJobs
from watchdog.guardian.backstops.sentinel import Sentinel
from watchdog.guardian.backstops.shared_page import CleanupTargets
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.network import gate
from watchdog.guardian.rules.actions import Input
from watchdog.guardian.rules.policy import policy_of
from watchdog.guardian.storage import locks, stored_vips
from watchdog.guardian.storage.directories import tag_of
from watchdog.plan.model import Plan, RoutePlan, VipPlan

Done = Callable[[str], None]


class ProtectedVips:
    """The VIPs that are blocked and cleaned up if the guardian fails. Call `begin` first."""

    def __init__(
        self,
        plan: Plan,
        loop: EventLoop,
        log: GuardianLog,
        feed: Callable[[Input], None],
        jobs: BackgroundJobs,
    ) -> None:
        self.gate: gate.Gate | None = None
        self._node = plan.node
        self._loop = loop
        self._log = log
        self._feed = feed
        self._jobs = jobs
        self._targets = CleanupTargets(
            plan.held_vips,
            policy_of(plan).has_hooks,
            plan.has_gated_traffic,
            plan.node.log_json,
            routes=plan.routes,
        )
        self._is_gate_tried = plan.has_gated_traffic or plan.node.gate == "none"
        self._is_complete = True
        """False if a failed update may have left the safeguards with different VIP lists."""
        self._sentinel: Sentinel | None = None
        self._reserved: dict[str, socket.socket] = {}

    def begin(
        self,
        sentinel: Sentinel | None,
        created: gate.Gate | None,
        reserved: tuple[socket.socket, ...],
    ) -> None:
        """Store the safeguards created at start-up: backup process, filter and VIP reservations."""
        self._sentinel = sentinel
        self._reserved = dict(zip(map(locks.name_of, self._targets.vips), reserved, strict=True))
        if created:
            self._adopt_gate(created)

    def check(self) -> None:
        locks.drain_connections(self._reserved.values())
        if self.gate:
            self.gate.check()

    def follow(self, plan: Plan) -> None:
        has_hooks = self._targets.has_hooks or policy_of(plan).has_hooks
        targets = self._targets._replace(has_hooks=has_hooks, log_json=plan.node.log_json)
        self._update_sentinel(targets._replace(has_services=policy_of(plan).has_services))

    def change(self, vips: tuple[VipPlan, ...], routes: tuple[RoutePlan, ...], done: Done) -> None:
        """Make the safeguards cover exactly these, then call `done` with an error or "".

        Other VIPs and routes must already be removed.
        """
        is_gated = vips == self._targets.vips and self._is_complete
        if is_gated and routes == self._targets.routes:
            done("")
            return
        why = self._reserve(vips)
        if why:
            done(why)
            return
        self._update_sentinel(self._targets._replace(vips=vips, routes=routes, had_vips=True))

        def on_stored(problem: str) -> None:
            if is_gated:
                on_gated(problem)
                return
            # Even after an error, nftables must stop blocking an address that is no longer a VIP.
            self._change_gate(vips, lambda gate_error: on_gated(problem or gate_error))

        def on_gated(problem: str) -> None:
            self._is_complete = not problem
            done(problem)

        self._jobs.run(lambda: stored_vips.write(self._node.data_dir, vips, routes), on_stored)

    def end(self) -> None:
        """Delete the nftables filter, VIP file and reservations. The VIPs must be released."""
        if self.gate:
            self._loop.forget(self.gate.fd)
            self.gate.end()
        if self._targets.had_vips:
            stored_vips.forget(self._node.data_dir)
        self._reserve(())

    def _reserve(self, vips: tuple[VipPlan, ...]) -> str:
        wanted = {locks.name_of(vip): vip for vip in vips}
        missing = {name: vip for name, vip in wanted.items() if name not in self._reserved}
        try:
            self._reserved.update(zip(missing, locks.reserve_vips(missing.values()), strict=True))
        except (locks.LockedError, OSError) as error:
            return str(error)
        for name in self._reserved.keys() - wanted.keys():
            self._reserved.pop(name).close()
        return ""

    def _update_sentinel(self, targets: CleanupTargets) -> None:
        self._targets = targets
        if self._sentinel:
            self._sentinel.assign(targets)

    def _change_gate(self, vips: tuple[VipPlan, ...], done: Done) -> None:
        if self.gate:
            self.gate.change(vips, done)
        elif vips and not self._is_gate_tried:
            self._make_gate(vips, done)
        else:
            done("")

    def _make_gate(self, vips: tuple[VipPlan, ...], done: Done) -> None:
        created: gate.Gate | None = None

        def make() -> str:
            nonlocal created
            created, why = gate.attempt(vips, tag_of(self._node.data_dir), self._node.scheduling)
            return why

        def on_created(why: str) -> None:
            if created:
                self._adopt_gate(created)
            elif self._node.gate == "nft":
                done(gate.REQUIRED.format(why=why))
                return
            else:
                self._is_gate_tried = True
                self._log.warning("gate_unavailable", why=gate.UNAVAILABLE.format(why=why))
            done("")

        self._jobs.run(make, on_created)

    def _adopt_gate(self, created: gate.Gate) -> None:
        self.gate = created
        self._loop.watch(created.fd, lambda: created.read_replies(self._feed))
