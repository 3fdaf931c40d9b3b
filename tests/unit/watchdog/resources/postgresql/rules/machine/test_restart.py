"""When a keeper stops its server for `quorumdog postgresql restart`."""

from tests.unit.watchdog.resources.postgresql.rules.machine import situations
from tests.unit.watchdog.resources.postgresql.rules.machine.situations import cases, leader, standby
from watchdog.resources.postgresql.rules.actions import Restart, TerminateQueries
from watchdog.resources.postgresql.rules.machine import events, phases, restart, schedule
from watchdog.resources.postgresql.rules.machine.step import step
from watchdog.resources.postgresql.rules.payload import WalPosition

OF_PRIMARY, OF_STANDBY = (Restart(7, is_primary, 0) for is_primary in (True, False))


@cases("state, action", primary=(leader(paused=True), OF_PRIMARY), standby=(standby(), OF_STANDBY))
def test_a_restart_is_tried_once(state, action):
    state = step(state, events.RestartWanted(action))
    assert schedule.next_action(state) == action
    assert restart.is_under_way(state)
    state = step(state, events.ActionBegun(action))
    assert restart.is_under_way(state)
    state = step(state, events.ActionFailed(action, "it failed"))
    assert schedule.next_action(state) is None
    assert not restart.is_under_way(state)


@cases(
    "state, action",
    it_would_fail_over=(leader(), OF_PRIMARY),
    it_hands_over=(situations.handing_over(phases.Comparing, paused=True), OF_PRIMARY),
    it_is_unconfirmed=(leader(paused=True, phase=phases.Claiming(situations.EPOCH)), OF_PRIMARY),
    it_has_been_promoted=(leader(), OF_STANDBY),
    a_pause_would_keep_it_down=(standby(paused=True), OF_STANDBY),
    nothing_would_start_it=(standby(is_automatic=False), OF_STANDBY),
    it_is_restored=(standby(phase=phases.Held()), OF_STANDBY),
    it_does_not_answer=(standby(server=situations.SILENT), OF_STANDBY),
    the_primary_is_lost=(situations.orphan(), OF_STANDBY),
    a_switchover_needs_it=(standby(a={"wal_position": WalPosition(2, 1)}), OF_STANDBY),
)
def test_the_server_is_not_stopped_if(state, action):
    assert restart.blocker(state, action) is not None


def test_a_waiting_request_ends_with_the_pause():
    state = step(leader(paused=True), events.RestartWanted(OF_PRIMARY))
    assert not restart.is_under_way(step(state, events.ClusterChanged(leader().view.cluster)))


def test_another_action_does_not_pass_for_a_restart():
    assert not restart.is_under_way(step(standby(), events.ActionBegun(TerminateQueries())))
