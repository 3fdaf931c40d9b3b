"""Summarizes this node's services for its peers, the election, the alarms and `status`."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from watchdog.child.resource_api import ElectionView, HandoverProgress, ResourceReport
from watchdog.conditions import service_alarms
from watchdog.conditions.alarms import name_of
from watchdog.conditions.model import Report
from watchdog.plan.services import ServicePlan
from watchdog.resources.services.rules import drbd, durability, health_report, recorder, succession
from watchdog.resources.services.rules.exclusion import announced_takeover_ms
from watchdog.resources.services.rules.health import CONFIRM_MS
from watchdog.resources.services.rules.payload import (
    OMITTED,
    WHY_SIZE_MAX,
    DataRank,
    RecordCopy,
    ServiceRow,
    ServicesPayload,
    cut,
    orders_of,
)
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.record import without_record
from watchdog.resources.services.rules.recorder import Following, Serving
from watchdog.resources.services.rules.state import ReplicationSample, ServiceState, has_diverged
from watchdog.status.workload_roles import InstanceState

STRAY_MS: Final = 60_000
"""How long the alarm SERVICE_STRAY stays raised."""
BROKEN_MS: Final = 30_000
"""How long a server must be silent before the alarm SERVICE_REPLICATION is raised."""
STOPPED_MS: Final = 5_000
"""How long a replica must have stopped replicating, or have diverged, before that alarm is raised.
Every replica appears so for a moment after a promotion."""
REASONS_SIZE: Final = 640
"""The number of characters that is divided among the services' failure messages in the state sent
to peers. Each message gets at least `WHY_SIZE_MAX`."""
WAITING_SIZE_MAX: Final = 300


def payload_of(planner: ServicePlanner, boot_ms: int) -> ServicesPayload:
    """Return the service state for the peers. `boot_ms` is the wall-clock time of the boot."""
    reason_count = sum(bool(_why(planner, x)) for x in planner.services.values())
    why_size = max(WHY_SIZE_MAX, REASONS_SIZE // max(1, reason_count))
    lagging = {name: x.data.lagging for name, x in planner.promotion.choices.items()}
    rows = {
        name: ServiceRow(
            InstanceState.RESTARTING if service.outside.waiting else service.status,
            service.failures.total,
            service.starts,
            cut(_why(planner, service), why_size),
            boot_ms + until if (until := _banned_until(planner, service)) > planner.now else 0,
            service.probe_request if planner.election.epoch else "",
            "" if service.is_active else service.confirmed_probe,
            score=service.agent.score,
            lagging=" ".join(sorted(lagging.get(name, ()))),
        )
        for name, service in planner.services.items()
    }
    return ServicesPayload(
        rows,
        orders_of(planner.commands.known.values()),
        dict(planner.fencing.holders),
        planner.fencing.stored,
        bool(planner.banned or planner.fencing.banned or planner.unfit),
        cut(planner.waiting, WAITING_SIZE_MAX),
        planner.machine,
        planner.is_stuck,
        failed=planner.failed,
        ranks={
            name: x._replace(side=0, origin=0, stamp_generation=0)
            for name, x in planner.promotion.ranks.items()
        },
        active=tuple(name for name, service in planner.services.items() if service.is_active),
        is_cut_off=planner.fencing.is_cut_off,
        has_stray=planner.fencing.has_stray,
        strays=planner.fencing.stray_serials,
        unstopped=planner.unstopped.shared,
        replication={n: x.replication for n, x in planner.services.items() if x.is_measured},
        health={
            name: x.vitals.health.value
            for name, x in planner.services.items()
            if x.vitals.health.is_symptom
        },
        builtin=tuple(name for name, x in planner.services.items() if x.plan.is_builtin),
        drbd_states={name: x.drbd for name, x in planner.services.items() if x.drbd.role},
        takeover_ms=announced_takeover_ms(planner.promotion.choices.values(), planner.election),
        is_catching_up=planner.catch_up.is_active,
        records={name: x.copy for name, x in planner.promotion.recorders.items()},
        fallbacks={
            name: x.data.is_excluding
            for name, x in planner.promotion.choices.items()
            if x.service.plan.synchronous_fallback
        },
        sees=(planner.election.coordinator or "") if planner.election.witnessed else None,
        failed_actions={
            name: x.failed_action if why == x.why else ""
            for name, x in planner.services.items()
            if (why := _why(planner, x))
        },
    )


def _why(planner: ServicePlanner, service: ServiceState) -> str:
    if planner.promotion.is_held(service.plan.name):
        return "it is held for an operator, as it may have writes that the other nodes lack"
    if service.vitals.is_confirmed:
        return health_report.symptom(service.vitals.health)
    return service.outside.waiting or service.why


def stored_of(planner: ServicePlanner) -> ServicesPayload:
    """Return what the state file must contain."""
    return ServicesPayload(
        orders=orders_of(planner.commands.known.values()),
        holders=dict(planner.fencing.holders),
        failed=planner.failed,
        strays=planner.fencing.strays.serials or None,
        unstopped=planner.unstopped.shared,
        ranks=planner.promotion.durable_ranks,
        takeover_ms=planner.promotion.contact.peer_takeover_ms,
        removed=planner.promotion.removed,
        records={
            name: RecordCopy(x.wanted, is_current=x.is_closed)
            for name, x in planner.promotion.recorders.items()
        },
    )


def report_of(planner: ServicePlanner, own: ServicesPayload, view: ElectionView) -> ResourceReport:
    """Return this node's eligibility and handover progress for the election, based on `view`."""
    fencing, failure = planner.fencing, planner.catch_up.failure
    digest = recorder.digest(planner.promotion.recorders.values())
    promotable = [x for x in planner.services.values() if x.plan.where == "promoted"]
    return ResourceReport(
        ineligible=planner.ineligible,
        unsuitable=planner.unsuitable,
        ready_epoch=view.epoch,
        completed_epoch=0 if fencing.waiting else planner.election.epoch,
        handover=HandoverProgress(
            is_needed=bool(planner.needed),
            done=view.preparation if planner.has_stopped or failure else 0,
            successor=_successor(planner, view) if view.preparation else "",
            failure=cut(failure),
        ),
        payload=fencing.payload_prefix(digest) + own.text,
        record="" if planner.is_empty_coordinator else _required_prefix(planner, view.epoch),
        is_killable=not promotable,
        instance_failures=sum(x.failures.total for x in promotable),
    )


