"""Executes the actions that switch a running guardian to new VIPs and hooks.

`rules.deadline` decides their order. Added VIPs must be unused, both on this host and on the
network. Those checks block, so they use their own sockets and run outside the event loop.

`ProtectedVips` keeps the safeguards' lists of VIPs up to date. The safeguards are the sockets that
reserve each VIP, the file for clean-up after a crash, the sentinel and the gate. Each must cover
every VIP that may be on an interface. `rules.deadline` decides when the lists grow and shrink.
Blocking work runs in threads.

The *sentinel* is the process that releases VIPs and resources if the guardian fails. The *gate* is
the nftables filter that blocks VIP traffic without a lease.
"""

import contextlib
import socket
from collections.abc import Callable
from typing import Final, NamedTuple, assert_never

from watchdog.guardian import directories, ledger
from watchdog.guardian.directories import tag_of
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import BackgroundJobs, EventLoop
from watchdog.guardian.network import gate
from watchdog.guardian.network.routes import RouteSet, predict
from watchdog.guardian.network.vip import VipSet, difference, missing_capabilities
from watchdog.guardian.programs import hook_start
from watchdog.guardian.programs.users import Account
from watchdog.guardian.resources import service_groups
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.actions import Input
from watchdog.guardian.rules.policy import policy_of
from watchdog.guardian.sentinel import CleanupTargets, Sentinel
from watchdog.log.line import abridged
from watchdog.plan.model import Plan, RoutePlan, VipPlan
from watchdog.timing import clock
from watchdog.timing.instant import MS, SECOND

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
        """Adopt the safeguards created at start-up: sentinel, gate and VIP reservations."""
        self._sentinel = sentinel
        self._reserved = dict(
            zip(map(directories.name_of, self._targets.vips), reserved, strict=True)
        )
        if created:
            self._adopt_gate(created)

    def check(self) -> None:
        directories.drain_connections(self._reserved.values())
        if self.gate:
            self.gate.check()

    def follow(self, plan: Plan) -> None:
        has_hooks = self._targets.has_hooks or policy_of(plan).has_hooks
        targets = self._targets._replace(has_hooks=has_hooks, log_json=plan.node.log_json)
        self._update_sentinel(targets._replace(has_services=policy_of(plan).has_services))

    def change(self, vips: tuple[VipPlan, ...], routes: tuple[RoutePlan, ...], done: Done) -> None:
        """Make the safeguards cover exactly `vips` and `routes`; pass an error or "" to `done`.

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

        self._jobs.run(lambda: ledger.write_vips(self._node.data_dir, vips, routes), on_stored)

    def close(self) -> None:
        """Delete the gate, VIP file and reservations. The VIPs must be released."""
        if self.gate:
            self._loop.forget(self.gate.fd)
            self.gate.destroy()
        if self._targets.had_vips:
            ledger.forget_vips(self._node.data_dir)
        self._reserve(())

    def _reserve(self, vips: tuple[VipPlan, ...]) -> str:
        wanted = {directories.name_of(vip): vip for vip in vips}
        missing = {name: vip for name, vip in wanted.items() if name not in self._reserved}
        try:
            self._reserved.update(
                zip(missing, directories.reserve_vips(missing.values()), strict=True)
            )
        except (directories.LockedError, OSError) as error:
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


PROBES: Final = 3
PROBE_MIN_NS: Final = 50 * MS
"""The least time to wait for another host to answer a probe for an added VIP. It can be longer than
in a failover, because no client is waiting for that VIP yet."""


class PlanChangeContext(NamedTuple):
    vips: VipSet
    routes: RouteSet
    protected: ProtectedVips
    jobs: BackgroundJobs
    log: GuardianLog
    feed: Callable[[act.Input], None]
    take: Callable[[Plan, Account | None], None]
    """Passes the new configuration and the account that runs its hooks to all other components."""


class PlanChange:
    """One reload of the VIPs and hooks. `done` receives "" or the reason for a refusal."""

    def __init__(self, old: Plan, new: Plan, context: PlanChangeContext, done: Done) -> None:
        self.is_over = False
        self._valid = old
        self._new = new
        self._context = context
        self._done = done
        self._account: Account | None = None
        self._difference = difference(old.held_vips, new.held_vips)
        self._added_routes = tuple(route for route in new.routes if route not in old.routes)

    def begin(self) -> None:
        added, removed = _describe(self._difference.added), _describe(self._difference.removed)
        new = self._new
        self._context.feed(act.PlanChangeRequested(policy_of(new), added, removed, new.takeover))

    def dry_run(self) -> None:
        """Validate the change against this host without applying it or probing the network."""

        def on_examined(why: str) -> None:
            self.is_over = True
            self._done(why)

        self._context.jobs.run(self._examine, on_examined)

    def perform(self, action: act.ChangeAction) -> None:
        context = self._context
        match action:
            case act.ProtectVips():
                context.jobs.run(self._examine, self._on_examined)
            case act.ProbeAddedVips():
                context.jobs.run(self._probe, lambda why: context.feed(act.AddedVipsProbed(why)))
            case act.SwitchVips(lifetime_s):
                context.feed(self._switch(lifetime_s))
            case act.ApplyPlan():
                self._valid = self._new
                context.take(self._new, self._account)
            case act.UnprotectVips():
                context.jobs.run(context.vips.close_retired, self._uncover)
            case act.ReplyToPlanChange(why):
                self._done(why)
            case _:
                assert_never(action)

    def _switch(self, lifetime_s: int) -> act.VipsSwitched:
        context = self._context
        switched = context.vips.switch(self._new.held_vips, lifetime_s)
        if switched.why:
            return switched
        if left := context.routes.switch(self._new.routes):
            context.log.warning("route_left", why=left)
        if lifetime_s:  # the next renewal of the VIPs reports a failure
            context.routes.add(after_readding=bool(self._difference.removed))
        return switched

    def _examine(self) -> str:
        """Return why the new hooks, VIPs or routes cannot work on this host, or "". May block."""
        self._account = hook_start.user_of(self._new)
        user = self._new.hooks.user
        if user != self._valid.hooks.user and user and not self._account:
            return f"hooks.user: there is no user {user}; create it, or name another one"
        if why := self._hook_problem():
            return why
        is_first = self._new.node.has_runner and not self._valid.node.has_runner
        if is_first and not self._new.node.is_witness and (why := service_groups.provide()):
            return why
        for vip in self._difference.fresh:
            if directories.is_reserved(vip):
                return str(directories.vip_taken(vip))
        why = _local_problem(self._difference.added, self._difference.fresh)
        return why or self._route_problem()

    def _route_problem(self) -> str:
        found = predict(self._new.routes, self._new.held_vips)
        return next((str(one) for one in found if one.route in self._added_routes), "")

    def _hook_problem(self) -> str:
        """Return why a changed escalation or de-escalation hook cannot be run, or ""."""
        if self._new.node.is_witness:
            return ""
        old, new = self._valid.hooks, self._new.hooks
        for was, argv in ((old.escalation, new.escalation), (old.de_escalation, new.de_escalation)):
            is_changed = (was, old.user) != (argv, new.user)
            if argv and is_changed and (why := hook_start.problem(self._new, argv, self._account)):
                return why
        return ""

    def _on_examined(self, why: str) -> None:
        if why or not (self._difference.added or self._added_routes):
            self._on_covered(why)
            return
        self._context.protected.change(
            self._valid.held_vips + self._difference.added,
            self._valid.routes + self._added_routes,
            self._on_covered,
        )

    def _on_covered(self, why: str) -> None:
        self._context.feed(
            act.VipsProtected(why, has_gate=self._context.protected.gate is not None)
        )

    def _probe(self) -> str:
        routed = self._new.routed
        announced = tuple(vip for vip in self._difference.added if vip.address not in routed)
        return _network_conflict(announced, self._new.timing.probe_ns)

    def _uncover(self, _: str) -> None:
        self._context.protected.change(
            self._valid.held_vips, self._valid.routes, self._on_uncovered
        )

    def _on_uncovered(self, why: str) -> None:
        if why:
            log = self._context.log
            log.warning("vips_not_released", why=why)
        self.is_over = True
        self._context.feed(act.VipsUnprotected())


def _describe(vips: tuple[VipPlan, ...]) -> str:
    return abridged([f"{vip.address}/{vip.prefix} on {vip.interface}" for vip in vips])


def _local_problem(added: tuple[VipPlan, ...], fresh: tuple[VipPlan, ...]) -> str:
    """Return why the `added` VIPs cannot be used on this host, or "".

    `fresh` is the subset whose addresses were not VIPs before, and so must not be present yet.
    """
    missing = missing_capabilities() if added else []
    if missing:
        return f"a VIP needs {' and '.join(missing)}: grant that, and restart the daemon"
    with contextlib.closing(VipSet.unwatched(added)) as vips:
        if why := vips.problem():
            return why
        vips.set_vips(fresh)
        if not vips.present():
            return ""
    for vip in fresh:
        with contextlib.closing(VipSet.unwatched((vip,))) as one:
            present = one.present()
        if present < 0:
            return "the addresses of this machine cannot be listed; try again"
        if present:
            return (
                f"{vip.address} ([vip.{vip.name}]) is already an address of this machine: remove "
                f"it (`ip addr del`), or choose another one"
            )
    return ""


def _network_conflict(vips: tuple[VipPlan, ...], probe_ns: int) -> str:
    """Probe the network for `vips`. Return a description of a conflict or an error, or ""."""
    readers: dict[int, Callable[[], None]] = {}
    claims: list[str] = []
    client = VipSet(
        vips, readers.__setitem__, readers.__delitem__, lambda how, _: claims.append(how)
    )
    with contextlib.closing(client):
        for _ in range(PROBES):
            why = client.probe()
            if why:
                return f"cannot ask whether another machine has an added VIP: {why}"
            clock.pause(max(probe_ns, PROBE_MIN_NS) / SECOND)
            for read in list(readers.values()):
                read()
            if claims:
                return (
                    f"another machine answers for an added VIP: {claims[0]}; remove the address "
                    f'there, or set cluster.on_conflict = "takeover"'
                )
    return ""
