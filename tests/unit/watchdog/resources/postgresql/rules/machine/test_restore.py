"""How restored data waits for an operator's decision."""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    NOW,
    POSITION,
    PRIMARY,
    RECORD,
    SILENT,
    STANDBY,
    cases,
    leader,
    pair,
    standby,
    vary,
)
from watchdog.conditions import postgresql as conditions
from watchdog.observation import Unknown
from watchdog.resources.postgresql.rules.actions import (
    Rejoin,
    StartPrimary,
)
from watchdog.resources.postgresql.rules.machine import (
    events,
)
from watchdog.resources.postgresql.rules.machine.events import Consent
from watchdog.resources.postgresql.rules.machine.recovery import (
    RIVAL_POLLS,
    STOP_RIVAL,
)
from watchdog.resources.postgresql.rules.machine.restore import (
    STOP_DECLARED,
    STREAMING_POLLS,
    UNFINISHED,
    Declared,
    Discarded,
)
from watchdog.resources.postgresql.rules.machine.storage import wanted_record
from watchdog.resources.postgresql.rules.machine.view import (
    Blocker,
)
from watchdog.resources.postgresql.rules.server import (
    DataOrigin,
    PrimaryRecord,
    Provenance,
)
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy
from watchdog.terms import LEFT_OUT_STEP, PAIR_STEP

LEADER = leader(hold={"provenance": Provenance(timeline=2)})
FOLLOWER = standby(hold={"provenance": Provenance(timeline=0)})
HELD = vary(FOLLOWER, server=PRIMARY, timeline=3, hold={"provenance": {"restored_in": 5}})
DECLARED = vary(HELD, hold={"decision": Declared(RECORD)})
DISCARDED = vary(HELD, hold={"decision": Discarded(RECORD)})
PROMOTED = vary(HELD, hold={"was_standby": True})
IN_PLACE = vary(LEADER, hold={"provenance": {"restored_in": 5}})
"""The recorded primary itself was restored."""
STREAMING = vary(HELD, server=STANDBY, is_streaming=True)
PAUSED = vary(LEADER, paused=True)


def after(state, event):
    return state._replace(hold=state.hold.after(event, state.view))


def polled(state, times=1, **changes):
    state = vary(state, **changes)
    for _ in range(times):
        state = after(state, events.Polled(state.view.poll, NOW))
    return state


def due(state):
    return state.hold.due_action(state.view)


# --- the detection


@pytest.mark.parametrize("is_automatic", [True, False])
def test_data_is_held_only_with_automatic_failover(is_automatic):
    state = vary(FOLLOWER, is_automatic=is_automatic)
    assert not polled(state).is_held
    assert polled(state, server=PRIMARY).is_held == is_automatic
    assert polled(state, server=CRASHED, origin={"is_restoring": True}).is_held == is_automatic


def successor(step, **more):
    return {
        "record": PrimaryRecord(RECORD.epoch + step, RECORD.system, RECORD.timeline + 1, "b"),
        **more,
    }


DEPOSED = vary(LEADER, epoch=0, coordinator="b")
LEFT_OUT = vary(DEPOSED, b=successor(LEFT_OUT_STEP))
TAKEN_OVER = pair(DEPOSED, b=successor(PAIR_STEP), stored={"is_alone": True, "promise_ms": 0})
BOTH_SIDES = vary(DEPOSED, b=successor(1), stored={"declared_off": ("b", "c")})


def told(state):
    return after(state, events.ClusterChanged(state.view.cluster))


