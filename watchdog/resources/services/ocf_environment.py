"""Provides what OCF agents expect from Pacemaker: shared attributes and notifications.

The notifications of a service and its other agent actions never run at the same time.
"""

import asyncio
import contextlib
import json
import zlib
from collections.abc import Callable, Mapping
from functools import lru_cache, partial
from pathlib import Path
from typing import Final

from ipc.requests import NOTE_MAX
from watchdog.log.writer import LogWriter
from watchdog.resources.agents.agent_files import ToolFiles
from watchdog.resources.agents.calls import OPERATIONS, ROLES
from watchdog.resources.services.drbd_watch import DrbdWatch
from watchdog.resources.services.replication_watch import ReplicationWatch
from watchdog.resources.services.rules import drbd
from watchdog.resources.services.rules.agent_view import AgentView
from watchdog.resources.services.rules.ocf_exchange import (
    Attributes,
    AttributeStore,
    Notifier,
    decode_attributes,
)
from watchdog.resources.services.rules.payload import ServicesPayload, cut
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.state import AgentJob, ReplicationSample
from watchdog.resources.services.stamp_keeper import ConfiguredFiles, StampKeeper
from watchdog.resources.services.worker import Outcome, ServiceWorker
from watchdog.system.slot_format import RECORD_SIZE_MAX
from watchdog.timing import clock

PAYLOAD_SIZE_MAX: Final = NOTE_MAX - 256
"""The size limit of the service state that this node sends to its peers in heartbeats. It leaves
room for the digest of the fencing records, which is sent in front of that state."""
SHORT_WHY: Final = 40


