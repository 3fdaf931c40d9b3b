"""What a keeper may conclude from its state, and what it knows after a restart."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    EPOCH,
    HELD,
    NEXT,
    OLDER,
    RECORD,
    SILENT,
    TIMELINE,
    cases,
    leader,
    promoting,
    standby,
)
from watchdog.resources.postgresql.rules.actions import Rejoin
from watchdog.resources.postgresql.rules.machine.phases import Chosen, Loading
from watchdog.resources.postgresql.rules.machine.restore import Declared
from watchdog.resources.postgresql.rules.machine.state import RunningAction, initial_state
from watchdog.resources.postgresql.rules.machine.view import KeeperConfig
from watchdog.resources.postgresql.rules.server import KeeperRecord, SetupState


@cases(
    "changes",
    no_quorum={"confirmed": None},
    nothing_is_known={"confirmed": None, "record": None, "server": CRASHED},
    new_epoch={"epoch": NEXT},
    new_timeline={"timeline": TIMELINE + 1},
    not_on_the_own_disk={"record": OLDER},
)
def test_a_confirmation_covers_only_the_stored_primary_of_this_epoch(changes):
    assert (leader().is_confirmed, leader().confirmed_epoch) == (True, EPOCH)
    assert not leader(**changes).is_confirmed


@cases(
    "changes",
    earlier_promotion={"promoted_in": EPOCH},
    write_has_not_finished={"promoted_in": 0, "writing": KeeperRecord(promoted_in=NEXT)},
    write_may_have_erased_it={"writing": KeeperRecord()},
)
def test_a_promotion_is_not_stored_if_a_crash_could_make_the_keeper_forget_it(changes):
    assert promoting(Chosen).is_timeline_stored
    assert not promoting(Chosen, **changes).is_timeline_stored


@cases(
    "changes",
    failover_is_off={"is_automatic": False},
    down={"server": CRASHED},
    restored={"hold": HELD},
    declared={"hold": {"decision": Declared(RECORD)}},
)
def test_a_failover_cannot_use_the_server(changes):
    assert standby().has_usable_standby
    assert not standby(**changes).has_usable_standby


@cases(
    "changes",
    failover_is_off={"is_automatic": False},
    unprepared_database={"setup": SetupState.UNPREPARED},
    rewind_is_not_on_disk={"rejoined": {"clears_fork": True}},
    membership_is_not_on_disk={"rejoined": {"member_in": NEXT}},
    another_action_runs={"running": RunningAction(Rejoin("a"), RECORD)},
    election_is_unknown={"phase": Loading()},
)
def test_no_action_may_begin(changes):
    assert standby(rejoined={"member_in": EPOCH}).may_act
    assert not standby(**changes).may_act


@cases(
    ("is_automatic", "promoted_in", "pending"),
    during_a_promotion=(True, NEXT, NEXT),
    otherwise=(True, 0, None),
    failover_is_off=(False, NEXT, None),
)
def test_a_restarted_keeper_resumes_its_watch_over_the_server(is_automatic, promoted_in, pending):
    stored = KeeperRecord(RECORD, promoted_in=promoted_in, provenance=HELD.provenance)
    state = initial_state(KeeperConfig("b", is_automatic=is_automatic), stored)
    assert (state.pending_promotion, state.is_held) == (pending, is_automatic)


@cases(
    ("changes", "may_commit"),
    given_up=({}, False),
    spared_by_a_pause=({"paused": True}, True),
    new_keeper=({"polls": {"has_concluded": False}}, True),
    pause_without_the_lease=({"paused": True, "epoch": 0, "coordinator": None}, False),
)
def test_a_silent_primary_may_commit_for_as_long_as_it_is_kept(changes, may_commit):
    assert leader(server=SILENT, **changes).may_commit == may_commit
