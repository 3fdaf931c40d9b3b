"""Who reports a WAL position in a failover, and which evidence permits a promotion."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    EPOCH,
    HELD,
    NEXT,
    NOW,
    OLDER,
    POSITION,
    PROMOTION,
    RECORD,
    REPLAYING,
    REREADING,
    SILENT,
    STANDBY,
    TIMELINE,
    UNREADABLE,
    answered,
    asked,
    cases,
    detached,
    elected,
    leader,
    orphan,
    pair,
    standby,
    successor,
)
from tests.unit.watchdog.resources.postgresql.rules.machine.test_disks import KEEPER_DOWN
from watchdog.resources.postgresql.rules.actions import Detach, Fetch, Follow
from watchdog.resources.postgresql.rules.choice import CandidateChoice, Drawback
from watchdog.resources.postgresql.rules.machine import selection
from watchdog.resources.postgresql.rules.machine.pair_proof import PairProof
from watchdog.resources.postgresql.rules.machine.phases import Abandoning, Promoted
from watchdog.resources.postgresql.rules.payload import NO_RECORD, DetachedState, PairReport, Token
from watchdog.resources.postgresql.rules.server import STALLED_MS, ReplayState
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy
from watchdog.status.postgresql import Unattended

SYNCHRONOUS = CommitPolicy("ANY 1 (b, c)")
OWN = RECORD._replace(node="b")
ALONE = PairReport(is_alone=True)
NO_KEEPER = {"answered": None, "published": KEEPER_DOWN}
RESTARTED = {"is_stopped": True, "seen_leading": None}
"""All nodes were stopped on purpose, and this one has started again."""


def promised(state, **changes):
    """Return `state` in a pair whose primary has promised not to run alone."""
    report = PairReport(echo=Token("run of b", NOW), promise_ms=60_000)
    return pair(state, proof=PairProof((RECORD, report)), **changes)


@cases(
    "state",
    in_the_next_epoch=successor(),
    after_its_own_promotion=successor(fork=TIMELINE, phase=Promoted(NEXT, PROMOTION)),
)
def test_the_successor_of_a_switchover_needs_no_selection(state):
    assert selection.is_successor(state)
    assert selection.failover_epoch(state) is None


@cases(
    "state",
    not_elected=successor(epoch=0),
    no_primary_is_known=successor(record=None, a=None, c=None),
    was_itself_the_last_primary=successor(record=OWN),
    another_primary_came_in_between=successor(inherited=EPOCH - 1),
    epoch_is_not_later=successor(epoch=EPOCH),
    has_diverged=successor(fork=TIMELINE),
    a_later_primary_may_be_forgotten=successor(a=None, c=NO_RECORD),
)
def test_a_past_switchover_does_not_prove_that_the_standby_has_all_wal(state):
    assert not selection.is_successor(state)


@cases(
    "state",
    elected_without_a_primary=elected(),
    coordinator_asks=orphan(coordinator="c", c={"asks_in": NEXT}),
    coordinator_has_answered=orphan(coordinator="c", c=answered("c")),
    coordinator_has_resigned=orphan(last_asked=NEXT),
    only_a_peer_was_asked=orphan(c=answered("c")),
)
def test_a_standby_takes_part_in_a_failover(state):
    assert selection.failover_epoch(state) == NEXT


@cases(
    "state",
    on_the_primary=leader(),
    coordinator_has_a_primary=standby(),
    coordinator_has_not_reported=standby(a=None, last_asked=NEXT),
    last_failover_has_finished=orphan(last_asked=EPOCH),
    primary_still_runs=standby(coordinator=None, last_asked=NEXT),
    no_primary_is_known=orphan(record=None, c=None, last_asked=NEXT),
)
def test_streaming_is_not_interrupted_without_a_failover(state):
    assert selection.failover_epoch(state) is None
    assert selection.due_detach(state) is None


@cases(
    ("state", "epoch"),
    still_receiving=(elected(receiver=None), NEXT),
    detached_for_an_earlier_epoch=(elected(receiver=detached(EPOCH)), NEXT),
    its_answer_replaces_the_request=(elected(), None),
    not_without_a_standby=(elected(receiver=None, server=CRASHED), None),
    not_with_restored_data=(elected(receiver=None, hold=HELD), None),
    not_unless_elected=(asked(receiver=None), None),
)
def test_the_coordinator_asks_its_peers_while_it_detaches(state, epoch):
    assert selection.request_to_peers(state) == epoch


@cases(
    ("state", "action"),
    still_receiving=(elected(receiver=None), Detach(NEXT)),
    again_in_a_new_epoch=(elected(receiver=detached(EPOCH)), Detach(NEXT)),
    again_at_the_real_end=(elected(receiver=detached(is_end_known=False)), Detach(NEXT)),
    not_while_replay_seeks_the_end=(
        elected(receiver=detached(is_end_known=False), is_end_known=False),
        None,
    ),
    not_twice=(elected(), None),
)
def test_a_standby_is_detached_until_its_position_is_final(state, action):
    assert selection.due_detach(state) == action


@cases(
    ("state", "drawback"),
    healthy=(standby(), Drawback.NONE),
    large_backlog=(standby(**REPLAYING), Drawback.SLOW),
    provider_fails=(standby(provider_fails=True), Drawback.SLOW),
    paused=(standby(replay=ReplayState.PAUSED), Drawback.PAUSED),
    recent_failure=(standby(failed_ms=NOW - selection.FAILURE_MS + 1), Drawback.FAILED),
    old_failure=(standby(failed_ms=NOW - selection.FAILURE_MS), Drawback.NONE),
    delayed=(standby(apply_delay="1h"), Drawback.DELAYED),
    delay_is_suspended=(standby(suspended_delay="1h"), Drawback.DELAYED),
    drained=(standby(eligible=False), Drawback.INELIGIBLE),
    refuses_clients=(standby(why="too many connections"), Drawback.INELIGIBLE),
    stalled_disk=(standby(disk={"stalled_ms": STALLED_MS}), Drawback.INELIGIBLE),
    stalled_disk_once_elected=(elected(disk={"stalled_ms": STALLED_MS}), Drawback.NONE),
    unreadable_data=(standby(unreadable=UNREADABLE), Drawback.INELIGIBLE),
)
def test_peers_learn_why_to_prefer_another_standby(state, drawback):
    assert selection.profile(state).drawbacks == drawback


@cases(
    ("server", "name"),
    by_default=(STANDBY, "b"),
    configured=({"policy": {"application_name": "two"}}, "two"),
    not_guessed_while_down=(CRASHED, ""),
)
def test_peers_learn_the_name_under_which_a_standby_confirms_commits(server, name):
    assert selection.profile(standby(server=server)).application_name == name


@cases(("record", "can_fetch"), latest=(RECORD, True), outdated=(OLDER, False))
def test_only_a_node_that_has_stored_the_last_primary_transfers_its_timeline(record, can_fetch):
    assert selection.profile(standby(record=record)).can_fetch_timeline == can_fetch


@cases(
    ("state", "epoch"),
    down=(elected(server=CRASHED), NEXT),
    down_and_never_asked=(standby(server=CRASHED), EPOCH),
    promotion_could_still_complete=(elected(phase=Abandoning(NEXT)), NEXT),
    end_of_wal_is_unknown=(elected(receiver=detached(is_end_known=False)), NEXT),
)
def test_a_server_that_cannot_be_promoted_says_so(state, epoch):
    assert selection.own_answer(state) == DetachedState(epoch, None)


def test_a_standby_gives_no_position_while_it_can_confirm_commits():
    assert selection.own_answer(elected(receiver=Follow("a", EPOCH))) is None


@cases(
    ("state", "position", "was_there"),
    running_primary=(leader(), 0, True),
    saw_the_primary=(elected(), POSITION, True),
    saw_only_an_earlier_one=(elected(seen_leading=OLDER), POSITION, False),
    knows_no_primary=(elected(record=None, seen_leading=None), POSITION, False),
)
def test_an_answer_shows_whether_the_node_can_judge_the_loss(state, position, was_there):
    answer = selection.own_answer(state).answer
    assert (answer.position, answer.was_there) == (position, was_there)


@cases(("lag", "lost"), behind=(30, 30), level=(0, None), ahead=(-30, None))
def test_an_accepted_loss_overrules_the_selection_and_is_never_reported_as_zero(lag, lost):
    state = elected(may_lose=RECORD, reached=POSITION + lag, c=answered("c", POSITION + 1))
    assert selection.choice(state) == CandidateChoice(
        "b", "an operator has accepted the loss", lost
    )


@cases(
    "state",
    no_primary_is_known=elected(record=None, c=None),
    still_receiving=elected(receiver=None),
    peer_has_not_answered=asked(c={"answered": None}),
    answer_is_from_an_earlier_epoch=elected(c=answered("c", epoch=EPOCH)),
    only_an_earlier_wait_timed_out=elected(c={"answered": None}, overdue_in=EPOCH),
    coordinator_is_slow=asked(c={"answered": None, "asks_in": NEXT}, overdue_in=NEXT),
    restart_on_the_coordinator=elected(c={"answered": None}, **RESTARTED),
    restart_with_the_last_primary=asked(a={}, **RESTARTED),
    peer_of_a_pair_may_yet_send_a_proof=pair(elected(a={}, overdue_in=NEXT)),
)
def test_nobody_is_chosen_while_answers_are_missing(state):
    assert selection.choice(state) is None
    assert selection.due_fetch(state) is None
    assert selection.due_promotion(state) is None


@cases(
    ("state", "why"),
    primary_was_restored=(elected(a={"is_restored": True}), "a: its data has been restored"),
    restored_primary_is_unreachable=(elected(restored=RECORD), "a: its data has been restored"),
    standby_was_restored_during_a_stop=(
        elected(c={"is_restored": True}, **RESTARTED),
        "c: its data",
    ),
    two_were_restored=(
        elected(c={"is_restored": True}, a={"is_restored": True}, **RESTARTED),
        "a: its data",
    ),
    peer_has_lost_its_state=(elected(c=NO_RECORD), "a, c: too few nodes remember"),
    own_state_was_lost=(elected(record=None), "a, b: too few nodes remember"),
    restart_without_the_last_primary=(asked(c={"answered": None}, **RESTARTED), "a"),
    silent_synchronous_standby=(
        elected(c={"answered": None}, overdue_in=NEXT, policy=SYNCHRONOUS),
        "c or a",
    ),
    only_a_witness_knows_the_policy=(elected(c=None, w={"policy": SYNCHRONOUS}), "c or a"),
    pair_without_a_promise=(pair(elected()), "a: it may have accepted writes"),
    primary_ran_alone=(
        pair(elected(a={"pair": ALONE}, overdue_in=NEXT)),
        "a: it may have accepted writes",
    ),
    former_primary_of_a_pair=(pair(elected(record=OWN)), "a: a may have been promoted"),
)
def test_a_failover_waits_for_a_node_that_may_have_better_data(state, why):
    choice = selection.choice(state)
    assert choice.node is None
    assert choice.why.startswith(f"waits for {why}")
    assert selection.due_fetch(state) is None


@cases(
    ("state", "node"),
    first_among_equals=(elected(), "b"),
    peer_is_ahead=(elected(c=answered("c", POSITION + 1)), "c"),
    peer_is_unreachable=(elected(c=None), "b"),
    peer_is_down=(elected(c={"answered": DetachedState(NEXT, None)}), "b"),
    peer_is_silent_for_too_long=(elected(c={"answered": None}, overdue_in=NEXT), "b"),
    own_server_is_silent_for_too_long=(
        asked(server=SILENT, last_asked=EPOCH, overdue_in=NEXT),
        "c",
    ),
    only_a_standby_was_restored=(elected(c={"is_restored": True}, seen_leading=None), "b"),
    former_primary_is_held=(elected(c={"is_restored": True, "is_split": True}, **RESTARTED), "b"),
    stop_was_witnessed=(elected(c={"is_restored": True}, is_stopped=True), "b"),
    policy_is_of_an_earlier_primary=(
        elected(c=None, w={"record": OLDER._replace(timeline=1), "policy": SYNCHRONOUS}),
        "b",
    ),
    pair_with_a_promise=(promised(elected()), "b"),
    peer_of_a_pair_is_back=(pair(elected(a=answered("a", POSITION + 1))), "a"),
    peer_has_no_keeper=(elected(c=NO_KEEPER), "b"),
    keeper_died_while_asking=(asked(c=NO_KEEPER | {"asks_in": NEXT}), "b"),
    primary_has_no_keeper=(elected(a={"unattended": Unattended.STOPPED}), "b"),
    wal_was_fetched=(elected(has_fetched=True), "b"),
    own_replay_may_yet_reach_the_flushed_wal=(
        asked(
            receiver=detached(is_end_known=False),
            flushed=POSITION + 1,
            policy=CommitPolicy("ANY 2 (b, c)"),
        ),
        "c",
    ),
)
def test_a_failover_chooses_among_the_answers(state, node):
    assert selection.choice(state).node == node


@cases(
    ("peer", "node"),
    same_wal=(answered("a", profile={"drawbacks": Drawback.INELIGIBLE}), "b"),
    not_from_another_timeline=(answered("a", timeline=1), None),
    not_while_it_is_a_primary=(answered("a", 0, is_fork=True), None),
    not_if_it_has_more=(answered("a", POSITION + 1, is_fork=True), None),
)
def test_a_primary_that_ran_alone_is_replaced_by_a_standby_with_all_its_wal(peer, node):
    assert selection.choice(pair(elected(a=peer), a={"pair": ALONE})).node == node


@cases(
    "state",
    three_nodes=orphan(policy=SYNCHRONOUS),
    peer_is_reachable=pair(orphan(a={})),
    loss_is_accepted=pair(orphan(may_lose=RECORD)),
    after_a_switchover=pair(orphan(inherited=EPOCH)),
    promise_holds=promised(orphan()),
    selection_judges_the_lag=promised(elected(), lag_max=0, position=POSITION - 1),
    lag_is_not_known_yet=promised(orphan(is_end_known=False), lag_max=0, position=POSITION - 1),
)
def test_a_standby_may_seek_election(state):
    assert selection.blocker_without_peer(state, RECORD) is None


@cases(
    ("state", "why"),
    no_promise=(pair(orphan()), "may have accepted writes"),
    lags_too_far=(promised(orphan(), lag_max=0, position=POSITION - 9), "b lacks 9 bytes"),
    lag_is_unmeasured=(promised(orphan(), lag_max=0, is_reached_outdated=True), "any amount"),
    peer_lacks_its_start_lock=(promised(orphan(), unlock_notice=NOW), "could be started"),
)
def test_a_standby_that_could_not_be_promoted_does_not_fence_its_peer(state, why):
    assert why in selection.blocker_without_peer(state, RECORD).text


DRAINED_AHEAD = answered("c", POSITION + 1, profile={"drawbacks": Drawback.INELIGIBLE})


@cases(
    ("state", "action"),
    idle=(elected(c=DRAINED_AHEAD), Fetch("c", POSITION + 1)),
    rereading_a_torn_record=(elected(c=DRAINED_AHEAD, **REREADING), Fetch("c", POSITION + 1)),
    not_before_replay_ends=(elected(c=DRAINED_AHEAD, **REPLAYING), None),
    not_from_itself=(asked(eligible=False, c=answered("c", POSITION - 1)), None),
    stalled_disk=(elected(c=DRAINED_AHEAD._replace(is_stalled=True)), Fetch("c", POSITION + 1)),
    keeper_died_after_its_answer=(
        elected(c=answered("c", POSITION + 1)._replace(published=KEEPER_DOWN)),
        Fetch("c", POSITION + 1),
    ),
    beside_a_node_of_version_0_2=(
        elected(c=DRAINED_AHEAD, a=answered("a", timeline=1, profile=None)),
        Fetch("c", POSITION + 1),
    ),
    last_primary_ran_alone=(
        elected(
            a=answered("a", POSITION + 1, profile={"drawbacks": Drawback.INELIGIBLE}),
            c=None,
            fallback_no=1,
        ),
        Fetch("a", POSITION + 1),
    ),
)
def test_wal_is_fetched_from_a_standby_that_cannot_lead(state, action):
    assert selection.due_fetch(state) == action


@cases(
    "state",
    not_elected=asked(),
    restored_data=elected(hold=HELD),
    too_few_keepers_run=elected(c=""),
    position_is_from_an_earlier_epoch=elected(epoch=NEXT + 1),
    peer_is_ahead=elected(c=answered("c", POSITION + 1)),
)
def test_a_standby_is_not_promoted(state):
    assert selection.due_promotion(state) is None


@cases(
    ("state", "is_promoted"),
    both_reports_are_current=(successor(c=NO_RECORD), True),
    only_the_old_report_has_a_record=(successor(c=NO_RECORD, unreported=("a",)), False),
    only_the_current_report_has_a_record=(successor(c=NO_RECORD, unreported=("c",)), True),
    both_have_a_record=(successor(unreported=("a",)), True),
    both_are_old=(successor(unreported=("a", "c")), False),
)
def test_a_report_from_before_the_election_does_not_vouch_for_the_last_primary(state, is_promoted):
    assert (selection.due_promotion(state) is not None) == is_promoted


@cases(
    ("state", "lost"),
    switchover=(successor(), 0),
    switchover_with_an_epoch_in_between=(successor(epoch=NEXT + 1), None),
    the_same_with_synchronous_commits=(successor(epoch=NEXT + 1, policy=SYNCHRONOUS), 0),
    asynchronous_failover=(elected(), None),
    synchronous_failover=(elected(policy=SYNCHRONOUS), 0),
    known_lag=(elected(reached=POSITION + 9), 9),
    earlier_promotion_was_unconfirmed=(
        elected(record=OWN, fork=TIMELINE, policy=SYNCHRONOUS),
        None,
    ),
)
def test_a_promotion_reports_no_loss_only_with_a_proof(state, lost):
    action = selection.due_promotion(state)
    assert (action.epoch, action.lost) == (state.view.epoch, lost)


@cases(
    ("state", "is_assumed"),
    switchover=(successor(policy=SYNCHRONOUS), False),
    epoch_in_between=(successor(epoch=NEXT + 1, policy=SYNCHRONOUS), True),
    failover=(elected(policy=SYNCHRONOUS), True),
)
def test_only_the_end_of_the_wal_rules_out_commits_that_did_not_wait(state, is_assumed):
    assert selection.due_promotion(state).assumes_policy == is_assumed


@cases(
    ("state", "names"),
    node_names=(successor(policy=SYNCHRONOUS), 'ANY 1 ("a", c)'),
    application_names=(
        successor(
            policy=CommitPolicy("two", application_name="one"),
            server={"policy": {"application_name": "two"}},
        ),
        '"one"',
    ),
    not_from_an_unknown_policy=(successor(), None),
    not_from_an_unseen_primary=(
        successor(policy=SYNCHRONOUS, seen_leading=OLDER, server={"policy": {"names": "c"}}),
        None,
    ),
    instead_of_an_empty_list=(successor(policy=SYNCHRONOUS, seen_leading=None), 'ANY 1 ("a", c)'),
    not_from_an_unseen_asynchronous_primary=(
        successor(policy=CommitPolicy(), seen_leading=None),
        None,
    ),
    from_a_peer_if_it_has_missed_the_change=(
        elected(policy=CommitPolicy(), c=answered("c")._replace(policy=SYNCHRONOUS)),
        'ANY 1 ("a", c)',
    ),
    from_a_peer_instead_of_clearing_its_own=(
        successor(
            policy=CommitPolicy(), server={"policy": {"names": "c"}}, c={"policy": SYNCHRONOUS}
        ),
        'ANY 1 ("a", c)',
    ),
    from_a_peer_if_the_primarys_node_has_an_older_record=(
        successor(
            policy=CommitPolicy(),
            a={"policy": CommitPolicy(), "record": OLDER._replace(timeline=TIMELINE - 1)},
            c={"policy": SYNCHRONOUS},
        ),
        'ANY 1 ("a", c)',
    ),
    not_from_a_peer_if_it_has_a_list=(
        elected(policy=CommitPolicy("c"), c=answered("c")._replace(policy=SYNCHRONOUS)),
        "c",
    ),
    not_from_a_peer_if_the_primary_itself_reports_none=(
        successor(policy=CommitPolicy(), a={"policy": CommitPolicy()}, c={"policy": SYNCHRONOUS}),
        "",
    ),
    not_from_its_own_earlier_run=(
        elected(
            policy=SYNCHRONOUS, seen_leading=None, record=OWN, c=answered("c")._replace(record=OWN)
        ),
        None,
    ),
    not_without_a_record=(successor(policy=SYNCHRONOUS, seen_leading=None, record=None), None),
)
def test_the_new_primary_inherits_the_synchronous_standbys(state, names):
    assert selection.due_promotion(state).names == names


@cases(
    ("waits", "lag_max", "node", "lost"),
    beyond_the_limit=(False, 499, None, None),
    within_the_limit=(False, 500, "b", 500),
    never_acknowledged=(True, 499, "b", 0),
)
def test_the_wal_of_a_stuck_standby_still_counts_as_lag(waits, lag_max, node, lost):
    ahead = answered("c", POSITION + 500, profile={"drawbacks": Drawback.INELIGIBLE})
    state = elected(
        c=ahead._replace(is_stalled=True),
        stored={"policy": CommitPolicy("ANY 2 (b, c)", waits)},
        has_fetched=True,
        lag_max=lag_max,
    )
    chosen = selection.choice(state)
    assert (chosen.node, chosen.lost) == (node, lost)


@cases(("peer", "is_possible"), remembers=({}, False), has_lost_its_state=(NO_RECORD, True))
def test_a_later_primary_is_possible_unless_a_quorum_remembers_the_last_one(peer, is_possible):
    assert selection.may_have_rival(orphan(c=peer), RECORD) == is_possible
