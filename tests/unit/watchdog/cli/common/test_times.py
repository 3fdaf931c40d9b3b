"""Points in time, as people type them."""

from datetime import UTC, datetime

import click
import pytest

from watchdog.cli.common.times import moment, read_coming, read_moment, read_span

NOW = datetime(2026, 3, 2, 9, 30, 15, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("03:12", datetime(2026, 3, 2, 3, 12, tzinfo=UTC)),
        ("9:30:15", NOW),
        ("23:00", datetime(2026, 3, 1, 23, 0, tzinfo=UTC)),
        ("2h", datetime(2026, 3, 2, 7, 30, 15, tzinfo=UTC)),
        ("90s ago", datetime(2026, 3, 2, 9, 28, 45, tzinfo=UTC)),
        ("2026-02-28 03:12", datetime(2026, 2, 28, 3, 12, tzinfo=UTC)),
        ("2026-02-28T03:12:00.500Z", datetime(2026, 2, 28, 3, 12, 0, 500_000, tzinfo=UTC)),
        ("2026-02-28", datetime(2026, 2, 28, tzinfo=UTC)),
    ],
)
def test_every_usual_form_is_understood(text: str, expected: datetime) -> None:
    """A time of day is the last one that has passed."""
    assert read_moment(text, NOW) == int(expected.timestamp() * 1000)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("25:00", "write a time"),
        ("yesterday", "write a time"),
        ("", "write a time"),
        ("2026-03-03", "in the future"),
        ("999999h", "more than ten years"),
    ],
)
def test_anything_else_is_refused_with_what_to_type(text: str, words: str) -> None:
    """Nothing is guessed."""
    with pytest.raises(click.BadParameter, match=words):
        read_moment(text, NOW)


def test_a_moment_is_printed_with_its_milliseconds() -> None:
    """An impossible one comes from a broken clock or node, and is no reason to fail."""
    assert moment(1_772_443_815_042).endswith(":15.042")
    assert moment(10**18) == "at an impossible time"


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("90s", 90),
        ("30m", 1800),
        ("30 min", 1800),
        ("1h30m", 5400),
        ("2 hours", 7200),
        ("1.5h", 5400),
        ("3d", 259_200),
    ],
)
def test_a_span_is_read_as_people_write_it(text: str, seconds: int) -> None:
    """Several units may follow each other."""
    assert read_span(text) == seconds * 1000


@pytest.mark.parametrize("text", ["", "0s", "5ms", "2", "soon", "-2h", "3650d", "9" * 500 + "h"])
def test_a_span_that_makes_no_sense_is_refused(text: str) -> None:
    """Nothing, or ten years."""
    with pytest.raises(click.BadParameter):
        read_span(text)


def test_a_coming_moment_is_the_next_one() -> None:
    """A time of day that has passed is that of tomorrow."""
    now = datetime(2026, 3, 2, 9, 30)  # noqa: DTZ001 local time
    assert read_coming("10:00", now) - int(now.timestamp() * 1000) == 30 * 60_000
    assert read_coming("09:00", now) - int(now.timestamp() * 1000) == 23.5 * 3_600_000
    assert read_coming("2026-03-02 09:31", now) == int(now.timestamp() * 1000) + 60_000


@pytest.mark.parametrize(
    "text", ["25:00", "", "2h", "2026-03-02 09:00", "2036-03-02", "9999-12-31"]
)
def test_a_coming_moment_is_neither_past_nor_far_away(text: str) -> None:
    """The error says what to type."""
    with pytest.raises(click.BadParameter):
        read_coming(text, datetime(2026, 3, 2, 9, 30))  # noqa: DTZ001 local time
