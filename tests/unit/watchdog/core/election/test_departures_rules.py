"""How long a stopping voter waits, and which stopping voters a coordinator lets go."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.core.parts import acknowledge, follow, hear, lead, ns, taken
from tests.unit.watchdog.core.support import (
    READY,
    TIMING,
    fit_parts,
    inc_of,
    ready,
    release,
    settings,
)
from watchdog.child.packets import (
    CheckReady,
)
from watchdog.timing.instant import MS


def waiting(stop_ms=1000):
    parts = fit_parts()
    hear(parts, stop_ms=stop_ms)
    follow(parts)
    parts.roster.link_closed("b", inc_of("b"))  # its last status still counts
    parts.departure.start_waiting(READY)
    return parts, parts.departure


def coordinator(followers, stopping, *, restarting=False, **changes):
    parts = fit_parts(given=settings(**changes))
    acknowledge(lead(parts), followers)
    for peer in stopping:
        hear(parts, peer=peer, stopping=True, restarting=restarting)
    return parts


def decision(parts, *, is_leaving=False):
    parts.departures.update(parts.leadership, READY, is_leaving=is_leaving)
    return "".join(parts.departures.may_exit), "".join(parts.departures.needed)


@pytest.mark.parametrize(("stop_ms", "limit_ms"), [(1000, 12_200), (10**8, 3_600_000)])
def test_a_voter_waits_for_the_stop_and_the_lease_of_the_coordinator(stop_ms, limit_ms):
    parts, departure = waiting(stop_ms)
    parts.roster.forget_hellos()
    for ms, reports, next_ms in (
        (0, 1, 2000),
        (1999, 0, 2000),
        (2000, 1, 4000),
        (limit_ms - 1, 1, limit_ms),
    ):
        assert departure.is_waiting(ready(ms), has_other_holder=True)
        assert (len(taken(parts, CheckReady)), departure.next_ns()) == (reports, ns(next_ms))
    assert not departure.is_waiting(ready(limit_ms), has_other_holder=True)
    assert departure.next_ns() is None


def test_a_voter_waits_five_seconds_for_the_record_of_a_clean_stop():
    parts, departure = waiting()
    parts.voter.release(release(), READY)
    waits = [departure.is_waiting(ready(ms), has_other_holder=True) for ms in (0, 4999, 5000)]
    assert waits == [True, True, False]


def test_of_two_stopping_voters_the_witness_exits():
    parts = coordinator("bc", "bc")
    hear(parts, peer="c", stopping=True, witness=True)
    assert decision(parts) == ("c", "b")
    assert (parts.departures.must_leave(ready(899)), parts.departures.next_ns(READY)) == (
        False,
        ns(900),
    )
    assert parts.departures.next_ns(ready(900)) is None


def test_a_permission_to_exit_lasts_as_long_as_the_leadership():
    parts = coordinator("bc", "c")
    assert decision(parts) == ("c", "")
    hear(parts, stopping=True)
    assert decision(parts) == ("c", "b")
    parts.departures.update(None, READY, is_leaving=False)
    assert not parts.departures.must_leave(ready(900))
    assert decision(parts) == ("b", "c")


def test_a_returning_voter_saves_the_coordinator_from_stepping_down():
    parts = coordinator("b", "b")
    assert decision(parts) == ("", "b")
    acknowledge(parts.leadership, "c")
    assert decision(parts) == ("b", "")
    assert not parts.departures.must_leave(ready(900))


@pytest.mark.parametrize(("followers", "names"), [("", "abc"), ("b", "ab")])
def test_a_coordinator_does_not_wait_if_it_serves_nothing_or_no_voter_can_return(followers, names):
    parts = coordinator(followers, "b", names=names)
    decision(parts)
    assert parts.departures.must_leave(READY)


@pytest.mark.parametrize(
    ("soft_ms", "restarting", "is_leaving", "may_exit"),
    [
        (3200, True, False, "b"),
        (3199, True, False, ""),
        (3200, False, False, ""),
        (3200, True, True, ""),
    ],
)
def test_a_needed_voter_may_restart_within_a_long_lease(soft_ms, restarting, is_leaving, may_exit):
    parts = coordinator(
        "b", "b", restarting=restarting, timing=replace(TIMING, soft_ns=soft_ms * MS)
    )
    assert decision(parts, is_leaving=is_leaving)[0] == may_exit
