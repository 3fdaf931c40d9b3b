"""Takes control of how the server is started ("adoption"), so that no boot revives an old primary.

A running server is not interrupted. Every change is recorded, and undone when the configuration no
longer has `failover = "auto"`.
"""

import os
import re
from collections.abc import Iterator
from contextlib import chdir, contextmanager
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import files, markers, postmaster
from watchdog.resources.postgresql.admin import (
    durable,
    installation,
    lifecycle,
    maintenance,
    rejoin,
)
from watchdog.resources.postgresql.admin.commands import (
    AdminError,
    DataOwner,
    as_root,
    inspect_process,
    owner_of,
    run,
)
from watchdog.resources.postgresql.admin.installation import (
    ADOPTION_FILE,
    DEBIAN,
    AdoptionFile,
    Installation,
    LastStart,
)
from watchdog.resources.postgresql.admin.permit import JobPermit
from watchdog.resources.postgresql.rules.control_data import CONTROL_FILE

START: Final = "start.conf"
_auto: Final = re.compile(r"^([ \t]*)auto\b", re.MULTILINE)
_manual: Final = re.compile(r"^([ \t]*)manual\b", re.MULTILINE)
_not_inherited: Final = re.compile(
    r"PG(DATA|HOST|HOSTADDR|SERVICE|LOCALEDIR|_GRANDPARENT_PID|_OOM_.*)|(OLD)?PWD|HOME|SHLVL|_"
    r"|NOTIFY_SOCKET|INVOCATION_ID|JOURNAL_STREAM|(SYSTEMD|WATCHDOG|LISTEN|XDG|SSH|SUDO)_.*"
)
"""Environment variables not passed to the next start: they describe one start or login, or would
redirect a connection."""


@contextmanager
def opened(data: Path, state: AdoptionFile, *, may_repair: bool = True) -> Iterator[Installation]:
    """Yield the server's installation, while acting as the owner of its data directory.

    With `may_repair`, an interrupted rewind or clone is finished or undone first.
    """
    owner = pinned_owner(data, state)
    os.chdir("/")
    with owner.privileges():
        maintenance.require_unused(data, maintenance.CREATING)
        if may_repair:
            rejoin.finish_interrupted(data, state)
        _cancel_exclusive_backup(data, state)
        with chdir(data):  # paths in primary_conninfo and restore_command may be relative
            yield installation.find(data, owner, state.last_start())


def _cancel_exclusive_backup(data: Path, state: AdoptionFile) -> None:
    """Rename a leftover exclusive `backup_label`, as a clean shutdown of version 13 or 14 does.

    With that label a standby waits for the end of the backup, and never accepts a connection.
    """
    label = state.changes.backup_label
    if label and label == files.backup_label_id(data) and postmaster.find(data) is None:
        durable.rename(data / files.BACKUP_LABEL, data / f"{files.BACKUP_LABEL}.old")


def pinned_owner(data: Path, state: AdoptionFile) -> DataOwner:
    """Return the data directory's owner. Raises AdminError if it is not the one recorded earlier.

    Without this check, the owner could swap the directory and so choose whom programs run as.
    """
    old = rejoin.beside(data, rejoin.OLD)
    owner = owner_of(old if old.exists() and not data.exists() else data)
    uid, _, directory = state.changes.owner.partition(":")
    if directory == str(data) and uid != str(owner.uid):
        raise AdminError(
            f"the owner of {data} has changed from uid {uid} to {owner.uid}; if that is intended, "
            f'remove "owner" from {ADOPTION_FILE} in data_dir'
        )
    if directory not in ("", str(data)):
        state.remember_start(LastStart([], {}))
        state.update(unit="", guarded="")  # after a major upgrade, they belong to the old server
    state.update(owner=f"{owner.uid}:{data}")
    return owner


def adopt(instance: Installation, state: AdoptionFile, node: str, permit: JobPermit) -> None:
    """Disable the server's automatic starts. Raises AdminError, OSError.

    Each change is recorded before it is made. A stopped server that no job has seen running may be
    the cluster's only server, so it is left alone until a primary of its database is recorded. The
    keeper does not wait for the first job, but it stores that record before the server gets the
    VIPs, and before a pause lifts the start lock.

    Without a permit, a stopped server's data is left alone, including its start lock.
    """
    found = postmaster.find(instance.data)
    if found is None:
        if not markers.is_being_restored(instance.data) and _claim(instance, state, node):
            if permit.is_valid():
                lifecycle.mark_standby(instance.data)
            _guard_boot(instance, state)
        if state.changes.unit and lifecycle.SYSTEMD.exists():
            lifecycle.forget_failure(state.changes.unit)
        return
    label = files.backup_label_id(instance.data)
    is_own_label = label and postmaster.is_up(instance.data)  # a restored one is gone by then
    state.update(data=str(instance.data), node=node, backup_label=label if is_own_label else "")
    lifecycle.override_settings(instance, {})
    markers.remove_unused_signal(instance.data)
    command = postmaster.last_start(instance.data, instance.owner.uid)
    state.remember_start(LastStart(command, environment_of(found.pid)))
    if lifecycle.SYSTEMD.exists():
        _take_unit(state, found.pid)
    _guard_boot(instance, state)


