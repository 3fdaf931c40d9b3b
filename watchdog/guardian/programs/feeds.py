"""The guardian's ends of the sockets over which children receive reloaded configurations.

Each child process gets its own socket (`watchdog.plan.feed`). If a child sends an invalid packet,
its socket is closed, and it counts as not having applied the next configuration.
"""

import contextlib
import socket
from collections.abc import Callable, Iterator
from typing import Final

from watchdog.guardian.loop import EventLoop
from watchdog.plan.feed import DRY_RUN, KEY_SAVED, PACKET, RELOAD, TAKEN

NODE: Final = "node"


class PlanFeeds:
    def __init__(self, loop: EventLoop, *, is_used: bool) -> None:
        self._loop = loop
        self._is_used = is_used
        self.ends: dict[str, socket.socket] = {}
        self.taken: dict[str, int] = {}
        """The latest configuration version that each child has acknowledged."""
        self.on_taken: Callable[[], None] = lambda: None
        self.on_request: Callable[[int, int], None] = lambda _kind, _uid: None

    @contextlib.contextmanager
    def opened(self, name: str) -> Iterator[int | None]:
        """Create a reload socket for child `name`, and yield the child's end. Raises OSError."""
        if not self._is_used:
            yield None
            return
        self.close(name)
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        ours.setblocking(False)
        self.ends[name] = ours
        self._loop.watch(ours.fileno(), lambda: self._read(name))
        with theirs:
            yield theirs.fileno()

    def close(self, name: str) -> None:
        self.taken.pop(name, None)
        if end := self.ends.pop(name, None):
            self._loop.forget(end.fileno())
            end.close()

    def _read(self, name: str) -> None:
        try:
            data = self.ends[name].recv(PACKET.size + 1)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        kind, number = PACKET.unpack(data) if len(data) == PACKET.size else (0, 0)
        if kind == TAKEN and number > self.taken.get(name, -1):
            self.taken[name] = number
            self.on_taken()
        elif kind in (RELOAD, DRY_RUN, KEY_SAVED) and name == NODE:
            self.on_request(kind, number)
        else:
            self.close(name)
