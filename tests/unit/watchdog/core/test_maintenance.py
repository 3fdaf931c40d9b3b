"""The commands of operators about maintenance, as every node stores them."""

from itertools import permutations

import pytest

from tests.unit.watchdog.core.support import START, after
from watchdog.core.maintenance import (
    CAPACITY,
    CONFIRMED_NS,
    DRAIN,
    FOREVER_MS,
    PAUSE,
    REFRESH_NS,
    STAMP_MAX,
    STOP,
    SWITCHOVER,
    WORK_MAX,
    Maintenance,
    attribution,
    has_ended,
    has_entries,
    lasting,
    split_for_0_2,
)
from watchdog.core.messages import MaintenanceEntry
from watchdog.timing.instant import MS

MINUTE_MS = 60_000


def order(
    kind: str = DRAIN, node: str | None = "a", stamp: int = 5, **changes: object
) -> MaintenanceEntry:
    """A command of root on b, for a minute."""
    made = MaintenanceEntry(kind, node, stamp, "b", MINUTE_MS, 0, "root", "new disk")
    return made._replace(**changes)


def knowing(*orders: MaintenanceEntry) -> Maintenance:
    """What node a has learnt at START."""
    maintenance = Maintenance("a")
    for work in orders:
        maintenance.learn(work, START)
    return maintenance


def test_a_drain_concerns_its_node_and_a_pause_all() -> None:
    """A node without a command has none of this."""
    assert knowing().drain is None
    assert not knowing().is_paused
    assert knowing(order(node="b")).drain is None
    assert knowing(order(node="b")).find(DRAIN, "b") == order(node="b")
    assert knowing(order()).drain == order()
    assert knowing(order(PAUSE, None)).is_paused


def test_a_command_about_a_removed_member_is_forgotten() -> None:
    """No command could end it, because they accept only names of members."""
    maintenance = Maintenance("a", ["a", "b"])
    for work in (order(node="c"), order(SWITCHOVER, "c"), order(PAUSE, None), order(node="b")):
        maintenance.learn(work, START)
    assert [(work.kind, work.node) for work in maintenance.valid(START)] == [
        (PAUSE, None),
        (DRAIN, "b"),
    ]


def test_a_command_expires_after_its_duration() -> None:
    """The change says that its time was over."""
    maintenance = knowing(order())
    maintenance.take_changes()
    maintenance.expire(after(MINUTE_MS - 1))
    assert maintenance.drain is not None
    maintenance.expire(after(MINUTE_MS))
    assert maintenance.drain is None
    (change,) = maintenance.take_changes()
    assert change.is_due
    assert change.before is not None
    assert maintenance.take_changes() == []


def test_an_indefinite_command_lasts_until_it_is_cancelled() -> None:
    """Only an operator ends it."""
    maintenance = knowing(order(for_ms=FOREVER_MS))
    maintenance.expire(after(3_000_000_000))
    assert maintenance.drain is not None
    maintenance.learn(order(stamp=6, for_ms=0), after(3_000_000_000))
    assert maintenance.drain is None
    assert [change.is_due for change in maintenance.take_changes()] == [False, False]


def test_all_nodes_agree_whatever_the_order_of_arrival() -> None:
    """The higher stamp wins, then the higher author, then the tombstone."""
    orders = (
        order(stamp=5),
        order(stamp=7, reason="older author"),
        order(stamp=7, author="c", reason="newest"),
        order(stamp=6, for_ms=0),
    )
    for arrived in permutations(orders):
        found = knowing(*arrived).drain
        assert found is not None
        assert found.reason == "newest"
    for arrived in permutations((*orders, order(stamp=7, author="c", for_ms=0))):
        assert knowing(*arrived).drain is None


def test_an_ended_command_never_comes_back() -> None:
    """A node that was off has it on its disk, perhaps with a clock that was set back."""
    maintenance = knowing(order())
    maintenance.expire(after(MINUTE_MS))
    maintenance.learn(order(age_ms=0), after(2 * MINUTE_MS))
    assert maintenance.drain is None
    back = knowing(order())
    for work in maintenance.announced:
        back.learn(work, START)
    assert back.drain is None


