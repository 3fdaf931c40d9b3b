"""Finds a service that has left its cgroup, for example through `su`, and moves it back."""

import contextlib
from pathlib import Path

from watchdog.guardian.hooks.hook_group import own_path
from watchdog.guardian.programs import processes

PROC = Path("/proc")


def cgroup_of(pid: int) -> str:
    """Return a process's cgroup, relative to the mount; "" for the root or an exited process."""
    try:
        return own_path((PROC / str(pid) / "cgroup").read_text())
    except OSError:
        return ""


def move_tree(pid: int, cgroup: str) -> None:
    """Move a process and its descendants into a cgroup. Raises OSError.

    Each is moved before its children are listed, so that no new child is missed.
    """
    generation = {pid}
    while generation:
        for one in generation:
            with contextlib.suppress(ProcessLookupError):
                Path(cgroup, "cgroup.procs").write_text(str(one))
        pids = [int(path.name) for path in PROC.iterdir() if path.name.isdigit()]
        generation = {
            one for one in pids if (stat := processes.stat_of(one)) and stat.parent in generation
        }
