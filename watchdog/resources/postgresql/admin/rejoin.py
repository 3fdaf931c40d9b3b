"""Makes the server a standby that can follow the primary, with the least destructive repair.

`StandbyStarter` decides whether a start is enough. Otherwise `DataRebuild` runs `pg_rewind`, or
re-clones the data.

Data is discarded only after comparison with a server that has just proved to be a primary of the
same database cluster, and to have all its tablespaces.

If a job is interrupted, the next job finds enough on disk to finish or undo the interrupted step.
At no moment can the server be started as a primary, or on half-written data.

A job that loses its `permit` kills its rewind or copy. A server may be used during a copy, so that
replaces the data only if `pg_control` has not changed.

An operator may have copied a backup over the half-written data that an earlier job has left, and
nothing proves otherwise. So a re-clone sets such data aside instead of deleting it.
"""

import json
import os
import signal
from collections.abc import Iterator
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import Any, Final

from watchdog.resources.postgresql import files, markers, postmaster, volumes
from watchdog.resources.postgresql.admin import (
    clone,
    commands,
    completeness,
    durable,
    kept_files,
    last_wal,
    lifecycle,
    local_wal,
    permit,
    rewind_mark,
    source,
    torn_record,
    trigger_file,
)
from watchdog.resources.postgresql.admin.commands import AdminError, ProgressCallback
from watchdog.resources.postgresql.admin.installation import AdoptionFile, Installation
from watchdog.resources.postgresql.admin.local_wal import LocalWal, RebuildCause
from watchdog.resources.postgresql.admin.source import ForeignClusterError, SourceServer
from watchdog.resources.postgresql.files import BACKUP_LABEL
from watchdog.resources.postgresql.rules import requirements
from watchdog.resources.postgresql.rules.actions import RejoinStep
from watchdog.resources.postgresql.rules.archive import (
    ARCHIVE_HUNG_S,
    ARCHIVE_SLOW_S,
    SUSPENDED_RESTORE,
)
from watchdog.resources.postgresql.rules.control_data import CONTROL_FILE, IN_PRODUCTION, SHUT_DOWN
from watchdog.resources.postgresql.rules.server import IS_STREAMING
from watchdog.resources.postgresql.rules.timelines import history_name, last_shared, replayed_up_to
from watchdog.system import bounded

NEW: Final = ".quorumdog-new"
OLD: Final = ".quorumdog-old"
"""Version 0.2.0 staged a clone beside the data directory, with these suffixes."""
HALF_DONE: Final = "an earlier pg_rewind did not finish, so the data must be re-cloned"
OVERWRITTEN: Final = "files were copied over an unfinished clone, so the data must be re-cloned"
BY_HAND: Final = "run `quorumdog postgresql clone` on that node"
ALL_WAL: Final = "1000GB"
"""The `wal_keep_size` during crash recovery: `pg_rewind` reads the WAL back to the last common
checkpoint."""
NO_POSTMASTER: Final = {
    "hba_file": "/nonexistent/quorumdog-is-rewinding-this-server",
    "superuser_reserved_connections": "262143",
}
"""Deliberately invalid settings that keep anyone from starting the server during the crash recovery
before `pg_rewind`. That recovery runs in single-user mode, which ignores them."""
CONFIG_OPTION_SINCE: Final = 15


def beside(data: Path, suffix: str) -> Path:
    return data.with_name(data.name + suffix)


def finish_interrupted(data: Path, state: AdoptionFile, *, is_own: bool = False) -> None:
    """Finish or undo an interrupted rewind or re-clone. Half-rewound data remains unstartable.

    `is_own` means that this job began the rewind, so no operator has had the data since.
    """
    commands.kill_orphans(data)
    if not data.exists():
        durable.rename(beside(data, OLD), data)
    if postmaster.find(data) is not None:
        return
    if clone.node_files_backup(data).exists():
        if markers.is_restored_backup(data):
            return
        _restore_identity(data)
        if not is_own and (state.changes.half_done or rewind_mark.is_replaced(data)):
            kept_files.set_aside(data, [*filter(clone.is_node_file, files.entries(data))])
        lifecycle.mark_standby(data)
        clone.restore_node_files(data)
    rewind_mark.remove(data)
    if clone.is_overwritten(data):
        state.update(half_done=OVERWRITTEN)
        clone.remove_journal(data)
    if clone.is_staged(data):
        clone.install(data, lambda: state.update(half_done=""))
    if not state.changes.half_done:
        lifecycle.allow_starts(data)


