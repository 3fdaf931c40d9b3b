"""Prepares the data directory and the configuration for `quorumdog postgresql clone`.

Unlike in a rejoin, the directory may be missing or empty, or hold an unrelated database.

The configuration files are derived from the primary's, and `clone.install` writes them.

The primary's files replace those of the same name, except for keys and certificates. Settings that
belong to this node go into postgresql.auto.conf.
"""

import os
import pwd
import re
import shutil
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from watchdog.resources.postgresql import files, markers, postmaster
from watchdog.resources.postgresql.admin import clone, commands, durable, installation
from watchdog.resources.postgresql.admin.commands import (
    AdminError,
    DataOwner,
    ExitStatusError,
    as_root,
    owner_of,
)
from watchdog.resources.postgresql.admin.installation import (
    CONFIGURATION,
    AdoptionFile,
    Installation,
)
from watchdog.resources.postgresql.rules import (
    conninfo,
    control_data,
    requirements,
    settings,
    timelines,
)
from watchdog.resources.postgresql.rules.cloning import ExportedConfiguration, LocalData
from watchdog.resources.postgresql.rules.settings import AUTO_CONF

FIRST_USER_OID: Final = 16384
_version: Final = re.compile(r"\(PostgreSQL\) (\d+)")


def owner_for(data: Path, state: AdoptionFile) -> DataOwner:
    """Return the user who owns `data`, or who should own a new one. Raises AdminError, OSError."""
    if data.exists() and not data.is_dir():
        raise AdminError(f"{data} is not a directory\ncorrect `data` in [postgresql]")
    if data.exists() and (data.stat().st_uid or {x.name for x in data.iterdir()} - {"lost+found"}):
        return owner_of(data)
    uid, _, directory = state.changes.owner.partition(":")
    if directory == str(data):
        return DataOwner(int(uid))
    try:
        return DataOwner(os.getuid() or pwd.getpwnam("postgres").pw_uid)
    except KeyError:
        raise AdminError("there is no user postgres\ninstall the PostgreSQL server") from None


def is_owned(data: Path, owner: DataOwner) -> bool:
    return data.exists() and data.stat().st_uid == owner.uid


def inspect(data: Path) -> LocalData:
    """Describe the database in `data`. Raises AdminError if it holds other files, and OSError."""
    with suppress(FileNotFoundError):
        postmaster.find(data)  # this raises if the directory was renamed under its server
    for path in (data, data / "pg_wal"):
        if path.is_symlink() and not path.exists():
            raise AdminError(
                f"{path} is a link to the missing {path.readlink()}\nmount or create it"
            )
    if not any((data / name).exists() for name in ("base", "global")):
        known = (*clone.SERVER_ENTRIES, *clone.CONFIGURATION_FILES, *clone.NODE_DIRECTORIES)
        for entry in sorted(files.entries(data, "[!.]*")):
            if not any(
                map(entry.match, (*known, "*.log", markers.PREPARED_FILE, postmaster.LAST_START))
            ):
                raise AdminError(
                    f"{data} is neither empty nor a data directory: it contains {entry.name}\n"
                    "correct `data` in [postgresql], or move its contents away"
                )
        return LocalData(exists=any(files.entries(data / "pg_wal", "0*")))
    directories = data / "base", *files.entries(data / "base", "[0-9]*"), data / "pg_tblspc"
    names = (path.name for directory in directories for path in files.entries(directory))
    local = LocalData(
        exists=True,
        was_primary=not (data / markers.STANDBY_SIGNAL).exists(),
        is_running=postmaster.find(data) is not None,
        is_prepared=(data / markers.PREPARED_FILE).exists(),
        has_tables=any(name.isdecimal() and int(name) >= FIRST_USER_OID for name in names),
    )
    with suppress(OSError, ValueError):
        found = files.control_of(data)
        in_recovery = found.state in (
            control_data.SHUT_DOWN_IN_RECOVERY,
            control_data.IN_ARCHIVE_RECOVERY,
        )
        was_primary = local.was_primary or not (in_recovery or (data / files.BACKUP_LABEL).exists())
        timeline, _ = timelines.replayed_up_to(found)
        return local._replace(system=found.system, timeline=timeline, was_primary=was_primary)
    return local


