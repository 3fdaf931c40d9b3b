"""To which peer a node yields, and which reason and remedy it reports."""

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import (
    MYSQL,
    UNREAD,
    G,
    at,
    cause,
    choice,
    decided,
    election,
    live,
    local,
    peer,
    primary,
    restarted,
)
from watchdog.resources.services.rules import phases
from watchdog.resources.services.rules.candidates import SETTLE_MS
from watchdog.resources.services.rules.choice import Doubt, Occupied
from watchdog.resources.services.rules.decision import Cluster, Verdict, decide


def beside_b(*services, is_called_dead=False):
    """Decide for each service, as the coordinator. The peer `b` is eligible."""
    other = peer("b", services[0].instances["b"])._replace(is_called_dead=is_called_dead)
    return [decide(x, Cluster(election(other, epoch=3), services)) for x in services]


def test_a_service_that_can_be_promoted_does_not_hold_back_the_vips():
    found = decided(choice(live()))
    assert (found.verdict, found.allows_vips) == (Verdict.PROMOTE, True)


def test_a_node_does_not_promote_beside_the_primary_of_a_peer():
    found = decided(choice(live(), primary(), seat=Occupied("b", {})))
    assert (found.verdict, found.why.node) == (Verdict.WAIT, "b")
    assert decided(choice(primary(), live(), seat=Occupied("a", {}))).verdict is Verdict.PROMOTE


@pytest.mark.parametrize(
    ("state", "verdict"), [("running", Verdict.YIELD), ("failed", Verdict.WAIT)]
)
def test_the_lead_moves_only_to_a_peer_that_can_promote_every_service(state, verdict):
    outdated, other = choice(live(), live(G + 1)), choice(live(), live(state=state))
    assert beside_b(outdated, other)[0].verdict is verdict


def test_older_data_of_one_service_is_reported_instead_of_a_lower_score_of_another():
    found = beside_b(choice(live(score=1), live(score=2)), choice(live(), live(G + 1)))
    assert [cause(x.why) for x in found] == [None, "OLDER_DATA"]


def test_a_peer_that_is_reported_dead_is_preferred_only_if_it_may_have_more_data():
    def why(*instances):
        found = choice(*instances, plan=MYSQL, age_ms=SETTLE_MS)
        return cause(beside_b(found, is_called_dead=True)[0].why)

    assert why(restarted(G, at(9)), restarted(G, at(9), is_source=True)) == "PEER_WAS_PRIMARY"
    assert not why(live(G, at(9), score=1), live(G, at(9), score=2))


@pytest.mark.parametrize(("ignores_scores", "why"), [(True, "POSITION_PENDING"), (False, None)])
def test_the_wait_for_a_restarted_server_is_left_to_an_ocf_agent(ignores_scores, why):
    found = choice(live(G, at(8)), restarted(G, UNREAD), plan=MYSQL, ignores_scores=ignores_scores)
    assert cause(decided(found).why) == why


def test_no_forced_promotion_is_suggested_for_an_instance_that_is_not_running_yet():
    why = decided(choice(live(), service=local(phase=phases.Stopped()))).why
    assert (cause(why), why.remedy) == ("STARTING", None)


def test_the_operator_is_told_to_force_the_best_snapshot_and_not_to_wait_for_it():
    best = restarted(state="starting", unlogged=G)
    why = decided(choice(restarted(G - 1), best, admitted=(), doubt=Doubt.SNAPSHOT)).why
    assert (cause(why), cause(why.remedy), why.remedy.node) == ("SNAPSHOT_IN_DOUBT", "FORCE", "b")
