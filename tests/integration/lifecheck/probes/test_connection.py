"""Connecting: names, several addresses, and a resolver that hangs.

TLS in the probe `http`.
"""

import asyncio
import socket
import ssl
import threading
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

from lifecheck.probes.connection import Address, ConnectError, Endpoint, handshake, join
from tests.integration.probing import cancelled, listening, look, probe, saying, silence


class StuckEndpoint:
    """Simulates a resolver without a server: `getaddrinfo` does not return."""

    def __init__(self) -> None:
        self.released = threading.Event()
        self.endpoint = Endpoint("stuck.invalid", 1)
        self.endpoint._resolve = self._wait  # type: ignore[method-assign]

    def _wait(self, flags: int) -> list[Address]:
        if flags:
            raise socket.gaierror(socket.EAI_NONAME, "no literal")
        self.released.wait(10)
        raise socket.gaierror(socket.EAI_AGAIN, "try again")


def test_a_resolver_that_hangs_blocks_no_run() -> None:
    """The run is cancelled, and the next one reports the reason at once."""
    stuck = StuckEndpoint()

    async def story() -> None:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.05):
                await stuck.endpoint.connect()
        with pytest.raises(ConnectError, match=r"looking up stuck.invalid has been hanging"):
            await stuck.endpoint.connect()
        stuck.released.set()

    asyncio.run(story())


def test_a_port_without_a_listener_never_connects_to_itself() -> None:
    """On Linux a socket that has got this port as its own can connect to itself."""
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]

    async def story() -> None:
        for _ in range(50):
            with pytest.raises(ConnectError, match="refused"):
                await Endpoint("127.0.0.1", port).connect()

    asyncio.run(story())


@pytest.mark.parametrize("host", ["a\0b", "a" * 64 + ".x", "", "..", "\u00e9" * 80])
def test_an_invalid_host_is_reported(host: str) -> None:
    """Even if the configuration accepts it, the run must end with an error text."""

    async def story() -> None:
        with pytest.raises(ConnectError, match=r"\w"):
            async with asyncio.timeout(20):
                await Endpoint(host, 1).connect()

    asyncio.run(story())


def test_endpoints_are_formatted_as_host_and_port() -> None:
    """IPv6 needs brackets before a port."""
    assert join("::1", 80) == "[::1]:80"
    assert join("h", 80) == "h:80"


OK = b"HTTP/1.1 200 OK\r\n"


@pytest.fixture(scope="module")
def tls(tmp_path_factory: pytest.TempPathFactory) -> ssl.SSLContext:
    """The server's side of TLS, with an expired certificate of no known CA."""
    file: Path = tmp_path_factory.mktemp("tls") / "both"
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "elsewhere")])
    long_ago = datetime(2000, 1, 1, tzinfo=UTC)
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
        .not_valid_before(long_ago)
        .not_valid_after(long_ago + timedelta(days=1))
        .sign(key, hashes.SHA256())
    )
    plain, pem = NoEncryption(), Encoding.PEM
    secret = key.private_bytes(pem, PrivateFormat.PKCS8, plain)
    file.write_bytes(secret + certificate.public_bytes(pem))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(file)
    return context


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_https_accepts_any_certificate(tls: ssl.SSLContext, version: ssl.TLSVersion) -> None:
    """The certificate may be for another name, because the service is on loopback."""
    tls.maximum_version = version

    async def story() -> None:
        answer = saying(OK + b"\r\n", b"a" * 40_000, b"ready")
        async with listening(answer, ssl=tls) as port:
            url = f"https://127.0.0.1:{port}/"
            assert (await look(probe("http", url=url, status=[200], body=None))).ok
            assert (await look(probe("http", url=url, status=[200], body="ready"))).ok
            plain = probe("http", url=f"http://127.0.0.1:{port}/", status=[200], body=None)
            assert not (await look(plain)).ok

    asyncio.run(story())


def test_https_to_another_service_is_reported() -> None:
    """A server without TLS, one that closes, and one that is silent."""

    async def story() -> None:
        async with listening(saying(OK + b"\r\n")) as port:
            subject = probe("http", url=f"https://127.0.0.1:{port}/", status=[200], body=None)
            outcome = await look(subject)
            assert not outcome.ok
            assert outcome.detail.startswith(f"TLS with 127.0.0.1:{port} failed")
        async with listening(saying()) as port:
            subject = probe("http", url=f"https://127.0.0.1:{port}/", status=[200], body=None)
            assert not (await look(subject)).ok
        async with listening(silence) as port:
            subject = probe("http", url=f"https://127.0.0.1:{port}/", status=[200], body=None)
            assert await cancelled(subject) == f"TLS handshake with 127.0.0.1:{port}"

    asyncio.run(story())


def test_a_host_name_that_tls_does_not_accept_is_reported(tls: ssl.SSLContext) -> None:
    """Resolvers accept more names than TLS does. The address is still used."""

    async def story() -> None:
        async with listening(saying(OK + b"\r\n"), ssl=tls) as port:
            line = socket.socket()
            line.setblocking(False)
            with line:
                await asyncio.get_running_loop().sock_connect(line, ("127.0.0.1", port))
                with pytest.raises(ValueError, match=r"leading dot|label"):
                    await handshake(line, ssl.create_default_context(), ".x")

    asyncio.run(story())
