"""Probe `tcp`: checks that a port accepts a connection and, optionally, sends an expected reply.

The kernel accepts connections even for a stopped process, so only a reply proves that it works.
"""

import asyncio
import socket
from collections.abc import Mapping
from typing import Any, Final

from lifecheck.probes import ProbeOutcome, outcomes
from lifecheck.probes.connection import ConnectError, Endpoint
from lifecheck.probes.limits import TOO_SLOW, BoundedPattern, TooSlowError

REPLY_MAX: Final = 4096


class TcpProbe:
    def __init__(self, endpoint: Endpoint, send: bytes, expect: BoundedPattern | None) -> None:
        self.doing = ""
        self._endpoint, self._send, self._expect = endpoint, send, expect

    async def run(self) -> ProbeOutcome:
        name = self._endpoint.name
        self.doing = f"connecting to {name}"
        try:
            connection = await self._endpoint.connect()
        except ConnectError as error:
            return ProbeOutcome(False, str(error))
        with connection:
            try:
                return await self._exchange(connection)
            except TooSlowError:
                return ProbeOutcome(False, TOO_SLOW)
            except OSError as error:
                return ProbeOutcome(False, outcomes.describe_error(error, name))

    def close(self) -> None:
        """Do nothing; this probe holds no resources between runs."""

    async def _exchange(self, connection: socket.socket) -> ProbeOutcome:
        loop, name = asyncio.get_running_loop(), self._endpoint.name
        self.doing = f"sending to {name}"
        await loop.sock_sendall(connection, self._send)
        if self._expect is None:
            return ProbeOutcome(True, f"connected to {name}")
        received = b""
        wanted = f"not {outcomes.clean(self._expect.text, 60)!r}"
        while len(received) < REPLY_MAX:
            summary = f"{name} said {outcomes.quoted(received)}"
            if self._send and not received and not self._send.endswith(b"\n"):
                summary += " (`send` has no line end)"
            self.doing = outcomes.clean(f"{summary}, {wanted}", outcomes.DOING_MAX)
            piece = await loop.sock_recv(connection, REPLY_MAX - len(received))
            if not piece:
                return ProbeOutcome(False, outcomes.clean(f"{summary} and closed, {wanted}"))
            received += piece
            if self._expect.search(outcomes.decoded(received)) is not None:
                return ProbeOutcome(
                    True, outcomes.clean(f"{name} said {outcomes.quoted(received)}")
                )
        return ProbeOutcome(
            False, outcomes.clean(f"{name} said {outcomes.quoted(received)}, {wanted}")
        )


def make(options: Mapping[str, Any]) -> TcpProbe:
    expect = options.get("expect")
    return TcpProbe(
        Endpoint(options["host"], options["port"]),
        (options.get("send") or "").encode(),
        None if expect is None else BoundedPattern(expect),
    )
