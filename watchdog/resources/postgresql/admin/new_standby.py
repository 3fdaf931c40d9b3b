"""The work of `quorumdog postgresql clone`: creates or replaces the local standby.

It holds the lock of the admin jobs, so neither a second clone nor the daemon works on the data
meanwhile. An existing standby runs until the copy is complete, because commits or a failover may
need it. That is safe for these reasons:

- After it has stopped, the source must still be the primary on the same timeline, and the local
  data is judged again. So a server that was promoted meanwhile is never replaced.
- The copy then gets the primary's WAL up to that moment. So it has every commit that the old
  standby has confirmed, even if the primary dies before the new one connects.
"""

import errno
import locale
import os
import re
import socket
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.resources.postgresql import postmaster, volumes
from watchdog.resources.postgresql.admin import (
    adoption,
    clone,
    destination,
    installation,
    last_wal,
    lifecycle,
    local_wal,
    rejoin,
    source,
)
from watchdog.resources.postgresql.admin.clone import INSTALLED
from watchdog.resources.postgresql.admin.commands import (
    AdminError,
    DataOwner,
    ExitStatusError,
    ProgressCallback,
)
from watchdog.resources.postgresql.admin.destination import StandbyConfiguration
from watchdog.resources.postgresql.admin.installation import DEBIAN, AdoptionFile, Installation
from watchdog.resources.postgresql.admin.local_wal import LocalWal
from watchdog.resources.postgresql.admin.primary_files import PrimaryFiles
from watchdog.resources.postgresql.admin.rejoin import StandbyStarter
from watchdog.resources.postgresql.admin.source import NotPrimaryError, SourceServer
from watchdog.resources.postgresql.rules import (
    cloning,
    conninfo,
    node_specific,
    requirements,
    settings,
)
from watchdog.resources.postgresql.rules.cloning import ExportedConfiguration, LocalData
from watchdog.resources.postgresql.rules.server import PrimaryRecord

LOCK_S: Final = 5.0
ADMISSION_S: Final = 5.0
"""How long the primary may take to admit a member that has just been added."""
STALL_S: Final = 60.0
"""The clone fails if the new standby neither replays WAL nor begins to stream for this long."""
CHECK_S: Final = 2.0
POLL_S: Final = 0.1
LOCALES: Final = "SELECT datcollate FROM pg_database UNION SELECT datctype FROM pg_database"
STATE: Final = """
SELECT CASE WHEN EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming'
                         AND latest_end_lsn IS NOT NULL) THEN 'streaming'
  WHEN EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'RecoveryApplyDelay') THEN 'delayed'
  ELSE pg_last_wal_replay_lsn()::text END
"""


class CloneRequest(NamedTuple):
    node: str
    data: Path
    state_file: Path
    addresses: Sequence[str]
    """Where the local server must listen."""
    vips: Sequence[str]
    sources: Mapping[str, str]
    """The address of each member that may have the primary."""
    hosts: Mapping[str, str]
    record: PrimaryRecord | None
    login: Mapping[str, str]
    """libpq parameters that override the local `primary_conninfo`."""
    password_source: str
    settings: Mapping[str, str]
    tablespaces: Mapping[Path, Path]
    keeps_configuration: bool


@contextmanager
def locked(request: CloneRequest) -> Iterator["NewStandby"]:
    """Lock out other jobs on the server, and yield a `NewStandby` that acts as the data's owner.

    An interrupted rewind or clone is finished or undone first.
    """
    data = request.data
    request.state_file.parent.mkdir(mode=0o750, parents=True, exist_ok=True)
    try:
        state = AdoptionFile.open(str(request.state_file), LOCK_S)
    except AdminError:
        raise AdminError(
            f"another clone, or a rejoin by the daemon, is working on {data}\n"
            "wait for it; `quorumdog status` shows the progress of a rejoin"
        ) from None
    os.chdir("/")
    with closing(state), (owner := destination.owner_for(data, state)).privileges():
        if destination.is_owned(data, owner):
            adoption.pinned_owner(data, state)
            os.chdir(data)  # paths in primary_conninfo may be relative
            rejoin.finish_interrupted(data, state)
            clone.discard_unfinished(data)
            if postmaster.is_up(data) and not state.changes.half_done:
                rejoin.remove_leftovers(data)
        elif data.exists() and not os.access(data, os.R_OK | os.X_OK, effective_ids=True):
            destination.create(data, owner)  # an empty directory that only root can inspect
        yield NewStandby(request, state, owner)


