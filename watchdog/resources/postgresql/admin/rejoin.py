"""Rebuilds the data of a server that cannot follow the primary, by `pg_rewind` or a re-clone.

If a job is interrupted, the next job finds enough on disk to finish or undo the interrupted step.
At no moment can the server be started as a primary, or on half-written data.
"""

import os
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import files, postmaster
from watchdog.resources.postgresql.admin import (
    archiving,
    clone,
    commands,
    durable,
    evidence,
    node_files,
    standby,
    stopping,
    volumes,
)
from watchdog.resources.postgresql.admin.diagnosis import RebuildCause
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.local_wal import LocalWal
from watchdog.resources.postgresql.admin.owner import AdminError, ProgressCallback
from watchdog.resources.postgresql.admin.source import SourceServer
from watchdog.resources.postgresql.admin.state import AdoptionFile
from watchdog.resources.postgresql.files import BACKUP_LABEL
from watchdog.resources.postgresql.rules import timelines
from watchdog.resources.postgresql.rules.control import SHUT_DOWN
from watchdog.resources.postgresql.rules.summary import RejoinStep

NEW: Final = ".quorumdog-new"
OLD: Final = ".quorumdog-old"
"""Version 0.2.0 staged a clone beside the data directory, with these suffixes."""
HALF_DONE: Final = "an earlier pg_rewind did not finish, so the data must be re-cloned"
BY_HAND: Final = "run `quorumdog postgresql clone` on that node"
ALL_WAL: Final = "1000GB"
"""The `wal_keep_size` during crash recovery: `pg_rewind` reads the WAL back to the last common
checkpoint."""
NO_POSTMASTER: Final = {
    "hba_file": "/nonexistent/quorumdog-is-rewinding-this-server",
    "superuser_reserved_connections": "262143",
}
"""Settings that each keep a postmaster from starting, and that single-user mode ignores."""
CONFIG_OPTION_SINCE: Final = 15


def beside(data: Path, suffix: str) -> Path:
    return data.with_name(data.name + suffix)


def finish_interrupted(data: Path, state: AdoptionFile) -> None:
    """Finish or undo an interrupted rewind or re-clone. Half-rewound data remains unstartable."""
    commands.kill_orphans(data)
    if not data.exists():
        durable.rename(beside(data, OLD), data)
    if postmaster.find(data) is not None:
        return
    if node_files.backup_of(data).exists():
        standby.mark(data)
        node_files.restore(data)
    if clone.is_staged(data):
        clone.install(data, lambda: state.update(half_done=""))
    if not state.changes.half_done:
        standby.allow_starts(data)


def has_leftovers(data: Path) -> bool:
    paths = data / clone.STAGE, node_files.backup_of(data), beside(data, OLD), beside(data, NEW)
    return any(path.exists() for path in paths)


