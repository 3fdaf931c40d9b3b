"""Stops a server, and proves that none of its processes is left."""

import os
import signal
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import postmaster
from watchdog.resources.postgresql.admin import commands, standby

PATIENCE_S: Final = {signal.SIGINT: 20.0, signal.SIGQUIT: 10.0}
"""How long a fast and an immediate shutdown may take. Cutting one short loses no flushed WAL."""
NAMES: Final = (b"postgres\n", b"postmaster\n")
POLL_S: Final = 0.02


def stop(data: Path) -> None:
    """Stop the server, and ensure that it next starts as a standby. Raises OSError, AdminError.

    A primary is stopped in immediate mode: a checkpoint would recycle or archive its diverged WAL.
    """
    is_standby = (data / standby.SIGNAL).exists()
    for number in (signal.SIGINT, signal.SIGQUIT) if is_standby else (signal.SIGQUIT,):
        if found := postmaster.find(data):
            with suppress(ProcessLookupError):
                os.kill(found.pid, number)
        end = time.monotonic() + PATIENCE_S[number]
        while postmaster.find(data) and time.monotonic() < end:
            time.sleep(POLL_S)
    kill_remains(data)
    standby.mark(data)


def kill_remains(data: Path) -> None:
    """Kill all processes of the server. A busy backend can outlive its postmaster for hours."""
    real = data.resolve()

    def is_server(entry: Path) -> bool:
        return (entry / "cwd").readlink() == real and (entry / "comm").read_bytes() in NAMES

    commands.kill_all(is_server, "PostgreSQL")
