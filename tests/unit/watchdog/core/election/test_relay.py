"""A member tells a candidate about the unconfirmed stops that the candidate must await."""

import pytest

from tests.unit.watchdog.core.parts import hear
from tests.unit.watchdog.core.support import fit_parts, inc_of, pre_vote, ready, sent
from watchdog.child.resource_api import RESTART_MS
from watchdog.core.election.relay import (
    absent_and_unstopped,
    relayed_stops,
    stops_to_relay,
    would_miss_unconfirmed_stop,
)
from watchdog.core.messages import PreVoteReply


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


@pytest.mark.parametrize(("leader", "is_granted"), [(None, False), ("c", False), ("b", True)])
def test_a_candidate_that_would_miss_a_stop_gets_a_pre_vote_only_if_it_leads(leader, is_granted):
    parts = fit_parts("c")
    hear(parts, peer="b", unreachable=("a",), leader=leader)
    hear(parts, peer="a", unstopped=True, eligible=False)
    parts.candidacy.answer_pre_vote("b", pre_vote(), ready(0))
    assert [reply.ok for _, reply in sent(parts.out.drain(), PreVoteReply)] == [is_granted]


def test_a_candidate_without_a_status_is_assumed_to_miss_a_stop():
    roster = roster_while_c_stops()
    roster.link_closed("b", inc_of("b"))
    assert would_miss_unconfirmed_stop("b", roster, ready(0))


@pytest.mark.parametrize(("ms", "stops"), [(0, (("c", "b"),)), (5000, ())])
def test_a_relayed_stop_counts_while_its_reporter_is_reachable(ms, stops):
    parts = fit_parts()
    hear(parts, peer="b", hidden_stops=("c",))
    parts.roster.link_closed("c", inc_of("c"))
    assert relayed_stops(parts.roster, ready(ms)) == stops


@pytest.mark.parametrize(("ms", "absent"), [(0, ()), (RESTART_MS - 1, ("c",)), (RESTART_MS, ())])
def test_the_runner_is_told_of_a_silent_unstopped_node_while_it_may_be_restarting(ms, absent):
    assert absent_and_unstopped(roster_while_c_stops(), ready(ms)) == absent
