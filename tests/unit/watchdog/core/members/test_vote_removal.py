"""Nodes that are off permanently lose their votes."""

from dataclasses import replace
from typing import Any

import pytest

from tests.unit.watchdog.core.rig import Rig, alarms, leader, standby
from tests.unit.watchdog.core.support import (
    CLUSTER,
    PROMISE_MS,
    beacon,
    hello,
    inc_of,
    members,
    settings,
    vote,
)
from watchdog.core import events as ev
from watchdog.core.effects import BLOCKED, CommandReply, Deescalate, Exit, Save
from watchdog.core.members.membership import members_digest
from watchdog.core.messages import StateRequest
from watchdog.core.settings import LENT_MAX_MS
from watchdog.status.reasons import ReasonCode

ALONE = (("a", 1), ("b", 0), ("c", 0))
SILENT_MS = 20_000


def survivor() -> Rig:
    """Node a, whose peers have been gone for a while."""
    rig = standby()
    for name in "bc":
        rig.cut.add(name)
        rig.step(ev.LinkClosed(name, inc_of(name), "gone"))
    rig.advance(SILENT_MS)
    return rig


def leave_out(rig: Rig, *names: str) -> None:
    """An operator commands it."""
    rig.step(ev.CommandReceived(7, ev.Command.LEAVE_OUT, nodes=names))


def made(rig: Rig, kind: type) -> list[Any]:
    """The effects of one kind."""
    return [effect for effect in rig.log if isinstance(effect, kind)]


def test_a_survivor_stores_the_list_without_the_lost_nodes_and_restarts() -> None:
    """Its next process obeys the list after a new sit-out. The vote of the new term is spent."""
    rig = survivor()
    leave_out(rig, "b", "c")
    rig.advance(1000)
    record = made(rig, Save)[-1].record
    assert record.members == ALONE
    assert record.digest == members_digest(CLUSTER, ALONE)
    assert record.voted_for == BLOCKED
    assert CommandReply(7, True, "done: the election restarts") in rig.log
    assert made(rig, Exit)[0].code == 1


@pytest.mark.parametrize(
    ("names", "objection"),
    [
        (("b",), "c cannot be reached either: name it too"),
        (("b", "x"), "no other node with a vote is called x (there are: b, c)"),
        (("a", "b"), "no other node with a vote is called a"),
    ],
)
def test_a_command_that_would_not_help_is_refused(names: tuple[str, ...], objection: str) -> None:
    """The answer says what would help."""
    rig = survivor()
    leave_out(rig, *names)
    (reply,) = made(rig, CommandReply)
    assert not reply.ok
    assert objection in reply.text


def test_a_node_that_is_reached_is_not_off() -> None:
    """The operator is wrong, and there could be two coordinators."""
    rig = survivor()
    rig.step(ev.LinkOpened("b"))
    leave_out(rig, "b", "c")
    assert "b can be reached, and so is not down" in made(rig, CommandReply)[0].text


def test_a_node_without_a_vote_cannot_take_the_last_one_away() -> None:
    """No node would have a vote then."""
    given = settings(members=members(b={"weight": 0}, a={"weight": 0}), digest=b"1" * 32)
    rig = Rig(given)
    leave_out(rig, "c")
    assert "this node has no vote itself" in made(rig, CommandReply)[0].text


def test_a_change_of_members_is_finished_or_undone_first() -> None:
    """A lost node with the list from before that change could not take this one over."""
    rig = Rig(settings(members=members("abd"), old_members=(("a", 1), ("b", 1), ("c", 1))))
    leave_out(rig, "b")
    assert "put the old file back" in made(rig, CommandReply)[0].text


def test_a_working_cluster_refuses_the_command() -> None:
    """There is a quorum, or a coordinator."""
    rig = standby()
    leave_out(rig, "b", "c")
    assert "the cluster needs no help" in made(rig, CommandReply)[0].text


def test_a_node_without_a_network_refuses_the_command() -> None:
    """Its own cable is out, and the others work."""
    rig = standby()
    rig.step(ev.UplinkChanged(up=False, why="eth0 has no carrier"))
    rig.cut |= {"b", "c"}
    rig.advance(5000)
    leave_out(rig, "b", "c")
    assert "this node has no network itself" in made(rig, CommandReply)[0].text


def shrunk(*left_out: str, term: int = 99) -> Any:
    """The HELLO of c, which goes on without `left_out`."""
    members = tuple((name, 0 if name in left_out else 1) for name in "abc")
    digest = members_digest(CLUSTER, members)
    return hello("c", digest=digest, left_out=left_out, term=term)


