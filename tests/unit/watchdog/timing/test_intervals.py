"""Durations in messages between nodes, in whole milliseconds.

The warning about round trips that are too long for the configured timing.
"""

from dataclasses import replace

import pytest

from watchdog.config.timing import PROFILES, timing_for
from watchdog.timing.instant import MS
from watchdog.timing.intervals import WAN_MS, round_trip_warning


def test_far_peers_are_named_with_the_profile_to_use() -> None:
    """The operator must learn why there is no coordinator."""
    text = round_trip_warning(
        {"b": 150.3, "c": 0.4, "d": None, "e": 50.0}, PROFILES["default"].rtt_max
    )
    assert "allows for 4 ms: 150 ms to b, 50 ms to e." in text
    assert text.endswith('set timing = "wan" in [cluster] on every node')


@pytest.mark.parametrize("name", PROFILES)
def test_round_trips_within_the_profile_cause_no_warning(name: str) -> None:
    """The small latency that a busy host adds is tolerated too."""
    ms = PROFILES[name].rtt_max
    assert round_trip_warning({"b": ms + 5.0, "c": 0.01}, ms) == ""
    assert round_trip_warning({"b": 2.0 * ms + 10}, ms)


def test_beyond_the_wan_profile_the_advice_is_to_choose_closer_voters() -> None:
    assert PROFILES["wan"].rtt_max == WAN_MS
    assert "choose voters that are nearer" in round_trip_warning({"b": 700}, WAN_MS)


def test_a_hard_bound_is_rounded_up_and_a_promise_down() -> None:
    """A peer must never rely on more than this node keeps."""
    timing = timing_for("default", hook=False)
    odd = replace(timing, hard_ns=1200 * MS + 1, promise_ns=1250 * MS - 1)
    assert (odd.hard_ms, odd.promise_ms) == (1201, 1249)
    assert replace(timing, hard_ns=1200 * MS).hard_ms == 1200
