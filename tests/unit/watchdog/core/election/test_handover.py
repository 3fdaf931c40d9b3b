"""Resignation, transfer and failback."""

from dataclasses import replace
from itertools import pairwise
from typing import Any

import pytest

from tests.unit.watchdog.core.rig import (
    REACH_MS,
    Rig,
    alarms,
    all_of,
    leader,
    notes,
    phase,
    standby,
    state,
)
from tests.unit.watchdog.core.support import (
    BEACON_MS,
    TIMING,
    beacon,
    inc_of,
    members,
    release,
    sent,
    settings,
    tenure,
)
from watchdog.child import packets
from watchdog.core import effects as fx
from watchdog.core import events as ev
from watchdog.core.election.handover import (
    FAILBACK_DELAY_MAX_NS,
    RELEASE_COPIES,
    RELEASE_GAP_NS,
    TransferOffer,
)
from watchdog.core.messages import (
    Nack,
    PreVote,
    Ready,
    Release,
    Tenure,
    Transfer,
    Vote,
)
from watchdog.core.settings import covering_ms
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.timing.instant import SECOND


def ask(rig: Rig, target: str | None = "b", rid: int = 1) -> list[fx.Effect]:
    """An operator commands a switchover."""
    return rig.step(ev.CommandReceived(rid, ev.Command.SWITCHOVER, target))


def replies(rig: Rig) -> list[tuple[int, bool, str]]:
    """All replies to operators so far."""
    return [(r.rid, r.ok, r.text) for r in all_of(rig.log, fx.CommandReply)]


# --- the leader


def test_a_transfer_asks_for_ready_deescalates_and_then_names_its_successor() -> None:
    """The order is TRANSFER, READY, OFF, RELEASE."""
    rig = leader()
    rig.mute.add(packets.Deescalate)
    effects = ask(rig)
    assert [peer for peer, _ in sent(effects, Transfer)] == ["b"]
    (off,) = all_of(effects, packets.Deescalate)
    assert sent(effects, Release) == []
    assert replies(rig) == [(1, True, "handing over to b")]
    effects = rig.step(packets.Off(off.n))
    assert [r.successor for _, r in sent(effects, Release)] == ["b", "b"]
    assert all(r.was_on and not r.gone for _, r in sent(effects, Release))
    assert rig.parts.eligibility.is_standing_down(rig.now)
    assert state(rig) == "STANDBY"


def test_a_release_is_sent_three_times() -> None:
    """A single message may get lost."""
    rig = leader()
    ask(rig)
    rig.advance(100)
    said = [peer for peer, r in sent(rig.log, Release) if r.successor == "b"]
    assert said == ["b", "c"] * RELEASE_COPIES


def test_the_leader_stays_if_the_successor_refuses() -> None:
    rig = leader()
    rig.ready_reason = "hook is not executable"
    ask(rig)
    rig.advance(1000)
    assert replies(rig) == [(1, False, "b is not ready: hook is not executable")]
    assert rig.node.status()["phase"] == "escalated"


def test_a_successor_that_does_not_answer_is_waited_for_two_intervals() -> None:
    """The node keeps leading while it waits."""
    rig = leader()
    rig.unanswered.add(Transfer)
    ask(rig)
    rig.advance(2 * BEACON_MS - 1)
    assert replies(rig) == []
    rig.advance(1)
    assert replies(rig) == [(1, False, "b did not answer in time")]
    assert rig.node.status()["phase"] == "escalated"


@pytest.mark.parametrize(
    ("peer", "change"),
    [("c", {}), ("b", {"tenure": Tenure("a", inc_of("a"), 99)})],
)
def test_a_ready_for_something_else_starts_nothing(peer: str, change: dict[str, Any]) -> None:
    """It is from another node, or for an older tenure."""
    rig = leader()
    rig.unanswered.add(Transfer)
    ask(rig)
    ((_, asked),) = sent(rig.log, Transfer)
    rig.hear(peer, replace(Ready(asked.tenure, ok=True, reason=""), **change))
    assert rig.node.status()["phase"] == "escalated"


def test_an_unexpected_ready_starts_nothing() -> None:
    """It is too late, or this node does not lead."""
    rig = leader()
    rig.hear("b", Ready(tenure("a"), ok=True, reason=""))
    assert rig.node.status()["phase"] == "escalated"
    rig = standby()
    assert rig.hear("b", Ready(tenure("a"), ok=True, reason="")) == []


