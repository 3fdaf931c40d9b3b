"""Finding the pids assigned since the last poll, and those to re-examine."""

from hypothesis import given
from hypothesis import strategies as st

from lifecheck.processes.new_pids import (
    RANGE_MAX,
    UNUSED_MAX,
    UNUSED_MS,
    YOUNG_MAX,
    YOUNG_MS,
    NewPidTracker,
)

TOP = 32_768


def test_new_pids_are_a_range() -> None:
    """Each pid is returned once; none if there is no new one."""
    new = NewPidTracker(100, TOP)
    assert list(new.since(103) or ()) == [101, 102, 103]
    assert list(new.since(103) or ()) == []
    assert list(new.since(104) or ()) == [104]


def test_pids_wrap_around_after_the_maximum() -> None:
    """It continues at 300: lower pids belong to processes of the system's start."""
    new = NewPidTracker(TOP - 3, TOP)
    assert new.since(302) == [TOP - 2, TOP - 1, 300, 301, 302]
    assert list(new.since(303) or ()) == [303]


def test_in_a_small_namespace_pids_wrap_to_a_lower_value() -> None:
    """If fewer than 300 pids were ever assigned, the kernel starts from the beginning."""
    assert NewPidTracker(399, 400).since(5) == [5]


def test_too_many_new_pids_are_not_read_one_by_one() -> None:
    """If there are too many, all processes are scanned, and counting continues from there."""
    new = NewPidTracker(1, TOP)
    assert new.since(RANGE_MAX + 2) is None
    assert list(new.since(RANGE_MAX + 3) or ()) == [RANGE_MAX + 3]


@given(st.lists(st.integers(1, 40), max_size=50))
def test_every_new_pid_is_returned_exactly_once(steps: list[int]) -> None:
    """This includes the step from the highest pid to the lowest."""
    new, last, expected, seen = NewPidTracker(TOP - 200, TOP), TOP - 200, [], []
    for step in steps:
        for _ in range(step):
            last = last + 1 if last + 1 < TOP else 300
            expected.append(last)
        seen += list(new.since(last) or ())
    assert seen == expected


def test_young_processes_are_re_examined_for_a_while() -> None:
    """The time is long enough for an exec or a new title."""
    new = NewPidTracker(1, TOP)
    new.add(7, 1_000)
    new.add(8, 1_500)
    new.expect(9, 1_500)
    assert new.again(1_500 + UNUSED_MS - 1) == [8, 7, 9]
    assert new.again(1_500 + UNUSED_MS - 1, 1) == [8, 9]
    assert new.again(1_500 + UNUSED_MS) == [8, 7]
    assert new.again(1_000 + YOUNG_MS) == [8]
    assert new.again(1_500 + YOUNG_MS) == []


def test_the_tables_of_pids_are_bounded() -> None:
    """Many forks must not make a poll expensive; the newest processes are kept."""
    new = NewPidTracker(1, TOP)
    for pid in range(2 * YOUNG_MAX):
        new.add(pid, 0)
        new.expect(TOP + pid, 0)
    again = new.again(0)
    assert len(again) == YOUNG_MAX + UNUSED_MAX
    assert 2 * YOUNG_MAX - 1 in again
    assert 0 not in again
