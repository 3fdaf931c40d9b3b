"""Prints docs/internals/service-phases.md from the code. `make fix` writes it; a test checks it."""

import sys
from typing import get_args

from watchdog.resources.services.rules import fallback, phases, rank, recorder, transitions

INTRODUCTION = """# Phases of the service runner

Generated from `watchdog/resources/services/rules/transitions.py` by `make fix`; do not edit.
[Service internals](services.md) has the safety argument.
"""


def _diagram(table):
    arrows = (
        f"    {source.__name__} --> {target.__name__}: {cause}"
        for sources, targets, cause in table
        for source in get_args(sources) or [sources]
        for target in get_args(targets) or [targets]
    )
    return "\n".join(["```mermaid", "stateDiagram-v2", *arrows, "```"])


def _section(title, text, heading, union):
    rows = (f"| {phase.__name__} | {phase.__doc__} |" for phase in get_args(union))
    return [f"## {title}", "", text, "", f"| {heading} |", "|---|---|", *rows, ""]


def render():
    heading = "Phase | What the runner does"
    roles = "The role of a promotable instance follows from its phase and from the coordinator's."
    lines = [
        INTRODUCTION,
        *_section("A service", _diagram(transitions.SERVICE), heading, phases.Phase),
        *_section("The record", _diagram(transitions.RECORD), heading, recorder.Phase),
        *_section("Synchronous fallback", _diagram(transitions.FALLBACK), heading, fallback.Phase),
        *_section("The local data", roles, "Role | The instance", rank.Role),
    ]
    return "\n".join(lines)


if __name__ == "__main__":
    sys.stdout.write(render())
