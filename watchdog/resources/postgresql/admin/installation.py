"""Locates the programs and configuration of a server that may be down, and records our changes.

Debian keeps the configuration in /etc/postgresql/VERSION/NAME, and calls this a cluster. On other
systems it is in the data directory, and `postmaster.opts` has the last command line.

`AdoptionFile` records what quorumdog has changed on this host to control the server's starts, so
that it can be undone.

Only root may write the file, because it names the unit to start. The file's lock keeps a second
admin job from working on the server.
"""

import fcntl
import json
import os
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple, Self

from watchdog.resources.postgresql import files, postmaster
from watchdog.resources.postgresql.admin import commands, durable
from watchdog.resources.postgresql.admin.commands import AdminError, DataOwner, as_root
from watchdog.resources.postgresql.remote_login import session_options
from watchdog.resources.postgresql.rules import settings
from watchdog.resources.postgresql.rules.server import RECORD_KEY, PrimaryRecord
from watchdog.system import access, private_file, slot_format
from watchdog.system.file_checks import open_own

ADOPTION_FILE: Final = "guardian.server"
"""The name of the `AdoptionFile`, in quorumdog's `data_dir`."""
SIZE_MIN: Final = 4096
"""Records are padded, because a power loss could keep new contents with the old file size."""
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
    """An error message that is stored while `pg_rewind` modifies the data, and cleared afterwards.
    If it is still set, the rewind was interrupted, and the server must not start."""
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
        """The file with the postmaster's last command line and environment. It is separate because
        it spans many disk sectors, and a torn write must not damage the main record."""
        self._fd = descriptor
        found = _load(descriptor)
        if found is None:  # it may have recorded a half-finished rewind
            os.close(descriptor)
            raise AdminError(
                f"{path} is damaged; delete it, and if a rejoin was interrupted, first replace the "
                "data with a new base backup"
            )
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
            found = _load(file.fileno()) or {}
        return LastStart(found.get("command", []), found.get("environment", {}))

    def remember_start(self, start: LastStart) -> None:
        """Store the postmaster's command line and environment. Raises OSError."""
        with as_root(), os.fdopen(open_own(self._start_path)) as file:
            _store(file.fileno(), start._asdict())

    def recorded_primary(self, node: str) -> PrimaryRecord | None:
        """Return the primary in the keeper's state file, beside this one. Raises OSError."""
        fields = self._keeper_values(node).get(RECORD_KEY)
        return PrimaryRecord(*fields) if fields else None

    def suspended_delay(self) -> str:
        """Return `KeeperRecord.suspended_delay` from the same file. Raises OSError."""
        return str(self._keeper_values(self.changes.node).get("suspended_delay", ""))

    def _keeper_values(self, node: str) -> dict[str, Any]:
        path, raw = Path(self._path).with_name(slot_format.KEEPER_STATE), b""
        with as_root(), suppress(FileNotFoundError):
            raw = private_file.read(path, slot_format.FILE_SIZE)
        payload = slot_format.choose(raw, None, node).payload
        return dict(json.loads(payload)) if payload else {}

    def close(self) -> None:
        os.close(self._fd)

    def remove(self) -> None:
        with as_root():
            Path(self._start_path).unlink(missing_ok=True)
            Path(self._path).unlink()


def write_report(file: Path, text: str) -> None:
    """Write a job's progress or error for the daemon, atomically and without following links."""
    new = file.with_name(f"{file.name}.{os.getpid()}")
    with as_root(), suppress(OSError):  # stopping quorumdog removes its directory
        new.unlink(missing_ok=True)
        with new.open("x", encoding="utf-8") as output:
            output.write(text)
            os.fchmod(output.fileno(), 0o644)
        new.replace(file)


def _load(descriptor: int) -> dict[str, Any] | None:
    """Return the stored values, which are empty in a new file; None if the file is damaged."""
    try:
        return dict(json.loads(os.pread(descriptor, SIZE_MAX, 0).strip(b"\0") or b"{}"))
    except (ValueError, TypeError):
        return None


def _store(descriptor: int, values: dict[str, Any]) -> None:
    if values != _load(descriptor):
        size = max(SIZE_MIN, os.fstat(descriptor).st_size)
        os.pwrite(descriptor, json.dumps(values).encode().ljust(size), 0)
        os.fsync(descriptor)


# --- programs and configuration

DEBIAN: Final = Path("/etc/postgresql")
CONFIGURATION: Final = "postgresql.conf"
QUERY_S: Final = 10.0


