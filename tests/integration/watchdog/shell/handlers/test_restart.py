"""Requests of `quorumdog postgresql restart` reach a keeper once, from one command at a time."""

import asyncio
from types import SimpleNamespace

from ipc.messages import RestartServers
from ipc.words import IN_TRANSITION, OK
from watchdog.shell.handlers.restart import ABANDONED_S, RestartRelay

FIRST, SECOND = (RestartServers(number, 1, "restart", "a", 7) for number in (1, 2))


def test_a_second_command_is_refused_until_the_first_has_stopped_polling():
    asked, published = [], []

    async def ask_keeper(verb, fields):
        asked.append((verb, fields))
        return True, ""

    async def play(tasks):
        inbox = SimpleNamespace(put_local=published.append)
        relay = RestartRelay("a", inbox, lambda: {"nodes": []}, ask_keeper)
        task = tasks.create_task(relay.run())
        relay.ask(FIRST)
        await asyncio.sleep(0.1)
        assert [*relay.ask(FIRST).body["answers"]] == ["a"]
        assert relay.ask(SECOND).kind == IN_TRANSITION
        await asyncio.sleep(ABANDONED_S + 2)
        assert (asked, published[-1].value) == ([("restart", {"pid": 7})], b"")
        assert relay.ask(SECOND).kind == OK
        task.cancel()

    async def main():
        async with asyncio.TaskGroup() as tasks:
            await play(tasks)

    asyncio.run(main())
