"""Gives the facts to the planner, runs its jobs, and reports to the node process.

It registers as the keeper of this node, so it has the keeper's note, consent and preparation.
"""

import asyncio
import contextlib
import zlib
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final

from watchdog.child.guardian_client import GuardianClient
from watchdog.child.node_link import NodeLink
from watchdog.child.packets import VipsWanted
from watchdog.guardian.resources.service_groups import ServiceGroups
from watchdog.log.writer import LogWriter
from watchdog.plan.model import Plan
from watchdog.resources.agents.calls import AgentContext
from watchdog.resources.agents.fencing import fence
from watchdog.resources.services.rules import commands, view
from watchdog.resources.services.rules import payload as note
from watchdog.resources.services.rules.payload import (
    ElectionState,
    OperatorCommand,
    ServicesPayload,
)
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.state import AgentJob, ServiceState
from watchdog.resources.services.units import UnitDropIns
from watchdog.resources.services.worker import ServiceWorker
from watchdog.system.slot_file import SlotFile
from watchdog.timing import clock

SOURCE: Final = "keeper"
TICK_S: Final = 0.25
REPEAT_S: Final = 2.0
VALID_MS: Final = 15_000
SAVE_AGAIN_S: Final = 5.0
SPREAD_MS: Final = 2_000
"""How long a command waits until the other nodes know it."""
SPREAD_PAUSE_S: Final = 0.02
FENCE: Final = ""
"""The key of the fence program, beside those of the services."""

Work = Coroutine[Any, Any, None]


