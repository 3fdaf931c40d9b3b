"""The way to the history process, which reads and writes the disk. It never waits."""

import asyncio
import socket
from collections.abc import Callable
from typing import Final

from watchdog.history.page import HistoryPage, HistoryQuery
from watchdog.history.requests import PACKET_MAX, PageRequest, pack_question, read_answer
from watchdog.history.sink import FLAGS
from watchdog.timing import clock

PATIENCE_S: Final = 0.45
"""How long an answer may take. The node that has asked us waits a little longer."""
BUSY: Final = "its disk is too slow to read its history now"
NOT_THERE: Final = "its process is not running: restart the daemon"

Take = Callable[[HistoryPage | str], None]
"""Gets the compressed page, or why there is none."""


class HistoryLink:
    """`connection`: None if the guardian is of an earlier version, which keeps no history."""

    def __init__(self, connection: socket.socket | None) -> None:
        self._connection = connection
        self._no = clock.now_ms()
        """Number of the last question. Answers to an earlier node process have lower numbers."""
        self._waiting: dict[int, Take] = {}
        self.state = ""
        """Why the last entry could not be written; "" if it was."""

    def open(self) -> None:
        """Begin to receive, on the running event loop."""
        if self._connection is None:
            self.state = NOT_THERE
            return
        self._connection.setblocking(False)
        asyncio.get_running_loop().add_reader(self._connection, self._receive)
        self.ask(HistoryQuery(size=0), lambda _: None)  # for the state

    def ask(self, query: HistoryQuery, take: Take) -> None:
        """Read a page. `take` gets it, or BUSY after PATIENCE_S."""
        if self._connection is None:
            take(self.state)
            return
        self._no += 1
        try:
            self._connection.send(
                pack_question(PageRequest(self._no, clock.now_ms(), query)), FLAGS
            )
        except OSError:
            take(BUSY)
            return
        self._waiting[self._no] = take
        asyncio.get_running_loop().call_later(PATIENCE_S, self._settle, self._no, BUSY)

    def _receive(self) -> None:
        assert self._connection is not None, "a reader without a connection"
        try:
            data = self._connection.recv(PACKET_MAX)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if not data:
            asyncio.get_running_loop().remove_reader(self._connection)
            self._connection, self.state = None, NOT_THERE
            return
        answer = read_answer(data)
        if answer is None:
            return
        self.state = answer.state
        self._settle(answer.no, answer.fault or answer.page)

    def _settle(self, no: int, found: HistoryPage | str) -> None:
        take = self._waiting.pop(no, None)
        if take is not None:
            take(found)
