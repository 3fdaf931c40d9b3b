"""Which nodes may be the coordinator, and what `status` says about the others."""

from ipc.words import TEXT_MAX
from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    DECLARED,
    EPOCH,
    HELD,
    NEXT,
    POSITION,
    RECORD,
    REPLAYING,
    SHUT_DOWN,
    STANDBY,
    TIMELINE,
    UNREADABLE,
    answered,
    asked,
    cases,
    elected,
    handing_over,
    leader,
    orphan,
    pair,
    promoting,
    standby,
    successor,
)
from watchdog.core.election.hello_sender import UNFIT_SENT_MAX
from watchdog.resources.postgresql.rules.machine import eligibility
from watchdog.resources.postgresql.rules.machine.pair_proof import PeerRecord
from watchdog.resources.postgresql.rules.machine.phases import (
    Abandoning,
    AwaitingSuccessor,
    Promoting,
    Resigning,
)
from watchdog.resources.postgresql.rules.machine.view import NOT_POLLED
from watchdog.resources.postgresql.rules.payload import NO_RECORD
from watchdog.resources.postgresql.rules.server import STALLED_MS, ServerRole
from watchdog.status.reasons import NOT_HERE, Reason, ReasonCode

UNPOLLED = {"server": NOT_POLLED, "polls": {"has_concluded": False}}
BY_HAND = {"role": ServerRole.PRIMARY, "timeline": TIMELINE + 1}
UNCONFIRMED = BY_HAND | {"fork": TIMELINE + 1}
NO_RECORDS = {"record": None, "c": NO_RECORD}


def unheard(state):
    return pair(state, peer_record=PeerRecord.UNKNOWN)


@cases(
    "state",
    confirmed=leader(),
    declared_by_an_operator=standby(server=CRASHED, hold=DECLARED),
    stopped_during_a_pause=leader(server=CRASHED, paused=True),
    being_restored_during_a_pause=leader(server=STANDBY, hold=HELD, paused=True),
    not_polled_since_the_pause=leader(server=CRASHED, polls={"predates_resume": True}),
    down_for_a_switchover=handing_over(AwaitingSuccessor),
    keeper_has_just_restarted=leader(**UNPOLLED),
    restored_to_a_new_timeline=leader(hold=HELD, **BY_HAND),
    recorded_but_not_yet_confirmed=leader(fork=TIMELINE),
    promoted_after_the_last_record=elected(promoted_in=NEXT, **UNCONFIRMED),
    promoted_after_a_failed_switchover=leader(promoted_in=EPOCH, **UNCONFIRMED),
    promoted_and_no_record_is_known=elected(promoted_in=NEXT, **UNCONFIRMED, **NO_RECORDS),
    just_promoted_in_a_pair=unheard(elected(**BY_HAND)),
)
def test_the_node_of_a_primary_may_lead(state):
    assert eligibility.blocker(state) is None


@cases(
    "state",
    to_ask_for_positions=orphan(),
    chosen=elected(),
    chosen_while_a_peer_leads=asked(),
    committed_despite_a_late_answer=promoting(Promoting, c=answered("c", POSITION + 1)),
    successor_despite_an_old_payload=successor(a=answered("a", 0, EPOCH)),
    has_all_wal_of_the_coordinator=standby(has_all_of=RECORD),
    has_all_wal_of_a_primary_restored_since=orphan(has_all_of=RECORD, restored=RECORD),
)
def test_the_node_of_a_standby_may_lead(state):
    assert eligibility.blocker(state) is None