def _required_prefix(planner: ServicePlanner, epoch: int) -> str | None:
    """Return what a quorum of the next voters must report before the members change."""
    holders, kept = planner.fencing.record(epoch), planner.promotion.recorders.values()
    if holders is None or any(isinstance(x.phase, Following) or x.stored != x.wanted for x in kept):
        return None
    return f"{holders} {recorder.digest(kept)}".strip()


def _successor(planner: ServicePlanner, view: ElectionView) -> str:
    """Return the node that should take over; "" leaves the choice to the election."""
    complete = planner.catch_up.successors(view.fit)
    if view.successor in complete:
        return view.successor
    complete = [name for name in complete if name not in view.called_dead] or complete
    return planner.promotion.successor(complete) or (
        complete[0] if len(complete) < len(view.fit) else ""
    )


def _banned_until(planner: ServicePlanner, service: ServiceState) -> int:
    """Return until when `status` shows a failed service as banned from this node.

    If the service should run here, even as a replica, that is the time of the next start attempt.
    Otherwise it is the time until which other nodes are preferred.
    """
    if service.plan.where == "promoted" and planner.now < service.failures.retry_ms:
        retry_ms = succession.next_retry_ms(service, planner.promotion, planner.election)
        return max(retry_ms, planner.now + 1)
    should_run = planner.election.epoch or not service.is_exclusive
    return service.failures.retry_ms if should_run else service.failures.banned_until_ms


def alarms_of(planner: ServicePlanner) -> dict[str, Report]:
    """Return this node's service alarms. Each describes the first service that is affected."""
    failure = planner.fencing.failure
    found = [service_alarms.FENCE_FAILED.report(detail=failure)] if failure else []
    for service in reversed([*planner.services.values()]):
        found += _alarms_of_service(planner, service)
    return {name_of(one): one for one in found}


