"""Optional kernel event sources ("accelerators") that make the process watch react sooner.

An accelerator only indicates when to examine a process. A pidfd decides whether the process is
alive, and /proc decides whether it has begun to exit. An event therefore does no harm if it is
lost, late, or meant for an earlier process with the same pid. Each accelerator can be disabled by
name.
"""

import os
from collections.abc import Sequence
from typing import Final

PROCESS_CONNECTOR: Final = "process_connector"
EXIT_TRACEPOINT: Final = "exit_tracepoint"
EXITING_POLL: Final = "exiting_poll"
NAMES: Final = (PROCESS_CONNECTOR, EXIT_TRACEPOINT, EXITING_POLL)
PAUSE_S: Final = 0.005
"""Minimum time between two wake-ups, so that bursts of events are handled in batches."""


class Accelerators:
    def __init__(
        self,
        wanted: Sequence[str] = (),
        connector_fd: int | None = None,
        perf_fds: Sequence[int] = (),
    ) -> None:
        self.wanted = frozenset(wanted)
        self.connector_fd = connector_fd
        self.perf_fds = tuple(perf_fds)
        self.in_use: tuple[str, ...] = ()
        self.refused: dict[str, str] = {}
        """Maps the name of each configured but unused accelerator to the reason."""
        for fd in (connector_fd, *perf_fds):
            if fd is not None:
                os.set_inheritable(fd, False)
        if PROCESS_CONNECTOR not in self.wanted:
            self.close_connector()
        if EXIT_TRACEPOINT not in self.wanted:
            self.close_perf()

    def use(self, name: str) -> None:
        self.in_use = (*self.in_use, name)

    def refuse(self, name: str, why: str) -> None:
        self.refused[name] = why
        self.in_use = tuple(used for used in self.in_use if used != name)

    def take_connector(self) -> int | None:
        """Hand the netlink process connector's descriptor to the caller, who must close it."""
        fd, self.connector_fd = self.connector_fd, None
        return fd

    def close_connector(self) -> None:
        if self.connector_fd is not None:
            os.close(self.connector_fd)
            self.connector_fd = None

    def close_perf(self) -> None:
        for fd in self.perf_fds:
            os.close(fd)
        self.perf_fds = ()
