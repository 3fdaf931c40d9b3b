"""What a keeper concludes from its state file, the election and its peers."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    NOW,
    PRIMARY,
    RECORD,
    cases,
    leader,
    standby,
    vary,
)
from watchdog.observation import Unknown
from watchdog.resources.postgresql.rules import payload
from watchdog.resources.postgresql.rules.choice import CandidateProfile, Drawback
from watchdog.resources.postgresql.rules.payload import (
    NO_RECORD,
    KeeperPayload,
    PairReport,
    WalPosition,
)
from watchdog.resources.postgresql.rules.server import KeeperRecord, PrimaryRecord
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy, KnownLists

LATER = PrimaryRecord(6, 7, 3, "c")


def test_only_the_coordinator_has_an_epoch_and_is_asked_for_a_handover():
    leading, follower = leader(preparation=3).view, standby().view
    assert (leading.leads, leading.epoch, leading.handover_request) == (True, 5, 3)
    assert (follower.leads, follower.epoch, follower.handover_request) == (False, None, None)


def test_data_that_the_latest_poll_could_not_read_is_not_relied_on():
    assert standby().view.is_readable
    assert not standby(poll={"unreadable": Unknown("pg_control", "I/O error")}).view.is_readable


def test_a_primary_must_be_claimed_anew_in_each_epoch():
    assert leader().view.has_claimed
    assert not leader(epoch=6).view.has_claimed
    assert not leader(record=None).view.has_claimed


def test_a_server_is_a_member_once_it_has_been_the_primary_or_a_standby():
    assert standby().view.was_member
    assert leader(member_in=0).view.was_member
    assert not standby(member_in=0).view.was_member
    assert not standby(stored=KeeperRecord()).view.was_member


def test_a_keeper_learns_which_peer_an_operator_has_declared_the_primary():
    assert standby().view.declared_peer is None
    assert standby(c={"is_declared": True}).view.declared_peer == "c"


RIVAL = standby(server=PRIMARY)


@cases(
    "state",
    no_primary_is_recorded=vary(RIVAL, record=None),
    it_is_the_coordinators=leader(),
    the_recorded_primary_does_not_lead=vary(RIVAL, coordinator="c"),
    it_is_a_standby=standby(),
    it_has_an_unrelated_database=vary(RIVAL, system=8),
)
def test_a_server_is_not_stopped_as_a_second_primary_if(state):
    assert RIVAL.view.is_second_primary
    assert not state.view.is_second_primary


def test_a_timer_runs_from_the_first_poll_until_its_condition_ends():
    view = leader().view
    assert [view.since(start, holds=True) for start in (None, 0, 5)] == [NOW, NOW, 5]
    assert view.since(5, holds=False) is None
    assert view.has_lasted(NOW - 10, 10)
    assert not view.has_lasted(NOW - 9, 10)
    assert not view.has_lasted(None, 0)


def test_a_standby_awaits_only_the_position_that_the_coordinator_asks_for():
    asked = standby(a={"wal_position": WalPosition(2, 100)})
    assert asked.view.awaited_position == WalPosition(2, 100)
    assert vary(asked, coordinator=None).view.awaited_position is None


def test_the_progress_of_a_standby_of_another_primary_does_not_count():
    state = leader(b={"pair": PairReport(streamed=100)})
    assert state.view.peer_report.streamed == 100
    assert vary(state, b={"record": LATER}).view.peer_report is None


def test_an_added_server_does_not_hide_the_progress_of_the_standby():
    state = leader(b={"pair": PairReport(streamed=100)}, c={"pair": PairReport()})
    assert state.view.peer_report.streamed == 100


def test_the_primarys_commit_settings_overrule_the_local_ones():
    state = standby(server={"policy": CommitPolicy("a")})
    assert state.view.policy.names == "a"
    assert vary(state, policy=CommitPolicy("c")).view.policy.names == "c"


LISTED = leader(
    server={"policy": CommitPolicy("b")},
    policy=CommitPolicy("b, c"),
    b={"policy": CommitPolicy("b, c")},
)


@cases(
    ("state", "known"),
    a_quorum_has_it=(LISTED, KnownLists("b", "b, c")),
    no_record=(vary(LISTED, record=None), KnownLists()),
    another_primary=(vary(LISTED, record=LATER), KnownLists()),
    not_on_the_local_disk=(vary(LISTED, policy=None), KnownLists()),
    the_peer_has_the_old_list=(vary(LISTED, b={"policy": {"names": "b"}}), KnownLists("b")),
    the_peer_has_another_epoch=(vary(LISTED, b={"record": {"epoch": 4}}), KnownLists("b")),
    too_few_peers=(vary(LISTED, need=3), KnownLists("b")),
    one_node_of_a_pair=(vary(LISTED, need=1, b=None, c=None), KnownLists("b")),
)
def test_a_standby_list_counts_as_stored_only_if_a_failover_would_find_it(state, known):
    assert state.view.known_lists == known


@cases(
    ("profile", "delayed"),
    no_delay=(CandidateProfile(application_name="c"), set()),
    application_name=(CandidateProfile(Drawback.DELAYED, "Late"), {"late"}),
    its_server_is_down=(CandidateProfile(Drawback.DELAYED), {"c"}),
)
def test_a_delayed_standby_is_known_by_the_name_that_a_list_would_use(profile, delayed):
    assert vary(LISTED, c={"profile": profile}).view.known_lists.delayed == delayed


@cases(
    ("state", "is_fork"),
    an_ordinary_standby=(standby(), False),
    an_unconfirmed_timeline=(standby(fork=2), True),
    without_any_record=(standby(stored=KeeperRecord(fork=2), a=None, c=None), True),
    the_latest_record_names_it=(leader(fork=2), False),
    another_was_declared_since=(standby(a={"declared_in": 6}), True),
    a_member_since_the_declaration=(standby(a={"declared_in": 5}), False),
    promoted_since_the_declaration=(standby(a={"declared_in": 6}, promoted_in=7), False),
    a_new_clone=(standby(a={"declared_in": 6}, member_in=0), False),
)
def test_a_server_may_have_diverged_after_a_promotion_or_a_declaration(state, is_fork):
    assert state.view.is_fork == is_fork


def test_one_node_that_remembers_the_planned_stop_of_the_last_primary_suffices():
    assert not standby().view.is_stopped
    assert standby(c={"is_stopped": True}).view.is_stopped
    assert not standby(c={"is_stopped": True, "record": {"epoch": 4}}).view.is_stopped


UNCONFIRMED = standby(a={"is_confirmed": False}, need=3, c=None)


@cases(
    ("state", "is_led"),
    too_few_have_stored_it=(UNCONFIRMED, False),
    it_reports_its_confirmation=(vary(UNCONFIRMED, a={"is_confirmed": True}), True),
    confirmed_in_another_epoch=(
        vary(UNCONFIRMED, a={"is_confirmed": True, "record": {"epoch": 6}}),
        False,
    ),
    a_quorum_echoes_it=(vary(UNCONFIRMED, c=KeeperPayload(RECORD)), True),
    no_record=(standby(record=None), False),
    unreachable=(standby(a=None), False),
    its_server_is_down=(standby(a={"answered": None}), False),
    it_has_failover_off=(standby(a={"answered": None, "is_manual": True}), True),
)
def test_only_a_running_and_confirmed_primary_is_followed(state, is_led):
    assert state.view.is_led == is_led


NEW = standby(stored=KeeperRecord(), a=NO_RECORD, c=NO_RECORD)


@cases(
    "state",
    this_node_remembers_a_primary=vary(NEW, record=RECORD),
    the_keepers_are_no_quorum=vary(NEW, need=4),
    a_server_is_unreachable=vary(NEW, c=None),
    a_keeper_has_not_reported=vary(NEW, c=""),
    a_server_was_promoted_by_hand=vary(NEW, c=payload.without_record(3)),
)
def test_a_cluster_is_not_taken_for_new_if(state):
    assert NEW.view.is_new_cluster
    assert not state.view.is_new_cluster


def test_a_primary_counts_as_running_only_while_its_node_says_so():
    assert standby().view.has_primary(RECORD)
    assert not standby(a=None).view.has_primary(RECORD)
    assert not standby(a={"answered": None}).view.has_primary(RECORD)


@cases(
    "state",
    it_is_a_primary=RIVAL,
    it_has_another_database=standby(system=8),
    it_is_on_an_earlier_timeline=standby(timeline=1),
    its_timeline_only_has_the_same_id=standby(fork=2),
)
def test_a_server_is_no_standby_of_the_primary_if(state):
    assert standby().view.is_standby_on(RECORD)
    assert not state.view.is_standby_on(RECORD)