def has_leftovers(data: Path) -> bool:
    paths = data / clone.STAGE, clone.node_files_backup(data), beside(data, OLD), beside(data, NEW)
    return any(path.exists() for path in paths)


def remove_leftovers(data: Path) -> None:
    """Remove the data that a re-clone replaced. Call once the server is consistent again."""
    if volumes.fault_of(data) is not None:
        return
    clone.remove_stage(data)
    clone.discard_node_files(data)
    for suffix in (OLD, NEW):
        durable.remove(beside(data, suffix))


def _raw_control(data: Path) -> bytes | None:
    """Return `pg_control` unparsed, because an interrupted rewind may have damaged it."""
    with suppress(FileNotFoundError):
        return bounded.read_bytes(data / CONTROL_FILE)
    return None


def _identity_files(data: Path) -> Iterator[tuple[Path, Path]]:
    """Yield the files that a re-clone needs, each with the path of its copy during a rewind."""
    for file in (data / CONTROL_FILE, data / "PG_VERSION"):
        yield file, files.workspace(data) / f"saved-{file.name}"


def _restore_identity(data: Path) -> None:
    """`pg_rewind` empties a file before it fetches it."""
    for file, saved in _identity_files(data):
        if not saved.exists():
            continue
        if file.exists() and not file.stat().st_size and not rewind_mark.is_replaced(data):
            file.write_bytes(bounded.read_bytes(saved))  # in place, which keeps the mark
            durable.sync(file)
        saved.unlink()


