"""Parses replies to the `history` request, and builds the JSON for `--json` and HTTP.

A malformed part of a reply is reported as an error of that node only.
"""

import base64
from collections.abc import Mapping, Sequence
from typing import Any, Final

from watchdog.history.causes import Explanation
from watchdog.history.moves import CurrentState, Move, NodeEvent, NodeHistory
from watchdog.history.page import PageError, unpacked
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.timing import clock

SCHEMA: Final = 1
NOISE_MS: Final = 20
"""Clock offsets between nodes up to this size are attributed to network latency and ignored."""


def histories_in(body: Mapping[str, Any]) -> list[NodeHistory]:
    """Return the history of each node in a `history` reply, starting with the queried node."""
    nodes = body.get("nodes")
    if not isinstance(nodes, dict):
        return []
    histories = [_history(str(name), answer) for name, answer in nodes.items()]
    current, is_offline = _current(body.get("current")), body.get("offline") is True
    return [
        one._replace(current=current, is_offline=is_offline)
        if one.name == body.get("local")
        else one
        for one in histories
    ]


def _current(value: object) -> CurrentState | None:
    match value:
        case {"at_ms": int(at_ms), "votes": int(votes), "quorum": int(quorum), **rest}:
            unfit, lost = (_reasons(rest.get(key)) for key in ("ineligible", "unreachable"))
            leader = str(rest.get("coordinator") or "")
            alarms, waiting = _alarms(rest.get("alarms")), str(rest.get("waiting") or "")
            return CurrentState(at_ms, leader, votes, quorum, unfit, lost, alarms, waiting)
    return None


def _alarms(value: object) -> tuple[tuple[str, str], ...]:
    rows = value.items() if isinstance(value, dict) else ()
    return tuple(
        (node, str(one)) for node, names in rows if isinstance(names, list) for one in names
    )


def _reasons(value: object) -> tuple[tuple[str, Reason], ...]:
    rows = value.items() if isinstance(value, dict) else ()
    return tuple(
        (name, Reason(ReasonCode(str(row.get("reason_code"))), str(row.get("reason"))))
        for name, row in rows
        if isinstance(row, dict)
    )


def before_in(body: Mapping[str, Any], name: str) -> int:
    """Return the cursor for the next older page of node `name`; 0 if there is none."""
    nodes = body.get("nodes")
    answer = nodes.get(name) if isinstance(nodes, dict) else None
    before = answer.get("before") if isinstance(answer, dict) else None
    return before if type(before) is int and before > 0 else 0


def _history(name: str, answer: object) -> NodeHistory:
    match answer:
        case {"page": str(page), "ahead_ms": int(ahead_ms)}:
            try:
                found = unpacked(base64.b64decode(page, validate=True))
            except (PageError, ValueError) as error:
                return NodeHistory(name, error=f"its answer cannot be read: {error}")
            ahead_ms = 0 if abs(ahead_ms) <= NOISE_MS else ahead_ms
            return NodeHistory(name, found.entries, ahead_ms, "", found.damaged, found.newer)
        case {"fault": str(error)}:
            return NodeHistory(name, error=error or "it gave no reason")
        case _:
            return NodeHistory(name, error="its reply is malformed")


def why_json(found: Explanation) -> dict[str, object]:
    return {
        "schema": SCHEMA,
        **move_json(found.move),
        "cause": found.cause,
        "then": list(found.then),
        "away_ms": found.away_ms,
        "allowed_ms": found.allowed_ms or None,
        "besides": list(found.besides),
        "unknown": list(found.unknown),
        "look_at": found.hint,
        "away_bound": found.away_bound or None,
        "ready_after_ms": found.ready_after_ms,
        "now": list(found.now),
        "since": list(found.since),
        "split_brain": found.overlap
        and dict(zip(("from", "to"), map(clock.timestamp, found.overlap), strict=True)),
    }


def move_json(move: Move) -> dict[str, object]:
    return {
        "at": clock.timestamp(move.at_ms),
        "term": move.term,
        "from": move.former or None,
        "to": move.winner,
        "reason": move.reason.text,
        "reason_code": move.reason.code,
        "state": move.state,
    }


def event_json(event: NodeEvent) -> dict[str, object]:
    """Return a history entry as JSON, with its event-specific values nested under `fields`."""
    entry = event.entry
    return {
        "at": clock.timestamp(event.at_ms),
        "node": event.history.name,
        "no": entry.no,
        "term": event.term or None,
        "part": entry.part,
        "level": entry.level,
        "event": entry.event,
        "fields": dict(entry.fields),
    }


def errors_json(histories: Sequence[NodeHistory]) -> dict[str, str]:
    """Return the error for each node whose history is unavailable."""
    return {history.name: history.error for history in histories if history.error}
