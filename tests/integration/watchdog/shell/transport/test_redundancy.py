"""Real nodes on loopback with two addresses each: 127.0.0.N and 127.0.1.N."""

import asyncio
import socket
from dataclasses import replace

import pytest

from tests.integration.links import TestNode, hello, linked, until
from tests.integration.plans import changed, plan_for
from tests.integration.ports import free_port
from tests.integration.watchdog.shell.transport.test_router import rounds, turn
from watchdog.core.events import AlarmReported, LinkOpened
from watchdog.core.messages import ResignRequest
from watchdog.plan.model import Plan
from watchdog.shell.transport.refusals import RefusalKind

NAMES = ("alpha", "beta")
NOWHERE = ("127.0.0.9", 9)


def plan(name: str, port: int, seconds: tuple[str, str] = ("127.0.1.1", "127.0.1.2")) -> Plan:
    plain = plan_for(name, NAMES, port)
    rows = zip(plain.node.members, seconds, strict=True)
    return changed(plain, members=tuple(replace(row, second_address=at) for row, at in rows))


def pair() -> tuple[TestNode, TestNode]:
    port = free_port()
    return TestNode(plan("alpha", port)), TestNode(plan("beta", port))


def states(node: TestNode, key: str = "up") -> list[bool]:
    return [link[key] for links in node.links.status().values() for link in links]


def alarm(node: TestNode) -> str:
    return ["", *(one.text for one in node.core.events if isinstance(one, AlarmReported))][-1]


async def both_up(alpha: TestNode, beta: TestNode) -> None:
    await linked(alpha, beta)
    await until(lambda: states(alpha) == states(beta) == [True, True])


def test_a_round_that_arrives_twice_is_delivered_once_and_not_refused() -> None:
    async def story() -> None:
        alpha, beta = pair()
        async with alpha.running(), beta.running():
            await both_up(alpha, beta)
            for number in range(1, 11):
                await turn(alpha, beta, number)
            assert len(rounds(beta, "alpha")) == 10
            assert not beta.refusals.count(RefusalKind.REPLAYED_ROUND)

    asyncio.run(story())


def test_the_connection_leaves_a_failed_link_and_each_request_arrives_exactly_once() -> None:
    def requests(node: TestNode, peer: str) -> list[int]:
        heard = (event.message for event in node.core.messages(peer))
        return [message.rid for message in heard if isinstance(message, ResignRequest)]

    def ask(rid: int) -> None:
        for node, peer in ((alpha, "beta"), (beta, "alpha")):
            node.routes.send(peer, ResignRequest(rid, None, "test", by_verdict=False))

    async def story() -> None:
        async with alpha.running(), beta.running():
            await both_up(alpha, beta)
            ask(1)
            await until(lambda: requests(alpha, "beta") == requests(beta, "alpha") == [1])
            used = alpha.peers.links()[0].in_use
            closed = alpha.core.closed("beta"), beta.core.closed("alpha")
            for node in (alpha, beta):
                node.peers.links()[0].current._transport.pause_reading()
                node.peers._user_timeout_ms = 60_000  # requests stay recent on a slow machine
            setattr(alpha.paths.to("beta"), "second_endpoint" if used else "endpoint", NOWHERE)
            ask(2)
            await until(lambda: all(n.peers.links()[0].in_use == 1 - used for n in (alpha, beta)))
            ask(3)
            await until(lambda: 3 in requests(alpha, "beta") and 3 in requests(beta, "alpha"))
            assert requests(alpha, "beta") == requests(beta, "alpha") == [1, 2, 3]
            assert (alpha.core.closed("beta"), beta.core.closed("alpha")) == closed
            assert not alpha.peers.duplicate_seen.is_set()

    alpha, beta = pair()
    asyncio.run(story())


def test_nodes_connect_although_the_first_link_refuses_connections() -> None:
    async def story() -> None:
        port = free_port()
        alpha, beta = (
            TestNode(changed(plan(name, port), listen=f"127.0.2.{number}"))
            for number, name in enumerate(NAMES, 1)
        )
        async with alpha.running(), beta.running():
            await until(lambda: "the link to beta at 127.0.0.2 is down" in alarm(alpha))
            assert states(alpha, "connected") == states(alpha) == [False, True]

    asyncio.run(story())


@pytest.mark.parametrize("kind", [socket.SOCK_STREAM, socket.SOCK_DGRAM])
def test_an_occupied_port_costs_only_the_second_link_until_it_is_free(kind: int) -> None:
    async def story() -> None:
        alpha, beta = pair()
        with socket.socket(type=kind) as other:
            other.bind(("127.0.1.1", alpha.plan.node.port))
            async with alpha.running(), beta.running():
                await until(lambda: states(alpha) == [True, False])
                assert "cannot listen on 127.0.1.1" in states(alpha, "problem")[1]
                other.close()
                await both_up(alpha, beta)

    asyncio.run(story())


def test_a_peer_without_the_option_gets_no_probe_until_it_is_reloaded() -> None:
    async def story() -> None:
        port = free_port()
        alpha, beta = TestNode(plan("alpha", port)), TestNode(plan_for("beta", NAMES, port))
        async with alpha.running(), beta.running():
            await linked(alpha, beta)
            await until(lambda: alpha.links._round > 3)
            await turn(alpha, beta, 1)
            assert not beta.paths.to("alpha").health.is_supported
            assert "answers no probe" in states(alpha, "problem")[1]
            beta.links.apply_plan(plan("beta", port))
            await both_up(alpha, beta)
            for node, name in ((alpha, "alpha"), (beta, "beta")):
                node.links.apply_plan(plan_for(name, NAMES, port))
            await turn(alpha, beta, 2)
            assert alpha.links.status() == {}

    asyncio.run(story())


def test_a_replaced_machine_is_refused_at_the_second_address_of_its_successor() -> None:
    async def story() -> None:
        alpha, former = pair()
        former.core.says_hello = False
        former.peers._listener = former.peers.listener_on("127.0.0.9")
        former.peers.links()[0].address = "127.0.0.8"  # so only the second link connects
        async with alpha.running(), former.running():
            greeting = replace(hello(former.core.inc), address="127.0.0.9 9000")

            def is_refused() -> bool:
                if LinkOpened("alpha") in former.core.events:
                    former.say("alpha", greeting)
                return alpha.refusals.count(RefusalKind.PROTOCOL) > 0

            await until(is_refused)
            assert "it has the address 127.0.0.9" in alpha.refusals.snapshot()["protocol"]["detail"]
            assert not alpha.core.messages("beta")

    asyncio.run(story())
