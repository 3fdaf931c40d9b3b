"""Tracks whether the daemon could restart with the configuration and key files now on disk.

After a file has changed, a short-lived process (`watchdog.cli.daemon.restart_check`) validates the
files and applies nothing. A successful reload supplies the same result. The node process turns it
into alarms; the guardian keeps it, so that it survives a restart of the node process.
"""

import json
import os
import signal
import sys
from collections.abc import Callable, Mapping
from typing import Any, Final

from watchdog.guardian import scheduling
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop, WakeupTimer
from watchdog.guardian.programs import children, processes
from watchdog.guardian.programs.feeds import NODE, PlanFeeds
from watchdog.guardian.programs.reaper import Reaper
from watchdog.guardian.reload.file_watcher import FileWatcher
from watchdog.guardian.rules.due import Due
from watchdog.plan import feed as plan_feed
from watchdog.plan.feed import FileFindings
from watchdog.plan.model import PLAN_SIZE_MAX, NodePlan
from watchdog.timing import clock
from watchdog.timing.instant import SECOND

CHECKER: Final = (sys.executable, "-I", "-m", "watchdog.cli.daemon.restart_check")
PLAN_FD, REPORT_FD = 3, 4
RETRY_S: Final = 60
"""The time limit of a check, and the delay before a failed or inconclusive one is repeated."""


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
        self._version = 0
        """Incremented when newer facts arrive, which make a running check obsolete."""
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
            why = "the guardian cannot start a thread; see TasksMax of the service"
            self._log.warning("file_check_failed", why=why)

    def check(self, plan_fd: int) -> None:
        """Start validating the files on disk, unless pending. `plan_fd` has the running plan."""
        if self.pid or self._is_paused:
            return
        report = -1
        try:
            report = os.memfd_create("restart-check")
            pid = children.spawn([*CHECKER], {PLAN_FD: plan_fd, REPORT_FD: report}, os.environ)
        except OSError as error:
            if report >= 0:
                os.close(report)
            self._pause(f"its process cannot be started: {error.strerror}")
            return
        scheduling.apply_to_hook(pid, self._scheduling)
        processes.set_oom_score(pid, 0)
        self.pid, version = pid, self._version
        self._reaper.expect(pid, lambda code: self._on_exited(code, report, version))
        self._loop.call_in(RETRY_S * SECOND, lambda: self._kill(pid))

    def accept(self, report: Mapping[str, Any]) -> None:
        """Publish whether the configuration and key files are valid, after a check or a reload."""
        findings = FileFindings(*report["findings"])
        self._watcher.known = report["stamps"] | report.get("firewall_stamps", {})
        self._firewall_alarm = report.get("firewall_alarm", "")
        self._retry = Due(clock.now(), RETRY_S * SECOND) if report["depends_on_host"] else None
        self._wakeups.arm()
        self._publish(findings._replace(key_id=findings.key_id or self._findings.key_id))

    def key_saved(self, key_id: int) -> None:
        """Record that `quorumdog key save` wrote key `key_id` to the key file; recheck it later."""
        self._invalidate()
        self._publish(self._findings._replace(key_error="", key_id=key_id))

    def send_findings(self) -> None:
        if NODE in self._feeds.ends and self._version:
            message = {"files": self._findings, "firewall": self._firewall_alarm}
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
        self._loop.call_in(RETRY_S * SECOND, self._resume)

    def _resume(self) -> None:
        self._is_paused = False
