"""The coordinator changes the members step by step, or says why it does not."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.core.cluster import Cluster
from tests.unit.watchdog.core.two_node.pair import Pair
from watchdog.core.events import MessageReceived, ResourceReported
from watchdog.core.members.changes import BUSY, NO_LEADER, OUTDATED, UNCONFIRMED
from watchdog.resources.postgresql.rules.payload import KeeperPayload, header, write
from watchdog.resources.postgresql.rules.record import PrimaryRecord


@pytest.mark.parametrize(
    ("commands", "words"),
    [
        ("members b b c", "a is the coordinator: it must hand over first"),
        ("members a d e", "no member would be left that can lead"),
        ("crash b; tick 2s; members a a b", "no quorum, because b cannot vote now"),
        ("crash a; crash b; tick 2s; members c c", NO_LEADER),
    ],
)
def test_a_refused_change_leaves_the_list_of_the_files(commands, words) -> None:
    """So the nodes can still go back to an earlier release."""
    cluster = Cluster()
    assert words in cluster.do(f"{commands}; tick 1s")
    assert cluster.story.machine("c").disk.record.membership is None


@pytest.mark.parametrize(
    ("address", "words"),
    [("", "an earlier version runs on c"), ("10.9.9.9 0", "different addresses for c")],
)
def test_a_node_that_could_not_follow_is_named(address, words) -> None:
    """It would lose its vote without a command."""
    cluster = Cluster()
    hello = replace(cluster.node("a")._parts.roster.peers["c"].hello, address=address)
    cluster.story.machine("a").post(MessageReceived("c", hello.inc, hello))
    assert words in cluster.do("members a a b c d")


@pytest.mark.parametrize("second", ["b", "c"])
def test_of_two_changes_immediately_the_second_is_refused(second) -> None:
    """Both together would leave one node, which neither operator wanted."""
    cluster = Cluster()
    assert BUSY in cluster.do(f"members b a b; members {second} a c; tick 2s; expect-voters a a b")


def test_a_command_that_was_made_for_other_members_is_refused() -> None:
    """It would take the change in between back."""
    cluster = Cluster()
    cluster.do("deliver b->a hold MembersRequest; members b a b c d; members a a b; tick 1s")
    assert OUTDATED in cluster.do("deliver b->a pass MembersRequest; tick 1s; expect-voters a a b")


def test_the_lease_does_not_wait_for_the_disks_that_a_change_waits_for() -> None:
    """The change is given up, and the VIP stays."""
    cluster = Cluster()
    said = cluster.do("disk b 13s; disk c 13s; members a a b; tick 12500ms; expect-epoch a same")
    assert "no quorum has stored the list in time; the members were not changed" in said


def test_a_command_without_an_answer_is_not_called_refused() -> None:
    """The operator must look at the result."""
    said = Cluster().do("deliver a->b drop ResignReply; members b a b; tick 14s")
    assert UNCONFIRMED in said


def test_a_command_that_reaches_a_former_coordinator_is_refused() -> None:
    """Only a leader may make a list."""
    cluster = Cluster()
    cluster.do("deliver b->a hold MembersRequest; members b a b; switchover c; settle")
    assert "the coordinator has changed" in cluster.do("deliver b->a pass MembersRequest; tick 1s")


def test_the_quorum_is_checked_again_before_the_change_begins() -> None:
    """A voter may die while the current list is confirmed."""
    said = Cluster().do("disk c 1s; members a a b; crash b; tick 3s; expect-voters a a b c")
    assert "b cannot vote now" in said


def test_the_next_coordinator_finishes_a_joint_list() -> None:
    """Otherwise the cluster would need two quorums forever."""
    cluster = Cluster("start")
    cluster.do("members a a b c")
    cluster.until_joint("b")
    cluster.do("crash a; tick 4s; expect-one-coordinator b; expect-voters c a b c")


@pytest.mark.parametrize("lost", ["crash b; crash c", "crash c; crash d; crash e"])
def test_a_joint_list_needs_a_quorum_of_both_lists(lost) -> None:
    """Other nodes may still count by the old one, or already by the new one."""
    cluster = Cluster("start")
    cluster.do("members a a b c")
    cluster.until_joint("a")
    assert UNCONFIRMED in cluster.do(f"{lost}; tick 4s; expect-no-coordinator")


def test_a_machine_that_never_starts_does_not_raise_the_quorum() -> None:
    """A wrong address in the command must not cost the VIP."""
    cluster = Cluster()
    cluster.do("members a a b c d e; tick 1s; crash a; tick 3s; expect-one-coordinator b")
    cluster.do("members b a b c; tick 1s")
    assert len(cluster.node("c").membership.seats) == 3


def test_a_single_node_gets_two_more() -> None:
    """It is a quorum by itself until they vote."""
    cluster = Cluster("spare b c d e; start a")
    cluster.do("members a a b c; start b c; tick 4s; expect-voters c a b c; expect-epoch a same")


def remember(cluster: Cluster, names: str, epoch: int = 9) -> None:
    """The keepers of these nodes have stored that a has the primary."""
    line = PrimaryRecord(epoch, 0xABC, 2, "a")
    for name in names:
        cluster.story.machine(name).post(
            ResourceReported(write(KeeperPayload(line, reached=ord(name))), 0, header(line))
        )
    cluster.do("tick 100ms")


def test_the_voters_that_stay_must_remember_the_primary() -> None:
    """Otherwise a quorum of them could agree to an old one."""
    cluster = Cluster()
    remember(cluster, "ac")
    remember(cluster, "b", epoch=8)
    said = cluster.do("members a a b; tick 13s; expect-voters a a b c")
    assert "the keeper of b has not stored which server is the primary; the members" in said
    remember(cluster, "b")
    cluster.do("members a a b; tick 1s; expect-voters a a b")


def test_a_new_node_votes_only_when_it_has_stored_the_primary() -> None:
    """A keeper without a primary record agrees to any claim."""
    cluster = Cluster()
    remember(cluster, "abc")
    cluster.do("members a a b c d; tick 1s; start d; tick 15s; expect-voters a a b c")
    remember(cluster, "d")
    cluster.do("tick 1s; expect-voters a a b c d")


def test_a_keeper_is_given_the_next_voters_during_a_change() -> None:
    """Its claim needs a quorum of them too."""
    cluster = Cluster()
    assert cluster.node("a").cluster_view().coming == ()
    cluster.do("members a a b")
    cluster.until_joint("a")
    assert cluster.node("a").cluster_view().coming == (("a", 1), ("b", 1))
    assert cluster.node("a").hello().membership.before


def test_a_node_whose_keeper_is_not_ready_changes_no_voters() -> None:
    """Its primary record may not be the latest one."""
    cluster = Cluster()
    ctx = cluster.node("a")._parts.ctx
    ctx.use(replace(ctx.settings, has_keeper=True))
    cluster.do("members a a b; tick 1s; expect-voters a a b c")


def test_the_voters_that_stay_must_have_all_holders_of_the_services() -> None:
    """The coordinator has them only when a quorum has answered in its epoch."""
    cluster = Cluster()
    epoch = cluster.node("a").cluster_view().epoch
    for own, digest, voters in ((0, "f1", "a b c"), (epoch, "f10", "a b c"), (epoch, "f1", "a b")):
        cluster.story.machine("a").post(
            ResourceReported(f"holders f1 {own} {{}}", 0, "holders f1" if own else None)
        )
        cluster.story.machine("b").post(ResourceReported(f"holders {digest} 0 {{}}", 0))
        cluster.do(f"tick 100ms; members a a b; tick 13s; expect-voters a {voters}")


def test_services_without_a_fence_do_not_delay_a_change() -> None:
    """Their payloads contain no record."""
    cluster = Cluster()
    cluster.story.machine("a").post(ResourceReported('{"waiting":"until the app has started"}', 0))
    cluster.do("tick 100ms; members a a b; tick 1s; expect-voters a a b")


@pytest.mark.parametrize(
    ("has_two_managers", "words"),
    [
        (False, "the service runner of b has not stored where services may run; the members"),
        (True, "is the primary, or its service runner has not stored where services may run"),
    ],
)
def test_a_timeout_reports_which_resource_manager_lacks_its_record(has_two_managers, words) -> None:
    cluster = Cluster()
    ctx = cluster.node("a")._parts.ctx
    ctx.use(replace(ctx.settings, has_services=True, has_two_managers=has_two_managers))
    cluster.story.machine("a").post(ResourceReported("holders f1 9 {}", 0, "holders f1"))
    assert words in cluster.do("tick 100ms; members a a b; tick 12s; expect-voters a a b c")


def test_a_change_that_would_void_the_deciding_vote_needs_the_absent_peer() -> None:
    """The joint list is not a pair, so the coordinator would lose its lease."""
    pair = Pair("manual")
    said = pair.do("crash b; tick 1s; tie-breaker a; members a a b; tick 12s")
    assert "this change needs b, which is absent; the members were not changed" in said
    pair.do("expect-one-coordinator a; expect-epoch a same")
