"""Parses replies to the `history` request, and builds the JSON for `--json` and HTTP.

A malformed part of a reply is reported as an error of that node only.
"""

import base64
from collections.abc import Mapping, Sequence
from typing import Any, Final

from watchdog.history.causes import Explanation
from watchdog.history.moves import Move, NodeEvent, NodeHistory
from watchdog.history.page import PageError, unpacked
from watchdog.timing import clock

SCHEMA: Final = 1
NOISE_MS: Final = 20
"""Clock offsets between nodes up to this size are attributed to network latency and ignored."""


def histories_in(body: Mapping[str, Any]) -> list[NodeHistory]:
    """Return the history of each node in a `history` reply, starting with the queried node."""
    nodes = body.get("nodes")
    if not isinstance(nodes, dict):
        return []
    return [_history(str(name), answer) for name, answer in nodes.items()]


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
    }


def move_json(move: Move) -> dict[str, object]:
    return {
        "at": clock.timestamp(move.at_ms),
        "term": move.term,
        "from": move.former or None,
        "to": move.winner,
        "reason": move.reason.text,
        "reason_code": move.reason.code,
    }


def event_json(event: NodeEvent) -> dict[str, object]:
    """Return an entry as JSON. Its fields are nested, so that their names cannot collide."""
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
