"""`/v1/why` and `/v1/history`: one request to the nodes for all clients, and whole answers."""

import asyncio
import json

from tests.integration.web import WebFixture, run_scenario
from tests.unit.watchdog.history.answering import FakeDaemon
from tests.unit.watchdog.history.nodes import Cluster


def history_reply(**faults: str) -> dict[str, object]:
    """What the node process answers after the VIP went from a to b."""
    cluster = Cluster()
    cluster.a.say("stop_requested")
    cluster.resign("a", 5, "stop", "b")
    cluster.elect("b", 6, "a", "stop")
    return FakeDaemon(cluster.histories(**faults)).history({})


def test_the_json_api_serves_the_last_move_and_the_events() -> None:

    async def scenario(fixture: WebFixture) -> None:
        fixture.node.detail(history_reply(c="timed out"))
        why = json.loads((await fixture.ask("/v1/why")).body)
        assert why["cause"] == "on a, the daemon received SIGTERM"
        assert why["silent"] == {"c": "timed out"}
        history = json.loads((await fixture.ask("/v1/history")).body)
        assert history["events"][-1]["event"] == "escalated"

    run_scenario(scenario)


def test_many_clients_cause_one_request() -> None:
    """Each history request causes load on every node."""

    async def scenario(fixture: WebFixture) -> None:
        fixture.node.detail(history_reply())
        paths = ("/v1/why", "/v1/history") * 10
        found = await asyncio.gather(*(fixture.ask(path) for path in paths))
        assert {response.code for response in found} == {200}
        assert len(fixture.node.asked) == 1

    run_scenario(scenario)


def test_without_an_answer_it_is_503_with_the_reason() -> None:
    """The node process is dead, refuses, or is of an earlier version."""

    async def scenario(fixture: WebFixture) -> None:
        fixture.node.detail({"MESSAGE": "unknown verb"}, kind="6")
        found = await fixture.ask("/v1/why")
        assert (found.code, json.loads(found.body)) == (503, {"error": "it refused: unknown verb"})
        fixture.node.stop()
        await asyncio.sleep(1.1)
        assert "does not answer" in (await fixture.ask("/v1/history")).body

    run_scenario(scenario)


def test_a_cluster_without_a_move_has_an_empty_explanation() -> None:

    async def scenario(fixture: WebFixture) -> None:
        fixture.node.detail({"nodes": {}})
        assert json.loads((await fixture.ask("/v1/why")).body) == {
            "schema": 1,
            "to": None,
            "silent": {},
        }

    run_scenario(scenario)
