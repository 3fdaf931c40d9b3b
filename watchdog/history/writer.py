"""The main loop of the history process, which stores history entries and answers queries.

No other process waits for the history files. If the disk hangs, entries queue in the socket until
it is full. If the disk is full, entries are dropped, and their number is logged later. The fsync is
delayed by a second, so that it does not compete with an election's write to the state file.
"""

import os
import select
import socket
from collections.abc import Mapping
from typing import Final

from watchdog import __version__
from watchdog.history.entry import SIZE_MAX, Value, pack
from watchdog.history.file import HistoryFile
from watchdog.history.page import (
    PACKET_MAX,
    STATE,
    HistoryPage,
    HistoryQuery,
    PageReply,
    PageRequest,
    pack_reply,
    packed,
    read_request,
)
from watchdog.history.sink import FLAGS, LOST
from watchdog.plan.model import Plan
from watchdog.timing import clock

PROCESS_NAME: Final = "qd-history"
BATCH_MAX: Final = 256
SYNC_MS: Final = 1000
PATIENCE_MS: Final = 500
"""Page requests older than this are dropped, because their sender has already timed out."""
LOCK_BUSY: Final = "the previous daemon's history process has not exited yet"
NO_PAGE: Final = HistoryPage(b"", 0)


def serve(plan: Plan, entries: socket.socket, requests: socket.socket, error_fd: int) -> int:
    """Run the writer and return the exit code. The guardian logs the text in `error_fd`."""
    node = plan.node
    try:
        file = HistoryFile(node.data_dir, node.history_mib << 20)
        HistoryWriter(file, entries, requests, node.outage_ms, node.name).run()
    except Exception as error:  # noqa: BLE001 top level: report the crash and exit
        os.pwrite(error_fd, f"{type(error).__name__}: {error}".encode(errors="replace"), 0)
        return 1
    return 0


class HistoryWriter:
    def __init__(
        self,
        file: HistoryFile,
        entries: socket.socket,
        requests: socket.socket,
        outage_ms: int = 0,
        node: str = "",
    ) -> None:
        """`outage_ms`, the worst-case failover time, and `node` are written to the first entry."""
        self._first: dict[str, Value] = {"version": __version__, "outage_ms": outage_ms}
        if node:
            self._first["node"] = node
        self._file = file
        self._entries = entries
        self._requests = requests
        self._poll = select.poll()
        self._has_writers = True
        """Whether any process still holds the sending end of `entries`."""
        self._has_clients = True
        """Whether any process of the daemon still holds the other end of the request socket."""
        self._lost = 0
        self._state = ""
        """The error of the last write; "" if it succeeded."""

    def run(self) -> None:
        """Write entries and serve requests until every sending process has exited."""
        for one in (self._entries, self._requests):
            one.setblocking(False)
            self._poll.register(one, select.POLLIN)
        if not self._file.lock(wait=False):
            self._set_state(LOCK_BUSY)
            self._file.lock(wait=True)
        self._write([_packed("history_opened", self._first)])
        is_synced = False
        while self._has_writers:
            if self._poll.poll(None if is_synced and self._has_clients else SYNC_MS):
                request = self._next_request()  # first, so the reply includes all earlier entries
                if entries := self._received():
                    self._write(entries)
                    is_synced = False
                if request is not None:
                    self._serve(request)
            elif not is_synced:
                is_synced = True
                self._sync()
            elif not self._has_clients:
                break  # the daemon is dead; do not wait for its orphans
        self._file.close()
        self._file.unlock()

    def _received(self) -> list[bytes]:
        found: list[bytes] = []
        while len(found) < BATCH_MAX and self._has_writers:
            try:
                data = self._entries.recv(SIZE_MAX)
            except OSError:
                break
            if data:
                found.append(data)
            else:
                self._has_writers = False
        return found

    def _write(self, entries: list[bytes]) -> None:
        lost = [_packed(LOST, {"count": self._lost, "why": self._state})] if self._lost else []
        try:
            self._file.append([*lost, *entries])
        except OSError as error:
            self._lost += len(entries)
            self._set_state(error.strerror or str(error))
        else:
            self._lost = 0
            self._set_state("")

    def _sync(self) -> None:
        try:
            self._file.sync()
        except OSError as error:
            self._set_state(error.strerror or str(error))
            self._file.close()

    def _set_state(self, state: str) -> None:
        if state != self._state:
            self._state = state
            self._send(PageReply(STATE, NO_PAGE, "", state))

    def _next_request(self) -> PageRequest | None:
        """Return the next pending request, unless it has expired."""
        if not self._has_clients:
            return None
        try:
            data = self._requests.recv(PACKET_MAX)
        except BlockingIOError:
            return None
        except OSError:
            data = b""
        if not data:
            self._has_clients = False
            self._poll.unregister(self._requests)
            return None
        request = read_request(data)
        is_old = request is not None and clock.now_ms() - request.asked_ms > PATIENCE_MS
        return None if is_old else request

    def _serve(self, request: PageRequest) -> None:
        page, error = self._page(request.query)
        self._send(PageReply(request.no, page, error, self._state))

    def _page(self, query: HistoryQuery) -> tuple[HistoryPage, str]:
        """Return the compressed page for `query` and an error text, which is "" on success."""
        if not query.size:
            return NO_PAGE, ""
        try:
            return packed(self._file.page(query), query.packed_max), ""
        except OSError as error:
            return NO_PAGE, f"its history cannot be read: {error.strerror or error}"

    def _send(self, reply: PageReply) -> None:
        try:
            self._requests.send(pack_reply(reply), FLAGS)
        except OSError:
            return  # the node process has exited or is not reading; it will retry


def _packed(event: str, fields: Mapping[str, Value]) -> bytes:
    return pack("node", "info", event, fields, clock.wall_ms(), clock.now_ms())
