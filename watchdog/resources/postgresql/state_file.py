"""The PostgreSQL manager's state file. Writes alternate between two copies to survive a crash.

The privileged guardian process opens the file, because the manager cannot access `data_dir`.
"""

import json
from typing import Any

from watchdog.resources.postgresql.rules.durability import policy_of
from watchdog.resources.postgresql.rules.record import KeeperRecord, PrimaryRecord, Provenance
from watchdog.system.slot_file import SlotFile


class KeeperStateFile:
    def __init__(self, descriptor: int, cluster_id: bytes, node: str) -> None:
        self._file = SlotFile(descriptor, cluster_id, node)

    def load(self) -> tuple[KeeperRecord, str]:
        """Return the stored state, and a description of any damage to the file. Raises OSError."""
        payload, error = self._file.read()
        return _read(payload), error

    def save(self, stored: KeeperRecord) -> None:
        """Write the state durably. Raises OSError."""
        self._file.write(json.dumps(stored._asdict(), ensure_ascii=False).encode())


def _read(payload: bytes | None) -> KeeperRecord:
    if payload is None:
        return KeeperRecord()
    values: dict[str, Any] = json.loads(payload)
    known = {key: values[key] for key in KeeperRecord._fields if key in values}  # may be missing
    known["policy"] = policy_of(values.get("policy"))
    known["line"] = PrimaryRecord(*values["line"]) if values["line"] else None
    known["provenance"] = Provenance(*values.get("provenance", ())[: len(Provenance._fields)])
    return KeeperRecord(**known)
