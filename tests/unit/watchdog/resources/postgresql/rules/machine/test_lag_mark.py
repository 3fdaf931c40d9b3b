"""A restart of the keepers does not erase a lag that would bar a failover."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    NEXT,
    RECORD,
    cases,
    leader,
    orphan,
    standby,
    vary,
)
from watchdog.resources.postgresql.rules.machine import events, storage
from watchdog.resources.postgresql.rules.machine.lag_mark import STEP
from watchdog.resources.postgresql.rules.machine.state import initial_state
from watchdog.resources.postgresql.rules.machine.step import step
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy

FAR = 10 * STEP
LAGGING = {"policy": CommitPolicy("b"), "lag_max": STEP, "replicated": STEP, "reached": FAR}
BEHIND = standby(**LAGGING)


@cases(
    ("state", "mark"),
    beyond_the_limit=(BEHIND, FAR),
    at_the_limit=(vary(BEHIND, replicated=FAR - STEP), 0),
    no_limit=(vary(BEHIND, lag_max=None), 0),
    pair=(vary(BEHIND, two_node="fence"), 0),
    one_step=(vary(BEHIND, lag_mark=FAR - STEP), FAR),
    small_advance=(vary(BEHIND, lag_mark=FAR - 1), FAR - 1),
    several_standbys=(vary(BEHIND, policy=CommitPolicy("2 (b, c)"), replicated=FAR), FAR),
    asynchronous=(vary(BEHIND, policy=CommitPolicy()), 0),
    standby_is_cut_off=(vary(BEHIND, policy=CommitPolicy(), c=None), FAR),
    primary_is_lost=(orphan(**LAGGING), FAR),
    primary=(leader(**LAGGING), FAR),
    unconfirmed=(leader(**LAGGING, confirmed=None, lag_mark=STEP), STEP),
    primary_has_less=(vary(BEHIND, lag_mark=FAR, a={"reached": STEP}), STEP),
    new_timeline=(vary(BEHIND, lag_mark=FAR, a={"record": {"epoch": NEXT, "timeline": 3}}), 0),
    declared=(vary(BEHIND, lag_mark=FAR, a={"declared_in": NEXT}), 0),
)
def test_the_position_is_stored_only_if_a_restart_could_hide_the_lag(state, mark):
    wanted = storage.wanted_record(state)
    assert initial_state(state.view.config, wanted).view.reached == mark


@cases(
    ("changes", "is_unknown"),
    standby_is_cut_off=({}, True),
    all_know=({"c": {}}, False),
    standby_is_back=({"c": {}, "is_lag_unknown": True}, True),
    measured_again=({"is_reached_outdated": False, "is_lag_unknown": True}, False),
    synchronous=(LAGGING, False),
    new_timeline=({"coordinator": "a", "a": {"record": {"epoch": NEXT, "timeline": 3}}}, False),
)
def test_an_unknown_lag_outlasts_a_restart_too(changes, is_unknown):
    state = vary(orphan(lag_max=STEP, is_reached_outdated=True, c=None), **changes)
    wanted = storage.wanted_record(state)
    assert initial_state(state.view.config, wanted).view.is_reached_outdated == is_unknown


def test_no_peer_brings_back_a_position_from_before_a_declaration():
    state = orphan(reached=FAR, c={"reached": FAR})
    stored = state.view.stored._replace(record=RECORD._replace(epoch=NEXT), declared_in=NEXT)
    assert step(state, events.Saved(stored)).view.reached == 0
