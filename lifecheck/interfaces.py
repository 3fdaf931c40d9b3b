"""The interfaces of the parts that the runner uses, and the functions that create these parts.

The defaults of Makers create the real parts; tests pass functions that create Fakes.
"""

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
    """Watches the processes of several rules; calls back with the index of a rule that changed."""

    def seen(self, rule_index: int) -> ProcessCounts | None:
        """Return the current counts of a rule; None before the first look."""

    def look_again(self, rule_index: int) -> None:
        """Look for new processes now, and call back when that is done, even if nothing changed."""

    def pace(self, rule_index: int, every_ms: int) -> None:
        """Set how often to look for new processes of a rule."""

    def accelerators(self) -> list[str]:
        """Return the names of the accelerators in use."""

    async def run(self) -> None:
        """Watch until cancelled."""


MakeWatch = Callable[
    [Sequence[ProcessRule], Callable[[int], None], Accelerators, LogWriter], ProcessWatcher
]


@dataclass(frozen=True, slots=True)
class ProbeFactories:
    """Functions that create the parts which access the machine."""

    probe: Callable[[ProbePlan, PingSockets], Probe] = make
    watch: MakeWatch = ProcessWatch


@dataclass(frozen=True, slots=True)
class InheritedSockets:
    """Sockets and descriptors that the guardian has opened for lifecheck."""

    guard: socket.socket
    ping_sockets: PingSockets
    accelerators: Accelerators
