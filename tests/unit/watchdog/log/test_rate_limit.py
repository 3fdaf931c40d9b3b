"""Log rate limiting: no event can flood the log or hide another event."""

from watchdog.log.rate_limit import BURST, EVENTS_MAX, EventRateLimiter


def test_a_flood_is_suppressed_and_counted() -> None:
    limiter = EventRateLimiter()
    assert [limiter.admit("inform", 5.0) for _ in range(BURST)] == [0] * BURST
    assert [limiter.admit("inform", 5.0) for _ in range(1000)] == [None] * 1000
    assert limiter.admit("inform", 6.0) == 1000
    assert limiter.admit("inform", 6.5) is None
    assert limiter.admit("inform", 7.0) == 1


def test_a_flood_of_one_event_hides_no_other() -> None:
    limiter = EventRateLimiter()
    for _ in range(2 * BURST):
        limiter.admit("inform", 5.0)
    assert limiter.admit("escalated", 5.0) == 0


def test_the_sustained_rate_is_one_line_per_second() -> None:
    """No tokens are added while the clock does not advance."""
    limiter = EventRateLimiter()
    written = [limiter.admit("inform", step / 100) is not None for step in range(360_000)]
    assert sum(written) == BURST + 3599
    assert limiter.admit("inform", 0.0) is None


def test_memory_is_bounded_for_any_number_of_event_names() -> None:
    limiter = EventRateLimiter()
    for number in range(10 * EVENTS_MAX):
        limiter.admit(f"event{number}", 1.0)
    assert len(limiter._buckets) <= EVENTS_MAX + 1
