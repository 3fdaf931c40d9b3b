"""The HTTP port: its answers on every path, also during floods and with slow or silent clients."""

import asyncio
import json
import socket
from contextlib import suppress

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.integration.web import WebFixture, closed, parse, run_scenario, until
from tests.unit.watchdog.web import samples
from watchdog.plan.model import Listen
from watchdog.web import connection_limiter, node_client, server
from watchdog.web.connection_limiter import PER_SOURCE_MAX
from watchdog.web.log import WebLog
from watchdog.web.server import ALLOW, LINE_SIZE_MAX, PATHS, WebListenError, listen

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


@pytest.mark.parametrize("form", ["{}/", "{}/?lag=1", "OPTIONS{}", "GET{}/", "HEAD{}?lag=1"])
def test_a_trailing_slash_or_a_method_before_the_path_is_ignored(form: str) -> None:
    async def scenario(fixture: WebFixture) -> None:
        for path, code in {"/leader": 200, "/standby": 503, "/nowhere": 404}.items():
            assert (await fixture.ask(form.format(path), "OPTIONS")).code == code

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
        for path in ("/", "/leader/x", "/LEADER", "/v1"):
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
        while (await fixture.ask("/leader")).code == 200:  # noqa: ASYNC110
            await asyncio.sleep(0.01)  # for 100 ms
        for path in ASKING:
            found = await fixture.ask(path)
            assert found.code == 503
            assert "the node process does not answer: No such file" in found.body
        assert (await fixture.ask("/livez")).code == 200
        assert "quorumdog_up 0.0\n" in (await fixture.ask("/metrics")).body
        assert json.loads((await fixture.ask("/v1/cluster")).body).keys() == {"error"}
        await fixture.node.start()
        while (await fixture.ask("/leader")).code != 200:  # noqa: ASYNC110
            await asyncio.sleep(0.01)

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


CHECK_S = 10.0
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def crowd(
    fixture: WebFixture, count: int, said: bytes = b"", sources: int = 1
) -> list[Streams]:
    """Many connections from one or several addresses, which have sent something and wait."""
    found = []
    for number in range(count):
        streams = await fixture.connect(f"127.0.1.{number % sources + 1}")
        streams[1].write(said)
        found.append(streams)
    return found


async def leave(found: list[Streams]) -> None:
    for _, writer in found:
        await closed(writer)


async def is_ended(reader: asyncio.StreamReader) -> bytes:
    """True if the other side has closed or reset the connection."""
    data = b""
    with suppress(ConnectionError):
        while chunk := await reader.read(65536):
            data += chunk
    return data


@pytest.mark.slow
@pytest.mark.parametrize("said", [b"", b"GET /leader HTTP/1.1\r\nHo"])
@pytest.mark.parametrize("sources", [1, 200])
def test_a_thousand_idle_connections_stop_no_health_check(said: bytes, sources: int) -> None:
    """From one or many addresses, silent or with half a request."""

    async def scenario(fixture: WebFixture) -> None:
        found = await crowd(fixture, 1000, said, sources)
        for source in ("127.0.2.1", "127.0.1.1"):
            for _ in range(20):
                async with asyncio.timeout(CHECK_S):
                    assert (await fixture.ask("/leader", source=source)).code == 200
        page = (await fixture.ask("/metrics")).body
        assert 'quorumdog_http_connections_ended_total{reason="displaced"}' in page
        await leave(found)

    run_scenario(scenario)


@pytest.mark.slow
def test_a_health_check_is_answered_during_a_storm_of_connections() -> None:
    """New connections come as fast as possible, and the client never closes them."""

    async def scenario(fixture: WebFixture) -> None:
        storm: list[Streams] = []

        async def rage() -> None:
            while len(storm) < 3000:
                storm.append(await fixture.connect("127.0.1.1"))

        async with asyncio.TaskGroup() as tasks:
            raging = tasks.create_task(rage())
            checks = 0
            while not raging.done():
                async with asyncio.timeout(CHECK_S):
                    checks += (await fixture.ask("/leader", source="127.0.2.1")).code == 200
        assert checks >= 10
        await leave(storm)

    run_scenario(scenario)


