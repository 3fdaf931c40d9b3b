"""Periodically checks that the service agents and the fence agent could be run on this node.

A standby calls none of them until it takes over, so a removed agent would otherwise go unnoticed.
"""

import asyncio
import itertools
import os
from collections.abc import Callable, Collection
from typing import Final

from watchdog.plan.model import NodePlan
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents import calls, running
from watchdog.resources.agents.results import unit_properties
from watchdog.system import executables

ALARM: Final = "AGENT_UNUSABLE"
PERIOD_S: Final = 5.0
UNITS_EVERY: Final = 6
"""Units are checked only in every sixth period, because that starts a process."""


def file_problem(title: str, path: str) -> str:
    """Return why the program at `path`, described as `title`, cannot be run; or ""."""
    if not os.access(path, os.F_OK):
        return f"{title}, {path}, does not exist"
    if not os.access(path, os.X_OK):
        return f"{title}, {path}, is not executable"
    flaw = executables.flaw(path, through_shell=True)
    return f"{title}, {path}, {flaw.what}" if flaw and flaw.is_fatal else ""


async def unit_problem(service: ServicePlan, run: running.Run = running.run) -> str:
    """Return why systemd cannot load the unit of `service`; "" if it can, or does not answer."""
    shown = await run(calls.systemctl("show", service.target, calls.META_DATA_MS))
    state = unit_properties(shown.output).get("LoadState", "loaded")
    return "" if state == "loaded" else f"systemd cannot load {service.target}: {state}"


class InstallationCheck:
    """Raises an alarm if the fence agent, or the agent of an `inactive()` service, cannot run."""

    def __init__(self, node: NodePlan, inactive: Callable[[], Collection[ServicePlan]]) -> None:
        self._fence = node.fence.argv[0] if node.fence and not node.is_witness else ""
        self._inactive = inactive
        self.alarms: dict[str, str] = {}

    async def run(self) -> None:
        unit_failure = ""
        for count in itertools.count(1):
            await asyncio.sleep(PERIOD_S)
            services = self._inactive()
            if unit_failure or count % UNITS_EVERY == 0:
                found = [await unit_problem(one) for one in services if one.kind == "systemd"]
                unit_failure = next(filter(None, found), "")
            failure = await asyncio.to_thread(self._file_failure, services) or unit_failure
            self.alarms = {ALARM: failure} if failure else {}

    def _file_failure(self, services: Collection[ServicePlan]) -> str:
        files = [(f"the agent of {x.name}", x.target) for x in services if x.kind != "systemd"]
        files += [("the fence agent", self._fence)] if self._fence else []
        return next(filter(None, itertools.starmap(file_problem, files)), "")
