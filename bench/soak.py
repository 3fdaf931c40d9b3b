"""Looks for leaks: samples memory, descriptors and threads while the VIP moves and nodes reload.

Each cycle makes switchovers, a failover by killing the checked service, a reload that changes a
check on every node, and a `quorumdog why`. No process may be replaced during the run,
because a restart would hide its leak.
"""

import statistics
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from bench import idle
from bench.cluster import running
from harness.cluster import SystemCluster
from ipc.client import call

MINUTES: Final = 10.0
CYCLE_S: Final = 30.0
WAIT_S: Final = 60.0
SWITCHOVERS: Final = 3
RELOAD_ATTEMPTS: Final = 10
FIGURES: Final = ("memory_kib", "descriptors", "threads")
PARTS: Final = 4
"""The table shows the median of each quarter of the run. The first includes the warm-up."""
HTTP: Final = "[http]\n"
EXTRA_CHECK: Final = '[check.extra]\ncommand = ["/bin/true"]\n'
Sample = dict[str, dict[str, int]]
"""Figure by its name, by process."""


def measure(minutes: float) -> dict[str, Any]:
    """Run cycles for `minutes`, with one sample after each."""
    with running(has_service=True, tables=HTTP) as cluster:
        cluster.wait_healthy(WAIT_S)
        pids = _processes(cluster)
        samples: list[Sample] = []
        end = time.monotonic() + minutes * 60
        while len(samples) < PARTS or time.monotonic() < end:
            next_cycle = time.monotonic() + CYCLE_S
            _cycle(cluster)
            cluster.pause(max(1.0, next_cycle - time.monotonic()))
            if replaced := dict(pids.items() - _processes(cluster).items()):
                raise RuntimeError(f"these processes were replaced: {', '.join(replaced)}")
            samples.append({what: _sample(pid) for what, pid in pids.items()})
        series = {
            what: {figure: [one[what][figure] for one in samples] for figure in FIGURES}
            for what in pids
        }
        return {
            "minutes": minutes,
            "cycles": len(samples),
            "holders_most": cluster.holders().most,
            "processes": series,
        }


def _processes(cluster: SystemCluster) -> dict[str, int]:
    return {
        f"{name} {job}": pid
        for name in cluster.names
        for job, pid in (
            *idle.processes(cluster, name).items(),
            ("web", cluster.helper_pid(name, b"watchdog.web")),
        )
    }


def _cycle(cluster: SystemCluster) -> None:
    holder = cluster.wait_healthy(WAIT_S)
    for _ in range(SWITCHOVERS):
        call(cluster.cluster.socket(holder), "switchover", timeout_s=WAIT_S)
        cluster.wait_coordinator(other_than=holder, seconds=WAIT_S)
        holder = cluster.wait_healthy(WAIT_S)
    cluster.services.kill(holder)
    cluster.wait_coordinator(other_than=holder, seconds=WAIT_S)
    cluster.services.start(holder)
    cluster.wait_healthy(WAIT_S)
    for name in cluster.names:
        config = cluster.cluster.config(name)
        text = config.read_text(encoding="utf-8")
        changed = text.replace(EXTRA_CHECK, "") if EXTRA_CHECK in text else text + EXTRA_CHECK
        config.write_text(changed, encoding="utf-8")
        _reload(cluster, name)
    _why(cluster, holder)


def _reload(cluster: SystemCluster, name: str) -> None:
    """Retry, because on an overloaded machine the daemon gives up reading the file."""
    outcome: dict[str, object] = {}
    for _ in range(RELOAD_ATTEMPTS):
        outcome = call(cluster.cluster.socket(name), "reload", timeout_s=WAIT_S)
        if not outcome["code"]:
            return
    raise RuntimeError(f"the reload failed on {name}: {outcome}")


def _why(cluster: SystemCluster, name: str) -> None:
    """The explanation may be incomplete (exit code 1): so many moves exceed the history's rate."""
    command = cluster.cluster.command(name, "why", "--config", str(cluster.cluster.config(name)))
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S, check=False)
    if done.returncode not in (0, 1) or not done.stdout:
        raise RuntimeError(f"`quorumdog why` failed on {name}: {done.stdout}{done.stderr}")


def _sample(pid: int) -> dict[str, int]:
    """Count anonymous memory, which unlike PSS does not depend on other processes."""
    status = Path(f"/proc/{pid}/status").read_text(encoding="utf-8")
    return {
        "memory_kib": idle.field(status, "RssAnon") + idle.field(status, "VmSwap"),
        "descriptors": len(list(Path(f"/proc/{pid}/fd").iterdir())),
        "threads": idle.field(status, "Threads"),
    }


def medians(values: Sequence[int]) -> list[int]:
    """Return the median of each of the PARTS consecutive parts of `values`."""
    size = len(values)
    return [
        statistics.median_low(values[size * part // PARTS : size * (part + 1) // PARTS])
        for part in range(PARTS)
    ]


def table(run: Mapping[str, Any]) -> str:
    cycles = run["cycles"]
    moves = (SWITCHOVERS + 1) * cycles
    lines = [
        "",
        f"soak: {moves} moves and {cycles} reloads per node; medians of each quarter",
        f"{'':22}{'anonymous KiB':>28}{'descriptors':>16}{'threads':>16}",
    ]
    for what, series in run["processes"].items():
        cells = (
            f"{value:>{width}}"
            for figure, width in zip(FIGURES, (7, 4, 4), strict=True)
            for value in medians(series[figure])
        )
        lines.append(f"{what:22}{''.join(cells)}")
    return "\n".join(lines)
