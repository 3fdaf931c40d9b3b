"""Optional kernel event sources ("accelerators") that make the process watch react sooner.

An accelerator only indicates when to examine a process. A pidfd decides whether the process is
alive, and /proc decides whether it has begun to exit. An event therefore does no harm if it is
lost, late, or meant for an earlier process with the same pid. Each accelerator can be disabled by
name.

The pidfd of a killed process becomes readable only after its memory has been freed, which takes
about 80 ms per GiB. The kernel's exit tracepoint fires before that, and is read from one perf ring
buffer per CPU. Whoever opens those must set the filter `group_dead==1`, so that only the last
thread of a process fires it. Without the tracepoint, the processes that the regular scan found to
be large are polled every 100 ms for the flag in /proc that marks them as exiting.

The netlink connector reports exec, rename, core dumps and non-zero exit statuses. A kernel-side
filter drops all other events, so that frequent forks cause no wake-ups; a new child still has its
parent's command line, and the next scan finds it. If the socket's queue overflows, events are lost
and all processes are rescanned.

If a source is unavailable, the reason is recorded and the monitor works without it. A source that
wakes the event loop too often is paused for 5 ms, so that a burst of events costs few wake-ups.
"""

import asyncio
import contextlib
import ctypes
import errno
import functools
import mmap
import os
import socket
import struct
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import Final

from watchdog.system import procfs

PROCESS_CONNECTOR: Final = "process_connector"
EXIT_TRACEPOINT: Final = "exit_tracepoint"
EXITING_POLL: Final = "exiting_poll"
NAMES: Final = (PROCESS_CONNECTOR, EXIT_TRACEPOINT, EXITING_POLL)
PAUSE_S: Final = 0.005
"""Minimum time between two wake-ups, so that bursts of events are handled in batches."""


class Accelerators:
    """The configured accelerators, their inherited descriptors, and which of them work."""

    def __init__(
        self,
        wanted: Sequence[str] = (),
        connector_fd: int | None = None,
        perf_fds: Sequence[int] = (),
    ) -> None:
        self.wanted = frozenset(wanted)
        self.connector_fd = connector_fd
        self.perf_fds = tuple(perf_fds)
        self.in_use: tuple[str, ...] = ()
        self.refused: dict[str, str] = {}
        """Maps the name of each configured but unused accelerator to the reason."""
        for fd in (connector_fd, *perf_fds):
            if fd is not None:
                os.set_inheritable(fd, False)
        if PROCESS_CONNECTOR not in self.wanted:
            self.close_connector()
        if EXIT_TRACEPOINT not in self.wanted:
            self.close_perf()

    def use(self, name: str) -> None:
        self.in_use = (*self.in_use, name)

    def refuse(self, name: str, why: str) -> None:
        self.refused[name] = why
        self.in_use = tuple(used for used in self.in_use if used != name)

    def take_connector(self) -> int | None:
        """Hand the netlink process connector's descriptor to the caller, who must close it."""
        fd, self.connector_fd = self.connector_fd, None
        return fd

    def close_connector(self) -> None:
        if self.connector_fd is not None:
            os.close(self.connector_fd)
            self.connector_fd = None

    def close_perf(self) -> None:
        for fd in self.perf_fds:
            os.close(fd)
        self.perf_fds = ()


# --- the process connector

EXEC: Final = 0x2
COMM: Final = 0x200
COREDUMP: Final = 0x40000000
EXIT: Final = 0x80000000
_EVENT_AT: Final = 36
"""Offset of the event, after the netlink (16 bytes) and connector (20 bytes) headers.

The pids follow 16 bytes later.
"""
_EVENT: Final = struct.Struct("=I12xII")
_STATUS: Final = struct.Struct("=I")
"""The wait(2) status in an exit event, which follows the pids."""
_SO_ATTACH_FILTER: Final = 26
_LOAD_WORD: Final = 0x20
_JUMP_IF_EQUAL: Final = 0x15
_JUMP_IF_EQUAL_X: Final = 0x1D
_TO_X: Final = 0x07
_RETURN: Final = 0x06
_IGNORE: Final = struct.pack("=IHHII IIIIHH I", 40, 3, 0, 0, 0, 1, 1, 0, 0, 4, 0, 2)
"""The message that unsubscribes (PROC_CN_MCAST_IGNORE). Before Linux 6.6 only root may send it."""
FILTERED_MAX: Final = 64
"""Maximum number of pids in the filter, whose jumps span at most 255 instructions."""
EVENTS_MAX: Final = 512
"""Maximum number of events read per call; the rest stay queued."""


