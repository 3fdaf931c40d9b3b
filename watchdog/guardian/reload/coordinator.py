"""Coordinates a reload: obtains the new configuration and distributes it to the node's processes.

The guardian never reads the configuration file itself; a reader process does
(`watchdog.cli.daemon.reload_reader`), asynchronously. Until the new VIPs and hooks are applied, any
error leaves everything unchanged. Each child then receives the configuration on its reload socket,
and a helper process that does not acknowledge it is restarted. One reload runs at a time. Requests
that arrive meanwhile share the next one, because the file may have changed since it was read.

Between reloads, `FileChecker` tracks whether the daemon could restart with the configuration and
key files now on disk, and run its scripts. After a file has changed, a short-lived process
(`watchdog.cli.daemon.restart_check`) validates the files and applies nothing. A successful reload
supplies the same result. The node process turns it into alarms; the guardian keeps it, so that it
survives a restart of the node process.
"""

import json
import os
import select
import signal
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Protocol

from watchdog.guardian import scheduling
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import NO_THREAD, EventLoop, WakeupTimer, start_thread
from watchdog.guardian.programs import children, processes
from watchdog.guardian.programs.children import NODE, PlanFeeds, SealedPlan, seal
from watchdog.guardian.programs.helpers import LIFECHECK, RUNNER, helpers_of
from watchdog.guardian.programs.script_runners import runners_of
from watchdog.guardian.programs.spawning import Reaper
from watchdog.guardian.rules.policy import Due
from watchdog.plan import feed as plan_feed
from watchdog.plan.feed import FileFindings
from watchdog.plan.model import PLAN_SIZE_MAX, NodePlan, Plan, parse_plan
from watchdog.system import libc
from watchdog.system.file_checks import stamps_of
from watchdog.timing import clock
from watchdog.timing.instant import SECOND

# --- checking the files between reloads

POLL_MS: Final = 3000


class FileWatcher:
    """Polls the configuration and key files, and reports those that changed since validation.

    A change is reported only from the second poll that sees it. The delay lets the editor finish
    writing, and lets a reload validate the file first. The change is then reported at every poll
    until `known` is updated.

    The polls run in a thread, because stat(2) may block. The thread is permanent and has the
    guardian's scheduling class. A new thread for each poll would begin with normal priority, and
    could be preempted while it holds the GIL.
    """

    def __init__(self, known: Mapping[str, str]) -> None:
        self.known = known
        """Each file's metadata when it was last validated. Replace the mapping instead of modifying
        it, because the thread reads it."""
        self._changed_from: Mapping[str, str] | None = None

    def start(self, loop: EventLoop, scheduling_class: str, on_change: Callable[[], None]) -> None:
        """Start the thread. Raises RuntimeError if that is not possible."""
        changed = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)

        def on_ready() -> None:
            os.eventfd_read(changed)
            on_change()

        loop.watch(changed, on_ready)
        start_thread(self._serve, changed, scheduling_class)

    def poll(self) -> bool:
        """True if a file has changed since it was validated, and the previous poll saw that too."""
        known, before = self.known, self._changed_from
        self._changed_from = None if stamps_of(known) == known else known
        return before is known and self._changed_from is known

    def _serve(self, changed: int, scheduling_class: str) -> None:
        scheduling.apply_to_self(scheduling_class)
        timer = select.poll()
        while True:
            timer.poll(POLL_MS)
            if self.poll():
                os.eventfd_write(changed, 1)


CHECKER: Final = (sys.executable, "-I", "-m", "watchdog.cli.daemon.restart_check")
CHECKER_PLAN_FD, CHECKER_REPORT_FD = 3, 4
CHECK_RETRY_S: Final = 60
"""The time limit of a check, and the delay before a failed or inconclusive one is repeated."""
RESULT_AGE_MAX_S: Final = 3600
"""A clean result also depends on things that no stamp covers, such as ACLs, users in LDAP and the
expiry of certificates. A check costs about a second of CPU time, so it is repeated only rarely."""


