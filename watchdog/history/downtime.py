"""Measures a move from the first symptom until the successor served, and splits that time. No I/O.

A symptom counts only if it lasted until the coordinator was replaced. A time that no history has is
reported as unknown, never estimated from the configuration.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from watchdog.history.findings import COMMANDS
from watchdog.history.moves import LOST, Move, NodeEvent
from watchdog.status.reasons import ReasonCode

ABOUT: Final = "about"
AT_LEAST: Final = "at_least"
AT_MOST: Final = "at_most"
PLANNED: Final = (
    *(ReasonCode.SWITCHOVER, ReasonCode.SCHEDULED_SWITCHOVER),
    *(ReasonCode.DRAINED, ReasonCode.STOP, ReasonCode.VOTER_STOPPED, ReasonCode.FAILBACK),
)
TIMESTAMP_DELAY_MS: Final = 100
"""How long a process may be preempted between computing a duration and timestamping its entry."""


class Downtime(NamedTuple):
    """If all parts are known, they add up to `total_ms`."""

    total_ms: int
    bound: str
    detection_ms: int | None
    """Until the cluster began the move; None if the first symptom is not recorded."""
    stop_ms: int
    """Until the former coordinator had stopped its workloads and stepped down."""
    election_ms: int
    promotion_ms: int | None
    """Until the successor served; None if it has not, or its history does not show that."""


class MoveEvidence(NamedTuple):
    move: Move
    code: ReasonCode
    """Why the former coordinator stepped down."""
    since_ms: int
    """When that coordinator was elected."""
    tenure: Sequence[NodeEvent]
    """Its entries since then."""
    near: Sequence[NodeEvent]
    """The entries of all nodes around the move."""
    gone_ms: int
    """When the VIPs became unavailable. `gone_bound` says how exact a time counted from then is."""
    gone_bound: str
    up_ms: int
    """When they were available again."""
    takeover: Sequence[NodeEvent]
    """The successor's entries since its election."""


def measure(seen: MoveEvidence) -> Downtime:
    move, is_silent = seen.move, seen.gone_bound == AT_MOST
    symptoms = [*_workload_symptoms(seen), *_check_symptoms(seen)]
    first_ms = min([seen.gone_ms, *(max(seen.since_ms, one) for one in symptoms)])
    began_ms, lost_ms = move.began_ms, move.lost_ms
    if is_silent:  # a frozen node logs its own end much later
        losses = (
            x for x in seen.near if (x.entry.event, x.entry.text("was")) == (LOST, move.former)
        )
        noticed = (x.at_ms for x in losses if x.at_ms >= seen.gone_ms)
        began_ms = lost_ms = min(noticed, default=lost_ms)
    if seen.code in PLANNED:
        has_start = True
        is_exact = first_ms >= began_ms and (bool(symptoms) or seen.gone_bound == ABOUT)
    else:
        has_start = bool(symptoms) or seen.gone_bound != AT_LEAST
        is_exact = first_ms == seen.gone_ms and seen.gone_bound != AT_LEAST
    ready_ms = _ready_ms(seen.takeover, is_lower_bound=not is_exact)
    has_end = ready_ms is not None
    # The clocks of several nodes are involved, so the order must be enforced.
    last_ms = max(first_ms, seen.up_ms, ready_ms or 0)
    elected_ms = min(max(first_ms, move.at_ms), last_ms)
    lost_ms = min(max(first_ms, lost_ms), elected_ms)
    began_ms = min(max(first_ms, began_ms), lost_ms)

    return Downtime(
        last_ms - first_ms,
        ABOUT if is_exact and has_end else AT_LEAST,
        began_ms - first_ms if has_start else None,
        lost_ms - began_ms,
        elected_ms - lost_ms,
        last_ms - elected_ms if has_end else None,
    )


def _ready_ms(takeover: Sequence[NodeEvent], *, is_lower_bound: bool) -> int | None:
    """Return when the successor served, which for PostgreSQL includes synchronous commits."""
    first = {event.entry.event: event for event in reversed(takeover)}
    done, awaited = first.get("takeover_completed"), first.get("commits_awaited")
    if done is None:
        return None
    restart = first.get("keeper_started")  # a new keeper reports on a primary that has long served
    if awaited is None or (restart and done.at_ms < restart.at_ms < awaited.at_ms):
        return done.at_ms
    if (possible := first.get("commits_possible")) is None:
        return None
    unseen_ms = possible.entry.integer("unseen_ms")
    return max(done.at_ms, possible.at_ms - (unseen_ms if is_lower_bound else unseen_ms // 2))


def _workload_symptoms(seen: MoveEvidence) -> Iterator[int]:
    for event in seen.near:
        entry = event.entry
        is_report = entry.event in ("primary_was_down", "service_was_down")
        if is_report and entry.text("subject") == seen.move.former:
            first_ms = event.at_ms - entry.integer("for_ms")
            if seen.since_ms <= first_ms <= seen.move.at_ms:  # otherwise it is another move's
                yield first_ms


def _check_symptoms(seen: MoveEvidence) -> list[int]:
    """Return the first failure of each check that kept the coordinator unhealthy to its end."""
    failed: dict[str, int] = {}
    for event in seen.tenure if seen.code is ReasonCode.UNHEALTHY else ():
        entry, name = event.entry, event.entry.text("check")
        if entry.event == "check_down" and entry.text("on_fail") in ("release", "restart"):
            # The verdict is sent before it is logged, so the entry may follow the step-down.
            first_ms = event.at_ms - entry.integer("failing_ms")
            if first_ms <= seen.move.lost_ms + TIMESTAMP_DELAY_MS:
                failed[name] = min(first_ms, seen.move.lost_ms)
        elif event.at_ms >= seen.move.began_ms:
            continue
        elif entry.event in ("check_up", "restart_ended"):  # a lasting failure is logged again
            failed.pop(name, None)
        elif entry.event == "healthy":  # a muted or removed check logs no `check_up`
            failed.clear()
    return [*failed.values()]


def includes_pause(seen: MoveEvidence) -> bool:
    """Return whether a check was already failing when an operator ended a pause."""
    first_ms = min(_check_symptoms(seen), default=None)
    resumed = (x.at_ms for x in seen.near if COMMANDS.get(x.entry.text("command")) == "resume")
    return first_ms is not None and any(first_ms < ms <= seen.move.at_ms for ms in resumed)


def describe(downtime: Downtime) -> str:
    parts = {
        "detection": downtime.detection_ms,
        **({"stop": downtime.stop_ms} if round(downtime.stop_ms, -1) else {}),
        "election": downtime.election_ms,
        "promotion": downtime.promotion_ms,
    }
    texts = (
        f"{name} not recorded" if ms is None else f"{name} {ms / 1000:.2f} s"
        for name, ms in parts.items()
    )
    bound = downtime.bound.replace("_", " ")
    return f"{bound} {downtime.total_ms / 1000:.2f} s: {', '.join(texts)}"