def test_a_lost_node_that_returns_adopts_the_newer_list() -> None:
    """Together with the other lost node it would be a quorum of the old list."""
    rig = standby()
    rig.hear("c", shrunk("a", "b"))
    rig.advance(1000)
    assert made(rig, Save)[-1].record.members == (("a", 0), ("b", 0), ("c", 1))
    assert made(rig, Exit)


@pytest.mark.parametrize("said", [shrunk("a", "b", term=1), shrunk("b"), shrunk("a", "c")])
def test_an_older_or_wrong_list_is_not_adopted(said: Any) -> None:
    """An old process comes back; b is reachable here; or the sender itself has no vote."""
    rig = standby()
    rig.hear("c", said)
    rig.advance(1000)
    assert not made(rig, Exit)


def test_a_survivor_joins_when_the_reachable_lost_nodes_have_agreed() -> None:
    """They obey the newer list already, and it may need this node for a quorum."""
    rig = standby()
    rig.hear("c", shrunk("b"))
    rig.hear("b", replace(shrunk("b"), inc=inc_of("b")))
    rig.hear("c", shrunk("b"))
    rig.advance(1000)
    assert made(rig, Save)[-1].record.members == (("a", 1), ("b", 0), ("c", 1))


def test_a_node_that_gives_votes_back_does_not_take_them_away_again() -> None:
    """Another node has not accepted the file yet, and still lists who was left out."""
    old = (("a", 0), ("b", 0), ("c", 1))
    rig = Rig(settings(old_members=old))
    rig.hear("c", shrunk("a", "b"))
    rig.advance(1000)
    assert not made(rig, Exit)


@pytest.mark.parametrize("ask", [vote, beacon])
def test_a_coordinator_resigns_when_a_node_without_a_vote_campaigns_or_leads(ask: Any) -> None:
    """A node of the first release cannot know that it was left out, and two must never lead."""
    rig = leader(settings(members=members(b={"weight": 0})))
    rig.hear("b", replace(ask("b"), digest=b"1" * 32))
    assert "SPLIT_BRAIN" in alarms(rig)
    assert made(rig, Deescalate)
    assert rig.parts.eligibility.ineligibility_reason(rig.now).code is ReasonCode.RIVAL_COORDINATOR
    rig.cut.add("b")
    rig.advance(3000)
    assert rig.node.status()["phase"] == "escalated"


def test_the_end_of_a_tenure_is_awaited_without_a_timer() -> None:
    """Otherwise the process would spin until its guardian is off."""
    rig = leader()
    removal = rig.node._vote_removal
    removal._exit_ns = rig.now.boot_ns - 1
    assert removal.next_ns() is None
    rig.parts.end_without_release(rig.now)
    assert removal.next_ns() == rig.now.boot_ns - 1


def test_a_node_that_follows_a_coordinator_refuses_the_command() -> None:
    rig = standby()
    rig.hear("b", beacon("b"))
    leave_out(rig, "c")
    assert made(rig, CommandReply) == [CommandReply(7, False, "b leads: the cluster needs no help")]


def test_a_witness_cannot_remove_the_votes_of_all_nodes_that_can_lead() -> None:
    rig = Rig(settings(members=members(a={"witness": True})))
    for name in "bc":
        rig.step(ev.LinkClosed(name, inc_of(name), "gone"))
    leave_out(rig, "b", "c")
    (reply,) = made(rig, CommandReply)
    assert not reply.ok
    assert "only witnesses would have a vote" in reply.text


def test_a_node_without_state_adopts_the_list_after_its_sit_out_with_the_longest_promise() -> None:
    """Its earlier promises are unknown, and its next process will trust the stored record."""
    rig = Rig(amnesiac=True)
    rig.unanswered.add(StateRequest)
    rig.hear("c", shrunk("a", "b"))
    rig.advance(PROMISE_MS + 1)
    assert not made(rig, Save)
    rig.hear("c", shrunk("a", "b"))
    (save,) = made(rig, Save)
    assert save.record.members == (("a", 0), ("b", 0), ("c", 1))
    assert save.record.max_promise_ms == LENT_MAX_MS


def test_a_standby_is_ineligible_while_a_node_without_a_vote_leads() -> None:
    rig = standby(settings(members=members(b={"weight": 0})))
    rig.hear("b", beacon("b", digest=b"1" * 32))
    assert rig.node.status()["unfit"] == "b leads by another list of members"
    assert "SPLIT_BRAIN" not in alarms(rig)
    rig.advance(PROMISE_MS)
    assert rig.node.status()["unfit"] == ""