def _alarms_of_service(planner: ServicePlanner, service: ServiceState) -> Iterator[Report]:
    """A later variant of an alarm replaces an earlier one."""
    name, failures = service.plan.name, service.failures
    if service.state == "stop_failed":
        yield service_alarms.STOP_FAILED.report(service=name, detail=service.why)
    if service.is_unmanaged:
        yield service_alarms.FAILED_IN_PAUSE.report(service=name, detail=service.why)
    elif planner.now < failures.banned_until_ms:
        yield service_alarms.FAILED.report(service=name, count=failures.total, detail=service.why)
    if unhealthy := _health_alarm(planner, service):
        yield unhealthy
    yield from _alarms_of_non_members(planner, service)
    is_known, broken_ms = service.replication.is_known, service.reading.broken_ms
    if broken_ms is not None and planner.now - broken_ms >= (STOPPED_MS if is_known else BROKEN_MS):
        broken = service_alarms.NOT_REPLICATING if is_known else service_alarms.NO_POSITION
        cause, remedy = service.reading.obstacle or (service.replication.why, "")
        yield broken.report(service=name, detail=cause, advice=remedy)
    phase = kept.phase if (kept := planner.promotion.recorders.get(name)) else None
    if isinstance(phase, Serving) and planner.now - phase.confirmed_ms >= BROKEN_MS:
        yield service_alarms.RECORD_NOT_STORED.report(service=name)
    if planner.promotion.is_held(name):
        has_primary = planner.promotion.choices[name].promoted
        held = service_alarms.HELD if has_primary else service_alarms.HELD_WITHOUT_PRIMARY
        yield held.report(service=name, local=planner.me)
    if settings := [*service.unsafe_settings]:
        risk, advice = durability.describe(settings)
        is_idle = settings == [durability.IDLE_EVENTS]
        unsafe = service_alarms.IDLE_EVENTS if is_idle else service_alarms.UNSAFE_SETTINGS
        yield unsafe.report(service=name, risk=risk, advice=advice)
    if failures.stray_ms is not None and planner.now - failures.stray_ms < STRAY_MS:
        stray = service_alarms.STRAY_PRIMARY if service.plan.is_builtin else service_alarms.STRAY
        yield stray.report(service=name)


def _alarms_of_non_members(planner: ServicePlanner, service: ServiceState) -> Iterator[Report]:
    """Only the primary reports them, because an alarm on a replica would block a switchover."""
    choice = planner.promotion.choices.get(service.plan.name)
    if choice is None or service.plan.engine != "mariadb" or choice.promoted != planner.me:
        return
    if service.replication.confirming >= len(planner.election.servers) > 0:
        yield service_alarms.OUTSIDE_REPLICA.report(service=choice.name)
    if service.is_measured and (removed := sorted(choice.removed)):
        yield service_alarms.AWAITS_REMOVED.report(service=choice.name, peers=removed)


def _health_alarm(planner: ServicePlanner, service: ServiceState) -> Report | None:
    """A witness has no list of services, so it learns of an outage only from an alarm."""
    name, election = service.plan.name, planner.election
    if health_report.is_reported(service):
        return health_report.alarm(service)
    choice = planner.promotion.choices.get(name)
    is_vacant = choice and not choice.promoted and choice.age_ms >= CONFIRM_MS
    is_planned = service.is_up and election.is_leaving
    if (
        service.plan.lag_unit
        and is_vacant
        and 0 < election.epoch == planner.started
        and not is_planned
    ):
        return service_alarms.NOT_PROMOTED.report(service=name)
    return None


def containment_alarm(reasons: Mapping[str, str], *, has_fencing: bool) -> dict[str, Report]:
    """Return the alarm SERVICE_UNCONTAINED if a service could survive SIGKILL; otherwise {}.

    `reasons` maps each service to why it could survive, or to "". With fencing there is no alarm,
    because the whole node can then be stopped.
    """
    for name, why in () if has_fencing else reasons.items():
        if why:
            alarm = service_alarms.UNCONTAINED.report(service=name, detail=why)
            return {name_of(alarm): alarm}
    return {}


