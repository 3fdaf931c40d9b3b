"""A HealthRegistry on an event loop, with fake clients that record what is pushed to them."""

import asyncio
import os
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

from ipc.messages import Client, NodeHealth, PeerHealth, Register, Reply, Report, Verdict
from tests.unit.watchdog.shell import samples
from tests.unit.watchdog.shell.channels import FakeChannel
from watchdog.core.events import Event
from watchdog.log.writer import LogWriter
from watchdog.plan.model import LifecheckPlan, PostgresqlPlan
from watchdog.shell.handlers.health import HealthRegistry
from watchdog.shell.inbox import Inbox

ONE_SHOT = Client(7, 0, 0)
EXPECTED = LifecheckPlan(is_expected=True, method="heartbeat", on_loss="ignore", deadtime_ms=10_000)


class HealthRig:
    """A HealthRegistry with its inbox and log."""

    def __init__(self, **plan: Any) -> None:
        reader, writer = os.pipe()
        self._descriptors = (reader, writer)
        self.log = LogWriter("alpha", "node", fd=writer)
        self.inbox = Inbox()
        self.registry = HealthRegistry(samples.plan(**plan), self.inbox, self.log)

    def join(self, name: str, number: int, *, native: bool = True, uid: int = 0) -> Client:
        """Register a client and return it with its channel."""
        client = Client(100 + number, uid, 0, FakeChannel(number))
        assert client.channel is not None
        self.registry.register(
            replace(client, channel=None), Register(name, native), client.channel
        )
        return client

    def events(self) -> list[Event]:
        """Drain the inbox and return its events."""
        found = []
        while (event := self.inbox.take()) is not None:
            found.append(event)
        return found

    def logged(self) -> str:
        """Close the log and return its contents."""
        self.log.close()
        return os.read(self._descriptors[0], 1 << 16).decode()

    def close(self) -> None:
        self.log.close()
        for descriptor in self._descriptors:
            os.close(descriptor)


def play(
    story: Callable[[HealthRig], Awaitable[None]],
    lifecheck: LifecheckPlan = EXPECTED,
    postgresql: PostgresqlPlan | None = None,
    **plan: Any,
) -> None:
    """Run the coroutine `story` against a new Stage."""

    async def run() -> None:
        rig = HealthRig(lifecheck=lifecheck, postgresql=postgresql, **plan)
        try:
            async with asyncio.timeout(10):
                await story(rig)
        finally:
            rig.close()

    asyncio.run(run())


def report(
    verdict: Verdict = "alive", valid_ms: int = 15_000, epoch: int = 0, **peers: Verdict
) -> Report:
    own = NodeHealth(verdict, f"own {verdict}", epoch, veto="", handicap=0)
    said = {name: PeerHealth(word, f"{name} {word}") for name, word in peers.items()}
    return Report(own, said, valid_ms)


def text(reply: Reply) -> str:
    """Return the message of a refusal."""
    assert reply.kind != "7"
    assert reply.body is not None
    return str(reply.body["MESSAGE"])


def pushed(client: Client) -> list[tuple[str, dict[str, Any]]]:
    assert isinstance(client.channel, FakeChannel)
    return client.channel.pushed
