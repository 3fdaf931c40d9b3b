"""quorumdog with default settings and a process check on the responder's pid file."""

from pathlib import Path
from typing import Final

from bench.peers.testbed import PIDFILE, PeerTestbed
from watchdog.cli.demo.lab import VIP, run
from watchdog.cli.demo.scenario import PIDFILE as WATCHED

PACKAGES: Final = ()
assert PIDFILE == WATCHED


class Quorumdog:
    """A quorumdog cluster. `options` are more lines for `[cluster]`."""

    def __init__(
        self, testbed: PeerTestbed, timing: str, options: str = "", *, is_external: bool = False
    ) -> None:
        self._stage = testbed
        self._cluster = testbed.install(
            vips=(f"{VIP}/24",),
            timing=timing,
            has_service=not is_external,
            cluster=options,
            tables='[lifecheck]\nmethod = "external"' if is_external else "",
        )

    def start_all(self) -> None:
        for node in self._stage.names:
            self._stage.start_service(node)
        for node in self._stage.names:
            self._stage.wait_service(node)
            self._cluster.start(node)

    def start(self, node: str) -> None:
        self._cluster.running[node].kill()
        self._cluster.start(node)

    def socket(self, node: str) -> Path:
        return self._cluster.socket(node)

    def is_ready(self) -> bool:
        return self._cluster.is_healthy()

    def kill_service(self, node: str) -> None:
        self._stage.kill_service(node)

    def restore_service(self, node: str) -> None:
        self._stage.start_service(node)

    def switchover(self, node: str) -> None:
        config = str(self._cluster.config(node))
        run(self._cluster.command(node, "switchover", "--config", config))

    def end_switchover(self, node: str) -> None:
        """Nothing to undo."""

    def stop(self) -> None:
        for running in self._cluster.running.values():
            running.kill()
