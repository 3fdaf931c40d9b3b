"""Interfaces and factories of the runner's I/O components, which tests replace with fakes."""

import socket
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from lifecheck.probes import PingSockets, Probe, make
from lifecheck.process_prober import ProcessCounts
from lifecheck.processes.accelerators import Accelerators
from lifecheck.processes.matching import ProcessRule
from lifecheck.processes.watch import ProcessWatch
from watchdog.log.writer import LogWriter
from watchdog.plan.model import ProbePlan


class ProcessWatcher(Protocol):
    """Watches the processes matching several rules; calls back with a changed rule's index."""

    def counts(self, rule_index: int) -> ProcessCounts | None:
        """Return the current process counts of a rule, or None before the first scan."""

    def rescan(self, rule_index: int) -> None:
        """Rescan now, and call back afterwards even if nothing has changed."""

    def set_interval(self, rule_index: int, every_ms: int) -> None:
        """Set the interval at which to poll for new processes matching a rule."""

    def accelerators(self) -> list[str]:
        """Return the names of the kernel event sources (accelerators) in use."""

    async def run(self) -> None:
        """Watch until cancelled."""


MakeWatch = Callable[
    [Sequence[ProcessRule], Callable[[int], None], Accelerators, LogWriter], ProcessWatcher
]


@dataclass(frozen=True, slots=True)
class ProbeFactories:
    probe: Callable[[ProbePlan, PingSockets], Probe] = make
    watch: MakeWatch = ProcessWatch


@dataclass(frozen=True, slots=True)
class InheritedSockets:
    """Sockets and descriptors that the guardian has opened for lifecheck."""

    guard: socket.socket
    ping_sockets: PingSockets
    accelerators: Accelerators
