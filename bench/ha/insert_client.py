"""A client that starts an INSERT every few milliseconds and records each commit.

`python -m bench.ha.insert_client JOURNAL HOST...` runs in the client's namespace. Each input line
sets the interval in milliseconds. Every INSERT has its own connection, so none waits for a lost
host. Given several hosts, the client uses the one that committed last, and tries all of them if
that one has not committed recently. It exits when its standard input is closed.
"""

import json
import os
import select
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from bench.query_client import Attempt
from harness import pgwire
from harness.postgresql import USER
from harness.processes import HelperProcess
from watchdog.cli.demo.observer import NICE, now_ns

CREATE: Final = "CREATE TABLE IF NOT EXISTS written (at timestamptz DEFAULT now())"
INSERT: Final = "INSERT INTO written DEFAULT VALUES RETURNING 1, current_setting('data_directory')"
"""The data directory names the server."""
GIVEN_UP_S: Final = 2.0
"""An INSERT without an answer for so long is given up."""
IDLE_MS: Final = 250.0
"""Time between two INSERTs while nothing is measured."""
LATELY_S: Final = 0.1
_ASKED: Final = pgwire.start_up(USER, USER) + pgwire.question(INSERT)


class Commit(NamedTuple):
    """A committed row: its start and commit times (CLOCK_BOOTTIME, ns), and the server."""

    begun_ns: int
    done_ns: int
    folder: str


class InsertLoop:
    """The event loop over the open INSERT attempts."""

    def __init__(self, journal: Path, hosts: Sequence[str]) -> None:
        self._journal = journal.open("a", encoding="utf-8", buffering=1)
        self._every_s = IDLE_MS / 1000
        self._hosts = hosts
        self._poll = select.poll()
        self._open: dict[int, tuple[Attempt, int, str]] = {}
        self._last = "", 0
        """The host that took the last row, and when."""

    def run(self) -> None:
        """Write until standard input ends."""
        self._poll.register(0, select.POLLIN)
        due = time.monotonic()
        while True:
            if time.monotonic() >= due:
                due = max(due + self._every_s, time.monotonic())
                self._begin()
            for descriptor, _ in self._poll.poll(max(0.0, due - time.monotonic()) * 1000):
                if descriptor:
                    self._step(descriptor)
                    continue
                line = sys.stdin.readline()
                if not line:
                    return
                self._every_s, due = float(line) / 1000, time.monotonic()

    def _begin(self) -> None:
        old_ns = now_ns() - int(GIVEN_UP_S * 1e9)
        for descriptor in [n for n, (_, begun_ns, _) in self._open.items() if begun_ns < old_ns]:
            self._end(descriptor)
        last, at_ns = self._last
        for host in [last] if at_ns > now_ns() - int(LATELY_S * 1e9) else self._hosts:
            begun_ns, attempt = now_ns(), Attempt(host, _ASKED)
            if attempt.is_over:
                attempt.close()
                continue
            self._open[attempt.fileno()] = attempt, begun_ns, host
            self._poll.register(attempt.fileno(), select.POLLOUT)

    def _step(self, descriptor: int) -> None:
        attempt, begun_ns, host = self._open[descriptor]
        folder = attempt.step()
        if folder is not None:
            self._last = host, now_ns()
            self._journal.write(json.dumps(Commit(begun_ns, now_ns(), folder)) + "\n")
        if attempt.is_over or folder is not None:
            self._end(descriptor)
        elif attempt.is_asked:
            self._poll.modify(descriptor, select.POLLIN)

    def _end(self, descriptor: int) -> None:
        attempt, *_ = self._open.pop(descriptor)
        self._poll.unregister(descriptor)
        attempt.close()


class Writer:
    """Starts the client process and reads its journal."""

    def __init__(self, enter: Sequence[str], journal: Path, hosts: Sequence[str]) -> None:
        journal.touch()
        self._journal = journal.open(encoding="utf-8")
        self._unfinished = ""
        self._commits: list[Commit] = []
        self._process = HelperProcess("bench.ha.insert_client", str(journal), *hosts, enter=enter)

    def every(self, ms: float) -> None:
        """Set the interval between INSERTs."""
        self._process.send(str(ms))

    def commits(self, since_ns: int) -> list[Commit]:
        """Return the rows committed since the given time."""
        # This runs during the outage, so parsing old lines would take CPU time from the cluster.
        *lines, self._unfinished = (self._unfinished + self._journal.read()).split("\n")
        self._commits += [Commit(*json.loads(line)) for line in lines]
        return [one for one in self._commits if one.done_ns >= since_ns]

    def close(self) -> None:
        self._process.close()
        self._journal.close()


def main() -> None:
    with suppress(OSError):  # not permitted: times may be a little later, never earlier
        os.setpriority(os.PRIO_PROCESS, 0, NICE)
    journal, *hosts = sys.argv[1:]
    InsertLoop(Path(journal), hosts).run()


if __name__ == "__main__":
    main()
