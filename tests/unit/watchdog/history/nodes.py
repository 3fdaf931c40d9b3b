"""Histories of nodes for the tests: what the processes of three nodes log in a real move."""

from typing import Any, Final

from watchdog.history.moves import NodeHistory
from watchdog.log.history_format import HistoryEntry

START_MS: Final = 1_000_000_000
GUARDIAN: Final = frozenset(
    ("guardian_started", "going_off", "off", "node_exited", "node_started", "hook_exited")
)


class Node:
    """Writes the history of one node. `clock` has the time that all nodes share."""

    def __init__(self, name: str, clock: "Clock", ahead_ms: int = 0) -> None:
        self.name = name
        self.clock = clock
        self.ahead_ms = ahead_ms
        self.booted_ms = clock.ms - 86_400_000
        self.entries: list[HistoryEntry] = []
        self.start()

    def start(self) -> None:
        """The daemon starts. The node process first writes its own entry, then what waits."""
        self.say("history_opened", outage_ms=1400)
        self.say("privileges_kept", part="guardian")
        self.say("guardian_started")
        self.say("node_started", pid=99)

    def say(self, event: str, /, part: str = "", **fields: Any) -> None:
        """Add an entry, a millisecond after the last one of any node."""
        self.clock.ms += 1
        part = part or ("guardian" if event in GUARDIAN else "node")
        at_ms = self.clock.ms + self.ahead_ms
        no = len(self.entries) + 1
        boot_ms = self.clock.ms - self.booted_ms
        self.entries.append(HistoryEntry(no, at_ms, boot_ms, part, "info", event, fields))

    def history(self) -> NodeHistory:
        """What this node tells."""
        return NodeHistory(self.name, tuple(self.entries), self.ahead_ms)


class Clock:
    """The time in ms."""

    def __init__(self, start_ms: int) -> None:
        self.ms = start_ms

    def wait(self, ms: int) -> None:
        """Let time pass."""
        self.ms += ms


class Cluster:
    """Three nodes. a leads since term 5."""

    def __init__(self, start_ms: int = START_MS, **ahead_ms: int) -> None:
        self.clock = Clock(start_ms)
        self.nodes = {n: Node(n, self.clock, ahead_ms.get(n, 0)) for n in ("a", "b", "c")}
        self.a, self.b, self.c = self.nodes.values()
        self.elect("a", 5, former=None, reason="first seen")
        self.clock.wait(60_000)

    def elect(
        self, winner: str, term: int, former: str | None, reason: str, hook: str = ""
    ) -> None:
        """`winner` wins in `term` and takes the VIPs; the others see it."""
        node = self.nodes[winner]
        node.say("stands", term=str(term), tenure="1")
        node.say("elected", term=str(term), votes="c" if winner != "c" else "b")
        node.say("election_won", state="COORDINATOR", term=term, coordinator=winner, reason="")
        for one in self.nodes.values():
            if one.name != former:
                fields = {"coordinator": winner, "was": former, "reason": reason, "term": term}
                one.say("coordinator_changed", **fields)
        node.say("escalated", part="guardian", why=f"epoch {term}")
        node.say("escalated", epoch=str(term), term=str(term))
        if hook:
            node.say("hook_exited", hook="escalation", why=hook, ms=40)

    def resign(self, former: str, term: int, reason: str, successor: str = "none") -> None:
        """`former` steps down cleanly."""
        node = self.nodes[former]
        node.say("resigns", term=str(term), reason=reason, successor=successor)
        node.say("going_off", why=reason)
        node.say("off", why=reason)

    def histories(self, **faults: str) -> list[NodeHistory]:
        """What all nodes tell; a node in `faults` tells nothing."""
        return [
            NodeHistory(name, error=faults[name]) if name in faults else node.history()
            for name, node in self.nodes.items()
        ]