class Connector:
    """Reads process events from a netlink connector socket that the privileged parent opened."""

    def __init__(self, fd: int) -> None:
        self._socket = socket.socket(fileno=fd)
        self._socket.setblocking(False)
        try:
            _attach(self._socket, program())
        except OSError:
            self._socket.close()
            raise
        self._only: frozenset[int] = frozenset()
        self.lost = 0
        self.failures: list[tuple[int, int]] = []
        """The pid and non-zero wait(2) status of each exit that the last `drain` has read."""

    def fileno(self) -> int:
        return self._socket.fileno()

    def restrict(self, pids: frozenset[int]) -> None:
        """Receive only the events of `pids`. Raises OSError.

        If `pids` is empty or too large for the filter, the events of all processes are received.
        """
        only = pids if len(pids) <= FILTERED_MAX else frozenset()
        if only != self._only:
            _attach(self._socket, [*_only(only), *program()])
            self._only = only

    def drain(self) -> tuple[set[int], set[int], bool]:
        """Read the queued process events.

        Return the pids that called exec or changed their name, the pids that are dumping core, and
        whether events were lost because the socket's queue overflowed.
        """
        changed: set[int] = set()
        dumping: set[int] = set()
        is_lost = False
        self.failures = []
        for _ in range(EVENTS_MAX):
            try:
                data = self._socket.recv(512)
            except BlockingIOError:
                break
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
                self.lost += 1
                is_lost = True
                continue
            if len(data) < _EVENT_AT + _EVENT.size:
                continue
            what, _, leader = _EVENT.unpack_from(data, _EVENT_AT)
            if what == COREDUMP:
                dumping.add(leader)
            elif what in {EXEC, COMM}:
                changed.add(leader)
            elif what == EXIT and len(data) >= _EVENT_AT + _EVENT.size + _STATUS.size:
                (status,) = _STATUS.unpack_from(data, _EVENT_AT + _EVENT.size)
                self.failures.append((leader, status))
        return changed, dumping, is_lost

    def close(self) -> None:
        """Unsubscribe from process events, so that the kernel stops generating them, and close."""
        with contextlib.suppress(OSError):
            self._socket.send(_IGNORE)
        self._socket.close()


def program() -> list[tuple[int, int, int, int]]:
    """Return a BPF filter for core dumps and for a main thread's exec, rename or non-zero exit."""
    at = _EVENT_AT + 16
    return [
        (_LOAD_WORD, 0, 0, _EVENT_AT),
        (_JUMP_IF_EQUAL, 10, 0, socket.htonl(COREDUMP)),
        (_JUMP_IF_EQUAL, 4, 0, socket.htonl(EXEC)),
        (_JUMP_IF_EQUAL, 3, 0, socket.htonl(COMM)),
        (_JUMP_IF_EQUAL, 0, 6, socket.htonl(EXIT)),
        (_LOAD_WORD, 0, 0, at + 8),
        (_JUMP_IF_EQUAL, 4, 0, 0),
        (_LOAD_WORD, 0, 0, at + 4),
        (_TO_X, 0, 0, 0),
        (_LOAD_WORD, 0, 0, at),
        (_JUMP_IF_EQUAL_X, 1, 0, 0),
        (_RETURN, 0, 0, 0),
        (_RETURN, 0, 0, 0xFFFF),
    ]


def _only(pids: Collection[int]) -> list[tuple[int, int, int, int]]:
    """Return BPF instructions that drop the events of every process that is not in `pids`.

    If `pids` is empty, there are no instructions, so nothing is dropped.
    """
    if not pids:
        return []
    jumps = [(_JUMP_IF_EQUAL, len(pids) - n, 0, socket.htonl(pid)) for n, pid in enumerate(pids)]
    return [(_LOAD_WORD, 0, 0, _EVENT_AT + 20), *jumps, (_RETURN, 0, 0, 0)]


