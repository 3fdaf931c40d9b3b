"""A client that kills PostgreSQL and then sends queries until another node answers.

`python -m bench.query_client` runs in the client's namespace, reads one JSON `Request` per line and
writes one result. It sends the kill itself so that both timestamps come from one process. Every few
milliseconds it starts a query on a new connection, without waiting for earlier ones: a connection
to a host that has lost the VIP is never answered.
"""

import errno
import json
import os
import select
import signal
import socket
import struct
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from harness import pgwire
from harness.hosts import Hosts
from harness.postgresql import PORT, USER
from harness.processes import HelperProcess
from watchdog.cli.demo.observer import NICE, now_ns

ASK: Final = "SELECT 1, current_setting('cluster_name')"
"""A trivial query that also identifies the server."""
OPEN_MAX: Final = 200
ANSWER_MAX: Final = 64 * 1024
_ASKED: Final = pgwire.start_up(USER, USER) + pgwire.question(ASK)
_RESET: Final = struct.pack("ii", 1, 0)
_NS: Final = 1_000_000_000


class Request(NamedTuple):
    """Kill `pid` (0: none), then query `host` until a node other than `old` answers."""

    host: str
    pid: int
    old: str
    every_ms: float
    within_s: float


class Timestamps(NamedTuple):
    """The times of the kill and the answer (CLOCK_BOOTTIME, ns). `by` is empty if none came."""

    killed_ns: int
    answered_ns: int
    by: str
    asked: int


class Attempt:
    """One query on its own connection. `asked` includes the start-up packet."""

    def __init__(self, host: str, asked: bytes = _ASKED) -> None:
        self._asked = asked
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
        self._socket.setblocking(False)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)  # no TIME_WAIT
        self._data = b""
        self.is_asked = False
        self.is_over = self._socket.connect_ex((host, PORT)) not in {0, errno.EINPROGRESS}

    def fileno(self) -> int:
        return self._socket.fileno()

    def step(self) -> str | None:
        """Make progress without blocking. Return the node name once the answer has arrived."""
        try:
            if not self.is_asked:
                self._socket.send(self._asked)
                self.is_asked = True
                return None
            more = self._socket.recv(ANSWER_MAX)
            self._data += more
            self.is_over = not more or len(self._data) > ANSWER_MAX
            return pgwire.last_column(self._data) if pgwire.is_complete(self._data) else None
        except (OSError, ValueError):
            self.is_over = True
            return None

    def close(self) -> None:
        """Close the connection, with a Terminate message if possible."""
        if self.is_asked and not self.is_over:
            with suppress(OSError):
                self._socket.send(pgwire.GOODBYE)
        self._socket.close()


class QueryLoop:
    """The event loop over the open query attempts."""

    def __init__(self, wanted: Request) -> None:
        self._wanted = wanted
        self._poll = select.poll()
        self._open: dict[int, Attempt] = {}
        self.asked = 0

    def run(self) -> Timestamps:
        wanted = self._wanted
        killed_ns = now_ns()
        if wanted.pid:
            os.kill(wanted.pid, signal.SIGKILL)
        end_ns, due_ns = killed_ns + int(wanted.within_s * _NS), killed_ns
        try:
            while (now := now_ns()) < end_ns:
                if now >= due_ns:
                    due_ns = max(due_ns + int(wanted.every_ms * 1e6), now)
                    self._begin()
                for name in self._answers(max(0, due_ns - now_ns()) / 1e6):
                    if name != wanted.old:
                        return Timestamps(killed_ns, now_ns(), name, self.asked)
        finally:
            for attempt in list(self._open.values()):
                self._end(attempt)
        return Timestamps(killed_ns, 0, "", self.asked)

    def _begin(self) -> None:
        if len(self._open) >= OPEN_MAX:
            self._end(next(iter(self._open.values())))
        attempt = Attempt(self._wanted.host)
        self.asked += 1
        self._open[attempt.fileno()] = attempt
        if attempt.is_over:
            self._end(attempt)
        else:
            self._poll.register(attempt.fileno(), select.POLLOUT)

    def _answers(self, wait_ms: float) -> Sequence[str]:
        names = []
        for descriptor, _ in self._poll.poll(wait_ms):
            attempt = self._open[descriptor]
            name = attempt.step()
            if name is not None:
                names.append(name)
            if attempt.is_over or name is not None:
                self._end(attempt)
            elif attempt.is_asked:
                self._poll.modify(descriptor, select.POLLIN)
        return names

    def _end(self, attempt: Attempt) -> None:
        with suppress(KeyError):  # it never got so far
            self._poll.unregister(attempt.fileno())
        del self._open[attempt.fileno()]
        attempt.close()


class QueryClient:
    """Starts and controls the client process."""

    def __init__(self, hosts: Hosts) -> None:
        self._process = HelperProcess("bench.query_client", enter=hosts.as_client())

    def ask(self, wanted: Request) -> Timestamps:
        """Run a request. Raise RuntimeError if no other node answers in time."""
        self._process.send(json.dumps(wanted))
        found = Timestamps(*json.loads(self._process.receive()))
        if not found.by:
            what = f"{wanted.host}: no answer of another node than {wanted.old or 'nobody'}"
            raise RuntimeError(f"{what} within {wanted.within_s:g} s, asked {found.asked} times")
        return found

    def wait(self, host: str, within_s: float = 60.0, old: str = "") -> str:
        """Wait until a server answers at the address, and return its name."""
        return self.ask(Request(host, 0, old, 20.0, within_s)).by

    def close(self) -> None:
        self._process.close()


def main() -> None:
    with suppress(OSError):  # not permitted: times may be a little later, never earlier
        os.setpriority(os.PRIO_PROCESS, 0, NICE)
        least = os.sched_get_priority_min(os.SCHED_RR)
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(least))
    for line in sys.stdin:
        wanted: list[Any] = json.loads(line)
        print(json.dumps(QueryLoop(Request(*wanted)).run()), flush=True)


if __name__ == "__main__":
    main()
