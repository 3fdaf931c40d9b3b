"""Locates the programs, configuration and settings of a server that may be down.

Debian keeps the configuration in /etc/postgresql/VERSION/NAME, and calls this a cluster. On other
systems it is in the data directory, and `postmaster.opts` has the last command line.
"""

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from watchdog.resources.postgresql import binaries, diverged_wal, postmaster
from watchdog.resources.postgresql.admin import commands, durable
from watchdog.resources.postgresql.admin.owner import AdminError, DataOwner, as_root
from watchdog.resources.postgresql.admin.state import LastStart
from watchdog.resources.postgresql.client.remote_login import session_options
from watchdog.resources.postgresql.rules import command_line, settings

DEBIAN: Final = Path("/etc/postgresql")
CONFIGURATION: Final = "postgresql.conf"
CHANGED: Final = "postgresql.auto.conf"
"""The file that `ALTER SYSTEM` writes. It overrides postgresql.conf."""
PATRONI_HEADER: Final = "# It will be overwritten by Patroni!"
QUERY_S: Final = 10.0


class Installation(NamedTuple):
    data: Path
    owner: DataOwner
    version: str
    programs: Path
    config: Path
    cluster: str
    """Debian's name, such as "main"; "" if Debian's tools do not know this server."""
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
        workspace = diverged_wal.workspace(self.data)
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
        version = binaries.major_version(data)
    except FileNotFoundError:
        remedy = "mount its volume, or run `quorumdog postgresql clone`"
        raise AdminError(f"{data} has no database; {remedy}") from None
    except (OSError, ValueError) as error:
        raise AdminError(f"{data} has no database server: {error}") from None
    args = binaries.last_start(data, owner.uid)
    if not args and adopted.command:  # a clone lacks postmaster.opts; the keeper needs it too
        args = adopted.command
        durable.write(data / binaries.LAST_START, command_line.join(args))
    options = command_line.options_of(args[1:])
    cluster = debian_cluster(data, version)
    candidates = (
        DEBIAN / version / cluster / CONFIGURATION,
        data / options.config_file,
        data / CONFIGURATION,
        data / options.directory / CONFIGURATION,
    )
    config = next((file for file in candidates if file.is_file()), data / CONFIGURATION)
    if options.others and PATRONI_HEADER in (text := durable.read(config)):
        # Patroni repeats settings of this file as options, which would override every later change.
        options = command_line.options_of(args[1:], settings.read(text))
    programs = binaries.directory(version, *args[:1])
    return Installation(
        data, owner, version, programs, config, cluster, options.others, adopted.environment
    )


def debian_cluster(data: Path, version: str) -> str:
    for file in DEBIAN.glob(f"{version}/*/{CONFIGURATION}"):
        try:
            configured = settings.read(durable.read(file)).get("data_directory", "")
        except (OSError, ValueError):
            continue
        if configured and Path(configured).resolve() == data.resolve():
            return file.parent.name
    return ""
