"""Recognises routine events, which only renew something that is still valid.

Most events of an idle node are of this kind: the guardian's answer in a lease renewal, the
acknowledgements, and a peer's unchanged status. Such an event is handled like any other, after the
expired deadlines and before the invariants, so no safety rule depends on this module. Only the
search for further work is left to the next step, which comes within a heartbeat interval.
"""

from collections.abc import Iterable

from watchdog.child.packets import Extend, RoundOpened
from watchdog.core.components import NodeComponents
from watchdog.core.effects import Effect, Send
from watchdog.core.election.leadership import LeadershipPhase
from watchdog.core.events import Event, MessageReceived
from watchdog.core.messages import Beacon, Grant, Hello
from watchdog.timing.instant import Instant


def is_routine(parts: NodeComponents, event: Event, now: Instant) -> bool:
    """Call this before `event` is handled."""
    if parts.ctx.settings.two_node or parts.deciding_vote.mode:
        return False  # a takeover and a gateway probe react to each of these events
    if not parts.roster.has_sparse_peer:
        return False  # recordings of older versions must replay with the same effects in each step
    if type(event) is RoundOpened:
        return _leads_steadily(parts)
    if type(event) is not MessageReceived or event.peer not in parts.roster.peers:
        return False
    message, peer = event.message, parts.roster.peers[event.peer]
    if not (peer.is_ranked and peer.is_linked and parts.roster.is_reachable(event.peer, now)):
        return False
    if type(message) is Hello:
        # Equality decides, because a replay decodes every message into a new object.
        return message is peer.hello or message == peer.hello
    return (
        type(message) is Grant
        and parts.leadership is not None
        and _leads_steadily(parts)
        and parts.leadership.lease.is_repeated(event.peer, message, now)
    )


def are_routine(effects: Iterable[Effect]) -> bool:
    """Return True if the effects are at most those of a lease renewal."""
    for effect in effects:
        if type(effect) is not Extend and not (
            type(effect) is Send and type(effect.message) is Beacon
        ):
            return False
    return True


def _leads_steadily(parts: NodeComponents) -> bool:
    leadership = parts.leadership
    return (
        leadership is not None
        and leadership.phase is LeadershipPhase.ESCALATED
        and leadership.pending_term() is None
        and parts.handover.offer is None
        and parts.preparation.plan is None
        and not parts.roster.is_changing
    )
