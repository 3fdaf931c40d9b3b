"""The shared memory through which the guardian controls its backup (sentinel) process.

It holds the lease deadline, the node process's pid, that process's lease release message, the
PostgreSQL server to kill, and the list of VIPs if a reload has changed it.

The guardian may be killed or stopped in the middle of a write. Each record therefore has two slots
that are written alternately, and a slot is valid only if its sequence number, size and CRC match.
The reader gets the newest valid slot. At worst that is the previous value, which is safe because
its deadline is earlier. Writing needs no system call.
"""

import json
import mmap
import struct
from binascii import crc32
from typing import Final, NamedTuple

from watchdog.child.packets import PACKET_SIZE_MAX
from watchdog.plan.model import VIP_LIST_SIZE_MAX, RoutePlan, VipPlan, routes_from
from watchdog.timing.instant import Instant

READS_MAX: Final = 16
"""Read attempts for a record under concurrent writes. Each write leaves one slot intact."""
SLOTS: Final = 2
_HEAD: Final = struct.Struct("=QII")
"""Slot header: sequence number (0 if unused), payload size, and a CRC over both and the payload."""
_WATCHED: Final = struct.Struct("=?QQQ")
_NODE: Final = struct.Struct("=QQ")

WATCHED_SIZE: Final = _WATCHED.size
NODE_SIZE: Final = _NODE.size + PACKET_SIZE_MAX
SERVER_SIZE: Final = 1024
TARGETS_SIZE: Final = VIP_LIST_SIZE_MAX
"""Only the pages that are written use memory."""


class WatchedClaim(NamedTuple):
    """The lease that the backup process enforces if `is_on`. It was last renewed at time `s`."""

    is_on: bool
    s: Instant
    hard_ns: int
    """Time from `s` until the VIPs must be released; 0 if this guardian has never held them."""


class NodeRecord(NamedTuple):
    """The node process's pid and start time, and its message to peers that gives up the lease."""

    pid: int
    """0 if no node process is running."""
    start: int
    exit_release: bytes


class CleanupTargets(NamedTuple):
    """What the backup process must clean up after a reload has changed the configuration."""

    vips: tuple[VipPlan, ...]
    has_hooks: bool
    had_vips: bool
    """True if nftables rules and a stored VIP list may exist, even if `vips` is now empty."""
    log_json: bool
    has_services: bool = False
    routes: tuple[RoutePlan, ...] = ()


NEVER: Final = WatchedClaim(is_on=False, s=Instant(0, 0), hard_ns=0)
NOBODY: Final = NodeRecord(0, 0, b"")


class SharedRecord:
    """A shared-memory record that alternates between two copies, for one writer and one reader."""

    def __init__(self, memory: memoryview, size_max: int) -> None:
        assert len(memory) == record_size(size_max), "memory of another size"
        half = len(memory) // SLOTS
        self._slots = (memory[:half], memory[half:])
        self._size_max = size_max
        self._number = 0

    def write(self, payload: bytes) -> None:
        assert len(payload) <= self._size_max, "the payload is too large"
        self._number += 1
        slot = self._slots[self._number % SLOTS]
        # Invalidate the slot first. The header makes it valid again, so it is written last.
        slot[: _HEAD.size] = bytes(_HEAD.size)
        slot[_HEAD.size : _HEAD.size + len(payload)] = payload
        slot[: _HEAD.size] = _HEAD.pack(self._number, len(payload), _sum(self._number, payload))

    def read(self) -> bytes | None:
        """Return the newest completely written value, or None if there is none."""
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
    """Return the bytes needed for two cache-aligned copies of a value of up to `size_max` bytes."""
    return SLOTS * -(-(_HEAD.size + size_max) // 64) * 64


def _sum(number: int, payload: bytes) -> int:
    return crc32(payload, crc32(number.to_bytes(8, "little") + len(payload).to_bytes(4, "little")))


class SharedPage:
    """Memory shared by the guardian and its backup process. Create it before the fork."""

    def __init__(self) -> None:
        watched_size = record_size(WATCHED_SIZE)
        node_end = watched_size + record_size(NODE_SIZE)
        server_end = node_end + record_size(SERVER_SIZE)
        memory = memoryview(mmap.mmap(-1, server_end + record_size(TARGETS_SIZE)))
        self._watched = SharedRecord(memory[:watched_size], WATCHED_SIZE)
        self._node = SharedRecord(memory[watched_size:node_end], NODE_SIZE)
        self._server = SharedRecord(memory[node_end:server_end], SERVER_SIZE)
        self._targets = SharedRecord(memory[server_end:], TARGETS_SIZE)
        self._targets.write(b"")
        self.write_watched(NEVER)
        self.write_node(NOBODY)
        self.write_server("")

    def write_watched(self, watched: WatchedClaim) -> None:
        self._watched.write(_WATCHED.pack(watched.is_on, *watched.s, watched.hard_ns))

    def read_watched(self) -> WatchedClaim | None:
        """Return the lease to enforce, or None if no consistent value could be read."""
        payload = self._watched.read()
        if payload is None:
            return None
        is_on, boot_ns, raw_ns, hard_ns = _WATCHED.unpack(payload)
        return WatchedClaim(is_on, Instant(boot_ns, raw_ns), hard_ns)

    def write_node(self, node: NodeRecord) -> None:
        self._node.write(_NODE.pack(node.pid, node.start) + node.exit_release)

    def read_node(self) -> NodeRecord | None:
        """Return the node process record, or None if no consistent value could be read."""
        payload = self._node.read()
        if payload is None:
            return None
        pid, start = _NODE.unpack_from(payload)
        return NodeRecord(pid, start, payload[_NODE.size :])

    def write_server(self, server: str) -> None:
        self._server.write(server.encode())

    def read_server(self) -> str | None:
        """Return the PostgreSQL server to kill, or None if no consistent value could be read."""
        payload = self._server.read()
        return None if payload is None else payload.decode()

    def write_targets(self, targets: CleanupTargets) -> None:
        self._targets.write(json.dumps(targets).encode())

    def read_targets(self) -> CleanupTargets | None:
        """Return the VIPs and hooks to clean up; None if unreadable or no reload has set them."""
        payload = self._targets.read()
        if not payload:
            return None
        rows = CleanupTargets(*json.loads(payload))
        vips = tuple(VipPlan(*row) for row in rows.vips)
        return rows._replace(vips=vips, routes=routes_from(rows.routes))
