"""Fail counts, bans and backoff."""

from tests.unit.watchdog.resources.services.rules.cluster import service
from watchdog.plan.services import MonitorPlan
from watchdog.resources.services.rules.state import AgentJob, ServiceState


def test_only_failures_within_the_window_use_up_the_restarts() -> None:
    instance = ServiceState(service("app", restarts=1, restart_within_ms=1000))
    for now in (0, 1000, 2000):
        instance.died("dead", now, is_paused=False)
    assert (instance.fail_count, instance.banned_until_ms) == (3, 0)
    instance.died("dead", 2999, is_paused=False)
    assert (instance.retry_ms, instance.banned_until_ms) == (12_999, 602_999)


def test_the_backoff_doubles_with_each_failed_start_until_a_reset() -> None:
    instance, pauses = ServiceState(service("app", failed_for_ms=10)), []
    for number in range(9):
        if number == 8:
            instance.reset()
        instance.job = AgentJob("start")
        instance.ended("failed", "no", 0, is_paused=False)
        pauses.append(instance.retry_ms)
    assert pauses == [10, 20, 40, 80, 160, 320, 640, 640, 10]


def test_each_level_of_monitoring_has_its_own_interval() -> None:
    instance = ServiceState(
        service("app", monitors=(MonitorPlan(0, 10, 5), MonitorPlan(10, 25, 5)))
    )
    instance.job, now, seen = AgentJob("start"), 0, []
    for _ in range(4):
        instance.ended("running", "", now, is_paused=False)
        now, monitor = instance.next_monitor
        instance.job = AgentJob("monitor", monitor=monitor)
        seen.append((now, monitor.level))
    assert seen == [(10, 0), (20, 0), (25, 10), (30, 0)]
