"""The service runner: the process that starts, monitors and stops services, and fences nodes.

`ServicePlanner` makes the decisions, and each service has a `ServiceWorker` that calls its agent.
`ServiceRunner` connects them with the election, the state file and the log. Services outlive this
process, so it leaves files below /run from which it continues after a restart.
"""

import asyncio
import contextlib
import json
import os
import zlib
from collections.abc import Callable, Coroutine, Iterable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from watchdog.child.packets import VipsWanted
from watchdog.child.resource_api import NO_VIEW, ElectionView, NodeChannel, ResourceReport
from watchdog.conditions.model import Report
from watchdog.guardian.resources.service_groups import ServiceGroups
from watchdog.log.writer import LogWriter
from watchdog.plan.codec import decode, encode, fields_of
from watchdog.plan.model import Plan
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.calls import AgentContext
from watchdog.resources.agents.systemd import UnitLinks
from watchdog.resources.process import ManagerContext
from watchdog.resources.services.fence_device import FenceDevice, configured_addresses
from watchdog.resources.services.installation import InstallationCheck
from watchdog.resources.services.ocf_environment import OcfEnvironment, fits_state_file
from watchdog.resources.services.phase_log import RunnerPhaseLog
from watchdog.resources.services.rules import (
    commands,
    drbd,
    events,
    payload,
    phases,
    reloading,
    summary,
)
from watchdog.resources.services.rules.outside_restart import OutsideEvidence
from watchdog.resources.services.rules.payload import (
    DataRank,
    RunnerInputs,
    ServicesPayload,
    orders_of,
)
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.state import AgentJob, OutsideRestart, ServiceState
from watchdog.resources.services.rules.unit_order import UnitOrder
from watchdog.resources.services.suspect_file import SuspectFile
from watchdog.resources.services.system_shutdown import ShutdownBarrier
from watchdog.resources.services.units import UnitDropIns
from watchdog.resources.services.worker import ServiceWorker
from watchdog.status import alarm_fields
from watchdog.system import bounded
from watchdog.system.slot_file import SlotFile
from watchdog.timing import clock


