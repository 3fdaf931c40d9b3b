"""What the state file must contain, and so which claims a node vouches for."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    POSITION,
    PRIMARY,
    RECORD,
    SILENT,
    answered,
    cases,
    leader,
    standby,
    vary,
)
from watchdog.resources.postgresql.rules import actions
from watchdog.resources.postgresql.rules.choice import CandidateProfile
from watchdog.resources.postgresql.rules.machine import phases
from watchdog.resources.postgresql.rules.machine.restore import Declared
from watchdog.resources.postgresql.rules.machine.storage import (
    FORK_POLLS,
    is_routine,
    record_to_save,
    wanted_record,
)
from watchdog.resources.postgresql.rules.payload import FallbackReport, KeeperPayload, WalPosition
from watchdog.resources.postgresql.rules.server import KeeperRecord, PrimaryRecord
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy

LATER = PrimaryRecord(6, 7, 3, "c")
OWN = PrimaryRecord(6, 7, 3, "b")
ASKED = standby(coordinator="c", c=answered("c", 0, timeline=3)._replace(record=LATER), a=None)
BLANK = vary(ASKED, stored=KeeperRecord())
ELECTED = standby(epoch=6, coordinator="b", a=None)
CLAIMING = vary(ELECTED, server=PRIMARY, timeline=3, phase=phases.Claiming(6))
DECLARED = vary(CLAIMING, timeline=1, hold={"decision": Declared(RECORD)})
CHOSEN = vary(ELECTED, phase=phases.Chosen(6, phases.Promotion(actions.Promote(6))))
DEPOSED = leader(epoch=0, coordinator=None, server=CRASHED)
RETURNED = vary(DEPOSED, two_node="manual", pair_peer="c", b=None, c={"record": LATER})


def test_the_file_is_written_after_a_change_or_a_write_that_may_have_failed():
    wanted = wanted_record(ASKED)
    assert record_to_save(ASKED) == wanted
    assert record_to_save(vary(ASKED, stored=wanted)) is None
    assert record_to_save(vary(ASKED, stored=wanted, writing=KeeperRecord())) == wanted


@cases(
    ("changes", "is_logged"),
    measurements=({"flushed": POSITION, "lag_mark": POSITION}, False),
    a_new_primary=({"flushed": POSITION, "record": LATER}, True),
)
def test_a_write_is_logged_unless_only_measurements_have_changed(changes, is_logged):
    stored = KeeperRecord(RECORD)
    assert is_routine(stored, stored._replace(**changes)) != is_logged


# --- the primary record


@cases(
    ("state", "record"),
    a_promoted_server=(CLAIMING, OWN),
    still_a_standby=(ELECTED, RECORD),
    a_peer_knows_a_later_timeline=(vary(CLAIMING, c={"record": {"timeline": 4}}), RECORD),
    declared_on_an_old_timeline=(DECLARED, OWN._replace(timeline=1)),
)
def test_the_coordinator_claims_only_an_eligible_primary(state, record):
    assert wanted_record(state).record == record


@cases(
    "state",
    a_later_timeline=ASKED,
    a_running_primary_on_a_new_node=BLANK,
    failover_off_on_a_new_node=vary(BLANK, c={"answered": None, "is_manual": True}),
    a_declared_restore=vary(ASKED, c={"record": {"timeline": 1}, "declared_in": 6}),
    a_reused_timeline_with_a_quorum=vary(
        ASKED, c={"record": {"timeline": 2}, "is_confirmed": True}
    ),
    the_peer_of_a_pair_has_led_alone=RETURNED,
    it_was_declared_with_another_database=vary(
        RETURNED, c={"record": {"system": 8}, "declared_in": 6}
    ),
)
def test_a_node_vouches_for_a_peers_primary(state):
    assert wanted_record(state).record == state.view.payloads["c"].record


@cases(
    "state",
    the_coordinators_keeper_is_silent=vary(ASKED, c=""),
    a_dead_primary_on_a_new_node=vary(BLANK, c={"answered": None}),
    a_reused_timeline=vary(ASKED, c={"record": {"timeline": 2}}),
    an_earlier_epoch=vary(ASKED, c={"record": {"epoch": 4}}),
    hearsay=vary(ASKED, c={"record": {"node": "a"}}),
    a_declaration_that_is_already_recorded=vary(
        ASKED, c={"record": {"timeline": 1}, "declared_in": 5}
    ),
    a_claim_from_before_the_declaration=vary(
        ASKED, c={"record": {"timeline": 1}, "declared_in": 7}
    ),
    another_database=vary(ASKED, c={"record": {"system": 8}, "is_confirmed": True}),
    pair_a_new_node=vary(RETURNED, record=None),
    pair_another_database=vary(RETURNED, c={"record": {"system": 8}, "declared_in": 5}),
    pair_the_same_epoch=vary(RETURNED, c={"record": {"epoch": 5}}),
    pair_hearsay=vary(RETURNED, c={"record": {"node": "a"}}),
)
def test_a_node_does_not_vouch_for_a_doubtful_primary(state):
    assert wanted_record(state).record == state.view.stored.record


@cases(
    ("state", "epoch"),
    declared_and_claimed=(DECLARED, 6),
    an_ordinary_claim=(CLAIMING, 0),
    not_started_yet=(vary(DECLARED, server=CRASHED), 0),
    no_record=(vary(DECLARED, server=CRASHED, record=None), 0),
    reported_by_a_peer=(standby(c={"declared_in": 4}), 4),
)
def test_a_declaration_overrules_other_servers_only_once_it_is_claimed(state, epoch):
    assert wanted_record(state).declared_in == epoch


WAS_STOPPED = standby(is_stopped=True, a={"answered": None})


@cases(
    ("state", "is_stopped"),
    the_own_daemon_stops=(leader(must=True, preparation=1), True),
    no_handover_yet=(leader(must=True), False),
    an_optional_switchover=(leader(preparation=1), False),
    the_own_primary_runs_again=(leader(is_stopped=True), False),
    a_pause=(standby(paused=True), True),
    a_pause_during_a_failover=(standby(paused=True, coordinator="c"), False),
    the_peer_hands_over=(standby(a={"wal_position": WalPosition(2, POSITION)}), True),
    the_peers_daemon_stops=(standby(stopping=("a",)), True),
    a_crash=(standby(a={"answered": None}), False),
    still_down=(WAS_STOPPED, True),
    its_keeper_has_exited=(vary(WAS_STOPPED, a=""), True),
    running_again=(vary(WAS_STOPPED, a=answered("a", 0, RECORD.epoch)), False),
    its_successor_has_crashed=(vary(ASKED, is_stopped=True, c={"answered": None}), False),
    it_may_still_lack_its_start_lock=(leader(is_stopped=True, unlock_notice=1), True),
)
def test_a_planned_stop_is_remembered_until_a_primary_runs_again(state, is_stopped):
    assert wanted_record(state).is_stopped == is_stopped


# --- the commit policy

OLD, NEW = CommitPolicy("b"), CommitPolicy("b, c")
INFORMED = standby(policy=OLD, a={"policy": NEW})


@cases(
    ("state", "policy"),
    the_local_primary=(
        leader(server={"policy": NEW}, policy=OLD, flushed_by=(("b", POSITION),)),
        NEW,
    ),
    a_peers_primary=(INFORMED, NEW),
    it_is_unreachable=(vary(INFORMED, a=None), OLD),
    its_node_reports_on_an_earlier_epoch=(vary(INFORMED, a={"record": {"epoch": 4}}), OLD),
)
def test_the_commit_settings_of_the_recorded_primary_are_kept_for_a_failover(state, policy):
    assert wanted_record(state).policy == policy


ALONE = leader(server={"policy": OLD}, may_fall_back=True, pair={"wants_alone": True})


@cases(
    ("state", "is_alone", "waits"),
    fallen_back=(ALONE, True, False),
    with_its_standby=(vary(ALONE, pair={"wants_alone": False}), False, True),
    no_fallback=(vary(ALONE, may_fall_back=False), True, True),
    failover_off=(vary(ALONE, is_automatic=False), False, True),
    no_list_to_fall_back_from=(vary(ALONE, server={"policy": CommitPolicy()}), True, True),
)
def test_commits_do_not_count_as_synchronous_during_a_fallback(state, is_alone, waits):
    wanted = wanted_record(state)
    assert (wanted.is_alone, wanted.policy.waits) == (is_alone, waits)


@cases("is_automatic", failover_on=True, failover_off=False)
def test_a_primary_with_failover_off_does_not_prepare_for_a_fallback(is_automatic):
    obeys = {"fallback": FallbackReport(0, obeys=True)}
    state = leader(members=("a", "b"), b=obeys, c=None, is_automatic=is_automatic)
    assert wanted_record(state).is_fallback_obeyed == is_automatic


@cases(
    ("peer", "name"),
    renamed=(KeeperPayload(RECORD, profile=CandidateProfile(application_name="new")), "new"),
    its_server_is_down=(KeeperPayload(RECORD, profile=CandidateProfile()), "old"),
    unreachable=(None, "old"),
)
def test_the_last_application_name_of_a_standby_is_remembered(peer, name):
    state = leader(policy=CommitPolicy(aliases=(("b", "old"),)), b=peer)
    assert wanted_record(state).policy.aliases == (("b", name),)


# --- the local server

FORKED = standby(fork=3, timeline=3, is_streaming=False)
UNPROMOTED = vary(FORKED, timeline=2)
RIVAL = standby(server=PRIMARY, timeline=3, polls={"rival_polls": FORK_POLLS})
REPLACED = vary(RETURNED, is_alone=True)
REPLACED_BY_A_QUORUM = vary(DEPOSED, is_alone=True, coordinator="c", c={"record": LATER})


@cases(
    ("state", "fork"),
    before_a_promotion=(CHOSEN, 3),
    before_a_second_promotion=(vary(CHOSEN, fork=2), 2),
    a_promotion_may_still_complete=(vary(UNPROMOTED, pending_promotion=6), 3),
    replay_may_still_reach_it=(vary(UNPROMOTED, is_end_known=False), 3),
    restarted_as_a_standby=(FORKED, 3),
    stopped=(vary(FORKED, server=CRASHED), 3),
    a_second_primary=(RIVAL, 3),
    written_alone_in_a_pair=(REPLACED, 2),
    in_a_pair_that_once_had_a_witness=(vary(REPLACED, fallback_no=1), 2),
    in_a_pair_that_has_grown_since=(REPLACED_BY_A_QUORUM, 2),
)
def test_a_timeline_that_may_lack_commits_is_marked(state, fork):
    assert wanted_record(state).fork == fork


@cases(
    "state",
    confirmed=leader(fork=2, promoted_in=5, promoted_at=90),
    rewound=vary(FORKED, rejoined={"clears_fork": True}),
    never_promoted=UNPROMOTED,
    repaired_by_an_operator=vary(FORKED, is_streaming=True),
    made_a_standby_with_failover_off=vary(FORKED, is_automatic=False),
    chosen_but_not_responding=vary(CHOSEN, server=SILENT),
    promoted_just_before_the_election=vary(RIVAL, polls={"rival_polls": FORK_POLLS - 1}),
    pair_the_peer_has_seen_its_timeline=RETURNED,
    pair_not_replaced=vary(REPLACED, c=KeeperPayload(RECORD)),
    pair_nobody_can_reuse_timeline_1=vary(REPLACED, record={"timeline": 1}),
    a_witness_has_stored_its_timeline=vary(REPLACED_BY_A_QUORUM, fallback_no=1),
)
def test_an_intact_server_is_not_marked_for_a_rewind(state):
    wanted = wanted_record(state)
    assert (wanted.fork, wanted.promoted_in, wanted.promoted_at) == (0, 0, 0)


PROMOTED = vary(FORKED, promoted_in=6, promoted_at=90)


@cases(
    ("state", "position"),
    chosen=(CHOSEN, POSITION),
    the_end_is_not_known_yet=(vary(CHOSEN, is_end_known=False), 0),
    on_the_new_timeline=(PROMOTED, 90),
    no_longer_a_standby=(vary(PROMOTED, server=PRIMARY), 90),
)
def test_a_promotion_is_stored_with_the_end_of_the_old_primarys_wal(state, position):
    wanted = wanted_record(state)
    assert (wanted.promoted_in, wanted.promoted_at) == (6, position)


OVERRULED = vary(ASKED, c={"declared_in": 6})


@cases(
    ("state", "epoch"),
    a_standby=(ASKED, 6),
    the_primary=(CLAIMING, 6),
    a_second_primary=(vary(ASKED, server=PRIMARY, member_in=4), 4),
    a_standby_of_another_database=(vary(BLANK, system=8), 0),
    an_old_primary_after_an_upgrade=(vary(RETURNED, member_in=0), 5),
    overruled=(OVERRULED, 5),
    overruled_and_rewound=(vary(OVERRULED, rejoined={"member_in": 6}), 6),
    overruled_with_failover_off=(vary(OVERRULED, is_automatic=False), 6),
    overruled_then_declared=(vary(DECLARED, member_in=3, declared_in=4), 6),
)
def test_membership_advances_only_for_a_server_with_the_clusters_data(state, epoch):
    assert wanted_record(state).member_in == epoch
