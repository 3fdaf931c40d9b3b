"""A member tells a candidate about the unconfirmed stops that the candidate must await."""

import pytest

from tests.unit.watchdog.core.parts import hear
from tests.unit.watchdog.core.support import fit_parts, ready
from watchdog.child.resource_api import RESTART_MS
from watchdog.core.election.relay import stops_to_relay, would_miss_unconfirmed_stop


def roster_while_c_stops(**fields):
    parts = fit_parts()
    hear(parts, peer="b", unreachable=("c",))
    hear(parts, peer="c", unstopped=True, **fields)
    return parts.roster


@pytest.mark.parametrize(
    ("candidate", "stops"), [("b", ("c",)), ("c", ()), ("a", ()), (None, ())], ids=str
)
def test_only_another_peer_is_told_of_a_stop(candidate, stops):
    assert stops_to_relay(candidate, roster_while_c_stops(), ready(0)) == stops


@pytest.mark.parametrize(("unreachable", "would_miss"), [(("c",), True), ((), False)])
def test_a_candidate_would_miss_the_stop_of_a_node_that_it_cannot_hear(unreachable, would_miss):
    parts = fit_parts()
    hear(parts, peer="b", unreachable=unreachable)
    hear(parts, peer="c", unstopped=True)
    assert would_miss_unconfirmed_stop("b", parts.roster, ready(0)) is would_miss


@pytest.mark.parametrize(
    ("unreachable", "ms", "stops"),
    [(("b",), RESTART_MS - 1, ("c",)), (("b",), RESTART_MS, ()), ((), RESTART_MS - 1, ())],
)
def test_a_silent_node_is_awaited_only_briefly_and_if_it_was_cut_off(unreachable, ms, stops):
    assert stops_to_relay("b", roster_while_c_stops(unreachable=unreachable), ready(ms)) == stops
