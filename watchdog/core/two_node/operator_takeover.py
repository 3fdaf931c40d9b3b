"""`quorumdog form --without PEER` in a pair: the operator confirms that the peer is off.

The peer keeps its vote, and rejoins by itself. The command waits until a peer that is only frozen
has lost the deciding vote and its lease (docs/internals/election.md, "Takeover tests").
"""

from collections.abc import Collection
from dataclasses import dataclass

from watchdog.core.components import NodeComponents
from watchdog.core.effects import CommandReply
from watchdog.core.two_node.deciding_vote import ABSENCE_MAX_NS, VoteSource
from watchdog.core.two_node.gateway_readiness import GATEWAY_SILENT
from watchdog.timing.instant import MS, Instant


@dataclass(frozen=True, slots=True)
class _Request:
    rid: int
    peer: str
    since_ns: int
    until_ns: int


class OperatorTakeover:
    def __init__(self, parts: NodeComponents) -> None:
        self._parts = parts
        self._request: _Request | None = None

    def take_over_from(self, rid: int, names: Collection[str], now: Instant) -> str:
        """Start the takeover. Return why that is refused, or "" if it is not."""
        parts, peer = self._parts, self._parts.roster.pair_peer
        if peer is None or set(names) != {peer}:
            return f"the other node is called {peer}: run `quorumdog form --without {peer}`"
        if self._request is not None:
            return "a takeover is already in progress"
        if objection := self._objection_to(peer, now):
            return objection
        wait_ns = ABSENCE_MAX_NS + parts.voter.needed_ms * MS
        self._request = _Request(rid, peer, now.boot_ns, now.boot_ns + wait_ns)
        return ""

    def _objection_to(self, peer: str, now: Instant) -> str:
        parts = self._parts
        if not parts.deciding_vote.mode:
            return "the two-node mode is no longer in effect: see `quorumdog status`"
        if not parts.eligibility.has_uplink:
            return f"this node has no network itself, so {peer} may be running"
        if parts.deciding_vote.is_held:
            return f"this node already runs without {peer}: see `quorumdog status`"
        if parts.deciding_vote.is_mode("gateway") and GATEWAY_SILENT in parts.out.alarms:
            return (
                "no gateway answers, so this node could not keep the VIP: correct cluster.gateway, "
                'or set two_node = "manual", then run `quorumdog reload` and try again'
            )
        state = parts.roster.peers[peer]
        if parts.roster.is_reachable(peer, now) or (state.is_linked and state.refused):
            return f"{peer} can be reached, and so is not down"
        return ""

    def tick(self, now: Instant) -> None:
        parts, request = self._parts, self._request
        if request is None:
            return
        objection = self._objection_to(request.peer, now)
        if (parts.deciding_vote.returned_ns or 0) > request.since_ns:
            objection = "this node has stalled meanwhile: check the other node, and try again"
        is_probed = not (objection or parts.ctx.settings.takeover)
        holder = parts.probe.holder_since(request.since_ns, now) if is_probed else ""
        if holder:
            objection = f"the VIP still answers ({holder}): switch {request.peer} off first"
        if objection:
            self._finish(request, objection, ok=False)
        elif holder is not None and now.boot_ns >= request.until_ns:
            parts.take_over(VoteSource.OPERATOR, now)
            text = f"done: this node continues without {request.peer}, which may rejoin at any time"
            self._finish(request, text, ok=True)

    def _finish(self, request: _Request, text: str, *, ok: bool) -> None:
        self._request = None
        self._parts.out.put(CommandReply(request.rid, ok, text))

    def next_ns(self, now: Instant) -> int | None:
        request = self._request
        return request.until_ns if request and request.until_ns > now.boot_ns else None
