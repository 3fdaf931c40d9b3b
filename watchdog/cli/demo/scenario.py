"""Runs a cluster of real daemons on this machine, and injects the demo's sequence of faults.

The system tests and benchmarks use the same cluster. Each daemon runs in its own session, so that
Ctrl-C reaches only the demo, which then stops the daemons cleanly. The status that they report is
used only for waiting, never for measurements.

Each fault is recorded in the journal, the file of observations from which the results are computed.
The cluster must be healthy again before the next fault, so each outage has a single cause. Every
wait has a timeout; if it expires, the demo stops and reports a problem.

In `namespace_scene`, each node has its own network namespace, there is a real VIP, and a client
probes it.

In `loopback_scene`, the nodes use 127.0.0.1, 127.0.0.2 and so on, and there is no real VIP. A node
counts as the VIP holder while the process that its escalation hook has started is running. The
network partition needs a private network namespace.
"""

import json
import os
import random
import secrets
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any, Final

from ipc.client import RefusedError, UnreachableError, call
from watchdog.cli.demo import host, loopback_hook
from watchdog.cli.demo.lab import INTERFACE, VIP, VIP6, Interrupt, Lab, LabError, run
from watchdog.cli.demo.observer import Journal, ObserverSpec, now_ns
from watchdog.status.health import exit_code
from watchdog.status.parse import normalize
from watchdog.system import procfs

NODE_MODULE: Final = "watchdog.shell"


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
            home.mkdir()
            home.chmod(0o755)  # whatever the umask: the node process may run as another user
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
        bodies = map(self.status, self.names)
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


CALM_S: Final = 0.7
CUT_S: Final = 1.0
PLANT_S: Final = 0.5
TRIES: Final = 20
AGAIN_S: Final = 0.3


@dataclass(frozen=True, slots=True)
class DemoContext:
    """A demo cluster, and the functions that inject faults into it.

    `cut` partitions a node (None if that is not possible here), and `heal` reconnects it. `plant`
    adds or removes a VIP behind the daemon's back. `say` prints a line of progress.
    """

    cluster: DemoCluster
    journal: Journal
    cut: Callable[[str], None] | None
    heal: Callable[[str], None]
    plant: Callable[[str, bool], None]
    say: Callable[[str], None]
    services: DemoServices


def begin(scene: DemoContext) -> str:
    scene.say("starting three nodes, each with a monitored service")
    scene.services.start_all()
    scene.cluster.start_all()
    coordinator = scene.cluster.wait_healthy()
    scene.say(f"{coordinator} was elected")
    scene.cluster.interrupt.pause(CALM_S)
    return coordinator


def play(scene: DemoContext, coordinator: str) -> None:
    coordinator = kill_service(scene, coordinator)
    coordinator = kill_node_process(scene, coordinator)
    if scene.cut is not None:
        coordinator = cut_off(scene, coordinator)
    successor = switch_over(scene, coordinator, None, "planned switchover")
    switch_over(scene, successor, coordinator, "planned switchover, back")


def kill_service(scene: DemoContext, coordinator: str) -> str:
    _record_fault(scene, f"{coordinator}: the watched service killed (SIGKILL)")
    scene.services.kill(coordinator)
    successor = scene.cluster.wait_coordinator(other_than=coordinator)
    scene.services.start(coordinator)
    _wait_until_healthy(scene)
    return successor


def kill_node_process(scene: DemoContext, coordinator: str) -> str:
    node: RunningNode = scene.cluster.running[coordinator]
    pid = node.node_pid()
    assert pid is not None, "a healthy node has a node process"
    _record_fault(scene, f"{coordinator}: node process killed (SIGKILL)")
    os.kill(pid, signal.SIGKILL)
    return _recover(scene, coordinator)


