"""One worker with real cgroups and scripts: when a service counts as stopped."""

import asyncio
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.system.programs import put_script
from watchdog import clock
from watchdog.agents.calls import Site
from watchdog.guardian.programs import service_groups
from watchdog.guardian.programs.service_groups import PREFIX, ServiceGroups
from watchdog.log.writer import LogWriter
from watchdog.runner.rules.life import Job
from watchdog.runner.units import Units
from watchdog.runner.worker import Worker
from watchdog.service_plan import ServicePlan

pytestmark = pytest.mark.root
START, STOP, LATE_STOP = Job("start", 1), Job("stop", 1), Job("stop")
DAEMON = "setsid sleep 600 > /dev/null 2>&1 & echo $! > pid"


class Bench:
    """The service `app`, which runs while the file `up` exists."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.groups = ServiceGroups(f"{PREFIX}test-{os.getpid()}")
        self.groups.permit(1)

    def agent(self, start: str = ":", stop: str = ":", absent: int = 7) -> None:
        """Write its OCF agent. `absent`: the exit code of the monitor without that file."""
        cases = f"start) {start}; touch up;; stop) rm -f up; {stop};; *) [ -e up ] || exit {absent}"
        put_script(self.folder / "agent", f"cd {self.folder}\ncase $1 in {cases};; esac\n")

    def run(self, *jobs: Job, **options: Any) -> list[str]:
        """The state after each job of a new worker."""
        plan = ServicePlan("app", "app", "ocf", str(self.folder / "agent"), **options)
        site, groups = Site("a", {}, str(self.folder)), self.groups
        states: list[str] = []

        async def work() -> None:
            async with asyncio.TaskGroup() as tasks:
                log = LogWriter("a", "runner")
                worker = Worker(plan, site, groups, Units(groups), log, tasks, states.append)
                for job in jobs:
                    state, _ = await worker.carry_out(job, is_up=states[-1:] == ["running"])
                    states.append(state)

        asyncio.run(work())
        return states

    def kill(self) -> None:
        """End all its processes."""
        while service_groups.kill(self.groups.root):
            clock.pause(0.01)


@pytest.fixture
def bench(tmp_path: Path) -> Iterator[Bench]:
    """With the permit of epoch 1."""
    made = Bench(tmp_path)
    yield made
    made.kill()
    service_groups.remove(made.groups.root)


def test_a_stop_without_a_lease_leaves_no_process(bench: Bench) -> None:
    """It could be an umount that still writes, while the monitor finds no mount."""
    bench.agent(stop=f"{DAEMON}; exit 1")
    assert bench.run(START, LATE_STOP, shared_storage=True) == ["running", "stopped"]
    assert not Path("/proc", (bench.folder / "pid").read_text().strip(), "exe").exists()


@pytest.mark.parametrize(("stop", "absent"), [("exit 0", 1), ("exit 1", 5)])
def test_a_broken_monitor_releases_no_shared_storage(bench: Bench, stop: str, absent: int) -> None:
    """The stop stays owed until the agent works again."""
    bench.agent(stop=stop, absent=absent)
    assert bench.run(START, STOP, shared_storage=True) == ["running", "stop_failed"]
    assert bench.groups.owed() == ["app"]
    bench.agent()
    assert bench.run(STOP, shared_storage=True) == ["stopped"]
    assert not bench.groups.owed()


@pytest.mark.parametrize("shared", [False, True])
def test_a_service_that_is_not_installed_can_move(bench: Bench, *, shared: bool) -> None:
    """First the agent is missing, then the program that it needs."""
    assert bench.run(START, STOP, shared_storage=shared) == ["failed", "stopped"]
    bench.agent("exit 5", "exit 5", 5)
    assert bench.run(START, STOP, shared_storage=shared) == ["failed", "stopped"]


def test_the_stop_of_a_service_without_processes_is_owed(bench: Bench) -> None:
    """Already during its start, which fails here otherwise."""
    bench.agent(start=f"[ -d {bench.groups.root}/owed/_app ] || exit 1")
    assert bench.run(START) == ["running"]
    bench.groups.end()
    assert bench.groups.owed() == ["app"]
    assert bench.run(LATE_STOP) == ["stopped"]
    assert not bench.groups.owed()


def test_a_stop_is_owed_when_a_service_outlives_its_processes(bench: Bench) -> None:
    """An agent for an address leaves a process that only announces it."""
    bench.agent(start=DAEMON)
    assert bench.run(START) == ["running"]
    assert not bench.groups.owed()
    bench.kill()
    assert bench.run(Job("monitor")) == ["running"]
    assert bench.groups.owed() == ["app"]


def test_the_main_process_has_the_whole_stop_timeout(bench: Bench) -> None:
    """The monitor says at once that it has stopped, but it still saves its data."""
    saves = "until [ -e ends ]; do sleep 0.05; done; sleep 3; touch saved"
    bench.agent(f"({saves}) > /dev/null 2>&1 & echo $! > pid", "touch ends")
    assert bench.run(START, STOP, pid_file=str(bench.folder / "pid")) == ["running", "stopped"]
    assert (bench.folder / "saved").exists()