def remove_leftovers(data: Path) -> None:
    """Remove the data that a re-clone replaced. Call once the server is consistent again."""
    clone.remove_stage(data)
    node_files.discard(data)
    for suffix in (OLD, NEW):
        durable.remove(beside(data, suffix))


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

    def run(self, cause: RebuildCause) -> None:
        """Stop the server, then rewind or re-clone its data. Raises AdminError, OSError."""
        instance = self._instance
        if self._allowed == "off":
            raise AdminError(f'{cause.text}, and rejoin = "off"; {BY_HAND}')
        self._require_tablespace_directories()
        obstacle = self._rewind_obstacle(cause)
        if obstacle:
            self._require_clone(obstacle)
        self._on_progress(RejoinStep.STOP.report("the server is being stopped"))
        stopping.stop(instance.data)
        if cause.diverged_at is not None:
            self._on_progress(RejoinStep.SAVE_WAL.report("the diverged WAL is being saved"))
            evidence.save(instance, LocalWal(instance), cause.diverged_at)
        obstacle = obstacle or self._try_rewind(cause.diverged_at or 0)
        if not obstacle:
            return
        backup = self._require_clone(obstacle)
        self._on_progress(RejoinStep.COPY.report("pg_basebackup copies the data"))
        try:
            with backup.staged(self._report_copy):
                backup.commit({})
        except AdminError as error:
            raise AdminError(f"{error} (and no pg_rewind: {obstacle})") from None
        finish_interrupted(instance.data, self._state)

    def _report_copy(self, done: int, total: int) -> None:
        text = f"pg_basebackup copies the data: {100 * done // max(total, 1)}% of {total >> 20} MiB"
        self._on_progress(RejoinStep.COPY.report(text))

    def _require_tablespace_directories(self) -> None:
        """Raise AdminError if a tablespace has no writable directory, as without its mount."""
        own = volumes.links(self._instance.data)
        for oid, directory in self._source.tablespaces().items():
            if oid in own and not own[oid].is_dir():
                raise AdminError(
                    f"the tablespace directory {own[oid]} is missing; mount or create it"
                )
            is_new = not os.path.lexists(self._instance.data / "pg_tblspc" / oid)
            if is_new and not os.access(directory, os.W_OK, effective_ids=True):
                raise AdminError(
                    f"the primary has a new tablespace in {directory}; create that directory, "
                    f"owned by {self._instance.owner.name}"
                )

    def _require_clone(self, obstacle: str) -> clone.BaseBackup:
        if self._allowed == "rewind":
            raise AdminError(f'{obstacle}; set rejoin = "copy", or {BY_HAND}')
        instance, own = self._instance, volumes.links(self._instance.data)
        if (instance.data / clone.INSTALLED).exists():  # no copy has become consistent yet
            clone.discard_unfinished(instance.data)
        else:
            clone.remove_stage(instance.data)
        try:
            tablespaces = volumes.tablespaces(instance, self._source.tablespaces() or own, own)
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
            finish_interrupted(self._instance.data, self._state)
        return ""

    def _rewind(self, fork: int) -> None:
        instance, source, wal = self._instance, self._source, LocalWal(self._instance)
        replayed_timeline, _ = timelines.replayed(wal.control)
        if (instance.data / BACKUP_LABEL).exists() or replayed_timeline != wal.timeline:
            raise AdminError("the server has not replayed far enough for pg_rewind")
        args = ["--no-ensure-shutdown", "-D", str(instance.data)]
        args += [f"--source-server={source.login.database}"]
        if wal.restore_command and int(instance.version) >= CONFIG_OPTION_SINCE:
            args += ["--restore-target-wal", f"--config-file={instance.config}"]
        elif wal.restore_command and instance.config.parent == instance.data:
            args += ["--restore-target-wal"]
        clone.remove_stage(instance.data)
        node_files.save(instance)
        if wal.control.state != SHUT_DOWN:
            self._recover(wal)
        standby.block_starts(instance.data)  # pg_rewind deletes standby.signal
        self._on_progress(
            RejoinStep.COPY.report("pg_rewind compares the data with that of the primary")
        )
        source.transfer("pg_rewind", *args, "--dry-run")
        self._on_progress(RejoinStep.COPY.report("pg_rewind rewinds the data"))
        self._state.update(half_done=HALF_DONE)
        with LocalWal(instance).preserving(fork):
            source.transfer("pg_rewind", *args)
        archiving.forget_inherited(instance.data)
        self._state.update(half_done="")
        if not (instance.data / BACKUP_LABEL).exists():
            raise AdminError("pg_rewind found nothing to rewind")

    def _recover(self, wal: LocalWal) -> None:
        """Replay all local WAL and write a checkpoint: `pg_rewind` reads the timeline from it."""
        instance = self._instance
        self._on_progress(RejoinStep.COPY.report("the server recovers before pg_rewind"))
        standby.change(instance, NO_POSTMASTER)  # undone when the node's files are restored
        for name in (standby.SIGNAL, "recovery.signal"):  # single-user mode is for primaries
            (instance.data / name).unlink(missing_ok=True)
        args = ["--single", *instance.location_args, "-c", f"wal_keep_size={ALL_WAL}", "template1"]
        postgres = instance.program("postgres")
        commands.run_while_progressing(postgres, *args, popen_args=instance.popen_args())
        if files.control_of(instance.data).checkpoint < wal.control.min_recovery:
            self._state.update(half_done=HALF_DONE)
            raise AdminError("its WAL ends before the data is consistent")
