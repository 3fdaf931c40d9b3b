"""The agent check of HAProxy: one line for each connection, whatever the client sends."""

import asyncio

import pytest

from tests.integration.ports import free_port
from tests.integration.web import WebFixture, closed, run_scenario, until
from tests.unit.watchdog.web import samples
from watchdog.web import connection_limiter, server
from watchdog.web.connection_limiter import PER_SOURCE_MAX


async def dial(fixture: WebFixture) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """A connection to the port of the agent check."""
    await until(lambda: b"what=agent_check" in fixture.log_file.read_bytes())
    return await asyncio.open_connection("127.0.0.1", fixture.agent_port)


async def ask(fixture: WebFixture, sent: bytes = b"") -> bytes:
    """The answer to a client that sends this first."""
    reader, writer = await dial(fixture)
    writer.write(sent)
    async with asyncio.timeout(20):
        answer = await reader.read()
    await closed(writer)
    return answer


@pytest.mark.parametrize("sent", [b"", b"alpha\n", b"x" * 3000])
def test_the_agent_check_reports_the_coordinator_as_up(sent: bytes) -> None:
    """HAProxy sends a text first if it is configured so (agent-send)."""

    async def scenario(fixture: WebFixture) -> None:
        assert await ask(fixture, sent) == b"up ready\n"

    run_scenario(scenario, free_port())


def test_the_agent_check_reports_other_nodes_as_down_with_the_reason() -> None:
    """HAProxy shows what follows the sign # on its page."""

    async def scenario(fixture: WebFixture) -> None:
        fixture.node.detail(samples.body(state="STANDBY", coordinator="beta"))
        assert await ask(fixture) == b"down #alpha is STANDBY; the coordinator is beta\n"
        fixture.node.stop()
        await asyncio.sleep(0.2)
        assert (await ask(fixture)).startswith(b"down #the node process does not answer")

    run_scenario(scenario, free_port())


def test_idle_clients_are_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    """They got their answer and do not close."""
    monkeypatch.setattr(connection_limiter, "QUIET_S", 0.3)
    monkeypatch.setattr(server, "SWEEP_S", 0.05)

    async def scenario(fixture: WebFixture) -> None:
        reader, writer = await dial(fixture)
        async with asyncio.timeout(20):
            assert await reader.read() == b"up ready\n"
            while not writer.is_closing():  # until the connection is reset
                writer.write(b"x")
                await asyncio.sleep(0.05)
        await closed(writer)

    run_scenario(scenario, free_port())


def test_many_idle_clients_do_not_block_an_agent_check() -> None:
    """Also not from the health port, which has limits of its own."""

    async def scenario(fixture: WebFixture) -> None:
        crowd = [await dial(fixture) for _ in range(2 * PER_SOURCE_MAX)]
        assert await ask(fixture) == b"up ready\n"
        assert (await fixture.ask("/leader")).code == 200
        assert 'reason="displaced"' not in (await fixture.ask("/metrics")).body
        for _, writer in crowd:
            await closed(writer)

    run_scenario(scenario, free_port())


def test_an_unusable_agent_port_does_not_stop_the_health_port() -> None:
    """Load balancers that use only HTTP must not notice it."""

    async def scenario(fixture: WebFixture) -> None:
        await until(lambda: b"event=agent_check_failed" in fixture.log_file.read_bytes())
        assert (await fixture.ask("/leader")).code == 200
        assert b"see [http] agent_check" in fixture.log_file.read_bytes()

    run_scenario(scenario, 70_000)
