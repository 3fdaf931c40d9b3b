"""Periodically checks that this node could start its services, and run the fence agent.

A standby does neither until it takes over, so a missing program or disk would go unnoticed.
"""

import asyncio
import itertools
from collections.abc import Callable, Sequence
from contextlib import suppress
from ipaddress import ip_address
from typing import Final

from watchdog.plan.model import Plan
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents import calls, running
from watchdog.resources.agents.results import CallExit, unit_properties
from watchdog.resources.services import needs
from watchdog.resources.services.needs import Need, Provided
from watchdog.resources.services.replication.redis import RedisServer
from watchdog.system import tcp_sockets

ALARM: Final = "AGENT_UNUSABLE"
PERIOD_S: Final = 5.0
PROGRAMS_EVERY: Final = 6
"""What a program has answered is reused for this many periods, unless something is wrong."""
FINDFS_NOT_FOUND: Final = 1


class InstallationCheck:
    """`inactive()` returns the services that a takeover would start, in that order."""

    def __init__(
        self,
        plan: Plan,
        inactive: Callable[[], Sequence[ServicePlan]],
        run: running.Run = running.run,
    ) -> None:
        self.plan = plan
        self.alarms: dict[str, str] = {}
        self._inactive = inactive
        self._run = run
        self._answers: dict[tuple[str, ...], CallExit] = {}

    async def run(self) -> None:
        for count in itertools.count():
            await asyncio.sleep(PERIOD_S)
            if self.alarms or count % PROGRAMS_EVERY == 0:
                self._answers.clear()
            services = self._inactive()
            failure = await self.first_failure(services)
            if services == self._inactive():  # otherwise a disk may just have been unmounted
                self.alarms = {ALARM: failure} if failure else {}

    async def first_failure(self, services: Sequence[ServicePlan]) -> str:
        """Return why a takeover that starts `services` would fail; "" if nothing is missing."""
        shown = {x.name: await self._show(x.target) for x in services if x.kind == "systemd"}
        for service in services:
            if state := _load_failure(shown.get(service.name, "")):
                return f"systemd cannot load {service.target}: {state}"
        failure, found = await asyncio.to_thread(
            lambda: (self._agent_failure(services), self._needs(services, shown))
        )
        if failure:
            return failure
        for name, need, defect in found:
            if what := defect or await self._ask_about(need):
                return f"service {name} needs the {need.kind} {need.name}, which {what}"
        for service in services:
            if service.lag_unit and (what := await local_only(service, self.plan.node.address)):
                return f"service {service.name} {what}"
        return ""

    def _agent_failure(self, services: Sequence[ServicePlan]) -> str:
        node = self.plan.node
        files = [(f"the agent of {x.name}", x.target) for x in services if x.kind != "systemd"]
        if node.fence and not node.is_witness:
            files.append(("the fence agent", node.fence.argv[0]))
        for title, path in files:
            if defect := needs.program_defect(path):
                return f"{title}, {path}, {defect}"
        return ""

    def _needs(
        self, services: Sequence[ServicePlan], shown: dict[str, str]
    ) -> list[tuple[str, Need, str]]:
        """Return each need with its service and its defect. This blocks on a hung mount."""
        provided, found = Provided(), []
        for service in services:
            if self.plan.hooks.escalation and not service.before_vip:
                provided = provided._replace(anything=True)
            if service.name in shown:
                own, provided = needs.of_unit(shown[service.name], provided)
            else:
                own, provided = needs.of_agent(service, provided)
            found += [(service.name, need, needs.defect(need)) for need in own]
        return found

    async def _ask_about(self, need: Need) -> str:
        """Return the defect of a need that only another program can look up."""
        if need.kind == "unit":
            state = _load_failure(await self._show(need.name))
            return state and f"systemd cannot load ({state})"
        is_tag = need.kind == "device" and need.name.startswith(("UUID=", "LABEL="))
        if is_tag and not (need.provided.devices or need.provided.anything):
            found = await self._ask("findfs", need.name)
            return "does not exist" if found.code == FINDFS_NOT_FOUND else ""
        return ""

    async def _show(self, unit: str) -> str:
        option = f"--property={','.join(needs.UNIT_PROPERTIES)}"
        return (await self._ask("systemctl", "show", option, "--", unit)).output

    async def _ask(self, *argv: str) -> CallExit:
        if argv not in self._answers:
            call = calls.AgentCall(argv, calls.ENVIRONMENT, calls.META_DATA_MS)
            self._answers[argv] = await self._run(call)
        return self._answers[argv]


async def local_only(service: ServicePlan, address: str) -> str:
    """Return why a running replica of Redis or MariaDB would admit no other host, or "".

    It replicates all the same, because it opens that connection itself.
    """
    is_redis = service.target.endswith("/redis")
    option, default = ("port", "6379") if is_redis else ("replication_port", "3306")
    port = service.params.get(option, default)
    with suppress(OSError, ValueError):  # includes TimeoutError; the monitor reports a dead server
        bound = [ip_address(one) for one, number in tcp_sockets.listeners() if str(number) == port]
        if not bound or ip_address(address).is_loopback:
            return ""
        if all(one.is_loopback for one in bound):
            setting = "bind" if is_redis else "bind-address"
            return f"listens only on localhost; set `{setting}` as on the primary, and restart it"
        async with asyncio.timeout(PERIOD_S):
            if is_redis and await RedisServer(service).denies_clients_at(address):
                return "denies remote clients; set a password, or `protected-mode no`"
    return ""


def _load_failure(shown: str) -> str:
    """Return why systemd cannot load a unit; "" if it can, or has not answered."""
    state = unit_properties(shown).get("LoadState", "loaded")
    return "" if state == "loaded" else state
