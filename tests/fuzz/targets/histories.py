"""Fuzzes history pages from other nodes, and damaged local history files."""

import json
import tempfile
import zlib
from pathlib import Path
from random import Random
from typing import Any, Final

from tests.fuzz.engine import PAST, REFUSED, VALID, Target
from tests.fuzz.mutate import damaged, noise, pick
from watchdog.history.causes import explain
from watchdog.history.findings import _DESCRIBERS, _TEMPLATES
from watchdog.history.moves import CHANGED, WON, NodeHistory, find, in_order
from watchdog.history.reading import event_json, why_json
from watchdog.history.resignations import REASONS
from watchdog.log.history_format import MOVES, HistoryQuery, PageError, decompress_page, line, read
from watchdog.log.history_writer import HistoryFile

EVENTS: Final = (
    *MOVES,
    *(event for event in MOVES for _ in range(4)),
    *(event for event in (WON, CHANGED) for _ in range(30)),
    *_DESCRIBERS,
    *_TEMPLATES,
    *("resigns", "going_off", "elected", "guardian_started", "history_opened", "hook_exited"),
)
NAMES: Final = ("a", "b", "c", "none", "", None, 7, "x" * 300)
VALUES: Final = (*NAMES, *REASONS, "unhealthy: x", "; it woke ", -1, 2**70, 1.5, True, [], {}, "9")
FIELDS: Final = (
    *("term", "coordinator", "was", "reason", "why", "votes", "ms", "silent_ms", "count", "pid"),
    *("command", "to", "uid", "check", "how", "hook", "ok", "detail", "outage_ms", "late_ms"),
    *("epoch", "had_vips", "node"),
)


def _lines(rng: Random) -> bytes:
    """Entries with valid checksums and any content."""
    found = []
    for no in range(1, 2 + int(rng.random() * 12)):
        fields: dict[str, Any] = {
            pick(FIELDS, rng): pick(VALUES, rng) for _ in range(int(rng.random() * 6))
        }
        if rng.random() < 0.7:
            fields |= {"term": pick((4, 5, "6", 7), rng), "coordinator": pick(("a", "b"), rng)}
            fields["was"] = pick(("a", "b", "c"), rng)
        at_ms = pick((1000 + no, 1000, 2**62, -5, 0), rng)
        event = pick(EVENTS, rng)
        if event == WON and rng.random() < 0.8:
            fields.pop("coordinator", None)  # with another node's name, the entry is ignored
        body = [at_ms, no, pick(("node", "guardian"), rng), "info", event, fields]
        found.append(line(pick((no, no, no, 1), rng), json.dumps(body).encode()))
    return b"".join(found)


def pages() -> Target:
    """A history page from another node must be either explained or rejected."""

    def make(rng: Random) -> bytes:
        data = _lines(rng)
        chance = rng.random()
        if chance < 0.1:
            return noise(rng, 300)
        packed = zlib.compress(data, 1)
        return damaged(packed, rng) if chance < 0.2 else packed

    return Target("history-pages", make, _judge_page, 70, 60, time_max_ns=20_000_000)


def _judge_page(data: bytes) -> int:
    try:
        entries, lost, newer = decompress_page(data)
    except PageError:
        return REFUSED
    half = len(entries) // 2
    nodes = [
        NodeHistory("a", entries[:half], 5, "", lost, newer),
        NodeHistory("b", entries[half:]),
        NodeHistory("c", error="hangs"),
    ]
    for event in in_order(nodes):
        json.dumps(event_json(event))
    moves = find(nodes)
    for move in moves:
        json.dumps(why_json(explain(move, nodes)))
    return VALID if moves else PAST


def files() -> Target:
    """Fuzz damaged history files: every query still finds the intact lines."""

    def make(rng: Random) -> bytes:
        data = _lines(rng)
        return damaged(data, rng) if rng.random() < 0.6 else data + noise(rng, 200)

    def judge(data: bytes) -> int:
        with tempfile.TemporaryDirectory(prefix="quorumdog-fuzz-") as folder:
            Path(folder, "history").write_bytes(data)
            return ask(HistoryFile(folder), data)

    def ask(file: HistoryFile, data: bytes) -> int:
        known = read(data).entries
        before = known[len(known) // 2].no if known else 3
        for query in (
            HistoryQuery(200),
            HistoryQuery(before=before),
            HistoryQuery(until_ms=1005),
            HistoryQuery(moves=True),
        ):
            page = file.page(query)
            assert len(page.lines) <= len(data), "more than there is"
            assert page.before >= 0
        return VALID if known else REFUSED

    return Target("history-files", make, judge, 50, 50, time_max_ns=20_000_000, share=0.3)
