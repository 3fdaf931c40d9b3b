"""quorumdog with PostgreSQL. The client connects to the VIP."""

import re
import secrets
from collections.abc import Sequence
from typing import Final

from bench.ha.testbed import DatabaseTestbed
from harness.hosts import NODES
from watchdog.cli.demo.lab import VIP, run
from watchdog.cli.setup import init
from watchdog.config.load import load

TABLE: Final = '[postgresql]\ndata = "{home}/pg"\nfailover = "auto"\n'


class Quorumdog:
    """A three-node quorumdog cluster that adopts hand-built servers, as every release can."""

    packages: Sequence[str] = ()
    hosts: Sequence[str] = (VIP,)

    table = TABLE

    def __init__(
        self, site: DatabaseTestbed, timing: str, release: str = "", more: str = ""
    ) -> None:
        self._site, self._release = site, release
        self._cluster = site.install(
            release, vips=(f"{VIP}/24",), timing=timing, tables=self.table + more
        )

    def start(self) -> None:
        """Start the servers, then the daemons."""
        for node in NODES:
            self._site.server(node).start()
        self._prepare()
        self._cluster.start_all()

    def _prepare(self) -> None:
        """Hand-built servers need nothing."""

    def is_ready(self) -> bool:
        return self._cluster.is_healthy()

    def switchover(self, node: str) -> None:
        self._run(node, "switchover")

    def _run(self, node: str, *words: str) -> None:
        run(self._cluster.command(node, *words, "--config", str(self._cluster.config(node))))

    def log_lines(self) -> list[str]:
        texts = (self._cluster.log(node).read_text("utf-8", "replace") for node in NODES)
        return [line for text in texts for line in text.splitlines()]

    def stop(self) -> None:
        """End all daemons. The servers end with their namespaces."""
        for running in self._cluster.running.values():
            running.kill()


class PreparedQuorumdog(Quorumdog):
    """A cluster with the tables that `init --postgresql` writes, after `postgresql prepare`."""

    table = ""

    def _prepare(self) -> None:
        secret = self._site.folder / init.SECRET_NAME
        secret.touch(0o600)
        secret.write_text(secrets.token_hex(), encoding="ascii")
        for node in NODES:
            file = self._cluster.config(node)
            server = init.choose_server(str(self._site.data(node)))
            tables = init.postgresql_tables(server, NODES[0], secret, load(str(file)).config)
            if self._release:  # 0.5.0 lacks this option, and no measured fault depends on it
                tables = re.sub(r"(?m)^hang_timeout.*\n", "", tables)
            file.write_text(file.read_text(encoding="utf-8") + tables, encoding="utf-8")
            self._run(node, "postgresql", "prepare", "--yes", *["--standby"] * (node != NODES[0]))
