"""How one real Redis primary is polled and assessed, without a cluster."""

import asyncio
import signal
from contextlib import ExitStack, closing
from dataclasses import replace
from types import SimpleNamespace

import pytest

from harness.process_lab import until
from tests.system.services.test_redis_client import Redis
from tests.system.services.test_replicated_servers import WAIT_S
from watchdog.plan.services import ServicePlan
from watchdog.quorum import Weights
from watchdog.resources.services.redis import RedisServer
from watchdog.resources.services.replication_watch import URGENT_MS, ReplicationWatch
from watchdog.resources.services.rules import events, phases, summary
from watchdog.resources.services.rules.health import Health, Verdict
from watchdog.resources.services.rules.payload import RunnerInputs, ServicesPayload
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.state import AgentJob, ServiceState
from watchdog.timing import clock

pytestmark = pytest.mark.redis
PLAN = ServicePlan("db", "", "ocf", "/redis", where="promoted", hung_ms=3_000)


class Primary:
    def __init__(self, stack):
        def connect(params, kind):
            return stack.enter_context(
                closing(RedisServer(replace(PLAN, params=params, kind=kind)))
            )

        self.redis = Redis(stack, connect, "appendonly yes", "lua-time-limit 1500")
        stack.callback(self.redis.process.kill)
        service = ServiceState(PLAN, 1, phases.Promoted())
        self.planner = ServicePlanner("a", "::1", [service], ServicesPayload(), has_fence=False)
        self.planner.observe(RunnerInputs(1, "a", me="a"), clock.now_ms())
        self.planner.decide()
        log = SimpleNamespace(warning=lambda *_, **__: None, error=lambda *_, **__: None)
        self.watch = ReplicationWatch(service, self.planner, log, bool, "a", self.redis.client)

    @property
    def service(self):
        return self.planner.services["db"]

    async def suffer(self, fault, is_done):
        """Return the state in which a failing monitor leaves the server, once it `is_done`."""
        await self.watch.poll()
        fault()
        async with asyncio.timeout(WAIT_S), asyncio.TaskGroup() as tasks:
            watching = tasks.create_task(self.watch.run())
            while not is_done():
                await asyncio.sleep(0.1)
                self.watch.health.step(self.redis.process.pid)
            job = AgentJob("monitor")
            state, _ = await self.watch.execute(job, lambda: asyncio.sleep(0, ("failed", "")))
            watching.cancel()
        return state


@pytest.fixture
def primary():
    with ExitStack() as stack:
        yield Primary(stack)


@pytest.mark.parametrize(
    ("command", "health"),
    [
        (b"CONFIG SET maxclients 1", Health.TOO_MANY_CLIENTS),
        (b"EVAL 'while true do end' 0", Health.BUSY),
    ],
)
def test_a_busy_primary_is_reported_and_survives_a_failed_monitor(primary, command, health):
    story = primary.suffer(
        lambda: primary.redis.application.sendall(command + b"\r\n"),
        lambda: primary.service.vitals.is_confirmed,
    )
    assert asyncio.run(story) == "promoted"
    assert primary.service.vitals[:2] == (health, Verdict.MOVE_IS_FUTILE)
    assert "SERVICE_NOT_SERVING" in summary.alarms_of(primary.planner)
    assert (primary.service.reading.script_ms is not None) == (health is Health.BUSY)


@pytest.mark.parametrize("is_demoting", [False, True])
def test_a_frozen_primary_is_given_up_without_its_monitor(primary, is_demoting):
    def freeze():
        primary.redis.process.send_signal(signal.SIGSTOP)
        if is_demoting:
            params = {"rundir": str(primary.redis.home), "config": f"{primary.redis.home}/conf"}
            builtin = replace(PLAN, kind="builtin", params=params)
            primary.planner.apply("db", events.Reloaded(builtin, is_outgoing=False))
            primary.planner.apply("db", AgentJob("demote", 1))

    def is_killed():
        if is_due := primary.service.kill_after_ms == 0:
            primary.redis.process.kill()
        return is_due

    assert asyncio.run(primary.suffer(freeze, is_killed)) == "failed"
    assert primary.service.why == "it does not answer"


def test_the_replication_id_that_a_new_primary_gives_its_first_replica_is_read_at_once(
    primary, monkeypatch
):
    monkeypatch.setattr("watchdog.resources.services.replication_watch.PERIOD_MS", 3_600_000)

    async def story():
        async with asyncio.timeout(WAIT_S), asyncio.TaskGroup() as tasks:
            primary.watch.step()
            watching = tasks.create_task(primary.watch.run())
            await until(lambda: primary.service.replication.is_known)
            before = primary.service.replication.received.keys()
            primary.redis.application.sendall(b"PSYNC ? -1\r\n")
            await until(lambda: bool(primary.service.reading.acknowledged))
            watching.cancel()
        return before, primary.service.replication.received.keys()

    before, after = asyncio.run(story())
    assert before != after
    primary.watch.step()
    assert not primary.watch._was_urgent


def test_a_primary_that_gets_no_replica_is_read_often_only_for_a_while(primary):
    primary.watch.step()
    assert primary.watch._was_urgent
    begun_ms, election = clock.now_ms(), RunnerInputs(1, "a", voters=Weights({"a": 1}), me="a")
    for passed_ms in range(0, 2 * URGENT_MS, 500):
        primary.planner.observe(election, begun_ms + passed_ms)
        primary.planner.decide()
    primary.watch.step()
    assert primary.service.status == "promoted"
    assert not primary.watch._was_urgent


def test_the_settings_of_a_primary_are_read_before_it_has_a_replica(primary):
    primary.redis.say("CONFIG SET appendonly no")
    primary.watch.step()
    asyncio.run(primary.watch.poll())
    assert primary.service.unsafe_settings
