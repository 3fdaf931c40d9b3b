"""Ports and URLs are probed at the VIP, against real sockets."""

import asyncio
import socket
import ssl
from functools import partial

import pytest

from harness.deadlines import until
from tests.integration.namespaces import ip, private_cable
from tests.integration.watchdog.shell.transport.test_identity import NOW, YEAR, authority
from watchdog.plan.model import VipPlan
from watchdog.shell.probes.observer import label_of, probe_router, probe_service

VIP = VipPlan("web", "127.0.0.1", 8, 4, "lo")


def test_a_server_sees_no_connection_from_the_probe_of_its_port() -> None:
    def is_accepted() -> bool:
        with socket.create_server((VIP.address, 0)) as server:
            assert asyncio.run(probe_service(VIP, str(server.getsockname()[1]))) == "ok"
            server.setblocking(False)
            try:
                server.accept()[0].close()
            except BlockingIOError:
                return False
            return True

    # The kernel sends the last ACK if this process is stalled for 200 ms.
    assert not all(is_accepted() for _ in range(10))


def test_a_postmaster_that_accepts_no_connection_is_reported_as_hung() -> None:
    with socket.create_server((VIP.address, 0)) as server:
        assert (
            asyncio.run(probe_service(VIP, str(server.getsockname()[1]), awaits_close=True))
            == "hangs"
        )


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
            return await probe_service(VIP, f"{scheme}://shop.invalid:{port}/")

    assert asyncio.run(ask()) == outcome
    assert b"shop.invalid" in requests[0]


@pytest.mark.parametrize(("years", "outcome"), [(-1, "expired"), (1, "ok"), (80, "ok")])
def test_an_expired_certificate_fails_only_on_request(years, outcome, tmp_path) -> None:
    files = authority(tmp_path / "ca").issue("shop", ends=NOW + years * YEAR)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files.cert, files.key)

    async def answer(reader, writer) -> None:
        try:
            await reader.read(4096)
            writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        finally:
            writer.transport.abort()

    async def ask():
        async with await asyncio.start_server(answer, VIP.address, 0, ssl=tls) as server:
            url = f"https://shop.invalid:{server.sockets[0].getsockname()[1]}/"
            return await probe_service(VIP, url, checks_expiry=True), await probe_service(VIP, url)

    assert asyncio.run(ask()) == (outcome, "ok")


@pytest.mark.needs("network_namespaces", "raw_sockets", "ipv6")
@pytest.mark.parametrize(
    ("router", "own", "outcome"),
    [("fe80::1", "fe80::2", "ok"), ("fe80::9", "fe80::2", "not_sent"), ("fe80::9", "", "silent")],
)
def test_a_router_that_also_ignores_the_own_address_proves_nothing(router, own, outcome) -> None:
    vip = VipPlan("six", "fd00::100", 64, 6, "v0")
    with private_cable():
        for address in ("fe80::1", "fe80::2", vip.address):
            ip(f"addr add {address}/64 dev v0 nodad")
            # The kernel adds the local route in a worker thread.
            until("the local route", partial(ip, f"-6 route show table local {address}"))
        assert asyncio.run(probe_router(vip, router, own)) == outcome


def test_the_query_of_a_url_is_not_published() -> None:
    assert label_of("http://shop/health?token=secret") == "http://shop/health"
