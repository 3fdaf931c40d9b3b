"""Which servers may ignore their standby list after a start, and what is done about that."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    PRIMARY,
    RECORD,
    STANDBY,
    cases,
    leader,
    standby,
)
from tests.unit.watchdog.resources.postgresql.rules.machine.test_commit_policy import stored_after
from tests.unit.watchdog.resources.postgresql.rules.machine.test_list_effect import (
    EFFECTIVE,
    OBEYED,
    RESTARTS,
    STARTED,
    SYNCHRONOUS,
    WORKING,
    started,
)
from tests.unit.watchdog.resources.postgresql.rules.machine.test_step import polled
from watchdog.resources.postgresql.rules.machine import start_window, storage
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy


@cases(
    ("changes", "poll", "is_awaited"),
    synchronous=({}, STARTED, True),
    asynchronous=({}, PRIMARY._replace(checkpointer_us=7), False),
    failover_is_off=({"is_automatic": False}, STARTED, False),
    recovery_under_the_known_postmaster=({"checkpointer_us": 7}, started(7, 9), False),
)
def test_a_failover_waits_only_for_first_commits_that_are_at_risk(changes, poll, is_awaited):
    assert bool(stored_after(leader(**changes), [poll]).earlier) == is_awaited


def test_a_configured_list_keeps_its_proof_after_a_crash_recovery():
    state = leader(policy=SYNCHRONOUS, list_effect=EFFECTIVE, checkpointer_us=6)
    assert stored_after(state, [STARTED._replace(lacks_list_proof=True)]).is_synchronous


@cases(
    ("server", "is_unsafe"),
    synchronous=(RESTARTS, True),
    asynchronous=(RESTARTS._replace(policy=CommitPolicy()), False),
    fixed_release=(OBEYED, False),
)
def test_crash_recovery_is_turned_off_only_if_it_could_lose_synchronous_commits(server, is_unsafe):
    assert start_window.is_recovery_unsafe(server) == is_unsafe


@cases(
    ("record", "checkpointer_us"),
    recorded=(RECORD, 7),
    not_recorded_yet=(None, 0),
)
def test_a_checkpointer_is_stored_only_once_the_policy_covers_its_start(record, checkpointer_us):
    state = polled(leader(record=record, epoch=0, coordinator=None), WORKING)
    assert storage.wanted_record(state).checkpointer_us == checkpointer_us


@cases(
    ("changes", "known_us"),
    fixed_release=({}, None),
    seen_at_work=({"checkpointer_us": 7, "has_checkpointer_run": True}, 7),
    new_checkpointer=({"checkpointer_us": 7}, 6),
)
def test_a_promotion_learns_which_checkpointer_has_read_the_list(changes, known_us):
    view = standby(server=STANDBY._replace(**changes), checkpointer_us=6).view
    assert start_window.known_checkpointer_us(view) == known_us
