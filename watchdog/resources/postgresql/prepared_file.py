"""The file with which `quorumdog postgresql prepare` marks the cluster's database.

Packages create and start an empty database on every machine. Without the mark, whichever node
started first would make its own one the primary. Copies of the database inherit the file.

`prepare` cannot detect a mark on a machine that is down. So only a mark from the node that the
configuration names as `first_primary` counts.
"""

from contextlib import suppress
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import files, standby_signal
from watchdog.resources.postgresql.rules import control
from watchdog.resources.postgresql.rules.server import SetupState

FILE: Final = "quorumdog.prepared"


def content(data: Path, node: str) -> str:
    """Return the text that identifies the primary in `data`. Raises OSError, ValueError."""
    return f"{node} {files.control_of(data).timeline}\n"


def read(data: Path, made_on: str | None) -> str:
    """Return the mark if it is from the node `made_on` (None: any), else "". Raises OSError."""
    try:
        text = (data / FILE).read_text(encoding="latin-1")
    except FileNotFoundError:
        return ""
    return text if made_on in (None, text.partition(" ")[0]) else ""


def setup_of(data: Path, node: str, first_primary: str | None) -> SetupState:
    """Raises OSError."""
    if not (text := read(data, first_primary)):
        # A standby is promoted only if it has the data of a recorded primary.
        is_standby = (data / standby_signal.FILE).exists()
        return SetupState.PREPARED if is_standby else SetupState.UNPREPARED
    with suppress(OSError, ValueError):
        was_primary = files.control_of(data).state in (control.SHUT_DOWN, control.IN_PRODUCTION)
        if was_primary and text == content(data, node) and not (data / files.BACKUP_LABEL).exists():
            return SetupState.FIRST_PRIMARY
    return SetupState.PREPARED
