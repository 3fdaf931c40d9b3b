"""The memory that guardian and sentinel share: what is on, until when, and the will.

It also has the database server that must end with the tenure, and the VIPs after a reload.

The guardian may be killed or stopped in the middle of a write. So a record has two slots, written
in turn, and a slot counts only if it is complete (number, size and CRC). The reader gets the newest
complete one. At worst that is the one before, whose deadline is earlier. Writing needs no system
call.
"""

import json
import mmap
import struct
from binascii import crc32
from typing import Final, NamedTuple

from watchdog.child.packets import PACKET_SIZE_MAX
from watchdog.plan.model import VipPlan
from watchdog.timing.instant import Instant

READS_MAX: Final = 16
"""Attempts to read a record while it is being written. Each write leaves one slot alone."""
SLOTS: Final = 2
_HEAD: Final = struct.Struct("=QII")
"""Number of the write (0: none), size of the payload, CRC of both and the payload."""
_WATCHED: Final = struct.Struct("=?QQQ")
_NODE: Final = struct.Struct("=QQ")

WATCHED_SIZE: Final = _WATCHED.size
NODE_SIZE: Final = _NODE.size + PACKET_SIZE_MAX
SERVER_SIZE: Final = 1024
DUTIES_SIZE: Final = 16384
"""Enough for the VIPs of two plans."""


class WatchedClaim(NamedTuple):
    """What may be on, counted from `s`. While off, `s` and `hard_ns` are those of the last time."""

    is_on: bool
    s: Instant
    hard_ns: int
    """0: nothing was on since the guardian's start."""


class NodeRecord(NamedTuple):
    """The node process, and the packet with its will, or with that of the last process."""

    pid: int
    """0: there is none."""
    start: int
    will: bytes
    """Empty: there is none."""


class CleanupTargets(NamedTuple):
    """What the sentinel has to remove, if that is not what the plan of the start says."""

    vips: tuple[VipPlan, ...]
    has_hooks: bool
    had_vips: bool
    """There may be a gate and a stored list, even if `vips` is empty now."""
    log_json: bool


NEVER: Final = WatchedClaim(is_on=False, s=Instant(0, 0), hard_ns=0)
NOBODY: Final = NodeRecord(0, 0, b"")


class SharedRecord:
    """Two slots in a piece of memory, with one writer and one reader in different processes."""

    def __init__(self, memory: memoryview, size_max: int) -> None:
        assert len(memory) == record_size(size_max), "memory of another size"
        half = len(memory) // SLOTS
        self._slots = (memory[:half], memory[half:])
        self._size_max = size_max
        self._number = 0

    def write(self, payload: bytes) -> None:
        """Write the payload into the slot that does not have the newest one."""
        assert len(payload) <= self._size_max, "a payload that has no place"
        self._number += 1
        slot = self._slots[self._number % SLOTS]
        # The slot is invalid from the first byte on. The head makes it valid, so it comes last.
        slot[: _HEAD.size] = bytes(_HEAD.size)
        slot[_HEAD.size : _HEAD.size + len(payload)] = payload
        slot[: _HEAD.size] = _HEAD.pack(self._number, len(payload), _sum(self._number, payload))

    def read(self) -> bytes | None:
        """The newest complete payload; None if there is none."""
        for _ in range(READS_MAX):
            found = [whole for slot in self._slots if (whole := self._whole(slot))]
            if found:
                return max(found)[1]
        return None

    def _whole(self, slot: memoryview) -> tuple[int, bytes] | None:
        number, size, check = _HEAD.unpack_from(slot)
        if not number or size > self._size_max:
            return None
        payload = bytes(slot[_HEAD.size : _HEAD.size + size])
        return (number, payload) if check == _sum(number, payload) else None


def record_size(size_max: int) -> int:
    """Size of a record in bytes. Each slot begins at a cache line of its own."""
    return SLOTS * -(-(_HEAD.size + size_max) // 64) * 64


def _sum(number: int, payload: bytes) -> int:
    return crc32(payload, crc32(number.to_bytes(8, "little") + len(payload).to_bytes(4, "little")))


class SharedPage:
    """Create it before the fork: only this process and its child have this memory."""

    def __init__(self) -> None:
        watched_size = record_size(WATCHED_SIZE)
        node_end = watched_size + record_size(NODE_SIZE)
        server_end = node_end + record_size(SERVER_SIZE)
        memory = memoryview(mmap.mmap(-1, server_end + record_size(DUTIES_SIZE)))
        self._watched = SharedRecord(memory[:watched_size], WATCHED_SIZE)
        self._node = SharedRecord(memory[watched_size:node_end], NODE_SIZE)
        self._server = SharedRecord(memory[node_end:server_end], SERVER_SIZE)
        self._duties = SharedRecord(memory[server_end:], DUTIES_SIZE)
        self._duties.write(b"")
        self.write_watched(NEVER)
        self.write_node(NOBODY)
        self.write_server("")

    def write_watched(self, watched: WatchedClaim) -> None:
        """Store what is on from now on."""
        self._watched.write(_WATCHED.pack(watched.is_on, *watched.s, watched.hard_ns))

    def read_watched(self) -> WatchedClaim | None:
        """What is on; None if that cannot be read at this moment."""
        payload = self._watched.read()
        if payload is None:
            return None
        is_on, boot_ns, raw_ns, hard_ns = _WATCHED.unpack(payload)
        return WatchedClaim(is_on, Instant(boot_ns, raw_ns), hard_ns)

    def write_node(self, node: NodeRecord) -> None:
        """Store which node process is alive, and its will."""
        self._node.write(_NODE.pack(node.pid, node.start) + node.will)

    def read_node(self) -> NodeRecord | None:
        """The node process; None if that cannot be read at this moment."""
        payload = self._node.read()
        if payload is None:
            return None
        pid, start = _NODE.unpack_from(payload)
        return NodeRecord(pid, start, payload[_NODE.size :])

    def write_server(self, server: str) -> None:
        """Store which database server must end with the tenure; empty: none."""
        self._server.write(server.encode())

    def read_server(self) -> str | None:
        """The database server; None if that cannot be read at this moment."""
        payload = self._server.read()
        return None if payload is None else payload.decode()

    def write_duties(self, duties: CleanupTargets) -> None:
        """Store what the sentinel has to remove from now on."""
        self._duties.write(json.dumps(duties).encode())

    def read_duties(self) -> CleanupTargets | None:
        """The duties; None if they have never changed, or cannot be read at this moment."""
        payload = self._duties.read()
        if not payload:
            return None
        vips, *flags = json.loads(payload)
        return CleanupTargets(tuple(VipPlan(*row) for row in vips), *flags)
