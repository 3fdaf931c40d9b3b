"""The socketpair over which the guardian process sends a child each reloaded configuration.

The guardian sends JSON objects, with the configuration attached as the first descriptor, a sealed
memfd. The node process also receives the outcome of each reload, and of each check of the files on
disk. Children send only fixed-size packets, such as the version of the configuration in use.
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
"""The most descriptors that Linux passes in one message (SCM_MAX_FD)."""
PACKET: Final = struct.Struct(">BQ")
"""A packet to the guardian: a kind byte, then a configuration version or the requester's uid."""
TAKEN: Final = 1
"""Packet kind: the child now uses the configuration version given in the packet."""
RELOAD: Final = 2
"""Packet kind: the user whose uid is in the packet requests a reload."""
DRY_RUN: Final = 3
KEY_SAVED: Final = 4
"""Packet kind: `authkey_file` now has the key with this number. Older guardians reject it."""


class FileFindings(NamedTuple):
    """What is known about the configuration file and the authkey file that a restart would read."""

    config_error: str = ""
    """Why the configuration would be refused, with the remedy; "" if it is valid."""
    key_error: str = ""
    """Why the authkey file would be refused, with the remedy; "" if it contains a usable key."""
    key_id: int = 0
    """The number that identifies the key in the authkey file; 0 if it is not known."""


class PlanUpdate(NamedTuple):
    """A reloaded configuration, as a child process receives it from the guardian."""

    plan: Plan
    opened: Mapping[str, list[int]]
    """Privileged descriptors for the health-check process, keyed by command-line option name."""
    ipc_key: str | None
    """The key that requests on the control socket must carry. It is sent with the configuration, so
    that the node process does not block on reading the key file."""


class Readers(Protocol):
    """The event loop methods that are needed to watch a socket for reloaded configurations."""

    def add_reader(self, fd: int, callback: Callable[[], None], /) -> None:
        """Call `callback` whenever `fd` is readable."""

    def remove_reader(self, fd: int, /) -> bool:
        """Stop watching `fd`."""


def send(feed: socket.socket, message: Mapping[str, object], fds: Sequence[int] = ()) -> bool:
    """Send a message to a child, without waiting. Return False if the send fails."""
    rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, struct.pack(f"{len(fds)}i", *fds))]
    flags = socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL
    try:
        feed.sendmsg([json.dumps(message).encode()], rights if fds else [], flags)
    except OSError:
        return False
    return True


class PlanFeed:
    """Receives reloaded configurations from the guardian; `number` is the initial one's version."""

    def __init__(self, descriptor: int, number: int) -> None:
        os.set_inheritable(descriptor, False)
        self._socket = socket.socket(fileno=descriptor)
        self._socket.setblocking(False)
        self._number = number
        self.on_outcome: Callable[[dict[str, Any]], None] = lambda _: None
        self.on_files: Callable[[FileFindings, object], None] = lambda *_: None
        """Also gets the encoded `Occurrence` of each alarm; None from a guardian up to 0.5.0."""
        self.on_firewall: Callable[[str, object], None] = lambda *_: None
        self.on_programs: Callable[[list[Any]], None] = lambda _: None
        self.on_master_error: Callable[[str], None] = lambda _: None

    def listen(self, loop: Readers, apply: Callable[[PlanUpdate], None]) -> None:
        """Call `apply` with each reloaded configuration, then acknowledge it to the guardian."""
        loop.add_reader(self._socket.fileno(), lambda: self._receive(loop, apply))
        self.notify(TAKEN, self._number)

    def notify(self, kind: int, number: int) -> None:
        """Send the guardian a packet of `kind`, ignoring errors.

        `number` is the configuration version for TAKEN, the requester's uid for RELOAD and DRY_RUN,
        and the key's ID for KEY_SAVED.
        """
        with contextlib.suppress(OSError):
            self._socket.send(PACKET.pack(kind, number), socket.MSG_NOSIGNAL)

    def close(self) -> None:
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
        if "files" in message:
            rows = message.get("occurrences")
            self.on_files(FileFindings(*message["files"][: len(FileFindings._fields)]), rows)
            self.on_firewall(message.get("firewall", ""), rows)
            self.on_programs(message.get("programs", []))
            return
        if "master_error" in message:
            self.on_master_error(message["master_error"])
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
    """Wrap the socket that delivers reloaded configurations; None if the guardian passed none."""
    return None if descriptor is None else PlanFeed(descriptor, plan.node.number)
