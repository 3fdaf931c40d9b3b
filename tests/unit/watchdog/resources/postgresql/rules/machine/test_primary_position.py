"""How far the primary is known to have written, which limits the loss of a failover."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    NOW,
    OLDER,
    POSITION,
    PRIMARY,
    SILENT,
    SYSTEM,
    TIMELINE,
    cases,
    leader,
    orphan,
    standby,
)
from watchdog.resources.postgresql.rules.choice import TORN_RECORD_MAX
from watchdog.resources.postgresql.rules.machine import primary_position
from watchdog.resources.postgresql.rules.server import HUNG_MS, ServerRole, ServerState, WalExtent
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
)
def test_a_current_position_does_not_hold_up_a_failover(state):
    assert not primary_position.updated(state).view.is_reached_outdated


def test_a_crashed_primary_whose_wal_was_never_read_may_have_written_any_amount():
    state = leader(server=CRASHED, reached=0, **OUTDATED)
    assert primary_position.updated(state).view.is_reached_outdated
