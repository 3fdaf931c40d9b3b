"""Repeats the procd experiment (2008): three ways to detect that PostgreSQL was killed.

The cluster has two nodes and a witness. The escalation hook starts PostgreSQL on shared data, so
the next node starts it only after the previous one has de-escalated. `pgbench -S` runs at about 70
% of this machine's capacity. The result is the time from SIGKILL of the postmaster to the first
query answered through the VIP. Kills are spread evenly over the polling interval.
"""

import os
import re
import signal
import subprocess
import textwrap
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

from bench import machine
from bench.cluster import running
from bench.postgres_killed import kill
from bench.query_client import QueryClient, Request
from harness.cluster import SystemCluster
from harness.hosts import NODES
from harness.postgresql import AS_OWNER, PORT, USER, Instance, postgresql, psql
from watchdog.cli.demo.lab import SUBNET, VIP, run

THEN_S: Final = {"30 s monitor": 26.0, "1 s polling": 10.2}
"""Of procd, 2008."""
SHARE: Final = 0.7
SCALE: Final = 5
TRIES: Final = 5
CLIENTS: Final = 8
CALIBRATE_S: Final = 5
CALM_S: Final = 3.0
"""Before each kill: longer than a stand-down, and the clients are back."""
ASK_EVERY_MS: Final = 10.0
WITHIN_S: Final = 120.0
WAIT_S: Final = 60.0
SHARED: Final = "shared/data"
WITNESS: Final = {NODES[-1]: 'role = "witness"'}


class DetectionMethod(NamedTuple):
    """A way to detect the exit. `every_s` is the polling interval, or 0 if event-driven."""

    every_s: float
    check: str


def ways() -> dict[str, DetectionMethod]:
    """Return the three detection methods. `{data}` stands for the data directory."""
    ready = [postgresql("pg_isready"), "-q", "-t", "10", "-h", "127.0.0.1", "-p", str(PORT)]
    look = ["/usr/bin/pgrep", "-f", f"^{postgresql('postgres')} -D {{data}}"]
    pace = "fails = 1\nrises = 1\ntimeout = "
    return {
        "30 s monitor": DetectionMethod(30.0, f'command = {ready}\nevery = "30s"\n{pace}"20s"'),
        "1 s polling": DetectionMethod(1.0, f'command = {look}\nevery = "1s"\n{pace}"1s"'),
        "process check": DetectionMethod(0.0, f'process = "{postgresql("postgres")} -D {{data}}"'),
    }


def measure(kills: int) -> dict[str, Any]:
    """Kill the server repeatedly for each method, under the same calibrated load."""
    rate, found, most = 0, {}, 0
    for name, way in ways().items():
        with (
            running(tables=_tables(way), nodes=WITNESS, start=False) as cluster,
            closing(QueryClient(cluster)) as asker,
        ):
            _prepare(cluster.folder)
            cluster.cluster.start_all()
            asker.wait(VIP)
            _fill(cluster)
            rate = rate or _calibrate(cluster)
            found[name] = _kills(cluster, asker, way, kills, rate)
            most = max(most, cluster.holders().most)
    return {
        "profile": "default",
        "client_asks_every_ms": ASK_EVERY_MS,
        "load_queries_per_s": rate,
        "holders_most": most,
        "then_s": THEN_S,
        "kills": found,
    }


def _tables(way: DetectionMethod) -> str:
    check = way.check.replace("{data}", f"{{shared}}/{SHARED}")
    return f"""
[hooks]
escalation = "{{shared}}/escalation"
de_escalation = "{{shared}}/de_escalation"
escalation_timeout = "60s"
[check.postgres]
when = "escalated"
{check}
"""


def _prepare(folder: Path) -> None:
    data = folder / SHARED
    server = Instance(data)
    server.initdb()
    server.configure(
        "listen_addresses = '*'\nunix_socket_directories = ''\nmax_connections = 300\n"
    )
    server.trust(f"{SUBNET}.0/24")
    for name, text in {"escalation": ESCALATION, "de_escalation": DE_ESCALATION}.items():
        hook = folder / name
        pg_ctl = " ".join([*AS_OWNER, postgresql("pg_ctl"), "-D", str(data)])
        lines = textwrap.dedent(text).replace("{data}", str(data)).replace("{pg_ctl}", pg_ctl)
        hook.write_text(lines.lstrip(), encoding="utf-8")
        hook.chmod(0o755)


