"""Which series of moves are slowed down and reported."""

from tests.unit.watchdog.core.support import fit_parts, ready, tenure
from watchdog.core.messages import Release


def delays(parts, *, fails_after_s, reasons=("unhealthy: web",) * 10):
    """Let each leader fail after the same time. Return for how many seconds each is held."""
    found, at_s = [], 0
    for number, text in enumerate(reasons):
        at_s = failed_s = at_s + fails_after_s
        while parts.backoff.is_holding(ready(at_s * 1000)):
            at_s += 1
        found.append(at_s - failed_s)
        code = text.partition(":")[0]
        release = Release(tenure("b", number), 1, None, False, True, text, reason_code=code)
        for _ in range(3):
            parts.backoff.released(release, ready(at_s * 1000))
        parts.backoff.update_alarm(ready(at_s * 1000), is_leading=True)
    return found


def test_the_delay_begins_with_the_fifth_move_and_is_bounded():
    assert delays(fit_parts(), fails_after_s=0) == [0, 0, 0, 0, 2, 4, 8, 16, 30, 30]


def test_failures_ten_seconds_apart_are_reported_but_never_delayed():
    parts = fit_parts()
    assert not any(delays(parts, fails_after_s=10))
    assert "10 times" in parts.out.alarms["VIP_FLAPPING"]
    parts.backoff.update_alarm(ready(117_000), is_leading=True)
    assert not parts.out.alarms


def test_a_check_that_is_slow_to_fail_is_reported_after_eight_moves():
    for moves in (7, 8):
        parts = fit_parts()
        assert not any(delays(parts, fails_after_s=30, reasons=["unhealthy: web"] * moves))
        assert ("VIP_FLAPPING" in parts.out.alarms) is (moves == 8)


def test_rare_failures_and_lost_leases_are_not_counted():
    for after_s, reason in [(120, "unhealthy: web"), (0, "lease_lost")]:
        parts = fit_parts()
        assert not any(delays(parts, fails_after_s=after_s, reasons=[reason] * 10))
        assert not parts.out.alarms


def test_the_alarm_names_the_common_cause():
    parts = fit_parts()
    delays(parts, fails_after_s=1, reasons=[*["called_dead"] * 3, "unhealthy: web"])
    assert [*parts.out.alarms] == ["VERDICTS_WANDER"]
    assert "cause: called_dead" in parts.out.alarms["VERDICTS_WANDER"]
