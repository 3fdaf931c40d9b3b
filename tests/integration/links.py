"""A small cluster of `Peers` on loopback, with an inbox that answers as the core does."""

import asyncio
import contextlib
import hashlib
import random
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from typing import Final

from tests.integration.plans import plan_for
from tests.integration.ports import free_port
from watchdog.core.events import Event, LinkClosed, LinkOpened, MessageReceived
from watchdog.core.messages import PROTOCOL, Hello, Message
from watchdog.plan.model import Plan
from watchdog.shell.transport import identity
from watchdog.shell.transport.datagram_paths import DatagramPaths
from watchdog.shell.transport.datagrams import Datagrams
from watchdog.shell.transport.identity import Secret
from watchdog.shell.transport.peers import MessageRouter, Peers
from watchdog.shell.transport.redundancy import RedundantLinks
from watchdog.shell.transport.refusals import RefusalCounter, RefusalKind
from watchdog.timing import clock
from watchdog.wire import codec

CLUSTER: Final = "pg-prod"
CLUSTER_ID: Final = hashlib.sha256(b"quorumdog\0" + CLUSTER.encode()).digest()
AUTHKEY: Final = Secret(b"k" * 32)
OTHER_AUTHKEY: Final = Secret(b"o" * 32)
PATIENCE_S: Final = 10.0
"""Limit for waiting in tests. The tests do not measure time."""


def hello(inc: bytes, seq: int = 1) -> Hello:
    """The HELLO of a standby."""
    return Hello(
        inc=inc,
        cluster_id=CLUSTER_ID,
        proto=PROTOCOL,
        digest=b"d" * 32,
        seq=seq,
        hard_ms=1200,
        promise_ms=1250,
        priority=1,
        witness=False,
        eligible=True,
        standing_down=False,
        quorum_connected=False,
        state="STANDBY",
        leader=None,
        term=1,
        healthy=True,
    )


class DialCountingPeers(Peers):
    """Counts the dials in progress, which have no connection yet but may cross an existing one."""

    dials = 0

    async def _dial(self, link, only=None):
        self.dials += 1
        try:
            return await super()._dial(link, only)
        finally:
            self.dials -= 1


class FakeCore:
    """An inbox that stores every event, and sends HELLO when a link opens, as the core does."""

    def __init__(self, inc: bytes) -> None:
        self.inc = inc
        self.say: Callable[[str, Message], None] = lambda *_: None
        self.says_hello = True
        self.events: list[Event] = []

    def put_local(self, event: Event) -> None:
        """Record the event, and send HELLO when a link opens."""
        self.events.append(event)
        if self.says_hello and isinstance(event, LinkOpened):
            self.say(event.peer, hello(self.inc))

    def put_peer(self, event: MessageReceived) -> bool:
        self.events.append(event)
        return True

    def fill(self, read: Callable[[], None]) -> None:
        read()

    def messages(self, peer: str) -> list[MessageReceived]:
        """The messages of `peer`, in order."""
        received = [event for event in self.events if isinstance(event, MessageReceived)]
        return [event for event in received if event.peer == peer]

    def said(self, peer: str, message: Message) -> bool:
        """Return whether `peer` has sent `message`."""
        return any(event.message == message for event in self.messages(peer))

    def closed(self, peer: str) -> list[LinkClosed]:
        """The reasons for which the link to `peer` has ended, in order."""
        ends = [event for event in self.events if isinstance(event, LinkClosed)]
        return [event for event in ends if event.peer == peer]


class TestNode:
    """One member: its plan, identity, Peers, datagrams, and a FakeCore."""

    __test__ = False

    def __init__(self, plan: Plan, *, authkey: Secret = AUTHKEY, name: str | None = None) -> None:
        self.plan = plan
        self.core = FakeCore(random.Random().randbytes(16))
        self.refusals = RefusalCounter(now_ns)
        members = frozenset(member.name for member in plan.node.members) | {plan.node.name}
        self.identity = identity.from_authkey(
            authkey, CLUSTER, CLUSTER_ID, name or plan.node.name, members
        )
        self.paths = DatagramPaths(plan, authkey, self.core.inc, now_ns)
        self.peers = DialCountingPeers(
            plan, self.identity, self.core, self.refusals, random.Random(1), now_ns, self.paths
        )
        self.datagrams = Datagrams(plan, authkey, self.core, self.refusals, self.paths, now_ns)
        self.routes = MessageRouter(self.peers, self.datagrams, self.paths, now_ns)
        self.links = RedundantLinks(plan, self.peers, self.datagrams, self.paths, self.core, now_ns)
        self.links.apply_plan(plan)
        self.core.say = self.routes.send
        self.peers.own_hello = lambda: hello(self.core.inc)

    def say(self, peer: str, message: Message) -> None:
        """Send `message` by TCP."""
        seq = self.paths.to(peer).selector.next_seq()
        self.peers.send(peer, message, codec.encode(message, seq))

    def is_linked(self, peer: str) -> bool:
        """True if there is a link to `peer` now."""
        return self.peers.stats()[peer]["connected"]

    def has_refused_a_name(self) -> bool:
        """Return whether a peer with the right key was refused for its name."""
        return self.refusals.count(RefusalKind.WRONG_NAME) > 0

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator["TestNode"]:
        """Run the node inside of a `with` block."""
        self.peers.open()
        self.datagrams.open()
        async with asyncio.TaskGroup() as tasks:
            parts = [
                tasks.create_task(self.peers.run()),
                tasks.create_task(self.datagrams.run()),
                tasks.create_task(self.links.run()),
            ]
            await asyncio.sleep(0)  # a task that has not started closes nothing
            try:
                yield self
            finally:
                for part in parts:
                    part.cancel()


def now_ns() -> int:
    """CLOCK_BOOTTIME."""
    return clock.now().boot_ns


def nodes(*names: str, **timing: int) -> dict[str, TestNode]:
    """Members of one cluster on 127.0.0.1, 127.0.0.2, ... in this order."""
    port = free_port()
    plans = {name: plan_for(name, names, port) for name in names}
    return {
        name: TestNode(replace(plan, timing=replace(plan.timing, **timing)))
        for name, plan in plans.items()
    }


async def linked(one: TestNode, other: TestNode) -> None:
    """Wait until the nodes have links, and all surplus connections are closed."""

    def is_settled() -> bool:
        for node, peer in ((one, other), (other, one)):
            link = node.peers._links[peer.plan.node.name]
            if link.current is None or link.pending or node.peers._unauthenticated:
                return False
        return not one.peers.dials and not other.peers.dials

    await until(is_settled)


async def until(condition: Callable[[], bool]) -> None:
    """Wait until `condition` holds; fail after PATIENCE_S of real time, which TCP's timers use."""
    end = time.perf_counter() + PATIENCE_S
    while not condition():
        if time.perf_counter() > end:
            raise TimeoutError
        await asyncio.sleep(0.005)