class DataRebuild:
    """One attempt to rewind or re-clone the data. `allowed` is the value of the `rejoin` option."""

    def __init__(
        self,
        instance: Installation,
        source: SourceServer,
        state: AdoptionFile,
        allowed: str,
        on_progress: ProgressCallback,
    ) -> None:
        self._instance = instance
        self._source = source
        self._state = state
        self._allowed = allowed
        self._on_progress = on_progress
        self._may_hold_restore = bool(state.changes.half_done)

    def run(self, cause: RebuildCause) -> None:
        """Stop the server, then rewind or re-clone its data. Raises AdminError, OSError."""
        instance = self._instance
        if self._allowed == "off":
            raise AdminError(f'{cause.text}, and rejoin = "off"; {BY_HAND}')
        self._require_tablespace_directories()
        completeness.require_complete_source(instance, self._source)
        obstacle = self._rewind_obstacle(cause)
        if obstacle:
            self._require_clone(obstacle)
        self._on_progress(RejoinStep.STOP.report("the server is being stopped"))
        self._source.require_unreplaced()
        permit.require()
        lifecycle.stop(instance.data)
        permit.require()
        clone.restore_node_files(instance.data)  # left beside a restore that is now discarded
        # A restarted keeper knows nothing of this job, and may have promoted the server until now.
        self._source.require_unreplaced()
        if cause.diverged_at is not None:
            self._on_progress(RejoinStep.SAVE_WAL.report("the diverged WAL is being saved"))
            local_wal.save_diverged_wal(instance, LocalWal(instance), cause.diverged_at)
        obstacle = obstacle or self._try_rewind(cause.diverged_at or 0)
        if not obstacle:
            return
        control = _raw_control(instance.data)
        permit.require()
        backup = self._require_clone(obstacle)
        self._on_progress(RejoinStep.COPY.report("pg_basebackup copies the data"))
        try:
            with backup.staged(self._report_copy):
                if _raw_control(instance.data) != control:
                    raise AdminError("the data was used or replaced during the copy, so it is kept")
                permit.require()
                self._commit(backup, control)
        except AdminError as error:
            raise AdminError(f"{error} (and no pg_rewind: {obstacle})") from None
        finish_interrupted(instance.data, self._state)

    def _commit(self, backup: clone.BaseBackup, control: bytes | None) -> None:
        try:
            backup.commit({}, {}, keeps_old=self._may_hold_restore)
        except permit.JobCancelledError:
            if _raw_control(self._instance.data) == control:
                finish_interrupted(self._instance.data, self._state)  # this allows starts again
            raise

    def _report_copy(self, done: int, total: int) -> None:
        text = f"pg_basebackup copies the data: {100 * done // max(total, 1)}% of {total >> 20} MiB"
        self._on_progress(RejoinStep.COPY.report(text))

    def _require_tablespace_directories(self) -> None:
        """Raise AdminError if a new tablespace has no writable directory, as without its mount."""
        for oid, directory in self._source.tablespaces().items():
            is_new = not os.path.lexists(self._instance.data / "pg_tblspc" / oid)
            if is_new and not os.access(directory, os.W_OK, effective_ids=True):
                raise AdminError(
                    f"the primary has a new tablespace in {directory}; create that directory, "
                    f"owned by {self._instance.owner.name}"
                )

    def _require_clone(self, obstacle: str) -> clone.BaseBackup:
        if self._allowed == "rewind":
            raise AdminError(f'{obstacle}; set rejoin = "copy", or {BY_HAND}')
        completeness.local_damage(self._instance)  # a volume may have vanished during the job
        instance, own = self._instance, volumes.tablespace_links(self._instance.data)
        if (instance.data / clone.INSTALLED).exists():  # no copy has become consistent yet
            clone.discard_unfinished(instance.data)
        else:
            clone.remove_stage(instance.data)
        try:
            tablespaces = clone.place_tablespaces(instance, self._source.tablespaces() or own, own)
            return clone.BaseBackup(instance, self._source, tablespaces)
        except AdminError as error:
            raise AdminError(f"{error} (and no pg_rewind: {obstacle})") from None

    def _rewind_obstacle(self, cause: RebuildCause) -> str:
        if not cause.is_rewindable:
            return cause.text
        if not files.control_of(self._instance.data).can_rewind:
            return "pg_rewind needs checksums, or wal_log_hints = on before the divergence"
        try:
            self._source.require_privileges()
            if path := next(clone.lost_in_rewind(self._instance, self._source), None):
                return f"pg_rewind would delete {path}"
            self._on_progress(RejoinStep.COPY.report("it waits for a checkpoint on the primary"))
            self._source.wait_for_checkpoint()
        except AdminError as error:
            return str(error)
        return ""

    def _try_rewind(self, fork: int) -> str:
        """Run `pg_rewind`, and return why it failed; "" on success."""
        try:
            self._rewind(fork)
        except (AdminError, OSError) as error:
            return str(error)
        finally:
            self._require_same_data()
            finish_interrupted(self._instance.data, self._state, is_own=True)
        return ""

    def _require_same_data(self) -> None:
        if rewind_mark.is_replaced(self._instance.data):
            raise permit.JobCancelledError(
                "the data was replaced during a rewind, which may have damaged it; restore it again"
            )

    def _rewind(self, fork: int) -> None:
        instance, source, wal = self._instance, self._source, LocalWal(self._instance)
        replayed_timeline, _ = replayed_up_to(wal.control)
        if (instance.data / BACKUP_LABEL).exists() or replayed_timeline != wal.timeline:
            raise AdminError("the server has not replayed far enough for pg_rewind")
        args = ["--no-ensure-shutdown", "-D", str(instance.data)]
        args += [f"--source-server={source.login.database}"]
        if wal.restore_command and int(instance.version) >= CONFIG_OPTION_SINCE:
            args += ["--restore-target-wal", f"--config-file={instance.config}"]
        elif wal.restore_command and instance.config.parent == instance.data:
            args += ["--restore-target-wal"]
        permit.require()
        clone.remove_stage(instance.data)
        permit.require()
        clone.save_node_files(instance)
        permit.require()
        if wal.control.state != SHUT_DOWN:
            self._recover(wal)
        lifecycle.block_starts(instance.data)  # pg_rewind deletes standby.signal
        self._on_progress(
            RejoinStep.COPY.report("pg_rewind compares the data with that of the primary")
        )
        # A failed dry run leaves the data intact, whereas a failed rewind forces a re-clone.
        source.transfer("pg_rewind", *args, "--dry-run")
        self._on_progress(RejoinStep.COPY.report("pg_rewind rewinds the data"))
        if not completeness.require_complete_source(instance, source):
            raise AdminError("cannot inspect the primary's tablespaces")
        volumes.require_complete(instance.data)
        permit.require()
        kept_files.before_rewind(instance, source, clone.unknown_directories(instance), fork)
        volumes.forget_tablespaces(instance.data)  # pg_rewind might delete a stamp first
        for file, saved in _identity_files(instance.data):
            durable.write(saved, bounded.read_bytes(file))
        permit.require()
        self._require_same_data()
        self._state.update(half_done=HALF_DONE)
        rewind_mark.add(instance.data, has_stamp=False)
        with (
            permit.finishing(),
            permit.enforcing(self._require_same_data),
            LocalWal(instance).preserving(fork),
        ):
            source.transfer("pg_rewind", *args)
            self._require_same_data()
        local_wal.forget_inherited_ready_files(instance.data)
        rewind_mark.add(instance.data)
        self._state.update(half_done="")
        if not (instance.data / BACKUP_LABEL).exists():
            raise AdminError("pg_rewind found nothing to rewind")

    def _recover(self, wal: LocalWal) -> None:
        """Replay all local WAL and write a checkpoint: `pg_rewind` reads the timeline from it."""
        instance = self._instance
        self._on_progress(RejoinStep.COPY.report("the server recovers before pg_rewind"))
        # These settings are undone when the node's files are restored.
        lifecycle.change_settings(instance, NO_POSTMASTER)
        # Single-user mode is for primaries.
        for name in (markers.STANDBY_SIGNAL, markers.RECOVERY_SIGNAL):
            (instance.data / name).unlink(missing_ok=True)
        args = ["--single", *instance.location_args, "-c", f"wal_keep_size={ALL_WAL}", "template1"]
        postgres = instance.program("postgres")
        commands.run_while_progressing(postgres, *args, popen_args=instance.popen_args())
        if files.control_of(instance.data).checkpoint < wal.control.min_recovery:
            self._state.update(half_done=HALF_DONE)
            raise AdminError("its WAL ends before the data is consistent")


