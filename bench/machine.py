"""Describes the machine and its load, for the header of benchmark results."""

import os
import platform
import sysconfig
import time
from pathlib import Path

from watchdog.cli.setup.kernel import best_scheduling


def facts() -> dict[str, object]:
    """Describe the machine and its current load."""
    return {
        "at": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        "cpus": os.cpu_count(),
        "cpu": _cpu_model(),
        "kernel": platform.release(),
        "python": platform.python_version(),
        "python_optimized": "--enable-optimizations" in _configured(),
        "scheduling": best_scheduling(),
        "load_1m": round(os.getloadavg()[0], 2),
    }


def cpu_times() -> str:
    """Return the first line of /proc/stat, for `busy_percent`."""
    return Path("/proc/stat").read_text(encoding="ascii").partition("\n")[0]


def busy_percent(before: str, after: str) -> float:
    """Return the utilization of all CPUs between two results of `cpu_times`."""
    spent = [int(b) - int(a) for a, b in zip(before.split()[1:9], after.split()[1:9], strict=True)]
    return round(100 * (1 - (spent[3] + spent[4]) / max(1, sum(spent))), 1)


def _configured() -> str:
    return str(sysconfig.get_config_var("CONFIG_ARGS"))


def _cpu_model() -> str:
    for line in Path("/proc/cpuinfo").read_text(encoding="utf-8", errors="replace").splitlines():
        if line.startswith("model name"):
            return line.partition(":")[2].strip()
    return platform.machine()
