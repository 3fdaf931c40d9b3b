"""Two real daemons with a `two_node` mode, and the loss of a machine's power."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

from harness.cluster import SystemCluster, run_cluster
from watchdog.cli.demo.lab import CLIENT_ADDRESS

GATEWAY: Final = CLIENT_ADDRESS
"""The bridge's own address stands in for the router."""
RANKED_S: Final = 1.3
"""A node that has resigned counts as a successor again with its next HELLO, at most five beacon
intervals later. `status` does not show this; commands reply "try again in a moment" meanwhile."""


def mode_lines(mode: str) -> str:
    """Return the lines of [cluster] that select a mode. `fence` also needs a fence agent."""
    gateway = f'gateway = ["{GATEWAY}"]\n' if mode == "gateway" else ""
    return f'two_node = "{mode}"\n{gateway}'


@contextmanager
def run_pair(mode: str, *, cluster: str = "", **options: Any) -> Iterator[SystemCluster]:
    """Run alpha and beta. `cluster` has more lines for [cluster]; see `run_cluster` for others."""
    with run_cluster(2, cluster=mode_lines(mode) + cluster, **options) as pair:
        yield pair


def add_cable(pair: SystemCluster) -> None:
    """Give the nodes a second link, before they start."""
    pair.lab.add_second_network(pair.names)
    for name in pair.names:
        pair.write_second_addresses(name, pair.names)


def peer_of(pair: SystemCluster, name: str) -> str:
    first, second = pair.names[:2]
    return second if name == first else first


def has_deciding_vote(pair: SystemCluster, name: str) -> bool:
    """Return True if a running node is a quorum alone."""
    body = pair.cluster.status(name)
    return body is not None and body["quorum"]["need"] == 1


def wait_settled(pair: SystemCluster, seconds: float = 60.0) -> tuple[str, str]:
    """Wait until all is well and the coordinator has the deciding vote. Returns it and its peer."""
    leader = pair.wait_healthy(seconds)
    pair.wait("the deciding vote", lambda: has_deciding_vote(pair, leader), seconds)
    pair.pause(RANKED_S)
    return leader, peer_of(pair, leader)


def power_off(cluster: SystemCluster, name: str) -> None:
    """Stop a machine without a last packet. Its switch port keeps its carrier."""
    pids = cluster.cluster.running[name].family()
    cluster.mark(f"{name}: power loss")
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGSTOP)
    cluster.lab.cut(name)
    for vip in cluster.cluster.layout.vips:
        if f" {vip} " in cluster.lab.addresses(name):
            cluster.lab.remove_address(name, vip)
    cluster.cluster.running[name].kill()


def power_on(cluster: SystemCluster, name: str) -> None:
    """Boot a machine after `power_off`, with the disk that it had."""
    cluster.lab.heal(name)
    cluster.start(name)