def find(data: Path, owner: DataOwner, state: AdoptionFile, version: str = "") -> Installation:
    """Find the PostgreSQL binaries and configuration to use for the data directory `data`.

    If the directory has no PG_VERSION yet, the major version `version` is used, or by default any
    installed version. Raises AdminError, OSError, ValueError.
    """
    started = state.last_start()
    if (data / "PG_VERSION").exists():
        return installation.find(data, owner, started)
    packaged = (Path("/").glob(f"{path.format('*')[1:]}/postgres") for path in postmaster.PACKAGED)
    programs = [*started.command[:1], *(str(x) for found in packaged for x in sorted(found))]
    found: dict[str, Path] = {}
    for program in filter(None, [*programs, shutil.which("postgres")]):
        directory = Path(program).resolve().parent
        with suppress(AdminError):
            output = commands.run(program, "-V", popen_args=owner.popen_args({}))
            found.setdefault("".join(_version.findall(output)), directory)
    if not found:
        raise AdminError("no PostgreSQL server is installed here\ninstall the primary's version")
    if version and version not in found:
        raise AdminError(
            f"the primary runs PostgreSQL {version}, and this machine has {', '.join(found)}\n"
            f"install PostgreSQL {version}: a standby needs the same major version"
        )
    version = version or max(found)
    cluster = installation.debian_cluster(data, version)
    home = installation.DEBIAN / version / cluster if cluster else data
    config = home / installation.CONFIGURATION
    return Installation(
        data, owner, version, found[version], config, cluster, (), started.environment
    )


def create(data: Path, owner: DataOwner) -> None:
    """Make `data` a directory that PostgreSQL accepts. Raises AdminError, OSError."""
    with suppress(PermissionError):
        durable.make_directory(data)
    if not is_owned(data, owner):
        _create_as_root(data, owner)
    if data.stat().st_mode & 0o025:  # except for the bit of `lifecycle.block_starts`
        data.chmod(0o700)


def _create_as_root(data: Path, owner: DataOwner) -> None:
    """Create `data` and its parents as root, and give it to `owner`.

    Only links that root controls are followed, so the owner cannot choose the directory that it
    gets.
    """
    with as_root():
        directory = os.open("/", os.O_RDONLY)
        try:
            for count, name in enumerate(data.parts[1:], 2):
                with suppress(FileExistsError):
                    mask = os.umask(0o022)
                    try:
                        os.mkdir(
                            name, 0o700 if count == len(data.parts) else 0o755, dir_fd=directory
                        )
                    finally:
                        os.umask(mask)
                    os.fsync(directory)
                status, parent = os.fstat(directory), directory
                is_roots = status.st_uid == 0 and not status.st_mode & 0o022
                flags = os.O_RDONLY | os.O_DIRECTORY | (0 if is_roots else os.O_NOFOLLOW)
                directory = os.open(name, flags, dir_fd=parent)
                os.close(parent)
            if {*os.listdir(directory)} - {"lost+found"}:  # noqa: PTH208 a descriptor
                raise AdminError(f"{data} is not empty\ngive it to {owner.name}")
            os.fchown(directory, owner.uid, owner.gid)
        finally:
            os.close(directory)


# --- the configuration files

