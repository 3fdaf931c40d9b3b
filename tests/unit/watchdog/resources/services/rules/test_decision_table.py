"""Enumerates the small cases of a promotion into `decision_table.txt`, for a reader to review."""

import os
from dataclasses import replace
from itertools import combinations_with_replacement, product
from pathlib import Path

from tests.unit.watchdog.resources.services.rules.guards.support import (
    PLAIN,
    UNREAD,
    G,
    at,
    election,
    live,
    local,
    peer,
    restarted,
)
from watchdog.resources.services.rules import decision, phases, survey
from watchdog.resources.services.rules.absence import ABSENT_MS
from watchdog.resources.services.rules.choice import PromotionChoice
from watchdog.resources.services.rules.decision import Verdict
from watchdog.resources.services.rules.payload import RecordCopy, ServiceRecord
from watchdog.resources.services.rules.rank import LocalData

TABLE = Path(__file__).with_name("decision_table.txt")
LEGEND = """\
What each server decides as the coordinator, and by which rule, once all timed waits are over.
`make golden` writes this file.

a was the primary. It is   absent      unreachable
                           demoted     running since a planned demotion
                           crashed     stopped, with its files
a replica is               complete    running, with every write
                           behind      the same, without the last write
                           unlisted    running, but has long left the record
either may be              restarted   running again, from its files
                           wiped       running again, with an empty data directory

gap: no voter knows that the record has covered the primary's writes to the end.
engines: R Redis, S Redis with only snapshots, M MariaDB, O another agent with `data_dir`.
"""
ENGINES = {
    "R": replace(PLAIN, kind="builtin", target="redis"),
    "S": replace(PLAIN, kind="builtin", target="redis"),
    "M": replace(PLAIN, kind="builtin", target="mariadb"),
    "O": replace(PLAIN, data_dir="/data"),
}
WIPED = restarted(0, at(0, is_empty=True))
PRIMARIES = {
    "absent": None,
    "demoted": live(G, at(9), is_source=True),
    "crashed": restarted(G, UNREAD, "stopped", is_source=True),
    "restarted": restarted(G, at(9), is_source=True),
    "wiped": WIPED,
}
REPLICAS = {
    "complete": live(G, at(9)),
    "behind": live(G, at(8)),
    "unlisted": live(G - 1, at(5)),
    "restarted": restarted(G, at(9)),
    "wiped": WIPED,
}
CASES = {
    "Two servers and a witness": [*product(PRIMARIES, REPLICAS)],
    "Three servers": [("absent", *x) for x in combinations_with_replacement(REPLICAS, 2)],
}


def with_engine(one, engine, node):
    if engine == "O":
        return one._replace(sample=None)
    if engine in "RS" and one.sample.is_known and not one.rank.is_live:
        new_stream = {f"0-{node}": 0}
        one = one._replace(sample=one.sample._replace(received=new_stream, applied=new_stream))
    return one._replace(rank=one.rank._replace(unlogged=one.rank.generation * (engine == "S")))


def decisions(case, engine, has_gap):
    kinds = dict(zip("abc", case, strict=False))
    found = {node: (PRIMARIES if node == "a" else REPLICAS)[x] for node, x in kinds.items()}
    instances = {node: with_engine(x, engine, node) for node, x in found.items() if x}
    absent = dict.fromkeys(kinds.keys() - instances.keys(), ABSENT_MS)
    listed = tuple(node for node, x in kinds.items() if node != "a" and x != "unlisted")
    record, plan = ServiceRecord(G, 1, G, "a", listed, is_alone=not listed), ENGINES[engine]
    for me, own in instances.items():
        others = (x for x in "abc" if x != me and x not in absent)
        peers = (peer(x, instances.get(x), record, has_gap=has_gap) for x in others)
        view = election(*peers, me=me, epoch=3)
        phase = phases.Stopped() if own.row.state == "stopped" else None
        choice = PromotionChoice(
            me,
            local(plan, phase, own.sample or UNREAD),
            LocalData(own.rank),
            age_ms=ABSENT_MS,
            ignores_scores=plan.is_builtin,
            instances={me: own} | instances,
            absent=absent,
            unread=[*absent, *(node for node, x in instances.items() if x.sample == UNREAD)],
        )
        choice = survey.with_record(choice, RecordCopy(record, has_gap=has_gap), record, view)
        yield me, decision.decide(choice, decision.Cluster(view, [choice]))


def cell(node, decided):
    detail = {Verdict.WAIT: decided.rule, Verdict.PROMOTE: ""}.get(decided.verdict)
    detail = decided.why.cause.name.lower() if detail is None else detail
    return f"{node}: {decided.verdict.name.partition('_')[0]} {detail}".ljust(34)


def table():
    yield LEGEND
    for (title, cases), has_gap in product(CASES.items(), (False, True)):
        yield f"\n== {title}, {'with a' if has_gap else 'no'} gap\n"
        yield "".join(f"{x:10}" for x in "abc"[: len(cases[0])])
        for case in cases:
            engines = {}
            for engine in ENGINES:
                cells = "".join(cell(*x) for x in decisions(case, engine, has_gap))
                engines[cells] = engines.get(cells, "") + engine
            label = "".join(f"{x:10}" for x in case)
            for cells, letters in engines.items():
                yield f"{label}{letters:5}{cells}"
                label = " " * len(label)


def test_the_decisions_are_those_of_the_table():
    text = "".join(f"{line.rstrip()}\n" for line in table())
    if os.environ.get("GOLDEN") == "rewrite":
        TABLE.write_text(text, encoding="utf-8")
    assert text == TABLE.read_text(encoding="utf-8"), "see `make golden`"


def test_the_lead_never_circles_and_no_operator_is_asked_if_a_node_would_promote():
    for cases, engine, has_gap in product(CASES.values(), ENGINES, (False, True)):
        for case in cases:
            verdicts = {x.verdict for _, x in decisions(case, engine, has_gap)}
            assert verdicts != {Verdict.YIELD}, case
            assert not verdicts >= {Verdict.PROMOTE, Verdict.ASK_OPERATOR}, case
