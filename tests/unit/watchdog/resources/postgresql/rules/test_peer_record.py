"""A running primary of a pair, whose peer may have been promoted without its knowledge."""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.test_validator import (
    A_CLAIMS,
    A_WRITES,
    PRIMARY,
    make_validator,
    payload_of,
    settle,
)
from watchdog.child.resource_api import ClusterView, PeerView
from watchdog.resources.postgresql.rules.payload import NO_RECORD

NO_VOTE = ClusterView(need=2, weight=1, two_node="manual", pair_peer="b")
VOTE = NO_VOTE._replace(need=1, vote_source="operator", vote_since_ms=500)
LEADING = VOTE._replace(epoch=9, coordinator="a")


def with_peer(view: ClusterView, note: str) -> ClusterView:
    return view._replace(need=2, others=(PeerView("b", 1, note),))


def test_an_old_primary_gets_no_vip_alone_until_the_operator_accepts_the_loss() -> None:
    validator = make_validator(PRIMARY, line=A_WRITES, facts=LEADING)
    report = settle(validator)
    assert "b may have been promoted" in report.ineligible.text
    assert report.ready_epoch == 0
    assert validator.take_over(is_accepted=False)[0]
    assert settle(validator).ineligible
    assert validator.take_over(is_accepted=True)[0]
    assert settle(validator).ready_epoch == 9
    validator.on_cluster_view(NO_VOTE)
    assert "`quorumdog form --without b` and" in settle(validator).ineligible.text


def test_an_old_primary_claims_nothing_before_the_keeper_of_its_peer_has_reported() -> None:
    validator = make_validator(PRIMARY, line=A_WRITES, facts=with_peer(LEADING, ""))
    assert validator.to_save() is None or validator.to_save().line == A_WRITES


@pytest.mark.parametrize("note", [payload_of(A_WRITES), NO_RECORD])
def test_a_primary_that_has_met_its_peer_is_eligible_while_it_keeps_the_vote(note: str) -> None:
    validator = make_validator(PRIMARY, line=A_WRITES, facts=with_peer(VOTE, note))
    validator.on_cluster_view(VOTE)
    assert settle(validator).ineligible is None
    validator.on_cluster_view(VOTE._replace(vote_since_ms=9000))
    assert settle(validator).ineligible


def test_a_new_keeper_of_a_lone_primary_keeps_the_vip() -> None:
    assert settle(make_validator(PRIMARY, line=A_CLAIMS, facts=LEADING)).ready_epoch == 9
