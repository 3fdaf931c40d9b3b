"""Which data counts as restored or promoted outside quorumdog."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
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
from watchdog.resources.postgresql.rules.machine.provenance import (
    is_restore_in_progress,
    observed_provenance,
)
from watchdog.resources.postgresql.rules.server import (
    DataOrigin,
    PrimaryRecord,
    Provenance,
    ServerRole,
    WalExtent,
)

LEADER = leader(hold={"provenance": Provenance(timeline=2)})
FOLLOWER = standby(hold={"provenance": Provenance(timeline=0)})
KILLED = vary(
    LEADER, server=CRASHED, origin=DataOrigin(starts_as_primary=True, wal=WalExtent(7, 2, POSITION))
)
STOPPED = vary(LEADER, role=ServerRole.ABSENT, is_shut_down=True)
PROMOTED = vary(FOLLOWER, server=PRIMARY, timeline=3)
PROMOTING = vary(PROMOTED, promoted_in=6, fork=3)
UPGRADED = vary(FOLLOWER, server=PRIMARY, hold={"provenance": Provenance()})
"""An old primary whose state file is of a version that stored no provenance."""
OVERRULED = vary(LEADER, record=PrimaryRecord(6, 8, 1, "b"), declared_in=6)


def observed(state):
    return observed_provenance(state.hold.provenance, state.view.poll, state.view)


@cases(
    "state",
    a_recovery_that_will_end_as_a_primary=vary(FOLLOWER, origin={"is_restoring": True}),
    an_older_shutdown=vary(STOPPED, hold={"provenance": {"stopped_at": POSITION + 1}}),
    a_primary_that_has_gone_back=vary(LEADER, hold={"provenance": {"stopped_at": POSITION + 1}}),
    an_older_snapshot=vary(KILLED, hold={"provenance": {"stopped_at": POSITION + 1}}),
    a_new_base_backup=vary(LEADER, origin={"backup": 50}),
    another_database=vary(LEADER, system=8),
    another_database_than_the_declared_one=vary(OVERRULED, member_in=6),
    an_overruled_primary_on_a_new_timeline=vary(OVERRULED, timeline=3),
    a_promotion_by_hand=PROMOTED,
    data_from_before_the_promoted_standby=vary(PROMOTING, timeline=1),
    a_primary_that_never_was_a_member=vary(UPGRADED, member_in=0),
    a_timeline_that_nobody_has_recorded=vary(UPGRADED, timeline=3),
    a_snapshot_without_flushed_wal=vary(LEADER, flushed=POSITION + 1),
)
def test_an_operators_data_is_recognized(state):
    assert observed(state).restored_in == state.view.stored.record.epoch


@cases(
    "state",
    the_primary=LEADER,
    a_standby=FOLLOWER,
    a_crashed_primary=KILLED,
    before_the_first_primary=vary(PROMOTED, record=None),
    a_base_backup_being_copied=vary(FOLLOWER, server=CRASHED, origin={"is_restoring": True}),
    the_same_shutdown=vary(STOPPED, hold={"provenance": {"stopped_at": POSITION}}),
    a_start_after_a_shutdown=vary(
        LEADER, server=SILENT, hold={"provenance": {"stopped_at": POSITION}}
    ),
    a_restarted_primary=vary(LEADER, hold={"provenance": {"stopped_at": POSITION}}),
    the_known_base_backup=vary(LEADER, origin={"backup": 50}, hold={"provenance": {"backup": 50}}),
    an_overruled_primary=OVERRULED,
    a_promotion_by_quorumdog=PROMOTING,
    a_promotion_before_its_checkpoint=vary(PROMOTING, timeline=2),
    an_old_primary_after_an_upgrade=vary(UPGRADED, origin={"backup": 50}),
    the_primary_after_an_upgrade=vary(LEADER, hold={"provenance": Provenance()}, member_in=0),
    a_promotion_with_an_accepted_loss=vary(PROMOTING, flushed=POSITION + 1),
)
def test_ordinary_data_needs_no_operator(state):
    assert observed(state).restored_in == 0


@cases(
    ("state", "remembered"),
    a_promotion=(PROMOTING, Provenance(3)),
    a_new_clone=(vary(FOLLOWER, origin={"backup": 50}), Provenance(0, 50)),
    a_deleted_backup_label=(vary(LEADER, hold={"provenance": {"backup": 50}}), Provenance(2, 50)),
    a_shutdown=(STOPPED, Provenance(2, stopped_at=POSITION)),
)
def test_trusted_data_is_remembered_for_later_comparisons(state, remembered):
    assert observed(state) == remembered


@cases(
    "state",
    restored_data_that_became_a_standby=vary(FOLLOWER, hold={"provenance": {"restored_in": 4}}),
    unreadable_data=vary(LEADER, server=STANDBY, poll={"unreadable": Unknown("data", "I/O error")}),
    a_backup_in_the_primarys_place=vary(LEADER, server=STANDBY, origin={"backup": 50}),
    a_shutdown_on_another_timeline=vary(STOPPED, timeline=3),
    a_crash=KILLED,
)
def test_the_evidence_of_a_restore_is_not_overwritten_by(state):
    assert observed(state) == state.hold.provenance


EMPTIED = vary(LEADER, server=CRASHED, origin={"is_incomplete": True}, is_stopped=True)


@cases(
    ("state", "is_left_alone"),
    recovery_signal=(vary(FOLLOWER, origin={"is_restoring": True}), True),
    the_stopped_primary_was_emptied=(EMPTIED, True),
    it_was_only_stopped=(vary(EMPTIED, server=CRASHED), False),
    it_has_lost_its_disk=(vary(EMPTIED, is_stopped=False), False),
    it_has_been_replaced=(vary(EMPTIED, b={"record": PrimaryRecord(6, 7, 3, "b")}), False),
    a_new_installation=(vary(EMPTIED, record=None, b=None, c=None), False),
)
def test_a_directory_is_left_alone_while_a_restore_may_be_under_way(state, is_left_alone):
    view = state.view
    assert is_restore_in_progress(state.hold.provenance, view.poll, view) == is_left_alone
