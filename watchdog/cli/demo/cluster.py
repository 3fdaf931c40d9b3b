"""Runs a cluster of real daemons on this machine, for the demo, system tests and benchmarks.

On a virtual network, each node has its own network namespace. Otherwise the nodes use 127.0.0.1,
127.0.0.2 and so on. The status that the nodes report is used only for waiting, never for
measurements.

A node consists of the daemon's main (guardian) process and its children. The node process is the
child that runs `watchdog.shell`. Each node has its own session, so that Ctrl-C reaches only the
demo, which then stops the nodes cleanly.
"""

import json
import os
import secrets
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from ipc.client import RefusedError, UnreachableError, call
from watchdog.cli.demo.lab import INTERFACE, Interrupt, Lab
from watchdog.status.health import exit_code
from watchdog.status.parse import normalize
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


PORT: Final = 9000
STATUS_S: Final = 1.0
STOP_S: Final = 8.0
PIDFILE: Final = "service.pid"


@dataclass(frozen=True, slots=True)
class ClusterLayout:
    """The configuration of a demo cluster; the nodes differ only in their directories."""

    addresses: Mapping[str, str]
    vips: Sequence[str] = ()
    scheduling: str = "normal"
    timing: str = "default"
    port: int = PORT
    nodes: Mapping[str, str] = field(default_factory=dict)
    """Extra options per node, as TOML: `priority = 3, role = "witness"`."""
    cluster: str = ""
    """Extra lines for the [cluster] table, as TOML."""
    tables: str = ""
    """Extra TOML tables; `{home}` is replaced by the node's directory."""
    has_service: bool = False
    """Whether to configure a health check that monitors each node's demo echo service."""

    def text(self, key: Path, home: Path) -> str:
        lines = [
            "[cluster]",
            'name = "demo"',
            f"authkey_file = {json.dumps(str(key))}",
            f"data_dir = {json.dumps(str(home / 'data'))}",
            f"run_dir = {json.dumps(str(home / 'run'))}",
            f'timing = "{self.timing}"',
            f'scheduling = "{self.scheduling}"',
            f"port = {self.port}",
            self.cluster,
            "[nodes]",
        ]
        for name, address in self.addresses.items():
            more = f", {self.nodes[name]}" if name in self.nodes else ""
            lines.append(f'{name} = {{ address = "{address}"{more} }}')
        for number, vip in enumerate(self.vips):
            lines += [f"[vip.v{number}]", f'address = "{vip}"', f'interface = "{INTERFACE}"']
        if self.has_service:
            lines += ["[check.service]", f"pidfile = {json.dumps(str(home / PIDFILE))}"]
        return "\n".join([*lines, self.tables.replace("{home}", str(home)), ""])


class DemoCluster:
    """Starts, stops and queries the daemons of a demo cluster. The caller removes `folder`."""

    def __init__(
        self, folder: Path, layout: ClusterLayout, lab: Lab | None, interrupt: Interrupt
    ) -> None:
        self.folder = folder
        self.layout = layout
        self.names = tuple(layout.addresses)
        self.lab = lab
        self.interrupt = interrupt
        self.running: dict[str, RunningNode] = {}
        self._write()

    def _write(self) -> None:
        key = self.folder / "authkey"
        key.touch(mode=0o600)
        key.write_bytes(secrets.token_bytes(32))
        for name in self.names:
            home = self.folder / name
            home.mkdir(mode=0o755)
            self.config(name).write_text(self.layout.text(key, home), encoding="utf-8")

    def config(self, name: str) -> Path:
        return self.folder / name / "quorumdog.conf"

    def pidfile(self, name: str) -> Path:
        return self.folder / name / PIDFILE

    def log(self, name: str) -> Path:
        return self.folder / name / "log"

    def socket(self, name: str) -> Path:
        return self.folder / name / "run" / f".s.PGPOOLWD_CMD.{self.layout.port}"

    def command(self, name: str, *arguments: str) -> list[str]:
        argv = [sys.executable, "-I", "-m", "watchdog", *arguments]
        return argv if self.lab is None else self.lab.command(name, argv)

    def start(self, name: str, *options: str, env: Mapping[str, str] | None = None) -> RunningNode:
        run = self.command(name, "run", "--config", str(self.config(name)), "--node", name)
        started = RunningNode([*run, *options], self.log(name), env or {})
        self.running[name] = started
        return started

    def start_all(self) -> None:
        for name in self.names:
            self.start(name)

    def stop(self, name: str, seconds: float = STOP_S) -> int | None:
        """Stop a node with SIGTERM and return its exit code, or None on timeout."""
        self.running[name].signal(signal.SIGTERM)
        return self.running[name].wait(seconds)

    def stop_all(self, seconds: float = STOP_S) -> list[str]:
        """Stop all nodes; kill those that do not exit in time, and return their names."""
        late = stop_all(list(self.running.values()), seconds)
        return [name for name, node in self.running.items() if node in late]

    def status(self, name: str) -> dict[str, Any] | None:
        """Return the status of a node; None if it does not answer."""
        try:
            return call(self.socket(name), "status", timeout_s=STATUS_S)
        except (UnreachableError, RefusedError):
            return None

    def coordinator(self) -> str | None:
        """Return the coordinator that reports holding the VIPs; None unless exactly one does."""
        found = [
            name
            for name in self.names
            if (body := self.status(name)) and body["state"] == "COORDINATOR" and body["escalated"]
        ]
        return found[0] if len(found) == 1 else None

    def is_healthy(self) -> bool:
        bodies = [self.status(name) for name in self.names]
        return all(
            body is not None
            and exit_code(normalize(body)) == 0
            and all(row["state"] in {"STANDBY", "COORDINATOR"} for row in body["nodes"])
            for body in bodies
        )

    def wait_healthy(self, seconds: float = 30.0) -> str:
        """Wait until the cluster is healthy and return the coordinator. Raises TooLateError."""
        self.interrupt.wait("all nodes healthy", self.is_healthy, seconds)
        return self.wait_coordinator(seconds=seconds)

    def wait_coordinator(self, other_than: str | None = None, seconds: float = 20.0) -> str:
        """Wait until a node other than `other_than` leads and holds the VIPs; return its name."""
        found: list[str] = []

        def is_there() -> bool:
            name = self.coordinator()
            if name is None or name == other_than:
                return False
            found.append(name)
            return True

        self.interrupt.wait(f"a coordinator (not {other_than})", is_there, seconds)
        return found[-1]


class DemoServices:
    """Manages one echo service process per node, each answering on `vips`."""

    def __init__(self, cluster: DemoCluster, vips: Sequence[str]) -> None:
        self._cluster = cluster
        self._vips = tuple(vips)
        self._running: dict[str, RunningNode] = {}

    def start(self, name: str) -> None:
        assert name not in self._running, f"the service of {name} runs already"
        module = [sys.executable, "-I", "-m", "watchdog.cli.demo.service"]
        argv = [*module, name, str(self._cluster.pidfile(name)), *self._vips]
        command = argv if self._cluster.lab is None else self._cluster.lab.command(name, argv)
        log = Path(self._cluster.folder, name, "service.log")
        self._running[name] = RunningNode(command, log, {})

    def start_all(self) -> None:
        for name in self._cluster.names:
            self.start(name)
        self._cluster.interrupt.wait("the services", self._all_started, 10.0)

    def _all_started(self) -> bool:
        return all(self._cluster.pidfile(name).exists() for name in self._cluster.names)

    def kill(self, name: str) -> None:
        self._running.pop(name).kill()

    def end(self) -> None:
        for name in list(self._running):
            self.kill(name)
