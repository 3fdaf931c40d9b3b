"""When a primary leaves a full disk."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    cases,
    handing_over,
    leader,
    vary,
)
from tests.unit.watchdog.resources.postgresql.rules.machine.test_disks import FIT, WORKING
from watchdog.resources.postgresql.rules.machine import handover, phases
from watchdog.resources.postgresql.rules.machine.report import report_of
from watchdog.resources.postgresql.rules.space import Space, space_of

GIB = 1 << 30
ROOMY = FIT._replace(disk=FIT.disk._replace(has_space=True))
UNFIT = FIT._replace(disk=FIT.disk._replace(can_succeed=False))


@cases(
    ("free", "total", "space"),
    full=(8192, GIB, Space.FULL),
    no_size=(0, 0, Space.LIMITED),
    four_percent=(4 * GIB, 100 * GIB, Space.LIMITED),
    five_percent=(5 * GIB, 100 * GIB, Space.AMPLE),
    tiny_disk=(32 << 20, 100 << 20, Space.LIMITED),
    huge_disk=(10 * GIB, 9000 * GIB, Space.AMPLE),
)
def test_free_space_is_judged_by_the_size_of_the_disk(free, total, space):
    assert space_of(free, total) is space


@cases(
    ("changes", "hands_over"),
    full=({}, True),
    nearly_full=({"server": {"disk": WORKING}}, False),
    one_standby_is_short_of_space=({"c": FIT}, False),
    that_standby_could_not_take_over=({"c": UNFIT}, True),
    outdated_standby=({"is_alone": True}, False),
    no_standby=({"b": None, "c": None}, False),
)
def test_a_full_primary_hands_over_only_to_standbys_with_space(changes, hands_over):
    state = leader(b=ROOMY, c=ROOMY, server={"disk": WORKING._replace(space=Space.FULL)})
    assert bool(report_of(vary(state, **changes)).unsuitable) == hands_over


def test_a_full_primary_is_shut_down_without_a_checkpoint_beforehand():
    state = handing_over(phases.Comparing, must=True, b=None, c=None)
    full = vary(state, server={"disk": WORKING._replace(space=Space.FULL)})
    assert handover.due_action(state).drain_ms
    assert handover.due_action(full).drain_ms is None
