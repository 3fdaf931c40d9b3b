"""Opens the optional kernel sources of process events, and forwards events to the monitor.

If a source is unavailable, the reason is recorded and the monitor works without it. A source that
wakes the event loop too often is paused for 5 ms, so that a burst of events costs few wake-ups.
"""

import asyncio
import functools
import os
from collections.abc import Callable, Collection, Iterable
from typing import Final

from lifecheck.processes.accelerators import (
    EXIT_TRACEPOINT,
    EXITING_POLL,
    PAUSE_S,
    PROCESS_CONNECTOR,
    Accelerators,
)
from lifecheck.processes.accelerators.connector import Connector
from lifecheck.processes.accelerators.exiting import EVERY_S, QUIET_S, ExitingPoll, rss
from lifecheck.processes.accelerators.tracepoint import PerfRingBuffer
from watchdog.system import procfs

SMALL: Final = 16 << 20
"""Below this resident size, a pidfd reports an exit about 1 ms after the tracepoint at most."""
MEASURED_MAX: Final = 16


class AcceleratorSet:
    def __init__(
        self,
        accelerators: Accelerators,
        renamed: Callable[[Iterable[int]], None],
        begun: Callable[[Iterable[int]], None],
        lost: Callable[[], None],
        failed: Callable[[int, int], None] = lambda _pid, _status: None,
    ) -> None:
        self._failed = failed
        self.accelerators = accelerators
        self._renamed = renamed
        self._begun = begun
        self._lost = lost
        self._loop: asyncio.AbstractEventLoop
        self._connector: Connector | None = None
        self._rings: list[PerfRingBuffer] = []
        self._exiting: ExitingPoll | None = None
        self._follows_exits = False
        self._woken_s: dict[int, float] = {}
        self._paused: dict[int, asyncio.TimerHandle] = {}

    def open(self, loop: asyncio.AbstractEventLoop) -> None:
        """Open the kernel event sources. Call before the first /proc scan, so no event is lost."""
        self._loop = loop
        if PROCESS_CONNECTOR in self.accelerators.wanted:
            self._open_connector()
        if EXIT_TRACEPOINT in self.accelerators.wanted:
            self._open_tracepoint()
        if EXITING_POLL in self.accelerators.wanted:
            if self._rings:
                self.accelerators.refuse(EXITING_POLL, "not needed beside exit_tracepoint")
            else:
                self._exiting = ExitingPoll()
                self.accelerators.use(EXITING_POLL)

    def _open_connector(self) -> None:
        fd = self.accelerators.take_connector()
        if fd is None:
            why = "the guardian could not open it (see its log)"
            self.accelerators.refuse(PROCESS_CONNECTOR, why)
            return
        if not procfs.is_first_namespace():
            os.close(fd)
            why = "the kernel provides it only outside containers"
            self.accelerators.refuse(PROCESS_CONNECTOR, why)
            return
        try:
            self._connector = Connector(fd)
        except OSError as error:
            self.accelerators.refuse(PROCESS_CONNECTOR, str(error))
            return
        self.accelerators.use(PROCESS_CONNECTOR)

    def _open_tracepoint(self) -> None:
        if not self.accelerators.perf_fds:
            why = "the guardian could not open it (see its log)"
            self.accelerators.refuse(EXIT_TRACEPOINT, why)
            return
        try:
            for fd in self.accelerators.perf_fds:
                self._rings.append(PerfRingBuffer(fd))
        except OSError as error:
            self._close_rings()
            self.accelerators.refuse(EXIT_TRACEPOINT, str(error))
            return
        self.accelerators.use(EXIT_TRACEPOINT)

    def listen(self) -> None:
        if self._connector is not None:
            self._listen(self._connector.fileno(), self._drain_connector)
        self._follow_exits(is_wanted=True)

    def narrow(self, pids: Collection[int], *, needs_other_processes: bool) -> None:
        """Ignore the events that cannot matter while all of `pids` run.

        Otherwise every exec and exit on the machine would wake this process.
        """
        self._restrict(frozenset(() if needs_other_processes else pids))
        if self._rings:
            is_wanted = len(pids) > MEASURED_MAX or any(rss(pid) >= SMALL for pid in pids)
            self._follow_exits(is_wanted=is_wanted)

    def widen(self) -> None:
        self._restrict(frozenset())
        self._follow_exits(is_wanted=True)

    def _restrict(self, pids: frozenset[int]) -> None:
        try:
            if self._connector is not None:
                self._connector.restrict(pids)
        except OSError as error:
            self._connector_failed(error)

    def _follow_exits(self, *, is_wanted: bool) -> None:
        if is_wanted == self._follows_exits:
            return
        self._follows_exits = is_wanted
        for ring in self._rings:
            if is_wanted:
                self._listen(ring.fd, functools.partial(self._drain_ring, ring))
                # A full ring would drop new events without a wake-up.
                self._loop.call_soon(self._drain_ring, ring)
            else:
                self._unlisten(ring.fd)

    def _listen(self, fd: int, drain: Callable[[], None]) -> None:
        self._loop.add_reader(fd, self._ready, fd, drain)

    def _ready(self, fd: int, drain: Callable[[], None]) -> None:
        now_s = self._loop.time()
        if now_s - self._woken_s.get(fd, 0.0) < PAUSE_S:
            self._loop.remove_reader(fd)
            self._paused[fd] = self._loop.call_later(PAUSE_S, self._resume, fd, drain)
        self._woken_s[fd] = now_s
        drain()

    def _resume(self, fd: int, drain: Callable[[], None]) -> None:
        del self._paused[fd]
        self._listen(fd, drain)
        drain()  # events queued during the pause may not wake the reader

    def _drain_ring(self, ring: PerfRingBuffer) -> None:
        if ring in self._rings:
            self._begun(ring.drain())

    def _drain_connector(self) -> None:
        connector = self._connector
        if connector is None:
            return
        try:
            changed, dumping, is_lost = connector.drain()
        except OSError as error:
            self._connector_failed(error)
            return
        if dumping:
            self._begun(dumping)
        if changed:
            self._renamed(changed)
        for pid, status in connector.failures:
            self._failed(pid, status)
        if is_lost:
            self._lost()

    def _connector_failed(self, error: OSError) -> None:
        self._close_connector()
        self.accelerators.refuse(PROCESS_CONNECTOR, str(error))
        self._lost()

    async def poll(self) -> None:
        while self._exiting is not None:
            await asyncio.sleep(EVERY_S if self._exiting.pids else QUIET_S)
            self._begun(self._exiting.exiting())

    def measure(self, pid: int) -> None:
        if self._exiting is not None:
            self._exiting.measure(pid)

    def forget(self, pid: int) -> None:
        if self._exiting is not None:
            self._exiting.forget(pid)

    def close(self) -> None:
        for handle in self._paused.values():
            handle.cancel()
        self._paused.clear()
        self._close_connector()
        self._close_rings()

    def _close_connector(self) -> None:
        if self._connector is not None:
            self._unlisten(self._connector.fileno())
            self._connector.close()
            self._connector = None
        self.accelerators.close_connector()

    def _close_rings(self) -> None:
        for ring in self._rings:
            self._unlisten(ring.fd)
            ring.close()
        self._rings.clear()
        self.accelerators.close_perf()

    def _unlisten(self, fd: int) -> None:
        if handle := self._paused.pop(fd, None):
            handle.cancel()
        self._loop.remove_reader(fd)
