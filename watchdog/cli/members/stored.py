"""Reads the member list from this node's state file without modifying the file."""

import os
import stat
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from watchdog.config.local.membership import Stored
from watchdog.core.members.membership import Membership
from watchdog.system import slot_format

FILE_NAME: Final = "state"


@dataclass(frozen=True, slots=True)
class StoredState:
    """Content of the state file; all fields are empty if nothing was stored yet."""

    members: Stored | None = None
    """(name, weight) of each stored member; None if there is no valid record of this node."""
    term: int = 0
    foreign: str = ""
    """An error message if the state file belongs to another node or cluster, otherwise ""."""
    hidden: str = ""
    """An error message if this user may not read the state file, otherwise ""."""
    listed: Membership | None = None
    """The full member list, which is stored once `quorumdog node` has been used."""
    unsupported: str = ""
    """An error message if this version cannot decode the record, otherwise ""."""
    is_unfinished: bool = False
    """Whether the members were accepted with --accept-membership, but are not in effect yet."""


def read_stored_state(plan: Mapping[str, Any]) -> StoredState:
    """Read the state file. A damaged one counts as empty: the node will recover from its peers."""
    file = Path(plan["data_dir"], FILE_NAME)
    try:
        raw = _read(file)
    except PermissionError:
        return StoredState(hidden=f"uid {os.geteuid()} may not read {file}")
    loaded = slot_format.choose(raw, bytes.fromhex(plan["cluster_id"]), plan["node"])
    if loaded.fault is slot_format.SlotDamage.FOREIGN:
        return StoredState(foreign=f"{file} is not this node's: {loaded.detail}")
    if loaded.payload is None:
        return StoredState()
    from watchdog.wire.record import RecordError, unpack_record  # slow to import

    try:
        record = unpack_record(loaded.payload)
    except RecordError as error:
        return StoredState(unsupported=f"{file} cannot be read by this version: {error}")
    if loaded.fault is not None:
        return StoredState()
    return StoredState(
        record.members or None,
        record.term,
        listed=record.membership,
        is_unfinished=bool(record.old_members),
    )


def _read(file: Path) -> bytes:
    """Return the contents of `file`, or b"" if it is not a regular file (a FIFO could block)."""
    try:
        opened = os.open(file, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    except PermissionError:
        raise
    except OSError:
        return b""
    try:
        is_file = stat.S_ISREG(os.fstat(opened).st_mode)
        return os.read(opened, slot_format.FILE_SIZE) if is_file else b""
    finally:
        os.close(opened)
