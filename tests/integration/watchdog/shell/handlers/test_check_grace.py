"""A failed check counts only once the service runner has denied that a service is restarting."""

import asyncio
from types import SimpleNamespace

import pytest

from ipc.messages import NodeHealth
from watchdog.shell.handlers import health

ALIVE, DEAD = NodeHealth("alive", "", 0, "", 0), NodeHealth("dead", "no process", 0, "", 0)


@pytest.mark.parametrize("answers", [[False], [True, True, False], [True, None]])
def test_a_failure_is_held_back_until_a_denial_or_a_timeout(answers, monkeypatch) -> None:
    monkeypatch.setattr(health, "GRACE_POLL_S", 0)
    left = list(answers)

    def ask():
        pending = asyncio.get_running_loop().create_future()
        if (answer := left.pop(0)) is not None:
            pending.set_result(SimpleNamespace(ok=answer))
        return pending

    async def scenario() -> None:
        grace, counted = health.CheckGrace(ask), asyncio.Queue()

        def submit() -> None:
            counted.put_nowait(grace.filter(ALIVE, DEAD, submit))

        submit()
        assert await counted.get() == ALIVE
        assert await counted.get() == DEAD
        assert not left

    asyncio.run(scenario())
