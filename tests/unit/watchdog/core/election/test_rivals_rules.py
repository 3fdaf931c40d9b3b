"""Which messages of another leader make the leader of term 8 resign, and what it replies."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.core.parts import lead
from tests.unit.watchdog.core.rig import alarms, all_of, leader, standby
from tests.unit.watchdog.core.support import (
    CLUSTER,
    OTHER_DIGEST,
    READY,
    beacon,
    fit_parts,
    release,
    sent,
    settings,
    vote,
)
from tests.unit.watchdog.core.two_node.pair import pair_parts
from watchdog.child.packets import Reannounce
from watchdog.conditions.alarms import AlarmName
from watchdog.core.election.rivals import SUPERSEDED, Rivals
from watchdog.core.messages import Nack
from watchdog.status.reasons import ReasonCode


@pytest.mark.parametrize("names", ["ab", "abc"])
@pytest.mark.parametrize(
    ("heartbeat", "reason"),
    [(beacon(term=7), "term"), (beacon(term=9, digest=OTHER_DIGEST), "members")],
)
def test_an_earlier_leader_or_one_of_other_members_is_rejected(heartbeat, reason, names):
    parts = fit_parts(given=settings(names=names))
    Rivals(parts).beaconed("b", heartbeat, lead(parts), READY)
    assert sent(parts.out.drain(), Nack) == [("b", Nack(8, leading=True, reason=reason))]
    assert parts.active


@pytest.mark.parametrize("term", [8, 20])
def test_a_leader_yields_to_any_other_and_next_stands_above_it(term):
    parts = fit_parts()
    Rivals(parts).beaconed("b", beacon(term=term), lead(parts), READY)
    assert (parts.active, parts.candidacy.next_term()) == (None, term + 1)


@pytest.mark.parametrize(
    ("me", "peer", "ahead", "stays"),
    [("a", "b", 0, True), ("b", "a", 0, False), ("a", "b", 1, False)],
)
def test_the_term_and_then_the_name_decide_in_a_pair_whatever_its_lists(me, peer, ahead, stays):
    parts = pair_parts("manual", me)
    leadership = lead(parts)
    heartbeat = beacon(peer, leadership.term + ahead, digest=OTHER_DIGEST)
    Rivals(parts).beaconed(peer, heartbeat, leadership, READY)
    assert bool(parts.active) is stays


def test_a_pair_does_not_yield_to_a_third_node_with_other_members():
    parts = pair_parts("manual")
    Rivals(parts).beaconed("c", beacon("c", 99, digest=OTHER_DIGEST), lead(parts), READY)
    assert parts.active


@pytest.mark.parametrize("stamp", [9, 10])
def test_a_successor_that_has_only_stamped_the_list_has_the_same_members(stamp):
    parts = fit_parts()
    leadership = lead(parts)
    parts.roster.membership = parts.roster.membership._replace(number=1)
    digest = parts.roster.membership._replace(term=stamp).digest(CLUSTER)
    Rivals(parts).beaconed("b", beacon(term=10, epoch=9, digest=digest), leadership, READY)
    assert not parts.active


def test_the_epochs_of_other_members_are_not_compared():
    parts = fit_parts()
    parts.leader_epoch = 20
    assert Rivals(parts).rejection_of(beacon())
    assert not Rivals(parts).rejection_of(beacon(digest=OTHER_DIGEST))


@pytest.mark.parametrize("reason", ["term", SUPERSEDED])
@pytest.mark.parametrize(("term", "resigns"), [(8, False), (9, True)])
def test_only_a_rejection_with_a_later_term_proves_a_successor(term, resigns, reason):
    parts = fit_parts()
    Rivals(parts).nacked("b", Nack(term, leading=True, reason=reason), lead(parts), READY)
    assert (not parts.active, AlarmName.SPLIT_BRAIN in parts.out.alarms) == (resigns, resigns)


@pytest.mark.parametrize(
    ("role", "was_on", "overlapped"),
    [(leader, True, True), (leader, False, False), (standby, True, False)],
)
def test_a_release_reveals_an_overlap_only_if_both_had_the_vips(role, was_on, overlapped):
    rig = role()
    late = replace(release(), was_on=was_on, reason_code=ReasonCode.SPLIT_BRAIN.value)
    assert bool(all_of(rig.hear("b", late), Reannounce)) is overlapped
    assert (AlarmName.SPLIT_BRAIN in alarms(rig)) is overlapped


@pytest.mark.parametrize(("reason", "stays"), [("term", True), (SUPERSEDED, False)])
def test_a_reelection_does_not_save_a_leader_whose_epoch_has_had_a_successor(reason, stays):
    rig = leader()
    rig.hear("c", Nack(20, leading=False, reason="term"))
    rig.hear("b", Nack(15, leading=True, reason=reason))
    assert bool(rig.parts.active) is stays


def test_a_new_candidacy_is_never_barred():
    assert not Rivals(fit_parts()).bars_reelection(vote())