@cases(
    ("state", "why"),
    witness=(standby(has_server=False), "this node has no PostgreSQL"),
    abandoning=(leader(phase=Abandoning(EPOCH)), "its promotion did not complete"),
    resigning=(leader(phase=Resigning(EPOCH)), "its promotion did not complete"),
    peer_is_declared=(leader(b={"is_declared": True}), "declared the server of b"),
    crashed=(leader(server=CRASHED), "it does not run"),
    shut_down=(leader(server=SHUT_DOWN), "absent"),
    never_polled=(standby(**UNPOLLED), "not polled yet"),
    pause_excuses_only_the_coordinator=(standby(server=CRASHED, paused=True), "it does not run"),
    pause_excuses_no_old_data=(leader(timeline=1, paused=True), "an old primary"),
    pause_excuses_no_standby=(leader(server=STANDBY, paused=True), "restarted as a standby"),
    restored=(standby(server=CRASHED, hold=HELD), "its data was restored"),
    restored_in_a_pair=(unheard(leader(hold=HELD, **BY_HAND)), "b may have been promoted"),
    primary_of_a_pair=(unheard(leader()), "b may have been promoted"),
    superseded=(leader(declared_in=NEXT), "declared another one since"),
    promoted_by_hand=(orphan(**UNCONFIRMED), "without the lead"),
    promoted_by_hand_without_a_record=(orphan(**UNCONFIRMED, **NO_RECORDS), "without the lead"),
    promoted_before_the_last_record=(
        orphan(promoted_in=EPOCH - 1, **UNCONFIRMED),
        "without the lead",
    ),
    failover_is_off=(orphan(is_automatic=False), "a standby"),
    new_cluster=(orphan(**NO_RECORDS), "no primary yet"),
    stalled_disk=(orphan(disk={"stalled_ms": STALLED_MS}), "completes no write"),
    unreadable_data=(orphan(unreadable=UNREADABLE), "cannot read pg_control"),
    standby_of_a_pair_without_a_promise=(pair(orphan()), "waits for a"),
    following=(standby(), "a standby of a"),
    following_in_a_pair_without_news=(pair(standby(a=None)), "a standby of a"),
    old_timeline=(standby(timeline=1), "has not reached the timeline of a"),
    old_timeline_without_news=(standby(timeline=1, a=None), "a standby of a"),
    another_successor_leads=(orphan(has_all_of=RECORD, coordinator="c"), "a standby of c"),
    failover_overrules_the_switchover=(
        elected(has_all_of=RECORD, c=answered("c", POSITION + 1)),
        "that of c is chosen",
    ),
    primary_still_runs=(standby(coordinator=None), "the primary is on a"),
    nobody_is_chosen=(elected(restored=RECORD), "a standby that waits for a"),
    long_replay=(elected(c=answered("c", 1), **REPLAYING), "is replaying its WAL"),
)
def test_an_ineligible_node_says_why(state, why):
    assert why in eligibility.blocker(state).text


def test_the_rules_for_a_primary_do_not_apply_to_a_standby():
    state = unheard(standby())
    assert eligibility.record_blocker(state.view) is None
    assert eligibility.peer_blocker(state) is None


@cases("size", short=1, long=29, longest=63)
def test_peers_get_the_whole_remedy_of_an_outdated_standby(size):
    record = RECORD._replace(node="a" * size)
    state = elected(record=record, fallback_no=1, c={"record": record})
    sent = (NOT_HERE + eligibility.blocker(state).text)[:UNFIT_SENT_MAX]
    assert f"waits for {record.node}: " in sent
    assert sent.endswith(". If that server is lost, run `quorumdog takeover --accept-loss` here")


def test_the_standby_of_a_pair_reports_both_commands_despite_a_long_name():
    text = eligibility.blocker(pair(orphan(), pair_peer="a" * 29, vote_source="")).text
    assert text[:TEXT_MAX].endswith("a` and `quorumdog takeover --accept-loss` here")


@cases(
    ("changes", "clause"),
    older_timeline=({"timeline": 1}, "its PostgreSQL server is an old primary"),
    same_timeline=({}, "a has written on the same timeline"),
)
def test_the_conflict_of_a_second_primary_reads_as_a_sentence(changes, clause):
    text, form = eligibility.blocker(standby(role=ServerRole.PRIMARY, **changes))
    assert Reason(ReasonCode.POSTGRESQL, NOT_HERE + text, form).clause.startswith(clause)
