"""Applies changed `[service.NAME]` tables to the daemon's plan, and describes the effect."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from watchdog.config.errors import OptionProblem
from watchdog.plan.codec import decode
from watchdog.plan.model import NodePlan
from watchdog.plan.services import ServicePlan

PlanDocument = Mapping[str, Any]


def is_supported(running: PlanDocument) -> bool:
    """Return False if the daemon's main process is of a version that cannot reload services."""
    return bool(running.get("reloads_services"))


def fencing_obstacles(running: PlanDocument, wanted: PlanDocument) -> Iterator[OptionProblem]:
    """Refuse new services on shared storage if the running daemon has no means of fencing."""
    if running.get("fence") or running["watchdog"]["device"]:
        return
    known = {plan.name for plan in _services(running) if plan.shared_storage}
    for plan in _services(wanted):
        if plan.shared_storage and plan.name not in known:
            yield OptionProblem(
                ("service", plan.name),
                f"[service.{plan.name}] uses shared storage, but the daemon runs without fencing",
                "a reload cannot add `fence` or `watchdog_device`",
                "restart the daemon on each node, standbys first",
            )


def apply(plan: dict[str, Any], running: PlanDocument, wanted: PlanDocument) -> None:
    """Replace the services in `plan`, which is a copy of `running`, by those of `wanted`."""
    old = {one.name: one for one in _services(running)}
    old_rows = {row["name"]: row for row in running["services"]}
    tables = [document["source"]["options"] for document in (running, wanted)]
    plan["services"] = []
    for row, new in zip(wanted["services"], _services(wanted), strict=True):
        # An upgraded agent may have other defaults. That alone must not restart the service.
        is_same_table = tables[0].get(f"service.{new.name}") == tables[1][f"service.{new.name}"]
        is_kept = is_same_table and old[new.name].instance != new.instance
        plan["services"].append(old_rows[new.name] if is_kept else row)
    options = {k: v for k, v in plan["options"].items() if not k.startswith("service.")}
    plan["options"] = options | {
        name: running["options"].get(name, value)
        for name, value in wanted["options"].items()
        if name.startswith("service.")
    }
    before = decode(NodePlan, running, running["options"])
    if before.has_runner:
        plan |= {"had_runner": True, "earlier_handover_ms": before.handover_ms}


def effects(running: PlanDocument, plan: PlanDocument) -> Iterator[str]:
    """Yield a line for each service that the change from `running` to `plan` starts or stops."""
    old, new = ({one.name: one for one in _services(x)} for x in (running, plan))
    for name in reversed([name for name in old if name not in new]):
        yield f"{name} will be stopped, if it runs on this node"
    disturbed: dict[str, ServicePlan] = {}
    for name, service in new.items():
        if name not in old:
            disturbed[name] = service
            where = ", if this node is the coordinator" if service.where == "coordinator" else ""
            yield f"{name} will be started{where}"
        elif old[name].instance != service.instance:
            disturbed[name] = service
            yield f"{name} will be restarted, if it runs on this node"
        elif causes := _causes(service, disturbed):
            disturbed[name] = service
            yield f"{name} will be restarted, if it runs on this node: it is after {causes[0]}"
        elif old[name] != service:
            yield f"{name} gets its new settings without a restart"


def _causes(service: ServicePlan, disturbed: Mapping[str, ServicePlan]) -> Sequence[str]:
    """Return the `disturbed` services with which `service` must stop."""
    return [
        name
        for name in service.after
        if name in disturbed
        and (service.where != "everywhere" or disturbed[name].where == "everywhere")
    ]


def _services(document: PlanDocument) -> list[ServicePlan]:
    options = document.get("options", {})
    return [decode(ServicePlan, row, options) for row in document.get("services") or ()]
