"""What must hold after every step of the keeper. A violation ends the process before it acts."""

from types import UnionType
from typing import Final

from watchdog.resources.postgresql.rules import actions
from watchdog.resources.postgresql.rules.machine import phases, schedule
from watchdog.resources.postgresql.rules.machine.state import KeeperState

PERMITTED: Final[dict[type, type | UnionType]] = {
    actions.Detach: phases.Detaching | phases.Chosen | phases.Committed,
    actions.Fetch: phases.Fetching,
    actions.Follow: phases.Following,
    actions.RegisterPromotion: phases.Registering,
    actions.AwaitLease: phases.AwaitingLease,
    actions.Promote: phases.Promoting,
    actions.ShutDown: phases.Comparing,
    actions.ReleaseServer: phases.Comparing,
    actions.RestartPrimary: phases.Resuming,
    actions.Restart: phases.Primary | phases.Following,
    actions.StartStandby: phases.Following | phases.Selecting,
}
"""The only phases in which each of these actions may begin."""


def check(state: KeeperState) -> None:
    _check_phase(state)
    if (action := schedule.next_action(state)) is not None:
        check_action(state, action)


def _check_phase(state: KeeperState) -> None:
    view, phase = state.view, state.phase
    if isinstance(phase, phases.Leading):
        assert phase.epoch == view.epoch, f"{phase} without the lease"
    if isinstance(phase, phases.Committed):
        assert state.is_timeline_stored, f"{phase} without its epoch on disk"
        assert view.stored.fork, f"{phase} without its timeline on disk"
    if isinstance(phase, phases.Primary):
        assert state.confirmed_epoch == phase.epoch, f"{phase} without a quorum"
    if isinstance(phase, phases.HandingOver) and phase.handover.result.successor:
        assert view.poll.is_shut_down, f"{phase} names a successor while the server may write"
    if not isinstance(phase, phases.Loading | phases.Abandoning):
        assert state.pending_promotion in (None, view.epoch), f"{phase} lets a promotion complete"


def check_action(state: KeeperState, action: actions.Action) -> None:
    view = state.view
    assert isinstance(state.phase, PERMITTED.get(type(action), object)), (
        f"{action} in {state.phase}"
    )
    if isinstance(action, actions.Promote):
        assert not view.cluster.blocked, "a promotion before the fencing"
    if isinstance(action, actions.Follow | actions.Rejoin):
        assert view.is_led, f"{action} without a confirmed primary"
    if state.is_held and not isinstance(action, actions.StopServer):
        assert state.hold.decision is not None, f"{action} on restored data without consent"
