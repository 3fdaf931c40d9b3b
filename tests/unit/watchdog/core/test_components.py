"""Moves that involve several parts of a node.

A broken invariant stops the node.
"""

import pytest

from tests.unit.watchdog.core.rig import Rig, all_of, elected, leader, log_events, phase, standby
from tests.unit.watchdog.core.support import (
    BEACON_MS,
    READY,
    beacon,
    fit_parts,
    sent,
    settings,
    tenure,
)
from watchdog.child import packets
from watchdog.core import effects as fx
from watchdog.core import events as ev
from watchdog.core.components import Invariants
from watchdog.core.election.departures import PROMOTION_WAIT_NS
from watchdog.core.election.leadership import LeadershipPhase, PreBallot
from watchdog.core.messages import Release
from watchdog.core.states import State
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.timing.instant import MS


def check(rig: Rig) -> None:
    """Check the invariants, as after a step."""
    rig.node._invariants.check()


def candidate() -> Rig:
    """A node that is standing for election."""
    rig = Rig()
    rig.mute.add(packets.OpenRound)
    rig.advance(2000)
    assert rig.parts.candidacy.ballot is not None
    return rig


@pytest.mark.parametrize("make", [Rig, standby, candidate, leader])
def test_a_consistent_node_satisfies_the_invariants(make: type[Rig]) -> None:
    """Otherwise the tests below would prove nothing."""
    check(make())


def test_the_term_never_falls() -> None:
    """Epochs are terms, and must rise."""
    rig = standby()
    rig.parts.store.term -= 1
    with pytest.raises(AssertionError, match="the term fell"):
        check(rig)


def test_the_term_is_compared_with_the_one_loaded() -> None:
    """Even before the first step."""
    rig = standby()
    invariants = Invariants(rig.parts)
    rig.parts.store.term -= 1
    with pytest.raises(AssertionError, match="the term fell"):
        invariants.check()


def test_a_leader_does_not_campaign() -> None:
    rig, other = leader(), candidate()
    rig.parts.candidacy.ballot = other.parts.candidacy.ballot
    with pytest.raises(AssertionError, match="a leader stands for election"):
        check(rig)


def test_a_ballot_is_legal_in_standby_only() -> None:
    rig = Rig()
    rig.parts.candidacy.pre = PreBallot(1, 8, {"a"})
    with pytest.raises(AssertionError, match="a ballot in LOADING"):
        check(rig)


def test_a_candidate_holds_its_own_promise() -> None:
    """Otherwise its own weight would not count."""
    rig = candidate()
    rig.parts.voter.give(tenure("b"), 1, rig.now)
    with pytest.raises(AssertionError, match="a candidate without its own promise"):
        check(rig)


def test_holding_the_vips_without_leading_violates_an_invariant() -> None:
    """Only a tenure gives the right to be on."""
    rig = standby()
    rig.parts.guardian.is_on = True
    with pytest.raises(AssertionError, match="on without a tenure"):
        check(rig)


def test_a_resigning_leader_has_sent_deescalate() -> None:
    """De-escalation comes first."""
    rig = leader()
    assert rig.parts.leadership is not None
    rig.parts.leadership.phase = LeadershipPhase.RESIGNING
    with pytest.raises(AssertionError, match="without having told the guardian"):
        check(rig)


def test_a_live_tenure_belongs_to_a_coordinator() -> None:
    """Any other state would hide that the node leads."""
    rig = leader()
    rig.parts.state.now = State.STANDBY
    with pytest.raises(AssertionError, match="a live tenure in STANDBY"):
        check(rig)


def test_a_leader_holds_its_own_promise() -> None:
    """Otherwise its own weight would not count."""
    rig = leader()
    rig.parts.voter.promise = None
    with pytest.raises(AssertionError, match="a leader without its own promise"):
        check(rig)


def test_resigning_without_a_tenure_changes_nothing() -> None:
    """Several reasons to resign may come in one step."""
    parts = fit_parts()
    parts.resign(Reason.of(ReasonCode.LEASE_LOST), READY)
    assert parts.out.drain() == ()


def test_resigning_twice_asks_the_guardian_once() -> None:
    """The second reason changes nothing."""
    rig = leader()
    rig.parts.resign(Reason(ReasonCode.SWITCHOVER, "one"), rig.now)
    rig.parts.resign(Reason(ReasonCode.SWITCHOVER, "two"), rig.now)
    assert len([e for e in rig.parts.out.drain() if isinstance(e, packets.Deescalate)]) == 1


def test_a_leader_that_was_never_on_releases_immediately() -> None:
    """Its guardian is off already."""
    rig = Rig()
    rig.mute.add(packets.ProbeVip)
    rig.advance(1260)
    for _ in range(100):
        if rig.parts.leadership is not None:
            break
        rig.advance(1)
    assert rig.parts.leadership is not None
    rig.parts.guardian.is_off = True
    rig.parts.guardian.is_on = False
    rig.parts.resign(Reason.of(ReasonCode.STOP), rig.now)
    effects = rig.parts.out.drain()
    assert len(sent(effects, Release)) == 2
    assert not [e for e in effects if isinstance(e, packets.Deescalate)]
    assert rig.parts.leadership is None


@pytest.mark.parametrize("move", ["win", "end_tenure"])
def test_a_transition_without_a_ballot_or_tenure_fails_an_assertion(move: str) -> None:
    with pytest.raises(AssertionError):
        getattr(fit_parts(), move)(READY)


def test_the_coordinator_is_this_node_or_the_one_that_it_follows() -> None:
    """While this node resigns there is none."""
    rig = leader()
    assert rig.parts.coordinator() == "a"
    rig.mute.add(packets.Deescalate)
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "x"))
    assert rig.parts.coordinator() is None
    rig = standby()
    assert rig.parts.coordinator() is None
    rig.hear("b", beacon("b"))
    assert rig.parts.coordinator() == "b"


def test_only_the_first_exit_request_takes_effect() -> None:
    """The first reason counts."""
    parts = fit_parts()
    parts.exit(1, "one")
    parts.exit(0, "two")
    assert all_of(list(parts.out.drain()), fx.Exit) == [fx.Exit(1, "one")]


def test_a_stop_does_not_replace_the_reason_of_a_resignation_in_progress() -> None:
    rig = leader()
    rig.parts.resign(Reason.of(ReasonCode.LEASE_LOST), rig.now)
    rig.parts.leave_for_stop(Reason.of(ReasonCode.STOP), rig.now)
    assert rig.parts.last_end == ("a", Reason.of(ReasonCode.LEASE_LOST))


def stopped_while_promoting() -> Rig:
    rig = elected(Rig(settings(ready_wait_ns=2 * PROMOTION_WAIT_NS)), packets.Escalate)
    rig.step(ev.CommandReceived(1, ev.Command.STOP))
    assert phase(rig) == "escalating"
    return rig


def test_a_stopping_coordinator_resigns_once_its_promotion_has_finished() -> None:
    rig = stopped_while_promoting()
    rig.step(packets.Escalated(all_of(rig.log, packets.Escalate)[-1].n))
    assert [event["reason"] for event in log_events(rig, "resigns")] == ["stop"]


def test_a_stopping_coordinator_waits_a_bounded_time_for_its_promotion() -> None:
    rig = stopped_while_promoting()
    rig.advance(PROMOTION_WAIT_NS / MS - 1)
    assert phase(rig) == "escalating"
    rig.advance(BEACON_MS)
    assert [event["reason"] for event in log_events(rig, "resigns")] == ["stop"]
