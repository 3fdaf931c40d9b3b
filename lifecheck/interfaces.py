"""Interfaces and factories for the probes and the process monitor, so tests can use fakes."""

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
    """Monitors processes, and runs a callback when the processes of a process probe change."""

    def counts(self, rule_index: int) -> ProcessCounts | None:
        """Return how many processes match a process probe; None before the first /proc scan."""

    def rescan(self, rule_index: int) -> None:
        """Scan /proc now, then report this process probe's counts even if they are unchanged."""

    def set_interval(self, rule_index: int, every_ms: int) -> None:
        """Set how often to poll for new processes that match the process probe `rule_index`."""

    def accelerators(self) -> list[str]:
        """Return the names of the optional mechanisms in use that detect process exits sooner."""

    async def run(self) -> None:
        """Monitor the processes until cancelled."""


MakeWatch = Callable[
    [Sequence[ProcessRule], Callable[[int], None], Accelerators, LogWriter], ProcessWatcher
]


@dataclass(frozen=True, slots=True)
class ProbeFactories:
    probe: Callable[[ProbePlan, PingSockets], Probe] = make
    watch: MakeWatch = ProcessWatch


@dataclass(frozen=True, slots=True)
class InheritedSockets:
    """Descriptors that the privileged (guardian) process opened for the health-check process."""

    guard: socket.socket
    ping_sockets: PingSockets
    accelerators: Accelerators