class FileChecker:
    def __init__(
        self, node: NodePlan, loop: EventLoop, reaper: Reaper, log: GuardianLog, feeds: PlanFeeds
    ) -> None:
        self._scheduling = node.scheduling
        self._loop = loop
        self._reaper = reaper
        self._log = log
        self._feeds = feeds
        self._watcher = FileWatcher(dict(node.watched_files))
        self._findings = FileFindings()
        self._firewall_alarm = ""
        self._occurrences: list[object] = []
        self._programs: list[object] = []
        self._version = 0
        """Counts the updates of `_findings`. If it changes while a check runs, the result of that
        check is out of date and is discarded."""
        self._is_paused = self._is_stopping = False
        self._retry: Due | None = None
        self._wakeups = WakeupTimer(
            loop, lambda: [self._retry] if self._retry else [], self._on_wakeup
        )
        self.pid = 0
        """The process ID of the running check, or 0."""

    def begin(self, on_change: Callable[[], None]) -> None:
        """Watch the configuration and key files; call `on_change` until a change is validated."""
        if not self._watcher.known:
            return
        try:
            self._watcher.start(self._loop, self._scheduling, on_change)
        except RuntimeError:
            self._log.warning("file_check_failed", why=NO_THREAD)
        self._expire_in(RESULT_AGE_MAX_S)

    def check(self, plan_fd: int) -> None:
        """Start a process that validates the files, unless one is running or has recently failed.

        `plan_fd` is the memfd of the running configuration.
        """
        if self.pid or self._is_paused:
            return
        report = -1
        try:
            report = libc.memfd_create("restart-check")
            pid = children.spawn(
                [*CHECKER], {CHECKER_PLAN_FD: plan_fd, CHECKER_REPORT_FD: report}, os.environ
            )
        except OSError as error:
            if report >= 0:
                os.close(report)
            self._pause(f"its process cannot be started: {error.strerror}")
            return
        scheduling.apply_to_hook(pid, self._scheduling)
        processes.set_oom_score(pid, 0)
        self.pid, version = pid, self._version
        self._reaper.expect(pid, lambda code: self._on_exited(code, report, version))
        self._loop.call_in(CHECK_RETRY_S * SECOND, lambda: self._kill(pid))

    def accept(self, report: Mapping[str, Any]) -> None:
        """Publish whether the configuration and key files are valid, after a check or a reload."""
        findings = FileFindings(*report["findings"])
        others = report.get("firewall_stamps", {}) | report.get("program_stamps", {})
        self._watcher.known = report["stamps"] | others | report.get("directory_stamps", {})
        self._firewall_alarm = report.get("firewall_alarm", "")
        self._occurrences = report.get("occurrences", [])
        self._programs = report.get("programs", [])
        may_clear = report["depends_on_host"] or self._programs
        self._expire_in(CHECK_RETRY_S if may_clear else RESULT_AGE_MAX_S)
        self._publish(findings._replace(key_id=findings.key_id or self._findings.key_id))

    def key_saved(self, key_id: int) -> None:
        """Record that `quorumdog key save` wrote key `key_id` to the key file; recheck it later."""
        self._invalidate()
        self._publish(self._findings._replace(key_error="", key_id=key_id))

    def send_findings(self) -> None:
        if NODE in self._feeds.ends and self._version:
            message = {
                "files": self._findings,
                "firewall": self._firewall_alarm,
                "occurrences": self._occurrences,
                "programs": self._programs,
            }
            plan_feed.send(self._feeds.ends[NODE], message)

    def stop(self) -> None:
        self._is_stopping = True
        self._kill(self.pid)

    def _kill(self, pid: int) -> None:
        if pid and pid == self.pid:
            os.kill(pid, signal.SIGKILL)

    def _publish(self, findings: FileFindings) -> None:
        self._findings = findings
        self._version += 1
        self.send_findings()

    def _expire_in(self, delay_s: int) -> None:
        self._retry = Due(clock.now(), delay_s * SECOND)
        self._wakeups.arm()

    def _invalidate(self) -> None:
        """Have the files checked again, even if they do not change."""
        self._watcher.known = dict.fromkeys(self._watcher.known, "")

    def _on_wakeup(self) -> None:
        if self._retry and self._retry.is_past(clock.now()):
            self._retry = None
            self._invalidate()

    def _on_exited(self, code: int, descriptor: int, version: int) -> None:
        self.pid = 0
        report = os.pread(descriptor, PLAN_SIZE_MAX, 0)
        os.close(descriptor)
        if self._is_stopping:
            return
        if code:
            self._pause(f"its process exited with code {code}")
        elif version == self._version:
            try:
                self.accept(json.loads(report))
            except (ValueError, LookupError, TypeError) as error:
                self._pause(f"its result cannot be used ({error!r}); restart the daemon")

    def _pause(self, why: str) -> None:
        self._log.warning("file_check_failed", why=why)
        self._is_paused = True
        self._loop.call_in(CHECK_RETRY_S * SECOND, self._resume)

    def _resume(self) -> None:
        self._is_paused = False


