"""Decides when a Redis or MariaDB that cannot serve leaves the lead to another, or tries again.

A node gives way only to one that could promote now. So the last server that has the data is never
excluded, however often it has failed.
"""

from collections.abc import Collection
from typing import Final

from watchdog.resources.services.rules import health_report
from watchdog.resources.services.rules.health import Health, Verdict
from watchdog.resources.services.rules.judgement import health_in
from watchdog.resources.services.rules.payload import RunnerInputs
from watchdog.resources.services.rules.promotion import PromotionState
from watchdog.resources.services.rules.state import ServiceState

VACANT_MS: Final = 5_000
"""A server that starts delays a promotion, so a banned one stays out of an ordinary failover."""


def successors(state: PromotionState, election: RunnerInputs, *, has_database: bool) -> list[str]:
    """Return the peers whose servers are fit to take over, and whose other services work.

    With PostgreSQL (`has_database`), no standby is eligible before its primary has stopped.
    """
    return [
        peer.name
        for peer in election.peers
        if (sent := peer.payload) and (peer.is_eligible or has_database)
        if state.wanted and state.is_ready(peer.name) and sent.failed.keys() <= state.choices.keys()
        if not any(health_in(sent, name).is_unfit for name in sent.health)
    ]


def unfitness(service: ServiceState, state: PromotionState, others: Collection[str]) -> str:
    """Return why the node of an unfit server should not lead, or "". `others` could take over."""
    name, vitals = service.plan.name, service.vitals
    if service.state == "promoted":  # one that hangs cannot hand over, and is killed instead
        gives_way = not vitals.health.is_hung and vitals.verdict is Verdict.COUNTING
    else:
        gives_way = bool(others) or state.choices[name].promoted not in ("", state.me)
    why = health_report.symptom(vitals.health)
    return f"service {name} cannot serve: {why}" if gives_way else ""


def is_awaiting_retry(service: ServiceState, now: int) -> bool:
    return bool(service.plan.lag_unit) and now < service.failures.retry_ms


def must_retry(
    service: ServiceState, state: PromotionState, election: RunnerInputs, now: int
) -> bool:
    """Return True if a banned server must try again early, because clients cannot write."""
    is_due = is_awaiting_retry(service, now) and now >= service.failures.urgent_retry_ms
    return is_due and _is_missed(service, state, election)


def next_retry_ms(service: ServiceState, state: PromotionState, election: RunnerInputs) -> int:
    """Return when a banned service tries again, if the cluster stays as it is."""
    failures = service.failures
    is_urgent = service.plan.lag_unit and _is_missed(service, state, election)
    return min(failures.retry_ms, failures.urgent_retry_ms) if is_urgent else failures.retry_ms


def _is_missed(service: ServiceState, state: PromotionState, election: RunnerInputs) -> bool:
    if election.is_paused or (choice := state.choices.get(service.plan.name)) is None:
        return False
    healths = (health_in(x.payload, choice.name) for x in election.peers if x.payload)
    is_needed = any(x is Health.AWAITS_REPLICA or x.is_unfit for x in healths)
    return is_needed if choice.promoted else choice.age_ms >= VACANT_MS
