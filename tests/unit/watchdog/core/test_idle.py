"""When the steps of a node are idle, and what ends an idle period."""

import pytest

from tests.unit.watchdog.core.rig import Rig, leader, phase, standby
from tests.unit.watchdog.core.support import BEACON_MS, PROMISE_MS, SOFT_MS, beacon, hello
from watchdog.core import events as ev
from watchdog.core.idle import IDLE_MAX_NS
from watchdog.core.messages import Beacon
from watchdog.timing.instant import MS


def is_idle(rig: Rig) -> bool:
    rig.step(ev.Ticked())
    return rig.node.was_idle


def settled(rig: Rig) -> Rig:
    for _ in range(4):
        rig.step(ev.Ticked())
    assert is_idle(rig)
    return rig


def follower() -> Rig:
    rig = standby()
    for number in (2, 3):
        rig.hear("b", beacon(number=number))
    return settled(rig)


def test_a_renewal_and_an_unchanged_hello_are_idle() -> None:
    rig = follower()
    assert rig.hear("b", beacon(number=4))
    assert rig.node.was_idle
    rig.hear("c", rig.parts.roster.peers["c"].hello)
    assert rig.node.was_idle


@pytest.mark.parametrize(
    ("peer", "message"),
    [("c", hello("c", priority=9)), ("b", beacon(term=9, number=4)), ("b", beacon(number=1))],
    ids=["changed hello", "higher term", "refused beacon"],
)
def test_a_change_and_the_next_two_steps_do_not_take_the_idle_path(peer, message) -> None:
    rig = follower()
    rig.hear(peer, message)
    assert not rig.node.was_idle
    assert [is_idle(rig) for _ in range(3)] == [False, False, True]


def test_a_complete_step_takes_place_at_least_once_a_second() -> None:
    rig, idle = follower(), []
    for number in range(4, 4 + IDLE_MAX_NS // MS // 100):
        rig.jump(100, 100)
        idle.append(rig.node.was_idle)
        rig.hear("b", beacon(number=number))
        rig.hear("c", rig.parts.roster.peers["c"].hello)
    assert idle == [True] * 9 + [False]


def test_an_idle_leader_resigns_when_its_lease_expires() -> None:
    rig = settled(leader())
    rig.unanswered.add(Beacon)
    rig.advance(SOFT_MS - BEACON_MS - 1)
    assert phase(rig) == "escalated"
    rig.advance(BEACON_MS + 1)
    assert phase(rig) != "escalated"


def test_an_idle_standby_is_free_when_its_promise_expires() -> None:
    rig = follower()
    rig.advance(PROMISE_MS - 1)
    assert rig.node.coordinator() == "b"
    rig.advance(1)
    assert rig.node.coordinator() is None


def test_a_node_without_a_coordinator_is_never_idle() -> None:
    rig = standby()
    assert not any(is_idle(rig) for _ in range(5))
