"""What follows when members call another member dead."""

import pytest

from tests.unit.watchdog.core.support import (
    PROMISE_MS,
    READY,
    TIMING,
    fit_parts,
    hello,
    ready,
    sent,
    tenure,
)
from watchdog.core.components import NodeComponents
from watchdog.core.health.verdicts import WANDERING
from watchdog.core.messages import ResignRequest
from watchdog.timing.instant import MS


def parts_with(*, own: bool, c_says: bool = False, at_ms: float = 0) -> NodeComponents:
    """Node a, which follows b. `own`: a calls b dead. `c_says`: so does c."""
    parts = fit_parts()
    parts.voter.give(tenure("b"), 1, ready(at_ms))
    parts.guardian.is_off = True
    if own:
        parts.verdicts.dead.add("b")
    if c_says:
        parts.roster.hello_received("c", hello("c", verdicts=("b",)), ready(at_ms))
    return parts


@pytest.mark.parametrize(
    ("own", "c_says", "withheld"),
    [(False, False, False), (True, False, False), (False, True, False), (True, True, True)],
)
def test_a_grant_is_withheld_only_when_a_quorum_calls_the_leader_dead(
    own: bool, c_says: bool, withheld: bool
) -> None:
    """The verdict of one in three has no effect."""
    assert parts_with(own=own, c_says=c_says).verdicts.decide_to_withhold("b", READY) is withheld


def test_only_reachable_voters_have_a_verdict() -> None:
    """The last HELLO of a lost voter may be wrong by now."""
    parts = parts_with(own=True, c_says=True)
    reach_ms = TIMING.reach_ns / MS
    assert parts.verdicts.is_called_dead("b", ready(reach_ms - 1))
    assert not parts.verdicts.is_called_dead("b", ready(reach_ms))


def test_nothing_is_withheld_without_an_alternative() -> None:
    """A leader that is reported dead is better than none."""
    parts = parts_with(own=True, c_says=True)
    parts.guardian.is_off = False
    parts.roster.hello_received("c", hello("c", verdicts=("b",), eligible=False), READY)
    assert not parts.verdicts.decide_to_withhold("b", READY)
    parts.roster.hello_received("c", hello("c", verdicts=("b",)), READY)
    assert parts.verdicts.decide_to_withhold("b", READY)


def test_an_alternative_that_is_reported_dead_itself_is_none() -> None:
    """By voters of quorum weight, like the leader."""
    parts = parts_with(own=True, c_says=True)
    parts.verdicts.dead.add("c")
    parts.guardian.is_off = False
    parts.roster.hello_received("c", hello("c", verdicts=("b", "c")), READY)
    assert not parts.verdicts.decide_to_withhold("b", READY)
    parts.verdicts.dead.discard("c")
    assert parts.verdicts.decide_to_withhold("b", READY)


def test_the_node_itself_is_no_alternative_when_a_quorum_calls_it_dead() -> None:
    """Its own opinion does not matter then."""
    parts = parts_with(own=True, c_says=True)
    said = hello("c", verdicts=("a", "b"), eligible=False)
    parts.roster.hello_received("c", said, READY)
    parts.roster.hello_received("b", hello("b", verdicts=("a",)), READY)
    assert not parts.verdicts.decide_to_withhold("b", READY)


def test_withholding_lasts_at_most_two_promises_per_verdict() -> None:
    """A filtered lifecheck port must not stop a healthy leader forever."""
    parts = parts_with(own=True, c_says=True)

    def decide_to_withhold(ms: float) -> bool:
        parts.roster.hello_received("c", hello("c", verdicts=("b",)), ready(ms))
        return parts.verdicts.decide_to_withhold("b", ready(ms))

    assert decide_to_withhold(0)
    assert decide_to_withhold(2 * PROMISE_MS)
    assert not decide_to_withhold(2 * PROMISE_MS + 1)
    parts.verdicts.dead.clear()
    assert not decide_to_withhold(2 * PROMISE_MS + 2)
    parts.verdicts.dead.add("b")
    assert decide_to_withhold(2 * PROMISE_MS + 3)


