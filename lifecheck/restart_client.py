"""Asks the privileged (guardian) process to restart a service whose health check has failed.

Each request and each reply is one packet on a socketpair. Without a reply, the restart counts as
failed 10 s after its timeout. EOF means that the guardian has exited; this process then exits too.
"""

import asyncio
import socket
from collections.abc import Callable
from typing import Final

from watchdog.child.packets import (
    PACKET_SIZE_MAX,
    PacketError,
    RestartEnded,
    RestartWanted,
    pack,
    unpack_to_lifecheck,
)

ANSWER_MARGIN_S: Final = 10.0
"""Extra wait for a restart's result, as a timed-out restart command must first be killed."""
BURST: Final = 64

Ended = Callable[[RestartEnded], None]


class GuardianGoneError(Exception):
    """The privileged (guardian) process has closed the socketpair or sent an invalid packet."""


class RestartClient:
    def __init__(self, connection: socket.socket, ended: Ended) -> None:
        connection.setblocking(False)
        self._connection = connection
        self._ended = ended
        self._gone: asyncio.Future[str] | None = None
        self._ticket = 0
        self._waiting: dict[int, asyncio.TimerHandle] = {}

    async def run(self) -> None:
        """Receive restart results until cancelled. Raises GuardianGoneError on EOF or bad data."""
        loop = asyncio.get_running_loop()
        self._gone = loop.create_future()
        loop.add_reader(self._connection, self._receive)
        try:
            raise GuardianGoneError(await self._gone)
        finally:
            loop.remove_reader(self._connection)
            for timer in self._waiting.values():
                timer.cancel()

    def restart(self, check: str, timeout_ms: int) -> int:
        """Ask the privileged process to restart the service of `check`; return the request ID."""
        self._ticket += 1
        ticket = self._ticket
        loop = asyncio.get_running_loop()
        wait_s, why = timeout_ms / 1000 + ANSWER_MARGIN_S, "the guardian reported no result"
        try:
            self._connection.send(pack(RestartWanted(ticket, check)))
        except OSError as error:
            wait_s, why = 0.0, f"cannot reach the guardian: {error.strerror}"
        self._waiting[ticket] = loop.call_later(
            wait_s, self._complete, RestartEnded(ticket, False, why)
        )
        return ticket

    def _receive(self) -> None:
        for _ in range(BURST):
            try:
                data = self._connection.recv(PACKET_SIZE_MAX)
                if not data:
                    self._guardian_gone("the guardian closed its end")
                    return
                self._complete(unpack_to_lifecheck(data))
            except BlockingIOError:
                return
            except (OSError, PacketError) as error:
                self._guardian_gone(str(error))
                return

    def _complete(self, packet: RestartEnded) -> None:
        timer = self._waiting.pop(packet.ticket, None)
        if timer is not None:  # None if the request has already timed out
            timer.cancel()
            self._ended(packet)

    def _guardian_gone(self, why: str) -> None:
        if self._gone is not None and not self._gone.done():
            self._gone.set_result(why)
