"""Starts and kills the monitored service (`watchdog.cli.demo.service`) of each demo node."""

import sys
from collections.abc import Sequence
from pathlib import Path

from watchdog.cli.demo.cluster import DemoCluster
from watchdog.cli.demo.processes import RunningNode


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
