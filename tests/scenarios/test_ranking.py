"""Who leads while checks, promotion scores or the start of a peer are pending."""

import pytest

from tests.scenarios.story import Story
from watchdog.child.resource_api import KEEPER
from watchdog.core.events import LIFECHECK, StandingReported
from watchdog.status.reasons import ReasonCode

THREE = "nodes 3; priority c 3; priority b 2; start"


def tell(story: Story, commands: str) -> Story:
    for command in commands.split("; "):
        story.tell(command)
    return story


def test_a_pending_check_of_the_leader_allows_no_failback_to_an_unchecked_node() -> None:
    story = tell(Story(), f"{THREE}; tick 500ms; check c unknown; settle; reload 1s")
    tell(story, "check b unknown; tick 2s; expect-one-coordinator b")
    tell(story, "check c up; tick 2s; expect-one-coordinator c")


def test_a_lowered_priority_moves_the_vip_despite_pending_checks_of_the_standbys() -> None:
    story = tell(Story(), f"{THREE}; settle; check a unknown; check b unknown; tick 1s")
    story.machine("c").post(StandingReported(LIFECHECK, 3, ""))
    tell(story, "tick 2s; expect-one-coordinator b")


def test_the_node_of_a_pair_that_stopped_last_waits_for_its_preferred_peer() -> None:
    story = tell(Story(), "nodes 2; two-node manual; priority b 2; start; settle")
    tell(story, "stop b; tick 1s; expect-one-coordinator a; stop a; tick 1s")
    tell(story, "start a; tick 900ms; start b; settle; expect-one-coordinator b")


@pytest.mark.parametrize(("then", "winner"), [("stays c; tick 1500ms", "c"), ("tick 7s", "b")])
def test_a_start_waits_a_bounded_time_for_the_data_of_the_preferred_node(then, winner) -> None:
    story = tell(Story(), f"{THREE}; tick 500ms")
    story.machine("c").post(StandingReported(KEEPER, 0, "", "no score", ReasonCode.SERVICE_DATA))
    tell(story, f"tick 1500ms; {then}; expect-one-coordinator {winner}")


@pytest.mark.parametrize("fault", ["uplink c down", "vip-link c missing", "vip-link c down"])
def test_a_start_waits_for_a_late_link_of_the_preferred_node(fault: str) -> None:
    story = tell(Story(), f"{THREE}; tick 500ms; {fault}; tick 2s")
    tell(story, f"{fault.split(maxsplit=1)[0]} c up; tick 4s; expect-one-coordinator c")


def test_a_pending_check_on_version_0_5_delays_no_failover() -> None:
    story = tell(Story(), f"{THREE}; settle")
    old = story.machine("b").node
    assert old is not None
    vars(old._cluster_start).update(phase="", update=lambda _: None)
    vars(old._parts.eligibility).update(order=lambda _: (True, 0, 2, -1))
    tell(story, "check b unknown; tick 1s; crash c; tick 1300ms; expect-one-coordinator b")


def test_members_that_all_restart_beside_a_witness_elect_the_one_whose_check_passes() -> None:
    story = tell(Story(), "nodes a b w; witness w; priority b 2; start; settle; crash a; crash b")
    tell(story, "tick 2s; start a b; tick 500ms; check a unknown; check b unknown; tick 2s")
    tell(story, "check a up; settle; expect-one-coordinator a")
