"""Accelerators of a running watch: a missing one is named, a failing one is closed."""

import asyncio
import os
import socket

import pytest

from harness.process_lab import accelerators, prefix, sleeper, title, watching
from lifecheck.processes.accelerators import (
    EXIT_TRACEPOINT,
    EXITING_POLL,
    NAMES,
    PROCESS_CONNECTOR,
    Accelerators,
)


def test_an_unavailable_accelerator_is_reported_with_its_reason() -> None:
    """The watch works without it."""

    async def story() -> None:
        name = title()
        with sleeper(name):
            async with watching(prefix(name), given=Accelerators(NAMES)) as watched:
                await watched.until_alive(1)
                assert watched.watch.accelerators() == [EXITING_POLL]
                said = watched.log.fields_of["accelerators_opened"]
                assert said["used"] == EXITING_POLL
                assert "process_connector: the guardian could not" in str(said["without"])
                assert "exit_tracepoint: the guardian could not" in str(said["without"])

    asyncio.run(story())


@pytest.mark.parametrize("name", NAMES)
def test_a_descriptor_of_the_wrong_kind_is_refused(name: str) -> None:
    """The watch works without it."""

    async def story() -> None:
        first, second = socket.socketpair()
        numbers = first.detach(), second.detach()
        given = Accelerators([name], os.open("/dev/null", os.O_RDONLY), numbers)
        async with watching(prefix(title()), given=given) as watched:
            is_poll = name == EXITING_POLL
            assert watched.watch.accelerators() == ([name] if is_poll else [])
            said = watched.log.fields_of["accelerators_opened"]
            assert said["used"] == (name if is_poll else None)
            assert str(said["without"]).startswith("None" if is_poll else f"{name}: ")

    asyncio.run(story())


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=pytest.mark.needs(name))
        for name in (PROCESS_CONNECTOR, EXIT_TRACEPOINT)
    ],
)
def test_each_accelerator_works_alone(name: str) -> None:
    """Switching one off does not affect the others."""

    async def story() -> None:
        own = title()
        async with watching(prefix(own), given=accelerators([name])) as watched:
            assert watched.watch.accelerators() == [name]
            with sleeper(own) as child:
                await watched.until_alive(1)
                child.kill()
                await watched.until_alive(0)

    asyncio.run(story())