@pytest.mark.parametrize(("gap_ms", "withheld"), [(59_999, False), (60_000, True)])
def test_a_second_verdict_within_a_minute_only_alarms(gap_ms: float, withheld: bool) -> None:
    """Leadership must not move from node to node."""
    parts = parts_with(own=True, c_says=True)
    assert parts.verdicts.decide_to_withhold("b", READY)
    parts.verdicts.promise_ended("b", READY)
    parts.verdicts.dead = {"c"}
    later = ready(gap_ms)
    parts.roster.hello_received("b", hello("b", verdicts=("c",)), later)
    assert parts.verdicts.decide_to_withhold("c", later) is withheld
    assert (WANDERING in parts.out.alarms) is not withheld


def test_the_alarm_about_a_second_verdict_ends_with_the_leader_that_it_is_about() -> None:
    """A node that leads next gets no beacon, and would keep the alarm forever."""
    parts = parts_with(own=True, c_says=True)
    assert parts.verdicts.decide_to_withhold("b", READY)
    parts.verdicts.promise_ended("b", READY)
    parts.verdicts.dead = {"c"}
    parts.roster.hello_received("b", hello("b", verdicts=("c",)), READY)
    assert not parts.verdicts.decide_to_withhold("c", READY)
    assert WANDERING in parts.out.alarms
    parts.verdicts.promise_ended("c", READY)
    assert WANDERING not in parts.out.alarms


@pytest.mark.parametrize(("lag_ms", "withheld"), [(2000, False), (2000 + PROMISE_MS, True)])
def test_a_withdrawn_verdict_still_counts_as_having_deposed_the_leader(
    lag_ms: float, withheld: bool
) -> None:
    """Verdicts that flap must not end a lead every second."""
    parts = parts_with(own=True, c_says=True)
    assert parts.verdicts.decide_to_withhold("b", READY)
    parts.verdicts.ask_to_resign("b", tenure("b"), READY)
    parts.verdicts.dead.clear()
    assert not parts.verdicts.decide_to_withhold("b", ready(1))
    later = ready(lag_ms)
    parts.verdicts.promise_ended("b", later)
    parts.verdicts.dead = {"c"}
    parts.roster.hello_received("b", hello("b", verdicts=("c",)), later)
    assert parts.verdicts.decide_to_withhold("c", later) is withheld
    assert (WANDERING in parts.out.alarms) is not withheld


def test_the_end_of_another_promise_does_not_count_as_deposed() -> None:
    """Only a leader whose grants were withheld counts as deposed."""
    parts = parts_with(own=True, c_says=True)
    parts.verdicts.promise_ended("b", READY)
    assert parts.verdicts.decide_to_withhold("b", READY)
    parts.verdicts.promise_ended("c", READY)
    assert parts.verdicts.decide_to_withhold("b", ready(1))


def test_the_leader_gets_one_request_per_beacon_interval_at_most() -> None:
    """With its tenure, in a RESIGN_REQ."""
    parts = parts_with(own=True, c_says=True)
    beacon_ms = TIMING.beacon_ns / MS
    for ms in (0.0, 1.0, beacon_ms - 1, beacon_ms):
        parts.verdicts.ask_to_resign("b", tenure("b", 4), ready(ms))
    asked = sent(parts.out.drain(), ResignRequest)
    assert [peer for peer, _ in asked] == ["b", "b"]
    assert all(message.by_verdict and message.rid == 4 for _, message in asked)


def test_a_leader_resigns_when_voters_of_quorum_weight_ask() -> None:
    """Only recent requests for this tenure count, and its own verdict."""
    verdicts = fit_parts().verdicts
    mine = tenure("a")
    assert not verdicts.resign_requested("b", mine, READY)
    assert not verdicts.resign_requested("c", tenure("a", 2), ready(1))
    assert not verdicts.resign_requested("c", mine, ready(2000))
    assert verdicts.resign_requested("b", mine, ready(2001))


def test_the_leaders_own_verdict_on_itself_counts() -> None:
    """Its lifecheck may agree with one voter."""
    verdicts = fit_parts().verdicts
    verdicts.dead.add("a")
    assert verdicts.resign_requested("b", tenure("a"), READY)
