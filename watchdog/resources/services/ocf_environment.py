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
from watchdog.resources.agents.clones import OPERATIONS
from watchdog.resources.agents.tool_files import ToolFiles
from watchdog.resources.services.rules.agent_view import AgentView
from watchdog.resources.services.rules.attributes import (
    Attributes,
    AttributeStore,
    decode_attributes,
)
from watchdog.resources.services.rules.notifications import Notifier
from watchdog.resources.services.rules.payload import ServicesPayload
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.state import AgentJob, ServiceState
from watchdog.resources.services.worker import Outcome, ServiceWorker
from watchdog.timing import clock
from watchdog.wire.maintenance import SIZE_MAX

PAYLOAD_SIZE_MAX: Final = NOTE_MAX - 256
"""Leaves space for the prefix that fencing adds."""


class OcfEnvironment:
    """Runs the jobs of the `workers` with their notifications, and shares the agents' attributes.

    `stored` are the attributes from the state file. `wake` makes the runner call `step` soon.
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
    ) -> None:
        self._planner, self._workers = planner, workers
        self._log, self._tasks, self._wake = log, tasks, wake
        self._files = ToolFiles(Path(directory))
        kept: Attributes = {}
        with contextlib.suppress(ValueError):
            kept = decode_attributes(json.loads(self._files.last_sent()))
        self.view = AgentView(planner, AttributeStore(planner.me, stored, kept))
        self._stepped = asyncio.Event()
        self._acting: set[str] = set()
        self._notifying: dict[str, asyncio.Task[None]] = {}
        self._inputs: object = None
        self._problems: dict[str, str] = {}

    def step(self) -> None:
        """Apply the planner's current election state, and start the notifications that are due."""
        services = self._planner.services
        inputs = self._planner.election, [(x.plan, x.status) for x in services.values()]
        is_idle = not any(x.job for x in services.values()) and not any(
            x.queue or x.row.announced for x in self.view.notifiers.values()
        )
        if is_idle and inputs == self._inputs:
            return
        self._exchange()
        self._inputs = inputs if is_idle else None
        for name, notifier in self.view.notifiers.items():
            if name in self._acting or name in self._notifying:
                continue
            if not services[name].is_up:
                notifier.queue.clear()
            elif notifier.queue:
                task = self._notifying[name] = self._tasks.create_task(self._notify(name, notifier))
                task.add_done_callback(partial(self._notified, name))
        self._stepped.set()
        self._stepped.clear()

    def forget(self, name: str) -> None:
        """Drop the notifications and attributes of a service that a reload removed or replaced."""
        if name in self._notifying:
            self._notifying[name].cancel()
        self.view.forget(name, clock.wall_ms())
        self._inputs = None
        self._show()

    def added_to(self, own: ServicesPayload) -> ServicesPayload:
        """Return this node's payload with its notifications and, if they fit, its attributes."""
        own = self.view.added_to(own)
        if own.attributes and len(own.text) > PAYLOAD_SIZE_MAX:
            self._report({"all": "the services' state is too large; use fewer or shorter names"})
            return own._replace(attributes={})
        return own

    def added_to_stored(self, stored: ServicesPayload) -> ServicesPayload:
        """Return the contents of the state file with the permanent attributes, if they fit."""
        wanted = stored._replace(attributes=self.view.store.permanent)
        if wanted.attributes and _compressed_size(wanted.text) > SIZE_MAX:
            self._report({"forever": "the state file is full, so a reboot of all nodes loses them"})
            return stored
        return wanted

    async def execute(self, service: ServiceState, job: AgentJob) -> Outcome:
        """Run `job` like `ServiceWorker.execute`, between its `pre` and `post` notifications."""
        if service.plan.kind != "ocf":
            return await self._workers[service.plan.name].execute(job, is_up=service.is_up)
        notifier = self.view.notifiers.get(service.plan.name)
        if notifier is None or job.verb not in OPERATIONS:
            return await self._act(service, job)
        if job.verb == "demote" and not job.epoch:
            # A stray instance: nothing may delay this, and the others do not replicate from it.
            notifier.notify_locally("pre", job.verb)
            return await self._act(service, job)
        await self._announce(service, "pre", job.verb, waits=service.is_up or job.verb == "start")
        state, why = await self._act(service, job)
        if state == "promoted":
            notifier.notify_locally("post", job.verb)
        elif state in ("running", "stopped"):
            await self._announce(service, "post", job.verb, waits=job.verb == "demote")
        return state, why

    async def _announce(
        self, service: ServiceState, phase: str, operation: str, *, waits: bool
    ) -> None:
        notifier = self.view.notifiers[service.plan.name]
        serial = notifier.announce(phase, operation, clock.now_ms(), service.plan.notify_timeout_ms)
        self._wake()
        while waits and not notifier.is_complete(serial):
            await self._stepped.wait()

    async def _act(self, service: ServiceState, job: AgentJob) -> Outcome:
        name = service.plan.name
        notifier = self.view.notifiers.get(name)
        while name in self._notifying or (notifier and notifier.queue and service.is_up):
            if name in self._notifying and not service.is_up:
                self._notifying[name].cancel()  # it must not delay the stop of a failed instance
            self._wake()
            await self._stepped.wait()
        self._acting.add(name)
        try:
            self._exchange()
            if job.verb == "monitor":
                self.view.monitor_began(service)
            outcome = await self._workers[name].execute(job, is_up=service.is_up)
        finally:
            self._acting.discard(name)
            self._inputs = None
            self._exchange()  # before the result is published
        if job.verb == "monitor" and outcome[0] == "running":
            self.view.monitor_succeeded(service, clock.wall_ms())
        return outcome

    async def _notify(self, name: str, notifier: Notifier) -> None:
        event = notifier.queue[0].event
        result = await self._workers[name].notify(event)
        del notifier.queue[0]
        if not result.ok:  # as in Pacemaker, the operation continues
            why = f"{event.phase}-{event.operation} of {event.node}: {result.text}"
            self._log.warning("service_notify_failed", service=name, why=why)

    def _notified(self, name: str, _task: object) -> None:
        del self._notifying[name]
        self._wake()

    def _exchange(self) -> None:
        """Collect the agents' writes, and show them the current attributes and instances."""
        services = [x for x in self._planner.services.values() if x.plan.kind == "ocf"]
        if not services and not self.view.store.visible:  # a removed service leaves attributes
            return
        view, writes = self.view, {}
        with contextlib.suppress(OSError):  # `show` fails too, and that is reported
            writes = self._files.collect()
        self._report(view.update(writes, clock.wall_ms()))
        for service in services:
            self._workers[service.plan.name].agent.states = view.states_of(service)
        self._show()

    def _show(self) -> None:
        view = self.view
        try:
            self._files.show(view.store.visible, view.cluster_text, json.dumps(view.store.sent))
        except OSError as error:
            self._report({"all": f"cannot write {error.filename}: {error.strerror}"})

    def _report(self, problems: Mapping[str, str]) -> None:
        """Log why attributes are not shared, unless the same was logged last."""
        if problems and problems != self._problems:
            self._problems = dict(problems)
            for key, why in problems.items():
                self._log.warning("attribute_not_shared", attribute=key, why=why)


@lru_cache(maxsize=1)
def _compressed_size(text: str) -> int:
    return len(zlib.compress(text.encode()))
