"""Keeps the backstops' VIP lists current: reservations, stored list, sentinel and kernel gate.

Each must include every VIP that may be on an interface. `rules.plan_transition` decides when the
lists grow and shrink. Blocking work runs as a background job or in the gate's thread.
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
from watchdog.plan.model import Plan, VipPlan

Done = Callable[[str], None]


class ProtectedVips:
    """The set of VIPs that the backstops cover. Call `begin` before any other method."""

    def __init__(
        self,
        plan: Plan,
        loop: EventLoop,
        log: GuardianLog,
        feed: Callable[[Input], None],
        errands: BackgroundJobs,
    ) -> None:
        self.gate: gate.Gate | None = None
        self._node = plan.node
        self._loop = loop
        self._log = log
        self._feed = feed
        self._errands = errands
        self._duties = CleanupTargets(
            plan.held_vips, policy_of(plan).has_hooks, bool(plan.held_vips), plan.node.log_json
        )
        self._is_gate_tried = bool(plan.held_vips) or plan.node.gate == "none"
        self._is_complete = True
        """False if a failed update may have left a backstop with different VIPs."""
        self._sentinel: Sentinel | None = None
        self._reserved: dict[str, socket.socket] = {}

    def begin(
        self, sentinel: Sentinel | None, made: gate.Gate | None, reserved: tuple[socket.socket, ...]
    ) -> None:
        """Adopt the backstops created at start-up. `reserved` has one socket per VIP, in order."""
        self._sentinel = sentinel
        self._reserved = dict(zip(map(locks.name_of, self._duties.vips), reserved, strict=True))
        if made:
            self._take_gate(made)

    def check(self) -> None:
        """Drain the reservation sockets and verify the gate. Call about once a second."""
        locks.drop_askers(self._reserved.values())
        if self.gate:
            self.gate.check()

    def follow(self, plan: Plan) -> None:
        """Pass the hooks and the log format of a new plan to the sentinel."""
        has_hooks = self._duties.has_hooks or policy_of(plan).has_hooks
        self._tell_sentinel(self._duties._replace(has_hooks=has_hooks, log_json=plan.node.log_json))

    def change(self, vips: tuple[VipPlan, ...], done: Done) -> None:
        """Cover exactly `vips`; all others must be gone. `done` receives an error message or ""."""
        if vips == self._duties.vips and self._is_complete:
            done("")
            return
        why = self._reserve(vips)
        if why:
            done(why)
            return
        self._tell_sentinel(self._duties._replace(vips=vips, had_vips=True))

        def on_stored(fault: str) -> None:
            # Even after an error, the gate must stop blocking an address that is no longer a VIP.
            self._change_gate(vips, lambda gate_fault: on_gated(fault or gate_fault))

        def on_gated(fault: str) -> None:
            self._is_complete = not fault
            done(fault)

        self._errands.run(lambda: stored_vips.write(self._node.data_dir, vips), on_stored)

    def end(self) -> None:
        """Delete the gate, the stored list and the reservations. Call at exit, after teardown."""
        if self.gate:
            self._loop.forget(self.gate.fd)
            self.gate.end()
        if self._duties.had_vips:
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

    def _tell_sentinel(self, duties: CleanupTargets) -> None:
        self._duties = duties
        if self._sentinel:
            self._sentinel.assign(duties)

    def _change_gate(self, vips: tuple[VipPlan, ...], done: Done) -> None:
        if self.gate:
            self.gate.change(vips, done)
        elif vips and not self._is_gate_tried:
            self._make_gate(vips, done)
        else:
            done("")

    def _make_gate(self, vips: tuple[VipPlan, ...], done: Done) -> None:
        made: gate.Gate | None = None

        def make() -> str:
            nonlocal made
            made, why = gate.attempt(vips, tag_of(self._node.data_dir), self._node.scheduling)
            return why

        def on_made(why: str) -> None:
            if made:
                self._take_gate(made)
            elif self._node.gate == "nft":
                done(gate.REQUIRED.format(why=why))
                return
            else:
                self._is_gate_tried = True
                self._log.warning("gate_unavailable", why=gate.MISSED.format(why=why))
            done("")

        self._errands.run(make, on_made)

    def _take_gate(self, made: gate.Gate) -> None:
        self.gate = made
        self._loop.watch(made.fd, lambda: made.take_answers(self._feed))
