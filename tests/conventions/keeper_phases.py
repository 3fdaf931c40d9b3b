"""Prints docs/internals/keeper-phases.md from the code. `make fix` writes it; a test checks it."""

import sys
from typing import get_args

from watchdog.resources.postgresql.rules.machine import phases
from watchdog.resources.postgresql.rules.machine.transitions import TABLE

PROMOTION = phases.Chosen | phases.Committed | phases.Claiming | phases.Primary
DIAGRAMS = {
    "Failover": phases.Following | phases.Selecting | PROMOTION,
    "Switchover, on the old primary": phases.Claiming
    | phases.Primary
    | phases.HandingOver
    | phases.Resuming
    | phases.Chosen,
    "Start, restored data and failures": phases.Loading
    | phases.Following
    | phases.Held
    | phases.Promoting
    | phases.Abandoning
    | phases.Resigning
    | phases.AwaitingKill,
}
INTRODUCTION = """# Phases of the PostgreSQL keeper

Generated from `TABLE` in `watchdog/resources/postgresql/rules/machine/transitions.py` by
`make fix`; do not edit. [PostgreSQL internals](postgresql.md) has the safety argument.

The successor in a switchover goes from Following directly to Chosen. Any phase that needs the lease
returns to Following when the lease ends, which is also how a successful switchover ends on the old
primary. The diagrams omit most of those arrows; [the table](#transitions) is complete.
"""
USUAL_ENDS = phases.Primary | phases.AwaitingSuccessor | phases.Resigning


def _members(union):
    return get_args(union) or (union,)


def _label(row):
    return row.rule.__name__.strip("_").replace("_", " ")


def _arrows(shown):
    for row in TABLE:
        is_lease_end = row.sources == phases.Leading
        for source in _members(USUAL_ENDS if is_lease_end else row.sources):
            if issubclass(source, shown) and (is_lease_end or issubclass(row.target, shown)):
                yield f"    {source.__name__} --> {row.target.__name__}: {_label(row)}"


def _sources(row):
    names = [source.__name__ for source in _members(row.sources)]
    leading = ", ".join(source.__name__ for source in _members(phases.Leading))
    return ", ".join(names).replace(leading, "any phase that needs the lease")


def render():
    lines = [INTRODUCTION]
    for title, shown in DIAGRAMS.items():
        lines += [f"## {title}", "", "```mermaid", "stateDiagram-v2", *_arrows(shown), "```", ""]
    lines += [
        "## Phases",
        "",
        "| Phase | Needs the lease | What the keeper does |",
        "|---|---|---|",
    ]
    for phase in _members(phases.Phase):
        leads = "yes" if issubclass(phase, phases.Leading) else "no"
        lines.append(f"| {phase.__name__} | {leads} | {phase.__doc__} |")
    lines += [
        "",
        "## Transitions",
        "",
        "The keeper takes the first transition that applies, and repeats that until none does.",
        "",
        "| From | To | Name | Condition |",
        "|---|---|---|---|",
        *(
            f"| {_sources(r)} | {r.target.__name__} | {_label(r)} | {r.rule.__doc__} |"
            for r in TABLE
        ),
    ]
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    sys.stdout.write(render())
