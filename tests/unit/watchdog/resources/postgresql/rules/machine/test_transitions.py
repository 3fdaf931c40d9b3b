"""Every row of the transition table, and the paths of a failover and a switchover through it."""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.cluster import Cluster
from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    EPOCH,
    HANDOVER,
    HELD,
    NEXT,
    NOW,
    POSITION,
    PRIMARY,
    PROMOTION,
    RECORD,
    REPLAYING,
    REQUEST,
    SHUT_DOWN,
    SILENT,
    STANDBY,
    TIMELINE,
    answered,
    asked,
    cases,
    detached,
    elected,
    handing_over,
    leader,
    promoting,
    resuming,
    standby,
    vary,
)
from watchdog.child.resource_api import NO_VIEW
from watchdog.resources.postgresql.rules.actions import (
    AwaitLease,
    Detach,
    Fetch,
    Promote,
    RegisterPromotion,
    ResumeReplay,
    ShutDown,
)
from watchdog.resources.postgresql.rules.choice import Drawback
from watchdog.resources.postgresql.rules.machine import transitions
from watchdog.resources.postgresql.rules.machine.events import (
    ActionBegun,
    ActionDone,
    ActionFailed,
    TimesChanged,
)
from watchdog.resources.postgresql.rules.machine.phases import (
    Abandoning,
    AwaitingKill,
    AwaitingLease,
    AwaitingSuccessor,
    Chosen,
    Claiming,
    Collecting,
    Comparing,
    Detaching,
    Fetching,
    Following,
    Handover,
    Held,
    Loading,
    Primary,
    Promoted,
    Promoting,
    Promotion,
    Registering,
    Resigning,
    Resuming,
    ShuttingDown,
)
from watchdog.resources.postgresql.rules.machine.state import RunningAction
from watchdog.resources.postgresql.rules.machine.view import TakeoverTimes

NOTHING = TimesChanged(TakeoverTimes())
STOP = ShutDown(EPOCH, 10_000)
STOPPING = RunningAction(STOP, RECORD)
FAILURE = ActionFailed(PROMOTION.action, "timeout")
FETCHING = Fetching(Fetch("c", POSITION + 1))
DRAINED_AHEAD = answered("c", POSITION + 1, profile={"drawbacks": Drawback.INELIGIBLE})
RESUMED = Chosen(EPOCH, Promotion(Promote(EPOCH, "the switchover failed", 0), NOW))
FRESH = Handover(REQUEST, NOW, POSITION)


def deposed(**changes):
    return vary(leader(phase=Following(), epoch=0, coordinator=None, off=False), **changes)


def move(state, phase, event=NOTHING):
    return state, event, phase


MOVES = {
    "election_known": move(standby(phase=Loading()), Following()),
    "lease_ended": move(promoting(Promoting, epoch=0, coordinator="c"), Collecting()),
    "promotion_outlives_lease": move(asked(pending_promotion=NEXT), Abandoning(NEXT)),
    "promotion_failed": move(
        promoting(Promoting, pending_promotion=NEXT), Abandoning(NEXT), FAILURE
    ),
    "server_stopped": move(elected(phase=Abandoning(NEXT), server=CRASHED), Resigning(NEXT)),
    "primary_outlives_lease": move(deposed(), AwaitingKill(NOW)),
    "kill_not_pending": move(deposed(phase=AwaitingKill(NOW), server=CRASHED), Following()),
    "elected_with_primary": move(deposed(epoch=NEXT, coordinator="a"), Claiming(NEXT)),
    "nothing_to_claim": move(leader(phase=Claiming(NEXT), epoch=NEXT, server=CRASHED), Following()),
    "quorum_confirmed": move(leader(phase=Claiming(EPOCH)), Primary(EPOCH)),
    "primary_changed": move(leader(timeline=TIMELINE + 1), Claiming(EPOCH)),
    "data_restored": move(standby(hold=HELD), Held()),
    "data_accepted": move(standby(phase=Held()), Following()),
    "positions_requested": move(asked(phase=Following(), receiver=None), Detaching()),
    "selection_over": move(standby(phase=Collecting()), Following()),
    "detached": move(asked(phase=Detaching()), Collecting()),
    "position_outdated": move(elected(epoch=NEXT + 1), Detaching()),
    "wal_needed": move(elected(c=DRAINED_AHEAD), FETCHING),
    "source_changed": move(asked(phase=FETCHING), Collecting()),
    "elected_and_chosen": move(elected(), Chosen(NEXT, PROMOTION)),
    "server_exited": move(promoting(Promoting, server=CRASHED), Following()),
    "became_primary": move(promoting(Promoted, server=PRIMARY), Claiming(NEXT)),
    "choice_changed": move(promoting(Chosen, c=answered("c", POSITION + 1)), Collecting()),
    "timeline_stored": move(promoting(Chosen), Registering(NEXT, PROMOTION)),
    "registered": move(
        promoting(Registering), AwaitingLease(NEXT, PROMOTION), ActionDone(RegisterPromotion(NEXT))
    ),
    "old_guardian": move(
        promoting(Registering, has_guardian_support=False), Promoting(NEXT, PROMOTION)
    ),
    "lease_accepted": move(
        promoting(AwaitingLease), Promoting(NEXT, PROMOTION), ActionDone(AwaitLease(NEXT))
    ),
    "promote_returned": move(
        promoting(Promoting), Promoted(NEXT, PROMOTION), ActionDone(PROMOTION.action)
    ),
    "switchover_requested": move(leader(preparation=REQUEST), Comparing(EPOCH, FRESH)),
    "cancelled_while_serving": move(handing_over(Comparing, preparation=0), Primary(EPOCH)),
    "shutdown_begun": move(
        handing_over(Comparing, running=STOPPING), ShuttingDown(EPOCH, HANDOVER), ActionBegun(STOP)
    ),
    "shutdown_failed": move(handing_over(ShuttingDown), Comparing(EPOCH, HANDOVER)),
    "cancelled_while_down": move(
        handing_over(AwaitingSuccessor, preparation=0), Resuming(EPOCH, NOW)
    ),
    "shut_down": move(
        handing_over(ShuttingDown, server=SHUT_DOWN), AwaitingSuccessor(EPOCH, HANDOVER)
    ),
    "no_longer_down": move(
        handing_over(AwaitingSuccessor, {"result": {"successor": "b"}}, server=SILENT),
        ShuttingDown(EPOCH, HANDOVER),
    ),
    "requested_again": move(resuming(preparation=REQUEST), AwaitingSuccessor(EPOCH, FRESH)),
    "restarted": move(resuming(server=STANDBY), RESUMED),
}
"""For each rule: a situation in which it is the first to apply, and where the keeper settles."""