@pytest.mark.parametrize(
    ("how", "text"),
    [
        ("stranger", "no other member is called x (members: b, c)"),
        ("silent", "b is not reachable: silent"),
        ("unfit", "b is not eligible; `quorumdog status` on that node says why"),
        ("alone", "b does not reach a quorum"),
        (
            "gave up",
            "b has not reported its state since it last resigned; try again in a moment",
        ),
        ("no grants", "b has not granted a beacon within two intervals"),
        ("itself", "a is the coordinator already"),
    ],
)
def test_the_leader_objects_to_a_successor_that_cannot_take_over(how: str, text: str) -> None:
    """A successor is eligible, connected to a quorum, and has granted a beacon lately."""
    rig = leader()
    target = {"stranger": "x", "itself": "a"}.get(how, "b")
    if how == "silent":
        rig.cut.add("b")
        rig.advance(1000)
    elif how == "unfit":
        rig.said_by["b"] = {"eligible": False}
        rig.advance(BEACON_MS)
    elif how == "alone":
        rig.said_by["b"] = {"quorum_connected": False}
        rig.advance(BEACON_MS)
    elif how == "gave up":
        rig.parts.roster.peers["b"].is_ranked = False
    elif how == "no grants":
        leadership = rig.parts.leadership
        assert leadership is not None
        leadership.lease._grants.pop("b")
    ask(rig, target)
    assert replies(rig) == [(1, False, text)]
    assert sent(rig.log, Transfer) == []


def test_there_is_no_release_when_off_failed() -> None:
    """Something may still be on."""
    rig = leader()
    rig.mute.add(packets.Deescalate)
    (off,) = all_of(ask(rig), packets.Deescalate)
    effects = rig.step(packets.OffFailed(off.n, "hook does not end"))
    rig.advance(200)
    assert sent(effects, Release) == sent(rig.log, Release) == []
    assert rig.parts.leadership is None
    assert rig.parts.voter.promise is not None
    assert state(rig) == "LOADING"
    rig.step(packets.Off(off.n))
    assert sent(rig.log, Release) == []
    assert "OFF_FAILED" not in dict(rig.node.status()["alarms"])


def test_an_off_failure_answers_the_operator_who_waits_for_a_handover() -> None:
    """Every command gets exactly one reply."""
    rig = leader()
    rig.unanswered.add(Transfer)
    ask(rig)
    rig.step(packets.OffFailed(rig.parts.guardian._n, "VIP resists"))
    assert replies(rig) == [(1, False, "the coordinator stepped down")]


def test_resigning_for_another_reason_answers_the_operator_who_waits() -> None:
    """Every command gets exactly one reply."""
    rig = leader()
    rig.unanswered.add(Transfer)
    ask(rig)
    rig.step(packets.Off(rig.parts.guardian._n))
    assert replies(rig) == [(1, False, "resigned meanwhile: guardian_went_off")]


# --- the successor


def test_a_successor_says_ready_when_its_guardian_agrees() -> None:
    """The guardian is off, and the hook files pass its checks."""
    rig = standby()
    effects = rig.hear("b", Transfer(tenure("b")))
    assert sent(effects, Ready) == [("b", Ready(tenure("b"), ok=True, reason=""))]
    rig.ready_reason = "hook is missing"
    effects = rig.hear("b", Transfer(tenure("b", 2)))
    assert sent(effects, Ready) == [
        ("b", Ready(tenure("b", 2), ok=False, reason="hook is missing"))
    ]


def test_an_ineligible_successor_refuses_without_asking_its_guardian() -> None:
    """It could not lead in any case."""
    rig = standby()
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "disk full"))
    effects = rig.hear("b", Transfer(tenure("b")))
    assert sent(effects, Ready) == [("b", Ready(tenure("b"), ok=False, reason="disk full"))]
    assert all_of(effects, packets.CheckReady) == []
    rig = standby()
    rig.parts.guardian.is_off = False
    ((_, ready),) = sent(rig.hear("b", Transfer(tenure("b"))), Ready)
    assert ready.reason == "its guardian is not off"


def test_only_the_newest_request_is_answered() -> None:
    """A late answer of the guardian belongs to an older request."""
    rig = standby()
    rig.mute.add(packets.CheckReady)
    rig.hear("b", Transfer(tenure("b")))
    rig.hear("c", Transfer(tenure("c")))
    assert sent(rig.step(packets.ReadyChecked(1, ok=True, reason="")), Ready) == []
    assert [
        peer for peer, _ in sent(rig.step(packets.ReadyChecked(2, ok=True, reason="")), Ready)
    ] == ["c"]
    assert sent(rig.step(packets.ReadyChecked(2, ok=True, reason="")), Ready) == []


def test_a_transfer_in_anothers_name_is_ignored() -> None:
    """The sender must be the holder of the tenure."""
    assert standby().hear("c", Transfer(tenure("b"))) == []


