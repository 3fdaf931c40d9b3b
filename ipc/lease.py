"""Tells a program whether its node leads, even if the daemon is frozen.

The daemon pushes the end of its lease as a time on CLOCK_BOOTTIME, so a push that is read late is
not valid for longer. Each query reads the pending pushes; there is no thread. A program that is
paused after a query can still act too late, so pass the epoch as a fencing token.

A handover ends the lease early, with a single push, so no push may be missed:

- Each process has its own connection. It is looked up by the process ID, because servers written
  in C can fork without running Python's handlers.
- Threads take turns. No thread waits for the daemon while it holds the lock.
- A signal handler can interrupt a read, and raise an exception or make a query of its own. So the
  reader takes the connection out of the shared state, and returns it only after a complete read.
"""

import asyncio
import logging
import os
import threading
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Final, NamedTuple
from weakref import WeakSet

from ipc._lease_connection import DisconnectedError, LeaseConnection
from ipc._socket_path import find_mistake
from ipc.client import RefusedError, UnreachableError
from ipc.words import BAD

_PAUSE_MIN_S: Final = 0.001
_PAUSE_MAX_S: Final = 0.05
_LOG: Final = logging.getLogger(__name__)


class Lease:
    """The lease of the daemon at `path`. Threads, tasks and forked processes may share it."""

    def __init__(self, path: Path, *, key: str | None = None, timeout_s: float = 1.0) -> None:
        self._path = Path(path)
        self._key = key
        self._timeout_s = timeout_s
        self._readers: dict[int, _LeaseReader] = {}

    def __getstate__(self) -> dict[str, object]:
        """Omit the connection from a copy, such as the one that `multiprocessing` sends."""
        return {**vars(self), "_readers": {}}

    def __bool__(self) -> bool:
        return self.epoch() is not None

    def epoch(self) -> int | None:
        """Return the epoch in which this node leads; None if it does not, or that is unknown.

        Waits only for the first answer on a new connection, for up to `timeout_s`. Raises
        RefusedError for a mistake, such as a wrong key or missing permissions.
        """
        began_s = time.monotonic()
        while (answer := self._reader().poll(began_s)).pause_s:
            time.sleep(answer.pause_s)
        return answer.epoch

    async def epoch_async(self) -> int | None:
        """Like `epoch`, but lets the event loop run while it waits. It may be cancelled."""
        began_s = time.monotonic()
        # Any thread may read the reply or close the socket, so the loop cannot watch it.
        while (answer := self._reader().poll(began_s)).pause_s:  # noqa: ASYNC110
            await asyncio.sleep(answer.pause_s)
        return answer.epoch

    @property
    def error(self) -> UnreachableError | None:
        """Why this process last got None without knowing the state; None once it knows."""
        return self._reader().error

    def close(self) -> None:
        """Close the connection of this process. The next query opens a new one."""
        self._reader().close()

    def _reader(self) -> "_LeaseReader":
        pid = os.getpid()
        return self._readers.get(pid) or self._readers.setdefault(
            pid, _LeaseReader(self._path, self._key, self._timeout_s)
        )


class _Answer(NamedTuple):
    epoch: int | None = None
    pause_s: float = 0.0
    """If not 0, there is no answer yet: poll again after this time."""


class _LeaseReader:
    """The connection of one process to the daemon, which it reopens when needed."""

    def __init__(self, path: Path, key: str | None, timeout_s: float) -> None:
        self._path = path
        self._key = key
        self._timeout_s = timeout_s
        self._lock = threading.RLock()
        self._connection: LeaseConnection | None = None
        self._has_connected = False
        self.error: UnreachableError | None = None
        _READERS.add(self)

    def poll(self, began_s: float) -> _Answer:
        """Advance the query that began at `began_s`, without waiting. Raises RefusedError."""
        with self._lock:
            try:
                connection = self._read()
            except DisconnectedError as error:
                return self._wait(began_s, str(error))
            except UnreachableError as error:
                return self._unknown(error.why)
            if not connection.is_answered:
                # Counted from the connection, so that a frozen daemon delays only one query.
                return self._wait(min(began_s, connection.opened_s), "the daemon does not respond")
            if connection.has_expired():
                why = "the daemon has not renewed its lease"
                if connection.omits_renewals and connection.opened_s < began_s:
                    self.close()
                    return self._wait(began_s, why)
                return self._unknown(why)
            self.error = None
            return _Answer(connection.epoch)

    def close(self) -> None:
        with self._lock:
            connection, self._connection = self._connection, None
            if connection is not None:
                connection.close()

    def reset_after_fork(self) -> None:
        self._lock = threading.RLock()  # the thread that held it does not exist in the child
        self.close()

    def _read(self) -> LeaseConnection:
        connection, self._connection = self._connection, None
        connection = connection or self._connect()
        with ExitStack() as on_error:
            on_error.callback(connection.close)
            connection.read()
            on_error.pop_all()
        self.close()  # a signal handler may have opened another one
        self._connection = connection
        return connection

    def _connect(self) -> LeaseConnection:
        try:
            connection = LeaseConnection(self._path, self._key)
        except OSError as error:
            if mistake := find_mistake(self._path, error, has_connected=self._has_connected):
                raise RefusedError(BAD, f"cannot connect to {self._path}: {mistake}") from error
            raise UnreachableError(str(self._path), error.strerror or str(error)) from error
        self._has_connected = True
        return connection

    def _wait(self, since_s: float, why: str) -> _Answer:
        waited_s = time.monotonic() - since_s
        if waited_s >= self._timeout_s:
            return self._unknown(why)
        pause_s = min(max(waited_s / 2, _PAUSE_MIN_S), _PAUSE_MAX_S, self._timeout_s - waited_s)
        return _Answer(pause_s=pause_s)

    def _unknown(self, why: str) -> _Answer:
        if self.error is None or self.error.why != why:
            self.error = UnreachableError(str(self._path), why)
            _LOG.warning("cannot tell whether this node leads: %s", self.error)
        return _Answer()


_READERS: Final[WeakSet[_LeaseReader]] = WeakSet()


def _close_inherited() -> None:
    """Keep a child from holding its parent's connections open, or from using one.

    A descendant could do the latter if it got the process ID of an ancestor that has exited.
    """
    for reader in _READERS:
        reader.reset_after_fork()


os.register_at_fork(after_in_child=_close_inherited)
