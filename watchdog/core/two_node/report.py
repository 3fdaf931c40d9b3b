"""Describes the two-node mode for `status`, and raises an alarm if the nodes do not agree on it.

Nothing here influences an election.
"""

from typing import Final

from watchdog.core.components import NodeComponents
from watchdog.core.messages import Hello
from watchdog.core.two_node.gateway import GATEWAY_SILENT
from watchdog.status.reply import TwoNodeStatus
from watchdog.timing.instant import Instant

MISMATCH: Final = "TWO_NODE_MISMATCH"
OFF: Final = "off"


def update_mismatch_alarm(parts: NodeComponents, now: Instant) -> None:
    if parts.ctx.settings.two_node or MISMATCH in parts.out.alarms:
        why = _mismatch(parts, now) if parts.ctx.settings.two_node else ""
        parts.out.set_alarm(MISMATCH, why and f"the two-node mode is not in effect: {why}")


def two_node_status(parts: NodeComponents, awaited: str, now: Instant) -> TwoNodeStatus | None:
    """Return the `two_node` part of the status; None if no mode is configured or in effect.

    `awaited` describes what a takeover in progress is waiting for.
    """
    vote, configured = parts.deciding_vote, parts.ctx.settings.two_node
    if not (configured or vote.mode):
        return None
    peer, hello = parts.roster.pair_peer, _peer_hello(parts, now)
    holder = parts.ctx.me if vote.is_held else peer if hello and hello.deciding else None
    is_waiting = bool(vote.mode and not (holder or hello or parts.coordinator()))
    isolation = why_isolated(parts)
    may_take_over = is_waiting and not isolation
    return {
        "configured": configured or OFF,
        "mode": vote.mode or OFF,
        "reason": "" if vote.mode == configured else _why_not_configured_mode(parts, now),
        "peer": peer,
        "deciding_vote": holder,
        "waiting": (isolation or awaited or _why_waiting(parts)) if is_waiting else "",
        "takeover_command": f"quorumdog form --without {peer}" if may_take_over else None,
    }


def why_isolated(parts: NodeComponents) -> str:
    """Return the evidence that this node is cut off, so that its peer may be running; or ""."""
    if not parts.eligibility.has_uplink:
        return "this node has no network"
    return "no gateway answers" if GATEWAY_SILENT in parts.out.alarms else ""


def _peer_hello(parts: NodeComponents, now: Instant) -> Hello | None:
    roster, peer = parts.roster, parts.roster.pair_peer
    return roster.peers[peer].hello if peer and roster.is_reachable(peer, now) else None


def _mismatch(parts: NodeComponents, now: Instant) -> str:
    """Return how the reachable peer differs from this node's configured mode; "" if it does not."""
    peer, hello, own = parts.roster.pair_peer, _peer_hello(parts, now), parts.ctx.settings.two_node
    if hello is None or hello.two_node == own:
        return ""
    tables = dict(hello.config_digests)
    if tables and "cluster.options" not in tables:  # every release with `two_node` sends it
        return f"{peer} runs a release without two_node. Upgrade it, and give it the same file"
    return (
        f'two_node is "{own}" here, but "{hello.two_node or OFF}" on {peer}. Give both nodes the '
        "same file, and run `quorumdog reload` on each"
    )


def _why_not_configured_mode(parts: NodeComponents, now: Instant) -> str:
    roster, peer = parts.roster, parts.roster.pair_peer
    if parts.deciding_vote.mode:
        return f"the configured mode takes effect when {peer} is back and agrees"
    if peer is not None:
        return _mismatch(parts, now) or f"this node has not agreed on it with {peer} yet"
    voters = [entry for entry in roster.membership.present if entry.has_vote]
    if len(voters) != 2:
        return f"it needs exactly two voters, and the cluster has {len(voters)}"
    if voters[0].weight != voters[1].weight:
        return "one vote outweighs the other. Run `quorumdog node tie-breaker --off`"
    return "it needs two members that can lead, and no change of the members in progress"


def _why_waiting(parts: NodeComponents) -> str:
    peer, vote = parts.roster.pair_peer, parts.deciding_vote
    if vote.is_mode("fence") or vote.is_mode("gateway"):
        return "this node is not ready to take over"
    return f"this node cannot tell whether {peer} is off or only unreachable"