@cases(
    "state, is_held",
    left_out=(LEFT_OUT, True),
    stopped=(vary(LEFT_OUT, server=CRASHED), True),
    restarted_as_standby=(vary(LEFT_OUT, server=STANDBY), True),
    still_leading=(vary(LEADER, b=successor(LEFT_OUT_STEP)), True),
    ordinary_failover=(vary(DEPOSED, b=successor(PAIR_STEP)), False),
    no_successor_yet=(DEPOSED, False),
    declared=(vary(DEPOSED, b=successor(LEFT_OUT_STEP, declared_in=RECORD.epoch + 1)), False),
    manual=(vary(LEFT_OUT, is_automatic=False), False),
    standby=(vary(FOLLOWER, c=successor(LEFT_OUT_STEP)), False),
    alone_in_a_pair=(TAKEN_OVER, True),
    bound_by_a_promise=(vary(TAKEN_OVER, stored={"promise_ms": 7000}), False),
    commits_have_waited=(vary(TAKEN_OVER, stored={"policy": CommitPolicy("b", waits=True)}), False),
    asynchronous_commits=(vary(TAKEN_OVER, stored={"policy": CommitPolicy(waits=False)}), True),
    not_alone=(vary(TAKEN_OVER, stored={"is_alone": False}), False),
    switchover_of_a_pair=(vary(TAKEN_OVER, b=successor(1)), False),
    both_sides_took_over=(vary(BOTH_SIDES, declared_off=("b", "c")), True),
    in_the_same_epoch=(vary(BOTH_SIDES, b=successor(0), declared_off=("a", "c")), True),
    successor_has_handed_over=(vary(BOTH_SIDES, stored={"declared_off": ("c",)}), True),
    failover_among_survivors=(
        vary(BOTH_SIDES, stored={"declared_off": ("c",)}, declared_off=("c",)),
        False,
    ),
    both_of_a_pair=(vary(TAKEN_OVER, b=successor(1), stored={"declared_off": ("b",)}), True),
    however_briefly=(vary(TAKEN_OVER, stored={"declared_off": ("b",), "promise_ms": 7000}), True),
    standby_of_both=(vary(FOLLOWER, c={"record": {"epoch": LEFT_OUT_STEP, "node": "c"}}), False),
    votes_are_restored=(vary(LEADER, stored={"declared_off": ("b",)}), False),
    was_declared_itself=(vary(LEFT_OUT, declared_in=RECORD.epoch), True),
)
def test_a_primary_that_may_have_served_beside_its_successor_is_held(state, is_held):
    assert told(state).is_held == is_held


@cases(
    "state, names",
    primary=(vary(LEADER, declared_off=("b",)), ("b",)),
    votes_restored=(vary(LEADER, stored={"declared_off": ("b",)}), ()),
    deposed=(vary(DEPOSED, stored={"declared_off": ("d",)}, declared_off=("a",)), ("d",)),
    known_to_them=(vary(DEPOSED, stored={"declared_off": ("b",)}, b={"record": RECORD}), ()),
    standby=(vary(FOLLOWER, stored={"declared_off": ("b",)}, declared_off=("c",)), ()),
)
def test_a_primary_stores_the_nodes_without_which_it_serves(state, names):
    assert wanted_record(state).declared_off == names


def test_a_held_primary_that_was_restarted_as_a_standby_can_be_declared():
    state = polled(told(LEFT_OUT), server=STANDBY, is_streaming=False)
    assert state.hold.problem(state.view).cause == conditions.SPLIT.report().cause
    assert due(state) is None
    state = polled(after(state, Consent.KEEP_RESTORED))
    assert due(state) is STOP_DECLARED
    epoch = RECORD.epoch + LEFT_OUT_STEP + 1
    assert due(polled(state, server=CRASHED, epoch=epoch)) == StartPrimary(epoch)


def test_a_primary_that_goes_back_during_a_pause_was_restored():
    running = polled(PAUSED)
    assert polled(polled(running, server=CRASHED), server=PRIMARY, position=POSITION - 1).is_held
    assert not polled(running).is_held


def test_a_primary_that_drops_a_torn_record_outside_a_pause_is_not_held():
    assert not polled(polled(LEADER), position=POSITION - 1).is_held


def test_a_server_that_has_been_a_standby_is_not_compared_with_its_time_as_primary():
    rewound = polled(polled(PAUSED), server=STANDBY, promoted_in=5, fork=3)
    assert not polled(rewound, server=PRIMARY, timeline=3, position=POSITION - 1).is_held


