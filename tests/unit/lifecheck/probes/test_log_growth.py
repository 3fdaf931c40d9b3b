"""When a log counts as growing."""

from lifecheck.probes.log_growth import FileState, GrowthTracker

OLD, NEW = (1, 1), (1, 2)


def _looks(*states: tuple[float, FileState | None]) -> list[bool]:
    growth = GrowthTracker("/log", 1000)
    return [growth.poll(now_ms, current).ok for now_ms, current in states]


def test_a_growing_log_passes_and_a_silent_one_fails() -> None:
    """The period starts at the first poll, so restarting lifecheck causes no failure."""
    assert _looks(
        (0, FileState(OLD, 10)),
        (1000, FileState(OLD, 10)),
        (1001, FileState(OLD, 10)),
        (2000, FileState(OLD, 11)),
        (3000, FileState(OLD, 11)),
        (3001, FileState(OLD, 11)),
    ) == [True, True, False, True, True, False]


def test_a_file_that_was_never_there_fails_at_once() -> None:
    """A misspelt path must not pass for the whole first period."""
    growth = GrowthTracker("/log", 1000)
    outcome = growth.poll(0, None)
    assert not outcome.ok
    assert outcome.detail == "/log does not exist"
    assert growth.poll(1, FileState(OLD, 0)).ok


def test_rotation_alone_counts_neither_as_growth_nor_as_failure() -> None:
    """logrotate creates a new empty file even if the program is dead."""
    assert _looks(
        (0, FileState(OLD, 10)),
        (500, None),
        (600, FileState(NEW, 0)),
        (1000, FileState(NEW, 0)),
        (1001, FileState(NEW, 0)),
        (1500, FileState(NEW, 1)),
    ) == [True, True, True, True, False, True]


def test_an_emptied_file_counts_again_from_its_first_byte() -> None:
    """copytruncate keeps the inode, and a new file may get the inode of the old one."""
    assert _looks(
        (0, FileState(OLD, 10)),
        (900, FileState(OLD, 0)),
        (1500, FileState(OLD, 0)),
        (1600, FileState(OLD, 3)),
        (2601, FileState(OLD, 3)),
        (2700, FileState(OLD, 2)),
    ) == [True, True, False, True, False, True]


def test_a_replaced_file_of_the_same_size_has_grown() -> None:
    """Its content is new."""
    assert _looks((0, FileState(OLD, 10)), (2000, FileState(NEW, 10))) == [True, True]


def test_a_file_that_stays_away_fails_when_the_time_is_over() -> None:
    """The text says that the file is missing."""
    growth = GrowthTracker("/log", 1000)
    growth.poll(0, FileState(OLD, 10))
    outcome = growth.poll(2000, None)
    assert not outcome.ok
    assert outcome.detail == "/log does not exist, last growth seen 2.0 s ago, 1 s allowed"
