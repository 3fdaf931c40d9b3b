"""Adapts the election of the agent ocf:heartbeat:mariadb to a cluster that has a coordinator.

While no node has a promotion score, each monitor of that agent publishes its GTID in an attribute.
Once enough nodes have done so, it gives a score to the first node with the newest GTID. The agent
never reconsiders that choice, and cannot break a tie in favour of the target of a switchover. So:

- a GTID counts only if it was read after the replica had applied its relay log;
- a replica that is still applying it counts with what it has received, but gets no high score;
- the choice counts only when every running instance has published its GTID;
- a promotion also waits for starting instances, as a crashed primary may be behind its replica;
- all instances with the newest GTID get the same score;
- the promoted instance has a score, so that no election runs beside it.
"""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from watchdog.resources.services.rules.attributes import transient_key

AGENT: Final = "mariadb"
NEWEST: Final = 100
OTHER: Final = 1
NO_TRANSACTIONS: Final = "0-0-0"
"""Stands for the empty GTID of a new server, which the agent does not publish."""
_sequences: Final = re.compile(r"\d+-\d+-(\d+)").findall


class GtidElection(NamedTuple):
    """A snapshot of the election for `service`, as node `me` sees it."""

    service: str
    me: str
    states: Mapping[str, str]
    """The service's state on this node and on each reachable peer."""
    attributes: Mapping[str, str]
    node_count: int
    has_primary: bool
    """The local instance may still replicate from a promoted peer."""
    was_primary: bool = False
    """This node was promoted in the current epoch, so no other node has been promoted since."""
    applying: Mapping[str, int] = {}
    """The number of transactions that each peer will have when it has applied its relay log."""

    @property
    def gtid_key(self) -> str:
        return self._gtid_key(self.me)

    @property
    def is_open(self) -> bool:
        """True if the local instance takes part in an election."""
        is_over = self.has_primary or not {"promoting", "promoted"}.isdisjoint(self.states.values())
        return self.states[self.me] == "running" and not is_over

    @property
    def positions(self) -> dict[str, int | None]:
        """The number of transactions on each running instance; None if not published yet."""
        gtids = {
            node: self.attributes.get(self._gtid_key(node))
            for node, state in self.states.items()
            if state in ("running", "demoting")
        }
        return {
            node: sum(map(int, _sequences(x))) if x else self.applying.get(node)
            for node, x in gtids.items()
        }

    @property
    def has_choice(self) -> bool:
        """True if some node has a score. The agent then publishes no GTID."""
        return any(self._score_key(node) in self.attributes for node in self.states)

    @property
    def newest(self) -> list[str]:
        """The nodes that may be promoted; empty until the election is decided."""
        positions = self.positions
        if not self.is_open or None in positions.values():
            return []
        best = max(position or 0 for position in positions.values())
        # The agent chooses no empty server, and does not count one that has published no GTID.
        is_ours = (best == 0 or self.applying) and len(positions) >= self._needed
        if not (self.has_choice or is_ours or self.was_primary):
            return []
        newest = [node for node, position in positions.items() if position == best]
        return [node for node in newest if node not in self.applying] or newest

    @property
    def score(self) -> int | None:
        """This node's promotion score."""
        state = self.states[self.me]
        if state in ("promoting", "promoted") or self.me in self.newest:
            return NEWEST
        return OTHER if state in ("running", "demoting") else None

    @property
    def corrections(self) -> dict[str, str]:
        """The values to write to this node's attributes; "" deletes one."""
        state, score = self.states[self.me], self._score_key(self.me)
        wanted = {}
        if state in ("promoting", "promoted"):
            wanted[score] = str(NEWEST)
        elif state not in ("demoting", "unknown") and (
            not self.is_open or None in self.positions.values()
        ):
            wanted[score] = ""
        if not self.is_open:
            wanted[self.gtid_key] = ""
        if state == "promoted" or (state == "running" and self.has_primary):
            wanted[self._first_start_key] = ""
        return {key: text for key, text in wanted.items() if self.attributes.get(key, "") != text}

    def is_premature(self, key: str, text: str) -> bool:
        """Return True if a write of the local agent must be dropped. A later monitor repeats it."""
        is_choice = bool(text) and key in map(self._score_key, self.states)
        return is_choice and (not self.is_open or None in self.positions.values())

    def promotion_wait(self, scores: Mapping[str, int | None]) -> str:
        """Return why this node must not be promoted yet, given the `scores` of its peers; or ""."""
        if not (newest := self.newest):
            return (
                f"waiting until {self.service} has compared the GTIDs of all running instances, "
                f"and of at least {self._needed}"
            )
        if starting := [node for node, state in self.states.items() if state == "starting"]:
            return f"waiting for the GTID of {self.service} on {starting[0]}, which is starting"
        if self.me in newest or all(scores.get(node) == NEWEST for node in newest):
            return ""  # the scores decide
        return f"{self.service} has newer transactions on {newest[0]}"

    @property
    def _needed(self) -> int:
        """The number of GTIDs that the agent requires for its choice."""
        return self.node_count - (self._first_start_key not in self.attributes)

    @property
    def _first_start_key(self) -> str:
        return transient_key(self.me, f"{self.service}-waiting-for-first-master")

    def _gtid_key(self, node: str) -> str:
        return transient_key(node, f"{self.service}-gtid")

    def _score_key(self, node: str) -> str:
        return transient_key(node, f"master-{self.service}")