class OcfEnvironment:
    """Runs agent actions with their OCF notifications, and shares attributes between the nodes.

    `stored` has the attributes that were read from the state file. Calling `wake` makes the main
    loop of this process call `step` soon.
    """

    def __init__(
        self,
        planner: ServicePlanner,
        workers: Mapping[str, ServiceWorker],
        directory: str,
        stored: Attributes,
        log: LogWriter,
        tasks: asyncio.TaskGroup,
        wake: Callable[[], None],
        *,
        cluster_id: bytes = b"",
    ) -> None:
        self._owner = f"{planner.me}@{cluster_id.hex()}"
        self._planner, self._services, self._workers = planner, planner.services, workers
        self._log, self._tasks, self._wake = log, tasks, wake
        self._directory = Path(directory)
        self._files = ToolFiles(self._directory)
        kept: Attributes = {}
        with contextlib.suppress(ValueError):
            kept = decode_attributes(json.loads(self._files.last_sent()))
        self.view = AgentView(planner, AttributeStore(planner.me, stored, kept))
        self._stepped = asyncio.Event()
        self._acting: set[str] = set()
        self._notifying: dict[str, asyncio.Task[None]] = {}
        self._watches: dict[str, tuple[ReplicationWatch, asyncio.Task[None]]] = {}
        self._stamps: dict[str, tuple[StampKeeper, asyncio.Task[None]]] = {}
        """For the services that have a stamp, but no watch."""
        self._drbd: dict[str, tuple[DrbdWatch, asyncio.Task[None]]] = {}
        self._inputs: object = None
        self._problems: dict[str, str] = {}
        self._drops_sent_suspects = self._drops_stored_suspects = False

    def step(self) -> None:
        """Update the agents' view of the cluster, and start the notifications that are due."""
        services = self._planner.services
        for device, _ in self._drbd.values():
            device.collect()
        inputs = (
            self._planner.election,
            [(x.plan, x.status, x.replication) for x in services.values()],
        )
        is_idle = not any(x.job for x in services.values()) and not any(
            x.queue or x.failed or x.row.announced for x in self.view.notifiers.values()
        )
        if is_idle and inputs == self._inputs:
            return
        self._exchange()
        self._inputs = inputs if is_idle else None
        for name, notifier in self.view.notifiers.items():
            choice = self._planner.promotion.choices.get(name)
            is_forced = choice is not None and choice.rank.is_forced
            # An operator has accepted the loss of data, so the promotion does not wait for the
            # notification that applies the relay log.
            if is_forced and notifier.queue and notifier.ends_replication(notifier.queue[0].event):
                notifier.finish("", self._planner.now)
                if name in self._notifying:
                    self._notifying[name].cancel()
            if name in self._notifying:
                continue
            is_acting = name in self._acting
            is_excluded = not services[name].is_up or self._planner.promotion.is_held(name)
            if is_excluded or (is_acting and services[name].status == "stopping"):
                notifier.queue.clear()
            elif notifier.queue and not is_acting:
                task = self._tasks.create_task(self._notify(name, notifier))
                self._notifying[name] = task
                task.add_done_callback(partial(self._notified, name))
        self._stepped.set()
        self._stepped.clear()

    def watch_replication(self) -> None:
        """Start or adjust the sampling and stamping of each service, and log lag warnings."""
        shared = self._planner, self._log, self._wake, self._owner
        for name, service in self._planner.services.items():
            if name in self._drbd:
                self._drbd[name][0].answer()
            elif service.plan.is_replicated_drbd:
                device = DrbdWatch(service.plan, self._planner, self._log, Path(drbd.HANDLER))
                self._drbd[name] = device, self._tasks.create_task(device.run())
            if name in self._watches or name in self._stamps:
                continue
            if service.plan.lag_unit:
                watch = ReplicationWatch(service, *shared, self._workers[name].client)
                self._watches[name] = watch, self._tasks.create_task(watch.run())
            elif service.plan.has_stamp:
                stamps = StampKeeper(service, *shared, ConfiguredFiles(service.plan.stamp_dir))
                self._stamps[name] = stamps, self._tasks.create_task(stamps.run())
        for name, (watch, _) in self._watches.items():
            watch.health.step(self._workers[name].pid)
            watch.step()
        while self._planner.catch_up.warnings:
            name, why = self._planner.catch_up.warnings.pop(0)
            self._log.warning("service_not_caught_up", service=name, why=why)

    def forget(self, name: str) -> None:
        """Drop the notifications and attributes of a service that a reload removed or replaced."""
        if name in self._notifying:
            self._notifying[name].cancel()
        if name in self._watches:
            self._watches.pop(name)[1].cancel()
        if name in self._stamps:
            self._stamps.pop(name)[1].cancel()
        if name in self._drbd:
            self._drbd.pop(name)[1].cancel()
        self.view.forget(name, clock.wall_ms())
        self._inputs = None
        self._show()

    def added_to(self, own: ServicesPayload) -> ServicesPayload:
        """Add the OCF notifications and attributes to `own`, the state that is sent to the peers.

        If the result exceeds the size limit, the failure messages and records are shortened. If
        that is not enough, the replication positions, the attributes, the notifications and the
        suspected nodes are dropped, in that order.
        """
        own = self.view.added_to(own)
        is_logged, self._drops_sent_suspects = self._drops_sent_suspects, False
        if own.failed_actions and len(own.text) > PAYLOAD_SIZE_MAX:
            own = own._replace(failed_actions={})
        if own.drbd_states and len(own.text) > PAYLOAD_SIZE_MAX:
            own = own._replace(drbd_states={})
        if len(own.text) <= PAYLOAD_SIZE_MAX:
            return own
        short = own.shortened(SHORT_WHY)
        own = short if len(short.text) <= PAYLOAD_SIZE_MAX else own.shortened(0)
        if own.replication and len(own.text) > PAYLOAD_SIZE_MAX:
            unknown = ReplicationSample(why="the services' state is too large")
            own = own._replace(replication=dict.fromkeys(own.replication, unknown))
        if own.attributes and len(own.text) > PAYLOAD_SIZE_MAX:
            self._report({"all": "the services' state is too large; use fewer or shorter names"})
            own = own._replace(attributes={})
        if own.notifications and len(own.text) > PAYLOAD_SIZE_MAX:
            own = own._replace(notifications={})  # the peers then do not wait for this node
        if (own.strays or own.unstopped) and len(own.text) > PAYLOAD_SIZE_MAX:
            own = own._replace(strays=own.strays and {}, unstopped=())
            self._drops_sent_suspects = True
            if not is_logged:
                self._log_dropped_suspects("the message to the peers")
        return own

    def added_to_stored(self, stored: ServicesPayload) -> ServicesPayload:
        """Add the permanent OCF attributes to `stored`, unless the state file would overflow.

        If it would even without them, drop the suspected nodes, which /run and the peers also have.
        """
        is_logged, self._drops_stored_suspects = self._drops_stored_suspects, False
        if (stored.strays or stored.unstopped) and not fits_state_file(stored.text):
            stored = stored._replace(strays=None, unstopped=())
            self._drops_stored_suspects = True
            if not is_logged:
                self._log_dropped_suspects("the state file")
        wanted = stored._replace(attributes=self.view.store.permanent)
        if wanted.attributes and not fits_state_file(wanted.text):
            self._report({"forever": "the state file is full, so a reboot of all nodes loses them"})
            return stored
        return wanted

    def _log_dropped_suspects(self, where: str) -> None:
        why = f"{where} has no room for the nodes on which a service may still run"
        self._log.error("services_not_stored", why=f"{why}; use fewer or shorter names")

    async def execute(self, name: str, job: AgentJob) -> Outcome:
        """Run `job` like `ServiceWorker.execute`, between its `pre` and `post` notifications."""
        if self._services[name].plan.kind not in ("ocf", "builtin"):
            return await self._workers[name].execute(job, is_up=self._services[name].is_up)
        run = partial(self._act_and_notify, name, job)
        if name in self._watches:
            return await self._watches[name][0].execute(job, run)
        if name not in self._stamps:
            return await run()
        stamps, _ = self._stamps[name]
        stamps.before(job)
        state, why = await run()
        await stamps.after(state)
        return state, why

    async def _act_and_notify(self, name: str, job: AgentJob) -> Outcome:
        notifier = self.view.notifiers.get(name)
        if notifier is None or job.verb not in OPERATIONS:
            return await self._act(name, job)
        if job.verb == "demote" and not job.epoch:
            # A stray instance: nothing may delay this, and the others do not replicate from it.
            notifier.notify_locally("pre", job.verb)
            return await self._act(name, job)
        # With either agent, a peer's Redis or MariaDB has work to do only before a start.
        service = self._services[name]
        waits = job.verb == "start" or (service.is_up and not service.plan.is_builtin)
        await self._announce(name, "pre", job.verb, waits=waits)
        state, why = await self._act(name, job)
        if state == "promoted":
            notifier.notify_locally("post", job.verb)
        elif state in ("running", "stopped"):
            # A stopping daemon does not wait: each peer handles this before its own promotion.
            waits = job.verb == "demote" and not self._planner.election.must_leave
            await self._announce(name, "post", job.verb, waits=waits)
        return state, why

    async def _announce(self, name: str, phase: str, operation: str, *, waits: bool) -> None:
        plan = self._services[name].plan
        if (notifier := self.view.notifiers.get(plan.name)) is None:
            return  # a reload has changed the service
        serial = notifier.announce(phase, operation, clock.now_ms(), plan.notify_timeout_ms)
        self._wake()
        while (
            waits and notifier in self.view.notifiers.values() and not notifier.is_complete(serial)
        ):
            await self._stepped.wait()

    async def _act(self, name: str, job: AgentJob) -> Outcome:
        while name in self._notifying or (
            self._services[name].is_up and self._has_queue(name, job)
        ):
            if name in self._notifying and not self._services[name].is_up:
                self._notifying[name].cancel()  # it must not delay the stop of a failed instance
            if name not in self._notifying:  # its end wakes the main loop
                self._wake()
            await self._stepped.wait()
        self._acting.add(name)
        try:
            self._exchange()
            if job.verb == "monitor":
                self.view.monitor_began(self._services[name])
            outcome = await self._run(name, job)
        finally:
            self._acting.discard(name)
            self._inputs = None
            self._exchange()  # before the result is published
        if job.verb == "monitor" and outcome[0] == "running":
            self.view.monitor_succeeded(self._services[name], clock.wall_ms())
        return outcome

    async def _run(self, name: str, job: AgentJob) -> Outcome:
        worker, source = self._workers[name], self.view.binlog_source(self._services[name])
        states = self.view.states_of(self._services[name])
        sample = self._services[name].replication
        is_reset = sample.is_known and not sample.has_relay_log
        if source and job.verb == "follow" and source.primary == job.leader and not is_reset:
            return "running", ""
        if source and job.verb == "start":
            states = dict(source.states_for_start(states))
        if job.verb == "promote":
            self.view.promotion_began(self._services[name], clock.wall_ms())
        worker.agent.states = states
        state, why = await worker.execute(job, is_up=self._services[name].is_up)
        if source and job.verb in ("start", "follow") and state == "running":
            promoted = (node for node, x in states.items() if ROLES.get(x) == "Promoted")
            self.view.store.write(
                source.key, source.record_for(next(promoted, "")), 0, clock.wall_ms()
            )
        return state, why

    def _has_queue(self, name: str, job: AgentJob) -> bool:
        notifier = self.view.notifiers.get(name)
        return bool(notifier and (notifier.queue or (notifier.failed and job.verb == "promote")))

    async def _notify(self, name: str, notifier: Notifier) -> None:
        event, worker = notifier.queue[0].event, self._workers[name]
        worker.agent.states = self.view.states_of(self._services[name])
        if event[:2] == ("post", "demote") and (
            source := self.view.binlog_source(self._services[name])
        ):
            # The agent erases its binlog position on this notification.
            self.view.store.write(source.key, "", 0, clock.wall_ms())
        if event[:2] == ("pre", "start") and name in self._watches:
            await self._watches[name][0].admit_replica(event.node)
        watch = self._watches.get(name) if notifier.ends_replication(event) else None
        # The agent could discard a backlog. The watch ends the replication once that is applied.
        is_safe, why = watch is None or await watch[0].apply_relay_log(), ""
        if is_safe and not (result := await worker.notify(event)).ok:
            why = f"{event.phase}-{event.operation} of {event.node}: {result.text}"
            self._log.warning("service_notify_failed", service=name, why=why)
        notifier.finish(cut(why), clock.now_ms())
        self._inputs = None  # the next step must collect what the agent has written

    def _notified(self, name: str, _task: object) -> None:
        del self._notifying[name]
        self._wake()

    def _exchange(self) -> None:
        """Read the attributes that agents have set, and update the files that the agents read."""
        has_agents = any(x.plan.kind in ("ocf", "builtin") for x in self._planner.services.values())
        if not has_agents and not self.view.store.visible:  # a removed service leaves attributes
            return
        view, writes = self.view, {}
        with contextlib.suppress(OSError):  # `show` fails too, and that is reported
            writes = self._files.collect()
        self._report(view.update(writes, clock.wall_ms()))
        self._show()

    def _show(self) -> None:
        view = self.view
        try:
            self._files.show(view.store.visible, view.cluster_text, json.dumps(view.store.sent))
        except OSError as error:
            self._report({"all": f"cannot write {error.filename}: {error.strerror}"})

    def _report(self, problems: Mapping[str, str]) -> None:
        """Log why attributes cannot be shared, unless these `problems` were the last logged."""
        if problems and problems != self._problems:
            self._problems = dict(problems)
            for key, why in problems.items():
                self._log.warning("attribute_not_shared", attribute=key, why=why)


@lru_cache(maxsize=2)
def fits_state_file(text: str) -> bool:
    return len(zlib.compress(text.encode())) <= RECORD_SIZE_MAX
