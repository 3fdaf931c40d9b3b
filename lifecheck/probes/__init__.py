"""Probes, each of which tests a service in one way. A probe's module is imported on first use.

A run never blocks the event loop, reads a bounded number of bytes, and leaks nothing when it is
cancelled. Calls that may hang in the kernel, such as stat() on a dead mount, run in a thread. Any
behaviour of the tested service yields a `ProbeOutcome`, never an exception.
"""

import socket
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol

from watchdog.plan.model import NodePlan, ProbePlan


class ProbeOutcome(NamedTuple):
    ok: bool
    detail: str
    """What the probe observed, as one short line of printable text."""


POSTPONED: Final = ProbeOutcome(False, "the probe could not run yet")
"""An outcome that says nothing about the service. It is not counted, and the run is repeated."""


class Probe(Protocol):
    """One test of a service. The caller schedules its runs, one at a time, with a timeout."""

    @property
    def doing(self) -> str:
        """What the current run is waiting for; reported if the run times out."""

    async def run(self) -> ProbeOutcome:
        """Run the probe once."""

    def close(self) -> None:
        """Release any resources held between runs."""


@dataclass
class PingSockets:
    """The raw ICMP sockets that all ping probes share; the privileged parent process opens them."""

    icmp: socket.socket | None
    icmp6: socket.socket | None
    shared: dict[int, object] = field(default_factory=dict)
    """The `EchoSocket` that reads each raw socket, by file descriptor."""

    def add(self, icmp: Sequence[int], icmp6: Sequence[int]) -> None:
        """Adopt the ICMP and ICMPv6 descriptors that arrive with a reloaded configuration.

        One socket per IP version is enough, so a descriptor is closed if there already is one.
        """
        self.icmp, self.icmp6 = _first(self.icmp, icmp), _first(self.icmp6, icmp6)


def _first(own: socket.socket | None, descriptors: Sequence[int]) -> socket.socket | None:
    for descriptor in descriptors:
        if own is None:
            own = socket.socket(fileno=descriptor)
        else:
            socket.close(descriptor)
    return own


def make_delegated(plan: ProbePlan, node: NodePlan) -> Probe:
    """Create the probe for a command that is configured to run as a particular `user`.

    This process cannot change its user, so the probe asks a privileged process to run the command.
    """
    from lifecheck.probes.command import DelegatedProbe, request_run, runner_socket

    path = runner_socket(node, is_sandboxed=plan.options["sandbox"])
    return DelegatedProbe(plan.options, lambda: request_run(path, plan.options["key"]))


def make(plan: ProbePlan, ping_sockets: PingSockets) -> Probe:
    """Create a probe of any kind except `process`. Raises ValueError for invalid settings."""
    # Unused probes cost no memory. Keep these module paths: after a package upgrade, a running
    # process imports them when a reload adds a probe.
    match plan.kind:
        case "tcp":
            from lifecheck.probes.tcp import make as make_tcp

            return make_tcp(plan.options)
        case "http":
            from lifecheck.probes.http import make as make_http

            return make_http(plan.options)
        case "command":
            from lifecheck.probes.command import make as make_command

            return make_command(plan.options)
        case "log_growth":
            from lifecheck.probes.log_growth import make as make_log_growth

            return make_log_growth(plan.options)
        case "log_match":
            from lifecheck.probes.log_match import make as make_log_match

            return make_log_match(plan.options)
        case "file":
            from lifecheck.probes.file import make as make_file

            return make_file(plan.options)
        case "ping":
            from lifecheck.probes.ping import make as make_ping

            return make_ping(plan.options, ping_sockets)
        case "load" | "memory" | "disk":
            from lifecheck.probes.resources import MAKERS

            return MAKERS[plan.kind](plan.options)
    raise ValueError(f"there is no probe of kind {plan.kind!r}")
