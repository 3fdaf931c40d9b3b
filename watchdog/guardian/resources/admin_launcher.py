"""Launches the privileged PostgreSQL admin program on behalf of the PostgreSQL manager process.

The manager chooses only one of four commands and a node name. All other arguments come from the
configuration or the node process. Under systemd the program runs in its own unit, because the
guardian's unit cannot write to the server's files. Only one instance runs at a time. It enforces
its own timeouts and is never killed here.
"""

import os
import sys
from collections.abc import Callable
from typing import Final

from watchdog.child.packets import RequestEnded, ServerWanted
from watchdog.guardian import scheduling
from watchdog.guardian.hooks.hook_group import HookGroup
from watchdog.guardian.hooks.hook_start import in_group
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.programs import children, processes
from watchdog.guardian.programs.reaper import Reaper
from watchdog.guardian.rules.due import Due
from watchdog.plan.model import Plan
from watchdog.timing import clock
from watchdog.timing.instant import SECOND

ADMIN_COMMANDS: Final = ("adopt", "start", "resume", "rejoin", "declare")
RELEASE: Final = "release"
"""Admin command that reverts all changes to the host. The PostgreSQL manager cannot request it."""
COMMAND: Final = (sys.executable, "-I", "-m", "watchdog.resources.postgresql.admin")
STATE: Final = "guardian.server"
"""File in the data directory that lists the changes made to this host for PostgreSQL."""
REPORT: Final = "server.report"
"""File in the run directory with the admin program's progress and last error."""
SYSTEMD: Final = "/run/systemd/system"
SYSTEMD_RUN: Final = ("/usr/bin/systemd-run", "--quiet", "--collect", "--service-type=oneshot")
"""Without D-Bus, systemd-run waits only for the start, which for a oneshot unit is its exit."""
DURING_SHUTDOWN: Final = ("--property=DefaultDependencies=no", "--property=Before=shutdown.target")
"""Unit options that let `standby.signal` be written while systemd is shutting the host down."""
CLOSE_NS: Final = SECOND
CLOSE_POLLS_MAX: Final = 1000
CLOSE_PAUSE_S: Final = 0.005

Answer = Callable[[RequestEnded], None]


class AdminLauncher:
    """Runs one PostgreSQL admin command at a time. Used with `failover = "auto"`."""

    def __init__(self, plan: Plan, reaper: Reaper, log: GuardianLog, tag: str) -> None:
        self._plan = plan
        self._reaper = reaper
        self._log = log
        self._tag = tag
        self._running = ""
        self.peers: tuple[tuple[str, int], ...] = ()
        """Address and port of each current peer, as reported by the node process."""
        self._answer: Answer | None = None
        server = plan.node.postgresql
        self._is_used = server is not None and server.takes_over and server.data != ""
        # Use the cgroup prefix of restart actions, whose processes also outlive the guardian.
        self._group = HookGroup(
            f"quorumdog-restart-server-{tag}",
            lambda _: True,
            is_used=self._is_used and not is_under_systemd(),
        )

    def begin(self) -> None:
        """Undo quorumdog's changes to the PostgreSQL setup if failover is no longer configured."""
        state = os.path.join(self._plan.node.data_dir, STATE)
        if not self._is_used and os.path.exists(state):
            self._start(RELEASE, "")

    def run(self, wanted: ServerWanted, answer: Answer) -> None:
        """Run an admin command. `answer` is called once, possibly before this method returns."""
        why = self._problem(wanted) or self._start(wanted.work, wanted.node)
        if why:
            answer(RequestEnded(wanted.ticket, ok=False, detail=why))
            return
        self._answer = lambda ended: answer(ended._replace(ticket=wanted.ticket))

    def drop_pending_replies(self) -> None:
        """Drop the reply to the PostgreSQL manager, which has exited. The command runs on."""
        self._answer = None

    def close(self) -> None:
        """At shutdown, configure PostgreSQL to start only as a standby; wait up to 1 s for that."""
        if not self._is_used or self._is_busy():
            return
        self._start("adopt", "")
        until = Due(clock.now(), CLOSE_NS)
        for _ in range(CLOSE_POLLS_MAX):
            self._reaper.reap()
            if not self._is_busy() or until.is_past(clock.now()):
                return
            clock.pause(CLOSE_PAUSE_S)

    def _is_busy(self) -> bool:
        return self._running != ""

    def _problem(self, wanted: ServerWanted) -> str:
        if not self._is_used or wanted.work not in ADMIN_COMMANDS:
            return "the configuration does not allow it"
        if wanted.node and wanted.node not in self._addresses():
            return f"no other node with a server is called {wanted.node}"
        return f"the command {self._running} is still running" if self._running else ""

    def _addresses(self) -> dict[str, str]:
        """Map peer names to addresses. A peer added at run time is listed under its address."""
        planned = {peer.name: peer.address for peer in self._plan.node.peers if not peer.is_witness}
        return planned | {address: address for address, _ in self.peers}

    def _start(self, work: str, node: str) -> str:
        try:
            pid = children.spawn(self._argv(work, node), {}, children.ENVIRONMENT)
        except OSError as error:
            return error.strerror or str(error)
        scheduling.apply_to_hook(pid, self._plan.node.scheduling)
        self._reaper.expect(pid, self._on_exited)
        self._running = work
        self._log.info("server_work_started", work=work, node=node, pid=pid)
        return ""

    def _argv(self, work: str, node: str) -> list[str]:
        own, server = self._plan.node, self._plan.node.postgresql
        parts = {
            "data": server.data if server else "",
            "node": own.name,
            "primary": self._addresses().get(node, ""),
            "rejoin": server.rejoin if server else "",
            "state": os.path.join(own.data_dir, STATE),
            "report": os.path.join(own.run_dir, REPORT),
        }
        argv = [*COMMAND, work, *(f"--{name}={value}" for name, value in parts.items())]
        if is_under_systemd():
            unit = f"--unit=quorumdog-server-work-{self._tag}"
            return [*SYSTEMD_RUN, *(DURING_SHUTDOWN if work == "adopt" else ()), unit, "--", *argv]
        return in_group(self._group, processes.KEPT_OOM_SCORE, argv)

    def _on_exited(self, code: int) -> None:
        work, self._running = self._running, ""
        self._log.info("server_work_ended", work=work, code=code)
        answer, self._answer = self._answer, None
        if answer:
            answer(RequestEnded(0, ok=code == 0, detail="" if code == 0 else f"exit code {code}"))


def is_under_systemd() -> bool:
    """Return True if systemd started this daemon, as opposed to merely running on the host."""
    return "NOTIFY_SOCKET" in os.environ and os.path.isdir(SYSTEMD)
