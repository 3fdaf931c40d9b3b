"""Prepares the inputs of the readiness rules from the plan and the resource managers' reports."""

import hashlib
from collections.abc import Mapping, Sequence

from watchdog.core.events import FactReported
from watchdog.plan.model import Plan
from watchdog.resources.postgresql.rules import payload as keeper_payload
from watchdog.resources.postgresql.rules.choice import rank_of
from watchdog.resources.services.rules import payload as runner_payload
from watchdog.shell.monitors.hook_digests import hooks_of
from watchdog.status import facts
from watchdog.status.role import ROLE, RoleFact
from watchdog.status.services import BROKEN


def role_fact(plan: Plan) -> FactReported:
    vips = sorted(f"{vip.address}/{vip.prefix}" for vip in plan.held_vips)
    role = RoleFact(
        vips=vips,
        vip_count=len(vips),
        vip_digest=hashlib.sha256(" ".join(vips).encode()).hexdigest()[:16],
        hooks=sorted(hooks_of(plan)),
        services={service.name: service.where for service in plan.node.services},
        postgresql=plan.node.postgresql is not None,
    )
    return FactReported(ROLE, facts.encode(role) or facts.encode({**role, "vips": None}))


def preferences(
    plan: Plan, keeper_payloads: Mapping[str, str], runner_payloads: Mapping[str, str]
) -> dict[str, Sequence[int]]:
    """Return how the resource managers rank the nodes if all have the same data; greater is better.

    PostgreSQL chooses by drawbacks and then by member order, so priorities do not count.
    """
    found: dict[str, Sequence[int]] = {}
    for order, member in enumerate(plan.node.members):
        if plan.node.postgresql:
            if keeper := keeper_payload.read(keeper_payloads.get(member.name, ""), member.name):
                found[member.name] = (-rank_of(keeper.profile), -order)
        else:
            runner = runner_payload.read(runner_payloads.get(member.name, ""))
            found[member.name] = runner.preference if runner else ()
    return found


def recovered(runner_payloads: Mapping[str, str]) -> list[str]:
    return [
        name
        for name, payload in runner_payloads.items()
        if (runner := runner_payload.read(payload))
        and not runner.is_barred
        and not any(row.barred_until_ms or row.state in BROKEN for row in runner.rows.values())
    ]
