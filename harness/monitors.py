"""A TCP service on each node, and the external monitors that test it."""

import subprocess
import sys
from collections.abc import Collection
from pathlib import Path
from typing import Final

from harness.cluster import SystemCluster
from watchdog.cli.demo.observer import now_ns

TABLE: Final = '[lifecheck]\nmethod = "external"\n'
SHIPPED: Final = Path(__file__).parents[1] / "scripts" / "external_lifecheck.py"
PGPOOL: Final = Path(__file__).with_name("pgpool_monitor.py")
DETECTION_S: Final = 3.5
"""Both monitors need three tests, a second apart, of which the last may time out."""
PORT: Final = 5433
_SERVICE: Final = f"""
import socket
listener = socket.create_server(("", {PORT}))
while True:
    listener.accept()[0].close()
"""
_LIAR: Final = """
import sys
script, path, port, *accused = sys.argv[1:]
monitor = {"__name__": "liar"}
exec(open(script).read(), monitor)
monitor["answers"] = lambda host, *_: host not in accused
monitor["main"](path, port)
"""
_FOREVER_NS: Final = 1 << 62


class MonitoredServices:
    """The nodes in `pgpool_nodes` run the monitor in pgpool's style, the others the shipped one."""

    def __init__(self, cluster: SystemCluster, pgpool_nodes: Collection[str]) -> None:
        self._cluster = cluster
        self._pgpool_nodes = pgpool_nodes
        self._services: dict[str, subprocess.Popen[bytes]] = {}
        self._uptimes: dict[str, list[range]] = {}
        self.monitors: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, *names: str) -> None:
        for name in names:
            self.start_service(name)
            self.start_monitor(name)

    def start_service(self, name: str) -> None:
        self._services[name] = self._spawn(name, "-c", _SERVICE)
        self._uptimes.setdefault(name, []).append(range(now_ns(), _FOREVER_NS))

    def kill_service(self, name: str) -> None:
        _kill(self._services.pop(name))
        self._uptimes[name][-1] = range(self._uptimes[name][-1].start, now_ns())

    def was_serving(self, name: str, at_ns: int) -> bool:
        return any(at_ns in uptime for uptime in self._uptimes[name])

    def start_monitor(self, name: str, accused: Collection[str] | None = None) -> None:
        """Start or restart it. With `accused`, it reports those nodes dead and all others alive."""
        self.kill_monitor(name)
        script = PGPOOL if name in self._pgpool_nodes else SHIPPED
        words = [str(script), str(self._cluster.cluster.socket(name)), str(PORT)]
        if accused is not None:
            words = ["-c", _LIAR, *words, *(self._cluster.lab.places[x].address for x in accused)]
        self.monitors[name] = self._spawn(name, *words)

    def kill_monitor(self, name: str) -> None:
        if name in self.monitors:
            _kill(self.monitors.pop(name))

    def problem(self, name: str) -> str:
        """Return the text and remedy of `monitors_missing` on a node; "" without that problem."""
        for one in self._cluster.status(name)["failover"]["problems"]:
            if (one["code"], one["severity"]) == ("monitors_missing", "problem"):
                return f"{one['text']}; {one['remedy']}"
        return ""

    def close(self) -> None:
        for process in (*self.monitors.values(), *self._services.values()):
            _kill(process)

    def _spawn(self, name: str, *words: str) -> subprocess.Popen[bytes]:
        command = self._cluster.lab.command(name, [sys.executable, "-I", "-S", *words])
        return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def _kill(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    process.wait()
