"""Every node comes to the newest list of members, and no file or old node takes it back."""

from tests.unit.watchdog.core.cluster import Cluster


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


def test_orders_and_verdicts_about_a_removed_node_end() -> None:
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
