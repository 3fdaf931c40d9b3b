"""The file in which the keeper remembers the line: two slots (watchdog.system.slot_format).

The guardian has opened it, because the keeper may not enter the data directory of quorumdog.
"""

import json
import os
from typing import Any, Final

from watchdog.resources.postgresql.rules.durability import policy_of
from watchdog.resources.postgresql.rules.record import KeeperRecord, PrimaryRecord
from watchdog.system import slot_format

BOTH: Final = slot_format.SLOTS


class SlotFile:
    """Call `read` first, then `write` from one thread at a time."""

    def __init__(self, descriptor: int, cluster_id: bytes, node: str) -> None:
        """`descriptor` is open for reading and writing."""
        self._fd = descriptor
        self._cluster_id = cluster_id
        self._node = node
        self._seq = self._slot = 0
        self._is_sound = False

    def read(self) -> tuple[bytes | None, str]:
        """Return what was stored, and what is wrong with the file. Raises OSError."""
        raw = os.pread(self._fd, slot_format.FILE_SIZE, 0)
        loaded = slot_format.choose(raw, self._cluster_id, self._node)
        self._seq, self._slot = loaded.seq, loaded.next_slot
        self._is_sound = loaded.fault is None
        is_odd = loaded.fault not in (None, slot_format.SlotDamage.BLANK)
        return loaded.payload, loaded.detail if is_odd else ""

    def write(self, payload: bytes) -> None:
        """Make it durable. Raises OSError; then the next call writes both slots."""
        copies, self._is_sound = 1 if self._is_sound else BOTH, False
        for _ in range(copies):
            self._seq += 1
            data = slot_format.encode(self._seq, payload, self._cluster_id, self._node)
            if os.pwrite(self._fd, data, slot_format.offset(self._slot)) != len(data):
                raise OSError(0, "short write")
            os.fdatasync(self._fd)
            self._slot = 1 - self._slot
        self._is_sound = True


class KeeperStateFile:
    """The file of the keeper."""

    def __init__(self, descriptor: int, cluster_id: bytes, node: str) -> None:
        self._file = SlotFile(descriptor, cluster_id, node)

    def load(self) -> tuple[KeeperRecord, str]:
        """Return what was stored, and what is wrong with the file. Raises OSError."""
        payload, fault = self._file.read()
        return _read(payload), fault

    def save(self, memory: KeeperRecord) -> None:
        """Make it durable. Raises OSError."""
        self._file.write(json.dumps(memory._asdict(), ensure_ascii=False).encode())


def _read(payload: bytes | None) -> KeeperRecord:
    if payload is None:
        return KeeperRecord()
    values: dict[str, Any] = json.loads(payload)
    known = {
        key: values[key] for key in KeeperRecord._fields if key in values
    }  # an old file has fewer
    known["policy"] = policy_of(values.get("policy"))
    return KeeperRecord(
        **known | {"line": PrimaryRecord(*values["line"]) if values["line"] else None}
    )