def test_the_named_successor_votes_immediately_without_a_pre_vote() -> None:
    """Its VOTE contains the RELEASE, which may arrive later."""
    rig = standby()
    rig.hear("b", beacon("b"))
    start = len(rig.log)
    rig.hear("b", replace(release("b", successor="a"), was_on=True))
    assert sent(rig.log[start:], PreVote) == []
    votes = sent(rig.log[start:], Vote)
    assert [vote.transfer for _, vote in votes] == [tenure("b"), tenure("b")]
    assert state(rig) == "COORDINATOR"


def test_a_vote_that_overtakes_its_release_carries_it() -> None:
    """The voter applies this RELEASE first."""
    rig = standby()
    rig.hear("b", beacon("b"))
    rig.advance(300)
    assert rig.parts.voter.follows() == "b"
    ask_for = Vote(9, tenure("c"), 1, rig.now, TIMING.hard_ms, rig.settings.digest, tenure("b"))
    rig.hear("c", ask_for)
    assert rig.parts.voter.follows() == "c"
    assert rig.parts.voter.is_released(tenure("b"))


def test_an_ineligible_successor_does_not_campaign() -> None:
    """The reservation ends, and an ordinary election follows."""
    rig = standby()
    rig.hear("b", beacon("b"))
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "disk full"))
    start = len(rig.log)
    rig.hear("b", release("b", successor="a"))
    assert sent(rig.log[start:], Vote) == []


# --- failback


def better(rig: Rig, **said: Any) -> None:
    """Node b reports a higher priority than this node has."""
    rig.said_by["b"] = {"priority": 5, **said}


def failing_back(**changes: Any) -> Rig:
    """An escalated leader with failback."""
    given = settings(failback=True, members=members("abc", b={"priority": 5}), **changes)
    rig = Rig(given)
    rig.cut.add("b")
    rig.advance(3000)
    rig.cut.clear()
    assert rig.node.status()["phase"] == "escalated"
    better(rig)
    rig.advance(2 * BEACON_MS)
    return rig


SHORT = replace(TIMING, failback_delay_ns=2 * SECOND)


def test_failback_waits_until_a_better_node_was_eligible_for_the_delay() -> None:
    """Without a break."""
    rig = failing_back(timing=SHORT)
    rig.advance(1500)
    assert sent(rig.log, Transfer) == []
    better(rig, eligible=False)
    rig.advance(BEACON_MS)
    better(rig)
    rig.advance(BEACON_MS + 1700)
    assert sent(rig.log, Transfer) == []
    rig.advance(600)
    assert [peer for peer, _ in sent(rig.log, Transfer)] == ["b"]
    assert rig.parts.leadership is None


def test_without_failback_a_better_node_waits() -> None:
    rig = Rig(settings(timing=SHORT))
    better(rig, eligible=False)
    rig.advance(3000)
    better(rig)
    rig.advance(6000)
    assert sent(rig.log, Transfer) == []


def test_each_failed_attempt_doubles_the_delay_up_to_an_hour() -> None:
    """A node that is never ready must not be asked all the time."""
    rig = failing_back(timing=SHORT)
    rig.ready_reason = "hook is missing"
    times, asked = [], 0
    for _ in range(160):
        rig.advance(100)
        if len(sent(rig.log, Transfer)) > asked:
            asked += 1
            times.append(rig.now.boot_ns)
    gaps = [round((b - a) / SECOND) for a, b in pairwise(times)]
    assert gaps == [4, 8]
    handover = rig.parts.handover
    handover._failback_delay_ns = FAILBACK_DELAY_MAX_NS
    leadership = rig.parts.leadership
    assert leadership is not None
    handover._eligible_since_ns = {"b": 0}
    rig.now = rig.now._replace(boot_ns=rig.now.boot_ns)
    handover._eligible_since_ns["b"] = rig.now.boot_ns - FAILBACK_DELAY_MAX_NS
    assert handover.choose_failback(leadership, rig.now) == "b"
    assert handover._failback_delay_ns == FAILBACK_DELAY_MAX_NS


@pytest.mark.parametrize(("led_s", "delay_s"), [(5, 4), (90, 2)])
def test_a_node_that_soon_loses_leadership_again_waits_longer_for_failback(
    led_s: int, delay_s: int
) -> None:
    """Each attempt interrupts the service."""
    rig = failing_back(timing=SHORT)
    rig.advance(2000)
    assert rig.parts.leadership is None
    rig.unanswered.add(PreVote)  # b leads meanwhile
    rig.advance(1000 * led_s)
    rig.unanswered.clear()
    rig.cut.add("b")
    rig.advance(3000)
    assert phase(rig) == "escalated"
    rig.cut.clear()
    assert sent(rig.advance(1000 * delay_s - 100), Transfer) == []
    assert sent(rig.advance(500), Transfer)


