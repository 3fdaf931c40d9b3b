"""Every node comes to the newest list of members, and no file or old node takes it back."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.core.cluster import Cluster
from tests.unit.watchdog.core.rig import Rig, leader, notes, phase, standby
from tests.unit.watchdog.core.support import CLUSTER, hello, members, record, sent, settings
from watchdog.core.members.membership import Membership, members_digest, votes_of
from watchdog.core.messages import Hello
from watchdog.core.settings import LEFT_OUT_STEP


def grown(before: str = "tick 1ms") -> Cluster:
    """Three nodes have grown to five. The files of a, b and c are the old ones."""
    cluster = Cluster()
    cluster.do(f"{before}; members a a b c d e; start d e; tick 14s; expect-voters a a b c d e")
    return cluster


def test_a_node_that_was_away_learns_the_list_and_its_file_is_named() -> None:
    """It needs no command of its own."""
    cluster = grown("crash c")
    cluster.do("start c; tick 2s; expect-voters c a b c d e; expect-epoch a same")
    assert cluster.node("d").status()["membership"]["file_differs"] == ["a", "b", "c"]


def test_the_unfinished_change_of_a_former_coordinator_is_dropped() -> None:
    """It must not take effect, or move the VIP, when that machine comes back."""
    cluster = Cluster()
    cluster.do("members a a c")
    cluster.until_joint("a")
    cluster.do("partition a | b c; tick 4s; expect-epoch b higher")
    cluster.do("heal; tick 3s; expect-voters a a b c; expect-voters c a b c; expect-epoch b same")


def test_a_node_with_an_empty_disk_does_not_trust_the_list_of_one_peer() -> None:
    """The node c has missed the votes of d and e, so b and c would be a second quorum."""
    cluster = Cluster()
    cluster.do("members a a b c d e; tick 1s; crash c; start d e; tick 14s")
    cluster.do("crash b; wipe b; partition a d e | b c; start b c; tick 15s; expect b LOADING")
    cluster.do("heal; tick 3s; expect b STANDBY; expect-epoch a same")


def test_commands_and_verdicts_about_a_removed_node_end() -> None:
    """No command could end them later."""
    cluster = Cluster()
    cluster.do("drain c forever; verdict a c dead; members a a b; tick 2s")
    status = cluster.node("a").status()
    assert (status["planned_work"], status["called_dead"]) == ([], {})


def test_a_removed_node_can_be_added_again() -> None:
    """Its state does not have to be removed."""
    cluster = Cluster()
    cluster.do("members a a b; tick 2s; members a a b c; tick 2s; expect-voters c a b c")
    assert cluster.node("c").status()["alarms"] == []


def test_an_accepted_file_replaces_a_changed_list() -> None:
    """The dropped nodes still run, and must not bring their list back."""
    cluster = grown()
    cluster.do("accept a; accept b; accept c; kill a; kill b; kill c; tick 6s")
    cluster.do("expect-voters b a b c; expect-one-coordinator")


def test_a_node_that_accepts_a_change_that_it_has_missed_follows_the_others() -> None:
    """The others will never accept it too."""
    cluster = grown("crash c")
    cluster.do("edit c a b c d e; accept c; start c; tick 3s; expect c STANDBY")


def test_survivors_go_on_without_a_lost_quorum_of_a_changed_list() -> None:
    """A lost node that comes back has no vote, until a command gives it back."""
    cluster = grown()
    cluster.do("kill a; crash a; kill b; crash b; kill c; crash c; tick 2s; leave-out d a b c")
    cluster.do("tick 5s; expect-voters e d e; expect-one-coordinator")
    cluster.do("start a; tick 3s; expect-voters a d e; members d a d e; tick 2s")
    cluster.do("expect-voters a a d e")


def test_lost_nodes_do_not_get_their_votes_back_by_a_list_that_the_survivor_has_missed() -> None:
    """The operator has left them out after that change."""
    cluster = Cluster()
    cluster.do("crash c; members a a b c d; tick 2s; crash a; crash b; start c; tick 2s")
    cluster.do("leave-out c a b; tick 4s; expect-epoch c higher; start a b; tick 4s")
    cluster.do("expect-voters a c; expect-epoch c same")


def test_a_node_that_accepts_its_old_file_takes_no_older_list_with_the_same_members() -> None:
    """With the node that has this list it would be a second quorum."""
    cluster = grown("members a a b c d; tick 1s; members a a b c; tick 1s; crash c")
    cluster.do("partition a c | b d e; tick 5s; accept a; kill a; start c; tick 8s")
    cluster.do("expect a LOADING; expect-one-coordinator b")


def test_a_survivor_keeps_its_list_although_it_has_missed_the_removal_of_a_lost_node() -> None:
    """The list of the returning node has no quorum."""
    cluster = Cluster("start")
    cluster.do("crash e; members a a b c e; tick 2s; crash a; crash b; crash c; crash d")
    cluster.do("start e; tick 2s; leave-out e a b c d; tick 5s; expect-epoch e higher")
    cluster.do("start a; tick 5s; expect-voters a e; expect-epoch e same")


def test_an_unfinished_change_does_not_come_back_after_a_power_cut() -> None:
    """Another coordinator has led with the former members since."""
    cluster = Cluster()
    cluster.do("members a a c")
    cluster.until_joint("a")
    cluster.do("partition a | b c; tick 100ms; crash a; heal; tick 4s; crash b; crash c")
    cluster.do("start a b c; tick 4s; expect-voters a a b c; expect-one-coordinator")


def test_a_second_survivor_leads_above_every_epoch_of_the_lost_nodes() -> None:
    """The epoch is a fencing token."""
    cluster = Cluster("tie-breaker e; spare d; start a b c e")
    cluster.do("members a a b c d e; start d; tick 4s; partition a b c | d e")
    cluster.do("switchover b; tick 3s; switchover c; tick 3s; expect-epoch c higher")
    cluster.do("crash a; crash b; crash c; kill d; kill e; tick 4s; leave-out d a b c; tick 6s")
    cluster.do("expect-epoch e higher")


def seats(names: str = "abc", **changes):
    return tuple(member.seat for member in members(names, **changes))


@pytest.mark.parametrize(("term", "resigns"), [(8, False), (9, True)])
def test_a_list_with_the_same_votes_ends_a_tenure_only_if_its_term_is_higher(term, resigns) -> None:
    given = settings(digest=members_digest(CLUSTER, votes_of(seats())))
    rig = Rig(given, replace(record(), digest=given.digest))
    rig.said_by = {name: {"digest": given.digest} for name in "bc"}
    rig.advance(3000)
    assert (phase(rig), rig.node.status()["term"]) == ("escalated", 8)
    theirs = Membership(1, term, 0, seats())
    rig.hear("b", hello("b", digest=given.digest, membership=theirs))
    assert rig.node.membership == theirs
    assert bool(notes(rig, "resigns")) is resigns


def test_a_coordinator_overrides_the_uncommitted_first_change_of_an_earlier_one() -> None:
    rig = leader()
    rig.hear("b", hello("b", membership=Membership(0, 7, 1, seats("bc"), before=seats())))
    assert rig.node.membership == Membership(0, 8, 1, seats())
    assert phase(rig) == "escalated"


@pytest.mark.parametrize(("weight", "names"), [(0, "abcd"), (1, "abc")])
def test_a_survivor_adopts_a_missed_list_unless_it_restores_a_removed_vote(weight, names) -> None:
    rig = Rig(settings(members=members(b={"weight": 0})), record(term=7 + LEFT_OUT_STEP))
    rig.hear("c", hello("c", membership=Membership(0, 7, 1, seats("abcd", b={"weight": weight}))))
    assert rig.node.membership.seats == seats(names, b={"weight": 0})


def test_a_peer_that_reports_its_own_removal_gets_one_last_status_message() -> None:
    rig, without_c = standby(), Membership(0, 7, 1, seats("ab"))
    effects = rig.hear("c", hello("c", membership=without_c))
    assert [row["name"] for row in rig.node.status()["nodes"]] == ["a", "b"]
    assert [said.membership for peer, said in sent(effects, Hello) if peer == "c"] == [without_c]
    assert "c" not in dict(sent(rig.advance(500), Hello))
