"""Three systemd machines that run a replicated database as a service, with its clients."""

import json
import math
import os
import re
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from harness.lab import FaultLab
from harness.systemd import UNIT
from tests.nemesis.services.clients import ServiceClients
from tests.nemesis.services.database import ReplicatedDatabase, connect_locally
from tests.nemesis.services.machine import ADDRESSES, LINK, LOG, ServiceMachine
from tests.nemesis.services.verdict import MachineFreeze
from watchdog.cli.demo.lab import VIP

CONFIGURATION: Final = """
[cluster]
name = "nemesis"
scheduling = "nice"
timing = "{timing}"
gate = "{gate}"
[nodes]
{nodes}
[vip.v]
address = "{vip}/24"
interface = "{link}"
[service.{name}]
{options}
"""
STEADY_WRITES: Final = 8
LOG_LINES: Final = 100
NOISE: Final = re.compile("Aborted connection|InnoDB: |no-such-master|Unable to connect to MASTER")


class ServiceCluster:
    """Boots the machines and starts the daemons. `cleanup` removes everything."""

    def __init__(
        self, database: ReplicatedDatabase, stage: Path, timing: str, gate: str, cleanup: ExitStack
    ) -> None:
        self.database = database
        self.freezes: list[MachineFreeze] = []
        self.has_second_service = False
        self.obstacle = ""
        """Why `healthy_leader` last returned None."""
        self._has_failures = False
        self.servers = list(ADDRESSES)[: 2 if database.has_fallback else None]
        roles = {name: "" if name in self.servers else ', role = "witness"' for name in ADDRESSES}
        self._text = CONFIGURATION.format(
            timing=timing,
            gate=gate,
            nodes="\n".join(
                f'{name} = {{ address = "{ip}"{roles[name]} }}' for name, ip in ADDRESSES.items()
            ),
            vip=VIP,
            link=LINK,
            name=database.name,
            options=database.options,
        )
        folder = Path(cleanup.enter_context(TemporaryDirectory(prefix="quorumdog-nemesis-")))
        self.lab = FaultLab(f"qd-services-{os.getpid()}", ())
        cleanup.callback(self.lab.destroy)
        self.lab.build()
        self.machines = {
            name: ServiceMachine(name, folder, stage, self.lab.network, cleanup)
            for name in ADDRESSES
        }
        key = os.urandom(32).hex()
        self.on_all(lambda machine: self._install(machine, key))
        servers = {name: self.machines[name] for name in self.servers}
        self.clients = ServiceClients(database, self.lab.network, servers)
        cleanup.callback(self.clients.close)
        self.on_all(lambda machine: machine.run("systemctl", "start", UNIT))

    def _install(self, machine: ServiceMachine, key: str) -> None:
        machine.boot()
        machine.write("etc/quorumdog/authkey", key)
        self.configure(machine)
        machine.run("chmod", "600", "/etc/quorumdog/authkey", "/etc/quorumdog/quorumdog.conf")
        if machine.name in self.servers:
            self.database.install(machine)
        machine.sync()

    def configure(self, machine: ServiceMachine, more: str = "") -> None:
        machine.write("etc/quorumdog/quorumdog.conf", self._text + more)
        machine.sync()

    def on_all(self, action: Callable[[ServiceMachine], object]) -> None:
        """Run `action` for all machines at the same time."""
        with ThreadPoolExecutor() as pool:
            list(pool.map(action, self.machines.values()))

    def writer_since(self, since: float, others_than: Iterable[str] = ()) -> str | None:
        """Return the node that has acknowledged the last write, if that was sent after `since`."""
        span = next(reversed(self.clients.acknowledged.copy().values()), None)
        is_new = span and span.last_request > since and span.node not in others_than
        return span.node if is_new else None

    def writable_since(self, since: float) -> list[str]:
        """Return the instances that were writable after `since`, even if their commits hang."""
        newest = [spans[-1] for spans in self.clients.spans if spans]
        return [span.node for span in newest if span.last_request > since and not span.is_starting]

    def healthy_leader(self, since: float) -> str | None:
        """Return the promoted node if the cluster has recovered.

        That needs a series of writes after `since` which all replicas have confirmed, and a
        coordinator that reports the service as promoted there and as running on the other nodes.
        """
        assert self.clients.are_running, "a client has crashed"
        if (leader := self._steady_writer(since)) is None:
            self.obstacle = "the client has no writes that all replicas have confirmed"
            return None
        answer = self.machines[leader].quorumdog("status", "--json")
        status: dict[str, Any] = json.loads(answer.stdout) if answer.returncode < 2 else {}
        services = (status.get("services") or {}).get("list", ())
        rows = next((one["nodes"] for one in services if one["name"] == self.database.name), {})
        states = {name: row["state"] for name, row in rows.items() if name in self.servers}
        if states != dict.fromkeys(self.servers, "running") | {leader: "promoted"}:
            self.obstacle = f"{leader} accepts writes, but reports the states {states}"
            time.sleep(0.3)
            return None
        self._has_failures = any(row["fail_count"] for row in rows.values())
        # In these setups, a fault before a replica is verified may wait for an operator.
        needs_replica = self.database.has_fallback or math.isinf(self.database.unsynced_s)
        if needs_replica and status["failover"]["state"] != "ready":
            self.obstacle = f"no failover is possible: {status['failover']}"
            self.reset_fail_counts(leader)
            time.sleep(0.3)
            return None
        return leader if self._steady_writer(since) == leader else None

    def _steady_writer(self, since: float) -> str | None:
        numbers = self.clients.confirmed[-STEADY_WRITES:]
        if len(numbers) < STEADY_WRITES or numbers[-1] - numbers[0] >= STEADY_WRITES:
            return None
        first, last = (self.clients.acknowledged[number] for number in (numbers[0], numbers[-1]))
        is_current = first.last_request > since and time.monotonic() - last.first_answer < 0.3
        return last.node if is_current and first.node == last.node else None

    def reset_fail_counts(self, leader: str) -> None:
        """Forget the failures, as the time between two real faults would."""
        if self._has_failures:
            self.machines[leader].quorumdog("service", "reset")

    def numbers_on(self, name: str) -> set[int]:
        with closing(connect_locally(self.database, self.machines[name])) as session:
            return session.numbers()

    def log_sizes(self) -> dict[tuple[str, str], int]:
        return {
            (name, path): len(machine.text_of(path))
            for path in (LOG, self.database.log)
            for name, machine in self.machines.items()
        }

    def logs_since(self, sizes: dict[tuple[str, str], int]) -> str:
        """Return the beginning of what daemons and servers have logged since `log_sizes`."""
        lines = []
        for (name, path), size in sizes.items():
            lines.append(f"--- /{path} on {name}")
            added = self.machines[name].text_of(path)[size:].splitlines()
            lines += [line for line in added if not NOISE.search(line)][:LOG_LINES]
        return "\n".join(lines)
