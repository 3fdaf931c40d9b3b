"""When the running action is interrupted."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    EPOCH,
    NEXT,
    PROMOTION,
    RECORD,
    SILENT,
    cases,
    elected,
    handing_over,
    leader,
    promoting,
    standby,
    vary,
)
from tests.unit.watchdog.resources.postgresql.rules.machine.test_pair_primary import (
    AHEAD,
    RETURNING,
)
from tests.unit.watchdog.resources.postgresql.rules.machine.test_schedule import deposed
from watchdog.resources.postgresql.rules import actions
from watchdog.resources.postgresql.rules.machine import phases, preemption, schedule
from watchdog.resources.postgresql.rules.machine.state import RunningAction

PROOF = actions.OverrideStandbys(None, is_awaited=True)
FOLLOW, START = actions.Follow("a", EPOCH), actions.StartStandby("a")
SHUT_DOWN, RESTART = actions.ShutDown(EPOCH, 0), actions.Restart(1, is_primary=True, drain_ms=0)
FAILOVER, UNKILLED = elected(phase=phases.Detaching(), receiver=None), deposed(schedule.UNKILLED_MS)


@cases(
    ("action", "state", "is_overtaken"),
    proof_by_itself=(PROOF, RETURNING, False),
    proof_by_an_action_that_would_not_run_next=(
        PROOF,
        vary(RETURNING, wanted_restart=RESTART),
        False,
    ),
    proof_by_one_that_would=(PROOF, leader(wanted_restart=RESTART), True),
    switchover_by_a_hold=(SHUT_DOWN, AHEAD, True),
    exit_by_a_hold=(SHUT_DOWN, vary(AHEAD, must=True), False),
    restart_by_a_hold=(RESTART, AHEAD, True),
    following_by_itself=(FOLLOW, standby(receiver=None), False),
    following_by_a_failover=(FOLLOW, FAILOVER, True),
    repair_by_a_failover=(START, FAILOVER, True),
    repair_by_a_promotion=(START, promoting(phases.Chosen), True),
    repair_that_restarts_the_server=(START, vary(FAILOVER, poll=SILENT), False),
    rejoin_by_a_failover=(actions.Rejoin("a"), FAILOVER, False),
    rejoin_by_a_stop=(actions.Rejoin("a"), UNKILLED, False),
    setting_by_a_hold=(actions.OverrideStandbys(None), AHEAD, False),
    setting_by_a_stop=(actions.OverrideStandbys(""), UNKILLED, True),
)
def test_only_a_higher_priority_overtakes_an_action(action, state, is_overtaken):
    state = vary(state, running=RunningAction(action, RECORD))
    assert preemption.is_overtaken(state, action, state.view) == is_overtaken
    assert not (is_overtaken and preemption.is_wanted(state, action, state.view))


def test_a_failover_awaits_the_job_that_has_started_its_standby():
    assert preemption.is_wanted(FAILOVER, START, standby(server=CRASHED).view)


@cases(
    ("action", "before", "change"),
    promotion=(PROMOTION.action, promoting(phases.Promoting), {"epoch": NEXT + 1}),
    cancelled_switchover=(SHUT_DOWN, handing_over(phases.ShuttingDown), {"preparation": 0}),
    later_epoch=(SHUT_DOWN, handing_over(phases.ShuttingDown), {"epoch": NEXT}),
    job=(START, standby(), {"paused": True}),
    restart=(RESTART._replace(is_primary=False), standby(), {"paused": True}),
    declared_primary=(actions.StartPrimary(NEXT), elected(), {"epoch": 0}),
)
def test_an_action_ends_with_its_purpose(action, before, change):
    assert preemption.is_wanted(before, action, before.view)
    assert not preemption.is_wanted(vary(before, **change), action, before.view)


@cases("action", rejoin_that_began_in_it=actions.Rejoin("a"), following=FOLLOW)
def test_a_pause_does_not_interrupt(action):
    state = standby(paused=True)
    assert preemption.is_wanted(state, action, state.view)
