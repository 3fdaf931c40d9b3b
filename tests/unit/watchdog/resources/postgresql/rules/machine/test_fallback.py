"""`synchronous_fallback` with the servers a and b, and the witness w."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    NEXT,
    NOW,
    OLDER,
    POSITION,
    RECORD,
    answered,
    cases,
    elected,
    leader,
    pair,
    standby,
    successor,
    vary,
)
from tests.unit.watchdog.resources.postgresql.rules.machine.test_disks import KEEPER_DOWN
from watchdog.child.resource_api import NO_VIEW
from watchdog.resources.postgresql.rules import payload
from watchdog.resources.postgresql.rules.actions import OverrideStandbys
from watchdog.resources.postgresql.rules.machine import events, report, schedule, selection, storage
from watchdog.resources.postgresql.rules.machine.pair_primary import GRACE_MS
from watchdog.resources.postgresql.rules.machine.pair_proof import PairProof
from watchdog.resources.postgresql.rules.machine.step import step
from watchdog.resources.postgresql.rules.payload import FallbackReport, PairReport, Token
from watchdog.resources.postgresql.rules.server import ReplayState
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy

POLICY = CommitPolicy("ANY 1 (a, b)")
CURRENT, OUTDATED = 2, 3
RELEASED = {"fallback": None}
THREE = ("a", "b", "c")


def echo(number, asked_in=NEXT, *, obeys=True):
    return {"fallback": FallbackReport(number, asked_in, obeys), "policy": POLICY}


def with_witness(state, **changes):
    state = vary(state, c=None, w=echo(CURRENT), members=("a", "b"), may_fall_back=True)
    stored = {"policy": POLICY, "fallback_no": CURRENT, "is_fallback_obeyed": True}
    return vary(vary(state, stored=stored, server={"policy": POLICY}), **changes)


def polled(state):
    return step(state, events.Polled(state.view.poll, NOW + 1))


def sent(state):
    return payload.read(report.report_of(state).payload, state.view.node)


# --- the primary

DESERTED = with_witness(
    leader(), b=None, pair={"record": RECORD, "standby": {"absent_ms": NOW - GRACE_MS}}
)
ALONE = vary(
    DESERTED, pair={"wants_alone": True}, is_alone=True, fallback_no=OUTDATED, w=echo(OUTDATED)
)


@cases(
    ("changes", "number"),
    standby_is_lost=({}, OUTDATED),
    only_briefly=({"pair": {"standby": {"absent_ms": NOW}}}, CURRENT),
    standby_would_not_obey=({"is_fallback_obeyed": False}, CURRENT),
    own_disk_stalls=({"disk": {"stalled_ms": 1000}}, CURRENT),
    three_servers=({"members": THREE}, CURRENT),
    option_is_off=({"may_fall_back": False}, CURRENT),
)
def test_a_fallback_is_stored_before_it_is_sent_or_applied(changes, number):
    state = polled(vary(DESERTED, **changes))
    wanted = storage.wanted_record(state)
    assert (wanted.fallback_no, wanted.policy.waits) == (number, number == CURRENT)
    assert sent(state).fallback.number == CURRENT
    assert schedule.next_action(state) is None


@cases(
    ("changes", "continues"),
    witness_echoes=({}, True),
    standby_echoes=({"w": None, "b": echo(OUTDATED)}, True),
    server_was_added=({"members": THREE}, True),
    no_echo=({"w": echo(CURRENT)}, False),
    earlier_fallback=({"w": echo(OUTDATED - 2)}, False),
    earlier_epoch=({"w": {"record": OLDER}}, False),
    released_witness=({"w": RELEASED}, False),
    too_few=({"need": 3}, False),
    quorum_of_one=({"need": 1, "w": None}, False),
    no_lease=({"epoch": 0}, False),
    no_odd_number_yet=({"fallback_no": CURRENT, "w": echo(CURRENT)}, False),
    end_is_being_stored=({"pair": {"wants_alone": False}}, False),
)
def test_commits_continue_only_when_a_quorum_has_stored_this_fallback(changes, continues):
    state = vary(ALONE, **changes)
    assert state.pair.due_action(state.view) == (OverrideStandbys("") if continues else None)


@cases(
    ("before", "peer", "after"),
    upgraded=(False, echo(None), True),
    downgraded=(True, RELEASED, False),
    option_is_off_there=(True, echo(CURRENT, obeys=False), False),
    absent=(True, None, True),
    never_seen=(False, None, False),
    stale_report=(False, echo(CURRENT) | {"published": KEEPER_DOWN}, False),
)
def test_the_primary_remembers_whether_its_standby_obeys(before, peer, after):
    state = vary(DESERTED, is_fallback_obeyed=before, b=peer)
    assert storage.wanted_record(state).is_fallback_obeyed is after


@cases(
    ("changes", "obeys"),
    enabled=({}, True),
    keeper_is_starting=({"cluster": NO_VIEW}, True),
    option_is_off=({"may_fall_back": False}, False),
    failover_is_off=({"is_automatic": False}, False),
    witness_was_removed=({"two_node": "fence"}, False),
)
def test_a_standby_reports_whether_it_obeys(changes, obeys):
    assert sent(with_witness(standby(), **changes)).fallback == (CURRENT, 0, obeys)


@cases(("state", "number"), outdated=(ALONE, OUTDATED), current=(DESERTED, None))
def test_turning_the_option_off_does_not_make_the_standby_current(state, number):
    state = vary(state, may_fall_back=False, epoch=NEXT)
    assert storage.wanted_record(state).fallback_no == number


@cases(
    ("state", "changes", "number"),
    count_continues=(ALONE, {}, OUTDATED),
    caught_up_and_option_is_off=(
        ALONE,
        {"may_fall_back": False, "pair": {"wants_alone": False}},
        None,
    ),
    just_alone_and_option_is_off=(ALONE, {"may_fall_back": False, "fallback_no": CURRENT}, None),
    witness_was_removed=(pair(DESERTED, w=None), {}, None),
)
def test_a_reelected_primary_stores_no_number_that_misleads_a_failover(state, changes, number):
    assert storage.wanted_record(vary(state, epoch=NEXT, **changes)).fallback_no == number


@cases(
    ("changes", "is_alone"),
    synchronous=({}, True),
    option_is_off=({"may_fall_back": False}, False),
    asynchronous=({"server": {"policy": CommitPolicy()}}, False),
)
def test_a_new_primary_marks_its_standby_as_outdated_only_if_it_may_fall_back(changes, is_alone):
    assert storage.wanted_record(with_witness(leader(), **changes)).is_alone == is_alone


def test_a_standby_reports_that_it_obeys_before_it_has_a_number():
    assert sent(with_witness(standby(), fallback_no=None)).fallback == (None, 0, True)


def test_one_standby_that_would_not_obey_rules_a_fallback_out():
    state = vary(DESERTED, members=THREE, b=echo(CURRENT), c=RELEASED)
    assert not storage.wanted_record(state).is_fallback_obeyed


def test_a_starting_keeper_does_not_take_a_pair_for_a_cluster_with_a_witness():
    assert storage.wanted_record(vary(ALONE, fallback_no=None, cluster=NO_VIEW)).fallback_no is None


def test_a_primary_that_has_lost_its_state_file_assumes_a_fallback():
    state = vary(DESERTED, record=None, fallback_no=None, pair={"record": None}, names_override="")
    assert storage.wanted_record(vary(state, w=echo(None))).fallback_no == 1
    assert polled(state).pair.may_be_overridden


def test_a_primary_that_has_lost_count_continues_from_the_number_of_its_peers():
    state = vary(ALONE, b=echo(OUTDATED + 1))
    assert state.pair.due_action(state.view) is None
    assert storage.wanted_record(state).fallback_no == OUTDATED + 2


@cases(
    ("changes", "number"),
    only_standby=({}, OUTDATED + 1),
    list_is_still_empty=({"names_override": ""}, OUTDATED),
    added_server_lags=({"members": THREE, "c": {"pair": PairReport(streamed=1)}}, OUTDATED),
    only_the_server_that_lags_is_left=(
        {"members": ("a", "c"), "b": None, "c": {"pair": PairReport(streamed=1)}},
        OUTDATED,
    ),
    all_servers=({"members": THREE, "c": {"pair": PairReport(streamed=POSITION)}}, OUTDATED + 1),
)
def test_a_fallback_ends_when_every_standby_has_caught_up(changes, number):
    watch = {"heard_ms": NOW, "has_barrier": True, "first_barrier": POSITION}
    state = vary(ALONE, b={"pair": PairReport(streamed=POSITION)}, pair={"standby": watch})
    assert storage.wanted_record(polled(vary(state, **changes))).fallback_no == number


# --- the standby

ELECTED = with_witness(elected())


@cases(
    "changes",
    current={},
    witness_missed_the_end={"w": echo(CURRENT - 1)},
    fallback_of_an_earlier_primary={"w": echo(OUTDATED) | {"record": OLDER}},
    released_witness={"w": RELEASED},
    asynchronous={"w": RELEASED | {"policy": CommitPolicy(waits=False)}},
    loss_accepted={"fallback_no": OUTDATED, "may_lose": RECORD},
    has_all_wal={"fallback_no": OUTDATED, "a": answered("a", POSITION - 1)},
    number_outranks_the_policy={"w": {"policy": POLICY._replace(waits=False)}},
)
def test_the_standby_is_promoted(changes):
    assert selection.due_promotion(vary(ELECTED, **changes)) is not None


@cases(
    "changes",
    witness_knows={"w": echo(OUTDATED)},
    standby_knows={"fallback_no": OUTDATED},
    option_is_off_by_now={"w": echo(OUTDATED), "may_fall_back": False},
    downgraded_witness={"w": RELEASED | {"policy": POLICY._replace(waits=False)}},
    witness_without_policy={"w": RELEASED | {"policy": None}},
    formed_alone={"w": None, "need": 1},
)
def test_a_standby_that_may_be_outdated_waits_for_an_operator(changes):
    choice = selection.choice(vary(ELECTED, **changes))
    assert choice.node is None
    assert "takeover --accept-loss" in choice.why


@cases("changes", both={}, no_number={"fallback_no": None}, other={"is_fallback_obeyed": False})
def test_a_heartbeat_from_before_the_election_proves_nothing(changes):
    assert selection.choice(vary(ELECTED, w=echo(CURRENT, NEXT - 1), **changes)) is None


@cases("primary", current=echo(CURRENT), outdated=echo(OUTDATED))
def test_the_standby_stores_the_number_of_its_primary(primary):
    state = with_witness(standby(), a=primary, fallback_no=CURRENT - 1)
    assert storage.wanted_record(state).fallback_no == primary["fallback"].number


def test_a_primary_that_has_run_alone_is_promoted_again_without_news_from_the_witness():
    own = {"record": RECORD._replace(node="b")}
    state = vary(ELECTED, **own, fallback_no=OUTDATED, w=echo(OUTDATED, 0) | own)
    assert selection.due_promotion(state) is not None


@cases("number", current=CURRENT, outdated=OUTDATED)
def test_a_promise_counts_instead_of_the_number_once_the_witness_is_removed(number):
    promise = PairReport(echo=Token(ELECTED.view.cluster.incarnation, NOW), promise_ms=1000)
    state = pair(ELECTED, w=None, need=1, vote_source="fence", vote_since_ms=NOW)
    state = vary(state, proof=PairProof((RECORD, promise)), fallback_no=number)
    assert selection.due_promotion(state) is not None


def test_the_loss_of_a_primary_without_the_option_does_not_make_a_fallback_possible():
    peer = echo(None) | {"policy": POLICY._replace(waits=False)}
    state = vary(elected(), may_fall_back=True, c=peer)
    state = vary(state, is_fallback_obeyed=storage.wanted_record(state).is_fallback_obeyed)
    assert selection.due_promotion(state) is not None


def test_a_successor_asks_the_quorum_if_the_primary_may_have_led_again():
    assert selection.is_successor(with_witness(successor()))
    assert not selection.is_successor(with_witness(successor(), epoch=NEXT + 1))


def test_an_accepted_loss_lapses_when_the_primary_is_seen_again():
    assert polled(with_witness(standby(), may_lose=RECORD)).standby.may_lose is None


@cases("changes", delayed={"apply_delay": "1h"}, paused={"replay": ReplayState.PAUSED})
def test_a_standby_that_holds_replay_back_counts_unless_commits_await_replay(changes):
    state = with_witness(standby(), **changes)
    assert sent(state).pair.streamed == POSITION
    assert sent(vary(state, policy={"awaits_replay": True})).pair.streamed == 0


# --- downgrades


@cases(
    ("before", "is_alone", "after"),
    new_epoch=({"record": OLDER, "fallback_no": OUTDATED}, True, 1),
    same_epoch=({"fallback_no": OUTDATED}, True, OUTDATED),
    start_was_missed=({}, True, OUTDATED),
    caught_up=({"fallback_no": OUTDATED}, False, None),
    no_fallback=({}, False, CURRENT),
    option_is_off=({"fallback_no": None, "may_fall_back": False}, True, None),
)
def test_the_standby_stays_outdated_while_a_downgraded_primary_is_alone(before, is_alone, after):
    primary = RELEASED | {"pair": PairReport(is_alone=True) if is_alone else None}
    state = with_witness(standby(), a=primary, **before)
    assert storage.wanted_record(state).fallback_no == after


@cases(("before", "after"), caught_up=(OUTDATED, None), no_fallback=(CURRENT, CURRENT))
def test_a_downgraded_primary_that_reports_it_is_not_alone_has_a_current_standby(before, after):
    state = with_witness(standby(), a=RELEASED | {"pair": PairReport()}, fallback_no=before)
    assert storage.wanted_record(state).fallback_no == after


@cases("primary", earlier_epoch={"record": OLDER}, failover_is_off={"is_manual": True})
def test_a_downgraded_primary_that_cannot_know_does_not_end_the_fallback(primary):
    state = with_witness(standby(), a=RELEASED | primary, fallback_no=OUTDATED)
    assert storage.wanted_record(state).fallback_no == OUTDATED


def test_the_list_for_released_versions_is_neither_inherited_nor_seen_by_this_one():
    witness = sent(with_witness(standby(), has_server=False, fallback_no=OUTDATED))
    assert (witness.blocks_old_standby, witness.policy) == (True, POLICY)
    assert not sent(ALONE).blocks_old_standby
