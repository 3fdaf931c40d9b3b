"""From SIGKILL of a service to its next answer on the VIP, under quorumdog and under Pacemaker.

Both run the same program with the same agent, ocf:heartbeat:anything.  The first kill leads to a
restart on the same node, the second one to a move; then the fail count is cleared.  The kills are
spread evenly over the interval of the monitor.  The two Pacemaker clusters mostly wait, so they run
at the same time.
"""

import contextlib
import ctypes
import os
import statistics
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from bench.peers import pacemaker
from bench.peers.analysis import judge
from bench.peers.testbed import PeerTestbed, open_testbed
from harness.hosts import NODES
from ipc.client import call
from watchdog.cli.demo.lab import VIP, Interrupt, LabError
from watchdog.cli.demo.scenario import RunningNode
from watchdog.system.libc import PR_SET_CHILD_SUBREAPER

REPS: Final = 5
ASK_MS: Final = 2.0
CALM_S: Final = 2.0
READY_S: Final = 120.0
CASES: Final = ("restart", "move")
SERVICE: Final = """
[service.app]
agent = "ocf:heartbeat:anything"
params = { binfile = "{home}/serve", pidfile = "{home}/agent.pid" }
restarts = 1
"""


class QuorumdogCluster:
    """A three-node quorumdog cluster with default timing and the agent's monitor interval."""

    def __init__(self, where: PeerTestbed) -> None:
        self._stage = where
        self._cluster = where.install(vips=(f"{VIP}/24",), tables=SERVICE)

    def start_all(self) -> None:
        """Start the nodes, without root's profile, as those of Pacemaker."""
        cluster = self._cluster
        private = ["unshare", "--mount", "sh", "-c", f'{pacemaker.NO_PROFILE}; exec "$@"', "sh"]
        for node in NODES:
            serve = self._stage.home(node) / "serve"
            serve.write_text(f"#!/bin/sh\nexec {' '.join(self._stage.service_command(node))}\n")
            serve.chmod(0o755)
            run = cluster.command(node, "run", "--config", str(cluster.config(node)))
            cluster.running[node] = RunningNode([*private, *run], cluster.log(node), {})

    def is_ready(self) -> bool:
        return self._cluster.is_healthy()

    def restore_service(self, node: str) -> None:
        """Clear the fail counts."""
        call(self._cluster.socket(node), "service", {"action": "reset"})

    def stop(self) -> None:
        """Stop the nodes, and with them the service."""
        self._cluster.stop_all()


def measure(reps: int) -> dict[str, Any]:
    """Return a row for quorumdog, and one for each setting of Pacemaker."""
    interrupt = Interrupt()
    # The agent takes a zombie for alive. A slow process 1 must not count against Pacemaker.
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    try:
        rows = [_row(None, reps, interrupt)]
        with ThreadPoolExecutor(2) as pool:
            both = (pacemaker.DEFAULT, pacemaker.DEFAULT._replace(monitor_s=1))
            rows += pool.map(lambda settings: _row(settings, reps, interrupt), both)
    finally:
        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)
        interrupt.release()
    return {"holders_most": 2 if rows[0]["two_holders_s"] else 1, "rows": rows}


def _row(settings: pacemaker.Settings | None, reps: int, interrupt: Interrupt) -> dict[str, Any]:
    peer = "quorumdog" if settings is None else "pacemaker"
    monitor_s = (settings or pacemaker.DEFAULT).monitor_s
    spread_s = monitor_s if settings else 0.1  # quorumdog does not wait for its monitor
    outages: dict[str, list[float]] = {case: [] for case in CASES}
    two_holders_s = 0.0
    with open_testbed(interrupt) as where:
        cluster = (
            pacemaker.Pacemaker(where, settings, is_group=True)
            if settings
            else QuorumdogCluster(where)
        )
        try:
            where.ask(ASK_MS)
            cluster.start_all()
            since = _settled(where)
            for number in range(2 * reps):
                interrupt.wait(f"{peer}: all is well", cluster.is_ready, READY_S)
                due = since + (number // 2 + 0.5) / reps * spread_s
                interrupt.pause((due - time.monotonic()) % spread_s)
                if not any(map(where.service_pid, where.holders())):
                    _settled(where)
                (node,) = where.holders()
                old, begin = where.service_pid(node), where.mark("kill")
                where.kill_service(node)
                since = _settled(where, old)
                verdict = judge(where.observations(), VIP, begin, where.mark("end"))
                if not verdict.outage_ms:
                    raise LabError(f"{peer}: no end of the outage was seen: {where.say()}")
                # Now and then Pacemaker restarts once more, so a kill counts as what it led to.
                has_moved = node not in where.holders()
                outages["move" if has_moved else "restart"].append(verdict.outage_ms)
                two_holders_s += verdict.two_holders_s
                if has_moved:
                    cluster.restore_service(node)
        finally:
            cluster.stop()
    if not all(outages.values()):
        raise LabError(f"{peer}: the kills did not lead to both a restart and a move")
    row = {"peer": peer, "monitor_s": monitor_s, "two_holders_s": two_holders_s}
    return {**row, "outage_ms": outages}


def _settled(where: PeerTestbed, old: int = 0) -> float:
    """Wait until another process than `old` answers and stays. Return when it was first seen.

    Pacemaker may restart a service before it has counted the failure, and move it a moment later.
    """
    seen: dict[int, float] = {}

    def is_calm() -> bool:
        for known in {old, *seen} - {0}:
            with contextlib.suppress(ChildProcessError):
                os.waitpid(known, os.WNOHANG)
        pid = max(map(where.service_pid, NODES))
        if pid in {0, old} or time.monotonic() - seen.setdefault(pid, time.monotonic()) < CALM_S:
            return False
        return where.service_pid(where.answered_by()) == pid

    where.interrupt.wait("a service that stays", is_calm, READY_S)
    return max(seen.values())


def table(run: Mapping[str, Any]) -> str:
    """Return the figures as text."""
    head = "".join(f"{case + 's':>10}{'median':>8}{'worst':>8}" for case in CASES)
    lines = ["", "SIGKILL of a service to its next answer, in ms", f"{'':30}{head}"]
    for row in run["rows"]:
        times = [row["outage_ms"][case] for case in CASES]
        cells = "".join(
            f"{len(ms):>10}{statistics.median(ms):>8.0f}{max(ms):>8.0f}" for ms in times
        )
        title = f"{row['peer']}, monitor each {row['monitor_s']} s"
        lines.append(f"{title:30}{cells}")
    return "\n".join(lines)
