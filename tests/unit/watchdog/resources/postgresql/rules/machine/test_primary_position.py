"""How far the primary is known to have written, which limits the loss of a failover."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    EPOCH,
    NOW,
    OLDER,
    POSITION,
    PRIMARY,
    RECORD,
    SILENT,
    SYSTEM,
    TIMELINE,
    cases,
    leader,
    orphan,
    standby,
    vary,
)
from watchdog.resources.postgresql.rules.choice import TORN_RECORD_MAX
from watchdog.resources.postgresql.rules.machine import events, primary_position, report
from watchdog.resources.postgresql.rules.machine.flush_mark import WAL_PAGE
from watchdog.resources.postgresql.rules.machine.step import step
from watchdog.resources.postgresql.rules.machine.view import NOT_POLLED
from watchdog.resources.postgresql.rules.server import (
    HUNG_MS,
    DiskState,
    ServerRole,
    ServerState,
    WalExtent,
)
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy

MORE = POSITION + 9
SAMPLED = {"sampled_ms": NOW - primary_position.SAMPLE_MS}
UNMEASURED = {"unmeasured_ms": NOW - HUNG_MS}
REFUSING = ServerState(ServerRole.REFUSING)
OUTDATED = {"is_reached_outdated": True}
FINAL = {"answered": None, "reached": MORE, "is_reached_final": True}
FORMER = OLDER._replace(timeline=1)
KEEPER_DOWN = {"problems": [{"node": "a", "code": "keeper_down", "cause": "", "remedy": ""}]}


def on_disk(server, **changes):
    return server._replace(written=WalExtent(SYSTEM, TIMELINE, MORE)._replace(**changes))


@cases(
    ("state", "reached"),
    written_while_hung=(leader(poll=on_disk(SILENT)), MORE),
    written_before_a_crash=(leader(server=on_disk(CRASHED)), MORE),
    kept_if_the_files_become_unreadable=(leader(poll=SILENT, reached=MORE), MORE),
    not_from_another_timeline=(leader(poll=on_disk(SILENT, timeline=9)), POSITION),
    not_from_another_database=(leader(poll=on_disk(SILENT, system=9)), POSITION),
    not_from_the_files_of_a_standby=(standby(poll=on_disk(SILENT)), POSITION),
    without_synchronous_wal_in_transit=(
        leader(poll=on_disk(SILENT, position=MORE + TORN_RECORD_MAX), policy=CommitPolicy("b")),
        MORE,
    ),
    first_sample=(leader(position=MORE), MORE),
    next_sample=(leader(position=MORE, polls=SAMPLED), MORE),
    not_between_samples=(leader(position=MORE, polls=SAMPLED, now_ms=NOW - 1), POSITION),
    kept_after_a_crash=(leader(server=CRASHED), POSITION),
    relayed_by_a_peer=(orphan(c={"reached": MORE}), MORE),
    not_from_a_former_primary=(orphan(c={"reached": MORE, "record": FORMER}), POSITION),
    not_from_a_second_primary=(standby(server=PRIMARY, position=MORE), POSITION),
    from_a_declared_primary=(orphan(declared_in=EPOCH, c={"reached": MORE}), MORE),
    not_from_discarded_wal=(
        orphan(declared_in=EPOCH, c={"reached": MORE, "record": OLDER}),
        POSITION,
    ),
)
def test_every_node_knows_the_highest_position_of_the_recorded_primary(state, reached):
    assert primary_position.updated(state).view.reached == reached


@cases(
    "state",
    primary_refuses_its_keeper=leader(poll=REFUSING, polls=UNMEASURED),
    primary_cannot_be_inspected=leader(poll=ServerState(ServerRole.UNKNOWN), polls=UNMEASURED),
    primary_says_so=standby(a=OUTDATED),
    primary_has_no_keeper=standby(a={"published": KEEPER_DOWN}),
    files_are_older=leader(server=on_disk(CRASHED, position=1), **OUTDATED),
    files_can_still_grow=leader(poll=on_disk(REFUSING), polls=UNMEASURED),
    reported_end_is_older=standby(a=FINAL | {"reached": 1}, **OUTDATED),
    end_is_not_reported=standby(a=FINAL | {"is_reached_final": False}, **OUTDATED),
    remembered_after_its_loss=orphan(**OUTDATED),
    one_peer_remembers=orphan(c=OUTDATED, w={}),
    reported_end_is_of_a_former_primary=standby(a=FINAL | {"record": FORMER}, **OUTDATED),
    new_keeper_has_not_polled=leader(server=NOT_POLLED, polls={"has_concluded": False}, **OUTDATED),
)
def test_an_unmeasured_primary_may_have_written_any_amount(state):
    assert primary_position.updated(state).view.is_reached_outdated


@cases(
    "state",
    measured_again=leader(**OUTDATED),
    primary_overrules_the_peers=standby(c=OUTDATED, **OUTDATED),
    read_after_a_crash=leader(server=on_disk(CRASHED), c=OUTDATED, **OUTDATED),
    end_is_reported=standby(a=FINAL, c=OUTDATED, **OUTDATED),
    brief_refusal=leader(poll=REFUSING, polls=UNMEASURED, now_ms=NOW - 1),
    hung_primary=leader(poll=SILENT, polls=UNMEASURED),
    doubt_is_about_a_former_primary=orphan(c=OUTDATED | {"record": FORMER}),
    files_end_at_the_known_position=leader(server=on_disk(CRASHED), reached=MORE, **OUTDATED),
    reported_end_is_the_known_position=standby(a=FINAL, reached=MORE, **OUTDATED),
)
def test_a_current_position_does_not_hold_up_a_failover(state):
    assert not primary_position.updated(state).view.is_reached_outdated


def test_a_crashed_primary_whose_wal_was_never_read_may_have_written_any_amount():
    state = leader(server=CRASHED, reached=0, **OUTDATED)
    assert primary_position.updated(state).view.is_reached_outdated


def stalled(stalled_ms, *, is_wal=True):
    return SILENT._replace(disk=DiskState(stalled_ms=stalled_ms, is_wal_stalled=is_wal))


@cases(
    ("later", "is_outdated"),
    still_unreadable=(SILENT, True),
    files_are_readable_again=(on_disk(SILENT), False),
    server_answers_again=(PRIMARY, False),
    no_wal_was_written_since=(stalled(2000), False),
    wal_has_stalled_only_later=(stalled(1999), True),
    another_volume_has_stalled=(stalled(2000, is_wal=False), True),
)
def test_a_silent_primary_with_unreadable_files_may_write_unless_its_wal_has_stalled(
    later, is_outdated
):
    state = step(leader(), events.Polled(SILENT, NOW))
    assert state.view.is_reached_outdated
    state = step(state, events.Polled(later, NOW + 2000 + primary_position.STALL_NOTICED_MS))
    assert state.view.is_reached_outdated == is_outdated


def test_the_files_show_new_wal_while_a_poll_is_still_waiting():
    state = step(leader(), events.Polled(PRIMARY, NOW))
    assert step(state, events.PollOverdue(on_disk(SILENT), NOW + 1000)).view.reached == MORE


def confirmed(*flushed_by, **changes):
    return vary(leader(policy=CommitPolicy("*"), flushed_by=flushed_by), **changes)


@cases(
    ("state", "replicated"),
    most_advanced_member=(confirmed(("b", 5), ("C", 7)), 7),
    member_with_another_name=(confirmed(("two", 7), policy={"aliases": (("b", "Two"),)}), 7),
    kept_after_a_disconnection=(confirmed(replicated=7), 7),
    not_by_a_backup=(confirmed(("b", 5), ("backup", 7)), 5),
    not_within_a_record=(confirmed(("b", 5), ("c", WAL_PAGE)), 5),
    not_if_asynchronous=(confirmed(("b", 5), policy={"waits": False}), 0),
    relayed_by_a_peer=(orphan(replicated=5, c={"replicated": 7}), 7),
    not_from_discarded_wal=(orphan(replicated=5, declared_in=EPOCH, c={"replicated": 7}), 5),
)
def test_every_node_knows_how_much_wal_a_member_has_confirmed(state, replicated):
    assert primary_position.updated(state).view.replicated == replicated


EXAMINED = leader(pair={"record": RECORD}, polls={"read_ms": NOW})


@cases(
    ("state", "measured_ms"),
    asynchronous=(EXAMINED, NOW),
    synchronous=(vary(EXAMINED, policy=CommitPolicy("b")), 0),
    stopped=(vary(EXAMINED, server=CRASHED), 0),
    second_primary=(standby(server=PRIMARY, polls={"read_ms": NOW}), 0),
)
def test_a_keeper_is_watched_only_while_its_polls_limit_the_loss(state, measured_ms):
    assert report.report_of(state).measured_ms == measured_ms
