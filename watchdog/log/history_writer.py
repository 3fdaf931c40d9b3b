"""The history process, which stores a node's log events and answers queries about them.

No other process waits for the history files. If the disk hangs, entries queue in the socket until
it is full. If the disk is full, entries are dropped, and their number is logged later. The fsync is
delayed by a second, so that it does not compete with an election's write to the state file.

`HistoryFile` stores a node's event history in two files of limited size. Entries are appended to
`history`. When that file is full, it replaces `history.old`. A power failure may leave a partial
last line, which is truncated at the next start.
"""

import contextlib
import errno
import fcntl
import os
import select
import socket
import stat
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from watchdog import __version__
from watchdog.log.history_format import (
    ENTRY_SIZE_MAX,
    MOVES,
    PACKET_MAX,
    STATE,
    HistoryPage,
    HistoryQuery,
    PageReply,
    PageRequest,
    compress_page,
    head,
    line,
    pack,
    pack_reply,
    read_request,
)
from watchdog.log.history_sink import FLAGS, LOST
from watchdog.log.line import Value
from watchdog.plan.model import Plan
from watchdog.timing import clock

NAME: Final = "history"
OLD_NAME: Final = "history.old"
FILES_SIZE: Final = 8 << 20
"""The default size limit of both files together, in bytes."""
CHUNK: Final = 64 * 1024
PROBE: Final = 10 * 1024
"""A read of this many bytes contains at least one complete line."""
SCAN: Final = 1 << 20
SCAN_MAX: Final = 64 << 20
"""The maximum number of bytes to scan for one page of coordinator changes."""
STEPS: Final = 256
"""The maximum number of file positions to sample when searching for a time."""


class HistoryFile:
    """The history files in `directory`. Every method may block on the disk and raise OSError."""

    def __init__(self, directory: str, size: int = FILES_SIZE) -> None:
        self._directory = directory
        self._path = os.path.join(directory, NAME)
        self._old_path = os.path.join(directory, OLD_NAME)
        self._size_max = size // 2
        self._fd = -1
        self._size = 0
        self._next = 1
        self._lock = -1

    def lock(self, *, wait: bool) -> bool:
        """Acquire the exclusive writer lock. Return False if it is taken and `wait` is false."""
        if self._lock < 0:
            self._lock = os.open(self._directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))
        except BlockingIOError:
            return False
        return True

    def unlock(self) -> None:
        os.close(self._lock)
        self._lock = -1

    def append(self, packed: Sequence[bytes]) -> None:
        """Append packed entries. On failure, truncate the file to its previous size."""
        self._open()
        if self._size >= self._size_max:
            self._rotate()
        data = b"".join(line(self._next + index, one) for index, one in enumerate(packed))
        try:
            written = os.write(self._fd, data)
            if written != len(data):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        except OSError:
            with contextlib.suppress(OSError):
                os.ftruncate(self._fd, self._size)
            self.close()
            raise
        self._size += written
        self._next += len(packed)

    def sync(self) -> None:
        if self._fd >= 0:
            os.fdatasync(self._fd)

    def close(self) -> None:
        fd, self._fd = self._fd, -1
        if fd >= 0:
            with contextlib.suppress(OSError):  # the descriptor is released even on error
                os.close(fd)

    def page(self, query: HistoryQuery) -> HistoryPage:
        """Return the newest entries that match `query`."""
        with contextlib.ExitStack() as files:
            parts = []
            for path in (self._old_path, self._path):
                with contextlib.suppress(FileNotFoundError):
                    fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK)
                    files.callback(os.close, fd)
                    parts.append((fd, os.fstat(fd).st_size))
            return _find_moves(parts, query) if query.moves else _find(parts, query)

    def _open(self) -> None:
        if self._fd >= 0:
            return
        flags = os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK
        self._fd = os.open(self._path, flags, 0o600)
        try:
            if not stat.S_ISREG(os.fstat(self._fd).st_mode):
                raise OSError(0, "not a regular file")
            self._size = _end_of_lines(self._fd)
            os.ftruncate(self._fd, self._size)
            self._next = max(self._next, self._last_number() + 1)
        except OSError:
            self.close()
            raise

    def _last_number(self) -> int:
        newest = self.page(HistoryQuery(CHUNK)).lines.splitlines()
        return max((found[0] for one in newest if (found := head(one)) is not None), default=0)

    def _rotate(self) -> None:
        os.replace(self._path, self._old_path)
        self.close()
        self._open()


def _end_of_lines(fd: int) -> int:
    """Return the size of the file, excluding a partial last line."""
    end = os.fstat(fd).st_size
    while end > 0:
        start = max(0, end - CHUNK)
        found = os.pread(fd, end - start, start).rfind(b"\n")
        if found >= 0:
            return start + found + 1
        end = start
    return 0


def _find(parts: Sequence[tuple[int, int]], query: HistoryQuery) -> HistoryPage:
    """Return the newest history lines that match `query`; `parts` is each file's (fd, size)."""
    end = _end_of_matches(parts, query)
    while end > 0:
        start, lines = _lines_before(parts, end, query.size)
        first = next((found for one in lines if (found := head(one)) is not None), None)
        if first is not None:
            return HistoryPage(b"".join(lines), first[0] if start > 0 else 0)
        end = start
    return HistoryPage(b"", 0)