# --- choosing the repair, and starting the standby

TARGET: Final = "recovery_target_timeline"
TARGET_ACTION: Final = "recovery_target_action"
LATEST: Final = "latest"
CONSISTENT_S: Final = 300.0
"""How long to wait for a re-cloned server to become consistent before the old data is removed.
After a timeout, a later job removes it."""
STATUS: Final = f"""
SELECT json_build_object(
    'streams', {IS_STREAMING},
    'position', greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0',
    'settings', json_object_agg(name, setting))
FROM pg_settings WHERE name LIKE 'max%' OR name IN ('{TARGET}', 'restore_command')
"""  # noqa: S608 only a constant is inserted


class StandbyStarter:
    """Starts or repairs the local server as a standby of the address `primary` ("" for none).

    `allowed` is the `rejoin` option: which of `pg_rewind` and `pg_basebackup` may be used.
    """

    def __init__(
        self,
        instance: Installation,
        state: AdoptionFile,
        node: str,
        primary: str,
        allowed: str,
        on_progress: ProgressCallback,
    ) -> None:
        self._instance = instance
        self._state = state
        self._node = node
        self._primary = primary
        self._allowed = allowed
        self._on_progress = on_progress
        self._is_archive_down = False

    def start(self) -> None:
        """Start a server that is down, or repair a running standby that cannot stream."""
        if why := self._damage():
            self._replace_damaged(why)
        elif postmaster.find(self._instance.data) is None:
            self._start_stopped()
        elif self._is_standby():
            self._repair_running()

    def rejoin(self) -> None:
        """Turn a server that may have been promoted into a standby without diverged WAL."""
        instance = self._instance
        if self._state.changes.half_done:
            self._replace_damaged(self._damage())
            return
        self._stop_for_rejoin()
        permit.require()
        self._forget_recovery_target()
        if why := self._damage():
            self._replace_damaged(why)
            return
        wal = self._replayable_wal()
        last, source = last_wal.find(instance, wal), self._source()
        cause = local_wal.hidden_fork(wal, source, was_promoted=True)
        cause = cause or local_wal.divergence(wal, source) or last_wal.loss(wal, source, last)
        has_written = (
            wal.control.state == IN_PRODUCTION and not (instance.data / BACKUP_LABEL).exists()
        )
        if cause is None and has_written and wal.timeline == source.timeline:
            text = f"both servers have written on timeline {wal.timeline}"
            cause = RebuildCause(text, wal.control.checkpoint)
        self._follow(source, cause)

    def _stop_for_rejoin(self) -> None:
        """An old primary stops even if the new one is unreachable, or the job is cancelled now.

        A postmaster that ran while the job had its permit is not part of a later restore.
        """
        data = self._instance.data
        primary = None if self._is_standby() else postmaster.find(data)
        permit.require()
        try:
            with permit.enforcing(None) if primary else nullcontext():
                self._source()
            permit.require()
        except ForeignClusterError:
            raise  # a server of another database cluster is not ours to stop
        except (AdminError, permit.JobCancelledError):
            found = postmaster.find(data)
            if not (primary and found and found.pid == primary.pid):
                permit.require()
            if not self._is_standby():
                lifecycle.stop(data)
            raise
        self._on_progress(RejoinStep.STOP.report("the server is being stopped"))
        lifecycle.stop(data)

    def _forget_recovery_target(self) -> None:
        """Remove what a point-in-time recovery has left, at which a standby would stop replay."""
        (self._instance.data / markers.RECOVERY_SIGNAL).unlink(missing_ok=True)
        lifecycle.change_settings(self._instance, dict.fromkeys(requirements.RECOVERY_SETTINGS))

    def _replayable_wal(self) -> LocalWal:
        """Return the WAL of the stopped server, after deleting its `unfinished_segment`."""
        instance = self._instance
        wal = LocalWal(instance)
        if wal.unfinished_segment() is None:
            return wal
        lifecycle.kill_orphaned_backends(instance.data)  # a WAL receiver may still be writing
        if file := LocalWal(instance).unfinished_segment():
            permit.require()
            file.unlink()
            durable.sync(file.parent)
        return LocalWal(instance)

    def _source(self) -> SourceServer:
        instance = self._instance
        system = files.control_of(instance.data).system
        return SourceServer(instance, source.login_settings(instance), self._primary, system)

    def _is_standby(self) -> bool:
        return (self._instance.data / markers.STANDBY_SIGNAL).exists()

    def _damage(self) -> str:
        """Return why only a re-clone can repair the data. Raises AdminError without a volume."""
        return completeness.local_damage(self._instance) or self._state.changes.half_done

    def _replace_damaged(self, why: str) -> None:
        if not self._primary:
            raise AdminError(f"{why}; a re-clone needs a running primary")
        wal, source = LocalWal(self._instance), self._source()
        self._require_no_rollback(wal, RebuildCause(why))
        # Version 0.2.0 did not save the WAL first, but some of it may be left.
        fork = last_shared(wal.lineage, source.lineage).end
        if fork is not None and local_wal.diverged_directory(self._instance, wal, fork).exists():
            fork = None
        self._follow(source, RebuildCause(why, fork))

    def _start_stopped(self) -> None:
        if markers.is_being_restored(self._instance.data):
            raise AdminError("its data is incomplete, or is being restored; finish the restore")
        permit.require()
        lifecycle.mark_standby(self._instance.data)
        wal, source, last = self._replayable_wal(), None, None
        is_backup = (self._instance.data / BACKUP_LABEL).exists()
        if wal.control.was_primary and not is_backup:
            self._forget_recovery_target()
        if self._primary:
            last = last_wal.find(self._instance, wal)
            with suppress(AdminError):  # a failover may need this server's WAL
                source = self._source()
        if source is None:
            self.launch(wal.timeline)
            return
        cause = local_wal.divergence(wal, source) or last_wal.loss(wal, source, last)
        if cause is not None and cause.is_rewindable:
            cause = local_wal.hidden_fork(wal, source, was_promoted=False) or cause
        if cause is not None:
            self._require_no_rollback(wal, cause)
        self._follow(source, cause)

    def _repair_running(self) -> None:
        instance = self._instance
        status: dict[str, Any] = json.loads(instance.query(STATUS) or "{}")
        running, wal = status.get("settings", {}), LocalWal(instance)
        if any(int(running.get(name, value)) < value for name, value in wal.control.limits):
            self._stop_standby()
            self._start_stopped()
            return
        if not self._primary or status.get("streams"):
            return
        source = self._source()
        # Until a rewound server is consistent, its last segment ends before `minRecoveryPoint`.
        cause = local_wal.hidden_fork(wal, source, was_promoted=False) if status else None
        cause = cause or local_wal.divergence(wal, source)
        missing = None if cause else local_wal.missing_wal(wal, source, status.get("position"))
        if wal.restore_command == SUSPENDED_RESTORE:  # a restart re-enables the command
            needs_archive = missing is not None
        else:  # version 13 does not reload the command
            needs_archive = running.get("restore_command") == SUSPENDED_RESTORE
            cause = cause or missing
        if cause is not None:
            self._require_standby()
            self._require_no_rollback(wal, cause)
            self._follow(source, cause)
            return
        self._is_archive_down = not wal.has_responsive_archive(ARCHIVE_HUNG_S)
        target = running.get(TARGET) or self._state.changes.target
        is_blocked = torn_record.blocked_timeline(wal, source.lineage) is not None
        if (
            needs_archive
            or self._is_archive_down
            or is_blocked
            or not _can_reach(wal, source, target)
        ):
            self._stop_standby()
            self._start_stopped()
        elif not status and (server := postmaster.find(instance.data)):
            self._point()  # the keeper cannot do this while the server refuses connections
            os.kill(server.pid, signal.SIGHUP)

    def _require_no_rollback(self, wal: LocalWal, cause: RebuildCause) -> None:
        """Refuse a rebuild that no failover explains, as after a snapshot of the primary."""
        mark = last_wal.ahead_mark(wal)
        if cause.is_within_timeline:
            durable.write(mark, "")
        if mark.exists():
            raise AdminError(
                "it has WAL that the primary has lost, as after a restore there; to discard that, "
                "run `quorumdog postgresql clone --accept-loss` on that node"
            )

    def _require_standby(self) -> None:
        if not self._is_standby():
            raise AdminError("the server has been promoted meanwhile")

    def _stop_standby(self) -> None:
        self._require_standby()
        permit.require()
        self._on_progress(RejoinStep.STOP.report("the server is being restarted"))
        lifecycle.stop(self._instance.data)

    def _follow(self, source: SourceServer, cause: RebuildCause | None) -> None:
        instance = self._instance
        if not self._state.changes.half_done:
            fork = cause.diverged_at if cause else None
            local_wal.archive_before_start(instance, source, fork, self._on_progress)
        permit.require()
        if cause is not None:
            lifecycle.set_archive_suspended(instance.data, is_suspended=False)
            local_wal.require_matching_archive(LocalWal(instance), source)
            DataRebuild(instance, source, self._state, self._allowed, self._on_progress).run(cause)
            permit.require()
        wal = LocalWal(instance)
        # The WAL receiver never replaces a history file, and a numeric recovery_target_timeline
        # needs that timeline's file.
        for count, span in enumerate(source.lineage[1:], 2):
            is_known = wal.lineage_of(span.timeline)[:-1] == source.lineage[: count - 1]
            if span.timeline > wal.timeline and not is_known:
                file = wal.directory / history_name(span.timeline)
                durable.write(file, source.history_of(span.timeline))
        if cause is None and (blocked := torn_record.blocked_timeline(wal, source.lineage)):
            lifecycle.kill_orphaned_backends(instance.data)  # a WAL receiver may still be writing
            permit.require()
            torn_record.write_first_segment(wal, blocked)
        self.launch(max(source.timeline, wal.timeline))
        has_old_data = cause and has_leftovers(instance.data)
        if has_old_data and lifecycle.wait_until_up(instance, CONSISTENT_S):
            remove_leftovers(instance.data)

    def _point(self) -> None:
        present = source.connection_settings(self._instance)
        wanted = source.standby_settings(present, self._primary, self._node)
        lifecycle.change_settings(self._instance, wanted)

    def _bypass_unresponsive_archive(self) -> None:
        """Suspend `restore_command` if it hangs, or is too slow for a promotion that may follow."""
        lifecycle.set_archive_suspended(self._instance.data, is_suspended=False)
        limit_s = ARCHIVE_HUNG_S if self._primary else ARCHIVE_SLOW_S
        if self._is_archive_down or not LocalWal(self._instance).has_responsive_archive(limit_s):
            lifecycle.set_archive_suspended(self._instance.data, is_suspended=True)

    def launch(self, timeline: int, *, is_manual: bool = False) -> None:
        """Start the server as a standby that recovers towards `timeline`.

        Limits such as `max_connections` are raised for this start if the primary's are higher.
        """
        instance = self._instance
        permit.require()
        self._on_progress(RejoinStep.START.report("the server is being started"))
        lifecycle.mark_standby(instance.data)
        lifecycle.override_settings(instance, {})
        self._point()
        unit, trigger = self._state.changes.unit, trigger_file.configured(instance)
        if not is_manual or (trigger and (instance.data / trigger).exists()):
            instance, unit = trigger_file.disabled(instance, unit)
        self._bypass_unresponsive_archive()
        target = LATEST if LocalWal(instance).latest_timeline() == timeline else str(timeline)
        self._state.update(target=target)
        overrides = {} if instance.setting(TARGET) == target else {TARGET: target}
        if instance.setting(TARGET_ACTION) == "promote":  # left over from a point-in-time recovery
            overrides[TARGET_ACTION] = "pause"
        failure = None
        while True:
            # A standby exits if its limits are below those in the WAL. Replay may reveal higher
            # ones, so the start is repeated for as long as pg_control shows a new value.
            raised = {
                name: str(value)
                for name, value in files.control_of(instance.data).limits
                if value > int(overrides.get(name) or instance.setting(name))
            }
            if failure is not None and not raised:
                raise failure
            overrides |= raised
            try:
                lifecycle.start(instance, unit, overrides)
            except AdminError as error:
                failure = error
            else:
                return


def _can_reach(wal: LocalWal, source: SourceServer, target: str) -> bool:
    """Return True if the running standby can reach the timeline of `source` without a restart.

    `target` is the standby's current `recovery_target_timeline`.
    """
    if target.isdecimal():
        return int(target) == source.timeline
    if target == "current":
        return wal.timeline == source.timeline
    # A standby keeps the history file of each timeline that it has targeted, and never returns to
    # an earlier one.
    known = (int(file.stem, 16) for file in files.entries(wal.directory, "????????.history"))
    ahead = (wal.lineage_of(timeline)[-1] for timeline in known if timeline > wal.timeline)
    wanted = {(span.timeline, span.begin) for span in source.lineage}
    if any((span.timeline, span.begin) not in wanted for span in ahead):
        return False
    return wal.timeline == source.timeline or (wal.latest_timeline() or 0) <= source.timeline
