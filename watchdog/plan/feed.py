"""The feed: the socketpair on which a child of the guardian gets the plan of each reload.

To the child goes a JSON object. If it announces a plan, the first descriptor with it is that plan,
in sealed memory. The node process also gets the outcome of each reload. To the guardian go only
fixed packets: which plan the child uses, and the requests of the node process for a reload.
"""

import contextlib
import json
import os
import socket
import struct
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple, Protocol

from watchdog.plan.model import PLAN_SIZE_MAX, Plan, parse_plan

MESSAGE_SIZE_MAX: Final = 128 * 1024
DESCRIPTORS_MAX: Final = 253
"""Linux passes no more with one message."""
PACKET: Final = struct.Struct(">BQ")
"""To the guardian: one of the next three kinds, and a number."""
TAKEN: Final = 1
"""The child uses the plan with this number."""
RELOAD: Final = 2
"""The user with this uid asks for a reload."""
DRY_RUN: Final = 3


class PlanUpdate(NamedTuple):
    """A new plan, with what the child could not open or read itself."""

    plan: Plan
    opened: Mapping[str, list[int]]
    """For lifecheck: descriptors, by the name of the option that they have at its start."""
    ipc_key: str | None
    """The key of the control socket, so that the node process need not wait for a disk."""


class Readers(Protocol):
    """The part of an event loop that a feed needs."""

    def add_reader(self, fd: int, callback: Callable[[], None], /) -> None:
        """Call `callback` whenever `fd` is readable."""

    def remove_reader(self, fd: int, /) -> bool:
        """Stop that."""


def send(feed: socket.socket, message: Mapping[str, object], fds: Sequence[int] = ()) -> bool:
    """Send a message to a child, without waiting. False if it has ended or does not read."""
    rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, struct.pack(f"{len(fds)}i", *fds))]
    flags = socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL
    try:
        feed.sendmsg([json.dumps(message).encode()], rights if fds else [], flags)
    except OSError:
        return False
    return True


class PlanFeed:
    """The end of a child. `number`: that of the plan with which the child has started."""

    def __init__(self, descriptor: int, number: int) -> None:
        os.set_inheritable(descriptor, False)
        self._socket = socket.socket(fileno=descriptor)
        self._socket.setblocking(False)
        self._number = number
        self.on_outcome: Callable[[dict[str, Any]], None] = lambda _: None

    def listen(self, loop: Readers, apply: Callable[[PlanUpdate], None]) -> None:
        """Call `apply` with each new plan, and confirm it to the guardian afterwards."""
        loop.add_reader(self._socket.fileno(), lambda: self._receive(loop, apply))
        self.notify(TAKEN, self._number)

    def notify(self, kind: int, number: int) -> None:
        """Send a packet. If it is lost, the reload ends at its time limit."""
        with contextlib.suppress(OSError):
            self._socket.send(PACKET.pack(kind, number), socket.MSG_NOSIGNAL)

    def close(self) -> None:
        """Close this end."""
        self._socket.close()

    def _receive(self, loop: Readers, apply: Callable[[PlanUpdate], None]) -> None:
        try:
            data, fds, _, _ = socket.recv_fds(self._socket, MESSAGE_SIZE_MAX, DESCRIPTORS_MAX)
        except BlockingIOError:
            return
        except OSError:
            data, fds = b"", []
        if not data:
            loop.remove_reader(self._socket.fileno())
            return
        message = json.loads(data)
        if "outcome" in message:
            self.on_outcome(message["outcome"])
            return
        for fd in fds:
            os.set_inheritable(fd, False)
        plan = parse_plan(os.pread(fds[0], PLAN_SIZE_MAX, 0))
        os.close(fds[0])
        opened: dict[str, list[int]] = {}
        for name, fd in zip(message.get("opened", ()), fds[1:], strict=True):
            opened.setdefault(name, []).append(fd)
        apply(PlanUpdate(plan, opened, message.get("ipc_key")))
        self.notify(TAKEN, plan.node.number)


def feed_of(descriptor: int | None, plan: Plan) -> PlanFeed | None:
    """The feed of `--reload-fd`. A guardian from before an upgrade passes none."""
    return None if descriptor is None else PlanFeed(descriptor, plan.node.number)
