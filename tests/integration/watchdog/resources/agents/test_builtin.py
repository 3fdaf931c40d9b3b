"""A built-in agent without a unit. Its server is a shell command, and its driver a fake."""

import asyncio
import os
import pwd
import signal

import pytest

from watchdog.plan.services import ServicePlan
from watchdog.resources.agents import builtin, running
from watchdog.resources.agents.agent import Agent, AgentTrial
from watchdog.resources.agents.calls import AgentContext, CloneEvent
from watchdog.resources.agents.driver import Launch
from watchdog.resources.agents.server_process import ServerProcess
from watchdog.resources.services.rules.health import Health, NotServingError

pytestmark = pytest.mark.needs("user_name")  # a server is launched as a named user

PLAN = ServicePlan(
    *("db", "builtin:redis", "builtin", "redis", {"password": "hunter2"}),
    where="promoted",
    notify_timeout_ms=60_000,
)


class FakeDriver:
    def __init__(self, directory):
        self.context = AgentContext("a", {"a": "127.0.0.1", "b": "127.0.0.2"}, str(directory))
        self.process = ServerProcess(PLAN, str(directory), running.run)
        self.script, self.state, self.source = "exec sleep 600", "running", ""
        self.error, self.is_foreign, self.crashes, self.calls = None, False, False, []

    def agent(self):
        def run(call):
            self.calls.append(call)
            return running.run(call)

        return Agent(PLAN, self.context, run, self)

    def do(self, action, *arguments):
        """Each action has a new agent, as after a restart of the runner."""
        return asyncio.run(getattr(self.agent(), action)(*arguments))

    def launch(self):
        return Launch(("--read-only",), ("sh", "-c", self.script), pwd.getpwuid(os.geteuid())[0])

    async def role(self):
        if not (pid := self.process.pid) and not self.is_foreign:
            raise NotServingError(Health.NOT_LISTENING, "refused")
        if self.crashes:
            os.kill(pid, signal.SIGKILL)
            await asyncio.Event().wait()
        if self.error:
            raise self.error
        return self.state

    async def promote(self):
        self.state = await self.role() and "promoted"

    async def demote(self):
        self.state = await self.role() and "running"

    async def follow(self, address):
        self.source = await self.role() and address

    async def prepare_stop(self, *_, **__):
        pass

    notify = prepare_stop

    def close(self):
        pass


@pytest.fixture
def server(tmp_path):
    yield (made := FakeDriver(tmp_path))
    asyncio.run(made.process.stop(0))


def test_it_passes_the_service_test_and_runs_only_one_command(server):
    trial = AgentTrial(server.agent(), print)
    asyncio.run(trial.run())
    assert (trial.violations, len(server.calls), server.process.pid) == (0, 1, 0)
    assert trial.pid


def test_a_replica_follows_the_address_of_another_node(server):
    server.do("start")
    assert (server.do("follow", "a").ok, server.source) == (True, "")
    assert (server.do("follow", "b").ok, server.source) == (True, "127.0.0.2")


@pytest.mark.parametrize("action", ["start", "promote", "demote", "follow b"])
def test_an_action_fails_as_soon_as_the_server_exits(server, action):
    assert action == "start" or server.do("start").ok
    server.crashes = True
    assert "has exited" in server.do(*action.split()).text
    assert server.do("monitor").state == "stopped"


def test_the_notification_of_its_own_stop_is_no_failure(server):
    assert server.do("notify", CloneEvent("post", "stop", "a")).ok


def test_a_failed_start_shows_the_last_output_without_secrets(server):
    server.script, server.error = 'echo "$0 hunter2 is bad"', NotServingError(Health.LOADING, "")
    words = server.do("start").text.split()
    assert ("--read-only" in words, "hunter2" in words) == (True, False)


@pytest.mark.parametrize("kind", [PermissionError, OSError])
def test_wrong_parameters_fail_a_start_early_and_do_not_prevent_the_stop(server, kind, monkeypatch):
    monkeypatch.setattr(builtin, "UNREACHABLE_MS", 0)
    server.error = kind("wrong")
    assert (server.do("start").text, server.do("stop").state) == ("wrong", "stopped")


def test_a_server_that_ignores_its_options_is_demoted_and_fails_its_start(server):
    server.state = "promoted"
    assert (server.do("start").ok, server.state) == (False, "running")


def test_a_foreign_server_is_demoted_but_neither_used_nor_reported_as_stopped(server):
    server.is_foreign, server.state = True, "promoted"
    assert not any(server.do(action).ok for action in ("start", "stop", "promote"))
    assert (server.state, server.calls) == ("running", [])
