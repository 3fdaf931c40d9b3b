"""What is remembered of a peer, and when it is dialled again."""

import random

from watchdog.shell.transport.link import (
    DELAY_MAX_NS,
    DELAY_MIN_NS,
    NEVER_TRIED,
    REPLACED_MAX,
    Backoff,
    PeerLink,
)
from watchdog.timing.instant import MS, SECOND


def link() -> PeerLink:
    """The link of alpha to beta."""
    return PeerLink("beta", "10.0.0.12", 9000, "alpha", Backoff(random.Random(1)))


def test_a_replaced_incarnation_is_remembered_and_the_current_one_is_not() -> None:
    """Only the current one may connect again."""
    beta = link()
    for inc in (b"a", b"a", b"b", b"b", b"c"):
        beta.remember(inc)
    assert list(beta.replaced) == [b"a", b"b"]


def test_the_memory_of_replaced_incarnations_is_bounded() -> None:
    """A peer that restarts for ever costs sixteen entries."""
    beta = link()
    for number in range(1000):
        beta.remember(number.to_bytes(16, "big"))
    assert len(beta.replaced) == REPLACED_MAX
    assert beta.replaced[-1] == (998).to_bytes(16, "big")


def test_a_link_without_connection_is_idle_and_has_a_reason() -> None:
    """The dialling task waits for `idle`, and `status` shows the reason."""
    beta = link()
    assert beta.idle.is_set()
    shown = beta.stats(0)
    assert not shown["connected"]
    assert shown["error"] == NEVER_TRIED
    assert (shown["rtt_ms"], shown["since_s"], shown["opened_by"]) == (None, None, None)


def test_delays_double_up_to_five_seconds_with_jitter() -> None:
    """A peer that returns is found soon, and a dead one costs little."""
    backoff = Backoff(random.Random(3))
    delays = [backoff.failed() for _ in range(12)]
    wanted = [min(DELAY_MIN_NS << n, DELAY_MAX_NS) for n in range(12)]
    assert all(3 * want // 4 < delay <= want for delay, want in zip(delays, wanted, strict=True))
    assert len(set(delays[6:])) > 1


def test_a_working_link_that_was_lost_is_dialled_at_once() -> None:
    """The peer was there a moment ago."""
    backoff = Backoff(random.Random(3))
    for _ in range(5):
        backoff.failed()
    assert backoff.lost(lasted_ns=60 * SECOND) == 0
    assert backoff.failed() <= DELAY_MIN_NS


def test_a_link_that_breaks_immediately_is_redialled_with_backoff() -> None:
    """Otherwise a peer that accepts and closes would be dialled without a pause."""
    backoff = Backoff(random.Random(3))
    assert all(backoff.lost(lasted_ns=5 * MS) > 100 * MS for _ in range(4))
    assert backoff.failed() > SECOND
