"""Removes the reports of stale peers (`PeerState.is_stale`) from the inputs of a status reply."""

from watchdog.core.readiness import probes
from watchdog.core.status import CoreNodeStatus, CoreStatus
from watchdog.status.reasons import ReasonCode, ReasonForm
from watchdog.status.workload_roles import InstanceState


def without_reports(core: CoreStatus) -> CoreStatus:
    """Make stale peers look unreachable, so that no readiness rule relies on their reports."""
    return core | {"nodes": [_blank(x) if x["name"] in core["stale"] else x for x in core["nodes"]]}


def _blank(row: CoreNodeStatus) -> CoreNodeStatus:
    # The coordinator's offer contains no results, and the other nodes' results refer to it.
    offer = row["facts"].get(probes.TOPIC) if row["role"] == "coordinator" else None
    return row | {
        "reachable": False,
        "state": None,
        "eligible": False,
        "can_succeed": False,
        "healthy": None,
        "elsewhere": False,
        "vetoed": False,
        "reason": "",
        "reason_code": ReasonCode.DISCONNECTED,
        "reason_form": ReasonForm.PLAIN,
        "alarms": [],
        "config_differs": [],
        "findings": None,
        "unreachable": None,
        "facts": {probes.TOPIC: offer} if offer else {},
    }


def without_instances(reported: object, core: CoreStatus) -> object:
    """Return the service runner's status without what it knows from stale peers.

    It is not converted to a `ServicesStatus`, which lacks fields that other programs read.
    """
    if not (core["stale"] and isinstance(reported, dict)):
        return reported
    if not isinstance(listed := reported.get("list"), list):
        return reported
    kept = [_without_peers(one, core) for one in listed if isinstance(one, dict)]
    waiting = {"waiting": ""} if core["coordinator"] in core["stale"] else {}
    return reported | waiting | {"list": kept}


def _without_peers(service: dict[str, object], core: CoreStatus) -> dict[str, object]:
    if core["coordinator"] in core["stale"] and service.get("where") != "everywhere":
        service = service | {"state": InstanceState.UNKNOWN, "node": None, "hold": ""}
    nodes = service.get("nodes")
    rows = nodes.items() if isinstance(nodes, dict) else ()
    return service | {"nodes": {node: row for node, row in rows if node not in core["stale"]}}
