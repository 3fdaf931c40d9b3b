"""The node process's plan contains the current members."""

from dataclasses import replace

from tests.unit.watchdog.shell import samples
from watchdog.core.members.membership import MemberEntry, Membership
from watchdog.plan.model import STORED_NOTICE
from watchdog.shell.members import in_file, is_outside, member_entries, with_members

PLAN = samples.plan(notices=(f"{STORED_NOTICE}delta is in the file", "the disk is full"))
ALPHA, BETA, GAMMA = member_entries(PLAN.node.members)
DELTA = MemberEntry("delta", "10.0.0.14", 9000, 1)


def test_without_a_stored_list_the_plan_stays() -> None:
    """A cluster that never used `quorumdog node` follows its configuration files."""
    assert with_members(PLAN, Membership(0, 0, 0, (ALPHA, BETA, GAMMA))) is PLAN


def test_a_stored_list_gives_the_members_and_the_file_their_priorities() -> None:
    """The start-up notice is dropped, because an alarm now reports any difference."""
    listed = Membership(0, 7, 3, (DELTA, ALPHA, BETA))
    plan = with_members(PLAN, listed)
    assert [(m.name, m.priority) for m in plan.node.peers] == [("delta", 1), ("beta", 2)]
    assert in_file(plan) == PLAN.node.members
    assert plan.node.notices == ("the disk is full",)
    assert not is_outside(plan, listed)


def test_a_node_that_leaves_is_a_peer_until_the_change_is_finished() -> None:
    """Its vote is needed for the old quorum."""
    plan = with_members(PLAN, Membership(0, 7, 3, (ALPHA, BETA), (ALPHA, BETA, GAMMA)))
    assert [m.name for m in plan.node.peers] == ["beta", "gamma"]


def test_a_removed_or_replaced_machine_keeps_its_own_row() -> None:
    """`status` needs it, with the address of this machine."""
    for entries in ((BETA,), (BETA, ALPHA._replace(address="10.0.0.21"))):
        listed = Membership(0, 7, 3, entries)
        plan = with_members(PLAN, listed)
        assert member_entries(plan.node.members) == (BETA, ALPHA)
        assert is_outside(plan, listed)


def test_a_second_address_applies_only_to_the_machine_that_the_file_describes() -> None:
    rows = tuple(replace(one, second_address=f"fd00::{one.priority}") for one in PLAN.node.members)
    listed = Membership(0, 7, 3, (ALPHA, BETA, GAMMA._replace(address="10.0.0.23"), DELTA))
    plan = with_members(samples.plan(members=rows), listed)
    assert plan.node.second_links == {"beta": "fd00::2"}
    assert member_entries(plan.node.members) == listed.entries
