"""Ports and URLs are probed at the VIP, against real sockets."""

import asyncio
import socket

import pytest

from watchdog.plan.model import VipPlan
from watchdog.shell.probes.services import label_of, probe

VIP = VipPlan("web", "127.0.0.1", 8, 4, "lo")


def test_a_server_sees_no_connection_from_the_probe_of_its_port() -> None:
    def is_accepted() -> bool:
        with socket.create_server((VIP.address, 0)) as server:
            assert asyncio.run(probe(VIP, str(server.getsockname()[1]))) == "ok"
            server.setblocking(False)
            try:
                server.accept()[0].close()
            except BlockingIOError:
                return False
            return True

    # The kernel sends the last ACK if this process is stalled for 200 ms.
    assert not all(is_accepted() for _ in range(10))


def test_a_postmaster_that_accepts_nothing_hangs() -> None:
    with socket.create_server((VIP.address, 0)) as server:
        assert asyncio.run(probe(VIP, str(server.getsockname()[1]), awaits_close=True)) == "hangs"


@pytest.mark.parametrize(
    ("scheme", "response", "outcome"),
    [
        ("http", b"HTTP/1.1 200 OK\r\n\r\nhello", "ok"),
        ("http", b"HTTP/1.1 301 Moved\r\n\r\n", "ok"),
        ("http", b"HTTP/1.1 401 Unauthorized\r\n\r\n", "ok"),
        ("http", b"HTTP/1.1 404 Not Found\r\n\r\n", "404"),
        ("http", b"HTTP/1.1 503 Unavailable\r\n\r\n", "503"),
        ("http", b"SSH-2.0\r\n", "bad_reply"),
        ("http", b"", "bad_reply"),
        ("https", b"HTTP/1.1 400 Bad Request\r\n\r\n", "bad_reply"),
    ],
)
def test_a_url_is_requested_from_the_vip_under_its_own_name(scheme, response, outcome) -> None:
    requests = []

    async def answer(reader, writer) -> None:
        requests.append(await reader.read(4096))
        writer.write(response)
        writer.close()

    async def ask():
        async with await asyncio.start_server(answer, VIP.address, 0) as server:
            port = server.sockets[0].getsockname()[1]
            return await probe(VIP, f"{scheme}://shop.invalid:{port}/")

    assert asyncio.run(ask()) == outcome
    assert b"shop.invalid" in requests[0]


def test_the_query_of_a_url_is_not_published() -> None:
    assert label_of("http://shop/health?token=secret") == "http://shop/health"
