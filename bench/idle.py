"""Measures the memory and CPU time of an idle node, and the cost of `quorumdog status`.

Memory is reported as USS (private pages) and PSS. CPU time is the scheduler's count for all
threads; most of it is caused by wake-ups.
"""

import resource
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, NamedTuple

from bench.cluster import running
from harness.cluster import SystemCluster
from harness.processes import REPOSITORY
from harness.release import V0_3_0, compile_packages, export
from watchdog.status.drill import PROVEN_S

SETTLE_S: Final = 2 * PROVEN_S
"""A new coordinator is not idle: it examines itself every second until it counts as serving."""
ROLES: Final = ("coordinator", "standby")
STATUS_TIMES: Final = 20
NS_PER_S: Final = 1_000_000_000
MEMORY: Final = {"uss_mib": ("Private_",), "pss_mib": ("Pss:",)}
Costs = dict[str, dict[str, float]]
"""Figure by its name, by process."""


class Usage(NamedTuple):
    """The cumulative resource usage of a process."""

    cpu_s: float
    wake_ups: int


def measure(seconds: float) -> dict[str, Any]:
    """Measure an idle cluster for the given time (0: skip), then time `status`."""
    with running(has_service=True) as cluster:
        coordinator = cluster.wait_healthy()
        cluster.pause(SETTLE_S)
        meter = Meter(cluster, coordinator)
        cluster.pause(seconds)
        idle = meter.costs() if seconds else {}
        return {
            "profile": "default",
            "seconds": seconds,
            "scheduling": cluster.status(coordinator)["scheduling"],
            "idle": idle,
            **_status(cluster, coordinator),
        }


def processes(cluster: SystemCluster, name: str) -> dict[str, int]:
    """Return the pids of a node's long-lived processes, by their job."""
    history = cluster.history_pids(name)
    return {
        "guardian": cluster.guardian_pid(name),
        "sentinel": cluster.sentinel_pid(name),
        "node": cluster.node_pid(name),
        "lifecheck": cluster.lifecheck_pid(name),
        **dict(zip(("history", "history writer"), history, strict=False)),
    }


class Meter:
    """Measures the processes of a coordinator and of one standby, from its creation on."""

    def __init__(self, cluster: SystemCluster, coordinator: str) -> None:
        standby = next(name for name in cluster.names if name != coordinator)
        self._pids = {
            f"{role} {job}": pid
            for role, name in zip(ROLES, (coordinator, standby), strict=True)
            for job, pid in processes(cluster, name).items()
        }
        self._before = {what: spent(pid) for what, pid in self._pids.items()}
        self._started = time.monotonic()

    def costs(self) -> Costs:
        minutes = (time.monotonic() - self._started) / 60
        found = {}
        for what, pid in self._pids.items():
            before, after = self._before[what], spent(pid)
            found[what] = {
                **memory(Path(f"/proc/{pid}/smaps_rollup").read_text(encoding="ascii")),
                "cpu_s_per_minute": round((after.cpu_s - before.cpu_s) / minutes, 3),
                "wake_ups_per_s": round((after.wake_ups - before.wake_ups) / minutes / 60, 1),
            }
        return found


def spent(pid: int) -> Usage:
    """CPU time and voluntary waits of all threads of a process."""
    tasks = list(Path(f"/proc/{pid}/task").iterdir())
    cpu_ns = sum(int((task / "schedstat").read_text().split()[0]) for task in tasks)
    waits = sum(field((task / "status").read_text(), "voluntary_ctxt_switches") for task in tasks)
    return Usage(cpu_ns / NS_PER_S, waits)


def field(status: str, name: str) -> int:
    """One number of /proc/PID/status."""
    lines = status.splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))


def memory(rollup: str) -> dict[str, float]:
    """USS and PSS in MiB from the text of /proc/PID/smaps_rollup."""
    lines = [line.split() for line in rollup.splitlines() if line.endswith(" kB")]
    return {
        name: round(sum(int(ln[1]) for ln in lines if ln[0].startswith(prefix)) / 1024, 2)
        for name, prefix in MEMORY.items()
    }


def _status(cluster: SystemCluster, name: str) -> dict[str, list[float]]:
    """Wall time and CPU time in ms of `quorumdog status`, alternating with that of 0.3.0."""
    config = str(cluster.cluster.config(name))
    command = [sys.executable, "-Es", "-m", "watchdog", "status", "--config", config]
    found: dict[str, list[float]] = {}
    with TemporaryDirectory() as released:
        export(V0_3_0, Path(released))
        trees = {"status": REPOSITORY, "released_status": Path(released)}
        for tree in trees.values():
            compile_packages(tree)
        for key, tree in [*trees.items()] * STATUS_TIMES:
            started, spent_s = time.monotonic(), _children_s()
            # Detect its exit by EOF: without a pipe, a wait with a timeout polls every 50 ms.
            subprocess.run(command, cwd=tree, capture_output=True, check=True, timeout=20)
            found.setdefault(f"{key}_ms", []).append(round((time.monotonic() - started) * 1000, 1))
            found.setdefault(f"{key}_cpu_ms", []).append(round((_children_s() - spent_s) * 1000, 1))
    return found


def _children_s() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def per_node(
    idle: Mapping[str, Mapping[str, float]], role: str, figure: str = "cpu_s_per_minute"
) -> float:
    """One figure of all processes of a node together."""
    spending = (cost[figure] for what, cost in idle.items() if what.startswith(role))
    return round(sum(spending), 3)
