"""The admin program, which starts, stops or rebuilds the PostgreSQL server as root.

Only the privileged guardian process runs it, outside the sandbox of quorumdog's systemd unit.
Inside that unit the data directory is read-only, and a started server would be killed with
quorumdog. The PostgreSQL manager chooses only the job and the node; all other arguments come from
the configuration. Progress and errors go to a report file. The exit code is 0 on success, else 1.
"""

import argparse
import gc
import os
import sys
import time
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import markers, postmaster
from watchdog.resources.postgresql.admin import (
    adoption,
    completeness,
    lifecycle,
    local_wal,
    maintenance,
    permit,
    rejoin,
    trigger_file,
)
from watchdog.resources.postgresql.admin.commands import AdminError
from watchdog.resources.postgresql.admin.installation import (
    AdoptionFile,
    Installation,
    write_report,
)
from watchdog.resources.postgresql.admin.rejoin import StandbyStarter
from watchdog.resources.postgresql.rules.server import IS_STREAMING

HEALTHY_S: Final = 30.0
"""How long a server may take to start streaming, after an operator has replaced half-rewound
data."""
POLL_S: Final = 0.5
UNLOCK_S: Final = 10.0
IS_HEALTHY: Final = f"SELECT NOT pg_is_in_recovery() OR {IS_STREAMING}"


class AdminJob:
    def __init__(self, options: argparse.Namespace, state: AdoptionFile) -> None:
        self._options = options
        self._state = state
        self._report = Path(options.report).absolute()

    def execute(self) -> None:
        """Run the job that the command line names. Raises AdminError, OSError, ValueError."""
        options, state = self._options, self._state
        if options.work == "release":
            self._release()
            return
        if options.work == "guard":
            adoption.guard(Path(options.data), state, options.node)
            return
        granted = permit.JobPermit(Path(options.state).parent)
        # Even a late adoption must keep the next boot from starting a primary.
        with permit.enforcing(None if options.work == "adopt" else granted.require):
            permit.require()
            self._work_on_data(granted)

    def _work_on_data(self, granted: permit.JobPermit) -> None:
        options, state = self._options, self._state
        with adoption.opened(Path(options.data), state, may_repair=granted.is_valid()) as instance:
            if options.work == "adopt":
                granted.release_data()  # it may archive WAL for a long time
            else:
                maintenance.require_unused(instance.data, maintenance.MODIFYING)
            self._accept_replaced_data(instance)
            starter = StandbyStarter(
                instance, state, options.node, options.primary, options.rejoin, self.write_report
            )
            match options.work:
                case "adopt":
                    adoption.adopt(instance, state, options.node, granted)
                    completeness.note_damage(instance)
                    trigger_file.disable_while_running(instance, state.changes.unit)
                    local_wal.archive_while_streaming(instance, self.write_report)
                case "start":
                    starter.start()
                case "rejoin":
                    starter.rejoin()
                case "declare":
                    self._start_declared(instance, granted)
                case "relaunch":
                    self._relaunch(instance)
                case "resume":
                    self._resume(instance)
            if postmaster.is_up(instance.data) and not state.changes.half_done:
                rejoin.remove_leftovers(instance.data)

    def write_report(self, text: str) -> None:
        write_report(self._report, text)

    def _release(self) -> None:
        data = Path(self._state.changes.data)
        if self._state.changes.data and data.exists():
            with adoption.pinned_owner(data, self._state).privileges():
                rejoin.finish_interrupted(data, self._state)
        adoption.undo(self._state)

    def _accept_replaced_data(self, instance: Installation) -> None:
        """Clear the record of an interrupted `pg_rewind` if a healthy server is running again."""
        end = time.monotonic() + HEALTHY_S
        while self._state.changes.half_done and postmaster.find(instance.data):
            answer = instance.query(IS_HEALTHY)
            # Half-rewound data has `standby.signal`, unlike a point-in-time recovery.
            if answer == "t" or (answer and markers.is_being_restored(instance.data)):
                self._state.update(half_done="")
            elif time.monotonic() > end:
                return
            else:
                time.sleep(POLL_S)

    def _start_declared(self, instance: Installation, granted: permit.JobPermit) -> None:
        """Start restored data as a primary. Crash recovery reads no WAL from the archive.

        Until the guardian has bound the server to its lease, only this job can stop it.
        """
        self.write_report("the declared primary is being started")
        if postmaster.find(instance.data) is not None:
            return
        permit.require()
        lifecycle.mark_standby(instance.data)  # this lifts the lock on starts
        (instance.data / markers.STANDBY_SIGNAL).unlink()
        try:
            with permit.enforcing(lambda: granted.require_for_primary(instance.data)):
                self._start_as_primary(instance)
                _await_binding(instance.data, granted)
        except (permit.JobCancelledError, OSError):
            lifecycle.stop(instance.data)
            raise

    def _relaunch(self, instance: Installation) -> None:
        """Start a primary that has stopped during a pause, as its operator could.

        The lease may have ended, so this removes neither the start lock nor `standby.signal`.
        """
        if postmaster.find(instance.data) is not None:
            return
        end = time.monotonic() + UNLOCK_S
        while markers.is_start_locked(instance.data):
            if time.monotonic() > end:
                raise AdminError("too few nodes have agreed to its start as the primary")
            time.sleep(lifecycle.START_POLL_S)
            permit.require()
        if (instance.data / markers.STANDBY_SIGNAL).exists():
            raise AdminError("the pause or the lease has ended, so it will start as a standby")
        self._start_as_primary(instance)

    def _resume(self, instance: Installation) -> None:
        """Restart a cleanly stopped primary as a primary; used only by version 0.2.0."""
        self.write_report("starts the server again")
        if postmaster.find(instance.data) is None:
            lifecycle.unmark_standby(instance.data)
            self._start_as_primary(instance)

    def _start_as_primary(self, instance: Installation) -> None:
        try:
            completeness.note_damage(instance)
            lifecycle.start(instance, self._state.changes.unit, {})
        finally:  # after a failed start, the next one must not create a primary
            lifecycle.mark_standby(instance.data)


