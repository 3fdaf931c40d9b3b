"""quorumdog with a `[postgresql]` table and default settings. The client connects to the VIP."""

from collections.abc import Sequence
from typing import Final

from bench.ha.testbed import DatabaseTestbed
from harness.hosts import NODES
from watchdog.cli.demo.lab import VIP, run

TABLE: Final = '[postgresql]\ndata = "{home}/pg"\nfailover = "auto"\n'


class Quorumdog:
    """A three-node quorumdog cluster with PostgreSQL."""

    packages: Sequence[str] = ()
    hosts: Sequence[str] = (VIP,)

    def __init__(
        self, site: DatabaseTestbed, timing: str, release: str = "", more: str = ""
    ) -> None:
        self._site = site
        self._cluster = site.install(
            release, vips=(f"{VIP}/24",), timing=timing, tables=TABLE + more
        )

    def start(self) -> None:
        """Start the servers, then the daemons."""
        for node in NODES:
            self._site.server(node).start()
        self._cluster.start_all()

    def is_ready(self) -> bool:
        return self._cluster.is_healthy()

    def switchover(self, node: str) -> None:
        config = str(self._cluster.config(node))
        run(self._cluster.command(node, "switchover", "--config", config))

    def log_lines(self) -> list[str]:
        texts = (self._cluster.log(node).read_text("utf-8", "replace") for node in NODES)
        return [line for text in texts for line in text.splitlines()]

    def stop(self) -> None:
        """End all daemons. The servers end with their namespaces."""
        for running in self._cluster.running.values():
            running.kill()
