"""The guardian's ends of the sockets on which its children get new plans.

Each process gets a new one (`watchdog.plan.feed`). A child that sends what it may not loses its
feed, and so counts as one that has not taken the next plan.
"""

import contextlib
import socket
from collections.abc import Callable, Iterator
from typing import Final

from watchdog.guardian.loop import EventLoop
from watchdog.plan.feed import DRY_RUN, PACKET, RELOAD, TAKEN

NODE: Final = "node"
"""The name of the node process, beside those of the helpers."""


class PlanFeeds:
    """The feed of each child, by its name."""

    def __init__(self, loop: EventLoop, *, is_used: bool) -> None:
        self._loop = loop
        self._is_used = is_used
        self.ends: dict[str, socket.socket] = {}
        self.taken: dict[str, int] = {}
        """The number of the plan that each child has confirmed."""
        self.on_taken: Callable[[], None] = lambda: None
        self.on_request: Callable[[int, int], None] = lambda _kind, _uid: None

    @contextlib.contextmanager
    def opened(self, name: str) -> Iterator[int | None]:
        """The descriptor for a child that is started in this block. Raises OSError."""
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
        """Close the feed of a child, if it has one."""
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
        elif kind in (RELOAD, DRY_RUN) and name == NODE:
            self.on_request(kind, number)
        else:
            self.close(name)
