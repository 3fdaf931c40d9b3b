"""The limits of the log: no event can fill it or hide another one."""

from watchdog.log.rate_limit import EVENTS_MAX, STOCK, EventRateLimiter


def test_a_flood_is_cut_and_counted() -> None:
    """The next line says how many are missing."""
    floods = EventRateLimiter()
    assert [floods.admit("inform", 5.0) for _ in range(STOCK)] == [0] * STOCK
    assert [floods.admit("inform", 5.0) for _ in range(1000)] == [None] * 1000
    assert floods.admit("inform", 6.0) == 1000
    assert floods.admit("inform", 6.5) is None
    assert floods.admit("inform", 7.0) == 1


def test_a_flood_of_one_event_hides_no_other() -> None:
    """A client that causes many lines must not hide an important one."""
    floods = EventRateLimiter()
    for _ in range(2 * STOCK):
        floods.admit("inform", 5.0)
    assert floods.admit("escalated", 5.0) == 0


def test_in_the_long_run_it_is_one_line_in_a_second() -> None:
    """However long the flood lasts. A clock that stands still adds nothing."""
    floods = EventRateLimiter()
    written = [floods.admit("inform", step / 100) is not None for step in range(360_000)]
    assert sum(written) == STOCK + 3599
    assert floods.admit("inform", 0.0) is None


def test_memory_is_bounded() -> None:
    """Even if the names of events ever came from input."""
    floods = EventRateLimiter()
    for number in range(10 * EVENTS_MAX):
        floods.admit(f"event{number}", 1.0)
    assert len(floods._stock) <= EVENTS_MAX + 1
