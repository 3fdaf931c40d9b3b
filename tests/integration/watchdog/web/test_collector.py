"""The page for browsers: who gets it, and what it costs the node."""

import asyncio

import pytest

from ipc.framing import pack_reply, parse_body
from tests.integration.watchdog.web.test_history import history_reply
from tests.integration.web import WebFixture, run_scenario
from tests.unit.watchdog.history.answering import FakeDaemon
from tests.unit.watchdog.history.nodes import Cluster

BROWSER = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"


def test_a_browser_gets_the_page() -> None:
    """Any path that load balancers know answers as before, also a browser."""

    async def scenario(fixture: WebFixture) -> None:
        found = await fixture.ask("/", accept=BROWSER)
        assert (found.code, found.headers["content-type"]) == (200, "text/html; charset=utf-8")
        assert found.headers["content-security-policy"].startswith("default-src 'none'")
        assert found.headers["cache-control"] == "no-store"
        assert "<h1" in found.body
        assert (await fixture.ask("/leader", accept=BROWSER)).body.startswith("yes: ")
        page = (await fixture.ask("/metrics")).body
        assert 'quorumdog_http_requests_total{code="200",path="/"} 1.0' in page

    run_scenario(scenario)


@pytest.mark.parametrize("accept", ["*/*", "", "application/json", "text/plain, text/*"])
def test_other_clients_get_404_for_the_root_path(accept: str) -> None:

    async def scenario(fixture: WebFixture) -> None:
        found = await fixture.ask("/", accept=accept)
        assert found.code == 404
        assert found.body.startswith("no such path; use one of: /leader ")
        assert (await fixture.ask("/", "POST", accept=BROWSER)).code == 404
        assert fixture.node.asked == []

    run_scenario(scenario)


def test_ten_browsers_share_one_collection_of_the_page() -> None:
    """One status in a second, and the histories only after a move."""

    async def scenario(fixture: WebFixture) -> None:
        pages = await asyncio.gather(*(fixture.ask("/", accept=BROWSER) for _ in range(10)))
        assert len({page.body for page in pages}) == 1
        await asyncio.sleep(1.1)
        await fixture.ask("/", accept=BROWSER)
        verbs = [parse_body(data)["verb"] for data in fixture.node.asked]
        assert verbs == ["status", "history", "status"]

    run_scenario(scenario)


def test_the_page_reports_an_unresponsive_node_process() -> None:
    """The health port still works, and the operator must not see an old state."""

    async def scenario(fixture: WebFixture) -> None:
        fixture.node.stop()
        found = await fixture.ask("/", accept=BROWSER)
        assert found.code == 200
        assert "The node process of alpha does not answer</span></h1>" in found.body

    run_scenario(scenario)


def test_the_page_has_the_last_moves() -> None:

    async def scenario(fixture: WebFixture) -> None:
        fixture.node.histories = pack_reply("7", history_reply())
        assert "the daemon received SIGTERM" in (await fixture.ask("/", accept=BROWSER)).body

    run_scenario(scenario)


def test_the_page_shows_an_outage_until_the_move_that_ends_it() -> None:

    async def scenario(fixture: WebFixture) -> None:
        cluster = Cluster()
        cluster.resign("a", 5, "stop")
        fixture.node.histories = pack_reply("7", FakeDaemon(cluster.histories()).history({}))
        assert "no node has the VIPs" in (await fixture.ask("/", accept=BROWSER)).body
        cluster.elect("b", 9, "a", "stop")
        fixture.node.histories = pack_reply("7", FakeDaemon(cluster.histories()).history({}))
        for _ in range(50):
            if "a to b" in (page := (await fixture.ask("/", accept=BROWSER)).body):
                break
            await asyncio.sleep(0.2)
        assert "a to b" in page
        assert "no node has the VIPs" not in page

    run_scenario(scenario)
