"""Finds the daemons that run on this machine, from /proc and without their configuration files.

The main process of a daemon keeps its validated configuration in a memfd, which root and the
daemon's own user can read. Other users find no daemons here.
"""

import contextlib
import json
import os
from collections.abc import Collection
from pathlib import Path
from typing import Final, NamedTuple

ARGUMENTS: Final = b"\0-m\0watchdog.guardian\0--plan-fd\0"
RELOADED_PLAN: Final = "/memfd:plan (deleted)"
"""The link target in /proc/PID/fd of the configuration that is in effect after any reloads."""


class RunningDaemon(NamedTuple):
    """A local daemon: its configuration file, names, control socket and that socket's key file."""

    file: str
    """Empty if unknown, or if the path names another file here than in the daemon's container."""
    cluster: str
    node: str
    socket: Path
    key_file: str | None
    reloads: int


def daemons(uids: Collection[int] = ()) -> list[RunningDaemon]:
    """Return the daemons of root, the current user and `uids` whose run directory is visible here.

    Processes of other users are ignored, because anyone can imitate a daemon's command line.
    """
    trusted = {0, os.geteuid(), *uids}
    found = []
    for pid in _pids():
        with contextlib.suppress(OSError, ValueError, LookupError, TypeError):
            # Reading the command line of a process that hangs on a disk can block; this cannot.
            program = os.readlink(f"/proc/{pid}/exe")  # noqa: PTH115 twice as fast as Path
            if "python" in program and _real_uid(pid) in trusted:
                daemon = daemon_of(pid)
                run_dir = daemon.socket.parent
                if run_dir.samefile(f"/proc/{pid}/root{run_dir}"):  # not in another container
                    is_ours = _identity(daemon.file) == _identity(f"/proc/{pid}/root{daemon.file}")
                    found.append(daemon if is_ours else daemon._replace(file=""))
    # The forks of a main process have its command line, and possibly an older configuration.
    return list({one.socket: one for one in sorted(found, key=lambda one: one.reloads)}.values())


def daemon_of(pid: int) -> RunningDaemon:
    """Describe the daemon with main process `pid`. Raises OSError, ValueError or LookupError."""
    process = Path(f"/proc/{pid}")
    _, _, descriptor = (process / "cmdline").read_bytes().partition(ARGUMENTS)
    plan = json.loads((process / "fd" / str(int(descriptor.rstrip(b"\0")))).read_bytes())
    for link in (process / "fd").iterdir():
        with contextlib.suppress(OSError, ValueError):  # closed or still being written
            if str(link.readlink()) == RELOADED_PLAN:
                plan = json.loads(link.read_bytes())
                break
    source, ipc = plan.get("source", {}), plan["node_process"]["ipc"]  # 0.1.0 has no source
    file = source.get("file") or plan["config_file"]
    return RunningDaemon(
        file=file if file.startswith("/") else "",  # 0.1.0 may have a relative path
        cluster=plan["cluster"],
        node=plan["node"],
        socket=Path(ipc["path"]),
        key_file=ipc["authkey_file"],
        reloads=source.get("number", 0),
    )


def _identity(file: str) -> tuple[int, int] | None:
    """Return the device and inode of `file`, or None if it is missing or hidden."""
    try:
        found = Path(file).stat()
    except OSError:
        return None
    return found.st_dev, found.st_ino


def _pids() -> list[int]:
    try:
        return [int(name) for name in os.listdir("/proc") if name.isdigit()]  # noqa: PTH208 speed
    except OSError:
        return []


def _real_uid(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_bytes().partition(b"\nUid:")[2].split()[0])
