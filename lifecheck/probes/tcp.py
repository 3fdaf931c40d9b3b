"""Probe `tcp`: a port accepts a connection and, if configured, sends an expected answer.

The kernel accepts connections even for a stopped process: only an answer proves that it works.
"""

import asyncio
import socket
from collections.abc import Mapping
from typing import Any, Final

from lifecheck.probes import ProbeOutcome, messages
from lifecheck.probes.endpoint import ConnectError, Endpoint
from lifecheck.probes.pattern import TOO_SLOW, BoundedPattern, TooSlowError

HEARD_MAX: Final = 4096


class TcpProbe:
    """Connects to one port; optionally sends a text and waits for an answer."""

    def __init__(self, endpoint: Endpoint, send: bytes, expect: BoundedPattern | None) -> None:
        self.doing = ""
        self._endpoint, self._send, self._expect = endpoint, send, expect

    async def run(self) -> ProbeOutcome:
        """Connect once."""
        name = self._endpoint.name
        self.doing = f"connecting to {name}"
        try:
            connection = await self._endpoint.connect()
        except ConnectError as error:
            return ProbeOutcome(False, str(error))
        with connection:
            try:
                return await self._talk(connection)
            except TooSlowError:
                return ProbeOutcome(False, TOO_SLOW)
            except OSError as error:
                return ProbeOutcome(False, messages.fault(error, name))

    def close(self) -> None:
        """Nothing is kept."""

    async def _talk(self, connection: socket.socket) -> ProbeOutcome:
        loop, name = asyncio.get_running_loop(), self._endpoint.name
        self.doing = f"sending to {name}"
        await loop.sock_sendall(connection, self._send)
        if self._expect is None:
            return ProbeOutcome(True, f"connected to {name}")
        received = b""
        wanted = f"not {messages.clean(self._expect.text, 60)!r}"
        while len(received) < HEARD_MAX:
            said = f"{name} said {messages.quoted(received)}"
            if self._send and not received and not self._send.endswith(b"\n"):
                said += " (`send` has no line end)"
            self.doing = messages.clean(f"{said}, {wanted}", messages.DOING_MAX)
            piece = await loop.sock_recv(connection, HEARD_MAX - len(received))
            if not piece:
                return ProbeOutcome(False, messages.clean(f"{said} and closed, {wanted}"))
            received += piece
            if self._expect.search(messages.decoded(received)) is not None:
                return ProbeOutcome(
                    True, messages.clean(f"{name} said {messages.quoted(received)}")
                )
        return ProbeOutcome(
            False, messages.clean(f"{name} said {messages.quoted(received)}, {wanted}")
        )


def make(options: Mapping[str, Any]) -> TcpProbe:
    """Options: host, port, send (text or null), expect (pattern or null)."""
    expect = options.get("expect")
    return TcpProbe(
        Endpoint(options["host"], options["port"]),
        (options.get("send") or "").encode(),
        None if expect is None else BoundedPattern(expect),
    )