def test_a_command_expires_by_its_greatest_reported_age() -> None:
    """The oldest age that is known is right: messages take time."""
    maintenance = Maintenance("a")
    maintenance.learn(order(age_ms=20_000), START)
    maintenance.learn(order(age_ms=50_000), START)
    maintenance.learn(order(age_ms=10_000), START)
    maintenance.expire(after(9_999))
    assert maintenance.drain is not None
    maintenance.expire(after(10_000))
    assert maintenance.drain is None


def test_a_command_that_is_over_on_arrival_changes_nothing() -> None:
    """It was read from a disk after a long time."""
    maintenance = knowing(order(age_ms=MINUTE_MS))
    assert maintenance.drain is None
    assert maintenance.take_changes() == []
    assert all(has_ended(work) for work in maintenance.announced)


def test_a_wrong_clock_at_the_boot_ends_no_command() -> None:
    """After a boot only the wall clock can tell the age of a stored command."""
    maintenance = Maintenance("a")
    maintenance.learn(order(age_ms=3 * MINUTE_MS), START, is_from_disk=True)
    assert maintenance.drain is not None
    assert maintenance.announced == ()
    assert len(maintenance.stored) == 1
    maintenance.learn(order(age_ms=1000), after(1))
    maintenance.expire(after(CONFIRMED_NS / MS))
    assert maintenance.drain is not None
    assert [work.age_ms for work in maintenance.announced] == [1000]


def test_without_a_peer_that_knows_it_a_stored_command_ends_by_the_clock() -> None:
    """All nodes were off, and the time of the command has passed."""
    maintenance = Maintenance("a")
    maintenance.learn(order(age_ms=3 * MINUTE_MS), START, is_from_disk=True)
    maintenance.expire(after(CONFIRMED_NS / MS))
    assert maintenance.drain is None
    assert all(has_ended(work) for work in maintenance.announced)
    assert maintenance.take_changes()[1:] == [], "a switchover that was missed does not follow now"


def test_the_ages_are_brought_up_to_date_once_a_minute() -> None:
    """So that a restart does not begin again, and HELLO changes rarely."""
    maintenance = knowing(order(for_ms=10 * MINUTE_MS))
    announced = maintenance.announced
    maintenance.expire(after(REFRESH_NS / MS - 1))
    assert maintenance.announced is announced
    assert maintenance.next_ns() == START.boot_ns + REFRESH_NS
    maintenance.expire(after(REFRESH_NS / MS))
    assert [work.age_ms for work in maintenance.announced] == [MINUTE_MS]


def test_without_valid_commands_there_is_nothing_to_wait_for() -> None:
    """An ended command costs no wake-up."""
    assert knowing().next_ns() is None
    assert knowing(order(for_ms=0)).next_ns() is None


def test_what_another_version_could_send_is_ignored() -> None:
    """An unknown kind, and a stamp from which no node could count on."""
    maintenance = knowing(order("holiday"), order(stamp=STAMP_MAX + 1))
    assert maintenance.announced == ()
    assert maintenance.next_stamp(9) == 9


def test_a_new_command_is_newer_than_all_that_are_known() -> None:
    """Even if they come from a node whose clock is ahead."""
    assert knowing(order(stamp=5)).next_stamp(9) == 9
    assert knowing(order(stamp=50), order(PAUSE, None, 70)).next_stamp(9) == 71


def test_only_tombstones_of_former_members_are_evicted():
    maintenance = Maintenance("a", ["a", "b"])
    maintenance.learn(order(), START)
    maintenance.learn(order(node="b", for_ms=0), START)
    for number in range(100):
        maintenance.learn(order(node=f"x{number}", stamp=100 + number, for_ms=0), START)
    assert len(maintenance.announced) == CAPACITY[DRAIN]
    assert [work.node for work in maintenance.announced[:3]] == ["a", "b", "x99"]


def test_has_entries_checks_whether_a_peer_has_an_entry():
    assert not has_entries((), [order()])
    assert not has_entries((order(stamp=4), order(PAUSE, None, 9)), [order()])
    assert has_entries((order(PAUSE, None), order(age_ms=7)), [order()])
    assert has_entries((order(stamp=6, for_ms=0),), [order()])
    assert has_entries((order(SWITCHOVER, "b", 6),), [order(SWITCHOVER, "a")])