class DefinitionFile:
    """Stores the definitions of the services that may be running, for the next service runner.

    That process must stop a removed or changed service as it was started, although it receives only
    the new configuration. The file is below /run, because no service survives a reboot. It belongs
    to the daemon with `data_dir`, and only root can read it, as parameters may be passwords.
    """

    def __init__(self, directory: str, data_dir: str) -> None:
        self._path = Path(directory, "definitions.json")
        self._data_dir = data_dir

    def read(self) -> list[ServicePlan]:
        """Return the stored definitions in start order; [] if there is no usable file."""
        try:
            stored = json.loads(bounded.read_text(self._path))
            rows = stored["services"] if stored["data_dir"] == self._data_dir else []
            plans = [decode(ServicePlan, row, stored["options"]) for row in rows]
        except (OSError, ValueError, LookupError, TypeError):
            return []
        names = {plan.name for plan in plans}
        return [replace(x, after=tuple(name for name in x.after if name in names)) for x in plans]

    def write(self, plans: Iterable[ServicePlan]) -> None:
        """Replace the stored definitions atomically. Raises OSError."""
        if not (listed := list(plans)):
            self._path.unlink(missing_ok=True)
            return
        options = {
            f"service.{plan.name}.{field.option.key}": getattr(plan, field.name)
            for plan in listed
            for field in fields_of(ServicePlan)
            if field.option and field.is_in_options
        }
        stored = {"data_dir": self._data_dir, "services": [*map(encode, listed)]}
        self._path.parent.mkdir(exist_ok=True)
        new = self._path.with_suffix(".new")
        with os.fdopen(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
            json.dump(stored | {"options": options}, file)
        new.replace(self._path)


class RankFile:
    """Remembers how recent each promotable service's data is, across restarts of the daemon.

    The state file survives a reboot, but is written in the background, so it cannot be trusted to
    tell whether an instance has restarted and lost unsaved data. This file below /run has that
    information too, and is written before the next agent action begins.
    """

    def __init__(self, directory: str) -> None:
        self._path = Path(directory, "ranks")
        self._written: Mapping[str, DataRank] | None = None

    def restore(self, stored: ServicesPayload) -> ServicesPayload:
        """Return `stored`, the state file's contents, with the more recent ranks of this file."""
        found = None
        with contextlib.suppress(OSError, ValueError):
            found = payload.read(bounded.read_text(self._path))
        ranks = found.ranks if found else {}
        return stored._replace(ranks={x: ranks.get(x, rank) for x, rank in stored.ranks.items()})

    def write(self, ranks: Mapping[str, DataRank]) -> None:
        """Write `ranks` to the file if they have changed, ignoring errors.

        The file is overwritten in place, so that an incomplete write leaves an invalid file instead
        of outdated ranks.
        """
        if ranks != self._written:
            with contextlib.suppress(OSError):
                self._path.parent.mkdir(parents=True, exist_ok=True)
                self._path.write_text(ServicesPayload(ranks=ranks).text)
                self._written = ranks


JOURNAL_DELAY_S: Final = 0.5
"""The delay before the journal of a failed unit is read. Reading must not hold up the restart, and
journald needs time to store the lines."""


class AdministrationTracker:
    """Keeps track of service restarts by administrators or packages, which are not failures."""

    def __init__(
        self, planner: ServicePlanner, workers: Mapping[str, ServiceWorker], log: LogWriter
    ) -> None:
        self._planner = planner
        self._workers = workers
        self._log = log

    def step(self) -> None:
        running = self._running()
        for name, service in self._planner.services.items():
            watch = self._workers[name].outside
            watch.is_paused = self._planner.election.is_paused
            needs = set(service.plan.after)
            for other in reversed([*self._planner.services.values()]):
                needs.update(other.plan.after if other.plan.name in needs else ())
            watch.dependencies = [self._workers[x].outside for x in needs if x in running]
            found = (
                OutsideRestart(watch.waiting, watch.wants_start)
                if name in running
                else OutsideRestart()
            )
            if found != service.outside:
                self._planner.apply(name, found)
            if found.wants_start:
                blocker = self._planner.in_place_blocker(self._planner.services[name])
                watch.start_blocker = blocker.text if blocker else ""

    async def is_restarting(self, within_ms: int) -> bool:
        """Return True during a service's restart outside quorumdog, and for `within_ms` after it.

        Schedules a monitor job for each restart that this call discovers.
        """
        watches = {name: self._workers[name].outside for name in self._running()}
        if any(watch.is_recent(within_ms) for watch in watches.values()):
            return True
        found = await asyncio.gather(*(watch.evidence() for watch in watches.values()))
        names = [name for name, x in zip(watches, found, strict=True) if x != OutsideEvidence.NONE]
        for name, service in self._running().items():
            if name in names and not watches[name].waiting:
                self._planner.apply(name, service.examination())
        return bool(names) or any(watch.is_recent(within_ms) for watch in watches.values())

    async def add_log_line(self, name: str, why: str, worker: ServiceWorker) -> None:
        """Append the most relevant journal line of a failed unit to the service's error text."""
        status, worker.failed_unit = worker.failed_unit, None
        if status is None:
            return
        await asyncio.sleep(JOURNAL_DELAY_S)
        if line := await worker.agent.log_line(status):
            self._log.warning("service_output", service=name, text=line)
            if (service := self._planner.services.get(name)) and service.why == why:
                self._planner.apply(name, events.Explained(f"{why}: {line}", service.failed_action))

    def _running(self) -> dict[str, ServiceState]:
        services = self._planner.services.items()
        return {name: x for name, x in services if x.can_adopt and x.is_up and not x.is_changing}


# --- the main loop

TICK_S: Final = 0.25
HUNG_MS: Final = 5_000
RECOVERY_MS: Final = 2_000
"""After this process has not run for `HUNG_MS`, it may need this long to get a current view."""
SAVE_RETRY_S: Final = 5.0
LINGER_S: Final = 2.0
"""How long the helper processes of an agent call may outlive their service."""
REPLICATION_TIMEOUT_MS: Final = 2_000
"""How long the reply to an operator command waits for the other nodes to confirm it."""
REPLICATION_POLL_S: Final = 0.02
FENCE_KEY: Final = ""
"""The task key of the fence agent; other tasks are keyed by service name."""

Work = Coroutine[Any, Any, None]


class ServiceRunner:
    """Manages the services of one node."""

    def __init__(self, context: ManagerContext, groups: ServiceGroups) -> None:
        node, log = context.plan.node, context.log
        self._node, self._groups, self._guardian, self._log = node, groups, context.guardian, log
        file = self._file = SlotFile(context.state_fd, node.cluster_id, node.name)
        data, problem = file.read()
        if problem:
            log.error("services_not_stored", why=problem)
        stored = payload.read(zlib.decompress(data).decode()) if data else None
        self._stored = stored or ServicesPayload()
        self._ranks = RankFile(f"/run/{groups.name}")
        self._definitions = DefinitionFile(f"/run/{groups.name}", node.data_dir)
        services = self._recover_services()
        groups.forget_strays(known={service.plan.name for service in services})
        address = next(one.address for one in node.members if one.name == node.name)
        self._planner = ServicePlanner(
            node.name,
            address,
            services,
            self._ranks.restore(self._stored),
            has_fence=node.fence is not None,
            has_database=node.postgresql is not None,
        )
        self._suspects = SuspectFile(Path(f"/run/{groups.name}", "suspects"), log)
        self._suspects.restore(self._planner)
        self._phase_log = RunnerPhaseLog(self._planner, log)
        self._addresses = {one.name: one.address for one in node.members if not one.is_witness}
        self._context = AgentContext(node.name, self._addresses, f"/run/{groups.name}")
        self._units = UnitDropIns(groups, node.data_dir)
        self._tasks = asyncio.TaskGroup()
        self._workers: dict[str, ServiceWorker] = {}
        self._managed: dict[str, ServicePlan] = {}
        """The definition for which each worker was last set up."""
        self._is_reloading = True
        self._order = UnitOrder((), {})
        self._administration = AdministrationTracker(self._planner, self._workers, log)
        self._installation = InstallationCheck(context.plan, self._inactive_services)
        self._barrier = ShutdownBarrier(
            lambda: (x.plan for x in self._planner.services.values()), self._context, groups, log
        )
        self._fence: FenceDevice | None = None
        if node.fence and not node.is_witness:
            self._fence = FenceDevice(node, self._context, self._planner.fencing, log)
        self._channel: NodeChannel | None = None
        self._running: dict[str, tuple[object, asyncio.Task[None]]] = {}
        self._exits: dict[str, str] = {}
        """How the main process of a service has exited while a job was changing its role."""
        self._view = NO_VIEW
        self._election = RunnerInputs()
        self._report: ResourceReport | None = None
        self._changed = asyncio.Event()
        self._ocf = OcfEnvironment(
            self._planner,
            self._workers,
            self._context.directory,
            self._stored.attributes,
            log,
            self._tasks,
            self._changed.set,
            cluster_id=node.cluster_id,
        )
        self._may_save = asyncio.Event()
        self._vips_epoch = 0
        self._silence_ms = context.plan.timing.promise_ms
        self._stalled_until_ms = 0
        self._boot_ms = clock.wall_ms() - clock.now_ms()
        self._planner.fencing.strays.runner_id = os.urandom(8).hex()

    def _recover_services(self) -> list[ServiceState]:
        """Return the services to manage when this process starts.

        These are normally the configured services. If a service that may still run was removed or
        changed, the stored definitions are used first, so that it can be stopped.
        """
        node, groups, earlier = self._node, self._groups, self._definitions.read()
        instances = {plan.name: plan.instance for plan in node.services}
        is_current = all(instances.get(plan.name) == plan.instance for plan in earlier)
        plans = node.services if is_current else earlier
        services = []
        for plan in plans:
            epoch = groups.epoch_of(plan.name)
            if plan.name in groups.owed() and not epoch:
                services.append(ServiceState(plan, phase=phases.Failed()))
            else:
                is_new = node.number > 0 and all(x.name != plan.name for x in earlier)
                may_adopt = is_new and reloading.is_adoptable(plan)
                services.append(ServiceState(plan, epoch, may_adopt=may_adopt))
        return services

    async def run(self, node: NodeChannel) -> None:
        self._channel = node
        configured = [service.name for service in self._node.services]
        try:
            async with self._tasks:
                self._tasks.create_task(self._store_changes())
                self._tasks.create_task(self._installation.run())
                self._tasks.create_task(self._barrier.run())
                await self._units.prune({*self._planner.services, *configured})
                while True:
                    await self._sleep()
                    if self._view != NO_VIEW:
                        self._step()
                        self._publish(node)
        except asyncio.CancelledError:
            self._store_definitions(
                x for x in self._planner.services.values() if x.status != "stopped"
            )
            # Without its drop-in, systemd could restart a unit that is only now being killed.
            if not any(service.is_active for service in self._planner.services.values()):
                await self._units.release()
            raise

    def update_cluster(self, view: ElectionView) -> None:
        if view.servers:
            self._addresses.clear()
            self._addresses.update(x for x in view.servers if payload.is_machine("@".join(x)))
        self._view, self._report = view, None
        self._election = payload.election_state_of(self._node.name, view)
        self._changed.set()

    def report(self) -> ResourceReport | None:
        return self._report

    def execute(self, command: Mapping[str, Any]) -> None:
        if command.get("verb") == "service":
            self._tasks.create_task(self._command(command))
        elif command.get("verb") == "restarting":
            self._tasks.create_task(self._answer_restarting(command))

    def apply_plan(self, plan: Plan) -> None:
        self._node, self._is_reloading = plan.node, True
        self._installation.plan, self._silence_ms = plan, plan.timing.promise_ms
        if self._fence:
            self._fence.apply_plan(plan.node)
        self._changed.set()

    def _reload(self) -> None:
        """Apply a reloaded service list as far as possible, and create or drop the workers."""
        self._is_reloading = not self._planner.reload(self._order.plans)
        self._observe()  # a new service may have a stored `service stop`
        services, before = self._planner.services, self._managed
        self._managed = {name: service.plan for name, service in services.items()}
        if self._managed == before:
            return
        self._store_definitions(services.values())
        self._barrier.refresh()
        for name, plan in before.items():
            if name not in services or services[name].plan.instance != plan.instance:
                self._drop_service(name)
        for name, service in services.items():
            if name not in self._workers:
                self._add_service(service)
            self._workers[name].redefine(service.plan)

    def _unit_links(self) -> dict[str, UnitLinks]:
        """Return what is known so far about the units of the configured services."""
        agents = (
            self._workers[x.name].agent for x in self._node.services if x.name in self._workers
        )
        return {agent.service.name: agent.family.links for agent in agents if agent.unit}

    def _assign_units(self) -> None:
        """Tell each service which others start with it, and which units it must leave alone."""
        for name in self._planner.services:
            if name in self._order.links:  # a removed one still stops together with its partners
                worker = self._workers[name]
                worker.partners = self._order.partners(name)
                self._planner.apply(name, events.PartnersFound(worker.partners))
                worker.agent.leave_to_others(self._order.foreign(name))

    def _add_service(self, service: ServiceState) -> None:
        """Create the worker that runs the agent of `service`."""
        shared = self._context, self._groups, self._units, self._log, self._tasks
        died = partial(self._on_died, service.plan.name)
        self._workers[service.plan.name] = ServiceWorker(service.plan, *shared, died)

    def _drop_service(self, name: str) -> None:
        """Undo `_add_service`, and remove the files of the service, which has stopped."""
        if name in self._running:
            self._running.pop(name)[1].cancel()
        worker = self._workers.pop(name)
        worker.close()
        if worker.agent.service.kind in ("ocf", "builtin"):
            self._ocf.forget(name)
        if self._units.unbind(name):
            self._tasks.create_task(self._units.reload())
        asyncio.get_running_loop().call_later(LINGER_S, self._remove_cgroups, name)

    def _remove_cgroups(self, name: str) -> None:
        if name not in self._workers:
            self._groups.forget(name)

    def _store_definitions(self, services: Iterable[ServiceState]) -> None:
        try:
            self._definitions.write(service.plan for service in services)
        except OSError as error:
            self._log.error("services_not_stored", why=str(error))

    def _inactive_services(self) -> list[ServicePlan]:
        """Return the services that this node would have to start if it took over."""
        planner = self._planner
        return [x.plan for x in planner.needed if not (x.is_complete or planner.is_disabled(x))]

    async def _sleep(self) -> None:
        services, now = self._planner.services.values(), clock.now_ms()
        dues_s = [(x.next_monitor[0] - now) / 1000 for x in services if x.is_up and x.job is None]
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min([TICK_S, *dues_s])):
                await self._changed.wait()
        self._changed.clear()

    def _observe(self) -> None:
        """Pass the election state to the planner, with the epoch set to 0 if the lease is over."""
        now, last_ms = clock.now_ms(), self._planner.now
        if last_ms and now - last_ms >= HUNG_MS:
            self._stalled_until_ms = max(self._stalled_until_ms, now + RECOVERY_MS)
        elif self._channel is not None and self._channel.is_silent():
            # When it resumes, the node process first reads the old messages in its sockets.
            self._stalled_until_ms = now + RECOVERY_MS + self._silence_ms
        election = self._election._replace(
            servers=self._addresses,
            configured=configured_addresses(self._node),
            silence_ms=self._silence_ms,
            fence_delay_ms=self._node.fence_delay_ms,
            fence_timeout_ms=self._node.fence.timeout_ms if self._node.fence else 0,
            has_stalled=now < self._stalled_until_ms,
            witnessed=self._node.witnessed,
            peer_off_after=self._fence.peer_off_after if self._fence else {},
        )
        if not self._groups.is_permitted(election.epoch):
            election = election._replace(epoch=0, has_vips=False)
        self._phase_log.observe(election.epoch, now)
        self._planner.observe(election, now)

    def _step(self) -> None:
        planner = self._planner
        self._observe()
        for _ in range(2):  # a reload creates the workers that know the units
            links = self._unit_links()
            if self._is_reloading or links != self._order.links:
                self._order = UnitOrder(self._node.services, links)
                self._reload()
                self._assign_units()
        for name, worker in self._workers.items():
            service = planner.services[name]
            if worker.tracker.has_emptied():
                planner.apply(name, events.Signal.MONITOR_DUE)
            if service.is_measured:
                size = worker.tracker.bytes_written()
                planner.apply(name, events.OutputCounted(size, planner.now))
        self._ocf.step()
        self._administration.step()
        planner.fencing.has_stray = self._groups.has_stray()
        planner.decide()
        self._suspects.write(planner)
        self._ocf.watch_replication()
        # The ranks must be stored before an agent acts on them, in case this process then dies.
        if planner.promotion.recorders:
            self._ranks.write(planner.promotion.ranks)
        for name, service in planner.services.items():
            self._sync_task(name, service.job, partial(self._run_job, name))
        if fence := self._fence:
            fence.peer.observe(planner.election, planner.promotion.takeover_objection)
            fence.exclusions = planner.exclusions_awaiting_peer
            self._sync_task(FENCE_KEY, fence.next_job(planner.election, planner.now), fence.run)
        if planner.wants_vips and self._vips_epoch != planner.election.epoch:
            self._vips_epoch = planner.election.epoch
            self._tasks.create_task(self._guardian.ask(VipsWanted(0, self._vips_epoch)))
        self._may_save.set()

    def _sync_task(self, key: str, wanted: object, work: Callable[[Any], Work]) -> None:
        """Make the task named `key` run `work(wanted)`, or nothing if `wanted` is None.

        A task that runs another job is only cancelled. A later call starts the new job once that
        task has exited, so two jobs never overlap.
        """
        known, task = self._running.get(key, (None, None))
        if known is wanted:
            return
        if task is not None and not task.done():
            task.cancel()
            return
        self._running.pop(key, None)
        if wanted is not None:
            task = self._tasks.create_task(work(wanted))
            task.add_done_callback(lambda _: self._changed.set())
            self._running[key] = (wanted, task)

    async def _run_job(self, name: str, job: AgentJob) -> None:
        services, began_ms = self._planner.services, clock.now_ms()
        self._exits.pop(name, None)
        async with self._barrier.around(name, job, is_up=services[name].is_up):
            state, why = await self._ocf.execute(name, job)
        self._observe()
        if name not in services or services[name].job is not job:
            return
        before, now = services[name].state, self._planner.now
        action, is_paused = self._workers[name].last_error.action_of(why), self._election.is_paused
        self._planner.apply(name, events.JobEnded(state, why, now, is_paused, action))
        service = services[name]
        if job.verb == "follow":
            if state == "failed":
                self._log.warning("service_not_following", service=name, why=why)
        elif service.state == "failed":
            self._phase_log.backdate(name, began_ms)
            if before != "failed" or job.suspicion is None:  # not at each probe during a pause
                self._log_failure(service, why)
        elif service.state == "stop_failed":
            if before != "stop_failed":
                self._log.error("service_stop_failed", service=name, why=why)
        elif service.failures.stray_ms == now:
            self._log.warning("service_stray", service=name)
        else:
            self._log_success(job, name, now - began_ms)
        if name in self._exits and not self._workers[name].pid:
            self._on_died(name, self._exits.pop(name))

    def _log_failure(self, service: ServiceState, why: str) -> None:
        name = service.plan.name
        self._log.warning(
            "service_failed", service=name, why=why, fail_count=service.failures.total
        )
        self._tasks.create_task(
            self._administration.add_log_line(name, service.why, self._workers[name])
        )

    def _log_success(self, job: AgentJob, name: str, took_ms: int) -> None:
        if job.verb == "start":
            self._log.info("service_started", service=name, took_ms=took_ms)
        elif job.verb == "stop":
            self._log.info("service_stopped", service=name, took_ms=took_ms)
        elif job.verb == "promote":
            self._log.info("service_promoted", service=name, took_ms=took_ms)
        elif job.verb == "demote":
            self._log.info("service_demoted", service=name, took_ms=took_ms)

    def _on_died(self, name: str, why: str) -> None:
        self._observe()
        planner, service = self._planner, self._planner.services.get(name)
        if service and service.is_changing:
            self._exits[name] = why
        elif service and service.is_up:
            if service.can_adopt:
                planner.apply(name, service.examination(why))
            else:
                planner.apply(name, events.Died(why, planner.now, self._election.is_paused))
                self._log_failure(planner.services[name], why)
        self._changed.set()

    async def _store_changes(self) -> None:
        planner = self._planner
        while True:
            await self._may_save.wait()
            self._may_save.clear()
            wanted = whole = summary.stored_of(planner)
            if whole._replace(attributes=self._ocf.view.store.permanent) == self._stored:
                continue  # without encoding it
            if wanted.failed and not fits_state_file(wanted.text):
                wanted = wanted._replace(failed={})  # losing these costs only another attempt
            if wanted.records and not fits_state_file(wanted.text):
                wanted = wanted.shortened(0)
            wanted = self._ocf.added_to_stored(wanted)
            if wanted == self._stored:
                planner.saved(whole)  # a peer may have sent the whole of a shortened record
                continue
            try:
                await asyncio.to_thread(self._file.write, zlib.compress(wanted.text.encode()))
            except OSError as error:
                self._log.error("services_not_stored", why=error.strerror or str(error))
                await asyncio.sleep(SAVE_RETRY_S)
                continue
            self._stored = wanted
            planner.saved(whole)
            self._changed.set()

    def _publish(self, node: NodeChannel) -> None:
        planner = self._planner
        own = self._ocf.added_to(summary.payload_of(planner, self._boot_ms))
        local = {
            name: {"pid": x.pid, "probe_ms": x.probe_ms, "probe_timeout_ms": x.probe_timeout_ms}
            for name, x in self._workers.items()
        }
        is_steady = not planner.election.is_leaving and all(
            x.is_complete and not x.is_in_doubt for x in planner.needed
        )
        alarms = summary.alarms_of(planner) | self._installation.alarms | self._uncontained()
        alarms |= self._fence.alarms if self._fence else {}
        body = {
            "services": summary.status_of(planner, own, self._boot_ms + planner.now, local),
            "started": planner.started,
            "is_steady": is_steady,
            "has_other_holder": planner.fencing.has_other_holder,
            "alarms": {name: one.text for name, one in alarms.items()},
            "occurrences": alarm_fields.encoded(one.occurrence for one in alarms.values()),
            "peer_fence": self._fence.peer.answer if self._fence else None,
            "commands": planner.commands.missing_from(planner.election.commands),
        }
        node.send_status(body)
        self._report = summary.report_of(planner, own, self._view)
        node.publish()

    def _uncontained(self) -> dict[str, Report]:
        """Log the services that could outlive the lease and do harm, and return their alarm."""
        reasons = {}
        for name, worker in self._workers.items():
            if not drbd.excludes_second_writer(self._planner.services[name]):
                worker.tracker.log_uncontained()
                reasons[name] = worker.tracker.uncontained
        has_fencing = self._node.fence is not None or bool(self._node.watchdog_device)
        return summary.containment_alarm(reasons, has_fencing=has_fencing)

    async def _command(self, push: Mapping[str, Any]) -> None:
        planner, action, name = self._planner, push["action"], push["name"]
        self._observe()
        by, reason, now_ms = push["by"], push["reason"], clock.wall_ms()
        is_accepted, text = commands.execute(planner, action, name, now_ms, by=by, reason=reason)
        self._changed.set()
        if is_accepted:
            self._log.info("service_ordered", action=action, service=name, by=by)
            text += await self._await_replication()
        assert self._channel is not None, "a command before the start"
        self._channel.reply(push, text, ok=is_accepted)

    async def _answer_restarting(self, push: Mapping[str, Any]) -> None:
        """Tell the node process whether a restart outside quorumdog explains a failing check."""
        is_restarting = await self._administration.is_restarting(push["within_ms"])
        assert self._channel is not None, "a request before the start"
        if self._view != NO_VIEW:  # a crash must be known first: it is recovered in place
            self._step()
            self._publish(self._channel)
        self._channel.reply(push, "", ok=is_restarting)

    async def _await_replication(self) -> str:
        """Wait until operator commands are replicated; return a text naming unconfirmed nodes."""
        until_ms = clock.now_ms() + REPLICATION_TIMEOUT_MS
        while True:
            await asyncio.sleep(REPLICATION_POLL_S)
            late = commands.unconfirmed(self._planner)
            if self._stored.orders != orders_of(self._planner.commands.known.values()):
                late.append(self._node.name)
            if not late or clock.now_ms() >= until_ms:
                return f"; not confirmed yet by {', '.join(late)}" if late else ""
