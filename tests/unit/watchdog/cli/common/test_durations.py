"""Every spelling of a duration on every command, and times around daylight saving changes."""

import time
from datetime import UTC, datetime

import click
import pytest

from watchdog.cli.common.times import moment, read_coming, read_moment, short_moment
from watchdog.cli.keys import key
from watchdog.cli.maintenance.options import duration_fields
from watchdog.cli.members import node
from watchdog.cli.monitoring import wait

NOW = datetime(2026, 3, 2, 9, 30, tzinfo=UTC)
NOW_MS = int(NOW.timestamp() * 1000)


def timeout(parameters):
    (option,) = (one for one in parameters if "--timeout" in one.opts)
    return option.type


SECONDS = {
    "wait": timeout(wait.command.params),
    "node": timeout(node.add.params),
    "key": timeout(key.rotate.params),
    "drain": lambda text: duration_fields(text, forever=False)["for_ms"] / 1000,
    "history": lambda text: (NOW_MS - read_moment(text, NOW)) / 1000,
}
ALL = " ".join(SECONDS)


@pytest.mark.parametrize("command", SECONDS)
@pytest.mark.parametrize(
    ("spellings", "seconds", "refused_by"),
    [
        (("90s", " 90 s ", "90sec", "90 seconds", "90000ms", "1.5m", "1m30s"), 90, ""),
        (("30m", "30M", "30 m", "30min", "30 minutes", "0.500000h"), 1800, ""),
        (("1h30m", "1h 30m", "1 hour 30 minutes", "1.5h"), 5400, ""),
        (("1d", "1 day", "24h", "24 hours"), 86_400, ""),
        (("2d", "2 days", "48h"), 172_800, "key"),
        (("32d",), 2_764_800, "key drain"),
        (("30", " 30 ", "30.0"), 30, "drain history"),
        (("1.5",), 1.5, "drain history"),
        (("500ms", "0.5s"), 0.5, "drain"),
        (("0s", "0ms", "0m"), 0, "node drain"),
        (("0",), 0, "node drain history"),
        (("", "s", "-1s", "1,5s", "1h30", "1w", "1mo", "1e3", "inf", "9" * 500 + "h"), 0, ALL),
    ],
)
def test_a_duration_means_the_same_for_every_command(command, spellings, seconds, refused_by):
    for text in spellings:
        if command in refused_by.split():
            with pytest.raises(click.UsageError):
                SECONDS[command](text)
        else:
            assert SECONDS[command](text) == seconds, text


@pytest.fixture
def central_europe():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("central_europe")
@pytest.mark.parametrize(
    ("now", "text", "expected"),
    [
        ("2026-10-27 12:00+01", "2026-10-20 03:12", "2026-10-20 03:12+02"),
        ("2026-04-01 12:00+02", "2026-03-20 03:12", "2026-03-20 03:12+01"),
        ("2026-10-25 12:00+01", "23:00", "2026-10-24 23:00+02"),
        ("2026-10-25 12:00+01", "24h", "2026-10-24 13:00+02"),
        ("2026-10-25 02:10+01", "02:40", "2026-10-25 02:40+02"),
        ("2026-10-25 02:50+01", "02:40", "2026-10-25 02:40+01"),
        ("2026-10-27 12:00+01", "20261020", "2026-10-20 00:00+02"),
        ("2026-10-27 12:00+01", "0001-01-01", "0001-01-01 00:00+00"),
    ],
)
def test_a_past_time_has_the_utc_offset_of_its_own_date(now, text, expected):
    local = datetime.fromtimestamp(datetime.fromisoformat(now).timestamp())  # noqa: DTZ006
    assert read_moment(text, local) == datetime.fromisoformat(expected).timestamp() * 1000


@pytest.mark.usefixtures("central_europe")
@pytest.mark.parametrize(
    ("at", "shown"),
    [
        ("2026-10-25 01:59:59+02", "2026-10-25 01:59:59.000"),
        ("2026-10-25 02:30+02", "2026-10-25 02:30:00.000+02:00"),
        ("2026-10-25 02:30+01", "2026-10-25 02:30:00.000+01:00"),
        ("2026-10-25 03:00+01", "2026-10-25 03:00:00.000"),
        ("2026-03-29 03:00+02", "2026-03-29 03:00:00.000"),
    ],
)
def test_a_displayed_time_is_unambiguous_and_can_be_typed_again(at, shown):
    time_at = datetime.fromisoformat(at)
    at_ms = int(time_at.timestamp() * 1000)
    assert moment(at_ms) == shown
    assert read_moment(shown, datetime(2027, 1, 1)) == at_ms  # noqa: DTZ001
    assert short_moment(time_at, time_at) == shown[11:16] + shown[23:]


@pytest.mark.usefixtures("central_europe")
@pytest.mark.parametrize(
    ("now", "expected"),
    [
        ("2026-10-25 02:10+02", "2026-10-25 02:30+02"),
        ("2026-10-25 02:40+02", "2026-10-25 02:30+01"),
        ("2026-10-25 02:40+01", "2026-10-26 02:30+01"),
        ("2026-03-29 01:00+01", "2026-03-29 03:30+02"),
    ],
)
def test_a_coming_time_of_day_is_its_next_occurrence(now, expected):
    local = datetime.fromtimestamp(datetime.fromisoformat(now).timestamp())  # noqa: DTZ006
    assert read_coming("02:30", local) == datetime.fromisoformat(expected).timestamp() * 1000