def cut_off(scene: DemoContext, coordinator: str) -> str:
    assert scene.cut is not None
    _record_fault(scene, f"{coordinator}: network partition (packets dropped)")
    scene.cut(coordinator)
    try:
        successor = scene.cluster.wait_coordinator(other_than=coordinator)
        scene.cluster.interrupt.pause(CUT_S)
    finally:
        scene.heal(coordinator)
    scene.journal.write("note", text=f"{coordinator}: reconnected")
    _wait_until_healthy(scene)
    return successor


def switch_over(scene: DemoContext, giver: str, taker: str | None, title: str) -> str:
    """Switch over from `giver` to `taker` (None: any node), with retries; return the successor."""
    arguments = ["--to", taker] if taker else []
    config = ["--config", str(scene.cluster.config(giver)), "--reason", "demo"]
    command = scene.cluster.command(giver, "switchover", *config, *arguments)
    scene.say(f"{giver}: {title}")
    for left in reversed(range(TRIES)):
        asked = now_ns()
        try:
            run(command)
        except LabError:
            if left == 0:
                raise
            scene.cluster.interrupt.pause(AGAIN_S)
        else:
            scene.journal.write("fault", asked, title=f"{giver}: {title}")
            break
    return _recover(scene, giver)


def plant_two_holders(scene: DemoContext, coordinator: str) -> None:
    """Give a second node the VIP, bypassing the daemons, to show that the demo detects this."""
    second = next(name for name in scene.cluster.names if name != coordinator)
    _record_fault(scene, f"{second}: made a second holder on purpose")
    scene.plant(second, True)
    scene.cluster.interrupt.pause(PLANT_S)
    scene.plant(second, False)
    scene.cluster.interrupt.pause(PLANT_S)


def _record_fault(scene: DemoContext, title: str) -> None:
    scene.say(title)
    scene.journal.write("fault", title=title)


def _recover(scene: DemoContext, other_than: str) -> str:
    successor = scene.cluster.wait_coordinator(other_than=other_than)
    _wait_until_healthy(scene)
    return successor


def _wait_until_healthy(scene: DemoContext) -> None:
    scene.cluster.wait_healthy()
    scene.cluster.interrupt.pause(CALM_S)


# --- the cluster in network namespaces

ASK_MS: Final = 5
END_S: Final = 5.0