def guard(data: Path, state: AdoptionFile, node: str) -> None:
    """Disable the autostart of a primary that has stopped before its adoption, during a pause.

    The data is not touched, because its operator may restart or restore it now.
    """
    if state.changes.guarded or not (data / CONTROL_FILE).exists():
        return
    owner = pinned_owner(data, state)
    with owner.privileges():
        instance = installation.find(data, owner, LastStart([], {}))
        if _claim(instance, state, node):
            _guard_boot(instance, state)


def _claim(instance: Installation, state: AdoptionFile, node: str) -> bool:
    """Record a stopped server as adopted if its database has a primary; return whether it is."""
    primary = None if state.changes.data else state.recorded_primary(node)
    if primary and primary.system == files.control_of(instance.data).system:
        state.update(data=str(instance.data), node=node)
    return bool(state.changes.data)


def environment_of(pid: int) -> dict[str, str]:
    text = inspect_process(pid, Path(f"/proc/{pid}/environ").read_bytes).decode(errors="replace")
    pairs = (entry.partition("=") for entry in text.split("\0"))
    return {
        name: value
        for name, _, value in pairs
        if name.isidentifier() and not _not_inherited.fullmatch(name)
    }


def _take_unit(state: AdoptionFile, pid: int) -> None:
    """Record the systemd unit whose main process is the postmaster `pid`; disable its autostart."""
    unit = lifecycle.unit_containing(pid)
    properties = lifecycle.unit_state(unit) if unit else {}
    if unit:
        lifecycle.stop_after_quorumdog(unit)
    is_starting = unit == state.changes.unit and properties.get("ActiveState") == "activating"
    is_main = properties.get("MainPID") == str(pid) or is_starting
    if not is_main or unit.startswith(lifecycle.OWN_UNIT):  # started in a login, by cron or by us
        state.update(unit="")
        return
    state.update(unit=unit)
    lifecycle.keep_down(unit, properties)
    if properties["UnitFileState"] == "enabled":
        state.update(disabled=unit)
        run("systemctl", "disable", unit)


def _guard_boot(instance: Installation, state: AdoptionFile) -> None:
    """Prevent a boot from starting the server as a primary, even as a unit's dependency."""
    if lifecycle.SYSTEMD.exists():
        unit = state.changes.guarded or state.changes.unit or lifecycle.configured_unit(instance)
        if unit:
            state.update(guarded=unit)
            lifecycle.guard_unit(unit, instance.data)
    file = DEBIAN / instance.version / instance.cluster / START
    if instance.cluster and _auto.search(durable.read(file)):
        state.update(start_conf=str(file))
        _replace(file, _auto, "manual")


def undo(state: AdoptionFile) -> None:
    """Restore the server's settings, automatic starts and restarts. Raises AdminError, OSError."""
    changes = state.changes
    uid = changes.owner.partition(":")[0]
    if uid or changes.start_conf:
        with as_root():
            owner = DataOwner(int(uid)) if uid else owner_of(Path(changes.data))
        with owner.privileges():
            if changes.start_conf:
                _replace(Path(changes.start_conf), _manual, "auto")
            if changes.data:
                lifecycle.set_archive_suspended(Path(changes.data), is_suspended=False)
                _remove_start_lock(Path(changes.data))
                lifecycle.restore_settings(Path(changes.data), state.suspended_delay())
    if changes.disabled:
        run("systemctl", "enable", changes.disabled)
    if changes.guarded:
        lifecycle.unguard_unit(changes.guarded)
    if changes.unit:
        lifecycle.allow_restarts(changes.unit)
        lifecycle.remove_stop_order(changes.unit)
    if changes.half_done:  # a later adoption must still know of the unfinished pg_rewind
        state.update(start_conf="", disabled="", guarded="")
    else:
        state.remove()


def _remove_start_lock(data: Path) -> None:
    """Allow starts again. A stopped primary may have been replaced, so it becomes a standby."""
    if markers.is_start_locked(data):
        lifecycle.mark_standby(data)
        markers.unlock_starts(data)


def _replace(file: Path, old: re.Pattern[str], new: str) -> None:
    text = durable.read(file)
    if old.search(text):
        durable.write(file, old.sub(rf"\g<1>{new}", text))
        if lifecycle.SYSTEMD.exists():
            run("systemctl", "daemon-reload")  # Debian's unit generator reads start.conf