class ServiceRunner:
    """The services of one node. They are those of the first plan; a reload changes none."""

    def __init__(
        self,
        plan: Plan,
        groups: ServiceGroups,
        file: SlotFile,
        guard: GuardianClient,
        log: LogWriter,
    ) -> None:
        node = plan.node
        self._node, self._groups, self._file, self._guard, self._log = (
            node,
            groups,
            file,
            guard,
            log,
        )
        payload, fault = file.read()
        if fault:
            log.warning("services_not_stored", why=fault)
        self._stored = (
            note.read(zlib.decompress(payload).decode()) if payload else None
        ) or ServicesPayload()
        lives = [ServiceState(service, groups.epoch_of(service.name)) for service in node.services]
        for life in lives:
            if life.plan.name in groups.owed() and not life.epoch:
                life.interrupt()
        address = next(one.address for one in node.members if one.name == node.name)
        self._planner = ServicePlanner(
            node.name, address, lives, self._stored, has_fence=node.fence is not None
        )
        self._addresses = {one.name: one.address for one in node.members if not one.is_witness}
        self._site = AgentContext(node.name, self._addresses, f"/run/{groups.name}")
        self._units = UnitDropIns(groups)
        self._tasks = asyncio.TaskGroup()
        shared = self._site, groups, self._units, log, self._tasks
        self._workers = {
            name: ServiceWorker(life.plan, *shared, partial(self._died, life))
            for name, life in self._planner.lives.items()
        }
        self._link = NodeLink(node.ipc.path, node.ipc.authkey_file, REPEAT_S, self, log, SOURCE)
        self._running: dict[str, tuple[object, asyncio.Task[None]]] = {}
        self._council: dict[str, Any] = {}
        self._facts = ElectionState()
        self._sent: dict[str, object] = {}
        self._changed = asyncio.Event()
        self._may_save = asyncio.Event()
        self._vips_epoch = 0
        self._boot_ms = clock.wall_ms() - clock.now_ms()

    async def run(self) -> None:
        """Work until cancelled. That stops no service."""
        try:
            async with self._tasks:
                self._tasks.create_task(self._link.run())
                self._tasks.create_task(self._remember())
                while True:
                    await self._rest()
                    if self._council:
                        self._step()
        except asyncio.CancelledError:
            # Without its drop-in, systemd could restart a unit that is only now being killed.
            if not any(life.is_held for life in self._planner.lives.values()):
                await self._units.release()
            raise

    def take_plan(self, plan: Plan) -> None:
        """After a reload, the nodes of the new file can be fenced."""
        self._link.change(plan.node.ipc.authkey_file, REPEAT_S)
        self._node = plan.node

    async def _rest(self) -> None:
        lives, now = self._planner.lives.values(), clock.now_ms()
        dues_s = [(x.next_monitor[0] - now) / 1000 for x in lives if x.is_up and x.job is None]
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min([TICK_S, *dues_s])):
                await self._changed.wait()
        self._changed.clear()

    def _observe(self) -> None:
        """The guardian's permit counts, because the node process may be dead or late."""
        in_file = {one.name: one.address for one in self._node.file_members if not one.is_witness}
        facts = self._facts._replace(servers=self._addresses, in_file=in_file)
        if not self._groups.is_permitted(facts.epoch):
            facts = facts._replace(epoch=0, has_vips=False)
        self._planner.observe(facts, clock.now_ms())

    def _step(self) -> None:
        planner = self._planner
        self._observe()
        for name, worker in self._workers.items():
            if worker.has_emptied():
                planner.lives[name].hurry()
        planner.decide()
        for name, life in planner.lives.items():
            self._follow(name, life.job, partial(self._work, life))
        self._follow(FENCE, planner.fencing.target, self._fence)
        if planner.wants_vips and self._vips_epoch != planner.facts.epoch:
            self._vips_epoch = planner.facts.epoch
            self._tasks.create_task(self._guard.ask(VipsWanted(0, self._vips_epoch)))
        self._may_save.set()
        self._report()

    def _follow(self, key: str, wanted: object, work: Callable[[Any], Work]) -> None:
        """Let `work(wanted)` run, after what runs under this key has been cancelled."""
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

    async def _work(self, life: ServiceState, job: AgentJob) -> None:
        name, began_ms = life.plan.name, clock.now_ms()
        state, why = await self._workers[name].carry_out(job, is_up=life.is_up)
        self._observe()
        if life.job is not job:
            return
        before, now = life.state, self._planner.now
        life.ended(state, why, now, is_paused=self._facts.is_paused)
        if job.verb == "follow":
            if state == "failed":
                self._log.warning("service_not_following", service=name, why=why)
        elif life.state == "failed":
            self._log.warning("service_failed", service=name, why=why, fail_count=life.fail_count)
        elif life.state == "stop_failed":
            if before != "stop_failed":
                self._log.error("service_stop_failed", service=name, why=why)
        elif life.stray_ms == now:
            self._log.warning("service_stray", service=name)
        else:
            self._log_success(job, name, now - began_ms)

    def _log_success(self, job: AgentJob, name: str, took_ms: int) -> None:
        if job.verb == "start":
            self._log.info("service_started", service=name, took_ms=took_ms)
        elif job.verb == "stop":
            self._log.info("service_stopped", service=name, took_ms=took_ms)
        elif job.verb == "promote":
            self._log.info("service_promoted", service=name, took_ms=took_ms)
        elif job.verb == "demote":
            self._log.info("service_demoted", service=name, took_ms=took_ms)

    def _died(self, life: ServiceState, why: str) -> None:
        self._observe()
        if life.is_up and not life.is_changing:
            life.died(why, self._planner.now, is_paused=self._facts.is_paused)
            name = life.plan.name
            self._log.warning("service_failed", service=name, why=why, fail_count=life.fail_count)
        self._changed.set()

    async def _fence(self, target: tuple[str, int]) -> None:
        assert self._node.fence is not None, "fencing without a fence"
        name, _, address = target[0].partition("@")
        self._log.warning("fencing", target=name)
        result = await fence(self._node.fence, name, self._site._replace(addresses={name: address}))
        if result.ok:
            self._log.warning("fenced", target=name, took_ms=result.took_ms)
        else:
            self._log.error("fence_failed", target=name, why=result.text)
        if self._planner.fencing.target is target:
            self._planner.fencing.ended("" if result.ok else result.text, clock.now_ms())

    async def _remember(self) -> None:
        planner = self._planner
        while True:
            await self._may_save.wait()
            self._may_save.clear()
            wanted = ServicesPayload(
                orders=dict(planner.orders.known), holders=dict(planner.fencing.holders)
            )
            if wanted == self._stored:
                continue
            try:
                await asyncio.to_thread(self._file.write, zlib.compress(wanted.text.encode()))
            except OSError as error:
                self._log.error("services_not_stored", why=error.strerror or str(error))
                await asyncio.sleep(SAVE_AGAIN_S)
                continue
            self._stored = wanted
            planner.fencing.saved(wanted.holders)
            self._changed.set()

    def _report(self) -> None:
        planner, council = self._planner, self._council
        own = view.note_of(planner, self._boot_ms)
        local = {
            name: {"pid": x.pid, "probe_ms": x.probe_ms, "probe_timeout_ms": x.probe_timeout_ms}
            for name, x in self._workers.items()
        }
        is_steady = not planner.facts.is_leaving and all(x.is_complete for x in planner.needed)
        body = {
            "services": view.status_of(planner, own, self._boot_ms + planner.now, local),
            "started": planner.started,
            "is_steady": is_steady,
            "alarms": view.alarms_of(planner),
        }
        self._send("answer", {"rid": 0, "ok": True, "body": body})
        is_fit = any(x.name == council["successor"] and x.is_fit for x in planner.facts.peers)
        report = {
            "verdict": "alive",
            "elsewhere": planner.elsewhere,
            "note": planner.fencing.heading + own.text,
            "consent": council["epoch"],
            "preparation": {
                "needed": bool(planner.needed),
                "done": council["preparation"] if planner.has_stopped else 0,
                "successor": council["successor"] if is_fit else "",
            },
        }
        self._send("report", {"own": report, "valid_ms": VALID_MS})

    def _send(self, verb: str, fields: dict[str, object]) -> None:
        if fields != self._sent.get(verb) and self._link.send({"verb": verb, **fields}):
            self._sent[verb] = fields

    async def _command(self, push: dict[str, Any]) -> None:
        planner, action, name = self._planner, push["action"], push["name"]
        self._observe()
        order = OperatorCommand(clock.wall_ms(), "", push["by"], push["reason"])
        is_taken, text = commands.obey(planner, action, name, order)
        self._changed.set()
        if is_taken:
            self._log.info("service_ordered", action=action, service=name, by=order.by)
            text += await self._spread()
        body = {"MESSAGE": text}
        self._link.send({"verb": "answer", "rid": push["rid"], "ok": is_taken, "body": body})

    async def _spread(self) -> str:
        """Wait until the orders are stored and known. Returns what to add to the answer."""
        until_ms = clock.now_ms() + SPREAD_MS
        while True:
            await asyncio.sleep(SPREAD_PAUSE_S)
            late = commands.unaware(self._planner)
            if self._stored.orders != self._planner.orders.known:
                late.append(self._node.name)
            if not late or clock.now_ms() >= until_ms:
                return f"; not confirmed yet by {', '.join(late)}" if late else ""

    # --- messages of the node process (watchdog.child.node_link)

    def registered(self) -> None:
        """Report again: the node process may be a new one."""
        self.repeat()

    def repeat(self) -> None:
        """Report again, before the last report expires."""
        self._sent.clear()
        self._changed.set()

    def pushed(self, push: dict[str, Any]) -> None:
        """The facts of the election have changed, or an operator wants something."""
        if push.get("event") == "council":
            if "servers" in push:
                self._addresses.clear()
                self._addresses.update(x for x in push["servers"] if note.is_machine("@".join(x)))
            self._council, self._facts = push, note.facts_of(self._node.name, push)
            self._changed.set()
        elif push.get("verb") == "service":
            self._tasks.create_task(self._command(push))
