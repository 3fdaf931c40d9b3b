"""When the evidence for a promotion is gained, and when it lapses."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    EPOCH,
    NEXT,
    NOW,
    OLDER,
    POSITION,
    PRIMARY,
    RECORD,
    SHUT_DOWN,
    TIMELINE,
    cases,
    detached,
    elected,
    orphan,
    pair,
    standby,
)
from watchdog.resources.postgresql.rules.actions import (
    NO_DELAY,
    Detach,
    Fetch,
    Follow,
    Promote,
    Rejoin,
    SetApplyDelay,
    StartStandby,
)
from watchdog.resources.postgresql.rules.machine.events import (
    ActionBegun,
    ActionDone,
    ActionFailed,
    AnswersOverdue,
    Consent,
    Polled,
)
from watchdog.resources.postgresql.rules.machine.standby import CatchUp
from watchdog.resources.postgresql.rules.payload import WalPosition

FOLLOW, FETCH = Follow("a", EPOCH), Fetch("c", POSITION)
ENDED = {"answered": None, "wal_position": WalPosition(TIMELINE, POSITION, is_final=True)}


def after(state, event=None):
    return state.standby.after(event or Polled(state.view.poll, NOW), state.view)


@cases("action", follow=FOLLOW, start=StartStandby("a"), rejoin=Rejoin("a"))
def test_a_reported_position_is_void_once_streaming_may_begin(action):
    history = after(elected(has_fetched=True), ActionBegun(action))
    assert (history.detached, history.has_fetched) == (None, False)


@cases("event", done=ActionDone(FETCH), failed=ActionFailed(FETCH, "timeout"))
def test_a_standby_reports_anew_after_any_attempt_to_fetch_wal(event):
    history = after(elected(), event)
    assert (history.detached, history.has_fetched) == (None, True)


@cases(
    ("event", "field", "value"),
    following=(ActionDone(FOLLOW), "receiver", FOLLOW),
    detached=(ActionDone(Detach(NEXT), detached().end), "detached", detached()),
    failed_promotion=(ActionFailed(Promote(NEXT), "disk full"), "failed_ms", NOW),
    silent_peers=(AnswersOverdue(NEXT), "overdue_in", NEXT),
    accepted_loss=(Consent.PROMOTE_STANDBY, "may_lose", RECORD),
)
def test_an_outcome_is_remembered_for_the_failover(event, field, value):
    assert getattr(after(orphan(receiver=None), event), field) == value


@cases(
    ("record", "failed_ms"),
    its_own_primary=(RECORD._replace(node="b"), NOW),
    another_primary=(RECORD, None),
    no_primary=(None, None),
)
def test_a_failed_escalation_counts_only_against_the_server_that_was_promoted(record, failed_ms):
    assert after(orphan(has_escalation_failed=True, record=record)).failed_ms == failed_ms


def test_a_delayed_request_does_not_revive_an_earlier_failover():
    assert elected().standby.asked_in(EPOCH).last_asked == NEXT


@cases(
    ("changes", "receiver"),
    raised_by_the_archive=({"position": POSITION + 9}, detached(position=POSITION + 9)),
    never_lowered=({"position": POSITION - 9}, detached()),
    not_raised_by_streaming=({"position": POSITION + 9, "is_streaming": True}, detached()),
    not_raised_on_another_timeline=({"position": POSITION + 9, "timeline": 3}, detached()),
    void_after_a_crash=({"server": CRASHED}, None),
    void_after_a_promotion=({"server": PRIMARY}, None),
)
def test_the_reported_position_follows_the_server(changes, receiver):
    assert after(elected(**changes)).receiver == receiver


@cases(
    ("value", "stored", "is_restored"),
    restored=("1h", "1h", True),
    suspended=(NO_DELAY, "1h", False),
    erased=("1h", "", False),
)
def test_a_restored_delay_is_remembered_until_the_state_file_drops_it(value, stored, is_restored):
    history = after(standby(suspended_delay=stored), ActionDone(SetApplyDelay(value)))
    assert history.is_delay_restored is is_restored


@cases(
    ("primary", "since_ms"),
    waiting=({"lacks_standbys": True}, 1),
    served=({}, None),
    lost=(None, None),
)
def test_hanging_commits_are_timed_only_while_the_primary_reports_them(primary, since_ms):
    assert after(standby(a=primary, lacking_ms=1)).lacking_ms == since_ms


@cases(
    ("changes", "seen"),
    running=({}, RECORD),
    not_without_the_lease=({"coordinator": None}, None),
    not_while_down=({"a": ENDED}, None),
    not_before_it_is_recorded=({"record": None}, None),
)
def test_a_standby_vouches_only_for_a_primary_that_it_saw_leading(changes, seen):
    assert after(standby(seen_leading=None, **changes)).seen_leading == seen


@cases(
    ("state", "restored"),
    reported=(standby(a={"is_restored": True}), RECORD),
    unreachable=(orphan(restored=RECORD), RECORD),
    withdrawn=(standby(restored=RECORD), None),
)
def test_a_restore_of_the_primary_is_remembered_until_its_node_withdraws_it(state, restored):
    assert after(state).restored == restored


def test_an_accepted_loss_lapses_when_the_primary_of_a_pair_is_back():
    assert after(pair(orphan(may_lose=RECORD))).may_lose == RECORD
    assert after(pair(standby(may_lose=RECORD))).may_lose is None


@cases(
    "state",
    received_the_shutdown_checkpoint=standby(a=ENDED),
    primary_has_resigned_since=orphan(has_all_of=RECORD, a={}),
    primary_has_left_since=orphan(has_all_of=RECORD),
)
def test_a_standby_knows_that_it_has_all_wal(state):
    assert after(state).has_all_of == RECORD


@cases(
    "state",
    one_byte_is_missing=standby(a=ENDED, position=POSITION - 1),
    other_timeline=standby(a=ENDED, timeline=1),
    end_is_of_another_epoch=standby(a=ENDED | {"record": OLDER}),
    primary_still_writes=standby(a={"wal_position": WalPosition(TIMELINE, POSITION)}),
    primary_runs_again=standby(has_all_of=RECORD),
    proof_is_for_an_earlier_primary=orphan(has_all_of=OLDER),
    standby_has_crashed=orphan(has_all_of=RECORD, server=CRASHED),
)
def test_a_standby_does_not_claim_to_have_all_wal(state):
    assert after(state).has_all_of is None


@cases(
    ("before", "state", "may_be_stale"),
    caught_up=(CatchUp(), standby(reached=POSITION), False),
    still_behind=(CatchUp(), standby(reached=POSITION + 1), True),
    fell_behind_later=(CatchUp(1, 1), standby(reached=POSITION + 1), False),
    started_without_a_primary=(CatchUp(), orphan(reached=POSITION), True),
    went_back_between_polls=(CatchUp(POSITION + 1, 1), orphan(), True),
    crashed=(CatchUp(1, 1), standby(server=CRASHED), True),
    shut_down=(CatchUp(1, 1), standby(server=SHUT_DOWN), True),
)
def test_a_restarted_standby_may_be_stale_until_it_has_caught_up(before, state, may_be_stale):
    assert before.after(state.view).may_be_stale == may_be_stale
