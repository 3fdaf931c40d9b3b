"""Measures a PostgreSQL failover while the standby depends on the dead primary's machine.

The time runs from a silent power loss to the first commit through the VIP. Slot synchronization
needs version 17 or later, which the variable POSTGRESQL selects.
"""

import statistics
import time
from collections.abc import Callable, Mapping
from typing import Any, Final

from bench.cluster import running
from harness.cluster import SystemCluster
from harness.databases import Databases
from harness.postgresql import postgresql, run_as_owner
from watchdog.cli.demo.lab import VIP

REPS: Final = 3
GOAL_S: Final = 5.0
WAIT_S: Final = 90.0
CALM_S: Final = 4.0
"""Enough for the keeper to have timed the archive."""
SLOT_SYNC_SINCE: Final = 17
TABLE: Final = '[postgresql]\ndata = "{home}/pg"\n'
SETTINGS: Final = "fsync = on\nwal_level = logical\nhot_standby_feedback = on\n"
INSERT: Final = "insert into rows values (1)"
Step = Callable[[Databases], None]


def _archive(databases: Databases) -> None:
    """The command hangs like `scp` when the primary's machine is gone."""
    login = f"-h {databases.address('alpha')} -t 0"
    databases.alter("beta", restore_command=f"{postgresql('pg_isready')} -q {login}; exit 1")


def measure(reps: int) -> dict[str, Any]:
    """Return the outages in seconds, by what the standby depends on."""
    version = run_as_owner(postgresql("postgres"), "-V").split()[2]
    cases: dict[str, Step] = {"nothing": lambda _: None, "archive": _archive}
    if int(version.partition(".")[0]) >= SLOT_SYNC_SINCE:
        cases["slot synchronization"] = lambda servers: servers.synchronize_slots("alpha", "beta")
    outages: dict[str, list[float]] = {name: [] for name in cases}
    most = 0
    for name in [*cases] * reps:
        with running(tables=TABLE, nodes={"gamma": 'role = "witness"'}, start=False) as cluster:
            databases = Databases(cluster, witnesses=1, settings=SETTINGS)
            try:
                outages[name].append(_outage_s(cluster, databases, cases[name]))
            finally:
                databases.fleet.end()
            most = max(most, cluster.holders().most)
    return {"holders_most": most, "version": version, "outage_s": outages}


def _outage_s(cluster: SystemCluster, databases: Databases, prepare: Step) -> float:
    databases.create()
    prepare(databases)
    cluster.cluster.start_all()
    databases.query(VIP, "create table if not exists rows (n int)")
    cluster.wait_healthy(WAIT_S)
    cluster.pause(CALM_S)
    cluster.cut("alpha")
    started_s = time.monotonic()
    databases.fleet.kill("alpha")
    # The reload wakes the slot synchronization worker, as a busy slot would.
    databases.query(databases.address("beta"), "select pg_reload_conf()")
    cluster.wait("the VIP", lambda: "beta" in cluster.holding(), WAIT_S)
    databases.query(VIP, INSERT)
    return round(time.monotonic() - started_s, 2)


def table(run: Mapping[str, Any]) -> str:
    """Return the results as a Markdown table."""
    lines = [
        f"| PostgreSQL {run['version']} waits for | median | maximum | within {GOAL_S:g} s |",
        "|---|---|---|---|",
    ]
    for name, times in run["outage_s"].items():
        verdict = "yes" if max(times) <= GOAL_S else "NO"
        lines.append(
            f"| {name} | {statistics.median(times):.1f} s | {max(times):.1f} s | {verdict} |"
        )
    if "slot synchronization" not in run["outage_s"]:
        lines.append(
            f"\nFor slot synchronization, set POSTGRESQL to version {SLOT_SYNC_SINCE} or later."
        )
    return "\n".join(lines)
