"""Parsing and formatting of durations."""

import pytest

from lifecheck import settings
from watchdog.cli.common.arguments import Duration
from watchdog.cli.workloads import checks
from watchdog.config.values import read_duration
from watchdog.timing.duration import format_ms, in_ms


@pytest.mark.parametrize(
    ("text", "ms"),
    [("500ms", 500), ("1.5s", 1500), (" 2 m ", 120_000), ("1h", 3_600_000), ("0.5ms", 0.5)],
)
def test_a_duration_has_a_unit(text: str, ms: float) -> None:
    """Spaces and fractions of a millisecond are accepted."""
    assert in_ms(text) == ms


@pytest.mark.parametrize("text", ["", "5", "5 days", "-1s", "1,5s", "1s2s", "s"])
def test_an_invalid_duration_yields_none(text: str) -> None:
    assert in_ms(text) is None


def test_milliseconds_are_written_with_the_largest_unit() -> None:
    assert [format_ms(ms) for ms in (0, 1500, 2000, 120_000)] == ["0ms", "1500ms", "2s", "2m"]


@pytest.mark.parametrize("text", ["500ms", "1s", "1.5s", "2m", "1h"])
def test_a_duration_means_the_same_wherever_it_is_written(text: str) -> None:
    """The configuration file, `check set` and `--timeout` agree."""
    any_probe = checks._ANY
    (changed,) = settings.apply([any_probe], {"window": text})
    assert changed.window_ms == read_duration(text)
    assert Duration()(text) * 1000 == read_duration(text)