ESCALATION: Final = """
    #!/bin/sh
    # Start PostgreSQL. What the holder before has left is gone: quorumdog ends all that an
    # escalation hook started before it says OFF. PostgreSQL itself makes sure, and refuses while
    # any process still has the memory of a dead postmaster; so try again until it runs.
    # quorumdog ends this hook at its bound.
    # Both nodes of this bench are one machine, where a dead postmaster may not be buried yet: its
    # number still exists, and PostgreSQL would wait for it. On a machine of its own it is nobody's.
    is_buried() {
        { read -r pid < {data}/postmaster.pid; } 2>/dev/null || return 0
        while read -r key value _; do
            [ "$key $value" != "State: Z" ] || return 1
        done 2>/dev/null < "/proc/$pid/status"
        return 0
    }
    is_buried || rm {data}/postmaster.pid
    until {pg_ctl} -w -t 50 -s -l {data}/log -o "-c cluster_name=$QUORUMDOG_NODE" start; do
        sleep 0.1
        is_buried || rm {data}/postmaster.pid
    done
"""
DE_ESCALATION: Final = """
    #!/bin/sh
    # Stop PostgreSQL if it runs and is this node's: on shared data it may be the other's already.
    # The VIP waits for this: what is usual, a postmaster that is dead, needs no other program.
    { read -r pid < {data}/postmaster.pid; } 2>/dev/null || exit 0
    [ -e "/proc/$pid" ] || exit 0
    mine="cluster_name=$QUORUMDOG_NODE"
    tr '\\0' ' ' 2>/dev/null < "/proc/$pid/cmdline" | grep -q "$mine" || exit 0
    {pg_ctl} -s -m immediate -w -t 5 stop
"""


def _pgbench(cluster: SystemCluster, *options: str) -> list[str]:
    where = ("-h", VIP, "-p", str(PORT), "-U", USER)
    environment = "env", f"PGDATABASE={USER}", "PGCONNECT_TIMEOUT=2"
    return cluster.as_client(*environment, postgresql("pgbench"), *where, *options)


def _fill(cluster: SystemCluster) -> None:
    """Make the tables, and have them written: what is replayed later is the same each time."""
    cluster.wait_healthy(WAIT_S)
    run(_pgbench(cluster, "-i", "-q", "-s", str(SCALE)))
    run(cluster.as_client(*psql(f"host={VIP}", "CHECKPOINT")))


def _calibrate(cluster: SystemCluster) -> int:
    """Queries per second that are the wanted share of what can be answered at all."""
    fastest = run(_pgbench(cluster, "-S", "-n", "-c", str(CLIENTS), "-T", str(CALIBRATE_S)))
    return round(SHARE * queries_per_s(fastest))


def queries_per_s(printed: str) -> float:
    """Parse the query rate from pgbench's summary."""
    found = re.search(r"^tps = ([0-9.]+)", printed, re.MULTILINE)
    if found is None:
        raise RuntimeError(f"pgbench printed no rate: {printed[-500:]}")
    return float(found[1])


@contextmanager
def _load(cluster: SystemCluster, rate: int) -> Iterator[None]:
    """Run clients that reconnect whenever they lose the server."""
    again = 'while :; do "$@"; sleep 0.2; done'
    words = ("-S", "-n", "-c", str(CLIENTS), "-T", "3600", "--rate", str(rate))
    with (cluster.cluster.folder / "pgbench.log").open("wb") as log:
        clients = subprocess.Popen(
            ["sh", "-c", again, "sh", *_pgbench(cluster, *words)],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    try:
        yield
    finally:
        os.killpg(clients.pid, signal.SIGKILL)
        clients.wait()


def _kills(
    cluster: SystemCluster, asker: QueryClient, way: DetectionMethod, kills: int, rate: int
) -> list[dict[str, Any]]:
    data = cluster.cluster.folder / SHARED
    found = []
    with _load(cluster, rate):
        for number in range(kills):
            coordinator, busy = _calm(cluster, way, number, kills)
            cluster.mark("postgres killed")
            pid = Instance(data).postmaster_pid()
            wanted = Request(VIP, pid, coordinator, ASK_EVERY_MS, WITHIN_S)
            found.append((coordinator, busy, asker.ask(wanted)))
            cluster.wait_coordinator(other_than=coordinator, seconds=WAIT_S)
        cluster.journal.write("end")
    return [{"busy_percent": busy, **kill(old, one, cluster.changes())} for old, busy, one in found]


def _calm(
    cluster: SystemCluster, way: DetectionMethod, number: int, kills: int
) -> tuple[str, float]:
    """Wait until the n-th kill is due. Return the coordinator and the CPU load."""
    for _ in range(TRIES):
        coordinator = cluster.wait_healthy(WAIT_S)
        pause_s = wait_s(way.every_s, _age_s(cluster, coordinator), number, kills)
        busy = _busy_percent(cluster, pause_s)
        if cluster.cluster.coordinator() == coordinator:
            return coordinator, busy
    raise RuntimeError("the VIP does not stay: this machine is too busy for these checks")


def _age_s(cluster: SystemCluster, coordinator: str) -> float:
    """Return the seconds since the check last polled."""
    (check,) = cluster.status(coordinator)["lifecheck"]["checks"]
    return float(check["last_s"] or 0.0)


def wait_s(every_s: float, age_s: float, number: int, kills: int) -> float:
    """How long until the n-th kill: it comes in the middle of its share of the period."""
    if not every_s:
        return CALM_S
    wait = (every_s * (number + 0.5) / kills - age_s) % every_s
    while wait < CALM_S:
        wait += every_s
    return wait


def _busy_percent(cluster: SystemCluster, seconds: float) -> float:
    """Sleep, and return the CPU utilization during that time."""
    before = machine.cpu_times()
    cluster.pause(seconds)
    return machine.busy_percent(before, machine.cpu_times())