# --- reloads

READER: Final = (sys.executable, "-I", "-m", "watchdog.cli.daemon.reload_reader")
WORKER: Final = (sys.executable, "-I", "-m", "watchdog.guardian.reload.worker")
PLAN_FD, NEXT_FD, REPORT_FD = 3, 4, 5
READ_S: Final = 18
DELIVER_S: Final = 10
"""How long the child processes have to acknowledge a new configuration. READ_S plus this time must
be shorter than the timeout of a request on the control socket."""
REFUSED: Final = 1
LOGGED_MAX: Final = 1000
"""Maximum length of a logged list, in characters."""


class ReloadTarget(Protocol):
    """The operations by which a reload changes this host's VIPs, hooks and child processes."""

    @property
    def has_gate(self) -> bool:
        """True if the nftables filter that blocks VIP traffic without a lease exists."""

    def apply_plan(self, plan: Plan, *, is_dry: bool, done: Callable[[str], None]) -> None:
        """Apply the VIPs and hooks of `plan`. `done` receives "" or the reason for a refusal."""

    def propagate_plan(self, plan: Plan, sealed: SealedPlan) -> None:
        """Start and stop child processes to match `plan`. New ones read it from `sealed`."""

    def replace_helper(self, name: str, why: str) -> None:
        """Kill the named helper process so that it is restarted."""


@dataclass(slots=True)
class _Run:
    """The state of one reload or dry run.

    `by` names the requester. `is_taken` is True once the guardian has switched to the new
    configuration.
    """

    by: str
    is_dry: bool
    began_ns: int
    limit: Due | None = None
    pid: int = 0
    is_taken: bool = False
    report: dict[str, Any] = field(default_factory=dict)


