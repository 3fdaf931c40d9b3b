"""Records what quorumdog changed on this host to control the server's starts, so it can be undone.

Only root may write the file, because it names the unit to start. The file's lock keeps a second
admin job from working on the server.
"""

import fcntl
import json
import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple, Self

from watchdog.resources.postgresql.admin.owner import AdminError, as_root
from watchdog.system.file_checks import open_own

FILE: Final = "guardian.server"
"""The name of the file, in quorumdog's `data_dir`."""
SIZE_MAX: Final = 1 << 20
POLL_S: Final = 0.1


class AdoptionRecord(NamedTuple):
    """What quorumdog has changed to control the server. The field names are the file's keys."""

    data: str = ""
    unit: str = ""
    """The systemd unit that last ran the server."""
    start_conf: str = ""
    """Debian's file in which `auto` was changed to `manual`."""
    disabled: str = ""
    """The unit that was disabled because it would have started the server at boot."""
    guarded: str = ""
    """The unit with a drop-in that lets it start the server after a boot only as a standby."""
    half_done: str = ""
    """Set while `pg_rewind` modifies the data. A server must never start on such data."""
    owner: str = ""
    """`UID:DIRECTORY`: who owned the data directory when it was first seen."""
    node: str = ""
    target: str = ""
    """The `recovery_target_timeline` of the last start."""
    backup_label: str = ""
    """Identifies the `backup_label` that the running primary has written, if any."""


class LastStart(NamedTuple):
    command: list[str]
    environment: dict[str, str]


class AdoptionFile:
    """The locked file that records quorumdog's changes to the server. Create it with `open`."""

    def __init__(self, path: str, descriptor: int) -> None:
        self._path = path
        self._start_path = f"{path}.start"
        """The last command line and environment have their own file: they span many sectors, and a
        torn write must not lose `half_done`."""
        self._fd = descriptor
        found = _load(descriptor)
        values = {key: str(found.get(key, "")) for key in AdoptionRecord._fields}
        self.changes = AdoptionRecord(**values)

    @classmethod
    def open(cls, path: str, wait_s: float = 0) -> Self:
        """Open and lock the file. Raises AdminError if another job holds the lock, and OSError."""
        descriptor, end = open_own(path), time.monotonic() + wait_s
        while True:
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                if time.monotonic() >= end:
                    os.close(descriptor)
                    raise AdminError("an earlier job on the server is still running") from None
                time.sleep(POLL_S)
            else:
                return cls(path, descriptor)

    def update(self, **fields: str) -> None:
        """Change fields of the record, and fsync the file. Raises OSError."""
        changes = self.changes._replace(**fields)
        _store(self._fd, changes._asdict())
        self.changes = changes

    def last_start(self) -> LastStart:
        """Return the postmaster's last recorded command line and environment; empty if none."""
        with as_root(), os.fdopen(open_own(self._start_path)) as file:
            found = _load(file.fileno())
        return LastStart(found.get("command", []), found.get("environment", {}))

    def remember_start(self, start: LastStart) -> None:
        """Store the postmaster's command line and environment. Raises OSError."""
        with as_root(), os.fdopen(open_own(self._start_path)) as file:
            _store(file.fileno(), start._asdict())

    def close(self) -> None:
        os.close(self._fd)

    def remove(self) -> None:
        with as_root():
            Path(self._start_path).unlink(missing_ok=True)
            Path(self._path).unlink()


def write_report(file: Path, text: str) -> None:
    """Write the lock holder's progress or error for the daemon, atomically and symlink-safe."""
    new = file.with_name(f"{file.name}.{os.getpid()}")
    with as_root(), suppress(OSError):  # stopping quorumdog removes its directory
        new.unlink(missing_ok=True)
        with new.open("x", encoding="utf-8") as output:
            output.write(text)
            os.fchmod(output.fileno(), 0o644)
        new.replace(file)


def _load(descriptor: int) -> dict[str, Any]:
    try:
        return dict(json.loads(os.pread(descriptor, SIZE_MAX, 0)))
    except ValueError:
        return {}  # the file is new


def _store(descriptor: int, values: dict[str, Any]) -> None:
    if values != _load(descriptor):
        os.pwrite(descriptor, json.dumps(values).encode().ljust(os.fstat(descriptor).st_size), 0)
        os.fsync(descriptor)