def status_of(
    planner: ServicePlanner,
    own: ServicesPayload,
    wall_ms: int,
    local: Mapping[str, Mapping[str, object]],
) -> dict[str, Any]:
    """Return the `services` section of `status`. `local` adds fields for this node's services."""
    payloads = {planner.me: own} | {x.name: x.payload for x in planner.election.peers if x.payload}
    leader = planner.election.coordinator or ""
    listed = []
    for name, service in planner.services.items():
        rows = {node: x.rows[name] for node, x in sorted(payloads.items()) if name in x.rows}
        row = rows.get(leader if service.is_exclusive else planner.me)
        state = row.state if row else "unknown"
        is_placed = service.is_exclusive and state not in ("stopped", "unknown")
        stop = planner.commands.stop_of(name)
        listed.append(
            {
                "name": name,
                "agent": service.plan.agent,
                "where": service.plan.where,
                "state": InstanceState(state),
                "lag_unit": service.plan.lag_unit,
                "node": leader if is_placed else None,
                "fail_count": sum(one.fail_count for one in rows.values()),
                "stopped": stop and {"by": stop.by, "reason": stop.reason, "since_ms": stop.stamp},
                "hold": hold.text if (hold := planner.promotion.hold(name)) else "",
                "record": _record_status(planner, name),
                "fallback": payloads.get(leader, own).fallbacks.get(name),
                **local.get(name, {}),
                "nodes": {
                    node: _row_status(service.plan, one, payloads[node].ranks.get(name), wall_ms)
                    | _lag_status(one, payloads[node].replication.get(name))
                    | _drbd_status(service.plan, payloads[node])
                    | {"failed_action": payloads[node].failed_actions.get(name) if one.why else ""}
                    for node, one in rows.items()
                },
            }
        )
    return {"waiting": payloads.get(leader, ServicesPayload()).waiting, "list": listed}


def _record_status(planner: ServicePlanner, name: str) -> dict[str, object] | None:
    if (choice := planner.promotion.choices.get(name)) is None:
        return None
    record, own = choice.record, choice.service.replication
    election = planner.election
    witnesses = {x.name for x in election.peers if x.is_witness and x.payload}
    samples = {node: x.sample for node, x in choice.instances.items() if x.sample}
    ahead = {
        node: own.lacks(x.received)
        for node, x in samples.items()
        if own.is_known and x.is_known and not choice.promoted and node != planner.me
        if not has_diverged(x.received, own.applied, is_redis=choice.service.plan.is_redis)
    }
    return {
        "primary": record.primary,
        "replicas": [node for node in record.replicas if node != OMITTED],
        "matching": sorted(choice.complete),
        "empty": sorted(node for node, x in samples.items() if x.is_empty),
        "absent": sorted(planner.election.servers.keys() - choice.instances.keys()),
        "exempt": sorted({*record.exempt} | (without_record(name, record, election) & witnesses)),
        "ahead": ahead,
        "unapplied": own.backlog,
    }


def _drbd_status(plan: ServicePlan, sent: ServicesPayload) -> dict[str, object]:
    """DRBD's own states replace what `_row_status` has concluded from the score."""
    if (state := sent.drbd_states.get(plan.name)) is None:
        return {"drbd": None}
    status: dict[str, object] = {"drbd": state.status(drbd.resource_of(plan))}
    return status if drbd.hiding_parameter(plan) else status | {"why": sent.rows[plan.name].why}


def _lag_status(row: ServiceRow, sample: ReplicationSample | None) -> dict[str, object]:
    if sample is None or row.state not in ("running", "promoted"):
        sample = ReplicationSample()
    is_measured = sample.is_known and not sample.is_diverged
    lag, lag_s = (sample.lag, sample.lag_s) if is_measured else (None, None)
    is_expected = sample.is_final and lag == 0  # there is no primary to replicate from
    return {"lag": lag, "lag_s": lag_s, "lag_why": "" if is_expected else sample.why}


def _row_status(
    plan: ServicePlan, row: ServiceRow, rank: DataRank | None, wall_ms: int
) -> dict[str, object]:
    is_syncing = bool(rank and rank.is_syncing and row.state == "running")
    left_s = max(1, (row.barred_until_ms - wall_ms) // 1000) if row.barred_until_ms else None
    return {
        "state": InstanceState(row.state),
        "fail_count": row.fail_count,
        "starts": row.starts,
        "why": row.why or (drbd.why_behind(plan, row.score) if is_syncing else ""),
        "barred_s": left_s,
        "syncing": is_syncing,
    }
