"""Queries the primary that this node must follow, using the login in `primary_conninfo`.

The login is derived from the configuration files, so it also works while the local server is down.
"""

import os
import re
import subprocess
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from watchdog.resources.postgresql.admin import commands
from watchdog.resources.postgresql.admin.commands import AdminError, DataOwner, ExitStatusError
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.remote_login import MAY_REWIND, RemoteLogin
from watchdog.resources.postgresql.rules import conninfo, timelines
from watchdog.resources.postgresql.rules.server import position_of, text_of
from watchdog.system import bounded


def connection_settings(instance: Installation) -> dict[str, str]:
    """Return the server's replication settings. Raises AdminError."""
    values = login_settings(instance)
    for name in ("cluster_name", "synchronous_standby_names"):
        values[name] = instance.setting(name)
    with suppress(AdminError):  # unknown before version 17
        values["sync_replication_slots"] = instance.setting("sync_replication_slots")
    return values


def login_settings(instance: Installation) -> dict[str, str]:
    """Return only the settings that `login_to` needs. Raises AdminError."""
    values = {name: instance.setting(name) for name in ("primary_conninfo", "port")}
    with suppress(AdminError):  # unknown until it is first set
        values[conninfo.TOPOLOGY_SETTING] = instance.setting(conninfo.TOPOLOGY_SETTING)
    options = conninfo.read(values["primary_conninfo"])
    if options.get("passfile", "").endswith(f"/{conninfo.PASSFILE}"):
        # The setting may have been copied from a server with another data directory.
        options["passfile"] = str(instance.data / conninfo.PASSFILE)
        values["primary_conninfo"] = conninfo.write(options)
    return values


def login_to(
    settings: Mapping[str, str], address: str, owner: DataOwner, major: int = 0
) -> RemoteLogin:
    """Return the client login with which `owner` reaches the server at `address`.

    It is derived from `primary_conninfo` in `settings`. Raises OSError, ValueError.
    """
    options = conninfo.routed(settings["primary_conninfo"], _route(settings, address))
    with owner.privileges():
        return RemoteLogin(options, major=major)


def standby_settings(settings: Mapping[str, str], address: str, node: str) -> dict[str, str]:
    """Return the settings that make `node` stream from `address`, or from nowhere if that is ""."""
    route = _route(settings, address or conninfo.STOPPED)
    stored = conninfo.read_topology(settings.get(conninfo.TOPOLOGY_SETTING, ""), node)
    return {
        "primary_conninfo": conninfo.primary_conninfo(settings, route, node),
        conninfo.TOPOLOGY_SETTING: conninfo.write_topology(
            stored.with_origin(settings["primary_conninfo"])
        ),
    }


def _route(settings: Mapping[str, str], address: str) -> conninfo.ServerRoute:
    stored = conninfo.read_topology(settings.get(conninfo.TOPOLOGY_SETTING, ""))
    return stored.route_to(address, settings["port"], settings["primary_conninfo"])


CONNECT_S: Final = 3
QUERY_S: Final = 15.0
CHECKPOINT_S: Final = 300.0
PAUSE_S: Final = 0.5
SILENT_S: Final = 5.0
"""If `pg_rewind` or `pg_basebackup` is idle for this long, the primary is pinged, and the program
is killed unless the primary responds."""
PING_S: Final = 10
CHECKPOINT_TIMELINE: Final = "SELECT timeline_id FROM pg_control_checkpoint()"
TABLESPACES: Final = "SELECT oid, pg_tablespace_location(oid) FROM pg_tablespace"
HAS_SPARE_SLOT: Final = """
SELECT current_setting('max_wal_senders')::int - (SELECT count(*) FROM pg_stat_replication) > 3
   AND current_setting('max_replication_slots')::int - count(*) > 0 FROM pg_replication_slots
"""
SIZES: Final = """
WITH RECURSIVE entry (space, path, isdir, size) AS (
    VALUES ('', 'base', true, 0::bigint)
    UNION ALL
    SELECT space, concat_ws('/', 'pg_tblspc', space, name), true, 0
    FROM pg_ls_dir('pg_tblspc', true, false) space,
         pg_ls_dir('pg_tblspc/' || space, true, false) name
    WHERE starts_with(name, 'PG_' || current_setting('server_version_num')::int / 10000)
    UNION ALL
    SELECT space, path || '/' || name, file.isdir, file.size
    FROM entry, pg_ls_dir(CASE WHEN entry.isdir THEN path END, true, false) name,
         pg_stat_file(path || '/' || name, true) file
    WHERE name <> 'pgsql_tmp')
SELECT space, sum(size) FROM entry e
WHERE NOT EXISTS (SELECT FROM entry init WHERE init.path = regexp_replace(e.path, '[.][0-9]+$', '')
                  || '_init')
GROUP BY space
"""
"""SQL: the bytes in each tablespace. Unlike `pg_tablespace_size`, this needs only the privileges of
`pg_rewind`, and omits unlogged tables, as a base backup does."""


