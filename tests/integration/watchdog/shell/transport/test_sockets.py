"""Garbage, floods and unfinished handshakes at the peer port do not disturb existing links."""

import asyncio
import contextlib
import errno
import socket
import ssl
from collections.abc import Iterator

import pytest

from ipc.reserve import next_connection
from tests.integration.handshakes import stranger
from tests.integration.links import TestNode, linked, nodes, until
from tests.integration.ports import free_port
from watchdog.core.messages import StateRequest
from watchdog.shell.transport import connection
from watchdog.shell.transport.refusals import RefusalKind
from watchdog.shell.transport.sockets import ListenError, bound_socket

CROWD = 1000


@contextlib.contextmanager
def knocking(node: TestNode, source: str = "127.0.0.7") -> Iterator[socket.socket]:
    """Open a TCP connection to `node` from a non-member's address."""
    with socket.socket() as sock:
        sock.bind((source, 0))
        sock.connect((node.plan.node.listen, node.plan.node.port))
        sock.setblocking(False)
        yield sock


async def say(node: TestNode, data: bytes) -> bytes:
    """Send `data`, and return all that comes back until the end."""
    loop = asyncio.get_running_loop()
    with knocking(node) as sock:
        answer = b""
        with contextlib.suppress(ConnectionError):
            await loop.sock_sendall(sock, data)
            while part := await loop.sock_recv(sock, 4096):
                answer += part
        return answer


async def shake(node: TestNode, context: ssl.SSLContext) -> None:
    """Try a TLS handshake, and wait for its end."""
    with knocking(node) as sock, contextlib.suppress(OSError):
        reader, writer = await asyncio.open_connection(
            sock=sock.dup(), ssl=context, server_hostname="x"
        )
        try:
            await reader.read(1)
        finally:
            writer.close()


def test_garbage_is_counted_and_gets_no_answer_but_an_alert() -> None:
    """Messages are only parsed after the authentication."""

    async def story() -> None:
        alpha = nodes("alpha", "beta")["alpha"]
        async with alpha.running():
            assert len(await say(alpha, b"GET / HTTP/1.1\r\n\r\n")) <= 7
            assert len(await say(alpha, bytes(70_000))) <= 7
            await until(lambda: alpha.refusals.count(RefusalKind.NOT_TLS) == 2)
            assert alpha.refusals.snapshot()["not_tls"]["last_address"] == "127.0.0.7"
        assert alpha.core.events == []

    asyncio.run(story())


@pytest.mark.parametrize(
    ("context", "kind"),
    [
        (stranger(), RefusalKind.WRONG_KEY),
        (stranger(certificate=False), RefusalKind.NO_CERTIFICATE),
        (stranger(version=ssl.TLSVersion.TLSv1_2), RefusalKind.TLS_VERSION),
    ],
    ids=lambda value: value.value if isinstance(value, RefusalKind) else "",
)
def test_a_refused_tls_client_is_counted_by_refusal_kind(
    context: ssl.SSLContext, kind: RefusalKind
) -> None:
    """`status` distinguishes these three errors."""

    async def story() -> None:
        alpha = nodes("alpha", "beta")["alpha"]
        async with alpha.running():
            await shake(alpha, context)
            await until(lambda: alpha.refusals.count(kind) == 1)
            assert list(alpha.refusals.snapshot()) == [kind.value]

    asyncio.run(story())


def test_a_handshake_that_is_never_finished_is_cut_off(monkeypatch: pytest.MonkeyPatch) -> None:
    """Slowloris: silence, or one byte at a time."""
    monkeypatch.setattr(connection, "HANDSHAKE_TIMEOUT_S", 0.3)

    async def story() -> None:
        alpha = nodes("alpha", "beta")["alpha"]
        async with alpha.running():
            with knocking(alpha) as silent, knocking(alpha) as slow:
                for byte in b"\x16\x03\x01":
                    slow.send(bytes([byte]))
                    await asyncio.sleep(0.01)
                await until(lambda: alpha.refusals.count(RefusalKind.HANDSHAKE_TIMEOUT) == 2)
                loop = asyncio.get_running_loop()
                for sock in (silent, slow):
                    with contextlib.suppress(ConnectionResetError):
                        assert await loop.sock_recv(sock, 10) == b""

    asyncio.run(story())