def _find_moves(parts: Sequence[tuple[int, int]], query: HistoryQuery) -> HistoryPage:
    """Return the newest history lines about coordinator changes, scanning at most 64 MiB."""
    end = _end_of_matches(parts, query)
    lowest = max(0, end - SCAN_MAX)
    found: list[bytes] = []
    bytes_left = query.size
    while end > lowest and bytes_left > 0:
        start, lines = _lines_before(parts, end, SCAN)
        data = b"".join(lines)
        offsets = {
            data.rfind(b"\n", 0, at) + 1 for marker in _MARKERS for at in _offsets(data, marker)
        }
        for begin in sorted(offsets, reverse=True):
            found.append(data[begin : data.find(b"\n", begin) + 1])
            bytes_left -= len(found[-1])
        end = start
    last = _first_line(parts, end, end + SCAN) if end > 0 else None
    return HistoryPage(b"".join(reversed(found)), last.number if last else 0)


_MARKERS: Final = tuple(b'"%s",{' % event.encode() for event in MOVES)


def _offsets(data: bytes, marker: bytes) -> Iterator[int]:
    at = data.find(marker)
    while at >= 0:
        yield at
        at = data.find(marker, at + 1)


def _end_of_matches(parts: Sequence[tuple[int, int]], query: HistoryQuery) -> int:
    """Return the end offset of the last line that matches `query`, in the concatenated files."""
    end = sum(size for _, size in parts)
    if query.before:
        end = _end_below(parts, end, query.before)
    return _end_until(parts, end, query.until_ms) if query.until_ms else end


def _end_below(parts: Sequence[tuple[int, int]], end: int, before: int) -> int:
    """Bisect for the end offset of the last line whose sequence number is below `before`."""

    def is_behind(start: int) -> bool:
        found = _first_line(parts, start, end)
        return found is None or found.number >= before

    found = _first_line(parts, bisect_left(range(end), x=True, key=is_behind), end)
    return found.start if found else end


def _end_until(parts: Sequence[tuple[int, int]], end: int, until_ms: int) -> int:
    """Return the end offset of the last line before `end` whose time is at most `until_ms`.

    The search samples lines backwards. It cannot bisect, as the wall clock may have been set back.
    """
    step = max(CHUNK, end // STEPS)
    while end > 0:
        found = _first_line(parts, end - step, end) if end > step else None
        if found is not None and found.at_ms > until_ms:
            end = found.start
        elif step > CHUNK:
            step = max(CHUNK, step // 8)
        else:
            start, lines = _lines_before(parts, end, CHUNK)
            while lines:
                known = head(lines[-1])
                if known is not None and known[1] <= until_ms:
                    return end
                end -= len(lines.pop())
            end = start
    return 0


class _Line(NamedTuple):
    start: int
    number: int
    at_ms: int


def _first_line(parts: Sequence[tuple[int, int]], start: int, end: int) -> _Line | None:
    """Return the first complete history line between the offsets `start` and `end`, or None."""
    at = max(0, start - 1)  # a line begins there only if a line ends before it
    while at < end:
        data = _read(parts, at, min(end, at + PROBE))
        if not data:
            break  # the writer has just truncated the file
        begin = data.find(b"\n") + 1 if at else 0
        while (stop := data.find(b"\n", begin)) >= 0:
            if known := head(data[begin : stop + 1]):
                return _Line(at + begin, *known)
            begin = stop + 1
        at += begin - 1 if begin > 1 else len(data)
    return None


def _lines_before(parts: Sequence[tuple[int, int]], end: int, size: int) -> tuple[int, list[bytes]]:
    """Read the complete lines within the `size` bytes before the offset `end`.

    Return the offset of the first of these lines, and the lines.
    """
    start = max(0, end - size)
    data = _read(parts, start, end)
    cut = data.find(b"\n") + 1 if start > 0 else 0
    if cut < len(data):
        return start + cut, data[cut:].splitlines(keepends=True)
    return start, []  # a line longer than `size` must be damaged


def _read(parts: Sequence[tuple[int, int]], start: int, end: int) -> bytes:
    found, offset = [], 0
    for fd, size in parts:
        low, high = max(start, offset), min(end, offset + size)
        if low < high:
            found.append(os.pread(fd, high - low, low - offset))
        offset += size
    return b"".join(found)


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
    """Appends the entries that arrive on one socket, and answers the queries on another."""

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
                data = self._entries.recv(ENTRY_SIZE_MAX)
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
            return compress_page(self._file.page(query), query.packed_max), ""
        except OSError as error:
            return NO_PAGE, f"its history cannot be read: {error.strerror or error}"

    def _send(self, reply: PageReply) -> None:
        try:
            self._requests.send(pack_reply(reply), FLAGS)
        except OSError:
            return  # the node process has exited or is not reading; it will retry


def _packed(event: str, fields: Mapping[str, Value]) -> bytes:
    return pack("node", "info", event, fields, clock.wall_ms(), clock.now_ms())
