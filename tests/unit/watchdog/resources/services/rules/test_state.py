"""Fail counts, bans and backoff.

Differences between replication positions.
"""

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import service
from watchdog.plan.services import MonitorPlan
from watchdog.resources.services.rules import events, payload, phases
from watchdog.resources.services.rules.lifecycle import step
from watchdog.resources.services.rules.state import (
    AgentJob,
    LagMeter,
    ReplicationSample,
    ServiceState,
    has_diverged,
    missing,
)


@pytest.mark.parametrize(
    ("wanted", "present", "count"),
    [
        ({"0-1": 5}, {"0-1": 5, "0-2": 9}, 0),
        ({"0-2": 9}, {"0-1": 5}, 4),
        ({"0-1": 5, "7-1": 3}, {"0-1": 50, "7-1": 1}, 2),
        ({"0-1": 6}, {"0-1": 5, "0-2": 8}, 1),
        ({"0-abc": 100}, {"0-def": 500}, 1),
    ],
)
def test_missing_writes_are_counted_per_domain_server_and_history(wanted, present, count):
    assert missing(wanted, present) == count


def test_the_lag_has_the_age_of_the_oldest_missing_write():
    meter = LagMeter()

    def lag(own, source, now_s):
        sample = ReplicationSample({"x": own}, {"x": own})
        found = meter.measure(sample, {"x": source}, now_s * 1000)
        return found.lag, found.lag_s

    assert [lag(0, 1, 1), lag(0, 5, 3), lag(1, 9, 7), lag(12, 9, 8)] == [
        (1, 0),
        (5, 2),
        (8, 4),
        (0, 0),
    ]
    assert [lag(12, now_s, now_s) for now_s in range(13, 314)][-1] == (301, 300)


@pytest.mark.parametrize("position", [{"x": "1"}, {"x": -1}, {"x": None}, [1]])
def test_a_payload_with_an_invalid_position_is_ignored(position):
    sent = payload.ServicesPayload(replication={"db": ReplicationSample(position)})
    assert payload.read(sent.text) is None


@pytest.mark.parametrize(
    ("source", "present", "is_redis", "expected"),
    [
        ({"0-abc": 100}, {"0-def": 500}, True, True),
        ({"0-abc": 100}, {"0-def": 50}, True, True),
        ({"0-abc": 100}, {"0-abc": 50}, True, False),
        ({}, {"0-abc": 50}, True, False),
        ({"0-1": 5, "0-2": 9}, {"0-1": 5}, False, False),
        ({"0-1": 6}, {"0-1": 5, "0-2": 8}, False, True),
    ],
)
def test_a_diverged_history_is_distinguished_from_lag(source, present, is_redis, expected):
    assert has_diverged(source, present, is_redis=is_redis) is expected


def test_only_failures_within_the_window_use_up_the_restarts() -> None:
    instance = ServiceState(service("app", restarts=1, restart_within_ms=1000))
    for now in (0, 1000, 2000):
        instance = step(instance._replace(phase=phases.Running()), events.Died("dead", now))
    assert (instance.failures.total, instance.failures.banned_until_ms) == (3, 0)
    instance = step(instance._replace(phase=phases.Running()), events.Died("dead", 2999))
    assert (instance.failures.retry_ms, instance.failures.banned_until_ms) == (12_999, 602_999)


def test_the_backoff_doubles_with_each_failed_start_until_a_reset() -> None:
    instance, pauses = ServiceState(service("app", failed_for_ms=10)), []
    for number in range(9):
        if number == 8:
            instance = step(instance, events.Signal.RESET_ORDERED)
        instance = step(instance._replace(phase=phases.Stopped(), epoch=0), AgentJob("start", 1))
        instance = step(instance, events.JobEnded("failed", "no", 0))
        pauses.append(instance.failures.retry_ms)
    assert pauses == [10, 20, 40, 80, 160, 320, 640, 640, 10]


def test_each_level_of_monitoring_has_its_own_interval() -> None:
    instance = ServiceState(
        service("app", monitors=(MonitorPlan(0, 10, 5), MonitorPlan(10, 25, 5)))
    )
    instance = step(instance._replace(phase=phases.Stopped(), epoch=0), AgentJob("start", 1))
    now, seen = 0, []
    for _ in range(4):
        instance = step(instance, events.JobEnded("running", "", now))
        now, monitor = instance.next_monitor
        instance = step(instance, AgentJob("monitor", monitor=monitor))
        seen.append((now, monitor.level))
    assert seen == [(10, 0), (20, 0), (25, 10), (30, 0)]
