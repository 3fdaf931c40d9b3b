"""Receives process events (exec, rename, core dump, failed exit) from the netlink connector.

A kernel-side filter drops all other events, so that frequent forks cause no wake-ups. A pidfd
reports exits just as early, so exit events are needed only to learn a non-zero exit status. Fork
events are dropped because a child still has its parent's command line; the next poll finds it. If
the socket's queue overflows, events are lost and all processes are rescanned.
"""

import contextlib
import ctypes
import errno
import socket
import struct
from collections.abc import Collection
from typing import Final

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
_SO_RCVBUFFORCE: Final = 33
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
        """Pass only the events of `pids`; all events if there are none or many. Raises OSError."""
        only = pids if len(pids) <= FILTERED_MAX else frozenset()
        if only != self._only:
            _attach(self._socket, [*_only(only), *program()])
            self._only = only

    def drain(self) -> tuple[set[int], set[int], bool]:
        """Read queued events; return (pids that exec'd or renamed, pids dumping core, overflow)."""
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
    """Return BPF instructions that drop the events of all other processes, or none."""
    if not pids:
        return []
    jumps = [(_JUMP_IF_EQUAL, len(pids) - n, 0, socket.htonl(pid)) for n, pid in enumerate(pids)]
    return [(_LOAD_WORD, 0, 0, _EVENT_AT + 20), *jumps, (_RETURN, 0, 0, 0)]


def _attach(sock: socket.socket, steps: list[tuple[int, int, int, int]]) -> None:
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    head = struct.pack("HP", len(steps), ctypes.addressof(code))
    sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, head)
