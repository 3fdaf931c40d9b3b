"""Moments: reads points in time and spans as people type them, such as `03:12` or `2h`.

Times are those of this machine's time zone.
"""

import re
from datetime import datetime, timedelta
from typing import Final

import click

from watchdog.timing import duration

FORMS: Final = "write a time (03:12), a date with a time (2026-01-31 03:12), or how long ago (2h)"
_clock: Final = re.compile(r"\d{1,2}:\d\d(:\d\d)?").fullmatch
COMING_FORMS: Final = "write a time (02:30) or a date with a time (2026-01-31 02:30)"
SPAN_FORMS: Final = "write how long, such as 90s, 30m, 2h, 1h30m or 3d"
_span: Final = re.compile(
    r"(\d{1,9}(?:\.\d{1,3})?) ?(days?|d|hours?|h|minutes?|min|m|seconds?|sec|s) ?"
)
SPAN_UNITS_MS: Final = {"s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
SPAN_MIN_MS: Final = 1_000
DAYS_MAX: Final = 31
SPAN_MAX_MS: Final = DAYS_MAX * 86_400_000
"""As long planned work can last, unless it has no end."""
YEARS_MAX_MS: Final = 10 * 365 * 24 * 3_600_000


def read_moment(text: str, now: datetime) -> int:
    """The moment in ms since 1970. Raises click.BadParameter, which says what to type."""
    text = text.strip()
    ago_ms = duration.in_ms(text.removesuffix(" ago"))
    if ago_ms is not None:
        if ago_ms > YEARS_MAX_MS:
            raise click.BadParameter(f"{text!r} is more than ten years ago")
        return _ms(now - timedelta(milliseconds=ago_ms))
    try:
        if _clock(text):
            hour, minute, *second = (int(part) for part in text.split(":"))
            found = now.replace(hour=hour, minute=minute, second=sum(second), microsecond=0)
            return _ms(found if found <= now else found - timedelta(days=1))
        found = datetime.fromisoformat(text)
    except ValueError:
        raise click.BadParameter(f"{text!r}: {FORMS}") from None
    found = found if found.tzinfo else found.replace(tzinfo=now.tzinfo)
    if found > now:
        raise click.BadParameter(f"{text!r} is in the future")
    return _ms(found)


def read_span(text: str) -> int:
    """How long planned work lasts, in ms. Raises click.BadParameter, which says what to type."""
    found, at, rest = 0.0, 0, text.strip().lower()
    while at < len(rest):
        match = _span.match(rest, at)
        if match is None:
            raise click.BadParameter(f"{text[:40]!r}: {SPAN_FORMS}")
        found, at = found + float(match[1]) * SPAN_UNITS_MS[match[2][0]], match.end()
    if found < SPAN_MIN_MS:
        raise click.BadParameter(f"{text[:40]!r} is less than a second; {SPAN_FORMS}")
    if found > SPAN_MAX_MS:
        why = f"is more than {DAYS_MAX} days; for work without an end there is --forever"
        raise click.BadParameter(f"{text[:40]!r} {why}")
    return int(found)


def read_coming(text: str, now: datetime) -> int:
    """The next such moment, in ms since 1970; `now` has no time zone: it is the local time.

    Raises click.BadParameter, which says what to type.
    """
    text = text.strip()
    try:
        if _clock(text):
            hour, minute, *second = (int(part) for part in text.split(":"))
            found = now.replace(hour=hour, minute=minute, second=sum(second), microsecond=0)
            found = found if found > now else found + timedelta(days=1)
        else:
            found = datetime.fromisoformat(text)
        at_ms, now_ms = _ms(found), _ms(now)
    except (ValueError, OverflowError):
        raise click.BadParameter(f"{text[:40]!r}: {COMING_FORMS}") from None
    if at_ms < now_ms + SPAN_MIN_MS:
        raise click.BadParameter(f"{text!r} is in the past; {COMING_FORMS}")
    if at_ms > now_ms + SPAN_MAX_MS:
        raise click.BadParameter(f"{text!r} is more than {DAYS_MAX} days away")
    return at_ms


def short_moment(at: datetime, now: datetime) -> str:
    """The time of day here, with the date if it is not today. Both have a time zone."""
    here = at.astimezone()
    is_today = here.date() == now.astimezone().date()
    return f"{here:%H:%M}" if is_today else f"{here:%Y-%m-%d %H:%M}"


def moment(ms: int) -> str:
    """The date and time of day here, to a millisecond."""
    try:
        found = datetime.fromtimestamp(ms / 1000)  # noqa: DTZ006 the time of this machine
    except (ValueError, OverflowError, OSError):
        return "at an impossible time"
    return f"{found:%Y-%m-%d %H:%M:%S}.{ms % 1000:03}"


def _ms(found: datetime) -> int:
    return int(found.timestamp() * 1000)
