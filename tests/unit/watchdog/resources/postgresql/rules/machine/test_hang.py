"""When a primary that cannot be queried is given up."""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    SILENT,
    cases,
    handing_over,
    leader,
    standby,
)
from tests.unit.watchdog.resources.postgresql.rules.machine.test_disks import FIT, KEEPER_DOWN
from tests.unit.watchdog.resources.postgresql.rules.machine.test_step import polled, told
from watchdog.plan.model import PostgresqlPlan
from watchdog.resources.postgresql.rules.choice import CandidateProfile, Drawback
from watchdog.resources.postgresql.rules.machine import phases, report
from watchdog.resources.postgresql.rules.server import STALLED_MS, DiskState, Unanswered

HUNG = SILENT._replace(unanswered=Unanswered(5000))
BUSY = SILENT._replace(unanswered=Unanswered(5000, is_busy=True))
STALLED = DiskState(stalled_ms=4000, hung_ms=10_000)
CLOSED = SILENT._replace(stays_closed=True)
ALSO_HUNG = FIT._replace(is_unanswered=True)
DEFAULT = PostgresqlPlan("", None)


def seconds_kept(state, server):
    for seconds in range(5, 400, 5):
        state = polled(state, server, every_ms=5000)
        if not state.view.is_primary:
            return seconds
    return None


@cases(
    ("server", "changes", "seconds"),
    by_default=(HUNG, {"hung_ms": DEFAULT.hung_ms}, 30),
    hung=(HUNG, {"recovery_ms": 60_000}, 10),
    recovering=(SILENT, {"recovery_ms": DEFAULT.recovery_ms}, 35),
    recovering_for_longer=(SILENT, {"recovery_ms": 60_000}, 65),
    closed=(CLOSED, {"b": FIT}, 15),
    closed_by_default=(CLOSED, {"b": FIT, "hung_ms": DEFAULT.hung_ms}, 35),
    closed_without_a_successor=(CLOSED, {}, 35),
    closed_during_a_pause=(CLOSED, {"b": FIT, "paused": True}, 35),
    busy=(BUSY, {}, 310),
    spinning=(SILENT._replace(unanswered=Unanswered(5000, is_busy=True, may_spin=True)), {}, 30),
    waiting_for_its_disk=(BUSY._replace(disk=STALLED), {"b": FIT}, 10),
    waiting_for_a_shared_disk=(HUNG._replace(disk=STALLED), {}, None),
    all_hang=(HUNG, {"b": ALSO_HUNG}, 310),
    one_standby_works=(HUNG, {"b": ALSO_HUNG, "c": FIT}, 10),
    one_has_no_disk_probe=(HUNG, {"b": ALSO_HUNG, "c": {"profile": CandidateProfile()}}, 10),
    stale_report=(HUNG, {"b": ALSO_HUNG._replace(published=KEEPER_DOWN)}, 10),
    the_other_is_drained=(
        HUNG,
        {"b": ALSO_HUNG, "c": {"profile": CandidateProfile(Drawback.INELIGIBLE)}},
        310,
    ),
)
def test_the_limit_depends_on_why_the_primary_is_silent(server, changes, seconds):
    assert seconds_kept(leader(**{"hung_ms": 10_000, **changes}), server) == seconds


def test_a_shared_stall_may_end_on_the_standby_first():
    state = polled(leader(hung_ms=10_000, b=ALSO_HUNG), HUNG, HUNG, HUNG, every_ms=5000)
    assert seconds_kept(told(state, b=FIT), HUNG) == 10


def test_a_shutdown_that_is_planned_or_has_reached_its_checkpoint_gets_the_recovery_timeout():
    assert seconds_kept(handing_over(phases.ShuttingDown, hung_ms=10_000, b=FIT), CLOSED) == 35
    assert seconds_kept(polled(leader(hung_ms=10_000, b=FIT), CLOSED), SILENT) == 30


def test_one_timeout_does_not_cut_crash_recovery_short():
    assert polled(leader(hung_ms=10_000), *[SILENT] * 3, HUNG, every_ms=5000).view.is_primary


def test_the_limit_starts_again_when_the_disk_returns():
    state = polled(leader(hung_ms=10_000), *[HUNG._replace(disk=STALLED)] * 3, HUNG, every_ms=5000)
    assert seconds_kept(state, HUNG) == 10


def test_a_poll_does_not_outlast_the_hang_timeout_of_a_stalled_disk():
    disks = (STALLED._replace(stalled_ms=ms, hung_ms=10_000) for ms in (0, 4000, 8000, 15_000))
    assert [disk.capped_ms(5000) for disk in disks] == [5000, 5000, 2000, 5000]


@pytest.mark.parametrize("stalled_ms", [10_000, 11_000])
def test_a_hang_timeout_that_expires_between_two_polls_awaits_no_whole_poll(stalled_ms):
    assert STALLED._replace(stalled_ms=stalled_ms, hung_ms=10_000).capped_ms(5000) == 500


def test_a_primary_gets_half_the_limit_to_recover_after_a_standbys_disk_has_returned():
    stalled = HUNG._replace(disk=DiskState(stalled_ms=STALLED_MS))
    state = polled(leader(hung_ms=30_000), *[stalled] * 7, every_ms=5000)
    assert seconds_kept(told(state, b=FIT), stalled) == 5 + 15


@cases(("hung_ms", "seconds"), short_timeout=(10_000, 30), long_timeout=(60_000, 60))
def test_a_standby_gets_the_hang_timeout_but_at_least_its_default(hung_ms, seconds):
    state = polled(standby(hung_ms=hung_ms), HUNG)
    assert polled(state, HUNG, every_ms=1000 * seconds - 1).view.is_standby
    assert not polled(state, HUNG, every_ms=1000 * seconds).view.is_standby


@cases(("after_ms", "left_s"), postponed=(29_999, 0), counting_down=(30_000, 30))
def test_status_shows_the_countdown_once_spinning_no_longer_postpones_it(after_ms, left_s):
    spinning = SILENT._replace(unanswered=Unanswered(after_ms, is_busy=True, may_spin=True))
    state = polled(leader(hung_ms=60_000), spinning, every_ms=after_ms)
    assert report.given_up_in_s(state, state.view.now_ms) == left_s
