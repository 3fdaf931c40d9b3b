"""The files in a data directory that belong to the node: configuration, keys, links and logs.

`pg_rewind` replaces them with the primary's, so they are first backed up next to the data
directory. The backup is created and removed by atomic renames. So if a backup exists, it is
complete and must still be restored.
"""

import os
from fnmatch import fnmatch
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import diverged_wal
from watchdog.resources.postgresql.admin import durable
from watchdog.resources.postgresql.admin.installation import Installation

SERVER: Final = (
    *("base", "global", "pg_commit_ts", "pg_dynshmem", "pg_logical", "pg_multixact", "pg_notify"),
    *("pg_replslot", "pg_serial", "pg_snapshots", "pg_stat", "pg_stat_tmp", "pg_subtrans"),
    *("pg_tblspc", "pg_twophase", "pg_wal", "pg_xact", "pgsql_tmp*", "PG_VERSION", "*.signal"),
    *("backup_label*", "backup_manifest", "tablespace_map*", "postmaster.pid", "promote"),
    *("lost+found", "core", "core.[0-9]*", ".s.PGSQL.*"),
)
"""Data directory entries that are never node-specific, and so are not backed up for `pg_rewind`."""
CONFIGURATION: Final = ("*.conf", "*.crt", "*.key", "*.pem", "*.crl", "*.keytab", "*pgpass*")
"""A directory that contains such a file is node-specific. Any other unknown directory may be an
extension's data."""
DIRECTORIES: Final = ("conf.d", "log", "pg_log")
PATH_SETTINGS: Final = ("log_directory", "hba_file", "ssl_cert_file", "ssl_key_file")


def names(instance: Installation) -> set[str]:
    """Return the node-specific entries of the data directory: configuration, keys, links, logs."""
    configured = set()
    if instance.config.exists() and (instance.data / "base").exists():
        configured = {_entry_of(instance, setting) for setting in PATH_SETTINGS}
    return {
        entry.name
        for entry in instance.data.glob("*")
        if is_node_file(entry) or (entry.name in configured and not _matches(entry, SERVER))
    }


def is_node_file(entry: Path) -> bool:
    """Return True if a data directory entry is specific to the node, going by its name and type."""
    if _matches(entry, SERVER):
        return False
    if entry.is_symlink() or not entry.is_dir() or entry.name in DIRECTORIES:
        return True
    return _has_configuration(entry)


def _has_configuration(directory: Path) -> bool:
    return any(_matches(file, CONFIGURATION) for file in directory.rglob("*"))


def _matches(path: Path, patterns: tuple[str, ...]) -> bool:
    return any(fnmatch(path.name, pattern) for pattern in patterns)


def _entry_of(instance: Installation, setting: str) -> str:
    path = os.path.relpath(instance.data / instance.setting(setting), instance.data)
    return path.partition("/")[0]


def backup_of(data: Path) -> Path:
    """Return the directory in which configuration, keys and logs are saved during `pg_rewind`."""
    return diverged_wal.workspace(data) / diverged_wal.NODE_FILES


def save(instance: Installation) -> None:
    """Back up the node's configuration, keys and logs, and make them safe to overwrite."""
    instance.make_workspace()
    backup = backup_of(instance.data)
    own = [instance.data / name for name in sorted(names(instance))]
    logs = instance.data / _entry_of(instance, "log_directory")
    # Logs can be large, and pg_rewind needs none of them: they are moved rather than copied.
    moved = logs if logs in own and not logs.is_mount() and not _has_configuration(logs) else None
    unfinished = backup.with_suffix(".tmp")
    durable.remove(unfinished)
    unfinished.mkdir()
    try:
        for entry in own:
            durable.copy(entry, unfinished / entry.name, may_link=entry == moved)
        durable.sync(unfinished)
        durable.rename(unfinished, backup)
    finally:
        durable.remove(unfinished)
    for entry in own:
        (durable.remove if entry == moved else _make_plain)(entry)


def _make_plain(path: Path) -> None:
    """Replace symlinks and read-only files with writable copies.

    `pg_rewind` fails on a read-only file, and would overwrite a symlink's target. The files cannot
    simply be removed, because `pg_rewind` may need them to log in to the primary.
    """
    if path.is_symlink():
        target = path.resolve()
        path.unlink()
        if target.is_file() or (target.is_dir() and _has_configuration(target)):
            durable.copy(target, path)
    if path.is_dir():
        for entry in list(path.iterdir()):
            _make_plain(entry)
    elif path.is_file() and not os.access(path, os.W_OK, effective_ids=True):
        content = path.read_bytes()
        path.unlink()
        path.write_bytes(content)


def restore(data: Path) -> None:
    """Restore the configuration, keys and logs saved before `pg_rewind`; remove the primary's."""
    backup = backup_of(data)
    if not backup.exists():
        return
    for entry in list(data.iterdir()):
        if is_node_file(entry) and not os.path.lexists(backup / entry.name):
            durable.remove(entry)
    for entry in backup.iterdir():
        _put_back(entry, data / entry.name)
    durable.sync(data)
    discard(data)


def _put_back(saved: Path, target: Path) -> None:
    if target.is_symlink() or not target.is_mount():
        durable.remove(target)
        durable.copy(saved, target, may_link=True)
        return
    for entry in saved.iterdir():
        _put_back(entry, target / entry.name)
    durable.sync(target)


def discard(data: Path) -> None:
    backup = backup_of(data)
    if backup.exists():
        durable.rename(backup, backup.with_suffix(".tmp"))
        durable.remove(backup.with_suffix(".tmp"))
