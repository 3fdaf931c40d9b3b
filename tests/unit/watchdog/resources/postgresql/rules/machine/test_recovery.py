"""When a server is started, rewound or stopped so that it follows the primary."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    NOW,
    POSITION,
    PRIMARY,
    SILENT,
    STANDBY,
    cases,
    leader,
    standby,
    vary,
)
from watchdog.observation import Unknown
from watchdog.resources.postgresql.rules.actions import Rejoin, StartStandby
from watchdog.resources.postgresql.rules.machine import events
from watchdog.resources.postgresql.rules.machine.recovery import (
    ALONE_MS,
    RIVAL_POLLS,
    STOP_RIVAL,
    STUCK_MAX_MS,
    STUCK_MS,
    Recovery,
)
from watchdog.resources.postgresql.rules.server import (
    ReplayState,
    ServerRole,
    ServerState,
)

STOPPED = standby(server=CRASHED)
LEADERLESS = vary(STOPPED, coordinator=None, a=None)
STUCK = standby(is_streaming=False)
STREAMING = standby(is_streaming=True)
REPLAYING = vary(STUCK, replay=ReplayState.RUNNING)
RIVAL = vary(STUCK, server=PRIMARY)
UNREADABLE = Unknown("pg_control", "I/O error")
START, REJOIN = StartStandby("a"), Rejoin("a")
ALONE_S, STUCK_S = ALONE_MS // 1000, STUCK_MS // 1000


def first_action(*states, recovery=None):
    """Poll one state a second, repeating the last. Return the first action with its second."""
    recovery = recovery or Recovery()
    for second in range(40):
        view = states[min(second, len(states) - 1)].view._replace(now_ms=NOW + 1000 * second)
        recovery = recovery.watching(view).watching(view)  # other events come between the polls
        if (action := recovery.due_action(view)) is not None:
            return second, type(action), action
    return None


def at(second, action):
    """The type is included because actions are tuples, which compare by their fields only."""
    return second, type(action), action


@cases(
    ("state", "expected"),
    a_stopped_server_starts=(STOPPED, at(0, START)),
    without_a_primary_it_starts_for_a_failover=(LEADERLESS, at(ALONE_S, StartStandby(""))),
    a_deposed_primary_is_no_source=(vary(STOPPED, coordinator="c"), at(ALONE_S, StartStandby(""))),
    a_dead_primary_is_no_source=(
        vary(STOPPED, a={"answered": None}),
        at(ALONE_S, StartStandby("")),
    ),
    a_standby_that_cannot_stream_is_examined=(STUCK, at(STUCK_S, START)),
    so_is_one_that_never_finishes_starting=(vary(STUCK, server=SILENT), at(STUCK_S, START)),
    so_is_one_that_rereads_the_same_wal=(REPLAYING, at(STUCK_S, START)),
    an_unconfirmed_timeline_is_rewound=(vary(STUCK, fork=2), at(0, REJOIN)),
    a_possible_promotion_is_rewound=(vary(STOPPED, fork=3), at(0, REJOIN)),
    overruled_data_is_rewound=(vary(STREAMING, a={"declared_in": 6}), at(0, REJOIN)),
    a_second_primary_is_rewound=(RIVAL, at(RIVAL_POLLS - 1, REJOIN)),
    in_a_pause_it_is_only_stopped=(vary(RIVAL, paused=True), at(RIVAL_POLLS - 1, STOP_RIVAL)),
    with_unreadable_data_it_is_only_stopped=(
        vary(RIVAL, poll={"unreadable": UNREADABLE}),
        at(RIVAL_POLLS - 1, STOP_RIVAL),
    ),
)
def test_a_server_that_does_not_follow_is_repaired(state, expected):
    assert first_action(state) == expected


@cases(
    "state",
    it_streams=STREAMING,
    an_operator_has_repaired_its_timeline=vary(STREAMING, fork=2),
    its_replay_is_paused=vary(STUCK, replay=ReplayState.PAUSED),
    it_refuses_the_login=vary(STUCK, role=ServerRole.REFUSING),
    it_runs_and_there_is_no_primary=vary(LEADERLESS, server=STANDBY),
    the_cluster_is_paused=vary(STOPPED, paused=True),
    the_cluster_has_had_no_primary=vary(LEADERLESS, record=None),
    its_node_leads=leader(server=CRASHED),
    its_data_is_unreadable=vary(STOPPED, poll={"unreadable": UNREADABLE}),
    it_has_an_unrelated_database=vary(RIVAL, system=8),
    it_is_the_only_running_primary=vary(RIVAL, a={"answered": None}, paused=True),
    it_cannot_be_inspected=vary(RIVAL, poll=ServerState(ServerRole.UNKNOWN, unreadable=UNREADABLE)),
)
def test_a_server_is_left_alone_if(state):
    assert first_action(state) is None


@cases("before", a_pause=vary(LEADERLESS, paused=True), a_primary=STREAMING)
def test_the_wait_for_a_primary_does_not_include_the_time_with(before):
    assert first_action(before, before, LEADERLESS) == at(2 + ALONE_S, StartStandby(""))


@cases(
    "before",
    a_failover=vary(STUCK, a=None),
    a_lost_connection=STREAMING,
    paused_replay=vary(STUCK, replay=ReplayState.PAUSED),
)
def test_a_standby_gets_its_full_time_to_connect_after(before):
    assert first_action(before, before, STUCK) == at(2 + STUCK_S, START)


def test_a_standby_whose_replay_is_paused_during_the_wait_is_not_restarted():
    assert first_action(STUCK, vary(STUCK, replay=ReplayState.PAUSED)) is None


def test_a_standby_is_not_restarted_while_its_replay_advances():
    polls = [vary(REPLAYING, position=100 + n, backlog=50 - n) for n in range(10)]
    assert first_action(*polls) == at(9 + STUCK_S, START)


def test_the_wait_doubles_after_each_attempt_up_to_a_limit():
    recovery, waits = Recovery(stuck_ms=1), []
    for action in (START, REJOIN, START, REJOIN):
        recovery = recovery.after(events.ActionDone(action))
        waits.append(1000 * first_action(STUCK, recovery=recovery)[0])
    assert waits == [2 * STUCK_MS, 4 * STUCK_MS, 8 * STUCK_MS, STUCK_MAX_MS]
    assert first_action(STREAMING, STUCK, recovery=recovery) == at(1 + STUCK_S, START)


def test_many_events_between_two_polls_do_not_condemn_a_primary():
    recovery = Recovery()
    for _ in range(2 * RIVAL_POLLS):
        recovery = recovery.watching(RIVAL.view)
    assert recovery.due_action(RIVAL.view) is None


def test_an_idle_standby_that_gets_wal_only_from_the_archive_is_examined():
    polls = [vary(STUCK, position=POSITION + n) for n in range(10)]
    assert first_action(*polls) == at(STUCK_S, START)
