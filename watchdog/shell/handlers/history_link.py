"""Non-blocking client for the history process, which does the disk I/O."""

import asyncio
import socket
from collections.abc import Callable
from typing import Final

from watchdog.history.page import HistoryPage, HistoryQuery
from watchdog.history.requests import PACKET_MAX, PageRequest, pack_request, read_reply
from watchdog.history.sink import FLAGS
from watchdog.timing import clock

PATIENCE_S: Final = 0.45
"""Timeout for a page. It is slightly shorter than the timeout of the requesting node."""
BUSY: Final = "its disk is too slow to read its history now"
NOT_THERE: Final = "its process is not running: restart the daemon"

PageCallback = Callable[[HistoryPage | str], None]
"""A callback that receives the compressed page or an error message."""


class HistoryLink:
    """The connection to the history process.

    `connection` is None under a guardian of an earlier version, which keeps no history.
    """

    def __init__(self, connection: socket.socket | None) -> None:
        self._connection = connection
        self._request_id = clock.now_ms()
        """The last request's ID. Replies meant for a previous node process have lower IDs."""
        self._waiting: dict[int, PageCallback] = {}
        self.state = ""
        """Why the last history entry could not be written, or "" if it was written."""

    def open(self) -> None:
        if self._connection is None:
            self.state = NOT_THERE
            return
        self._connection.setblocking(False)
        asyncio.get_running_loop().add_reader(self._connection, self._receive)
        self.ask(HistoryQuery(size=0), lambda _: None)  # the reply sets `state`

    def ask(self, query: HistoryQuery, callback: PageCallback) -> None:
        """Request a page and pass it to `callback`, or pass BUSY after REPLY_TIMEOUT_S."""
        if self._connection is None:
            callback(self.state)
            return
        self._request_id += 1
        try:
            self._connection.send(
                pack_request(PageRequest(self._request_id, clock.now_ms(), query)), FLAGS
            )
        except OSError:
            callback(BUSY)
            return
        self._waiting[self._request_id] = callback
        asyncio.get_running_loop().call_later(PATIENCE_S, self._settle, self._request_id, BUSY)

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
        answer = read_reply(data)
        if answer is None:
            return
        self.state = answer.state
        self._settle(answer.no, answer.error or answer.page)

    def _settle(self, no: int, found: HistoryPage | str) -> None:
        callback = self._waiting.pop(no, None)
        if callback is not None:
            callback(found)
