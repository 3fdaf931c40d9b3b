"""A child gets a plan on its feed, and confirms it."""

import asyncio
import json
import os
import socket
from pathlib import Path

from tests.unit.watchdog.config.samples import GOOD
from tests.unit.watchdog.config.test_reloading import after
from watchdog.guardian.programs import children
from watchdog.plan.feed import PACKET, TAKEN, PlanFeed, PlanUpdate, send


def test_a_plan_arrives_with_descriptors_that_no_command_inherits(tmp_path: Path) -> None:
    """The descriptors are raw sockets. Sending to a child that has exited does not raise."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    feed = PlanFeed(theirs.detach(), 0)
    sealed = children.sealed("plan", json.dumps(after(tmp_path, GOOD + "[http]").plan).encode())

    async def receive() -> PlanUpdate:
        taken = asyncio.get_running_loop().create_future()
        feed.listen(asyncio.get_running_loop(), taken.set_result)
        return await taken

    with ours:
        assert send(ours, {"opened": ["icmp-fd"]}, [sealed, sealed])
        delivery = asyncio.run(receive())
        assert [PACKET.unpack(ours.recv(99)) for _ in range(2)] == [(TAKEN, 0), (TAKEN, 1)]
        feed.close()
        assert not send(ours, {}, [sealed])
    (opened,) = delivery.opened["icmp-fd"]
    assert delivery.plan.node.http is not None
    assert not os.get_inheritable(opened)
    os.close(opened)
    os.close(sealed)
