"""Stands in for `watchdog.resources.postgresql.admin`: starts, stops and rewinds the server.

A job outlives the keeper and the guardian that asked for it. Only a power loss interrupts it, as if
it were too slow to notice the loss of its permit.
"""

import asyncio
from collections.abc import Callable, Iterator
from typing import Any, Final

from tests.simulation.context import Violation
from tests.simulation.postgresql.checkers import RESTORE_KEPT
from tests.simulation.postgresql.event_loop import local_machine
from tests.simulation.postgresql.server import PostgresServer
from tests.simulation.postgresql.wal import DataDirectory
from watchdog.resources.postgresql.controller import while_wanted
from watchdog.timing.instant import MS, SECOND

WAIT_NS: Final = 60 * SECOND
"""How long a job waits for a start or a stop. The server continues after that."""
POLL_NS: Final = 50 * MS
Job = Iterator[int]
"""Yields the times for which it sleeps. Raises OSError."""


class ServerJobs:
    """A simulated `AdminRequests`."""

    progress = ""

    def __init__(self, server: PostgresServer) -> None:
        self._server = server
        self._heap = server.machine.context.heap
        self._rng = server.machine.context.rng("jobs", server.name)
        self._job: Job | None = None
        self._is_half_rewound = False

    async def run(
        self, work: str, node: str = "", *, is_wanted: Any = None, binding: Any = None
    ) -> None:
        """Run a job and wait for it. Raises OSError."""
        await local_machine().guardian.round_trip()
        if self._job is not None:
            raise OSError("another job is still running")
        self._job = getattr(self, f"_{work}")(node)
        result = asyncio.get_running_loop().create_future()
        self._heap.after(self._rng.randrange(50 * MS, 500 * MS), self._step, self._job, result)
        if error := await result:
            raise OSError(error)
        if binding is not None:
            try:
                await while_wanted(binding(), lambda: self._server.instance and is_wanted())
            except OSError:
                self._server.kill()
                self._adopt("")
                raise

    def lose_power(self) -> None:
        """Interrupt the job."""
        self._job = None

    def _step(self, job: Job, result: asyncio.Future[Any]) -> None:
        if job is not self._job:
            return
        try:
            sleep_ns = POLL_NS if self._server.machine.kernel.suspended else next(job)
        except (StopIteration, OSError) as end:
            self._job = None
            if not result.done():
                result.set_result(str(end))
        else:
            self._heap.after(sleep_ns, self._step, job, result)

    def _wait(self, is_done: Callable[[], bool]) -> Job:
        deadline = self._heap.now + WAIT_NS
        while not is_done() and self._heap.now < deadline:
            yield POLL_NS

    def _adopt(self, _: str) -> Job:
        """Make a server that is down start as a standby."""
        if self._server.instance is None:
            self._server.data.has_standby_signal, self._server.data.is_locked = True, False
        return iter(())

    def _start(self, node: str) -> Job:
        """Make sure that the server runs as a standby that can follow `node`."""
        if self._server.lacks_volume:
            self._server.kill()
            raise OSError("a tablespace is missing")
        if node and (self._is_half_rewound or self._has_diverged(node)):
            yield from self._rejoin(node)
        else:
            yield from self._start_standby(node)

    def _declare(self, _: str) -> Job:
        server = self._server
        if server.instance is None:
            server.data.has_standby_signal = server.data.is_locked = False
            server.start()
            yield from self._wait(lambda: server.instance is None or server.accepts_connections)

    def _relaunch(self, _: str) -> Job:
        server, deadline = self._server, self._heap.now + 10 * SECOND
        if server.instance is not None:
            return
        yield from self._wait(lambda: not server.data.is_locked or self._heap.now > deadline)
        if server.data.is_locked or server.data.has_standby_signal:
            raise OSError("it may not start as a primary")
        yield self._rng.randrange(SECOND)
        if server.instance is None:
            server.start()
        yield from self._wait(lambda: server.instance is None or server.accepts_connections)
        yield from self._adopt("")

    def _require_unprotected(self) -> None:
        if self._server.data.is_protected:
            raise Violation(RESTORE_KEPT, f"{self._server.name}: {self._server.describe()}")

    def _has_diverged(self, node: str) -> bool:
        server, source = self._server, self._server.peer(node)
        if not server.can_connect_to(source) or not source.accepts_writes:
            return False
        history, data = source.instance.target, server.data
        has_own_wal = not all(history.includes(*end) for end in data.written.items())
        return has_own_wal or not data.histories.items() <= source.data.histories.items()

    def _start_standby(self, node: str) -> Job:
        server = self._server
        self._require_unprotected()
        if self._is_half_rewound:
            raise OSError("a rewind was interrupted")
        if server.instance is None:
            yield from self._adopt(node)
            server.upstream = node
            server.start()
            yield from self._wait(lambda: server.instance is None or server.accepts_connections)
            if server.instance is None:
                raise OSError("the server exited during its start")

    def _source(self, node: str) -> PostgresServer:
        source = self._server.peer(node)
        if not self._server.can_connect_to(source) or not source.accepts_writes:
            raise OSError(f"cannot connect to a primary on {node}")
        return source

    def _rejoin(self, node: str) -> Job:
        server = self._server
        self._source(node)
        server.signal_postmaster(server.shut_down)
        yield from self._wait(lambda: server.instance is None)
        server.kill()
        self._source(node)
        if server.lacks_volume:
            raise OSError("a tablespace is missing")
        self._require_unprotected()
        self._is_half_rewound = True
        yield self._rng.randrange(200 * MS, 3 * SECOND)
        source = self._source(node)
        server.data = DataDirectory(*source.flush_position)
        server.data.histories = dict(source.data.histories)
        self._is_half_rewound = False
        server.trace(f"rewound from {node}")
        yield from self._start_standby(node)
