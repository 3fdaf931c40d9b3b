"""Reduces a list of problems to their causes, so that each fault is reported once.

A cause takes over the position, the severity and the impact of what it explains. Hiding a
consequence therefore never changes the exit code, or makes a node look usable.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from watchdog.status.failover import FailoverCode as Code
from watchdog.status.failover import Problem, Severity

_UNFIT: Final = (Code.INELIGIBLE, Code.LAST_RESORT)
_SELF_TEST: Final = "self_test_failed"
CONSEQUENCES: Final[dict[str, tuple[str, ...]]] = {
    Code.CHECK_FAILED: (*_UNFIT, Code.UNHEALTHY, "targets_silent"),
    Code.CHECKS_SILENT: (Code.STARTING,),
    Code.UNHEALTHY: _UNFIT,
    Code.LINK_DOWN: (Code.ONE_WAY_LINK,),
    Code.CANNOT_VOTE: (Code.UNSETTLED, Code.STARTING),
    Code.DISK_FAILING: (_SELF_TEST, Code.STORAGE_BAD, "ledger_failed"),
    Code.DISK_HUNG: (_SELF_TEST, Code.STORAGE_BAD, Code.DISK_SLOW),
    Code.STATE_FILE_UNUSABLE: (_SELF_TEST,),
    Code.KEEPER_DOWN: (_SELF_TEST, Code.STARTING, Code.NOT_FOLLOWING),
    Code.RUNNER_DOWN: (_SELF_TEST, Code.STARTING),
    Code.CANNOT_ESCALATE: (Code.HOOK_FAILED, "vip_failed", "ledger_failed"),
    Code.VIP_LINK_DOWN: (Code.VIP_UNREACHABLE, Code.VIP_ABSENT, "vip_failed", "vip_was_gone"),
    Code.SERVICE_FAILED: (
        *_UNFIT,
        Code.DRILL_FAILED,
        Code.TAKING_OVER,
        Code.SERVICE_DOWN,
        Code.SERVICE_UNREACHABLE,
    ),
    Code.TAKEOVER_BLOCKED: (Code.VIP_CONFLICT, Code.ARP_CACHE),
    Code.VIP_CONFLICT: ("vip_claimed",),
    Code.GATEWAY_SILENT: (Code.ROUTER_SILENT,),
    Code.VIP_UNSEEN: (Code.NETWORK_UNVERIFIED,),
    Code.AGENT_UNUSABLE: (Code.SERVICE_FAILED,),
    Code.SERVICE_DOWN: (Code.SERVICE_UNREACHABLE,),
    Code.VIP_ABSENT: (Code.VIP_UNREACHABLE,),
    Code.SERVICE_STOP_FAILED: _UNFIT,
    Code.TAKING_OVER: (Code.SERVICE_DOWN,),
    Code.NO_PRIMARY: (Code.NOT_FOLLOWING, Code.TAKING_OVER, Code.SERVICE_UNREACHABLE),
    "fence_failed": (Code.TAKING_OVER,),
    "vip_left_out": (Code.VIP_ABSENT, Code.VIP_UNREACHABLE),
    "postgresql_keeper_down": (Code.KEEPER_DOWN,),
    "postgresql_server_down": (Code.NOT_FOLLOWING, Code.SERVICE_UNREACHABLE),
}
"""What a problem always explains on its node, besides its own `explains`."""


def with_symptoms(found: Sequence[Problem], symptoms: Iterable[Problem]) -> list[Problem]:
    """Add `symptoms` to `found`. Those with the node and code of a known problem merge with it."""
    merged = [*found]
    known = {(one.node, one.code): at for at, one in enumerate(found)}
    for symptom in symptoms:
        key = symptom.node, symptom.code
        if key not in known:
            merged.append(symptom)
        elif symptom.is_detailed:
            at = known.pop(key)
            merged[at] = _absorb(symptom, merged[at])
        else:
            one = merged[known[key]]
            merged[known[key]] = one._replace(severity=_worse(one, symptom))
    return merged


def without_consequences(problems: Iterable[Problem]) -> list[Problem]:
    listed = dict(enumerate(dict.fromkeys(problems)))
    positions = {at: at for at in listed}
    for at in range(len(listed)):
        while at in listed:
            others = (x for x, one in listed.items() if x != at and _explains(listed[at], one))
            if (other := next(others, None)) is None:
                break
            listed[at] = _absorb(listed[at], listed.pop(other))
            positions[at] = min(positions[at], positions[other])
    return [listed[at] for at in sorted(listed, key=positions.__getitem__)]


def _consequences(cause: Problem) -> tuple[str, ...]:
    return (*cause.explains, *CONSEQUENCES.get(cause.code, ()))


def _explains(cause: Problem, other: Problem) -> bool:
    is_related = cause.node is None or other.node in (cause.node, None)
    # A coordinator that is cut off does not hear the standbys either.
    is_related |= (cause.code, other.code) == (Code.VIP_UNREACHABLE, Code.NETWORK_UNVERIFIED)
    return is_related and other.code in _consequences(cause)


def _worse(one: Problem, other: Problem) -> Severity:
    return min(one.severity, other.severity, key=[*Severity].index)


def _absorb(cause: Problem, other: Problem) -> Problem:
    cause = cause._replace(severity=_worse(cause, other))
    if cause.node != other.node:
        return cause
    return cause._replace(
        impact=max(cause.impact, other.impact),
        explains=(*cause.explains, *_consequences(other)),
        allows_switchover=not (cause.blocks_switchover or other.blocks_switchover),
    )
