"""Prints docs/internals/states.md from the code. `make fix` writes it, and a test checks it.

Run it as `python -m tests.conventions.states`.
"""

import sys

from watchdog.core.states import TABLE, State, Transition, Trigger

MEANS = {
    State.LOADING: "reads its state, and waits for its guardian and for old promises to expire",
    State.WAITING_FOR_QUORUM: "ready, but does not reach a quorum and follows no coordinator",
    State.STANDBY: "may vote and stand for election",
    State.COORDINATOR: "leads, and holds the VIPs once the guardian has added them",
    State.IN_NW_TROUBLE: "its own interface or address does not work",
}
BECAUSE = {
    Trigger.LOADING_FINISHED: "state intact, old promises expired, guardian connected",
    Trigger.QUORUM_FOUND: "hears a quorum, or follows a live coordinator",
    Trigger.QUORUM_LOST: "no longer reaches a quorum, and does not lead",
    Trigger.ELECTION_WON: "a quorum voted for it",
    Trigger.STEPPED_DOWN: "no longer leads, and the guardian has removed the VIPs",
    Trigger.STATE_FORGOTTEN: "the clock jumped, or the guardian was lost: the node starts over",
    Trigger.NETWORK_LOST: "its interface lost its carrier or address",
    Trigger.NETWORK_RESTORED: "carrier and address are back",
}


def render() -> str:
    """Return the whole document."""
    arrows = [f"    {r.source.value} --> {r.target.value}: {r.trigger.value}" for r in TABLE]
    rows = [
        f"| {r.source.value} | {r.target.value} | {r.trigger.value} | {_when(r)} |" for r in TABLE
    ]
    states = [f"| {state.value} | {MEANS[state]} |" for state in State]
    triggers = [f"| {trigger.value} | {BECAUSE[trigger]} |" for trigger in Trigger]
    lines = [
        "# States",
        "",
        "Generated from `TABLE` in `watchdog/core/states.py` by `make fix`; do not edit.",
        "[Concepts](../concepts.md#the-states-of-a-node) has a simpler diagram for operators.",
        "A candidate has no state of its own: it is in STANDBY.",
        "[election.md](election.md#7-states-and-events) has the details of some transitions.",
        "",
        "```mermaid",
        "stateDiagram-v2",
        "    [*] --> LOADING",
        *dict.fromkeys(arrows),
        "```",
        "",
        "| State | Meaning |",
        "|---|---|",
        *states,
        "",
        "| Trigger | Meaning |",
        "|---|---|",
        *triggers,
        "",
        "A node takes the first transition whose conditions hold, and repeats until none applies:",
        "",
        "| From | To | Trigger | Conditions |",
        "|---|---|---|---|",
        *rows,
    ]
    return "\n".join(lines) + "\n"


def _when(row: Transition) -> str:
    return ", ".join([*row.when, *(f"not {fact}" for fact in row.unless)])


if __name__ == "__main__":
    sys.stdout.write(render())
