"""Observes whether a service is being restarted outside quorumdog, and waits for the result."""

import asyncio
import contextlib
import fcntl
import os
import struct
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final

from watchdog.log.writer import LogWriter
from watchdog.resources.agents import agent_files
from watchdog.resources.agents.agent import Agent
from watchdog.resources.agents.systemd import UnitStatus
from watchdog.resources.services.rules.outside_restart import (
    OutsideEvidence,
    OutsideStep,
    OutsideWait,
    evidence_of,
)
from watchdog.system import procfs
from watchdog.timing import clock

PACKAGE_LOCKS: Final = (
    "/var/lib/dpkg/lock-frontend",
    "/var/lib/dpkg/lock",
    "/var/lib/rpm/.rpm.lock",
    "/usr/lib/sysimage/rpm/.rpm.lock",
)
SCRIPT_ACTIONS: Final = {b"stop", b"start", b"restart", b"try-restart", b"force-reload"}
POLL_S: Final = (0.02, 0.5)
"""The first and the longest interval between two observations."""
AFTERMATH_MS: Final = 2_000
"""How long after a restart it can still explain the failure of a dependent service."""
UNDECIDED: Final = (OutsideEvidence.NONE, OutsideEvidence.DEPENDENCY)
PF_FORKNOEXEC: Final = 0x40
"""The /proc/PID/stat flag of a subshell. One that a start leaves has the script's command line."""
_FLOCK: Final = struct.Struct("hhqqi4x")


class OutsideWatch:
    """Follows the restarts of one service by an administrator or a package."""

    def __init__(self, agent: Agent, log: LogWriter) -> None:
        self.waiting = ""
        """What is being waited for, as text for `status`; "" if no restart is in progress."""
        self.ended_ms: int | None = None
        """When the last restart ended."""
        self.is_paused = False
        self.wants_start = False
        """The service is to be started in place, once `start_blocker` is empty."""
        self.start_blocker = ""
        self.dependencies: Sequence[OutsideWatch] = ()
        self._agent = agent
        self._log = log
        self._confirmed = UnitStatus()
        self._has_seen_script = False

    def confirm(self, pid: int) -> None:
        """Record that the instance with the main process `pid` (0 if unknown) is healthy."""
        self._confirmed = self._agent.unit_status._replace(pid=pid)
        self._has_seen_script = False

    def is_recent(self, within_ms: int) -> bool:
        """Return True if a restart is in progress, or has ended in the last `within_ms`."""
        has_ended = self.ended_ms is not None and clock.now_ms() - self.ended_ms < within_ms
        return bool(self.waiting) or has_ended

    def finish(self) -> None:
        self.wants_start = False
        if self.waiting:
            self.waiting, self.ended_ms = "", clock.now_ms()

    async def evidence(self) -> OutsideEvidence:
        """Return the signs that someone else is stopping or restarting this very service."""
        plan = self._agent.service
        if self._agent.unit:
            unit = await self._agent.show_unit()
            pid = unit.pid or agent_files.pid_in(plan.pid_file)
            return evidence_of(unit._replace(pid=pid), self._confirmed)
        if not plan.pid_file and plan.where != "everywhere":
            return OutsideEvidence.NONE  # the new instance could not be put under the lease
        if is_script_running(plan.target):
            self._has_seen_script = True
            return OutsideEvidence.BUSY
        if not self._has_seen_script:
            return OutsideEvidence.NONE
        is_back = (await self._agent.monitor()).ok
        return OutsideEvidence.BACK if is_back else OutsideEvidence.STOPPED

    async def explanation(self) -> OutsideEvidence:
        """Return why the service may be down without having failed."""
        own = await self.evidence()
        # systemd stops a unit together with one that it requires, but does not start it again.
        if own not in (OutsideEvidence.NONE, OutsideEvidence.STOPPED):
            return own
        for other in self.dependencies:
            if other.is_recent(AFTERMATH_MS) or await other.evidence() is not OutsideEvidence.NONE:
                return OutsideEvidence.DEPENDENCY
        return own

    async def wait(
        self, evidence: OutsideEvidence, is_healthy: Callable[[], Awaitable[bool]]
    ) -> tuple[OutsideStep, str]:
        """Wait until something is to be done; return that step and its reason. Call `finish` next.

        `is_healthy` is asked whenever nothing else explains the state of the service.
        """
        plan, (pause_s, longest_s) = self._agent.service, POLL_S
        wait = OutsideWait(plan, clock.now_ms())
        while True:
            step = wait.decide(
                evidence, clock.now_ms(), is_upgrading=is_upgrading(), is_paused=self.is_paused
            )
            if not self.wants_start:
                self.start_blocker = wait.text  # until the planner has answered
            self.wants_start = step is OutsideStep.START
            text = self.start_blocker if self.wants_start else wait.text
            if step is not OutsideStep.WAIT and not (self.wants_start and text):
                self.waiting = self.waiting or "it was restarted outside quorumdog"
                return step, wait.text
            if self.waiting != text:
                self.waiting = text
                self._log.info("service_restarting", service=plan.name, why=text)
            await asyncio.sleep(pause_s)
            pause_s = min(1.5 * pause_s, longest_s)
            evidence = await self.explanation()
            if evidence in UNDECIDED and await is_healthy():  # for example after a reload
                evidence = OutsideEvidence.BACK


def is_upgrading(locks: Sequence[str] = PACKAGE_LOCKS) -> bool:
    """Return True if a package manager holds one of its locks. This takes no lock itself."""
    wanted = _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)
    for path in locks:
        with contextlib.suppress(OSError), Path(path).open("rb") as file:
            if _FLOCK.unpack(fcntl.fcntl(file, fcntl.F_GETLK, wanted))[0] == fcntl.F_WRLCK:
                return True
    return False


def is_script_running(script: str) -> bool:
    """Return True if somebody else runs `script`, or the init script of that name, to restart."""
    paths = {os.path.realpath(script), f"/etc/init.d/{script.rpartition('/')[2]}"}
    for pid in procfs.pids():
        words = procfs.read(f"/proc/{pid}/cmdline", 4096).rstrip(b"\0").split(b"\0")
        if len(words) < 2 or words[-1] not in SCRIPT_ACTIONS:
            continue
        # The path may be relative to the working directory of that process.
        path = os.path.realpath(Path(f"/proc/{pid}/cwd", os.fsdecode(words[-2])))
        stat = procfs.stat(pid) if path in paths else None
        if stat is None or stat.flags & PF_FORKNOEXEC:
            continue
        if b"QUORUMDOG_SERVICE=" not in procfs.read_all(f"/proc/{pid}/environ"):
            return True
    return False