def test_a_second_restore_keeps_the_evidence_of_the_first():
    held = polled(IN_PLACE, paused=True)
    assert polled(held, position=POSITION - 1).hold.provenance == held.hold.provenance


def test_an_idle_primary_in_a_pause_is_not_recorded_as_stopped():
    unreadable = polled(PAUSED, 2, poll={"unreadable": Unknown("backup_label", "I/O error")})
    assert unreadable.hold.provenance == PAUSED.hold.provenance


@cases(
    ("between", "may_lead"),
    pg_promote=(STANDBY, True),
    a_missed_poll=(SILENT, True),
    a_stop=(CRASHED, False),
    a_restore_between_two_polls=(SILENT._replace(origin=DataOrigin(is_restoring=True)), False),
    a_recovery_with_hot_standby=(STANDBY._replace(origin=DataOrigin(is_restoring=True)), False),
)
def test_a_standby_that_was_promoted_by_hand_may_lead_unless_it_could_be_restored(
    between, may_lead
):
    state = polled(polled(polled(FOLLOWER), server=between), server=HELD.view.server)
    assert (state.hold.blocker(state.view) is None) == may_lead


# --- without a decision


@cases(
    "state",
    a_standby_was_promoted_by_hand=PROMOTED,
    the_primary_was_restored_to_a_new_timeline=vary(IN_PLACE, timeline=3, epoch=0),
    it_was_claimed_since_the_restore=vary(IN_PLACE, record={"epoch": 6}),
    it_was_claimed_during_a_pause=vary(IN_PLACE, hold={"provenance": {"timeline": 1}}),
    it_was_claimed_and_no_earlier_timeline_is_known=vary(
        IN_PLACE, hold={"provenance": {"timeline": None}}
    ),
    it_leads_and_the_other_keepers_restart=vary(IN_PLACE, timeline=3, b="", c=""),
)
def test_no_decision_is_needed_if(state):
    assert state.hold.blocker(state.view) is None
    assert state.hold.problem(state.view) is None


@cases(
    "state",
    it_was_restored_on_a_standbys_node=HELD,
    it_is_down=vary(PROMOTED, server=CRASHED),
    no_record_is_known=vary(PROMOTED, record=None, a=None, c=None),
    another_node_has_used_its_timeline=vary(PROMOTED, timeline=2),
    another_primary_was_declared=vary(PROMOTED, a={"declared_in": 6}),
    it_has_run_beside_the_primary=vary(PROMOTED, fork=3),
    an_older_copy_has_the_same_timeline=IN_PLACE,
    its_claim_has_ended_unconfirmed=vary(IN_PLACE, hold={"provenance": {"timeline": 1}}, epoch=0),
)
def test_held_data_does_not_lead_without_a_decision_if(state):
    assert state.hold.blocker(state.view) == Blocker(conditions.RESTORED.cause)
    assert state.hold.problem(state.view).cause == conditions.RESTORED.cause


def test_a_promoted_standby_waits_for_nodes_that_may_know_a_later_primary():
    state = vary(PROMOTED, a=None, c=None)
    assert "waits for a quorum" in state.hold.blocker(state.view).text


@cases(
    "server",
    files_are_being_copied=CRASHED._replace(origin=DataOrigin(is_incomplete=True)),
    recovery_has_not_begun=CRASHED._replace(origin=DataOrigin(needs_recovery=True)),
    recovery_has_not_ended=STANDBY,
)
def test_the_operator_is_told_to_finish_the_restore_if(server):
    view = vary(HELD, server=server).view
    assert HELD.hold.problem(view) == UNFINISHED
    assert HELD.hold.blocker(view) == Blocker(UNFINISHED.cause)


def test_a_rejoin_is_suggested_only_while_a_primary_runs():
    assert HELD.hold.problem(HELD.view).remedy.endswith("`quorumdog rejoin` there")
    assert HELD.hold.problem(vary(HELD, a=None).view).remedy.endswith("on another node")


