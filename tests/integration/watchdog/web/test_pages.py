"""The answers of the HTTP port: every path and method, with every state of the node."""

import asyncio
import json

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.integration.web import WebFixture, run_scenario
from tests.unit.watchdog.web import samples
from watchdog.web.server import ALLOW, PATHS

ASKING = ("/leader", "/standby", "/quorum", "/healthy", "/readyz", "/v1/cluster")


def test_the_coordinator_answers_each_path() -> None:
    """The status code, and one line with the reason."""

    async def scenario(fixture: WebFixture) -> None:
        wanted = {"/standby": 503}
        for path in PATHS:
            found = await fixture.ask(path)
            assert found.code == wanted.get(path, 200), found
            assert found.headers["cache-control"] == "no-store"
            assert found.headers["server"] == "quorumdog"
        leader = await fixture.ask("/leader")
        assert leader.body.startswith("yes: alpha is the coordinator, epoch 7, lease 0.")
        assert leader.body.count("\n") == 1
        assert (await fixture.ask("/standby")).body == "no: alpha is COORDINATOR\n"
        assert (await fixture.ask("/leader?why=not#x")).code == 200

    run_scenario(scenario)


@pytest.mark.parametrize("path", [*PATHS, "/nowhere"])
def test_head_and_options_have_the_code_of_get(path: str) -> None:
    """Load balancers use any of them."""

    async def scenario(fixture: WebFixture) -> None:
        by_get = await fixture.ask(path)
        by_head = await fixture.ask(path, "HEAD")
        by_options = await fixture.ask(path, "OPTIONS")
        assert by_get.code == by_head.code == by_options.code
        assert by_head.body == by_options.body == ""
        assert by_get.body != ""
        assert int(by_head.headers["content-length"]) > 0
        assert by_options.headers["content-length"] == "0"
        assert by_options.headers["allow"] == ALLOW

    run_scenario(scenario)


@pytest.mark.parametrize("method", ["POST", "PUT", "DELETE", "PATCH", "TRACE"])
def test_other_methods_are_refused(method: str) -> None:
    """The port is read-only."""

    async def scenario(fixture: WebFixture) -> None:
        found = await fixture.ask("/leader", method)
        assert found.code == 405
        assert found.headers["allow"] == ALLOW
        assert fixture.node.asked == []

    run_scenario(scenario)


def test_the_answer_to_an_unknown_path_lists_the_known_ones() -> None:
    """So a wrong path in the configuration of a load balancer is found quickly."""

    async def scenario(fixture: WebFixture) -> None:
        for path in ("/", "/leader/", "/LEADER", "/v1"):
            found = await fixture.ask(path)
            assert found.code == 404
            assert "/leader /standby" in found.body
        assert fixture.node.asked == []

    run_scenario(scenario)


def test_v1_cluster_returns_the_status_of_the_local_node() -> None:
    """Without any change, whatever fields a later version has."""

    async def scenario(fixture: WebFixture) -> None:
        body = samples.body(later={"a": [1, "ü"]})
        fixture.node.detail(body)
        found = await fixture.ask("/v1/cluster")
        assert found.headers["content-type"].startswith("application/json")
        assert json.loads(found.body) == body

    run_scenario(scenario)


def test_metrics_count_the_answers_of_the_port() -> None:
    """Unknown paths are counted together, so a scanner cannot create series."""

    async def scenario(fixture: WebFixture) -> None:
        for path in ("/leader", "/leader", "/standby", "/a", "/b"):
            await fixture.ask(path)
        found = await fixture.ask("/metrics")
        assert found.headers["content-type"] == "text/plain; version=0.0.4; charset=utf-8"
        counts = {
            (sample.labels["path"], sample.labels["code"]): sample.value
            for family in text_string_to_metric_families(found.body)
            for sample in family.samples
            if sample.name == "quorumdog_http_requests_total"
        }
        assert counts == {("/leader", "200"): 2, ("/standby", "503"): 1, ("other", "404"): 2}
        assert "quorumdog_up 1.0\n" in found.body
        assert "quorumdog_http_connections 1.0\n" in found.body

    run_scenario(scenario)


def test_the_port_answers_503_while_the_node_process_is_dead() -> None:
    """Also if it answered a moment ago. It ends when the node answers again."""

    async def scenario(fixture: WebFixture) -> None:
        assert (await fixture.ask("/leader")).code == 200
        fixture.node.stop()
        while (await fixture.ask("/leader")).code == 200:
            pass  # for 100 ms
        for path in ASKING:
            found = await fixture.ask(path)
            assert found.code == 503
            assert "the node process does not answer: No such file" in found.body
        assert (await fixture.ask("/livez")).code == 200
        assert "quorumdog_up 0.0\n" in (await fixture.ask("/metrics")).body
        assert json.loads((await fixture.ask("/v1/cluster")).body).keys() == {"error"}
        await fixture.node.start()
        while (await fixture.ask("/leader")).code != 200:
            pass

    run_scenario(scenario)


def test_a_hung_node_is_503_within_a_second_for_all_clients() -> None:
    """A thousand requests cause one request to the node."""

    async def scenario(fixture: WebFixture) -> None:
        loop = asyncio.get_running_loop()
        fixture.node.is_hung = True
        begin = loop.time()
        found = await asyncio.gather(*(fixture.ask(path) for path in ASKING * 3))
        seconds = loop.time() - begin
        assert {response.code for response in found} == {503}
        assert {"does not answer within 1 s" in response.body for response in found} == {True}
        assert seconds < 2
        assert len(fixture.node.asked) <= 1 + seconds

    run_scenario(scenario)


@pytest.mark.parametrize(
    "reply",
    [
        b"",
        b"7",
        b"garbage, and more of it",
        b"7\xff\xff\xff\xff",
        b"7\x7f\xff\xff\xff",
        b"7\x00\x00\x00\x02{}",
        b"7\x00\x00\x00\x04null",
        b"7\x00\x00\x00\x04{{{{",
        b"7\x00\x00\x10\x00{}",
        b'6\x00\x00\x00\x10{"MESSAGE":"no"}',
        b'7\x00\x00\x00\x0c{"schema":1}',
    ],
)
def test_a_malformed_reply_fails_the_health_check(reply: bytes) -> None:
    """Another program, or another version, may listen on the socket."""

    async def scenario(fixture: WebFixture) -> None:
        fixture.node.reply = reply
        for path in ("/leader", "/readyz", "/v1/cluster"):
            found = await fixture.ask(path)
            assert found.code == 503
            assert "the node process gave no usable reply" in found.body

    run_scenario(scenario)


def test_an_incomplete_status_fails_the_health_check() -> None:
    """An important field has a wrong type."""

    async def scenario(fixture: WebFixture) -> None:
        fixture.node.detail(samples.body(escalated="yes"))
        found = await fixture.ask("/leader")
        assert (found.code, found.body) == (
            503, "no: the node process gave no usable reply: its status lacks escalated\n",
        )  # fmt: skip

    run_scenario(scenario)
