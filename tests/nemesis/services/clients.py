"""The client that writes through the VIP, and the observers that try each instance directly."""

import itertools
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from typing import Final

from harness.server_sessions import StatementError
from tests.nemesis.services.database import (
    DatabaseSession,
    ReplicatedDatabase,
    connect,
    connect_locally,
)
from tests.nemesis.services.machine import ServiceMachine
from tests.nemesis.services.verdict import WritableSpan
from watchdog.cli.demo.lab import VIP

WRITE_EVERY_S: Final = 0.04
PROBE_EVERY_S: Final = 0.025
WRITE_TIMEOUT_S: Final = 0.5
PROBE_TIMEOUT_S: Final = 30.0
"""Longer than any freeze, so that a span continues across it."""
AGENTS: Final = "/usr/lib/ocf/resource.d/heartbeat"


class ServiceClients:
    """Runs the clients in threads until `close`. Other threads may read the public attributes."""

    def __init__(
        self, database: ReplicatedDatabase, network: str, machines: Mapping[str, ServiceMachine]
    ) -> None:
        self._database, self._network, self._machines = database, network, machines
        self.acknowledged: dict[int, WritableSpan] = {}
        self.confirmed: list[int] = []
        """The acknowledged writes that all replicas have confirmed, in ascending order."""
        self.spans: list[list[WritableSpan]] = [[] for _ in machines]
        """The spans of each observer. The last one may still grow."""
        self._numbers = itertools.count(1)
        self._stop = threading.Event()
        loops = [self._write, *map(partial, itertools.repeat(self._observe), machines, self.spans)]
        self._threads = [
            threading.Thread(target=self._reconnecting, args=(loop,), daemon=True) for loop in loops
        ]
        for thread in self._threads:
            thread.start()

    @property
    def are_running(self) -> bool:
        return all(thread.is_alive() for thread in self._threads)

    def close(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join(PROBE_TIMEOUT_S)

    def _reconnecting(self, loop: Callable[[], None]) -> None:
        while not self._stop.wait(PROBE_EVERY_S):
            with suppress(OSError):
                loop()

    def _write(self) -> None:
        readers: dict[str, DatabaseSession] = {}

        def reader(name: str) -> DatabaseSession:
            if name not in readers:
                machine = self._machines[name]
                readers[name] = connect_locally(self._database, machine, WRITE_TIMEOUT_S)
            return readers[name]

        session = connect(self._database, self._network, VIP, WRITE_TIMEOUT_S)
        try:
            node = session.node()
            replicas = [partial(reader, name) for name in self._machines if name != node]
            while not self._stop.is_set():
                number, sent = next(self._numbers), time.monotonic()
                with suppress(StatementError):
                    session.write(number)
                    span = WritableSpan(node, time.monotonic(), sent, is_through_vip=True)
                    self.acknowledged[number] = span
                    if session.is_confirmed(number, replicas):
                        self.confirmed.append(number)
                self._stop.wait(WRITE_EVERY_S)
        finally:
            for one in (session, *readers.values()):
                one.close()

    def _observe(self, name: str, spans: list[WritableSpan]) -> None:
        machine, span = self._machines[name], None
        with closing(connect_locally(self._database, machine, PROBE_TIMEOUT_S)) as session:
            while not self._stop.is_set():
                sent = time.monotonic()
                try:
                    session.try_write()
                except StatementError:
                    span = None
                else:
                    span = self._record(machine, spans, span, sent)
                self._stop.wait(PROBE_EVERY_S)

    def _record(
        self,
        machine: ServiceMachine,
        spans: list[WritableSpan],
        span: WritableSpan | None,
        sent: float,
    ) -> WritableSpan:
        """Add an accepted write to `span`, or begin a new span."""
        answered = time.monotonic()
        is_starting = (
            self._database.starts_writable
            and (span is None or span.is_starting)
            and bool(machine.pids(f"{AGENTS}/{self._database.name}", "start"))
        )
        if span and span.is_starting == is_starting:
            spans[-1] = replace(span, last_request=sent)
        else:
            spans.append(WritableSpan(machine.name, answered, sent, is_starting))
        return spans[-1]
