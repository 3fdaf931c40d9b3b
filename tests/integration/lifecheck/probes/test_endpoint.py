"""Connecting: names, several addresses, and a resolver that hangs."""

import asyncio
import socket
import threading

import pytest

from lifecheck.probes.endpoint import Address, ConnectError, Endpoint, join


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