class ReloadCoordinator:
    def __init__(
        self,
        plan: Plan,
        loop: EventLoop,
        reaper: Reaper,
        log: GuardianLog,
        feeds: PlanFeeds,
        target: ReloadTarget,
    ) -> None:
        self._plan = plan
        self._sealed = SealedPlan(-1, -1)
        self._reaper = reaper
        self._log = log
        self._feeds = feeds
        self._target = target
        self._wanted: dict[bool, str] = {}
        """The requester of the next dry run (key True) and of the next reload (key False)."""
        self._run: _Run | None = None
        self._pids: set[int] = set()
        self._last: dict[str, Any] = {}
        self._is_stopping = False
        self._wakeups = WakeupTimer(loop, self._dues, self._poll_now)
        self._files = FileChecker(plan.node, loop, reaper, log, feeds)
        feeds.on_taken = self._on_taken
        feeds.on_request = self._on_request

    def begin(self, sealed: SealedPlan) -> None:
        """Store the memfds of the start-up configuration. A reload replaces and closes them."""
        self._sealed = sealed
        self._files.begin(self._on_files_changed)

    def request(self, by: str, *, is_dry: bool = False) -> None:
        if self._plan.node.file:
            self._wanted.setdefault(is_dry, by)
            self._start_next()

    def owns(self, pid: int) -> bool:
        return pid in self._pids or pid == self._files.pid

    def send_last_result(self) -> None:
        if self._last:
            self._send(self._last)
        self._files.send_findings()

    def stop(self) -> None:
        """Abort the current reload and refuse further ones, because the daemon is stopping."""
        self._is_stopping = True
        self._files.stop()
        for pid in self._pids:
            os.kill(pid, signal.SIGKILL)

    def _on_request(self, kind: int, number: int) -> None:
        if kind == plan_feed.KEY_SAVED:
            self._files.key_saved(number)
        else:
            self.request(f"uid {number}", is_dry=kind == plan_feed.DRY_RUN)

    def _on_files_changed(self) -> None:
        if not self._run and not self._is_stopping:
            self._files.check(self._sealed.whole)

    # --- reading

    def _start_next(self) -> None:
        if self._run or not self._wanted:
            return
        is_dry = next(iter(self._wanted))
        run = self._run = _Run(self._wanted.pop(is_dry), is_dry, clock.boot_ns())
        if self._is_stopping:
            self._refuse(run, "the daemon is being stopped")
            return
        results: dict[int, int] = {}
        try:
            for number in (NEXT_FD, REPORT_FD):
                results[number] = libc.memfd_create("reload")
            inherited = {PLAN_FD: self._sealed.whole, **results}
            argv = [*READER, run.by]
            self._spawn(run, argv, inherited, lambda code: self._on_read(run, code, results))
        except OSError as error:
            _read_and_close(results)
            self._refuse(run, f"the reload process cannot be started: {error.strerror}")
            return
        self._limit(run, READ_S)

    def _on_read(self, run: _Run, code: int, results: Mapping[int, int]) -> None:
        document, report = _read_and_close(results)
        run.limit = None
        if run is not self._run:
            return  # the reader was killed at its timeout
        if self._is_stopping:
            self._refuse(run, "the daemon is being stopped")
            return
        if code:
            self._refuse(run, f"the reload process exited with code {code}; see the daemon's log")
            return
        try:
            run.report = json.loads(report)
            plan = None if run.report["code"] else parse_plan(document)
            sealed = seal(document) if plan else None
        except (OSError, ValueError, LookupError, TypeError) as error:
            self._refuse(run, f"the new plan cannot be used ({error!r}); restart the daemon")
            return
        if plan is None or sealed is None:
            self._end(run)
            return
        self._target.apply_plan(
            plan, is_dry=run.is_dry, done=lambda why: self._on_tried(run, plan, sealed, why)
        )

    def _on_tried(self, run: _Run, plan: Plan, sealed: SealedPlan, problem: str) -> None:
        key = run.report.pop("ipc_key")
        if files := run.report.pop("files", None):
            is_applied = not (problem or run.is_dry)
            self._files.accept(files | files.get("if_applied", {}) if is_applied else files)
        if problem or run.is_dry:
            sealed.close()
        if problem:
            self._refuse(run, problem)
        elif run.is_dry:
            self._end(run)
        else:
            self._deliver(run, plan, sealed, key)

    # --- delivering

    def _deliver(self, run: _Run, plan: Plan, sealed: SealedPlan, key: str | None) -> None:
        is_regrouped = plan.node.ipc.group != self._plan.node.ipc.group
        self._sealed.close()
        self._plan, self._sealed, run.is_taken = plan, sealed, True
        self._log.use_json(is_json=plan.node.log_json)
        ends = {name: end for name, end in self._feeds.ends.items() if name in self._behind()}
        lifecheck = ends.pop(LIFECHECK, None)
        for name, end in ends.items():
            plan_feed.send(
                end, {"ipc_key": key}, [sealed.whole if name == RUNNER else sealed.public]
            )
        if lifecheck or is_regrouped:
            parts = [*WORKER, *["--group"] * is_regrouped]
            feed = lifecheck.fileno() if lifecheck else None
            try:
                inherited = {PLAN_FD: sealed.public}  # the worker forwards it to lifecheck
                self._spawn(run, parts, inherited, lambda code: self._on_delivered(run, code), feed)
            except OSError as error:
                self._warn(run, f"a process could not be started: {error.strerror}")
        self._target.propagate_plan(plan, sealed)
        self._limit(run, DELIVER_S)

    def _behind(self) -> list[str]:
        """Return the children that have not acknowledged the current configuration."""
        names = (NODE, *helpers_of(self._plan), *runners_of(self._plan))
        return [name for name in names if self._feeds.taken.get(name) != self._plan.node.number]

    def _on_delivered(self, run: _Run, code: int) -> None:
        if code and run is self._run:
            self._warn(run, "a part of the reload has failed; see the log of the daemon")
        self._on_taken()

    def _on_taken(self) -> None:
        run = self._run
        if run and run.is_taken and not run.pid and not self._behind():
            self._end(run)

    # --- processes and time limits

    def _spawn(
        self,
        run: _Run,
        argv: list[str],
        inherited: Mapping[int, int],
        ended: Callable[[int], None],
        feed: int | None = None,
    ) -> None:
        pid = children.spawn(argv, inherited, os.environ, feed=feed)
        scheduling.apply_to_hook(pid, self._plan.node.scheduling)
        processes.set_oom_score(pid, 0)

        def on_exited(code: int) -> None:
            self._pids.remove(pid)
            run.pid = 0
            ended(code)

        run.pid = pid
        self._pids.add(pid)
        self._reaper.expect(pid, on_exited)

    def _limit(self, run: _Run, seconds: int) -> None:
        run.limit = Due(clock.now(), seconds * SECOND)
        self._wakeups.arm()

    def _dues(self) -> list[Due]:
        return [self._run.limit] if self._run and self._run.limit else []

    def _poll_now(self) -> None:
        run = self._run
        if not run or not run.limit or not run.limit.is_past(clock.now()):
            return
        if run.pid:
            os.kill(run.pid, signal.SIGKILL)
        if not run.is_taken:
            self._refuse(
                run, f"it was not read within {READ_S} s; check its disk and the system load"
            )
            return
        for name in self._behind():
            why = f"the {name} process has not confirmed the new plan within {DELIVER_S} s"
            self._warn(run, why if name == NODE else f"{why}; it is restarted")
            self._target.replace_helper(name, why)
        self._end(run)

    # --- the outcome

    def _warn(self, run: _Run, why: str) -> None:
        self._log.warning("reload_incomplete", why=why)
        run.report["warnings"].append(why)

    def _refuse(self, run: _Run, why: str) -> None:
        run.report = {"code": REFUSED, "faults": [f"{self._plan.node.file}: {why}"]}
        self._end(run)

    def _end(self, run: _Run) -> None:
        outcome = {
            "at": clock.timestamp(),
            "by": run.by,
            "dry_run": run.is_dry,
            "began_ns": run.began_ns,
            "ok": not run.report["code"],
            "has_gate": self._target.has_gate,
            "faults": [],
            "public_faults": run.report.get("faults", []),
            "changes": [],
            "warnings": [],
            "restart": self._last.get("restart", []),
            **run.report,
        }
        if not run.is_dry:
            self._last = outcome
            self._write_log(outcome)
        self._send(outcome)
        self._run = None
        self._start_next()

    def _write_log(self, outcome: Mapping[str, Any]) -> None:
        by, file = outcome["by"], self._plan.node.file
        if not outcome["ok"]:
            self._log.warning("reload_failed", by=by, why=_joined(outcome["public_faults"]))
            return
        self._log.info("reloaded", by=by, file=file, changes=_joined(outcome["changes"]) or "none")
        if outcome["restart"]:
            self._log.warning("reload_needs_restart", options=_joined(outcome["restart"]))

    def _send(self, outcome: Mapping[str, Any]) -> None:
        if NODE in self._feeds.ends:
            plan_feed.send(self._feeds.ends[NODE], {"outcome": outcome})


def _read_and_close(results: Mapping[int, int]) -> list[bytes]:
    found = [os.pread(fd, PLAN_SIZE_MAX, 0) for fd in results.values()]
    for fd in results.values():
        os.close(fd)
    return found


def _joined(lines: list[str]) -> str:
    return " ".join("; ".join(lines).split())[:LOGGED_MAX]