class Installation(NamedTuple):
    data: Path
    owner: DataOwner
    version: str
    programs: Path
    config: Path
    cluster: str
    """The name of the Debian cluster, such as "main"; "" if Debian's tools do not know it."""
    options: tuple[str, ...]
    """The options of the last start, except for the data directory and the configuration file."""
    environment: Mapping[str, str]
    """The postmaster's environment, which may hold PGPORT or credentials for the WAL archive."""

    def program(self, name: str) -> str:
        return str(self.programs / name)

    @property
    def location_args(self) -> tuple[str, ...]:
        """The `postgres` arguments: `-D`, `config_file`, and the last start's other options."""
        return "-D", str(self.data), "-c", f"config_file={self.config}", *self.options

    def popen_args(self, extra: Mapping[str, str] | None = None) -> dict[str, Any]:
        """Return the arguments for `subprocess` with the user and the environment of the server."""
        fixed = {"LC_ALL": "C", commands.MARK: str(self.data)}
        return self.owner.popen_args({**self.environment, **fixed, **(extra or {})})

    def run(
        self,
        program: str,
        *args: str,
        extra: Mapping[str, str] | None = None,
        limit_s: float = commands.LIMIT_S,
    ) -> str:
        """Run a short PostgreSQL program as the data's owner; return stdout. Raises AdminError."""
        popen_args = self.popen_args(extra)
        return commands.run(self.program(program), *args, popen_args=popen_args, limit_s=limit_s)

    def setting(self, name: str) -> str:
        """Return the value that the next start would use. Raises AdminError."""
        return self.run("postgres", *self.location_args, "-C", name).strip()

    def query(self, statement: str) -> str:
        """Run `statement` on the local server and return its output; "" on any failure."""
        server = postmaster.find(self.data)
        if server is None:
            return ""
        host = server.socket_path.rpartition("/")[0] or server.host
        args = ["-XAtqw", "-h", host, "-p", str(server.port), "-d", "postgres", "-c", statement]
        extra = {"PGOPTIONS": session_options(), "PGUSER": self.owner.name}
        try:
            return self.run("psql", *args, extra=extra, limit_s=QUERY_S).strip()
        except AdminError:
            return ""

    def make_workspace(self) -> None:
        """Create `DATADIR.quorumdog` beside the data directory, as root if the owner cannot."""
        workspace = files.workspace(self.data)
        try:
            durable.make_directory(workspace)
        except PermissionError:
            self._make_as_root(workspace)
        if workspace.lstat().st_uid not in (0, self.owner.uid):
            raise AdminError(f"{workspace} belongs to another user; move it away")

    def _make_as_root(self, workspace: Path) -> None:
        """Create `workspace` as root; refuse if other users can modify its parent directory."""
        with as_root():
            parent = os.open(workspace.parent, os.O_RDONLY | os.O_DIRECTORY)
            try:
                status, data = os.fstat(parent), os.lstat(workspace.stem, dir_fd=parent)
                if status.st_uid != 0 or status.st_mode & 0o022 or data.st_uid != self.owner.uid:
                    raise AdminError(f"cannot create {workspace}; create it for {self.owner.name}")
                new = f"{workspace.name}.tmp"
                with suppress(FileExistsError):
                    os.mkdir(new, 0o700, dir_fd=parent)
                os.chown(new, self.owner.uid, self.owner.gid, dir_fd=parent, follow_symlinks=False)
                os.rename(new, workspace.name, src_dir_fd=parent, dst_dir_fd=parent)
                os.fsync(parent)
            finally:
                os.close(parent)


def find(data: Path, owner: DataOwner, adopted: LastStart) -> Installation:
    """Find the server's binaries and configuration. Raises AdminError, OSError, ValueError."""
    try:
        version = postmaster.require_major_version(data)
    except FileNotFoundError:
        remedy = "mount its volume, or run `quorumdog postgresql clone`"
        raise AdminError(f"{data} has no database; {remedy}") from None
    except OSError as error:
        raise AdminError(str(access.explain(data, error))) from None
    except ValueError as error:
        raise AdminError(f"{data} has no database server: {error}") from None
    args = postmaster.last_start(data, owner.uid)
    if not args and adopted.command:  # a clone lacks postmaster.opts; the keeper needs it too
        args = adopted.command
        durable.write(data / postmaster.LAST_START, settings.join_command_line(args))
    options = settings.options_of(args[1:])
    cluster = debian_cluster(data, version)
    candidates = (
        DEBIAN / version / cluster / CONFIGURATION,
        data / options.config_file,
        data / CONFIGURATION,
        data / options.directory / CONFIGURATION,
    )
    config = next((file for file in candidates if file.is_file()), data / CONFIGURATION)
    kept = options.others and settings.next_options(options.others, durable.read(config))
    programs = postmaster.bin_directory(version, *args[:1])
    return Installation(data, owner, version, programs, config, cluster, kept, adopted.environment)


def debian_cluster(data: Path, version: str) -> str:
    for file in DEBIAN.glob(f"{version}/*/{CONFIGURATION}"):
        try:
            configured = settings.read(durable.read(file)).get("data_directory", "")
        except ValueError:
            continue
        except PermissionError:
            continue  # the server's user can read its own configuration
        if configured and Path(configured).resolve() == data.resolve():
            return file.parent.name
    return ""
