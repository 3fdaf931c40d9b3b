"""Refused connections and datagrams are counted."""

from watchdog.shell.transport.refusals import RefusalCounter, RefusalKind
from watchdog.timing.instant import SECOND


class FakeClock:
    """A clock that a test moves."""

    def __init__(self) -> None:
        self.ns = 100 * SECOND

    def __call__(self) -> int:
        """The present time."""
        return self.ns


def test_each_kind_has_its_count_and_its_last_address() -> None:
    """`status` shows the address, the time and the reason."""
    clock = FakeClock()
    refusals = RefusalCounter(clock)
    refusals.record(RefusalKind.WRONG_KEY, "10.0.0.7", "certificate: other key")
    refusals.record(RefusalKind.WRONG_KEY, "10.0.0.8", "certificate: other key")
    refusals.record(RefusalKind.NOT_TLS, "10.0.0.9", "TLS: http request")
    clock.ns += 1500 * SECOND // 1000
    shown = refusals.snapshot()
    assert set(shown) == {"wrong_key", "not_tls"}
    assert shown["wrong_key"] == {
        "count": 2,
        "last_address": "10.0.0.8",
        "last_ago_s": 1.5,
        "detail": "certificate: other key",
    }
    assert refusals.count(RefusalKind.TLS_VERSION) == 0


def test_a_flood_logs_one_line_per_kind_every_ten_seconds() -> None:
    """Otherwise an attacker could fill the log."""
    clock = FakeClock()
    lines: list[tuple[RefusalKind, int]] = []
    refusals = RefusalCounter(
        clock, lambda kind, _address, _detail, count: lines.append((kind, count))
    )
    for _ in range(1000):
        refusals.record(RefusalKind.NOT_TLS, "10.0.0.9", "garbage")
    refusals.record(RefusalKind.BAD_EXIT_RELEASE, "10.0.0.9", "garbage")
    clock.ns += 10 * SECOND
    refusals.record(RefusalKind.NOT_TLS, "10.0.0.9", "garbage")
    assert lines == [
        (RefusalKind.NOT_TLS, 1),
        (RefusalKind.BAD_EXIT_RELEASE, 1),
        (RefusalKind.NOT_TLS, 1000),
    ]


def test_expected_refusals_are_counted_in_the_next_log_line() -> None:
    """The restart of a peer causes no log line. The next unusual refusal is logged with the sum."""
    lines: list[tuple[RefusalKind, int]] = []
    refusals = RefusalCounter(
        FakeClock(), lambda kind, _address, _detail, count: lines.append((kind, count))
    )
    for _ in range(3):
        refusals.record(RefusalKind.UNKNOWN_ROUND, "10.0.0.2", "another process", is_expected=True)
    assert lines == []
    assert refusals.count(RefusalKind.UNKNOWN_ROUND) == 3
    refusals.record(RefusalKind.UNKNOWN_ROUND, "10.0.0.9", "another process")
    assert lines == [(RefusalKind.UNKNOWN_ROUND, 4)]
