"""Finds, signals and stops the processes of a demo node.

A node consists of the daemon's main (guardian) process and its children. The node process is the
child that runs `watchdog.shell`. Each node has its own session, so that Ctrl-C reaches only the
demo, which then stops the nodes cleanly.
"""

import os
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchdog.system import procfs

NODE_MODULE: Final = "watchdog.shell"
POLL_S: Final = 0.02


class RunningNode:
    """A started daemon or demo service, with its output redirected to a log file."""

    def __init__(self, command: Sequence[str], log: Path, env: Mapping[str, str]) -> None:
        with log.open("ab") as output:
            self._process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                env={**os.environ, **env},
                start_new_session=True,
            )

    @property
    def pid(self) -> int:
        """The pid of the started process, which for a daemon is its main process."""
        return self._process.pid

    @property
    def exit_code(self) -> int | None:
        """The exit code of the started process; None while it runs."""
        return self._process.poll()

    def node_pid(self) -> int | None:
        """Return the pid of the daemon's child that runs the election; None if there is none."""
        return next((pid for pid in children(self.pid) if runs(pid, NODE_MODULE)), None)

    def family(self) -> list[int]:
        """Return the pid of the started process, followed by those of all its descendants."""
        parents = _parents()
        found = [self.pid]
        for pid in found:
            found += [child for child, parent in parents.items() if parent == pid]
        return found

    def signal(self, number: int) -> None:
        if self._process.poll() is None:
            self._process.send_signal(number)

    def wait(self, seconds: float) -> int | None:
        """Wait for the process to exit and return its exit code; None after `seconds`."""
        try:
            return self._process.wait(seconds)
        except subprocess.TimeoutExpired:
            return None

    def kill(self) -> None:
        pids = self.family()
        if self._process.poll() is None:
            self._process.kill()
        for pid in pids[1:]:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self._process.wait()


def stop_all(nodes: Sequence[RunningNode], seconds: float) -> list[RunningNode]:
    """Stop all nodes with SIGTERM; kill and return those that still run after `seconds`."""
    for node in nodes:
        node.signal(signal.SIGTERM)
    deadline = time.monotonic() + seconds
    late = [n for n in nodes if n.wait(max(0.0, deadline - time.monotonic())) is None]
    for node in nodes:
        node.kill()
    return late


def children(pid: int) -> list[int]:
    return [child for child, parent in _parents().items() if parent == pid]


def _parents() -> dict[int, int]:
    return {pid: stat.parent for pid in procfs.pids() if (stat := procfs.stat(pid))}


def runs(pid: int, *modules: str) -> bool:
    try:
        argv = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
    except OSError:
        return False
    return any(module.encode() in argv for module in modules)
