"""Starts the program that works on the database server, for the keeper.

The keeper chooses one of four orders and a node.  All other words come from the plan or the node
process.  Under systemd the program runs in a unit of its own, because the guardian's unit may not
write there.  One runs at a time.  It enforces its own deadlines, and is never killed here.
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

ORDERS: Final = ("adopt", "start", "resume", "rejoin")
RELEASE: Final = "release"
"""Gives back what was changed on the machine. Only the guardian orders it."""
COMMAND: Final = (sys.executable, "-I", "-m", "watchdog.resources.postgresql.admin")
STATE: Final = "guardian.server"
"""File in the data directory, with what was changed on this machine for the server."""
REPORT: Final = "server.report"
"""File in the run directory, with the progress and the reason for a failure."""
SYSTEMD: Final = "/run/systemd/system"
SYSTEMD_RUN: Final = ("/usr/bin/systemd-run", "--quiet", "--collect", "--service-type=oneshot")
"""Without D-Bus it only waits for the start. A oneshot unit has started when it has ended."""
DURING_SHUTDOWN: Final = ("--property=DefaultDependencies=no", "--property=Before=shutdown.target")
"""The last `adopt` writes `standby.signal`, when systemd already refuses ordinary units."""
CLOSE_NS: Final = SECOND
CLOSE_LOOKS_MAX: Final = 1000
CLOSE_PAUSE_S: Final = 0.005

Answer = Callable[[RequestEnded], None]


class AdminLauncher:
    """Used with `failover = "auto"`."""

    def __init__(self, plan: Plan, reaper: Reaper, log: GuardianLog, tag: str) -> None:
        self._plan = plan
        self._reaper = reaper
        self._log = log
        self._tag = tag
        self._running = ""
        self.peers: tuple[tuple[str, int], ...] = ()
        """Address and port of the present peers, from the node process."""
        self._answer: Answer | None = None
        server = plan.node.postgresql
        self._is_used = server is not None and server.takes_over and server.data != ""
        # The name is that of restart actions, whose processes outlive a guardian, too.
        self._group = HookGroup(
            f"quorumdog-restart-server-{tag}",
            lambda _: True,
            is_used=self._is_used and not is_under_systemd(),
        )

    def begin(self) -> None:
        """Give the server back if the configuration no longer has it."""
        state = os.path.join(self._plan.node.data_dir, STATE)
        if not self._is_used and os.path.exists(state):
            self._start(RELEASE, "")

    def run(self, wanted: ServerWanted, answer: Answer) -> None:
        """Carry out an order. `answer` is called once, maybe at once."""
        why = self._fault(wanted) or self._start(wanted.work, wanted.node)
        if why:
            answer(RequestEnded(wanted.ticket, ok=False, detail=why))
            return
        self._answer = lambda ended: answer(ended._replace(ticket=wanted.ticket))

    def forget_asker(self) -> None:
        """The keeper has ended: the work goes on, and is not answered."""
        self._answer = None

    def close(self) -> None:
        """Let a server that a planned stop has shut down start only as a standby.

        The keeper has ended. Waits until the order has been handed over, for CLOSE_NS at most.
        """
        if not self._is_used or self._is_busy():
            return
        self._start("adopt", "")
        until = Due(clock.now(), CLOSE_NS)
        for _ in range(CLOSE_LOOKS_MAX):
            self._reaper.reap()
            if not self._is_busy() or until.is_past(clock.now()):
                return
            clock.pause(CLOSE_PAUSE_S)

    # --- inside

    def _is_busy(self) -> bool:
        return self._running != ""

    def _fault(self, wanted: ServerWanted) -> str:
        if not self._is_used or wanted.work not in ORDERS:
            return "the configuration does not allow it"
        if wanted.node and wanted.node not in self._addresses():
            return f"no other node with a server is called {wanted.node}"
        return f"the order {self._running} is still being carried out" if self._running else ""

    def _addresses(self) -> dict[str, str]:
        """The keeper names a machine that has joined since the start by its address."""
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
        words = {
            "data": server.data if server else "",
            "node": own.name,
            "primary": self._addresses().get(node, ""),
            "rejoin": server.rejoin if server else "",
            "state": os.path.join(own.data_dir, STATE),
            "report": os.path.join(own.run_dir, REPORT),
        }
        argv = [*COMMAND, work, *(f"--{name}={value}" for name, value in words.items())]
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
    """True if systemd has started this daemon, and not only runs on the machine."""
    return "NOTIFY_SOCKET" in os.environ and os.path.isdir(SYSTEMD)
