"""A stopping voter keeps voting for a coordinator that has workloads, and for no other node."""

from tests.unit.watchdog.core.rig import Rig, all_of, log_events, standby
from tests.unit.watchdog.core.support import BEACON_MS, PROMISE_MS, beacon, sent, tenure, vote
from watchdog.core import events as ev
from watchdog.core.effects import Exit
from watchdog.core.messages import Grant


def following() -> Rig:
    """A standby of b, whose workloads may take a minute to stop."""
    rig = standby()
    rig.said_by["b"] = {"stop_ms": 60_000}
    rig.advance(BEACON_MS)
    rig.hear("b", beacon("b"))
    return rig


def test_a_stopping_voter_exits_when_the_lease_of_its_coordinator_expires() -> None:
    rig = following()
    rig.step(ev.CommandReceived(1, ev.Command.STOP))
    assert all_of(rig.advance(PROMISE_MS - 1), Exit) == []
    assert all_of(rig.advance(1), Exit) == [Exit(0, "stopped")]
    assert log_events(rig, "stop_continues") == [{"why": "b no longer renews its lease"}]


def test_a_stopping_voter_does_not_vote_for_the_successor() -> None:
    """The successor would start its workloads, and then lose this vote."""
    staying, stopping = following(), following()
    stopping.step(ev.CommandReceived(1, ev.Command.STOP))
    request = vote("c", term=9, transfer=tenure("b"))
    assert len(sent(staying.hear("c", request), Grant)) == 1
    assert sent(stopping.hear("c", request), Grant) == []
    assert stopping.parts.store.voted_for != "c"