LOCATIONS: Final = {"hba_file": "pg_hba.conf", "ident_file": "pg_ident.conf"}
LOCAL_FILES: Final = (
    "start.conf",
    "pg_ctl.conf",
    "*.crt",
    "*.key",
    "*.pem",
    "*.keytab",
    "*pgpass*",
)
"""Files that are copied from the primary only if this node lacks them."""
_secret: Final = re.compile(
    r"^[^#\n]*(pass(?!word_encryption)|secret|token|key(?!_file)|://)", re.IGNORECASE | re.MULTILINE
)
DEPTH_MAX: Final = 10
FILE_SIZE_MAX: Final = 1 << 20
Writes = dict[Path, str | None]
"""The new content of each file; None for a directory."""
NodeSettings = Callable[[Mapping[str, str]], Mapping[str, str | None]]
"""A function from the primary's settings to those that must differ on this node."""


def read_settings(instance: Installation, writes: Writes) -> dict[str, str]:
    """Return the settings that the configuration files will have once `writes` are applied.

    A missing `include_dir` is added to `writes`, because the server would not start without it.
    """
    return dict([*_entries(instance.config, writes), *_entries(instance.data / AUTO_CONF, writes)])


def _text(file: Path, writes: Writes) -> str:
    return writes[file] or "" if file in writes else durable.read(file)


def _entries(file: Path, writes: Writes, depth: int = 0) -> Iterator[tuple[str, str]]:
    if depth > DEPTH_MAX:
        raise AdminError(f"{file} includes itself; remove that line")
    for line in settings.split_lines(_text(file, writes)):
        for name, value in settings.read(line).items():
            path = Path(os.path.normpath(file.parent / value))
            if name == "include_dir":
                if not path.is_dir():
                    writes[path] = None
                for one in sorted({*path.glob("*"), *(x for x in writes if x.parent == path)}):
                    if one.match("[!.]*.conf"):
                        yield from _entries(one, writes, depth + 1)
            elif name == "include" and path not in writes and not path.exists():
                raise AdminError(f"{file.name} includes {path}, which is missing here\ncopy it")
            elif name in ("include", "include_if_exists"):
                yield from _entries(path, writes, depth + 1)
            else:
                yield name, value