@pytest.mark.parametrize(
    ("for_ms", "text"),
    [
        (500, "for 1 s"),
        (90_000, "for 1 min 30 s"),
        (5_400_000, "for 1 h 30 min"),
        (3 * 86_400_000, "for 3 d"),
        (FOREVER_MS, "indefinitely"),
    ],
)
def test_durations_are_formatted_for_display(for_ms: int, text: str) -> None:
    """In the answer to the operator, and in the log."""
    assert lasting(order(for_ms=for_ms)) == text


def test_the_attribution_names_the_user_and_the_reason() -> None:
    """The reason may be missing."""
    assert attribution(order()) == "by root: new disk"
    assert attribution(order(reason="")) == "by root"


NODES = [f"n{number}" for number in range(31)]


def test_a_cancelled_drain_stays_cancelled_in_the_largest_cluster():
    maintenance = Maintenance("n0", NODES)
    for stamp, node in enumerate(NODES, 10):
        maintenance.learn(order(node=node, stamp=stamp, for_ms=0), START)
    for node in NODES:
        maintenance.learn(order(node=node), START)
    assert maintenance.valid(START) == []


@pytest.mark.parametrize("is_drained_again", [False, True])
def test_a_cancelled_drain_stays_cancelled_when_its_node_is_removed_and_added(is_drained_again):
    maintenance = Maintenance("a", ["a", "b", "c"])
    maintenance.learn(order(node="c", stamp=6, for_ms=0), START)
    if is_drained_again:
        maintenance.learn(order(node="c", stamp=7), START)
    maintenance.members_changed(["a", "b"], START)
    maintenance.members_changed(["a", "b", "c"], START)
    maintenance.learn(order(node="c", stamp=5), START)
    assert maintenance.valid(START) == []


def test_a_lagging_member_list_does_not_cancel_a_drain_on_other_nodes():
    lagging, current = knowing(order(node="c")), knowing(order(node="c"))
    lagging.members_changed(["a", "b"], START)
    assert lagging.valid(START) == []
    for work in lagging.announced:
        current.learn(work, START)
    assert current.find(DRAIN, "c")


def test_a_peer_of_0_2_is_sent_the_tombstone_of_a_drain_that_it_still_has():
    tombstones = [order(node=node, stamp=stamp, for_ms=0) for stamp, node in enumerate(NODES, 10)]
    maintenance = knowing(*tombstones)
    assert tombstones[0] not in split_for_0_2(maintenance.announced)[0]
    maintenance.learn(order(node="n0"), after(1))
    readable, _ = split_for_0_2(maintenance.announced)
    assert tombstones[0] in readable
    assert len(readable) == WORK_MAX


def test_a_stored_service_stop_is_sent_immediately_and_is_not_maintenance():
    stop = order(STOP, "app", author="", for_ms=FOREVER_MS)
    maintenance = Maintenance("a", ["a", "b"])
    maintenance.learn(stop, START, is_from_disk=True)
    maintenance.members_changed(["a"], after(5))
    assert maintenance.announced == maintenance.services == (stop,)
    assert (maintenance.valid(START), maintenance.take_changes(), maintenance.next_ns()) == (
        [],
        [],
        None,
    )


def test_a_service_stop_wins_over_a_start_with_the_same_stamp_as_in_0_2():
    stop = order(STOP, "app", author="", for_ms=FOREVER_MS)
    for arrived in permutations((stop, stop._replace(for_ms=0))):
        assert knowing(*arrived).services == (stop,)


def test_a_command_loaded_from_both_files_is_still_not_announced():
    maintenance = Maintenance("a")
    for _ in range(2):
        maintenance.learn(order(), START, is_from_disk=True)
    assert maintenance.announced == ()


def test_a_stored_switchover_that_becomes_due_after_the_start_is_executed() -> None:
    """It waits until no peer can correct its age any more."""
    maintenance = Maintenance("a")
    maintenance.learn(order(SWITCHOVER, age_ms=MINUTE_MS - 1000), START, is_from_disk=True)
    maintenance.take_changes()
    maintenance.expire(after(CONFIRMED_NS / MS - 1))
    assert maintenance.take_changes() == []
    maintenance.expire(after(CONFIRMED_NS / MS))
    assert [change.is_due for change in maintenance.take_changes()] == [True]
