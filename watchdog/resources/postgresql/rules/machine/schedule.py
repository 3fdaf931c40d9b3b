"""Chooses the next action on the local server. Actions run one at a time."""

from collections.abc import Iterator
from typing import Final

from watchdog.resources.postgresql.rules import actions
from watchdog.resources.postgresql.rules.actions import Action
from watchdog.resources.postgresql.rules.machine import (
    handover,
    list_effect,
    pair_primary,
    phases,
    replay,
    role_defaults,
    selection,
)
from watchdog.resources.postgresql.rules.machine.state import KeeperState
from watchdog.resources.postgresql.rules.server import ReplayState, ServerRole, SetupState
from watchdog.resources.postgresql.rules.synchronous import ListPhase

UNKILLED_MS: Final = 3_000
"""How long a primary may keep running after its lease has ended, before the keeper stops it. While
it runs, no standby is eligible, so no node would fence this one."""
ReliesOnData = (
    actions.Promote
    | actions.StartPrimary
    | actions.RestartPrimary
    | actions.StartStandby
    | actions.Rejoin
    | actions.Restart
)
"""The actions that could publish or destroy a restore which the latest poll was unable to see."""


def next_action(state: KeeperState) -> Action | None:
    if not state.may_act:
        return None
    if must_stop(state):
        return actions.StopServer()
    return first_due(state)


def first_due(state: KeeperState) -> Action | None:
    due = (action for action in _by_urgency(state) if action is not None)
    return next((x for x in due if state.view.is_readable or not isinstance(x, ReliesOnData)), None)


def due_list_test(state: KeeperState) -> actions.ListTest | None:
    """A standby is tested too, so that its promotion need not wait for that."""
    view, pair, effect = state.view, state.pair, state.view.list_effect
    if state.is_operator_in_control:
        return None
    has_old_proof = effect.is_effective and view.is_primary and not view.server.names_override
    if has_old_proof and (pair.needs_hold(view) or list_effect.may_be_ignored(view)):
        return actions.ListTest(effect.change_no, by_commit=True)
    if effect.phase is not ListPhase.PENDING:
        return None
    if pair.unheld_ms is not None:
        return actions.ListTest(effect.change_no, by_commit=True)
    if view.server.names_override or (view.is_primary and pair.proves_list(view)):
        return None
    if view.is_standby and pair_primary.falls_back_after_promotion(view):
        return None  # its promotion needs no proof, and the checkpoint would delay that fallback
    return actions.ListTest(effect.change_no, by_commit=False)


def may_recover(state: KeeperState) -> bool:
    """Return True if a start or rejoin could begin now. Only then do their timers start."""
    return state.may_act and not (must_stop(state) or state.is_operator_in_control)


def is_poll_urgent(state: KeeperState) -> bool:
    """Return True if the election or a peer waits for the result of the next poll."""
    view = state.view
    if state.polls.predates_resume or handover.published_position(state) is not None:
        return True
    if state.pair.unheld_ms is not None and view.list_effect.is_in_doubt:
        return True
    if role_defaults.await_replay(state):
        return True
    if view.server.role is ServerRole.ABSENT:
        # A declared primary must be bound to the lease as soon as its postmaster exists.
        return state.hold.is_declared and view.leads
    is_replaying = view.server.replay in (ReplayState.RUNNING, ReplayState.BLOCKED)
    return is_replaying and replay.urgency(state) is not replay.Urgency.NONE


def must_stop(state: KeeperState) -> bool:
    if isinstance(state.phase, phases.AwaitingKill):
        return state.view.has_lasted(state.phase.since_ms, UNKILLED_MS)
    return isinstance(state.phase, phases.Abandoning)


def _by_urgency(state: KeeperState) -> Iterator[Action | None]:
    view = state.view
    if state.is_operator_in_control:
        yield state.hold.due_action(view)
        return
    yield _first_start(state)
    yield handover.due_action(state)
    yield state.pair.due_action(view)
    yield state.sender_watch.due_action(view) if isinstance(state.phase, phases.Primary) else None
    yield state.recovery.due_action(view)
    yield _standby_action(state) if view.is_standby else None
    yield replay.due_action(state)
    yield state.wanted_restart


def _first_start(state: KeeperState) -> Action | None:
    """Start the prepared server if it is down before the first election, as after a reboot."""
    view = state.view
    is_first = view.server.setup is SetupState.FIRST_PRIMARY and view.is_new_cluster
    is_due = is_first and view.cluster.coordinator is None and not view.cluster.paused
    return actions.StartPrimary(0) if is_due else None


def _standby_action(state: KeeperState) -> Action | None:
    match state.phase:
        case phases.Following():
            return _follow(state)
        case phases.Detaching() | phases.Chosen():
            return selection.due_detach(state)
        case phases.Fetching(action):
            return action
        case phases.Registering(epoch):
            return _once_caught_up(state, actions.RegisterPromotion(epoch))
        case phases.AwaitingLease(epoch):
            return _once_caught_up(state, actions.AwaitLease(epoch))
        case phases.Promoting(promotion=promotion) if not state.view.cluster.blocked:
            return _once_caught_up(state, promotion.action)
    return None


def _once_caught_up(state: KeeperState, action: Action) -> Action | None:
    return selection.due_detach(state) or (action if state.view.server.has_caught_up else None)


def _follow(state: KeeperState) -> Action | None:
    view, record = state.view, state.view.stored.record
    if record is None or record.node != view.cluster.coordinator:
        return None
    # Only a timeline that a quorum has confirmed is followed: another one's ID may be reused.
    follow = actions.Follow(record.node, record.epoch)
    return follow if view.is_led and not view.is_fork and follow != state.standby.receiver else None
