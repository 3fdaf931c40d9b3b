"""The start in place of units that were stopped outside quorumdog and did not come back."""

import asyncio
from types import SimpleNamespace

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import PAIR, Cluster, running, service
from watchdog.resources.agents.systemd import UnitStatus
from watchdog.resources.services import worker
from watchdog.resources.services.rules.outside_restart import OutsideEvidence, OutsideStep
from watchdog.resources.services.runner import AdministrationTracker

LOG = SimpleNamespace(info=lambda *_, **__: None)
STOPPED = UnitStatus("inactive", is_stop_requested=True)


@pytest.fixture(autouse=True)
def without_delays(monkeypatch) -> None:
    monkeypatch.setattr(worker, "POLL_S", (0, 0))
    monkeypatch.setattr(worker, "AFTERMATH_MS", 0)
    monkeypatch.setattr(worker, "is_upgrading", lambda: False)


class Unit:
    """Stands in for the agent of a unit."""

    def __init__(self, plan) -> None:
        self.service, self.unit, self.unit_status = plan, plan.name, UnitStatus("active")

    async def show_unit(self) -> UnitStatus:
        return self.unit_status

    async def is_healthy(self) -> bool:
        return self.unit_status.state == "active"


class Coordinator:
    """The watches of node `a`, connected to its planner."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.units = {plan.name: Unit(plan) for plan in cluster.services}
        self.watches = {k: worker.OutsideWatch(x, LOG) for k, x in self.units.items()}
        workers = {name: SimpleNamespace(outside=x) for name, x in self.watches.items()}
        self.tracker = AdministrationTracker(cluster.nodes["a"], workers, LOG)

    def stop(self, name: str) -> asyncio.Task:
        """Do what `systemctl stop` does, and return the wait that follows."""
        self.cluster.real["a", name], self.units[name].unit_status = "stopped", STOPPED
        self.cluster.hanging.add(f"a monitor {name}")
        planner = self.cluster.nodes["a"]
        planner.apply(name, planner.services[name].examination("it has exited"))
        self.tracker.step()
        wait = self.watches[name].wait(OutsideEvidence.STOPPED, self.units[name].is_healthy)
        return asyncio.get_running_loop().create_task(wait)

    def adopt(self, name: str) -> None:
        self.cluster.real["a", name] = "running"
        self.units[name].unit_status = UnitStatus("active")
        self.cluster.hanging.remove(f"a monitor {name}")
        self.watches[name].finish()

    def pause(self, *, is_paused: bool) -> None:
        self.cluster.election = self.cluster.election._replace(is_paused=is_paused)
        self.cluster.step("a")

    async def settle(self) -> None:
        for _ in range(20):
            self.tracker.step()
            for node in "abc":
                self.cluster.step(node)
            await asyncio.sleep(0)


def test_an_instance_that_was_started_on_a_standby_during_the_pause_is_stopped_first() -> None:
    async def scenario() -> None:
        cluster = running(service("app"))
        a = Coordinator(cluster)
        a.pause(is_paused=True)
        wait = a.stop("app")
        cluster.real["b", "app"] = "running"
        cluster.hanging.add("b stop app")
        await a.settle()
        a.pause(is_paused=False)
        await a.settle()
        assert not wait.done()
        assert "until b confirms" in a.watches["app"].waiting
        cluster.hanging.remove("b stop app")
        await a.settle()
        assert (wait.result()[0], cluster.real["b", "app"]) == (OutsideStep.START, "stopped")

    asyncio.run(scenario())


def test_units_that_were_stopped_during_a_pause_start_in_dependency_order() -> None:
    async def scenario() -> None:
        a = Coordinator(running(*PAIR))
        a.pause(is_paused=True)
        app, data = a.stop("app"), a.stop("data")
        await a.settle()
        a.pause(is_paused=False)
        await a.settle()
        assert (data.result()[0], app.done()) == (OutsideStep.START, False)
        a.adopt("data")
        await a.settle()
        assert app.result()[0] is OutsideStep.START

    asyncio.run(scenario())


def test_a_unit_does_not_start_on_a_disk_that_was_unmounted_during_the_pause() -> None:
    async def scenario() -> None:
        cluster = running(*PAIR)
        a = Coordinator(cluster)
        a.pause(is_paused=True)
        app = a.stop("app")
        cluster.crash("a", "data")
        await a.settle()
        cluster.hanging.add("a monitor data")
        a.pause(is_paused=False)
        await a.settle()
        assert not app.done()

    asyncio.run(scenario())


def test_a_unit_that_systemd_stopped_with_its_dependency_starts_when_that_is_back() -> None:
    async def scenario() -> None:
        a = Coordinator(running(*PAIR))
        app, data = a.stop("app"), a.stop("data")
        await a.settle()
        data.cancel()
        a.adopt("data")
        await a.settle()
        assert app.result()[0] is OutsideStep.START

    asyncio.run(scenario())