class NotPrimaryError(AdminError):
    """The remote server that should be followed or copied is a standby, not a primary."""


class ForeignClusterError(AdminError):
    """The local data is not a copy of the primary's, and may exist nowhere else."""


class SourceServer:
    """A client for the remote primary. Its timeline and position are read once, at creation."""

    def __init__(
        self, instance: Installation, settings: Mapping[str, str], address: str, system: int
    ) -> None:
        """Query the server at `address`, and raise AdminError unless it is a primary.

        It must also have the system identifier `system`, unless that is 0.
        """
        self._instance = instance
        self._sessions = ExitStack()
        self.login = login_to(settings, address, instance.owner)
        # Version 13 has no in_hot_standby, but a standby's transactions are always read-only.
        answer = self.replication(
            "SHOW transaction_read_only", "SHOW server_version_num", "IDENTIFY_SYSTEM"
        )
        read_only, version, identity = answer.splitlines()
        self.major = int(version) // 10000
        self.login = login_to(settings, address, instance.owner, self.major)
        there, timeline, position, _ = identity.split("|")
        self.system = int(there)
        if system not in (0, self.system):
            raise ForeignClusterError(
                f"another database cluster: its system identifier is {system}, and the primary has "
                f"{there}; run `quorumdog postgresql clone` to replace the data"
            )
        if read_only != "off":
            raise NotPrimaryError(f"the server at {address} is not a primary")
        self.timeline, self.position = int(timeline), position_of(position)
        self.history = self.history_of(self.timeline) if self.timeline > 1 else ""
        self.lineage = timelines.parse_lineage(self.timeline, self.history)

    def require_unreplaced(self) -> None:
        """Raise AdminError unless the server is still a primary on the same timeline."""
        answer = self.replication("SHOW transaction_read_only", "IDENTIFY_SYSTEM")
        if not answer.startswith(f"off\n{self.system}|{self.timeline}|"):
            raise NotPrimaryError(
                f"the source is no longer the primary of timeline {self.timeline}"
            )

    def history_of(self, timeline: int) -> str:
        """Return the contents of a history file. Raises AdminError."""
        answer = self.replication(f"TIMELINE_HISTORY {timeline}")
        return answer.partition("|")[2].removesuffix("\n")

    def name_of(self, number: int, size: int) -> str:
        """Return the name of the primary's file for segment `number`."""
        return timelines.segment_name_in(self.lineage, number, size)

    def read_wal(self, end: int, size: int, limit_s: float = commands.LIMIT_S) -> bytes | None:
        """Fetch the primary's WAL from the start of a segment up to the position `end`.

        Return None if the primary has removed the segment. Raises AdminError. The fetch uses
        `pg_receivewal`, which needs only a standby's privileges. It runs without a slot, so it
        reports no flush position and cannot confirm a synchronous commit.
        """
        number = (end - 1) // size
        name = self.name_of(number, size)
        with TemporaryDirectory(prefix="quorumdog-") as scratch:
            # pg_receivewal continues after the newest file that it finds, but never after segment
            # 0.
            previous = Path(scratch) / timelines.segment_name(int(name[:8], 16), number - 1, size)
            if number == 1:
                previous = Path(scratch) / f"{name}.partial"
            previous.touch()
            os.truncate(previous, size)
            args = ["-D", scratch, "-E", text_of(end - 1), "--no-loop", "--no-sync"]
            args += ["-w", "-d", self.login.base_backup]
            try:
                self._instance.run(
                    "pg_receivewal", *args, extra=self.login.environment, limit_s=limit_s
                )
            except ExitStatusError as error:
                # In every locale, the error has a removed segment's bare name, but other files'
                # paths.
                if re.search(rf"(?<!/){name}(?!\.partial)", error.output):
                    return None
                raise
            for file in Path(scratch).glob(f"{name}*"):
                return bounded.read_bytes(file, bounded.DATA_SIZE_MAX)[: end - number * size]
        raise AdminError(f"pg_receivewal did not receive {name}")

    def require_privileges(self) -> None:
        """Raise AdminError if the user may not read the primary's files, as `pg_rewind` must."""
        if self.query(MAY_REWIND).strip() != "t":
            raise AdminError(
                f"pg_rewind may not read the primary's files: user {self.login.user} needs EXECUTE "
                "on pg_ls_dir, pg_stat_file and pg_read_binary_file "
                "(docs/reference/postgresql-setup.md#adopt-a-hand-built-cluster)"
            )

    def tablespaces(self) -> dict[str, Path]:
        """Return the primary's tablespace directories by OID; {} without the privilege."""
        try:
            lines = self.query(TABLESPACES).splitlines()
        except ExitStatusError:
            return {}
        rows = (line.partition("|") for line in lines)
        return {oid: Path(target) for oid, _, target in rows if target.startswith("/")}

    def sizes(self) -> dict[str, int]:
        """Return the bytes in each tablespace by OID, "" for the default; {} if unknown."""
        with suppress(AdminError):
            rows = (line.partition("|") for line in self.query(SIZES).splitlines())
            return {oid: int(size) for oid, _, size in rows}
        return {}

    def has_file(self, path: str) -> bool:
        """Return True if the primary is known to have `path` in its data directory."""
        with suppress(ExitStatusError):
            return bool(self.query(f"SELECT pg_stat_file({conninfo.literal(path)}, true)").strip())
        return False

    def has_spare_slot(self) -> bool:
        """Return True if a slot is free, and using it leaves a WAL sender for a standby."""
        with suppress(ExitStatusError):
            return self.query(HAS_SPARE_SLOT).strip() == "t"
        return False

    def retain_wal(self) -> None:
        """Make the primary keep its WAL from the last checkpoint on, if it has a free slot.

        A new standby replays its backup before it connects, and a busy primary may exceed
        `wal_keep_size` meanwhile. The slot is temporary, and `psql` exits at the end of its input.
        So it lasts until the next call, `release_wal`, or the end of this process, even by a kill.
        """
        self.release_wal()
        name = f"quorumdog_clone_{os.urandom(4).hex()}"
        create = f"CREATE_REPLICATION_SLOT {name} TEMPORARY PHYSICAL RESERVE_WAL"
        argv = [self._instance.program("psql"), "-XAtqw", "-v", "ON_ERROR_STOP=1"]
        argv += ["-d", self.login.replication, "-c", create, "-f", "-"]
        environment = self.login.environment | {commands.MARK: ""}  # it is never an orphan
        popen_args = self._instance.popen_args(environment) | {"stdin": subprocess.PIPE}
        self._sessions.enter_context(commands.spawn(argv, popen_args))

    def release_wal(self) -> None:
        self._sessions.close()

    def wait_for_checkpoint(self) -> None:
        """Wait until the primary has checkpointed on its new timeline, as `pg_rewind` needs."""
        end = time.monotonic() + CHECKPOINT_S
        while int(self.query(CHECKPOINT_TIMELINE)) < self.timeline:
            if time.monotonic() > end:
                raise AdminError("the new primary has written no checkpoint; run CHECKPOINT there")
            time.sleep(PAUSE_S)

    def transfer(
        self,
        program: str,
        *args: str,
        on_output: Callable[[str], object] = len,
        has_begun: Callable[[str], object] | None = None,
    ) -> None:
        """Run `pg_rewind` or `pg_basebackup`; kill it if the primary stops responding."""

        def watch(output: str, idle_s: float) -> None:
            on_output(output)
            if idle_s > SILENT_S and not self.responds():
                raise AdminError(f"the primary stopped responding, so {program} was killed")

        popen_args = self._instance.popen_args(self.login.environment)
        path = self._instance.program(program)
        commands.run_while_progressing(
            path, *args, popen_args=popen_args, watch=watch, has_begun=has_begun
        )

    def responds(self) -> bool:
        """Return True if the primary answers `pg_isready`, which needs no free connection slot."""
        args = "-t", str(PING_S), "-d", self.login.database
        try:
            self._instance.run("pg_isready", *args, extra=self.login.environment)
        except AdminError:
            return False
        return True

    def query(self, *statements: str) -> str:
        return self._psql(self.login.database, *statements)

    def query_in(self, database: str, statement: str) -> str:
        options = conninfo.read(self.login.database) | {"dbname": database}
        return self._psql(conninfo.write(options), statement)

    def replication(self, *statements: str) -> str:
        return self._psql(f"{self.login.replication} connect_timeout={CONNECT_S}", *statements)

    def _psql(self, target: str, *statements: str) -> str:
        args = ["-XAtqw", "-v", "ON_ERROR_STOP=1", "-d", target]
        args += [f"--command={statement}" for statement in statements]
        return self._instance.run("psql", *args, extra=self.login.environment, limit_s=QUERY_S)
