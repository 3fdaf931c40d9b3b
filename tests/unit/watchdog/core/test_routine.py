"""Which events skip the search for further work."""

from dataclasses import replace

from tests.unit.watchdog.core.rig import REACH_MS, Rig, leader, standby
from tests.unit.watchdog.core.support import BEACON_MS, beacon, grant_to, hello, inc_of, sent
from watchdog.core import events as ev
from watchdog.core.messages import Beacon, Message


def current(rig: Rig) -> Rig:
    """Let the peer c announce itself as of this version."""
    rig.hear("c", hello("c", standby_gap_ms=3 * BEACON_MS))
    return rig


def is_routine(rig: Rig, peer: str, message: Message) -> bool:
    rig.node.step(rig.now, ev.MessageReceived(peer, inc_of(peer), message))
    return rig.node.was_routine


def test_only_an_unchanged_hello_is_routine() -> None:
    rig = current(standby())
    known = rig.parts.roster.peers["b"].hello
    assert known is not None
    assert is_routine(rig, "b", replace(known))
    assert not is_routine(rig, "b", replace(known, eligible=False))


def test_the_first_message_after_a_silence_is_not_routine() -> None:
    rig = current(standby())
    rig.cut.add("b")
    rig.advance(REACH_MS + BEACON_MS)
    assert not is_routine(rig, "b", hello("b"))
    assert is_routine(rig, "b", hello("b"))


def test_no_event_is_routine_while_a_deadline_is_due() -> None:
    rig = current(standby())
    late_ns = rig.node.next_deadline - rig.now.boot_ns
    rig.now = rig.now._replace(boot_ns=rig.now.boot_ns + late_ns, raw_ns=rig.now.raw_ns + late_ns)
    assert not is_routine(rig, "b", hello("b"))


def test_a_heartbeat_is_never_routine() -> None:
    rig = current(standby())
    assert not any(is_routine(rig, "b", beacon(number=number)) for number in range(2, 6))


def test_a_grant_is_routine_unless_it_reports_another_member_list() -> None:
    rig = current(leader())
    peer, last = sent(rig.log, Beacon)[-1]
    grant = grant_to(last, peer)
    assert is_routine(rig, peer, grant)
    assert not is_routine(rig, peer, replace(grant, stored=bytes(32)))
