"""Keeps the replicas of the agent ocf:heartbeat:mysql from applying transactions twice.

That agent replicates by binary log position. `post-promote` sets the position to that of the
promotion, and a `start` that finds no promoted instance erases it. Both are correct only once per
promotion, but quorumdog repeats `post-promote` after each restart or network interruption. So each
node records, in a permanent attribute, the promotion for which its replica is already configured.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

AGENT: Final = "mysql"


class BinlogSource(NamedTuple):
    """What node `me` has recorded about its replica of `service`."""

    service: str
    me: str
    attributes: Mapping[str, str]

    @property
    def key(self) -> str:
        return f"forever:{self.me}:{self.service}-replicates-from"

    @property
    def primary(self) -> str:
        """The node of the last promotion, if the replica is configured for it; otherwise ""."""
        recorded = self.attributes.get(self.key, "")
        node = recorded.partition(" ")[0]
        return node if recorded == self.record_for(node) else ""

    def record_for(self, node: str) -> str:
        """Return the attribute's value for a replica of `node`; "" if `node` is ""."""
        position = self.attributes.get(f"forever::{self.service}_REPL_INFO", "")
        return f"{node} {position}" if node else ""

    def states_for_start(self, states: Mapping[str, str]) -> Mapping[str, str]:
        """Return `states` with the last primary as promoted, unless another instance is."""
        is_hidden = self.primary and {"promoted", "demoting"}.isdisjoint(states.values())
        return {**states, self.primary: "promoted"} if is_hidden else states
