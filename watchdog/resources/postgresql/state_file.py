"""The file in which the keeper remembers the line: two slots (watchdog.system.slot_format).

The guardian has opened it, because the keeper may not enter the data directory of quorumdog.
"""

import json
from typing import Any

from watchdog.resources.postgresql.rules.durability import policy_of
from watchdog.resources.postgresql.rules.record import KeeperRecord, PrimaryRecord
from watchdog.system.slot_file import SlotFile


class KeeperStateFile:
    """The file of the keeper."""

    def __init__(self, descriptor: int, cluster_id: bytes, node: str) -> None:
        self._file = SlotFile(descriptor, cluster_id, node)

    def load(self) -> tuple[KeeperRecord, str]:
        """Return what was stored, and what is wrong with the file. Raises OSError."""
        payload, error = self._file.read()
        return _read(payload), error

    def save(self, stored: KeeperRecord) -> None:
        """Make it durable. Raises OSError."""
        self._file.write(json.dumps(stored._asdict(), ensure_ascii=False).encode())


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
