"""Lets an operator replace a hung primary without waiting for `hang_timeout`.

The keeper that gets `switchover --force` or `takeover --accept-loss` publishes an `Eviction`. The
primary's keeper obeys it only in the epoch that it names, and only if a later poll finds the server
hung. It then gives the server up as after a timeout, so the guardian kills it, and an ordinary
failover follows. An eviction thus changes when that happens, but bypasses no guard by itself.

An accepted loss takes effect only once that failover has found no server to promote. It lapses if
the primary recovers first. Versions up to 0.5.0 ignore an eviction, and never report a hang.
"""

from typing import Final

from watchdog.resources.postgresql.rules.machine import (
    commit_policy,
    disks,
    events,
    phases,
    selection,
)
from watchdog.resources.postgresql.rules.machine.pair_proof import ACCEPT_LOSS
from watchdog.resources.postgresql.rules.machine.state import KeeperState
from watchdog.resources.postgresql.rules.machine.view import KeeperInputs
from watchdog.resources.postgresql.rules.payload import Eviction
from watchdog.resources.postgresql.rules.server import ServerRole, ServerState

VALID_S: Final = 30.0
"""How long a request is published. That covers the detection of a stalled disk, and a failover."""
EVICTED: Final = "it does not respond, and an operator has forced a failover"

# --- the primary


def is_hung(state: KeeperState, poll: ServerState) -> bool:
    """Return True if the local primary cannot serve, other than by a planned shutdown."""
    if not (state.view.has_claimed and state.view.config.is_automatic):
        return False
    is_unplanned = should_serve(state) or poll.unanswered is not None
    return (poll.role is ServerRole.STARTING and is_unplanned) or poll.disk.is_stalled


def should_serve(state: KeeperState) -> bool:
    return isinstance(state.phase, phases.Claiming | phases.Primary | phases.Comparing)


def is_due(state: KeeperState, poll: ServerState) -> bool:
    view = state.view
    if view.cluster.paused or poll.role is ServerRole.ABSENT or not is_hung(state, poll):
        return False
    requests = [
        state.eviction,
        *(x.eviction for x in view.payloads.values() if not x.is_keeper_down),
    ]
    current = (one for one in requests if one is not None and one.epoch == view.epoch)
    view = commit_policy.with_files(view._replace(poll=poll), poll)
    return any(one.accepts_loss or _is_lossless(view) for one in current)


def _is_lossless(view: KeeperInputs) -> bool:
    """Return True if the standbys that could take over have every synchronous commit.

    The stored policy may be outdated, because a stalled disk can also hold up the state file.
    """
    server = view.poll if view.poll.is_known else view.server
    if server.is_known:
        view = commit_policy.with_unstored(view, server)
    return view.policy.is_synchronous and disks.has_successor(view)


def refusal_remedy(view: KeeperInputs) -> str:
    """Return how to replace a hung primary, which is not handed over."""
    remedy = f"{ACCEPT_LOSS} on a standby, which may lack commits"
    if view.cluster.paused:
        remedy = "`quorumdog resume` first"
    elif _is_lossless(view):
        remedy = "`quorumdog switchover --force` to kill it"
    return f"run {remedy}"


# --- the node of the operator


def is_primary_hung(view: KeeperInputs) -> bool:
    leader = view.coordinator_payload
    return leader is not None and leader.is_hung and not leader.is_keeper_down


def with_event(state: KeeperState, event: events.Event) -> KeeperState:
    view, request = state.view, state.eviction
    if event is events.Consent.EVICT_PRIMARY and (last := view.last_record):
        request = Eviction(last.epoch, accepts_loss=True)
    elif isinstance(event, events.SwitchoverForced):
        is_covered = request is not None and request.epoch == event.epoch
        request = request if is_covered else Eviction(event.epoch, accepts_loss=False)
    if request is None:
        return state
    record = view.last_record
    if isinstance(event, events.EvictionExpired) or record is None or record.epoch != request.epoch:
        return state._replace(eviction=None)
    if request.accepts_loss and view.has_primary(record):
        request = request if view.payloads[record.node].is_hung else None
    elif request.accepts_loss and _awaits_consent(state):
        state = state._replace(standby=state.standby.after(events.Consent.PROMOTE_STANDBY, view))
    return state._replace(eviction=request)


def _awaits_consent(state: KeeperState) -> bool:
    """Return True if the failover has no candidate, and the accepted loss is all that is at risk.

    The primary's keeper must confirm that the server is down: it may have recovered unseen.
    """
    view, record = state.view, state.view.last_record
    if view.cluster.coordinator not in (None, view.node) or not state.has_usable_standby:
        return False
    if record is None or selection.may_have_rival(state, record):
        return False
    if (former := view.payloads.get(record.node)) is None or former.is_keeper_down:
        return False
    choice = selection.choice(state)
    return choice is not None and choice.node is None and choice.transfer is None
