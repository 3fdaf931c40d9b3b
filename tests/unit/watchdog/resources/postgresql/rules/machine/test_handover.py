"""When a switchover stops the primary, whom it names as the successor, and why it fails."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    EPOCH,
    HANDOVER,
    HELD,
    NOW,
    OLDER,
    POSITION,
    RECORD,
    REQUEST,
    SHUT_DOWN,
    SILENT,
    STANDBY,
    TIMELINE,
    cases,
    handing_over,
    leader,
    promoting,
    resuming,
    standby,
    vary,
)
from tests.unit.watchdog.resources.postgresql.rules.machine.test_disks import KEEPER_DOWN
from tests.unit.watchdog.resources.postgresql.rules.machine.test_hang import HUNG
from watchdog.child.resource_api import HandoverProgress
from watchdog.resources.postgresql.rules.actions import (
    OverrideStandbys,
    Promote,
    ReleaseServer,
    RestartPrimary,
    ShutDown,
)
from watchdog.resources.postgresql.rules.choice import CandidateProfile, Drawback
from watchdog.resources.postgresql.rules.machine import handover, report
from watchdog.resources.postgresql.rules.machine.events import (
    ActionDone,
    ActionFailed,
    ClusterChanged,
    Polled,
)
from watchdog.resources.postgresql.rules.machine.hang import HangWatch
from watchdog.resources.postgresql.rules.machine.phases import (
    AwaitingSuccessor,
    Chosen,
    Comparing,
    Handover,
    Promotion,
    ShuttingDown,
)
from watchdog.resources.postgresql.rules.machine.state import RunningAction
from watchdog.resources.postgresql.rules.payload import WalPosition, read
from watchdog.resources.postgresql.rules.server import HUNG_MS, STALLED_MS, ServerRole
from watchdog.resources.postgresql.rules.synchronous import ListEffect, ListPhase

REFUSING = SILENT._replace(role=ServerRole.REFUSING)
LATE = NOW + handover.FOLLOW_MS
GIVEN_UP = NOW + handover.RESUME_MS
STOP = ShutDown(EPOCH, 10_000)
STOPPING = RunningAction(STOP, RECORD)
PENDING, DONE = HandoverProgress(), HandoverProgress(done=REQUEST)
FAILED = DONE._replace(failure="disk full", cause="disk full")
MANUAL = {"is_manual": True}


def comparing(**changes):
    return handing_over(Comparing, **changes)


def down(**changes):
    return handing_over(AwaitingSuccessor, **changes)


def at(position=POSITION, drawbacks=Drawback.NONE, timeline=TIMELINE):
    return {"wal_position": WalPosition(timeline, position), "profile": CandidateProfile(drawbacks)}


def result(state):
    return handover.with_result(state).phase.handover.result


@cases(
    ("is_current", "polled", "required"),
    first_poll_raises_it=(False, POSITION + 9, POSITION + 9),
    failed_poll_does_not_lower_it=(False, 0, POSITION),
    later_writes_do_not_move_it=(True, POSITION + 9, POSITION),
)
def test_standbys_must_reach_the_position_at_the_request(is_current, polled, required):
    state = comparing(handover={"is_position_current": is_current}, position=polled)
    after = handover.with_event(state, Polled(state.view.poll, NOW))
    assert after.phase.handover == HANDOVER._replace(position=required)


def test_a_new_request_does_not_inherit_the_last_failure():
    state = comparing(handover={"result": FAILED}, preparation=REQUEST + 1, now_ms=LATE)
    after = handover.with_event(state, ClusterChanged(state.view.cluster))
    assert after.phase.handover == Handover(REQUEST + 1, LATE, POSITION)


@cases(
    ("event", "since_ms", "expected"),
    release_completes_it=(ActionDone(ReleaseServer(EPOCH)), NOW, DONE),
    shutdown_restarts_the_wait=(ActionDone(STOP), LATE, PENDING),
    failure_is_passed_on=(ActionFailed(STOP, "disk full"), LATE, FAILED),
    failure_without_a_text_is_no_success=(
        ActionFailed(STOP, ""),
        LATE,
        DONE._replace(failure="it failed", cause="it failed"),
    ),
)
def test_the_end_of_an_action_advances_the_switchover(event, since_ms, expected):
    after = handover.with_event(comparing(now_ms=LATE), event).phase.handover
    assert (after.since_ms, after.result) == (since_ms, expected)


def test_a_primary_without_a_request_has_no_result():
    assert handover.with_result(leader()) == leader()


@cases(
    "state",
    standbys_still_have_time=comparing(now_ms=LATE - 1),
    own_disk_is_slow=comparing(now_ms=LATE, sync_ms=1000),
    standby_disk_is_slow=comparing(now_ms=LATE, disks={"sync_ms": 1000}),
    standby_is_ready_but_primary_runs=comparing(now_ms=LATE, b=at()),
    daemon_stops_anyway=comparing(now_ms=LATE, must=True),
    shutdown_takes_long=handing_over(ShuttingDown, now_ms=LATE, running=STOPPING),
    shutdown_checkpoint_is_missing=down(position=POSITION + 1, b=at()),
    standby_is_on_another_timeline=down(b=at(timeline=1)),
    standby_has_another_record=down(b=at() | {"record": OLDER}),
    only_an_unwanted_standby_is_ready=down(successor="c", b=at()),
    successor_was_lost=down(handover={"result": DONE._replace(successor="b")}, b=None),
    one_standby_may_still_answer=down(must=True, stopping=("b",)),
)
def test_the_coordinator_neither_resigns_nor_gives_up(state):
    assert result(state) == PENDING


@cases(
    ("state", "name"),
    first_among_equals=(down(c=at(), b=at()), "b"),
    as_requested=(down(successor="c", b=at(), c=at()), "c"),
    fewer_drawbacks=(down(b=at(drawbacks=Drawback.SLOW), c=at()), "c"),
    choice_is_stable=(down(handover={"result": DONE._replace(successor="c")}, b=at(), c=at()), "c"),
    paused_after_the_shutdown=(down(b=at(drawbacks=Drawback.PAUSED)), "b"),
    only_standby_is_delayed=(down(b=at(drawbacks=Drawback.DELAYED), c=None), "b"),
)
def test_the_coordinator_resigns_for_a_standby_with_all_wal(state, name):
    assert result(state) == DONE._replace(successor=name)


@cases("changes", none_caught_up={"now_ms": LATE}, all_stop_too={"stopping": ("b", "c")})
def test_a_stopping_daemon_does_not_wait_for_standbys_in_vain(changes):
    assert handover.due_action(comparing(must=True, **changes)) == STOP
    assert result(down(must=True, **changes)) == DONE


@cases(
    ("state", "why"),
    first_failure_is_kept=(comparing(handover={"result": FAILED}), "disk full"),
    silent_primary=(comparing(b=at(), poll=SILENT), "does not answer"),
    silent_primary_of_a_stopping_daemon=(comparing(must=True, poll=SILENT), "does not answer"),
    no_reply=(comparing(), "no standby has all WAL"),
    drained=(comparing(b=at(drawbacks=Drawback.INELIGIBLE)), "this node; b cannot lead"),
    unreachable=(comparing(successor="b", b=None), "b has no standby that follows"),
    not_following=(comparing(successor="b"), "b has no standby that follows"),
    paused=(comparing(successor="b", b=at(drawbacks=Drawback.PAUSED)), "paused on b"),
    delayed=(comparing(successor="b", b=at(drawbacks=Drawback.DELAYED)), "b is a delayed"),
    lagging=(comparing(successor="b", b=at(POSITION - 1)), "has not replayed"),
    lagging_after_the_shutdown=(down(successor="b", b=at(POSITION - 1)), "has not received"),
    first_failure_outlasts_a_hang=(comparing(handover={"result": FAILED}, poll=HUNG), "disk full"),
)
def test_the_operator_learns_why_a_switchover_failed(state, why):
    found = result(vary(state, now_ms=LATE))
    assert (found.done, found.successor) == (REQUEST, "")
    assert why in found.failure


@cases(
    ("state", "action"),
    primary_has_no_free_connection=(comparing(b=at(), poll=REFUSING), STOP),
    standby_has_caught_up=(comparing(b=at()), STOP),
    nobody_would_promote=(comparing(must=True, b=MANUAL, c=MANUAL), ReleaseServer(EPOCH)),
    one_peer_would_promote=(comparing(must=True, b=MANUAL, now_ms=LATE), STOP),
    unreachable_peer_might_promote=(comparing(must=True, b=MANUAL, c=None, now_ms=LATE), STOP),
    only_server=(comparing(must=True, members=("a",)), STOP),
    cancelled=(resuming(), RestartPrimary(EPOCH)),
    stop_despite_a_stalled_disk=(
        comparing(must=True, b=at(), disk={"stalled_ms": STALLED_MS}),
        STOP,
    ),
)
def test_a_switchover_stops_releases_or_restarts_the_primary(state, action):
    found = handover.due_action(state)
    assert (type(found), found) == (type(action), action)


@cases(
    "state",
    no_request=leader(b=at()),
    no_standby_has_caught_up=comparing(now_ms=LATE),
    position_predates_the_request=comparing(handover={"is_position_current": False}, b=at()),
    primary_does_not_respond=comparing(b=at(), poll=SILENT),
    already_failed=comparing(handover={"result": FAILED}, b=at()),
    daemon_keeps_running=comparing(b=MANUAL, c=MANUAL),
    already_released=comparing(handover={"result": DONE}, must=True, b=MANUAL, c=MANUAL),
    crashed_instead_of_shut_down=resuming(server=CRASHED),
    restart_has_begun=resuming(running=RunningAction(RestartPrimary(EPOCH), RECORD)),
    silent_primary_of_a_stopping_daemon=comparing(must=True, b=at(), poll=SILENT),
    shutdown_would_hang_on_the_disk=comparing(b=at(), disk={"stalled_ms": STALLED_MS}),
    only_standby_is_paused=comparing(b=at(drawbacks=Drawback.PAUSED), c=None),
)
def test_a_switchover_leaves_the_server_alone(state):
    assert handover.due_action(state) is None


@cases(
    "state",
    long_shutdown=handing_over(ShuttingDown, server=SILENT, running=STOPPING, now_ms=GIVEN_UP),
    long_wait_for_the_election=down(now_ms=GIVEN_UP),
    about_to_restart=resuming(now_ms=GIVEN_UP - 1),
    starting=resuming(server=SILENT),
    about_to_be_promoted=leader(
        server=STANDBY, phase=Chosen(EPOCH, Promotion(Promote(EPOCH), NOW))
    ),
)
def test_a_server_that_is_down_for_a_switchover_causes_no_failover(state):
    assert handover.is_excused(state)


@cases(
    "state",
    stopped_by_someone_else=comparing(server=SHUT_DOWN),
    hung_disk=down(disk={"stalled_ms": HUNG_MS}),
    never_restarted=resuming(now_ms=GIVEN_UP),
    start_takes_too_long=resuming(server=SILENT, now_ms=GIVEN_UP),
    crashed=resuming(server=CRASHED),
    crashed_during_another_action=resuming(
        server=CRASHED, running=RunningAction(OverrideStandbys(None), RECORD)
    ),
    ordinary_promotion=promoting(Chosen),
)
def test_a_switchover_does_not_hide_a_failure(state):
    assert not handover.is_excused(state)


FINAL = WalPosition(TIMELINE, POSITION, is_final=True)


@cases(
    ("state", "position"),
    primary_at_the_request=(comparing(position=POSITION + 9), WalPosition(TIMELINE, POSITION)),
    primary_after_the_shutdown=(down(handover={"position": 1}), FINAL),
    replayed_before_the_shutdown=(standby(a=at(), backlog=9), WalPosition(TIMELINE, POSITION - 9)),
    received_after_it=(
        standby(a={"wal_position": FINAL}, backlog=9),
        WalPosition(TIMELINE, POSITION),
    ),
)
def test_both_sides_of_a_switchover_publish_a_position(state, position):
    assert handover.published_position(state) == position


@cases(
    "state",
    no_record=comparing(record=None),
    cancelled=handing_over(ShuttingDown, preparation=0, running=STOPPING),
    still_resuming=resuming(preparation=REQUEST, server=SILENT),
    not_asked=standby(),
    failover_is_off=standby(a=at(), is_automatic=False),
    asked_by_another_primary=standby(a=at(), record=OLDER),
    standby_is_down=standby(a=at(), server=SHUT_DOWN),
    standby_has_diverged=standby(a=at(), fork=TIMELINE),
)
def test_no_position_is_published_that_a_switchover_must_not_rely_on(state):
    assert handover.published_position(state) is None


@cases(
    ("state", "progress"),
    running_primary=(leader(), HandoverProgress(is_needed=True)),
    primary_that_missed_a_poll=(leader(poll=SILENT), HandoverProgress(is_needed=True)),
    primary_that_refuses_a_restarted_keeper=(
        leader(server=REFUSING, polls={"has_concluded": False}),
        HandoverProgress(is_needed=True),
    ),
    shut_down_primary=(down(handover={"result": DONE}), DONE._replace(is_needed=True)),
    healthy_standby=(standby(), HandoverProgress(can_succeed=True)),
)
def test_the_election_learns_who_takes_part_in_a_switchover(state, progress):
    assert handover.progress(state) == progress


@cases(
    "state",
    no_record=standby(record=None),
    failover_is_off=leader(is_automatic=False),
    restored_data=leader(hold=HELD),
    peer_is_declared=leader(b={"is_declared": True}),
    crashed_primary=leader(server=CRASHED),
    coordinator_is_not_the_primary=standby(coordinator="c"),
    standby_on_an_old_timeline=standby(timeline=1),
    standby_with_a_stalled_disk=standby(disk={"stalled_ms": STALLED_MS}),
    primary_would_break_its_promise=leader(pair={"must_stop": True}),
)
def test_the_election_neither_waits_for_nor_hands_over_to_an_unfit_server(state):
    assert handover.progress(state) == PENDING


@cases(
    ("changes", "successor"),
    waits_for_the_other_standby=({}, ""),
    other_standby_has_caught_up=({"c": at()}, "c"),
    no_other_standby=({"c": None}, "b"),
    a_stop_cannot_wait_longer=({"must": True, "now_ms": LATE}, "b"),
    a_stop_waits_at_first=({"must": True}, ""),
    a_switchover_fails_instead=({"now_ms": LATE}, ""),
)
def test_a_standby_that_is_reported_dead_is_the_last_resort(changes, successor):
    state = down(b=at(), c=at(POSITION - 1), called_dead=("b",))
    assert result(vary(state, **changes)).successor == successor


UNPROVEN = at() | {"awaits_list_proof": True}


@cases(
    ("changes", "position", "awaits"),
    unproven=({}, 0, True),
    proven=({"list_effect": ListEffect(ListPhase.EFFECTIVE)}, POSITION, False),
    begins_in_fallback=({"members": ("a", "b"), "may_fall_back": True}, POSITION, False),
    no_checkpoint_is_coming=({"names_override": "a"}, POSITION, False),
    primary_is_down_already=({"a": {"wal_position": FINAL}}, POSITION, True),
    no_switchover=({"a": {"wal_position": None}}, None, False),
)
def test_a_standby_withholds_its_position_until_its_list_is_proven(changes, position, awaits):
    state = vary(standby(a=at(), list_effect=ListEffect(ListPhase.PENDING)), **changes)
    sent = read(report.report_of(state).payload, "b")
    assert (sent.wal_position and sent.wal_position.position) == position
    assert sent.awaits_list_proof == awaits


def test_a_primary_does_not_report_its_own_checkpoint():
    state = comparing(list_effect=ListEffect(ListPhase.PENDING))
    assert not read(report.report_of(state).payload, "a").awaits_list_proof


@cases("successor", named="b", unnamed="")
def test_the_primary_serves_on_while_the_target_awaits_its_checkpoint(successor):
    state = comparing(successor=successor, b=UNPROVEN)
    assert (handover.due_action(state), result(state)) == (None, PENDING)
    assert "b must finish a checkpoint" in result(vary(state, now_ms=LATE)).failure
    assert handover.due_action(vary(state, now_ms=LATE, must=True)) == STOP


@cases(
    ("changes", "successor"),
    waits_for_the_other_standby=({}, ""),
    other_standby_has_caught_up=({"c": at()}, "c"),
    no_other_standby=({"c": None}, "b"),
    other_standby_is_late=({"now_ms": LATE}, "b"),
)
def test_a_standby_that_awaits_its_checkpoint_is_the_last_resort(changes, successor):
    assert result(vary(down(b=UNPROVEN, c=at(POSITION - 1)), **changes)).successor == successor


NO_KEEPER = at() | {"published": KEEPER_DOWN}
DELAYED = at(1, Drawback.DELAYED) | {"held_back_end": POSITION}
PAUSED = at(1, Drawback.PAUSED) | {"held_back_end": POSITION}


def test_a_successor_whose_keeper_falls_silent_is_replaced():
    state = down(handover={"result": DONE._replace(successor="b")}, b=NO_KEEPER, c=at())
    assert result(state).successor == "c"


@cases(
    ("peers", "action"),
    delayed=({"b": DELAYED, "c": None}, STOP),
    paused=({"b": PAUSED, "c": None}, STOP),
    better_standby_has_no_keeper=({"b": DELAYED, "c": NO_KEEPER}, STOP),
    other_standby_has_failover_off=({"b": DELAYED, "c": MANUAL | {"profile": None}}, STOP),
    delayed_beside_a_better_standby=({"b": DELAYED, "c": at(1)}, None),
    paused_beside_a_better_standby=({"b": PAUSED, "c": at(1)}, None),
    wal_is_not_received=({"b": DELAYED | {"held_back_end": POSITION - 1}, "c": None}, None),
)
def test_only_a_failed_node_hands_over_to_a_standby_that_holds_back_replay(peers, action):
    assert handover.due_action(comparing(has_failed=True, **peers)) == action
    assert handover.due_action(comparing(**peers)) is None


@cases(
    ("state", "end"),
    delayed=(standby(a=at(), backlog=9, apply_delay="1h"), POSITION),
    merely_slow=(standby(a=at(), backlog=9), 0),
    no_switchover=(standby(backlog=9, apply_delay="1h"), 0),
)
def test_a_standby_that_holds_back_replay_reports_what_it_has_received(state, end):
    assert read(report.report_of(state).payload, "b").held_back_end == end


@cases(
    ("changes", "is_excused"),
    hung=({}, False),
    not_yet=({"now_ms": NOW + HUNG_MS - 1}, True),
    slow_shutdown=({"server": SILENT}, True),
    paused=({"paused": True}, True),
)
def test_a_primary_that_hangs_before_its_shutdown_is_given_up(changes, is_excused):
    state = handing_over(ShuttingDown, server=HUNG, running=STOPPING, now_ms=NOW + HUNG_MS)
    state = vary(state._replace(hang=HangWatch(NOW, NOW)), **changes)
    assert handover.is_excused(state) == is_excused


def test_a_failure_is_also_reported_with_the_nodes_name_and_with_its_remedies_apart():
    found = result(comparing(now_ms=LATE, b=at(drawbacks=Drawback.PAUSED), c=at(1)))
    paused, remedy = "WAL replay is paused on b", "see `quorumdog status`"
    assert found.failure == f"no standby has all WAL of this node; {paused}: {remedy}"
    assert (found.cause, found.remedy) == (f"no standby has all WAL of a; {paused}", remedy)