def test_a_request_over_the_connection_limit_is_refused_immediately(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The node hangs, and a client sends more and more requests without waiting."""
    monkeypatch.setattr(node_client, "TIMEOUT_S", 60.0)

    async def scenario(fixture: WebFixture) -> None:
        fixture.node.is_hung = True
        ask = b"GET /leader HTTP/1.1\r\nHost: x\r\n\r\n"
        found = await crowd(fixture, PER_SOURCE_MAX, ask)
        await until(lambda: len(fixture.node.asked) == 1)
        await asyncio.sleep(0.5)
        async with asyncio.timeout(CHECK_S):
            refused = await fixture.ask("/leader", source="127.0.1.1")
        assert (refused.code, refused.body) == (503, "no: too many connections, try again\n")
        async with asyncio.timeout(CHECK_S):
            assert (await fixture.ask("/livez")).code == 200
        await leave(found)

    run_scenario(scenario)


@pytest.mark.parametrize(
    "said",
    [
        b"",
        b"GET /leader HTTP/1.1\r\nHost: x\r\n",
        b"POST /leader HTTP/1.1\r\nHost: x\r\nContent-Length: 9",
        b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n",
    ],
)
def test_an_idle_connection_is_closed(monkeypatch: pytest.MonkeyPatch, said: bytes) -> None:
    """Before, during or after a request."""
    monkeypatch.setattr(connection_limiter, "QUIET_S", 0.3)
    monkeypatch.setattr(server, "SWEEP_S", 0.05)

    async def scenario(fixture: WebFixture) -> None:
        reader, writer = await fixture.connect()
        writer.write(said)
        async with asyncio.timeout(20):
            data = await is_ended(reader)
        assert (parse(data).code if data else None) in (None, 200)
        await closed(writer)

    run_scenario(scenario)


def test_a_slow_writer_is_disconnected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Slowloris: a byte now and then does not count as a request."""
    monkeypatch.setattr(connection_limiter, "QUIET_S", 0.5)
    monkeypatch.setattr(server, "SWEEP_S", 0.05)

    async def scenario(fixture: WebFixture) -> None:
        reader, writer = await fixture.connect()
        loop = asyncio.get_running_loop()
        begin = loop.time()
        with suppress(ConnectionError):
            for byte in b"GET /leader HTTP/1.1\r\n" + b"x: y\r\n" * 100:
                writer.write(bytes([byte]))
                await writer.drain()
                await asyncio.sleep(0.02)
        assert loop.time() - begin < 2
        assert await is_ended(reader) == b""
        await closed(writer)

    run_scenario(scenario)


def test_a_slow_reader_loses_its_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    """It requests large pages and reads nothing."""
    monkeypatch.setattr(connection_limiter, "QUIET_S", 0.5)
    monkeypatch.setattr(server, "SWEEP_S", 0.05)

    async def scenario(fixture: WebFixture) -> None:
        loop = asyncio.get_running_loop()
        connection = socket.socket()
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connection.setblocking(False)
        await loop.sock_connect(connection, ("127.0.0.1", fixture.port))
        ask = b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n" * 1000
        async with asyncio.timeout(20):
            with suppress(ConnectionError):
                while True:  # until the server closes it
                    await loop.sock_sendall(connection, ask)
        connection.close()
        assert 'reason="idle"} 1.0' in (await fixture.ask("/metrics")).body

    run_scenario(scenario)


def test_pipelined_requests_are_answered_in_order() -> None:
    """Pipelining: a hundred requests immediately on one connection."""

    async def scenario(fixture: WebFixture) -> None:
        reader, writer = await fixture.connect()
        paths = ("/leader", "/nowhere") * 50
        for path in paths:
            writer.write(f"HEAD {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
        async with asyncio.timeout(30):
            codes = [parse(await reader.readuntil(b"\r\n\r\n")).code for _ in paths]
        assert codes == [200, 404] * 50
        await closed(writer)

    run_scenario(scenario)


@pytest.mark.parametrize(
    "said",
    [
        b"GET /" + b"x" * LINE_SIZE_MAX + b" HTTP/1.1\r\n\r\n",
        b"GET / HTTP/1.1\r\nx: " + b"y" * (LINE_SIZE_MAX + 1) + b"\r\n\r\n",
        b"GET / HTTP/1.1\r\n" + b"".join(b"h%d: y\r\n" % n for n in range(100)) + b"\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(100) + b"\r\n\r\n",
        b"hello\r\n\r\n",
        b"GET / HTTP/9.9\r\n\r\n",
        b"GET / HTTP/1.1\r\nContent-Length: -5\r\n\r\n",
    ],
)
def test_an_invalid_request_is_400_and_is_counted(said: bytes) -> None:
    """TLS, scanners, endless headers: one answer, and no log line."""

    async def scenario(fixture: WebFixture) -> None:
        reader, writer = await fixture.connect()
        writer.write(said)
        async with asyncio.timeout(20):
            assert b" 400 " in (await is_ended(reader)).partition(b"\r\n")[0]
        await closed(writer)
        assert "quorumdog_http_bad_requests_total 1.0\n" in (await fixture.ask("/metrics")).body
        assert fixture.log_file.read_bytes() == b""

    run_scenario(scenario)


def test_a_body_is_not_read() -> None:
    """The client announces 2 GB and begins to send. It gets the answer, and the connection ends."""

    async def scenario(fixture: WebFixture) -> None:
        reader, writer = await fixture.connect()
        writer.write(b"GET /leader HTTP/1.1\r\nHost: x\r\nContent-Length: 2000000000\r\n\r\n")
        writer.write(bytes(1 << 20))
        async with asyncio.timeout(20):
            data = await is_ended(reader)
        assert data.startswith(b"HTTP/1.1 200 OK")
        await closed(writer)

    run_scenario(scenario)


def test_a_client_of_http_1_0_is_answered_and_closed() -> None:
    """HAProxy uses it by default."""

    async def scenario(fixture: WebFixture) -> None:
        reader, writer = await fixture.connect()
        writer.write(b"OPTIONS /leader HTTP/1.0\r\n\r\n")
        async with asyncio.timeout(20):
            assert parse(await reader.read()).code == 200
        await closed(writer)

    run_scenario(scenario)


def listening(address: str, port: int, log: WebLog) -> socket.socket:

    async def run() -> socket.socket:
        async with asyncio.timeout(30):
            return await listen(Listen(address, port), "listen", log)

    return asyncio.run(run())


@pytest.mark.parametrize(
    "address",
    [
        "127.0.0.1",
        "0.0.0.0",
        pytest.param("::1", marks=pytest.mark.needs("ipv6")),
        pytest.param("::", marks=pytest.mark.needs("ipv6")),
    ],
)
def test_any_own_address_can_be_listened_on(address: str) -> None:
    """`::` also accepts IPv4."""
    with listening(address, 0, WebLog("alpha")) as listener:
        port = listener.getsockname()[1]
        to = {"::": "127.0.0.1", "0.0.0.0": "127.0.0.1"}.get(address, address)
        socket.create_connection((to, port), timeout=5).close()


def test_a_taken_port_is_waited_for(capfd: pytest.CaptureFixture[str]) -> None:
    """The old process may still be exiting, or another program uses the port for a while."""

    async def run() -> None:
        with socket.create_server(("127.0.0.1", 0)) as taken:
            port = taken.getsockname()[1]
            async with asyncio.timeout(30), asyncio.TaskGroup() as tasks:
                waiting = tasks.create_task(
                    listen(Listen("127.0.0.1", port), "listen", WebLog("alpha"))
                )
                await asyncio.sleep(0.5)
                assert not waiting.done()
                taken.close()
        waiting.result().close()

    asyncio.run(run())
    lines = capfd.readouterr().err.splitlines()
    assert [line.split()[0] for line in lines] == ["event=port_taken"] * 2
    assert "Address already in use" in lines[0]


@pytest.mark.parametrize(
    ("address", "port"), [("no.such.name.invalid", 8780), ("1.2.3.4.5", 1), ("127.0.0.1", 70000)]
)
def test_an_impossible_address_is_reported_at_once(address: str, port: int) -> None:
    """Another try would not help."""
    with pytest.raises(WebListenError, match=r"cannot listen on .*; see \[http\] listen"):
        listening(address, port, WebLog("alpha"))
