"""Round trips that are too long for the timing, and what to do about them."""

import pytest

from watchdog.config.timing import PROFILES
from watchdog.timing.round_trips import WAN_MS, too_long


def test_far_peers_are_named_with_the_profile_to_use() -> None:
    """The operator must learn why there is no coordinator."""
    text = too_long({"b": 150.3, "c": 0.4, "d": None, "e": 50.0}, PROFILES["default"].rtt_max)
    assert "reckons with 4 ms: 150 ms to b, 50 ms to e." in text
    assert text.endswith('set timing = "wan" in [cluster] on every node')


@pytest.mark.parametrize("name", PROFILES)
def test_round_trips_within_the_profile_cause_no_warning(name: str) -> None:
    """Nor is the small delay that a busy machine adds."""
    ms = PROFILES[name].rtt_max
    assert too_long({"b": ms + 5.0, "c": 0.01}, ms) == ""
    assert too_long({"b": 2.0 * ms + 10}, ms)


def test_beyond_the_widest_profile_only_other_places_help() -> None:
    """No profile allows such distances."""
    assert PROFILES["wan"].rtt_max == WAN_MS
    assert "choose voters that are nearer" in too_long({"b": 700}, WAN_MS)
