"""What a keeper tells the election, its peers and its background tasks."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    NOW,
    POSITION,
    PRIMARY,
    RECORD,
    SILENT,
    STANDBY,
    SYSTEM,
    TIMELINE,
    cases,
    handing_over,
    leader,
    orphan,
    standby,
    vary,
)
from watchdog.conditions import occurrence
from watchdog.conditions.postgresql_failover import POSTGRESQL_WARNING
from watchdog.observation import Unknown
from watchdog.resources.postgresql.rules import actions, payload
from watchdog.resources.postgresql.rules.choice import CandidateProfile, Drawback
from watchdog.resources.postgresql.rules.machine import phases, report
from watchdog.resources.postgresql.rules.machine.restore import Declared
from watchdog.resources.postgresql.rules.machine.standby import Detached
from watchdog.resources.postgresql.rules.machine.storage import FORK_POLLS
from watchdog.resources.postgresql.rules.payload import (
    DetachedState,
    PairReport,
    Token,
    WalPosition,
)
from watchdog.resources.postgresql.rules.server import (
    STALLED_MS,
    KeeperRecord,
    ServerRole,
    ServerState,
    SetupState,
    Unanswered,
    WalExtent,
)
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy, SynchronousStandbys
from watchdog.resources.postgresql.rules.task_view import PairReadiness
from watchdog.status import findings

REFUSING = ServerState(ServerRole.REFUSING, "too many clients")
PAUSED = leader(paused=True)
RIVAL = standby(server=PRIMARY, polls={"rival_polls": FORK_POLLS})
MANUAL_RIVAL = vary(RIVAL, is_automatic=False)
HELD = vary(RIVAL, hold={"provenance": {"restored_in": 5}})
DETACHED = Detached(6, actions.DetachResult(7, 2, POSITION, SynchronousStandbys()))


def sent(state):
    return payload.read(report.report_of(state).payload, state.view.node)


# --- for the election


def test_only_a_confirmed_primary_completes_its_epoch():
    leading, follower = report.report_of(leader()), report.report_of(standby())
    assert (leading.ineligible, leading.ready_epoch, leading.completed_epoch) == (None, 5, 5)
    assert (follower.ready_epoch, follower.completed_epoch) == (0, 0)
    assert follower.ineligible.text == "PostgreSQL: a standby of a"
    assert follower.record == payload.header(RECORD)
    assert report.report_of(leader(confirmed=None)).completed_epoch == 0


@cases(
    ("state", "text"),
    down_in_a_pause=(vary(PAUSED, server=CRASHED), "nothing moves during the pause"),
    a_second_primary_with_failover_off=(MANUAL_RIVAL, "two primaries run, on b and on a"),
    a_second_primary_that_is_no_member=(vary(RIVAL, member_in=0), "two primaries"),
    a_refused_login=(leader(poll=REFUSING), "login: too many clients"),
)
def test_the_operator_is_warned_of_what_quorumdog_will_not_repair(state, text):
    sent = report.report_of(state)
    assert text in sent.warning
    fields = occurrence.from_json(sent.warning_occurrence)
    decoded = findings.problem("b", POSTGRESQL_WARNING, sent.warning)
    assert findings.problem("b", POSTGRESQL_WARNING, "ignored", fields) == decoded


@cases(
    "state",
    running_in_a_pause=PAUSED,
    a_standby_is_down_in_a_pause=standby(server=CRASHED, paused=True),
    the_pause_has_just_ended=leader(server=CRASHED, polls={"predates_resume": True}),
    a_second_primary_that_will_be_stopped=RIVAL,
    just_promoted=vary(MANUAL_RIVAL, polls={"rival_polls": FORK_POLLS - 1}),
    an_unrelated_database=vary(MANUAL_RIVAL, system=8),
    the_login_already_makes_the_node_ineligible=standby(server=REFUSING),
)
def test_there_is_no_false_alarm(state):
    assert report.report_of(state).warning == ""


# --- for the other keepers

NEW = standby(stored=KeeperRecord())


@cases(
    ("state", "timeline"),
    running=(NEW, 2),
    stopped=(vary(NEW, server=CRASHED, origin={"wal": WalExtent(7, 3)}), 3),
    unreadable=(vary(NEW, server=CRASHED, poll={"unreadable": Unknown("data", "I/O error")}), None),
    starting=(vary(NEW, server=SILENT), None),
    a_witness=(vary(NEW, server=SILENT, has_server=False), 0),
    a_first_primary=(vary(NEW, server=PRIMARY), None),
    a_stopped_first_primary=(vary(NEW, server=CRASHED, setup=SetupState.FIRST_PRIMARY), None),
)
def test_a_new_node_does_not_hide_an_earlier_promotion(state, timeline):
    assert report.report_of(state).payload == payload.without_record(timeline)


@cases(
    ("state", "rest"),
    the_primary=(leader(), 5),
    in_a_failover=(standby(receiver=DETACHED), 5),
    a_following_standby=(standby(), 0),
    a_crashed_primary=(
        leader(server=CRASHED, written=WalExtent(SYSTEM, TIMELINE, report.COARSE + 5)),
        5,
    ),
)
def test_the_primarys_position_is_exact_where_a_failover_needs_it(state, rest):
    assert sent(vary(state, reached=report.COARSE + 5)).reached == report.COARSE + rest


def test_the_wal_history_is_sent_only_while_a_peer_has_restored_data():
    assert sent(leader()).extent is None
    assert sent(leader(c={"is_restored": True})).extent == WalExtent(7, 2, POSITION)


def test_a_declared_node_that_cannot_lead_does_not_depose_the_others():
    declared = vary(HELD, hold={"decision": Declared(RECORD)})
    assert sent(declared).is_declared
    assert not sent(vary(declared, eligible=False)).is_declared
    assert not sent(HELD).is_declared


def test_with_failover_off_a_conflicting_primary_is_reported_as_restored():
    assert (sent(MANUAL_RIVAL).is_manual, sent(MANUAL_RIVAL).is_restored) == (True, True)
    assert not sent(vary(MANUAL_RIVAL, server=STANDBY)).is_restored


def test_restored_data_neither_counts_in_a_failover_nor_delays_it():
    assert sent(HELD).answered == DetachedState(5, None)
    assert sent(vary(HELD, a={"asks_in": 6})).answered == DetachedState(6, None)
    assert sent(standby()).answered is None


def test_an_elected_restored_primary_is_reported_as_running():
    assert sent(leader(hold={"provenance": {"restored_in": 4}})).has_primary(RECORD)


def test_a_coordinator_without_a_primary_asks_for_the_positions():
    assert sent(standby(epoch=6, coordinator="b", a=None)).asks_in == 6


APPLYING = leader(
    server={"policy": CommitPolicy("*", awaits_replay=True)},
    senders=("b",),
    b={"profile": CandidateProfile()},
)
ABANDONED = vary(APPLYING, senders=())
FALLS_BACK = vary(ABANDONED, members=("a", "b"), may_fall_back=True, is_fallback_obeyed=True)


@cases(
    ("state", "hangs"),
    a_standby_confirms=(APPLYING, False),
    none_is_connected=(ABANDONED, True),
    fallen_back=(vary(ABANDONED, names_override=""), False),
    no_primary=(vary(ABANDONED, role=ServerRole.STANDBY), False),
    its_replay_is_paused=(vary(APPLYING, b={"profile": {"drawbacks": Drawback.PAUSED}}), True),
    delayed_under_another_name=(
        vary(APPLYING, senders=("db2",), b={"profile": CandidateProfile(Drawback.DELAYED, "db2")}),
        True,
    ),
    a_witness_allows_a_fallback=(FALLS_BACK, False),
    the_standby_would_ignore_a_fallback=(vary(FALLS_BACK, is_fallback_obeyed=False), True),
    a_pair_must_await_its_promise=(vary(FALLS_BACK, two_node="fence"), True),
)
def test_the_standbys_learn_that_commits_hang(state, hangs):
    assert sent(state).lacks_standbys == hangs


def test_pair_reports_continue_in_a_grown_cluster_until_the_standby_has_caught_up():
    assert sent(leader()).pair is None
    alone = sent(leader(is_alone=True)).pair
    assert alone.is_alone
    assert sent(standby(a={"pair": alone})).pair is not None


STREAMING = standby(two_node="manual", is_streaming=True, backlog=30)
REMOTE_APPLY = vary(STREAMING, policy=CommitPolicy("b", awaits_replay=True))
WITNESSED = vary(REMOTE_APPLY, two_node="", members=("a", "b"), may_fall_back=True)


@cases(
    ("state", "position"),
    flushed=(STREAMING, POSITION),
    remote_apply=(vary(STREAMING, policy=CommitPolicy(awaits_replay=True)), POSITION - 30),
    disconnected=(vary(STREAMING, is_streaming=False), 0),
    an_old_timeline=(vary(STREAMING, timeline=1), 0),
    delayed_in_a_pair=(vary(REMOTE_APPLY, apply_delay="1h"), POSITION - 30),
    with_a_witness=(WITNESSED, POSITION - 30),
    delayed_with_a_witness=(vary(WITNESSED, apply_delay="1h"), 0),
)
def test_the_standby_of_a_pair_confirms_only_what_would_release_a_commit(state, position):
    assert sent(state).pair.streamed == position


def test_a_promise_goes_only_to_a_standby_of_the_same_primary():
    state = leader(
        two_node="manual",
        pair={"record": RECORD},
        promise_ms=9000,
        b={"pair": PairReport(Token("B", 1))},
    )
    assert (sent(state).pair.echo, sent(state).pair.promise_ms) == (Token("B", 1), 9000)
    assert sent(vary(state, b={"record": {"timeline": 1}})).pair.promise_ms == 0


def test_only_the_standby_of_a_pair_asks_for_a_promise():
    assert sent(STREAMING).pair.wanted_ms > 0
    assert sent(WITNESSED).pair.wanted_ms == 0


def test_a_standby_echoes_that_the_primary_may_lack_its_start_lock():
    assert sent(standby(unlock_notice=NOW)).unlock_notice == NOW


@cases(
    ("state", "end"),
    standby=(standby(a={"wal_position": WalPosition(TIMELINE, POSITION)}), POSITION),
    primary=(handing_over(phases.Comparing), 0),
)
def test_a_switchover_learns_what_a_delayed_standby_has_received(state, end):
    assert sent(vary(state, apply_delay="1h")).held_back_end == end


UNANSWERED = SILENT._replace(unanswered=Unanswered())


def test_the_primary_learns_whether_a_standby_shares_its_hang():
    assert sent(standby(poll=UNANSWERED)).is_unanswered
    assert not sent(standby(poll=SILENT)).is_unanswered


def test_only_a_standby_asks_not_to_be_awaited_because_of_its_disk():
    stalled = {"disk": {"stalled_ms": STALLED_MS}}
    assert sent(standby(server=stalled)).is_stalled
    assert not sent(leader(server=stalled)).is_stalled


# --- for the background tasks


@cases(
    ("state", "node"),
    the_local_one=(leader(), "a"),
    a_peers=(standby(), "a"),
    failover_off=(standby(a={"answered": None}, is_automatic=False), "a"),
    not_confirmed=(leader(confirmed=None), None),
    down=(standby(a={"answered": None}), None),
    deposed=(standby(coordinator="c"), None),
    no_record=(NEW, None),
    restored_local_data=(HELD, None),
)
def test_tasks_work_only_with_a_confirmed_primary(state, node):
    assert report.primary_node(state) == node


RECOVERING = leader(poll=SILENT, hang={"silent_ms": NOW - report.BRIEF_MS})


@cases(
    ("state", "seconds"),
    no_answer=(leader(poll=UNANSWERED, hang={"silent_ms": NOW, "unanswered_ms": NOW}), 30),
    long_recovery=(RECOVERING, 25),
    brief_recovery=(vary(RECOVERING, now_ms=NOW - 1), None),
    pause=(vary(RECOVERING, paused=True), None),
    standby=(standby(poll=SILENT, hang=RECOVERING.hang), None),
)
def test_status_counts_down_only_for_a_primary_that_will_be_given_up(state, seconds):
    assert report.given_up_in_s(state, NOW) == seconds


@cases(
    "state",
    the_cluster_is_not_paused=leader(),
    it_is_not_claimed=vary(PAUSED, epoch=6),
    it_is_being_handed_over=vary(PAUSED, preparation=1),
    its_timeline_is_unconfirmed=vary(PAUSED, fork=2),
)
def test_an_operator_cannot_restart_a_server_as_a_primary_if(state):
    assert report.restart_epoch(PAUSED.view) == 5
    assert report.restart_epoch(state.view) is None


UNHELD = leader(two_node="fence", lag_max=1000, policy=CommitPolicy(waits=False))
READY = PairReadiness()


@cases(
    ("state", "expected"),
    no_pair=(leader(), PairReadiness()),
    failover_off=(vary(UNHELD, is_automatic=False), PairReadiness()),
    commits_continue_during_a_fence=(UNHELD, READY._replace(is_unbounded=True)),
    no_fence=(vary(UNHELD, two_node="manual"), READY),
    commits_can_be_held=(vary(UNHELD, policy={"waits": True}), READY),
    not_the_primary=(vary(UNHELD, confirmed=None), READY),
    alone=(vary(UNHELD, is_alone=True), READY._replace(is_alone=True)),
)
def test_status_learns_why_the_standby_of_a_pair_could_not_take_over(state, expected):
    assert report.pair_readiness(state) == expected


@cases(("state", "replicated"), led=(standby(), 0), primary_is_lost=(orphan(), POSITION))
def test_a_standby_relays_the_confirmed_position_once_a_failover_needs_it(state, replicated):
    assert sent(vary(state, replicated=POSITION)).replicated == replicated


def test_the_peers_learn_of_a_cleared_list_before_it_is_stored():
    state = leader(policy=CommitPolicy("b"), unpolled_lists=frozenset({""}))
    assert not sent(state).policy.is_synchronous


def test_a_detached_standby_relays_the_confirmed_position_while_it_still_hears_the_primary():
    assert sent(standby(receiver=DETACHED, replicated=POSITION)).replicated == POSITION