class ObserverProcess:
    """The child process that records address changes and probes the VIP."""

    def __init__(self, spec: ObserverSpec) -> None:
        command = [sys.executable, "-I", "-m", "watchdog.cli.demo.observer", spec.to_json()]
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
        )
        assert self._process.stdout is not None
        if not self._process.stdout.readline():
            self.close()
            raise LabError("the observer did not start; its error is above")

    def close(self) -> None:
        """Stop the observer process by closing its stdin; kill it if it does not exit in time."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.close()
        try:
            self._process.wait(END_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._process.stdout.close()


def lab_vips() -> tuple[str, ...]:
    """Return a VIP with its prefix length for each IP version that this machine has."""
    return (f"{VIP}/24", f"{VIP6}/64") if host.has(host.Feature.IPV6) else (f"{VIP}/24",)


@contextmanager
def built(lab: Lab) -> Iterator[None]:
    """Build `lab`, and destroy it on exit together with all processes in it."""
    try:
        lab.build()
        yield
    finally:
        for error in lab.destroy():
            print(f"could not clean up: {error}", file=sys.stderr)


@contextmanager
def observed(
    lab: Lab, journal: Path, vips: tuple[str, ...], *, serves: bool = True
) -> Iterator[None]:
    """Run the observer process, which records the moves of `vips` in `journal`.

    With `serves`, it also answers the client's probes in place of the nodes' services.
    """
    nodes = {place.nsid: (place.name, place.namespace) for place in lab.places.values()}
    observer = ObserverProcess(ObserverSpec(str(journal), lab.network, nodes, vips, ASK_MS, serves))
    try:
        yield
    finally:
        observer.close()


@contextmanager
def namespace_scene(
    folder: Path,
    names: tuple[str, ...],
    scheduling: str,
    interrupt: Interrupt,
    say: Callable[[str], None],
    prefix: str,
) -> Iterator[DemoContext]:
    journal = Journal(folder / "observations.jsonl")
    lab = Lab(prefix, names, has_ipv6=host.has(host.Feature.IPV6))
    addresses = tuple(vip.partition("/")[0] for vip in lab_vips())
    with built(lab):
        layout = ClusterLayout(
            {name: place.address for name, place in lab.places.items()},
            vips=lab_vips(),
            scheduling=scheduling,
            has_service=True,
        )
        cluster = DemoCluster(folder, layout, lab, interrupt)
        services = DemoServices(cluster, (VIP,))

        def plant(name: str, up: bool) -> None:
            change = lab.add_address if up else lab.remove_address
            change(name, f"{VIP}/24")

        with observed(lab, journal.path, addresses, serves=False):
            journal.write("start", mode="namespaces", vips=list(addresses), nodes=list(names))
            try:
                yield DemoContext(cluster, journal, lab.cut, lab.heal, plant, say, services)
            finally:
                end(cluster, journal)
                services.end()


def end(cluster: DemoCluster, journal: Journal) -> None:
    """Record the end of the demo and stop the nodes; the shutdown is not counted as an outage."""
    journal.write("end")
    for name in cluster.stop_all():
        journal.write("problem", text=f"{name} did not stop in time and was killed")


# --- the cluster on loopback

PORTS: Final = range(10_000, 20_000)
"""Below the ephemeral ports, which an outgoing connection could take before a node listens."""
_TABLE: Final = """
table inet quorumdog {
    set cut { type ipv4_addr; }
    chain input {
        type filter hook input priority 0; policy accept;
        ip saddr @cut drop
        ip daddr @cut drop
    }
}
"""


@contextmanager
def loopback_scene(
    folder: Path,
    names: tuple[str, ...],
    scheduling: str,
    interrupt: Interrupt,
    say: Callable[[str], None],
    *,
    enclosed: bool,
) -> Iterator[DemoContext]:
    journal = Journal(folder / "observations.jsonl")
    hook = folder / "stamp"
    command = json.dumps([str(hook)])
    if enclosed:
        run(["ip", "link", "set", "lo", "up"])
        run(["nft", "-f", "-"], _TABLE)
    addresses = {name: f"127.0.0.{number}" for number, name in enumerate(names, 1)}
    layout = ClusterLayout(
        addresses,
        scheduling=scheduling,
        port=_free_port(addresses.values()),
        tables=f"[hooks]\nescalation = {command}\nde_escalation = {command}",
        has_service=True,
    )
    cluster = DemoCluster(folder, layout, None, interrupt)
    services = DemoServices(cluster, ())

    def change(action: str, name: str) -> None:
        run(["nft", action, "element", "inet", "quorumdog", "cut", f"{{ {addresses[name]} }}"])

    def plant(name: str, up: bool) -> None:
        event = "escalation" if up else "de_escalation"
        env = {"QUORUMDOG_NODE": name, "QUORUMDOG_EVENT": event, "QUORUMDOG_EPOCH": "0"}
        subprocess.run([hook], env=env, check=True, timeout=10, start_new_session=True)

    journal.write("start", mode="loopback", vips=[], nodes=list(names))
    cut = (lambda name: change("add", name)) if enclosed else None
    heal = partial(change, "delete")
    with loopback_hook.installed(hook, journal.path, names):
        try:
            yield DemoContext(cluster, journal, cut, heal, plant, say, services)
        finally:
            end(cluster, journal)
            services.end()


def _free_port(addresses: Collection[str]) -> int:
    """Return a port that is free on all `addresses`. Another demo may be starting, too."""
    for port in random.SystemRandom().sample(PORTS, TRIES):
        with suppress(OSError):
            for address, kind in product(addresses, (socket.SOCK_STREAM, socket.SOCK_DGRAM)):
                with socket.socket(type=kind) as trial:
                    trial.bind((address, port))
            return port
    raise LabError(f"cannot listen on {', '.join(addresses)}; is the loopback interface up?")
