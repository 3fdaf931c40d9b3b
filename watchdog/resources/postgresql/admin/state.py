"""What was changed on this machine for the server, so that it can be given back.

Only root may write the file: it names the unit that is started.  While it is locked, no second
program works on the server.
"""

import fcntl
import json
import os
import time
from pathlib import Path
from typing import Any, Final, NamedTuple, Self

from watchdog.guardian.storage.ledger import open_own
from watchdog.resources.postgresql.admin.owner import AdminError, as_root

FILE: Final = "guardian.server"
"""In the data directory of quorumdog."""
SIZE_MAX: Final = 1 << 20
POLL_S: Final = 0.1


class AdoptionRecord(NamedTuple):
    """What is remembered of the server."""

    data: str = ""
    unit: str = ""
    """The unit of systemd under which it ran last."""
    start_conf: str = ""
    """Debian's file in which `auto` was changed to `manual`."""
    disabled: str = ""
    """The unit that would have started it at the boot."""
    guarded: str = ""
    """The unit that starts it after a boot only as a standby."""
    half_done: str = ""
    """Not empty while the data is rewound. Such data must never be started."""
    owner: str = ""
    """`UID:DIRECTORY`: who owned the data directory when it was first seen."""
    node: str = ""
    target: str = ""
    """The `recovery_target_timeline` of the last start."""
    backup_label: str = ""
    """Identifies the `backup_label` that the running primary has written, if any."""


class LastStart(NamedTuple):
    """How the adopted postmaster was started."""

    command: list[str]
    environment: dict[str, str]


class AdoptionFile:
    """The locked file. Use `open`."""

    def __init__(self, path: str, descriptor: int) -> None:
        self._path = path
        self._start_path = f"{path}.start"
        """A file of its own: it spans many sectors, and a torn write must not lose `half_done`."""
        self._fd = descriptor
        found = _load(descriptor)
        self.changes = AdoptionRecord(
            **{key: str(found.get(key, "")) for key in AdoptionRecord._fields}
        )

    @classmethod
    def open(cls, path: str, wait_s: float = 0) -> Self:
        """Raises FailedError if another program works on the server, and OSError."""
        descriptor, end = open_own(path), time.monotonic() + wait_s
        while True:
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                if time.monotonic() >= end:
                    os.close(descriptor)
                    raise AdminError("an earlier order is still being carried out") from None
                time.sleep(POLL_S)
            else:
                return cls(path, descriptor)

    def update(self, **fields: str) -> None:
        """Change fields durably. Raises OSError."""
        changes = self.changes._replace(**fields)
        _store(self._fd, changes._asdict())
        self.changes = changes

    def last_start(self) -> LastStart:
        """Empty before the first adoption."""
        with as_root(), os.fdopen(open_own(self._start_path)) as file:
            found = _load(file.fileno())
        return LastStart(found.get("command", []), found.get("environment", {}))

    def remember_start(self, start: LastStart) -> None:
        """Raises OSError."""
        with as_root(), os.fdopen(open_own(self._start_path)) as file:
            _store(file.fileno(), start._asdict())

    def remove(self) -> None:
        """Forget the server."""
        with as_root():
            Path(self._start_path).unlink(missing_ok=True)
            Path(self._path).unlink()


def _load(descriptor: int) -> dict[str, Any]:
    try:
        return dict(json.loads(os.pread(descriptor, SIZE_MAX, 0)))
    except ValueError:
        return {}  # it is new


def _store(descriptor: int, values: dict[str, Any]) -> None:
    if values != _load(descriptor):
        os.pwrite(descriptor, json.dumps(values).encode().ljust(os.fstat(descriptor).st_size), 0)
        os.fsync(descriptor)