def _attach(sock: socket.socket, steps: list[tuple[int, int, int, int]]) -> None:
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    head = struct.pack("HP", len(steps), ctypes.addressof(code))
    sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, head)


# --- the exit tracepoint

PAGES: Final = 8
"""Number of data pages, a power of two; one more page holds the ring's metadata."""
_PAGE: Final = mmap.PAGESIZE
_SIZE: Final = PAGES * _PAGE
_HEAD_AT: Final = 1024
_TAIL_AT: Final = 1032
_COUNTER: Final = struct.Struct("=Q")
_HEADER: Final = struct.Struct("=IHH")
_SAMPLE: Final = struct.Struct("=II")
_KIND_SAMPLE: Final = 9


class PerfRingBuffer:
    def __init__(self, fd: int) -> None:
        self.fd = fd
        self._map = mmap.mmap(fd, _PAGE + _SIZE)

    def drain(self) -> list[int]:
        """Return the processes whose last thread has begun to exit since the last call."""
        (head,) = _COUNTER.unpack_from(self._map, _HEAD_AT)
        (tail,) = _COUNTER.unpack_from(self._map, _TAIL_AT)
        found = []
        while tail < head:
            kind, _, size = _HEADER.unpack(self._take(tail, _HEADER.size))
            if kind == _KIND_SAMPLE:
                found.append(_SAMPLE.unpack(self._take(tail + _HEADER.size, _SAMPLE.size))[0])
            tail += max(size, _HEADER.size)
        _COUNTER.pack_into(self._map, _TAIL_AT, tail)
        return found

    def _take(self, at: int, size: int) -> bytes:
        start = at % _SIZE
        data = self._map[_PAGE + start : _PAGE + min(start + size, _SIZE)]
        return data + self._map[_PAGE : _PAGE + size - len(data)]

    def close(self) -> None:
        """Unmap the ring. The descriptor stays open: its owner closes it."""
        self._map.close()


# --- polling large processes

BIG: Final = 256 << 20
"""Processes with at least this resident size, in bytes, are polled for signs of exiting."""
EVERY_S: Final = 0.1
QUIET_S: Final = 1.0
"""Poll interval while no process is large enough to be polled."""
POLLED_MAX: Final = 256


class ExitingPoll:
    """Polls large processes for the start of their exit, which their pidfd reports late."""

    def __init__(self, sizes: Callable[[int], int] | None = None) -> None:
        self._size = sizes or rss
        self._big: dict[int, None] = {}

    @property
    def pids(self) -> list[int]:
        return list(self._big)

    def measure(self, pid: int) -> None:
        if self._size(pid) < BIG:
            self._big.pop(pid, None)
        elif len(self._big) < POLLED_MAX:
            self._big[pid] = None

    def forget(self, pid: int) -> None:
        self._big.pop(pid, None)

    def exiting(self) -> Iterator[int]:
        for pid in self.pids:
            if procfs.is_exiting(pid):
                yield pid


def rss(pid: int) -> int:
    found = procfs.stat(pid)
    return 0 if found is None else found.rss


# --- all sources together

SMALL: Final = 16 << 20
"""A process with a smaller resident size, in bytes, frees its memory in about 1 ms. Its pidfd then
reports the exit soon enough, so the exit tracepoint is not needed."""
MEASURED_MAX: Final = 16


class AcceleratorSet:
    """Reads all usable accelerators on the event loop.

    It calls `renamed(pids)` after an exec or rename, `begun(pids)` when processes begin to exit,
    `failed(pid, status)` after a non-zero exit, and `lost()` if events were dropped.
    """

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
        """Receive fewer kernel events while no monitored process (`pids`) is missing.

        Otherwise every exec and exit on the machine would wake this process. With
        `needs_other_processes`, all execs are still received, because a new process may match a
        check.
        """
        self._restrict(frozenset(() if needs_other_processes else pids))
        if self._rings:
            is_wanted = len(pids) > MEASURED_MAX or any(rss(pid) >= SMALL for pid in pids)
            self._follow_exits(is_wanted=is_wanted)

    def widen(self) -> None:
        """Receive the events of all processes again, to find the replacement of a missing one."""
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
