"""ConnectionResetter on a kernel that cannot list its sockets."""

import asyncio
import json

import pytest

from tests.integration.links import until
from tests.integration.plans import plan_json
from watchdog.child import packets
from watchdog.core.messages import TickleReply, TickleRequest
from watchdog.plan.model import parse_plan
from watchdog.shell.connection_reset import ConnectionResetter
from watchdog.system import tcp_sockets

INVALID_PROTOCOL = 99


class FakeDaemon:
    """A resetter, with fakes of its guardian, its peers and its log."""

    def __init__(self) -> None:
        table = plan_json("alpha", ("alpha", "beta"), 9000) | {"reset_connections": True}
        self.is_holder = False
        self.sent, self.logged = [], []
        self.resetter = ConnectionResetter(
            plan=lambda: parse_plan(json.dumps(table)),
            is_holder=lambda: self.is_holder,
            peers=lambda: ["beta"],
            send=lambda *sent: self.sent.append(sent),
            to_guardian=lambda packet: self.sent.append(packet) or True,
            log=self,
        )

    def info(self, event: str, **_: object) -> None:
        """Keep a log line."""
        self.logged.append(event)


def test_without_sock_diag_a_node_logs_one_line_and_still_tickles_for_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A request that arrives before the VIPs is served when they are here."""
    monkeypatch.setattr(tcp_sockets, "NETLINK_SOCK_DIAG", INVALID_PROTOCOL)
    node = FakeDaemon()

    async def story() -> None:
        async with asyncio.TaskGroup() as tasks:
            running = tasks.create_task(node.resetter.run())
            node.resetter.observe(packets.Off(1))
            await until(lambda: bool(node.logged))
            node.resetter.received("beta", TickleRequest(7, bytes(36)))
            await asyncio.sleep(0.01)
            assert node.sent == []
            node.is_holder = True
            node.resetter.observe(packets.Escalated(2))
            await until(lambda: bool(node.sent))
            running.cancel()

    asyncio.run(story())
    assert node.logged == ["connections_not_listed"]
    assert node.sent == [packets.TickleConnections(bytes(36)), ("beta", TickleReply(7))]