@contextmanager
def _quoting_the_log(instance: Installation) -> Iterator[None]:
    """Add the server's own explanation to an AdminError, if it is in one of the usual files."""
    debian = Path(f"/var/log/postgresql/postgresql-{instance.version}-{instance.cluster}.log")
    log = debian if instance.cluster else instance.data / lifecycle.LOG
    known = log.stat().st_size if log.exists() else 0
    try:
        yield
    except AdminError as error:
        lines = []
        with suppress(OSError), log.open("rb") as file:
            file.seek(known)
            lines = re.findall(
                r"(?:FATAL|PANIC|DETAIL):.*", file.read(1 << 20).decode(errors="replace")
            )
        raise AdminError("\n".join([str(error), *list(dict.fromkeys(lines))[-3:]])) from None


class NewStandby:
    """Turns the local data directory into a new standby of the cluster's primary.

    Call `connect`, `check`, `replace` and `start` in this order; the first two change nothing. All
    can raise AdminError, OSError and ValueError.
    """

    def __init__(self, request: CloneRequest, state: AdoptionFile, owner: DataOwner) -> None:
        self._request, self._state, self._data = request, state, request.data
        self.local = destination.inspect(self._data)
        self.instance = destination.find(self._data, owner, state)
        self._configured = destination.read_settings(self.instance, {})
        self._settings = self._connection_settings()

    # --- the source

    def _connection_settings(self) -> dict[str, str]:
        request = self._request
        values = {"primary_conninfo": "", "port": conninfo.DEFAULT_PORT} | self._configured
        if self.local.system and self.instance.config.exists():
            values |= source.connection_settings(self.instance)
        options = conninfo.read(values["primary_conninfo"])
        port = request.login.get("port") or options.get("port") or values["port"]
        stored = conninfo.read_topology(values.get(conninfo.TOPOLOGY_SETTING, ""), request.node)
        routes = {} if "port" in request.login else dict(stored.routes)
        for name in request.hosts.keys() & request.sources.keys():
            routes[request.sources[name]] = conninfo.ServerRoute(request.hosts[name], "", port)
        return values | {
            "primary_conninfo": conninfo.write({**options, **request.login}),
            "port": port,
            conninfo.TOPOLOGY_SETTING: conninfo.write_topology(stored._replace(routes=routes)),
        }

    def connect(self) -> None:
        """Find the only primary among the other members, and the local binaries of its version."""
        self._refuse_primary(self.local, 0)
        end = time.monotonic() + ADMISSION_S
        found, errors = self._probe()
        while not found and "pg_hba.conf" in "".join(errors) and time.monotonic() < end:
            time.sleep(5 * POLL_S)
            found, errors = self._probe()
        if not found:
            raise AdminError(
                "\n".join(errors if len(errors) == 1 else ["found no primary", *errors])
            )
        if len(found) > 1:
            raise AdminError(
                f"{' and '.join(found)} each run a primary\nstop the one whose data is not needed, "
                "or start quorumdog on this node, which then copies the coordinator's"
            )
        ((self.source_node, self.source),) = found.items()
        self._address = self._request.sources[self.source_node]
        self._refuse_primary(self.local, self.source.system)
        version = str(self.source.major)
        for problem in requirements.version_problems(int(version)):
            raise AdminError(f"{problem.cause}\n{problem.remedy}")
        self.instance = destination.find(self._data, self.instance.owner, self._state, version)
        if self.instance.version != version:
            raise AdminError(
                f"{self.source_node} runs PostgreSQL {version}, and {self._data} is of version "
                f"{self.instance.version}\na standby needs the same major version: install "
                f"{version}, and set `data` in [postgresql] to its directory or to an empty one"
            )
        self._configured = destination.read_settings(self.instance, {})
        self.source = self._same_source()

    def _probe(self) -> tuple[dict[str, SourceServer], list[str]]:
        request, settings, found, errors = self._request, self._settings, {}, []
        password = request.password_source or conninfo.password_source(settings["primary_conninfo"])
        password = password.replace("~/", f"~{self.instance.owner.name}/")
        for name, address in request.sources.items():
            try:
                found[name] = SourceServer(self.instance, settings, address, 0)
            except NotPrimaryError:
                errors.append(f"{name} is a standby\nstart quorumdog on all nodes to get a primary")
            except AdminError as error:
                text = " ".join(str(getattr(error, "output", error)).split())
                where = f"{name} ({request.hosts.get(name, address)})"
                errors.append(
                    cloning.login_advice(text, request.node, where, settings["port"], password)
                )
        return found, errors

    def _same_source(self) -> SourceServer:
        """Query the source again. Raises AdminError if it may have been replaced."""
        try:
            now = SourceServer(self.instance, self._settings, self._address, self.source.system)
        except AdminError as error:
            raise AdminError(
                f"{self.source_node} is no longer available as the primary: {error}"
            ) from None
        if now.timeline != self.source.timeline:
            raise AdminError("there has been a failover meanwhile")
        return now

    # --- the checks

    @property
    def is_member(self) -> bool:
        return self.local.system == self.source.system

    @property
    def is_installed(self) -> bool:
        """True if an earlier clone has swapped in its copy, but has not finished starting it."""
        return self.is_member and (self._data / INSTALLED).exists() and not self.local.was_primary

    def has_the_database(self) -> bool:
        """True if the local data is the cluster's. The primary is asked only if that is unclear."""
        local, record = self.local, self._request.record
        if not local.system or (self._data / INSTALLED).exists():
            return False
        if record.system == local.system if record else local.is_prepared:
            return True
        self.connect()
        return self.is_member

    def _refuse_primary(self, local: LocalData, system: int) -> None:
        if cloning.is_primary(local, self._request.record, system):
            raise AdminError(
                f"a primary runs in {self._data}, and a clone never replaces one\n"
                "run this on the standby's node. If this is another database that you no longer "
                "need, stop its server first"
            )

    def _judge(self) -> tuple[str, int | None]:
        """Return what replacing the local data would lose, and the LSN where its WAL diverged.

        The text is "" if nothing would be lost, and the LSN is None without a divergence.
        """
        request, local = self._request, destination.inspect(self._data)
        self._refuse_primary(local, self.source.system)
        wal = last = cause = None
        is_comparable = local.system == self.source.system and not self._state.changes.half_done
        lacks_wal = is_comparable and volumes.wal_fault(self._data) is not None
        if is_comparable and not lacks_wal:
            wal = LocalWal(self.instance)  # first, so that a running standby does not seem ahead
            last = None if local.is_running else last_wal.find(self.instance, wal)
        source = self._same_source()
        if wal is not None:
            cause = local_wal.divergence(wal, source)
            if cause is None and not local.is_running:
                cause = local_wal.hidden_fork(wal, source, was_promoted=False)
                cause = cause or last_wal.loss(wal, source, last)
        identity = PrimaryRecord(0, source.system, source.timeline, self.source_node)
        loss = cloning.loss(local, identity, request.record, request.node)
        if lacks_wal:
            where = (self._data / "pg_wal").resolve()
            why = f"{where} lacks WAL that it once had"
            loss = loss or f"cannot be compared with the primary, because {why}"
        is_ahead = wal is not None and last_wal.ahead_mark(wal).exists()
        if cause is None and not is_ahead:
            return loss, None
        fork = cause.diverged_at if cause else None
        return loss or f"has WAL that {self.source_node} never received", fork

    def check(self) -> None:
        """Raise AdminError if the clone would fail, without changing anything on disk.

        This also sets `self.loss`, which describes any data that would be lost, and `self.backup`.
        """
        request = self._request
        self.loss, _ = self._judge()
        self._require_locales()
        export = self.export()
        omitted = export.omitted if export and not request.keeps_configuration else ()
        self.omitted = [name for name in omitted if not destination.is_log(Path(name))]
        if export and not self.instance.config.exists():
            home = DEBIAN / self.instance.version / Path(export.home).name
            is_free = os.access(DEBIAN, os.W_OK, effective_ids=True) and not any(
                home.glob("*.conf")
            )
            if export.home == str(home) and is_free:  # as after pg_dropcluster
                self.instance = self.instance._replace(config=home / export.config)
        self._port = request.settings.get("port") or self.source.replication("SHOW port").strip()
        self._listens = self.source.replication("SHOW listen_addresses").strip()
        self._require_free_port()
        self._configuration = self.configuration(export)
        self._configuration.check()
        places = volumes.tablespace_links(self._data) if self.is_member else {}
        mapped = request.tablespaces
        origins = self.source.tablespaces()
        if origins and (unknown := mapped.keys() - origins.values()):
            raise AdminError(f"the primary has no tablespace in {min(unknown)}\nsee \\db in psql")
        origins = origins or {f"-{n}": path for n, path in enumerate(mapped)} or dict(places)
        places |= {oid: mapped[path] for oid, path in origins.items() if path in mapped}
        tablespaces = clone.place_tablespaces(self.instance, origins, places)
        self.backup = clone.BaseBackup(self.instance, self.source, tablespaces)

    def configuration(self, export: ExportedConfiguration | None) -> StandbyConfiguration:
        request, used = self._request, None
        if export and not request.keeps_configuration:
            with suppress(ExitStatusError):  # the user may lack the privileges of pg_rewind
                used = PrimaryFiles(self.instance, self.source, export)
        names = self.source_node, self._address, request.hosts.get(self.source_node, self._address)
        user = conninfo.read(self._configured.get("primary_conninfo", "")).get("user", "")
        is_own_rule = partial(node_specific.admits_primary, user=user, addresses=names)
        return StandbyConfiguration(
            self.instance,
            export,
            used,
            self._node_settings,
            is_own_rule if self.is_member else None,
            is_kept=request.keeps_configuration,
        )

    def export(self) -> ExportedConfiguration | None:
        method = ""
        with suppress(ExitStatusError):  # the user may be admitted only for replication
            method = self.source.query(cloning.EXPORT_METHOD).strip()
        if not method:
            return None
        return cloning.parse_export(self.source.query(*cloning.READ_EXPORT[method]))

    def _require_locales(self) -> None:
        """Raise AdminError if a database's locale is missing, which would make it refuse logins."""
        names: list[str] = []
        with suppress(ExitStatusError):
            names = self.source.query(LOCALES).splitlines()
        before = locale.setlocale(locale.LC_COLLATE)
        for name in names:
            try:
                locale.setlocale(locale.LC_COLLATE, name)
            except locale.Error:
                raise AdminError(
                    f"the primary's databases use the locale {name}, which is missing here\n"
                    "install it: `dpkg-reconfigure locales` on Debian, glibc-langpack-* on RHEL"
                ) from None
            finally:
                locale.setlocale(locale.LC_COLLATE, before)

    def _require_free_port(self) -> None:
        server = postmaster.find(self._data) if self.local.is_running else None
        if self._request.keeps_configuration or (server and str(server.port) == self._port):
            return
        address = self._request.addresses[0]
        for host in (address, "127.0.0.1") if self._listens == "*" else (address,):
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            try:
                socket.create_server((host, int(self._port)), family=family).close()
            except OSError as error:
                if error.errno == errno.EADDRINUSE:
                    raise AdminError(
                        f"the standby needs port {self._port}, which another program uses here\n"
                        "stop that program; `ss -ltnp` shows it"
                    ) from None

    def _node_settings(self, inherited: Mapping[str, str]) -> dict[str, str | None]:
        request, found = self._request, dict[str, str | None]()
        if not request.keeps_configuration:
            running = {"listen_addresses": self._listens, "port": self._port}
            files = {"port": conninfo.DEFAULT_PORT, **inherited}
            found |= {name: value for name, value in running.items() if files.get(name) != value}
            if inherited.get("cluster_name") == self.source_node:
                found["cluster_name"] = request.node
            found |= cloning.node_settings(
                files | running,
                self._configured,
                request.addresses,
                request.vips,
                is_member=self.is_member,
            )
        else:
            found |= dict.fromkeys(requirements.RECOVERY_SETTINGS)
        pointed = source.standby_settings(self._settings, self._address, request.node)
        return {**found, **pointed, **request.settings}

    # --- the changes

    def replace(
        self, max_rate_kib: int, on_copy: clone.CopyProgress, on_step: ProgressCallback
    ) -> None:
        """Copy the primary, stop the local server, and swap the data."""
        instance, data = self.instance, self._data
        destination.create(data, instance.owner)
        adoption.pinned_owner(data, self._state)
        os.chdir(data)
        try:
            with self.backup.staged(on_copy, max_rate_kib):
                writes = self._configuration.files(data / clone.NEW)
                if not self._configuration.is_complete:
                    on_step(
                        f"warning: cannot read the configuration files of {self.source_node}, so "
                        f"those in {instance.config.parent} are kept; compare them, above all "
                        "pg_hba.conf, or run `quorumdog postgresql prepare` there and clone again"
                    )
                for text in self._configuration.warnings:
                    on_step(f"warning: {text}")
                if saved := destination.back_up(instance, writes):
                    on_step(f"the previous configuration is saved in {saved}")
                self._retire_old_server(on_step)
                writes |= {data / "PG_VERSION": f"{instance.version}\n", data / INSTALLED: ""}
                if not os.path.lexists(data / "pg_stat_tmp"):  # the swap leaves it alone
                    writes[data / "pg_stat_tmp"] = None
                if not postmaster.last_start(data, instance.owner.uid):
                    command = [instance.program("postgres"), *instance.location_args]
                    writes[data / postmaster.LAST_START] = settings.join_command_line(command)
                self.backup.commit(writes, self._configuration.modes)
        finally:
            rejoin.finish_interrupted(data, self._state)

    def _retire_old_server(self, on_step: ProgressCallback) -> None:
        if self.is_member:  # most of it, while the old standby still confirms commits
            self.backup.add_wal(self._same_source().position)
        self._require_no_new_loss()
        if postmaster.find(self._data):
            on_step("stopping the old server")
        lifecycle.stop(self._data)
        fork = self._require_no_new_loss()
        if not self.is_member:
            return
        self.backup.add_wal(self._same_source().position)
        if not self._state.changes.half_done:
            local_wal.archive_before_start(self.instance, self.source, fork, lambda _: None)
        if fork is not None:
            wal = LocalWal(self.instance)
            local_wal.save_diverged_wal(self.instance, wal, fork)
            if (kept := local_wal.diverged_directory(self.instance, wal, fork)).exists():
                on_step(f"the diverged WAL is saved in {kept}")

    def _require_no_new_loss(self) -> int | None:
        loss, fork = self._judge()
        if loss and not self.loss:
            raise AdminError(f"{self._data} now {loss}")
        return fork

    def start(self, on_step: ProgressCallback) -> bool:
        """Start the new standby, and wait until it streams from the primary.

        Return False without waiting further if `recovery_min_apply_delay` holds it back.
        """
        state = self._state
        instance = installation.find(self._data, self.instance.owner, state.last_start())
        if lifecycle.SYSTEMD.exists() and not (state.changes.unit or instance.cluster):
            state.update(unit=lifecycle.configured_unit(instance))
        if slot := instance.setting("primary_slot_name"):
            with suppress(ExitStatusError):  # it exists
                self.source.replication(f'CREATE_REPLICATION_SLOT "{slot}" PHYSICAL RESERVE_WAL')
        on_step("starting the standby")
        starter = StandbyStarter(
            instance, state, self._request.node, self._address, "off", lambda _: None
        )
        with _quoting_the_log(instance):
            starter.launch(self.source.timeline, is_manual=True)
        if not postmaster.is_up(self._data):
            on_step("it replays the WAL that was written during the copy")
        while not lifecycle.wait_until_up(instance, CHECK_S):
            self._same_source()
        last, since, checked = "", time.monotonic(), time.monotonic()
        while (found := instance.query(STATE)) not in ("streaming", "delayed"):
            now = time.monotonic()
            if found != last:
                last, since = found, now
            if now - checked > CHECK_S:
                lifecycle.wait_until_up(instance, 0)
                self._same_source()
                checked = now
            if now - since > STALL_S:
                what = (
                    "does not stream"
                    if found
                    else f"refuses the local login of {instance.owner.name}"
                )
                raise AdminError(f"the standby runs, but {what}; see {lifecycle.log_of(instance)}")
            time.sleep(POLL_S)
        rejoin.remove_leftovers(self._data)
        self.source.release_wal()
        return found == "streaming"

    @property
    def application_name(self) -> str:
        return conninfo.application_name(self._settings, self._request.node)
