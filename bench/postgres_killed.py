"""Measures the time from SIGKILL of the coordinator's PostgreSQL to an answer from another node.

Each node runs its own server continuously, with a process check. Every query uses a new connection
to the VIP.
"""

from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, Final

from bench.cluster import running
from bench.idle import memory
from bench.query_client import QueryClient, Request, Timestamps
from harness.cluster import SystemCluster
from harness.databases import Databases
from harness.postgresql import postgresql
from watchdog.cli.demo.lab import VIP
from watchdog.cli.demo.timeline import HolderChange

ASK_EVERY_MS: Final = 2.0
WITHIN_S: Final = 30.0
WAIT_S: Final = 60.0
CALM_S: Final = 1.1
"""Before each kill; longer than a stand-down."""
TRIES: Final = 5
SHARED_BUFFERS_MIB: Final = 128
"""PostgreSQL's default. The kernel needs time to free the memory of a killed server."""
SETTINGS: Final = f"fsync = on\nmax_connections = 300\nshared_buffers = {SHARED_BUFFERS_MIB}MB\n"
NS_PER_MS: Final = 1_000_000


def measure(reps: int) -> dict[str, Any]:
    """Kill the server repeatedly, and return the measurements."""
    check = f'[check.postgres]\nprocess = "{postgresql("postgres")} -D {{home}}/pg"\n'
    with running(tables=check, start=False) as cluster, closing(QueryClient(cluster)) as asker:
        servers = Databases(cluster, settings=SETTINGS)
        servers.create_independent()
        with ExitStack() as stack:
            for name in cluster.names:
                stack.callback(servers.fleet.kill, name)
            servers.fleet.start_all()
            cluster.cluster.start_all()
            return _kills(cluster, servers, asker, reps)


def _kills(
    cluster: SystemCluster, servers: Databases, asker: QueryClient, reps: int
) -> dict[str, Any]:
    found: list[tuple[str, Timestamps]] = []
    coordinator = cluster.wait_healthy(WAIT_S)
    sizes = _sizes(servers.instance(coordinator).pids())
    for _ in range(reps):
        coordinator = _calm(cluster)
        cluster.mark("postgres killed")
        wanted = Request(VIP, servers.fleet.pid(coordinator), coordinator, ASK_EVERY_MS, WITHIN_S)
        found.append((coordinator, asker.ask(wanted)))
        cluster.wait_coordinator(other_than=coordinator)
        _revive(cluster, servers, coordinator)
    cluster.journal.write("end")
    return {
        "profile": "default",
        "client_asks_every_ms": ASK_EVERY_MS,
        **sizes,
        "holders_most": cluster.holders().most,
        "kills": [kill(old, one, cluster.changes()) for old, one in found],
    }


def _calm(cluster: SystemCluster) -> str:
    for _ in range(TRIES):
        coordinator: str = cluster.wait_healthy(WAIT_S)
        cluster.pause(CALM_S)
        if cluster.cluster.coordinator() == coordinator:
            return coordinator
    raise RuntimeError("the VIP does not stay: this machine is too busy")


def _revive(cluster: SystemCluster, servers: Databases, name: str) -> None:
    """A new postmaster refuses to start while a child of the old one has its shared memory."""
    cluster.wait(f"the server of {name} exits", lambda: not servers.instance(name).pids(), WITHIN_S)
    servers.fleet.start(name)
    servers.fleet.wait(name)


def _sizes(family: Sequence[int]) -> dict[str, float]:
    """What the kernel has to tear down: memory of the postmaster, and of it with its helpers."""
    rollups = [Path(f"/proc/{p}/smaps_rollup").read_text(encoding="ascii") for p in family]
    return {
        "shared_buffers_mib": SHARED_BUFFERS_MIB,
        "postmaster_rss_mib": rss_mib(
            Path(f"/proc/{family[0]}/status").read_text(encoding="ascii")
        ),
        "all_pss_mib": round(sum(memory(rollup)["pss_mib"] for rollup in rollups), 1),
        "processes": len(family),
    }


def rss_mib(status: str) -> float:
    """Resident memory from the text of /proc/PID/status."""
    line = next(line for line in status.splitlines() if line.startswith("VmRSS:"))
    return round(int(line.split()[1]) / 1024, 1)


def kill(old: str, found: Timestamps, changes: Sequence[HolderChange]) -> dict[str, Any]:
    """Kill the server once. Measure when the VIP moves and when the first answer arrives."""
    up_ns = (
        change.t
        for change in changes
        if change.is_up and change.t >= found.killed_ns and change.node != old
    )
    moved_ns = next(up_ns, None)
    return {
        "from": old,
        "to": found.by,
        "moved_ms": None if moved_ns is None else _ms(moved_ns - found.killed_ns),
        "answered_ms": _ms(found.answered_ns - found.killed_ns),
        "asked": found.asked,
    }


def _ms(ns: int) -> float:
    return round(ns / NS_PER_MS, 2)