def test_an_unfinished_handshake_is_counted_and_a_port_scan_is_not() -> None:
    """A port scan sends nothing. A client that has sent something is logged."""

    async def story() -> None:
        alpha = nodes("alpha", "beta")["alpha"]
        async with alpha.running():
            with knocking(alpha):
                pass
            with knocking(alpha) as sock:
                sock.send(b"\x16\x03")
                await asyncio.sleep(0.05)
            await until(lambda: alpha.refusals.count(RefusalKind.GAVE_UP) == 1)
            assert list(alpha.refusals.snapshot()) == ["gave_up"]

    asyncio.run(story())


def test_a_thousand_idle_connections_do_no_harm_to_a_live_peer(monkeypatch) -> None:
    """At most four per address are accepted. Messages keep flowing, and a lost link reconnects."""
    # No idle connection times out and frees its place, however slowly the crowd connects.
    monkeypatch.setattr(connection, "HANDSHAKE_TIMEOUT_S", 3600.0)

    async def story() -> None:
        pair = nodes("alpha", "beta")
        alpha, beta = pair["alpha"], pair["beta"]
        loop = asyncio.get_running_loop()
        async with alpha.running(), beta.running():
            await linked(alpha, beta)
            with contextlib.ExitStack() as crowd:
                for number in range(CROWD):
                    idler = crowd.enter_context(socket.socket())
                    idler.setblocking(False)
                    idler.bind((f"127.0.1.{number % 50 + 1}", 0))
                    await loop.sock_connect(idler, (alpha.plan.node.listen, alpha.plan.node.port))
                    if number % 50 == 0:
                        beta.say("alpha", StateRequest(number, 1))
                await until(lambda: alpha.refusals.count(RefusalKind.TOO_MANY) >= CROWD - 64)
                assert alpha.peers._admission.total <= 64
                await until(lambda: alpha.core.said("beta", StateRequest(CROWD - 50, 1)))
                link = alpha.peers._links["beta"]
                lost = link.current
                alpha.peers.close("beta", "to see it return through the crowd")
                await until(lambda: link.current not in (None, lost))
            await linked(alpha, beta)
            said = [event.message for event in alpha.core.messages("beta")]
            assert [m.rid for m in said if isinstance(m, StateRequest)] == [*range(0, CROWD, 50)]

    asyncio.run(story())


def test_without_a_free_descriptor_the_listener_pauses_and_recovers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """EMFILE must not keep the loop busy, or end the node process."""

    async def story() -> None:
        failures = iter([errno.EMFILE, errno.ECONNABORTED, errno.ENFILE])

        async def failing(sock: socket.socket) -> tuple[socket.socket, str]:
            if (code := next(failures, None)) is not None:
                raise OSError(code, "injected")
            return await next_connection(sock)

        monkeypatch.setattr("watchdog.shell.transport.sockets.next_connection", failing)
        pair = nodes("alpha", "beta")
        async with pair["alpha"].running() as alpha, pair["beta"].running() as beta:
            await linked(alpha, beta)
            assert alpha.peers._listener.exhausted + beta.peers._listener.exhausted == 2

    asyncio.run(story())


def test_a_port_in_use_is_reported_with_a_remedy() -> None:
    """Usually a second daemon is the reason."""
    port = free_port()
    taken = r"127\.0\.0\.1 port .* in use; another daemon"
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
        with (
            bound_socket("127.0.0.1", port, kind),
            pytest.raises(ListenError, match=taken),
        ):
            bound_socket("127.0.0.1", port, kind)


@pytest.mark.parametrize(
    "address", ["192.0.2.1", pytest.param("2001:db8::1", marks=pytest.mark.needs("ipv6"))]
)
def test_an_address_that_is_not_here_yet_can_be_listened_on(address) -> None:
    """The daemon may start before the network does."""
    bound_socket(address, free_port(), socket.SOCK_STREAM).close()
