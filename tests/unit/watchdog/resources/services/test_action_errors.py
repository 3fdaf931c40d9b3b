"""A worker reports which action has failed, beside the text that older versions read."""

import asyncio
from types import SimpleNamespace

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import service
from watchdog.resources.agents.calls import AgentContext, AgentResult
from watchdog.resources.services.rules.state import AgentJob
from watchdog.resources.services.worker import ServiceWorker


class FakeTracker:
    """Stands in for the tracker of a service that has no processes."""

    pid = 0

    def is_dying(self):
        return False

    def unwatch(self):
        """Nothing is watched."""

    def on_action(self, *_):
        """There is no cgroup to record."""

    async def bind_to_lease(self, _):
        return ""

    async def find_main_process(self, **_):
        """There is none."""


@pytest.mark.parametrize("verb", ["start", "promote"])
@pytest.mark.parametrize("result", [AgentResult(False, "failed", "no port"), OSError("no port")])
def test_a_worker_names_the_failed_action_only_for_its_error(verb, result, tmp_path, monkeypatch):
    async def fail():
        if isinstance(result, OSError):
            raise result
        return result

    monkeypatch.setattr(
        "watchdog.resources.services.worker.ProcessTracker", lambda *_: FakeTracker()
    )
    context, groups = AgentContext("a", {}, str(tmp_path)), SimpleNamespace(readers=str)
    worker = ServiceWorker(service("app"), context, groups, None, None, None, None)
    monkeypatch.setattr(worker.agent, verb, fail)
    state, why = asyncio.run(worker.execute(AgentJob(verb, 1), is_up=False))
    assert (state, why) == ("failed", f"{verb}: no port")
    assert worker.last_error.action_of(why) == verb
    assert worker.last_error.action_of("its lease has expired") == ""
