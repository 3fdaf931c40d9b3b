"""When queries, a pause or a delay on a standby must give way to WAL replay."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    EPOCH,
    NEXT,
    NOW,
    POSITION,
    PROMOTION,
    RECORD,
    TIMELINE,
    answered,
    asked,
    cases,
    detached,
    elected,
    promoting,
    standby,
    successor,
    vary,
)
from watchdog.resources.postgresql.rules.actions import (
    NO_DELAY,
    ResumeReplay,
    SetApplyDelay,
    TerminateQueries,
)
from watchdog.resources.postgresql.rules.choice import CandidateProfile, Drawback
from watchdog.resources.postgresql.rules.machine import replay
from watchdog.resources.postgresql.rules.machine.phases import Chosen
from watchdog.resources.postgresql.rules.machine.replay import LACKING_MS, Urgency
from watchdog.resources.postgresql.rules.payload import DetachedState, WalPosition
from watchdog.resources.postgresql.rules.server import ReplayState
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy

DELAYED = {"replay": ReplayState.DELAYED, "apply_delay": "1h"}
AHEAD = answered("c", POSITION + 1)


def needed(**changes):
    """A standby that does not stream, although the primary's commits have been waiting for it."""
    state = standby(policy=CommitPolicy("B, c"), is_streaming=False, lacking_ms=NOW - LACKING_MS)
    return vary(state, **changes)


def restarted(**changes):
    """A standby that has yet to find the end of its WAL, in a failover without other candidates."""
    state = elected(receiver=detached(is_end_known=False), is_end_known=False, w={})
    return vary(vary(state, c={"answered": DetachedState(NEXT, None)}), **changes)


def checking(**changes):
    """A delayed standby whose promotion must first read the role defaults at the end of its WAL."""
    return promoting(Chosen, policy=CommitPolicy("b"), lag_max=0, apply_delay="1h", **changes)


@cases(
    "state",
    successor=successor(phase=Chosen(NEXT, PROMOTION)),
    chosen=elected(),
    must_fetch_wal=elected(
        c=answered("c", POSITION + 1, profile={"drawbacks": Drawback.INELIGIBLE})
    ),
    may_have_confirmed_commits=restarted(policy=CommitPolicy("b"), seen_leading=None),
    saw_the_primary=restarted(),
    lagging_peer_saw_the_primary=restarted(seen_leading=None, c=answered("c", 1), lag_max=0),
    commits_wait_for_streaming=needed(),
    commits_wait_for_replay=needed(is_streaming=True, policy={"awaits_replay": True}),
    listed_by_wildcard=needed(policy={"names": "*"}),
    listed_by_application_name=needed(
        policy={"names": "two"}, server={"policy": {"application_name": "Two"}}
    ),
)
def test_a_pause_is_overridden_if_the_cluster_cannot_commit_otherwise(state):
    assert replay.urgency(state) is Urgency.REQUIRED


@cases(
    "state",
    answers_are_missing=elected(receiver=None),
    peer_is_chosen=elected(c=AHEAD),
    peer_must_fetch_wal=asked(eligible=False, c=answered("c", 1)),
    failover_waits_for_another_node=elected(restored=RECORD),
    cannot_have_confirmed_commits=restarted(policy=CommitPolicy("c")),
    nobody_saw_the_primary=restarted(seen_leading=None, c=answered("c", was_there=False)),
    alone_after_an_outage=restarted(seen_leading=None, c=None),
    peer_is_down_after_an_outage=restarted(seen_leading=None),
    another_standby_may_yet_confirm=needed(now_ms=NOW - 1),
    switchover=standby(a={"wal_position": WalPosition(TIMELINE, POSITION)}),
    old_timeline=standby(timeline=1),
    peer_of_an_old_version_is_chosen=restarted(c=answered("c", profile=None), promoted_in=NEXT),
    promoted_standby_is_simply_behind=elected(
        c=answered("c", POSITION + 1, profile={"drawbacks": Drawback.INELIGIBLE}),
        eligible=False,
        promoted_in=NEXT,
    ),
)
def test_only_queries_give_way_while_the_cluster_does_not_depend_on_this_standby(state):
    assert replay.urgency(state) is Urgency.WANTED


@cases(
    "state",
    healthy=standby(),
    no_record=standby(record=None),
    failover_is_off=needed(is_automatic=False),
    server_is_down=needed(server=CRASHED),
    commits_do_not_wait=needed(lacking_ms=None),
    already_confirms_commits=needed(is_streaming=True),
    not_listed=needed(policy={"names": "c"}),
)
def test_replay_is_left_alone(state):
    assert replay.urgency(state) is Urgency.NONE


@cases(
    ("state", "delay"),
    before_the_suspension=(needed(**DELAYED), "1h"),
    while_replay_wakes_up=(needed(replay=ReplayState.DELAYED, suspended_delay="1h"), "1h"),
    until_it_is_restored=(standby(suspended_delay="1h"), "1h"),
    not_afterwards=(standby(suspended_delay="1h", is_delay_restored=True), ""),
    not_without_need=(standby(**DELAYED), ""),
    not_unless_replay_waits=(needed(apply_delay="1h"), ""),
    not_for_a_mere_backlog=(needed(apply_delay="1h", backlog=1), ""),
    before_a_check_of_the_backlog=(checking(backlog=1), "1h"),
    not_without_a_backlog_to_check=(checking(), ""),
)
def test_a_suspended_delay_is_on_disk(state, delay):
    assert replay.delay_to_store(state) == delay


@cases(
    ("state", "action"),
    pause_ends=(needed(replay=ReplayState.PAUSED), ResumeReplay()),
    pause_stays=(standby(timeline=1, replay=ReplayState.PAUSED), None),
    queries_end=(standby(timeline=1, replay=ReplayState.BLOCKED), TerminateQueries()),
    queries_stay=(standby(replay=ReplayState.BLOCKED), None),
    delay_is_suspended=(needed(suspended_delay="1h", **DELAYED), SetApplyDelay(NO_DELAY)),
    delay_stays_until_it_is_on_disk=(needed(**DELAYED), None),
    delay_is_suspended_once=(needed(suspended_delay="1h", replay=ReplayState.DELAYED), None),
    delay_is_restored=(standby(suspended_delay="1h"), SetApplyDelay("1h")),
    delay_is_restored_once=(standby(suspended_delay="1h", is_delay_restored=True), None),
    server_is_down=(standby(suspended_delay="1h", server=CRASHED), None),
    queries_end_before_the_delay=(
        needed(suspended_delay="1h", apply_delay="1h", replay=ReplayState.BLOCKED),
        TerminateQueries(),
    ),
)
def test_replay_is_unblocked_only_as_far_as_needed(state, action):
    found = replay.due_action(state)
    assert (type(found), found) == (type(action), action)


@cases(
    ("promoted_in", "drawbacks", "urgency"),
    needed=(NEXT, Drawback.INELIGIBLE, Urgency.REQUIRED),
    peer_can_lead=(NEXT, Drawback.NONE, Urgency.WANTED),
    never_promoted=(0, Drawback.INELIGIBLE, Urgency.WANTED),
    promotion_is_not_newer_than_the_record=(EPOCH, Drawback.INELIGIBLE, Urgency.WANTED),
)
def test_replay_goes_on_after_an_abandoned_promotion_if_no_peer_can_lead(
    promoted_in, drawbacks, urgency
):
    peer = answered("c")._replace(profile=CandidateProfile(drawbacks))
    assert replay.urgency(restarted(c=peer, stored={"promoted_in": promoted_in})) is urgency