class StandbyConfiguration:
    """Builds and checks the configuration of a new standby. Methods raise AdminError.

    `export` is None if the primary's configuration cannot be read. `is_kept` is the option
    `--keep-configuration`.
    """

    def __init__(
        self,
        instance: Installation,
        export: ExportedConfiguration | None,
        node_settings: NodeSettings,
        *,
        is_kept: bool,
    ) -> None:
        self._instance = instance
        self._export = export
        self._node_settings = node_settings
        self._is_kept = is_kept
        self.modes: dict[Path, int] = {}
        """The permissions of the primary's files, by local path. No copy gets wider ones."""
        self.is_complete = True
        """False if the primary's postgresql.conf has turned out to be unavailable."""

    def check(self) -> None:
        """Check the configuration as far as it is known before the copy."""
        if self._is_kept and not self._instance.config.exists():
            raise AdminError(f"there is no {self._instance.config}\nomit --keep-configuration")
        if self._is_kept:
            values = read_settings(self._instance, {})
        else:
            inherited = self._export.settings if self._export else {}
            values = {name: self._relocated(value) for name, value in inherited.items()}
        changed = {**values, **self._node_settings(values)}
        self._check({name: value for name, value in changed.items() if value is not None}, None)

    def files(self, backup: Path) -> Writes:
        """Return the files to install with the base backup in the directory `backup`."""
        instance, auto = self._instance, self._instance.data / AUTO_CONF
        writes: Writes = {} if self._is_kept else self._inherited(backup)
        if mark := durable.read(backup / markers.PREPARED_FILE):
            writes[instance.data / markers.PREPARED_FILE] = mark
        self.is_complete = self._is_kept or instance.config in writes
        if not _text(instance.config, writes):
            raise AdminError(
                "the primary's configuration is outside its data directory, and cannot be read\n"
                f"run `quorumdog postgresql prepare` there, or copy it to {instance.config.parent}"
            )
        values = read_settings(instance, writes)
        if instance.config in writes:
            writes[instance.config] = self._with_locations(_text(instance.config, writes), values)
        changes = dict(self._node_settings(values))
        login = changes["primary_conninfo"] or ""
        changes["primary_conninfo"], passfile = conninfo.split_password(login, str(instance.data))
        if passfile:
            writes[instance.data / conninfo.PASSFILE] = passfile
        writes[auto] = settings.changed(
            settings.with_override(_text(auto, writes), "", None), changes
        )
        defaults = {name: None for name, value in changes.items() if value is None}
        for file, text in writes.items():
            if text and file.suffix == ".conf" and settings.read(text).keys() & defaults:
                writes[file] = settings.changed(text, defaults)
        self._check(read_settings(instance, writes), writes)
        writes = {x: text for x, text in writes.items() if not _is_present(x, text)}
        for path in writes:
            parent = next(filter(Path.exists, path.parents))
            if (
                not os.access(parent, os.W_OK, effective_ids=True)
                or path.is_dir()
                or path.is_mount()
            ):
                raise AdminError(
                    f"{instance.owner.name} cannot write {path}\n"
                    "allow that, or configure this server yourself and add --keep-configuration"
                )
        return writes

    def _inherited(self, backup: Path) -> Writes:
        instance, export, home = self._instance, self._export, self._instance.config.parent
        found = {}
        is_inside = not (export and export.files) and (backup / CONFIGURATION).exists()
        for entry in filter(clone.is_node_file, backup.iterdir()):
            for file in filter(_is_configuration, (entry, *entry.rglob("*"))):
                is_moved = is_inside and file.suffix == ".conf" and file.name != AUTO_CONF
                path = (home if is_moved else instance.data) / file.relative_to(backup)
                found[path] = os.fsdecode(file.read_bytes())
                self.modes[path] = file.stat().st_mode & 0o777
        if export:
            found |= {home / name: text for name, text in export.files.items()}
            self.modes |= {home / x: _assumed_mode(x, text) for x, text in export.files.items()}
        if (main := home / (export.config if export else CONFIGURATION)) in found:
            found[instance.config] = found.pop(main)
            self.modes[instance.config] = self.modes[main]
        return {
            path: self._relocated(text) if path.suffix == ".conf" else text
            for path, text in found.items()
            if not (path.exists() and (any(map(path.match, LOCAL_FILES)) or "-----BEGIN" in text))
        }

    def _relocated(self, text: str) -> str:
        """Replace the primary's directories with this node's."""
        if self._export is None:
            return text
        places = {self._export.home: str(self._instance.config.parent)}
        places[self._export.data] = str(self._instance.data)
        known = "|".join(map(re.escape, sorted(places, reverse=True)))
        return re.sub(rf"(?<![\w/.-])({known})(?![\w.-])", lambda found: places[found[1]], text)

    def _with_locations(self, text: str, values: Mapping[str, str]) -> str:
        """Add the paths of the data, pg_hba.conf and pg_ident.conf, which Debian's tools need."""
        data, home = self._instance.data, self._instance.config.parent
        wanted = {} if home == data else {x: str(home / file) for x, file in LOCATIONS.items()}
        wanted = {name: path for name, path in wanted.items() if name not in values}
        if values.get("data_directory", str(home)) != str(data):
            wanted["data_directory"] = str(data)
        return settings.changed(text, wanted) if wanted else text

    def _check(self, values: Mapping[str, str], writes: Writes | None) -> None:
        """Raise AdminError if a server with the settings `values` could not start here.

        Before the copy, `writes` is None, and files inside the server's directories are assumed to
        arrive with it.
        """
        instance = self._instance
        omitted = [instance.config.parent / x for x in self._export.omitted] if self._export else []
        needed = {name: values[name] for name in LOCATIONS if name in values}
        for name, value in (needed | requirements.tls_files(values)).items():
            path = instance.data / value
            is_inside = any(map(path.is_relative_to, (instance.data, instance.config.parent)))
            is_coming = is_inside and path not in omitted if writes is None else path in writes
            if not is_coming and not os.access(path, os.R_OK, effective_ids=True):
                raise AdminError(
                    f"{name} is {path}, which is missing here or unreadable for "
                    f"{instance.owner.name}\ninstall this node's file there, or add -c {name}=PATH"
                )
        for marker in list(instance.programs.parent.glob("lib*/plpgsql.so"))[:1]:
            for name, paths in requirements.preloaded_libraries(values, str(marker.parent)).items():
                if not any(Path(path).exists() for path in paths):
                    raise AdminError(
                        f"{name} in shared_preload_libraries is not installed here\n"
                        "install the same PostgreSQL packages as on the primary"
                    )
        self._provide_directories(values, {} if writes is None else writes)
        self._validate(values)

    def _provide_directories(self, values: Mapping[str, str], writes: Writes) -> None:
        data, owner = self._instance.data, self._instance.owner.name
        for name, value in requirements.writable_directories(values):
            path = Path(os.path.normpath(data / value))
            is_writable = path.is_relative_to(data)
            with suppress(PermissionError):
                is_writable |= os.access(clone.nearest_existing(path), os.W_OK, effective_ids=True)
            if not is_writable:
                raise AdminError(
                    f"{name} has {path}, which is missing here or not writable for {owner}\n"
                    f"run `install -d -o {owner} {path}`, or add -c {name}=PATH"
                )
            writes[path] = None

    def _validate(self, values: Mapping[str, str]) -> None:
        with TemporaryDirectory(prefix="quorumdog-") as scratch:
            flat = settings.changed("", {**values, "data_directory": None})
            Path(scratch, CONFIGURATION).write_text(flat, "utf-8", "surrogateescape")
            Path(scratch, AUTO_CONF).touch()
            try:
                self._instance.run("postgres", "-D", scratch, "-C", "port")
            except ExitStatusError as error:
                causes = re.findall(r"LOG: +(.*?)(?: in file .*)?$", error.output, re.MULTILINE)
                raise AdminError(
                    f"the server would not start here: {'; '.join(causes) or error}\n"
                    "install what is missing, such as a locale, or add -c NAME=VALUE"
                ) from None

    def back_up(self, writes: Writes) -> Path | None:
        """Save the files that `writes` replace; return where, if there are any."""
        instance = self._instance
        replaced = [path for path in writes if path.is_file()]
        if not replaced:
            return None
        instance.make_workspace()
        target = files.workspace(instance.data) / time.strftime("configuration-%Y%m%d-%H%M%S")
        for path in replaced:
            home = instance.data if path.is_relative_to(instance.data) else instance.config.parent
            copy = target / path.relative_to(home)
            durable.make_directory(copy.parent)
            durable.write(copy, path.read_bytes())
        return target


def _assumed_mode(name: str, text: str) -> int:
    """Return the permissions for an exported file, whose own are not visible through SQL.

    It is private, except for configuration without secrets: Debian's tools read that as any user.
    """
    if name.endswith(".conf") and not _secret.search(text):
        return 0o644
    return 0o700 if text.startswith("#!") else 0o600


def _is_configuration(file: Path) -> bool:
    """Return True if `file` may be configuration: any small file that is not a log.

    Files that pg_hba.conf or an `include` refers to can have any name.
    """
    if any(map(file.match, clone.CONFIGURATION_FILES)):
        return file.is_file()
    logs = "log", "logfile", "*log/*", "*.log", "*.log.*", "*.csv", "current_logfiles", "*-tmp"
    return file.is_file() and not any(map(file.match, logs)) and file.stat().st_size < FILE_SIZE_MAX


def _is_present(path: Path, text: str | None) -> bool:
    with suppress(IsADirectoryError):
        return path.exists() and durable.read(path) == text
    return text is None
