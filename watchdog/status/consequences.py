"""Merges the problems that different rules have found.

If one problem causes another, only the cause is listed, so that each fault is reported once. The
cause inherits the consequence's place in the list, severity and impact where those rank higher.
Hiding a consequence therefore never changes the exit code, or makes a node look usable.
"""

from collections.abc import Iterable, Sequence

from watchdog.conditions.codes import Code, Severity
from watchdog.conditions.model import Problem


def with_symptoms(found: Sequence[Problem], symptoms: Iterable[Problem]) -> list[Problem]:
    """Return the problems of both lists, merging those that have the same node and code."""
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
    """Return `problems` without those that another one in the list has caused."""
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


def _explains(cause: Problem, other: Problem) -> bool:
    is_related = cause.node is None or other.node in (cause.node, None)
    # A coordinator that is cut off does not hear the standbys either.
    is_related |= (cause.code, other.code) == (Code.VIP_UNREACHABLE, Code.NETWORK_UNVERIFIED)
    return is_related and other.code in cause.explains


def _worse(one: Problem, other: Problem) -> Severity:
    return min(one.severity, other.severity, key=[*Severity].index)


def _absorb(cause: Problem, other: Problem) -> Problem:
    """Return `cause`, made at least as serious as the problem `other` that it hides."""
    cause = cause._replace(severity=_worse(cause, other))
    if cause.node != other.node:
        return cause
    return cause._replace(
        impact=max(cause.impact, other.impact),
        explains=(*cause.explains, *other.explains),
        blocks_switchover=cause.blocks_switchover or other.blocks_switchover,
    )
