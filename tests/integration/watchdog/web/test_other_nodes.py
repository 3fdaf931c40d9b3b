"""Requests to the health ports of other nodes, played by small servers on loopback."""

import asyncio
import json
from collections.abc import Awaitable, Callable

import pytest

from tests.integration.plans import plan_json
from tests.unit.watchdog.web import samples
from watchdog.plan.model import HttpPlan, MemberPlan, parse_plan
from watchdog.status.parse import parse
from watchdog.web import collector
from watchdog.web.collector import OtherNodes
from watchdog.web.overview import NodeReport

PEERS = parse_plan(json.dumps(plan_json("alpha", ["alpha", "beta"], 9000))).node.peers
GOOD = json.dumps(samples.body() | {"local": "beta"}).encode()
HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n\r\n"


async def asked(
    answer: bytes | None, test: Callable[[OtherNodes, list[bytes]], Awaitable[None]]
) -> None:
    """Run `test` while beta's port gives this answer. None: it says nothing."""
    requests: list[bytes] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        if answer is None:
            await reader.read()
        else:
            writer.write(answer)
        writer.close()

    server = await asyncio.start_server(serve, PEERS[0].address, 0)
    port = server.sockets[0].getsockname()[1]
    async with server:
        await test(OtherNodes(HttpPlan("0.0.0.0", port), PEERS), requests)


def view_after(answer: bytes | None) -> NodeReport:
    """What is known of beta after one request."""
    found: list[NodeReport] = []

    async def test(nodes: OtherNodes, _: list[bytes]) -> None:
        found.extend(await nodes.latest())

    asyncio.run(asked(answer, test))
    return found[0]


def test_the_status_of_another_node_is_read() -> None:

    async def test(nodes: OtherNodes, requests: list[bytes]) -> None:
        (view,) = await nodes.latest()
        assert view.status is not None
        assert (view.name, view.status["local"]) == ("beta", "beta")
        assert requests[0].startswith(b"GET /v1/cluster HTTP/1.0\r\n")

    asyncio.run(asked(HEAD + GOOD, test))


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        (None, "does not answer within 0.5 s"),
        (b"", "no JSON"),
        (HEAD + b"[" * 100_000, "no JSON"),
        (HEAD + b"[]", "no status"),
        (HEAD + b'{"schema": 1}', "a different node"),
        (HEAD + GOOD.replace(b'"beta"', b'"delta"'), "a different node"),
        (HEAD + b'{"local": "beta"}', "schema None"),
        (b'HTTP/1.1 503 No\r\n\r\n{"error": "the node is silent"}', "the node is silent"),
        (HEAD + bytes(collector.SIZE_MAX + 1), "too long"),
    ],
)
def test_an_invalid_response_is_reported_as_an_error(answer: bytes | None, why: str) -> None:
    """Another program may listen there, or the node process may hang."""
    view = view_after(answer)
    assert view.status is None
    assert why in view.why


def test_a_failed_peer_is_not_queried_again_immediately() -> None:
    """A firewall that drops packets would delay every page."""

    async def test(nodes: OtherNodes, requests: list[bytes]) -> None:
        assert await nodes.latest() == await nodes.latest()
        assert len(requests) == 1

    asyncio.run(asked(b"", test))


def test_ports_on_loopback_are_not_asked() -> None:
    """They belong to this machine. The address of the peer is one for documentation."""
    peer = MemberPlan("beta", "192.0.2.1", 9000, 1, 1, is_witness=False)
    nodes = OtherNodes(HttpPlan("127.0.0.1", 8780), (peer,))
    (view,) = asyncio.run(nodes.latest())
    assert "listen only on the loopback address" in view.why


def test_the_current_members_are_queried() -> None:
    """The plan of the health port has those of the start."""

    async def test(nodes: OtherNodes, requests: list[bytes]) -> None:
        body = samples.body()
        body["nodes"][1:] = [{"name": "delta", "address": PEERS[0].address}]
        assert nodes.follow(parse(body)) == ("alpha", "delta")
        assert [view.name for view in await nodes.latest()] == ["delta"]
        assert len(requests) == 1

    asyncio.run(asked(GOOD, test))
