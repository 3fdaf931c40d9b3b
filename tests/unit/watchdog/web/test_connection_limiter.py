"""Limits of connections: which are accepted, which are closed, and fairness between addresses."""

import pytest

from watchdog.web.connection_limiter import (
    PER_SOURCE_MAX,
    QUIET_S,
    TOTAL_MAX,
    ClientConnection,
    ConnectionLimiter,
    source_of,
)


class Crowd:
    """Connections, and a list of those that were closed."""

    def __init__(self) -> None:
        self.visitors = ConnectionLimiter()
        self.ended: list[ClientConnection] = []

    def enter(self, address: str, now_s: float = 0.0) -> ClientConnection | None:
        """Add a connection that records its end."""
        visitor = self.visitors.enter(address, now_s)
        if visitor is not None:
            visitor.end = lambda: self.ended.append(visitor)
        return visitor

    def must_enter(self, address: str, now_s: float = 0.0) -> ClientConnection:
        """Add a connection that must be accepted."""
        visitor = self.enter(address, now_s)
        assert visitor is not None
        return visitor


def test_an_address_at_its_limit_displaces_its_own_connections() -> None:
    """Of 1,000 idle connections the newest stay, and other addresses have their own places."""
    crowd = Crowd()
    first = crowd.must_enter("192.0.2.1", 0.0)
    for number in range(1, 1000):
        crowd.must_enter("192.0.2.1", number / 1000)
    assert len(crowd.visitors) == PER_SOURCE_MAX
    assert crowd.ended[0] is first
    assert len(crowd.ended) == 1000 - PER_SOURCE_MAX
    crowd.must_enter("192.0.2.2")
    assert crowd.visitors.ended == {"displaced": 1000 - PER_SOURCE_MAX}


def test_at_the_total_limit_the_longest_idle_connection_is_displaced() -> None:
    """A client that sends its request immediately is answered before it could be closed."""
    crowd = Crowd()
    visits = [crowd.must_enter(f"192.0.2.{number}", number) for number in range(TOTAL_MAX)]
    crowd.must_enter("198.51.100.1", 1000)
    assert crowd.ended == visits[:1]
    assert len(crowd.visitors) == TOTAL_MAX


def test_a_busy_connection_is_never_closed() -> None:
    """The one that was idle second longest is closed instead."""
    crowd = Crowd()
    visits = [crowd.must_enter("192.0.2.1", number) for number in range(PER_SOURCE_MAX)]
    visits[0].is_busy = True
    crowd.must_enter("192.0.2.1", 1000)
    assert crowd.ended == [visits[1]]


def test_a_new_connection_is_refused_while_all_others_are_busy() -> None:
    """The client gets an answer immediately and may try again."""
    crowd = Crowd()
    for _ in range(PER_SOURCE_MAX):
        crowd.must_enter("192.0.2.1").is_busy = True
    assert crowd.enter("192.0.2.1") is None
    assert crowd.visitors.ended == {"refused": 1}
    assert crowd.ended == []


def test_only_idle_connections_time_out() -> None:
    """The same rule applies to idle clients, slow writers and slow readers."""
    crowd = Crowd()
    old, busy = crowd.must_enter("192.0.2.1", 0.0), crowd.must_enter("192.0.2.2", 0.0)
    busy.is_busy = True
    fresh = crowd.must_enter("192.0.2.3", 5.0)
    crowd.visitors.sweep(QUIET_S)
    assert (old.is_closed, busy.is_closed, fresh.is_closed) == (True, False, False)
    assert crowd.ended == [old]
    assert crowd.visitors.ended == {"idle": 1}


def test_a_closed_connection_makes_room() -> None:
    """It may be removed twice, because both sides can notice the end of a connection."""
    crowd = Crowd()
    visitor = crowd.must_enter("192.0.2.1")
    crowd.visitors.leave(visitor)
    crowd.visitors.leave(visitor)
    assert len(crowd.visitors) == 0
    assert visitor.is_closed


@pytest.mark.parametrize(
    ("address", "source"),
    [
        ("192.0.2.1", "192.0.2.1"),
        ("::ffff:192.0.2.1", "192.0.2.1"),
        ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::/64"),
        ("fe80::1%eth0", "fe80::/64"),
        ("::1", "::/64"),
        ("", ""),
    ],
)
def test_addresses_of_one_client_network_share_a_connection_limit(
    address: str, source: str
) -> None:
    """An IPv6 user has 2^64 addresses."""
    assert source_of(address) == source
