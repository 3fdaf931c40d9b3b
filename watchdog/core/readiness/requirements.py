"""Verifies that each standby has what the coordinator has, and that its checks pass."""

from collections.abc import Iterator, Sequence

from watchdog.core.readiness.evidence import Evidence, Workloads
from watchdog.core.status import CoreNodeStatus
from watchdog.status.failover import (
    FailoverCode,
    Impact,
    Problem,
)


def problems(cluster: Evidence) -> Iterator[Problem]:
    for row in cluster.standbys:
        yield from _missing_services(
            row, cluster.rows, cluster.core["coordinator"], cluster.workloads
        )


def _missing_services(
    row: CoreNodeStatus, rows: Sequence[CoreNodeStatus], leader: str | None, workloads: Workloads
) -> Iterator[Problem]:
    """Yield a problem if the configuration of a standby lacks services of the coordinator."""
    name, known = row["name"], workloads.services
    missing = [one for one in known.get(leader or "", ()) if one not in known.get(name, ())]
    if not missing or name not in known or row["role"] == "witness":
        return
    # With equal configurations, the list is empty only while the service runner restarts.
    if any("service" in one["config_differs"] for one in rows if one["name"] in (name, leader)):
        text = f"{name} would not run {', '.join(missing)}: its [service] tables differ"
        remedy = "give all nodes the same configuration file, and run `quorumdog reload` on each"
        yield Problem(name, FailoverCode.SERVICES_MISSING, Impact.LEAD, text, remedy)
