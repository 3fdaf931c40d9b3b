"""Differences between replication positions."""

import pytest

from watchdog.resources.services.rules import payload
from watchdog.resources.services.rules.positions import (
    LagMeter,
    ReplicationSample,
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
def test_no_other_domain_server_or_history_makes_up_for_a_missing_write(wanted, present, count):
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
def test_another_history_is_told_from_lag(source, present, is_redis, expected):
    assert has_diverged(source, present, is_redis=is_redis) is expected
