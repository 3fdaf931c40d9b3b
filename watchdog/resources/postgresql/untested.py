"""Checks what quorumdog assumes of a major version that it was not tested with.

A changed query or option fails with an error. These assumptions would fail silently.
"""

import re
from pathlib import Path
from typing import Final

from watchdog.conditions import postgresql as conditions
from watchdog.conditions.model import Report
from watchdog.resources.postgresql import files, volumes, wal_files
from watchdog.resources.postgresql.monitor import in_thread
from watchdog.resources.postgresql.session import PgSession

WAIT_EVENTS: Final = (
    *("BufferPin|BufferCleanup", "RecoveryConflictSnapshot", "RecoveryPause", "RecoveryApplyDelay"),
    *("RecoveryWalStream", "RecoveryRetrieveRetryInterval", "SyncRep", "WalWrite", "WalSync"),
    *("LibpqwalreceiverConnect", "Lock"),
)
"""The events and types by which queries recognize what replay or a commit waits for."""
FACTS: Final = """
SELECT string_agg(type || ' ' || name, ' '), current_setting('block_size') FROM pg_wait_events
"""


async def problems(session: PgSession, data: Path, major: int) -> list[Report]:
    """Return the first check that the running server fails, if any. Raises PG_ERRORS."""
    events, block_size = await session.ask(FACTS)
    errors = await in_thread(_format_errors, data)
    missing = (name for name in WAIT_EVENTS if not re.search(rf"\b({name})\b", events or ""))
    errors += [f"it has no wait event {name}" for name in missing]
    if block_size != str(volumes.PAGE_SIZE):
        errors.append(f"its pages have {block_size} bytes")
    return [conditions.VERSION_CHECK_FAILED.report(major=major, error=x) for x in errors[:1]]


def _format_errors(data: Path) -> list[str]:
    try:
        control = files.control_of(data)
    except ValueError as error:
        return [str(error)]
    end = wal_files.written_end(data / "pg_wal")
    is_understood = control.is_measured and end is not None and end.system == control.system
    return [] if is_understood else ["its WAL has an unknown format"]
