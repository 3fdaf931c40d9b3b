"""The whole lifecheck process with simulated probes and processes, a socket and a guardian."""

import asyncio
import os
import signal
import socket
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from lifecheck.probers import InheritedSockets, ProbeFactories
from lifecheck.probes import PingSockets, ProbeOutcome
from lifecheck.processes.accelerators import Accelerators
from lifecheck.runner import CheckRunner
from tests.integration.lifecheck_node import FakeLog, FakeNode
from tests.integration.plans import changed, plan_for
from watchdog.child.packets import unpack_from_lifecheck
from watchdog.plan.feed import PlanUpdate
from watchdog.plan.model import CheckPlan, IpcPlan, LifecheckPlan

FINE = ProbeOutcome(ok=True, detail="fine")
FAST: dict[str, Any] = {"every_ms": 50, "timeout_ms": 40}


class FakeProbe:
    """Returns the outcome that the test has set."""

    def __init__(self, rig: "LifecheckRig") -> None:
        self.doing = "asking"
        self._rig = rig

    async def run(self) -> ProbeOutcome:
        self._rig.runs += 1
        return self._rig.outcome

    def close(self) -> None:
        """There is nothing to close."""


@dataclass
class FakeCounts:
    """The counts of the process watch."""

    alive: int
    exiting: int = 0
    detail: str = "no process matches `postgres -D`"
    lost_pid: int = 0


class FakeWatch:
    """A process watch whose processes are set by the test."""

    def __init__(self, changed: Callable[[int], None]) -> None:
        self._changed = changed
        self._counts: FakeCounts | None = None
        self.paces: list[tuple[int, int]] = []
        self.looks = 0
        self.found: int | None = None

    def see(self, alive: int, exiting: int = 0) -> None:
        """Report a change."""
        self._counts = FakeCounts(alive, exiting)
        self._changed(0)

    def counts(self, place: int) -> FakeCounts | None:
        return self._counts

    def rescan(self, place: int) -> None:
        """Report the processes in `found`, as a rescan would."""
        self.looks += 1
        asyncio.get_running_loop().call_soon(self._looked)

    def _looked(self) -> None:
        if self.found is not None:
            self._counts = FakeCounts(self.found)
        self._changed(0)

    def set_interval(self, place: int, every_ms: int) -> None:
        self.paces.append((place, every_ms))

    def accelerators(self) -> list[str]:
        return ["process_connector"]

    async def run(self) -> None:
        """Block until cancelled."""
        await asyncio.Event().wait()


@dataclass
class LifecheckRig:
    """A runner with everything that it needs, all controlled by the test."""

    folder: Path
    checks: tuple[CheckPlan, ...]
    outcome: ProbeOutcome = FINE
    runs: int = 0
    log: FakeLog = field(default_factory=FakeLog)

    def __post_init__(self) -> None:
        """Create the sockets."""
        self.node = FakeNode(self.folder / "socket")
        self.guardian, self.ours = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.guardian.setblocking(False)

    def runner(self) -> CheckRunner:
        """Create the runner. Call this in the event loop."""
        lifecheck = LifecheckPlan(True, "none", "ignore", 10_000, checks=self.checks)
        ipc = IpcPlan(str(self.node.path), None, (), None)
        whole = changed(plan_for("a", ("a",), 9000), lifecheck=lifecheck, ipc=ipc)
        self.plan = whole
        ping_sockets = PingSockets(icmp=None, icmp6=None)
        inherited = InheritedSockets(self.ours, ping_sockets, Accelerators())
        log: Any = self.log
        return CheckRunner(whole, inherited, log, ProbeFactories(self._probe, self._watch))

    def listen(self, _: object, take: Callable[[PlanUpdate], None]) -> None:
        """Act as the runner's plan feed."""
        self._take = take

    def reload(self, *checks: CheckPlan, **fields: Any) -> None:
        """Give the runner a plan with these checks, and these fields of [lifecheck]."""
        lifecheck = replace(self.plan.node.lifecheck, checks=checks, **fields)
        self._take(PlanUpdate(changed(self.plan, lifecheck=lifecheck), {}, None))

    def _probe(self, *_: object) -> FakeProbe:
        return FakeProbe(self)

    def _watch(self, rules: object, changed: Callable[[int], None], *_: object) -> FakeWatch:
        self.watch = FakeWatch(changed)
        return self.watch

    async def ask(self, **request: object) -> dict[str, Any]:
        """Push a request, and return the answer's frame."""

        def answers() -> list[dict[str, Any]]:
            return [one for one in self.node.said("answer") if one["rid"]]

        count = len(answers())
        self.node.push("q", {"event": "request", "rid": count + 1, **request})
        await self.node.until(lambda: len(answers()) > count)
        return answers()[-1]

    async def until_said(self, verdict: str) -> dict[str, Any]:
        """Wait for a report with this verdict on this node, and return it."""
        await self.node.until(lambda: self.node.verdicts[-1:] == [verdict])
        own: dict[str, Any] = self.node.said("report")[-1]["own"]
        return own

    async def until_asked(self) -> int:
        """Wait for a request to restart, and return its ticket."""
        data = await asyncio.wait_for(asyncio.get_running_loop().sock_recv(self.guardian, 2048), 5)
        return unpack_from_lifecheck(data).ticket


def play(rig: LifecheckRig, story: Callable[[], Awaitable[None]]) -> None:
    """Run `story` while a registered runner is active, then stop the runner with SIGTERM."""

    async def run() -> None:
        await rig.node.start()
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(rig.runner().run(rig))
                await rig.node.until(lambda: len(rig.node.said("report")) > 0)
                await story()
                os.kill(os.getpid(), signal.SIGTERM)
        finally:
            await rig.node.stop()

    try:
        asyncio.run(run())
    finally:
        rig.ours.close()
        rig.guardian.close()