# --- promises too short


def test_a_voter_that_refuses_for_its_timing_is_an_alarm_until_it_grants() -> None:
    """The cluster has one voter less in reserve. The text says what to do next."""
    rig = leader()
    rig.hear("c", Nack(8, leading=False, reason="promise"))
    assert "c supports no coordinator with a `hard` of" in alarms(rig)["PROMISE_REFUSED"]
    rig.advance(2 * BEACON_MS)
    assert "PROMISE_REFUSED" not in alarms(rig)


def test_the_alarm_about_a_refusing_voter_ends_when_the_voter_is_gone() -> None:
    """It may be off for days, and the timing is not the reason."""
    rig = leader()
    rig.cut.add("c")
    rig.hear("c", Nack(8, leading=False, reason="promise"))
    assert "PROMISE_REFUSED" in alarms(rig)
    rig.advance(REACH_MS + 2 * BEACON_MS)
    assert "PROMISE_REFUSED" not in alarms(rig)


def test_a_leader_whose_hard_bound_is_refused_hands_over_to_a_covered_node() -> None:
    """Voters have refused it with the reason `promise`."""
    rig = leader()
    rig.unanswered.add(Transfer)
    rig.hear("c", Nack(8, leading=False, reason="promise"))
    assert sent(rig.log, Transfer) == []
    rig.said_by["b"] = {"hard_ms": TIMING.hard_ms - 100}
    rig.advance(BEACON_MS)
    rig.hear("c", Nack(8, leading=False, reason="promise"))
    rig.hear("c", Nack(8, leading=False, reason="promise"))
    assert [peer for peer, _ in sent(rig.log, Transfer)] == ["b"]


def test_a_member_without_a_hello_gets_no_handover() -> None:
    """Its hard bound is unknown."""
    rig = leader()
    rig.parts.roster.forget_hellos()
    assert rig.parts.leadership is not None
    assert rig.parts.handover.target_covering_me(rig.parts.leadership, rig.now) is None


def test_no_handover_to_a_node_whose_hard_bound_is_not_covered_either() -> None:
    """The files of the other nodes may be wrong too."""
    rig = leader()
    rig.unanswered.add(Transfer)
    rig.said_by = {"b": {"hard_ms": TIMING.hard_ms - 1}, "c": {"promise_ms": covering_ms(900)}}
    rig.advance(BEACON_MS)
    rig.hear("c", Nack(8, leading=False, reason="promise"))
    assert sent(rig.log, Transfer) == []
    rig.said_by["b"] = {"hard_ms": 900}
    rig.advance(BEACON_MS)
    rig.hear("c", Nack(8, leading=False, reason="promise"))
    assert [peer for peer, _ in sent(rig.log, Transfer)] == ["b"]


def accepted_by_b(command: ev.Command) -> Rig:
    """A coordinator whose offer b has accepted. The voters have not stored their votes yet."""
    rig = leader()
    rig.said_by = {name: {"stored_for": ""} for name in "bc"}
    rig.advance(BEACON_MS)
    rig.step(ev.CommandReceived(1, command, "b"))
    assert (phase(rig), rig.node.hello().successor) == ("escalated", "b")
    return rig


def test_a_duplicate_acceptance_neither_cancels_nor_prolongs_the_handover() -> None:
    rig = accepted_by_b(ev.Command.SWITCHOVER)
    deadline_ns = rig.parts.handover.next_ns()
    rig.advance(100)
    rig.hear("b", Ready(tenure("a"), ok=True, reason=""))
    assert rig.parts.handover.next_ns() == deadline_ns
    assert replies(rig) == [(1, True, "handing over to b")]


@pytest.mark.parametrize(("command", "term"), [(ev.Command.SWITCHOVER, 10), (ev.Command.STOP, 8)])
def test_a_cancelled_handover_causes_a_reelection_unless_the_daemon_stops(command, term) -> None:
    rig = accepted_by_b(command)
    rig.hear("b", Ready(tenure("a"), ok=False, reason="no hook"))
    assert notes(rig, "transfer_refused") == [{"to": "b", "reason": "is not ready: no hook"}]
    assert rig.parts.store.term == term


@pytest.mark.parametrize("left_ns", [RELEASE_GAP_NS - 1, RELEASE_GAP_NS + 1])
def test_the_next_timer_is_the_earlier_of_a_repeated_release_and_a_new_offer(left_ns) -> None:
    rig = leader()
    ask(rig)
    offer = TransferOffer("c", Reason.of(ReasonCode.STOP), until_ns=rig.now.boot_ns + left_ns)
    rig.parts.handover.offer = offer
    assert rig.parts.handover.next_ns() == rig.now.boot_ns + min(left_ns, RELEASE_GAP_NS)
