"""When a served certificate is due for renewal."""

from datetime import UTC, datetime, timedelta

import pytest

from watchdog.shell.probes.certificates import ending

NOW = datetime(2030, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize(
    ("age_days", "left_days", "has_expired"),
    [(60, 30, None), (85, 5, False), (91, -1, True), (0.3, 0.2, None), (3000, 20, None)],
)
def test_the_notice_depends_on_the_lifetime(age_days, left_days, has_expired) -> None:
    times = (f"\x17\x0d{NOW + timedelta(days):%y%m%d%H%M%S}Z" for days in (-age_days, left_days))
    due = ending(b"\x30\x1e" + "".join(times).encode(), "url", int(NOW.timestamp() * 1000))
    assert (due and due["has_expired"]) is has_expired


@pytest.mark.parametrize("certificate", [b"", b"\x30\x1e" + b"\x17\x0d999999999999Z" * 2])
def test_unreadable_dates_are_not_reported(certificate) -> None:
    assert ending(certificate, "url", 0) is None
