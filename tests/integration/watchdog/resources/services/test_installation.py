"""A standby notices that an agent which it would need has become unusable."""

import asyncio
from dataclasses import replace

import pytest

from tests.unit.watchdog.shell.samples import plan
from watchdog.plan.services import FencePlan, ServicePlan
from watchdog.resources.agents.results import CallExit
from watchdog.resources.services import installation
from watchdog.resources.services.installation import InstallationCheck, unit_problem


@pytest.mark.parametrize("title", ["the agent of app", "the fence agent"])
def test_the_alarm_lasts_while_an_agent_cannot_be_run(tmp_path, monkeypatch, title) -> None:
    monkeypatch.setattr(installation, "PERIOD_S", 0.005)
    file, node, services = tmp_path / "agent", plan().node, []
    if title == "the fence agent":
        node = replace(node, fence=FencePlan((str(file),)))
    else:
        services = [ServicePlan("app", str(file), "program", str(file))]
    check = InstallationCheck(node, lambda: services)

    async def reports(what) -> None:
        wanted = {"AGENT_UNUSABLE": f"{title}, {file}, {what}"} if what else {}
        async with asyncio.timeout(20):
            while check.alarms != wanted:  # noqa: ASYNC110 - it has no event to wait for
                await asyncio.sleep(0.005)

    async def story() -> None:
        async with asyncio.TaskGroup() as group:
            task = group.create_task(check.run())
            await reports("does not exist")
            file.write_text("#!/nowhere/sh\n")
            await reports("is not executable")
            file.chmod(0o755)
            await reports("needs /nowhere/sh, which is missing or not executable")
            file.write_text("#!/bin/sh\n")
            await reports("")
            task.cancel()

    asyncio.run(story())


@pytest.mark.parametrize(
    ("output", "problem"),
    [
        ("LoadState=loaded", ""),
        ("Failed to connect to bus", ""),
        ("LoadState=masked", "systemd cannot load app.service: masked"),
    ],
)
def test_a_unit_must_be_loadable(output, problem) -> None:
    async def run(_call):
        return CallExit(0, output, 1)

    service = ServicePlan("app", "systemd:app", "systemd", "app.service")
    assert asyncio.run(unit_problem(service, run)) == problem