@cases("row", **{row.rule.__name__[1:]: row for row in transitions.TABLE})
def test_every_transition_is_taken(row):
    state, event, phase = MOVES[row.rule.__name__[1:]]
    possible = (one for one in transitions.TABLE if isinstance(state.phase, one.sources))
    assert next(one for one in possible if one.rule(state.phase, state, event)) is row
    assert transitions.settled(state, event).phase == phase


@cases(
    "state",
    election_is_unknown=standby(phase=Loading(), cluster=NO_VIEW),
    promotion_is_of_this_epoch=elected(pending_promotion=NEXT, c={"answered": None}),
    teardown_has_finished=deposed(off=True),
    primary_was_released=deposed(is_released=True),
    no_kill_with_failover_off=deposed(is_automatic=False),
    stored_claim_outlasts_a_crash=leader(phase=Claiming(EPOCH), server=CRASHED),
    confirmation_outlasts_a_crash=leader(server=CRASHED),
    no_selection_with_failover_off=asked(phase=Following(), is_automatic=False),
    chosen_but_busy=promoting(Chosen, running=RunningAction(ResumeReplay(), RECORD)),
    chosen_but_replaying=promoting(Chosen, c=answered("c", 1), **REPLAYING),
    chosen_but_position_is_outdated=promoting(
        Chosen,
        phase=Chosen(NEXT, Promotion(Promote(NEXT, "an operator has accepted the loss"))),
        may_lose=RECORD,
        receiver=detached(is_end_known=False),
    ),
    resumed_but_restored=leader(phase=RESUMED, server=STANDBY, promoted_in=EPOCH, hold=HELD),
    committed_despite_a_late_answer=promoting(Registering, c=answered("c", POSITION + 1)),
    no_switchover_with_failover_off=leader(preparation=REQUEST, is_automatic=False),
    no_switchover_before_the_claim=leader(phase=Claiming(NEXT), epoch=NEXT, preparation=REQUEST),
    cancelled_during_the_shutdown=handing_over(ShuttingDown, preparation=0, running=STOPPING),
    requested_during_the_restart=resuming(preparation=REQUEST, server=SILENT),
)
def test_the_keeper_stays_in_its_phase(state):
    assert transitions.settled(state, NOTHING).phase == state.phase


@cases(
    ("state", "event"),
    registration_of_an_earlier_epoch=(promoting(Registering), ActionDone(RegisterPromotion(EPOCH))),
    registration_has_only_begun=(promoting(Registering), ActionBegun(RegisterPromotion(NEXT))),
    lease_was_refused=(promoting(AwaitingLease), ActionFailed(AwaitLease(NEXT), "timeout")),
    another_action_of_this_epoch=(promoting(AwaitingLease), ActionDone(Detach(NEXT))),
    timeout_after_the_confirmation=(leader(), FAILURE),
)
def test_an_unrelated_result_neither_advances_nor_ends_a_promotion(state, event):
    assert transitions.settled(state, event).phase == state.phase


def test_a_cycle_ends_the_keeper_instead_of_hanging_it():
    impossible = elected(poll=CRASHED)
    with pytest.raises(AssertionError, match="cycle"):
        transitions.settled(impossible, NOTHING)


# --- the paths that `phases` documents

THE_PROMOTION = [Registering, AwaitingLease, Promoting, Claiming, Primary]
"""Without `Promoted`, because the model's first poll after `pg_promote()` shows a primary."""


def paths(incident):
    cluster = Cluster()
    cluster.settle()
    for node in cluster.nodes.values():
        del node.keeper.phases[:-1]
    incident(cluster)
    cluster.settle()
    return {name: node.keeper.phases for name, node in cluster.nodes.items()}


def test_a_failover_passes_through_the_documented_phases():
    found = paths(lambda cluster: cluster.lose("a"))
    assert found["b"] == [Following, Detaching, Collecting, Chosen, *THE_PROMOTION]
    assert found["c"] == [Following, Detaching, Collecting, Following]
    assert found["w"] == [Following]


def test_a_switchover_passes_through_the_documented_phases():
    found = paths(lambda cluster: cluster.switch_over("b"))
    assert found["a"] == [Primary, Comparing, ShuttingDown, AwaitingSuccessor, Following]
    assert found["b"] == [Following, Chosen, *THE_PROMOTION]
    assert found["c"] == found["w"] == [Following]
