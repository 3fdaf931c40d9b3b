"""Runs the server as a standby that can follow the primary, with the least destructive repair.

Data is discarded only after comparison with a server that has just proved to be a primary of the
same database cluster.
"""

import json
import os
import signal
from contextlib import suppress
from typing import Any, Final

from watchdog.resources.postgresql import files, postmaster, restore_files
from watchdog.resources.postgresql.admin import (
    archiving,
    connection,
    diagnosis,
    durable,
    evidence,
    rejoin,
    standby,
    starting,
    stopping,
)
from watchdog.resources.postgresql.admin.diagnosis import RebuildCause
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.local_wal import LocalWal
from watchdog.resources.postgresql.admin.owner import AdminError, ProgressCallback
from watchdog.resources.postgresql.admin.rejoin import DataRebuild
from watchdog.resources.postgresql.admin.source import ForeignClusterError, SourceServer
from watchdog.resources.postgresql.admin.state import AdoptionFile
from watchdog.resources.postgresql.files import BACKUP_LABEL
from watchdog.resources.postgresql.rules import archive, requirements, timelines
from watchdog.resources.postgresql.rules.control import IN_PRODUCTION, SHUT_DOWN
from watchdog.resources.postgresql.rules.summary import RejoinStep

TARGET: Final = "recovery_target_timeline"
TARGET_ACTION: Final = "recovery_target_action"
LATEST: Final = "latest"
CONSISTENT_S: Final = 300.0
"""How long to wait for a re-cloned server to become consistent before the old data is removed.
After a timeout, a later job removes it."""
STATUS: Final = f"""
SELECT json_build_object(
    'streams', EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming'),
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
        if self._state.changes.half_done:
            self._replace_half_rewound()
        elif postmaster.find(self._instance.data) is None:
            self._start_stopped()
        elif self._is_standby():
            self._repair_running()

    def rejoin(self) -> None:
        """Turn a server that may have been promoted into a standby without diverged WAL."""
        instance = self._instance
        if self._state.changes.half_done:
            self._replace_half_rewound()
            return
        try:
            self._source()
        except AdminError as error:
            if not isinstance(error, ForeignClusterError) and not self._is_standby():
                stopping.stop(instance.data)
            raise
        self._on_progress(RejoinStep.STOP.report("the server is being stopped"))
        stopping.stop(instance.data)
        self._forget_recovery_target()
        wal, source = LocalWal(instance), self._source()
        cause = diagnosis.hidden_fork(wal, source, was_promoted=True)
        cause = cause or diagnosis.divergence(wal, source)
        has_written = (
            wal.control.state == IN_PRODUCTION and not (instance.data / BACKUP_LABEL).exists()
        )
        if cause is None and has_written and wal.timeline == source.timeline:
            text = f"both servers have written on timeline {wal.timeline}"
            cause = RebuildCause(text, wal.control.checkpoint)
        self._follow(source, cause)

    def _forget_recovery_target(self) -> None:
        """Remove what a point-in-time recovery has left, at which a standby would stop replay."""
        (self._instance.data / restore_files.RECOVERY_SIGNAL).unlink(missing_ok=True)
        standby.change(self._instance, dict.fromkeys(requirements.RECOVERY_SETTINGS))

    def _source(self) -> SourceServer:
        instance = self._instance
        system = files.control_of(instance.data).system
        return SourceServer(instance, connection.read_settings(instance), self._primary, system)

    def _is_standby(self) -> bool:
        return (self._instance.data / standby.SIGNAL).exists()

    def _replace_half_rewound(self) -> None:
        why = self._state.changes.half_done
        if not self._primary:
            raise AdminError(f"{why}; that needs a running primary")
        wal, source = LocalWal(self._instance), self._source()
        # Version 0.2.0 did not save the WAL first, but some of it may be left.
        fork = timelines.last_shared(wal.lineage, source.lineage).end
        if fork is not None and evidence.directory_for(self._instance, wal, fork).exists():
            fork = None
        self._follow(source, RebuildCause(why, fork))

    def _start_stopped(self) -> None:
        if restore_files.is_being_restored(self._instance.data):
            raise AdminError("its data is incomplete, or is being restored; finish the restore")
        standby.mark(self._instance.data)
        wal, source = LocalWal(self._instance), None
        is_backup = (self._instance.data / BACKUP_LABEL).exists()
        if wal.control.state in (IN_PRODUCTION, SHUT_DOWN) and not is_backup:
            self._forget_recovery_target()
        if self._primary:
            with suppress(AdminError):  # a failover may need this server's WAL
                source = self._source()
        if source is None:
            self.launch(wal.timeline)
            return
        cause = diagnosis.divergence(wal, source)
        if cause is not None and cause.is_rewindable:
            cause = diagnosis.hidden_fork(wal, source, was_promoted=False) or cause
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
        cause = diagnosis.hidden_fork(wal, source, was_promoted=False) if status else None
        cause = cause or diagnosis.divergence(wal, source)
        missing = None if cause else diagnosis.missing_wal(wal, source, status.get("position"))
        if wal.restore_command == archive.SUSPENDED:  # a restart re-enables the command
            needs_archive = missing is not None
        else:  # version 13 does not reload the command
            needs_archive = running.get("restore_command") == archive.SUSPENDED
            cause = cause or missing
        if cause is not None:
            self._require_standby()
            self._follow(source, cause)
            return
        self._is_archive_down = not wal.has_responsive_archive(archive.HUNG_S)
        target = running.get(TARGET) or self._state.changes.target
        if needs_archive or self._is_archive_down or not _can_reach(wal, source, target):
            self._stop_standby()
            self._start_stopped()
        elif not status and (server := postmaster.find(instance.data)):
            self._point()  # the keeper cannot do this while the server refuses connections
            os.kill(server.pid, signal.SIGHUP)

    def _require_standby(self) -> None:
        if not self._is_standby():
            raise AdminError("the server has been promoted meanwhile")

    def _stop_standby(self) -> None:
        self._require_standby()
        self._on_progress(RejoinStep.STOP.report("the server is being restarted"))
        stopping.stop(self._instance.data)

    def _follow(self, source: SourceServer, cause: RebuildCause | None) -> None:
        instance = self._instance
        if not self._state.changes.half_done:
            fork = cause.diverged_at if cause else None
            archiving.before_start(instance, source, fork, self._on_progress)
        if cause is not None:
            standby.set_archive_suspended(instance.data, is_suspended=False)
            diagnosis.require_matching_archive(LocalWal(instance), source)
            DataRebuild(instance, source, self._state, self._allowed, self._on_progress).run(cause)
        wal = LocalWal(instance)
        # The WAL receiver never replaces a history file, and a numeric recovery_target_timeline
        # needs that timeline's file.
        for count, span in enumerate(source.lineage[1:], 2):
            is_known = wal.lineage_of(span.timeline)[:-1] == source.lineage[: count - 1]
            if span.timeline > wal.timeline and not is_known:
                file = wal.directory / timelines.history_name(span.timeline)
                durable.write(file, source.history_of(span.timeline))
        self.launch(max(source.timeline, wal.timeline))
        has_old_data = cause and rejoin.has_leftovers(instance.data)
        if has_old_data and starting.wait_until_up(instance, CONSISTENT_S):
            rejoin.remove_leftovers(instance.data)

    def _point(self) -> None:
        present = connection.read_settings(self._instance)
        wanted = connection.standby_settings(present, self._primary, self._node)
        standby.change(self._instance, wanted)

    def _bypass_unresponsive_archive(self) -> None:
        """Suspend `restore_command` if it hangs, or is too slow for a promotion that may follow."""
        standby.set_archive_suspended(self._instance.data, is_suspended=False)
        limit_s = archive.HUNG_S if self._primary else archive.SLOW_S
        if self._is_archive_down or not LocalWal(self._instance).has_responsive_archive(limit_s):
            standby.set_archive_suspended(self._instance.data, is_suspended=True)

    def launch(self, timeline: int) -> None:
        """Start a standby that targets `timeline`; raise `max_connections` etc. if WAL needs it."""
        instance = self._instance
        self._on_progress(RejoinStep.START.report("the server is being started"))
        standby.mark(instance.data)
        standby.override(instance, {})
        self._point()
        self._bypass_unresponsive_archive()
        target = LATEST if LocalWal(instance).latest_timeline() == timeline else str(timeline)
        self._state.update(target=target)
        overrides = {} if instance.setting(TARGET) == target else {TARGET: target}
        if instance.setting(TARGET_ACTION) == "promote":  # left over from a point-in-time recovery
            overrides[TARGET_ACTION] = "pause"
        failure = None
        while True:
            raised = {
                name: str(value)
                for name, value in files.control_of(instance.data).limits
                if value > int(overrides.get(name) or instance.setting(name))
            }
            if failure is not None and not raised:
                raise failure
            overrides |= raised
            try:
                starting.start(instance, self._state.changes.unit, overrides)
            except AdminError as error:
                failure = error
            else:
                return


def _can_reach(wal: LocalWal, source: SourceServer, target: str) -> bool:
    """True if a standby with `recovery_target_timeline = target` can follow `source` as it runs."""
    if target.isdecimal():
        return int(target) == source.timeline
    if target == "current":
        return wal.timeline == source.timeline
    # A standby keeps the history file of each timeline that it has targeted, and never returns to
    # an earlier one.
    known = (int(file.stem, 16) for file in wal.directory.glob("????????.history"))
    ahead = (wal.lineage_of(timeline)[-1] for timeline in known if timeline > wal.timeline)
    wanted = {(span.timeline, span.begin) for span in source.lineage}
    if any((span.timeline, span.begin) not in wanted for span in ahead):
        return False
    return wal.timeline == source.timeline or (wal.latest_timeline() or 0) <= source.timeline