def _await_binding(data: Path, granted: permit.JobPermit) -> None:
    """The keeper limits this wait. One that issues no permits only shows that it has the server."""
    end = time.monotonic() + HEALTHY_S
    permit.require()
    while granted.has_daemon and not granted.is_server_bound():
        if postmaster.find(data) is None:
            raise ProcessLookupError("the server exited before it was bound to the lease")
        if not granted.has_issuer:
            if markers.is_start_locked(data):
                return
            if time.monotonic() > end:
                raise TimeoutError("the daemon has not registered the server, so it was stopped")
        time.sleep(lifecycle.START_POLL_S)
        permit.require()


def main() -> int:
    parser = argparse.ArgumentParser(prog="outside", description=__doc__)
    parser.add_argument(
        "work",
        choices=["adopt", "guard", "start", "resume", "rejoin", "declare", "relaunch", "release"],
    )
    for name in ("data", "node", "primary", "rejoin", "state", "report"):
        parser.add_argument(f"--{name}", default="")
    options = parser.parse_args()
    os.umask(0o077)
    try:
        file = AdoptionFile.open(options.state)
    except (AdminError, OSError) as error:
        sys.stderr.write(f"{error}\n")
        return 1
    work = AdminJob(options, file)
    try:
        work.execute()
    except (AdminError, permit.JobCancelledError, OSError, ValueError) as error:
        work.write_report(str(error))
        sys.stderr.write(f"{error}\n")
        return 1
    work.write_report("")
    return 0


if __name__ == "__main__":
    gc.freeze()  # or the exit would spend a tenth of a short job on collecting the modules
    sys.exit(main())