def test_a_split_brain_is_resolved_by_a_rejoin_only_while_the_other_primary_runs():
    state = vary(HELD, hold={"provenance": {"is_split": True}})
    assert "to discard them, run `quorumdog rejoin`" in state.hold.problem(state.view).remedy
    assert state.hold.problem(vary(state, a=None).view).remedy.endswith("on another node")


@cases("state", ordinary_data=FOLLOWER, declared=DECLARED, discarded=DISCARDED)
def test_the_operator_is_not_asked_if_nothing_is_left_to_decide(state):
    assert state.hold.problem(state.view) is None


def test_a_restored_primary_beside_the_real_one_is_stopped_after_several_polls():
    assert due(polled(HELD, RIVAL_POLLS - 1)) is None
    assert due(polled(HELD, RIVAL_POLLS)) == STOP_RIVAL


@cases(
    "state",
    no_other_primary_runs=vary(HELD, a={"answered": None}),
    the_cluster_is_paused=vary(HELD, paused=True),
    it_does_not_answer=vary(HELD, poll=SILENT),
    it_has_an_unrelated_database=vary(HELD, system=8),
    it_has_never_been_a_member=vary(HELD, member_in=0),
    it_is_only_an_old_primary=vary(HELD, hold={"provenance": Provenance(3)}),
)
def test_the_hold_stops_no_server_if(state):
    assert due(polled(state, RIVAL_POLLS)) is None


def test_a_restored_standby_is_accepted_once_it_has_streamed_without_a_break():
    almost = polled(STREAMING, STREAMING_POLLS - 1)
    assert almost.is_held
    assert not polled(almost).is_held
    assert polled(polled(almost, is_streaming=False), is_streaming=True).is_held


# --- the decision


def test_declared_data_is_started_only_under_the_lease():
    declared = after(HELD, Consent.KEEP_RESTORED)
    assert due(vary(declared, server=CRASHED, epoch=6)) == StartPrimary(6)
    assert due(vary(declared, server=CRASHED)) is None
    assert due(vary(declared, epoch=6)) is None


def test_the_cluster_does_not_wait_for_a_declared_server_that_cannot_start():
    assert not after(DECLARED, events.ActionFailed(StartPrimary(6), "no")).hold.is_declared


def test_a_confirmation_ends_the_hold_and_does_not_excuse_a_later_restore():
    hold = vary(DECLARED, hold={"was_standby": True}).hold.confirmed(DECLARED.view)
    assert (hold.provenance, hold.decision, hold.was_standby) == (Provenance(3), None, False)


def test_discarded_data_is_overwritten_only_from_a_running_primary():
    discarded = after(HELD, Consent.DISCARD_RESTORED)
    assert due(discarded) == Rejoin("a")
    assert due(vary(discarded, a={"answered": None})) is None


def test_the_consent_to_discard_does_not_extend_to_a_restore_in_a_later_pause():
    paused = polled(after(vary(HELD, paused=True), Consent.DISCARD_RESTORED))
    resumed = polled(vary(paused, paused=False))
    assert due(paused) == due(resumed) == Rejoin("a")
    assert due(polled(vary(resumed, paused=True))) is None


def test_only_the_rejoin_that_the_operator_asked_for_ends_the_hold():
    done = events.ActionDone(Rejoin("a"))
    assert after(HELD, done).is_held
    assert not after(DISCARDED, done).is_held
    assert after(DISCARDED, done).hold.decision is None


@cases(
    ("state", "is_kept"),
    declared_and_claimed=(vary(DECLARED, record=PrimaryRecord(6, 7, 3, "b")), True),
    declared_and_no_record_in_reach=(vary(DECLARED, record=None, a=None, c=None), True),
    declared_then_made_a_standby=(vary(DECLARED, server=STANDBY), False),
    declared_then_another_primary=(vary(DECLARED, a={"record": {"epoch": 6}}), False),
    discarded_then_another_primary=(vary(DISCARDED, a={"record": {"epoch": 6}}), False),
)
def test_a_decision_lapses_if_the_alternatives_change(state, is_kept):
    assert (polled(state).hold.decision is not None) == is_kept
