"""Starts `quorumdog` commands in forks of a process that has already imported them.

Imports take most of a command's time. `quorumdog run` executes the guardian, so no process of the
daemon keeps any memory of the fork server. A command with its own variables, limits, prefix or
release is started in the ordinary way.
"""

import ctypes
import multiprocessing
import os
import select
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from multiprocessing import forkserver
from pathlib import Path
from signal import SIGKILL
from typing import Any, Final, NamedTuple

from watchdog import cli
from watchdog.cli.demo.lab import NETNS_FOLDER
from watchdog.cli.demo.scenario import DemoCluster, RunningNode

VARIABLE: Final = "FORK_SERVER"
"""If this variable is set, the clusters of the harness use the fork server."""
PRELOADED: Final = (__name__, "harness.fork_preload")
CLONE_NEWNS: Final = 0x20000
CLONE_NEWNET: Final = 0x40000000
MS_RSLAVE: Final = 0x84000
MNT_DETACH: Final = 2
_polling = threading.Lock()
"""An exit status can be read only once, and each start polls all earlier processes."""


class Host(NamedTuple):
    namespace: Path
    mounts_sys: bool


def host_of(command: Sequence[str]) -> Host | None:
    """Return where `command` runs `quorumdog`; None if it does anything that a fork would not."""
    match command:
        case ["ip", "netns", "exec", name, sys.executable, "-I", "-m", "watchdog"]:
            return None if Path("/etc/netns", name).exists() else Host(NETNS_FOLDER / name, True)
        case ["nsenter", net, "--", sys.executable, "-I", "-m", "watchdog"] if net[:6] == "--net=":
            return Host(Path(net[6:]), False)
    return None


def inheritance() -> object:
    """Return what a test may change in its own process, so that a daemon inherits it."""
    own = Path("/proc/thread-self")
    status = (own / "status").read_bytes().splitlines()
    return (
        [line for line in status if line.startswith((b"Umask", b"Cap", b"Cpus", b"SigBlk"))],
        [(own / name).read_bytes() for name in ("limits", "cgroup")],
        (own / "ns/mnt").readlink(),
        os.nice(0),
        threading.get_ident(),  # another thread may have its own seccomp filter (slow_disk.py)
        os.environ | {"PYTEST_CURRENT_TEST": ""},
    )


@cache
def start() -> object:
    """Start the fork server once, and return what it has inherited."""
    forkserver.set_forkserver_preload([*PRELOADED])
    forkserver.ensure_running()
    return inheritance()


def _enter(host: Host) -> None:
    libc = ctypes.CDLL(None, use_errno=True)

    def call(name: str, *arguments: object) -> None:
        if libc[name](*arguments):
            raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")

    with host.namespace.open("rb") as namespace:
        call("setns", namespace.fileno(), CLONE_NEWNET)
    if host.mounts_sys:  # as ip-netns(8) does, so that /sys shows the namespace's interfaces
        call("unshare", CLONE_NEWNS)
        call("mount", b"", b"/", None, MS_RSLAVE, None)
        is_locked = libc.umount2(b"/sys", MNT_DETACH) != 0  # in a user namespace
        flags = os.statvfs("/sys").f_flag & os.ST_RDONLY if is_locked else 0
        call("mount", host.namespace.name.encode(), b"/sys", b"sysfs", flags, None)


def _run(host: Host, arguments: Sequence[str], logs: tuple[Path, Path], path: str) -> None:
    os.setsid()
    for number, name in enumerate((Path(os.devnull), *logs)):
        with name.open("ab" if number else "r+b", buffering=0) as file:
            os.dup2(file.fileno(), number)
    for entry in Path("/proc/self/fd").iterdir():
        with suppress(OSError):  # the descriptor of this listing is closed already
            os.set_inheritable(int(entry.name), int(entry.name) <= 2)
    _enter(host)
    os.environ["PATH"] = path
    sys.argv = ["quorumdog", *arguments]
    sys.orig_argv = [sys.executable, "-I", "-m", "watchdog", *arguments]
    cli.main()


class ForkedCommand:
    """A `quorumdog` command, with the methods of `subprocess.Popen` that RunningNode calls."""

    def __init__(
        self, host: Host, arguments: Sequence[str], logs: tuple[Path, Path], path: str
    ) -> None:
        """`logs` receive stdout and stderr, and `path` is the value of PATH."""
        context = multiprocessing.get_context("forkserver")
        for log in logs:
            log.touch()
        self._process = context.Process(
            target=_run, args=(host, arguments, logs, path), daemon=True
        )
        with _polling:
            self._process.start()
        assert self._process.pid is not None
        self.pid = self._process.pid

    def poll(self) -> int | None:
        with _polling:
            return self._process.exitcode

    def wait(self, timeout: float | None = None) -> int:
        exits = select.poll()
        exits.register(self._process.sentinel, select.POLLIN)
        exits.poll(timeout and timeout * 1000)
        if (status := self.poll()) is None:
            raise subprocess.TimeoutExpired("quorumdog", timeout or 0)
        return status

    def send_signal(self, number: int) -> None:
        with suppress(ProcessLookupError):
            os.kill(self.pid, number)

    def kill(self) -> None:
        self.send_signal(SIGKILL)


class ForkedNode(RunningNode):
    def __init__(self, process: ForkedCommand) -> None:
        self._process = process  # type: ignore[assignment]


class ForkingCluster(DemoCluster):
    def start(self, name: str, *options: str, env: Mapping[str, str] | None = None) -> RunningNode:
        host = host_of(self.command(name))
        if env or host is None or inheritance() != start():
            return super().start(name, *options, env=env)
        arguments = "run", "--config", str(self.config(name)), "--node", name, *options
        logs = self.log(name), self.log(name)
        self.running[name] = ForkedNode(ForkedCommand(host, arguments, logs, os.environ["PATH"]))
        return self.running[name]


def run(
    command: Sequence[str], *, timeout: float, path: str = ""
) -> subprocess.CompletedProcess[str]:
    """Run any command without input, and capture its output. `path` replaces PATH."""
    path = path or os.environ["PATH"]
    end = command.index("watchdog") + 1 if "watchdog" in command else 0
    host = host_of(command[:end])
    if host is None or not os.environ.get(VARIABLE) or inheritance() != start():
        options: dict[str, Any] = {"timeout": timeout, "env": os.environ | {"PATH": path}}
        return subprocess.run(
            command, input="", capture_output=True, text=True, check=False, **options
        )
    with tempfile.TemporaryDirectory() as directory:
        logs = Path(directory, "stdout"), Path(directory, "stderr")
        process = ForkedCommand(host, [*map(os.fspath, command[end:])], logs, path)
        try:
            status = process.wait(timeout)
        finally:
            if process.poll() is None:
                process.kill()
                process.wait()
        return subprocess.CompletedProcess(command, status, *(x.read_text("utf-8") for x in logs))
