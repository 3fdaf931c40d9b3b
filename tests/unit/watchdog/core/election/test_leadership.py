"""A tenure from the election to its end, and its re-election in place."""

from dataclasses import replace
from itertools import pairwise
from typing import Any

import pytest

from tests.unit.watchdog.core.rig import (
    VOTE_WAIT_MS,
    Rig,
    all_of,
    elected,
    leader,
    notes,
    phase,
    state,
    wait_until,
    won,
)
from tests.unit.watchdog.core.support import (
    BEACON_MS,
    PROMISE_MS,
    REPEAT_MS,
    SOFT_MS,
    TIMING,
    grant_to,
    hello,
    members,
    sent,
    settings,
)
from watchdog.child import packets
from watchdog.core import effects as fx
from watchdog.core import events as ev
from watchdog.core.election.guardian_state import LeaseRound
from watchdog.core.election.leadership import PROBE_GRACE_NS, LeadershipPhase
from watchdog.core.election.stable_store import WRITE_TIMEOUT_NS
from watchdog.core.messages import Beacon, Nack, PreVote, Release, Vote
from watchdog.timing.instant import MS

# --- winning and going on


def test_the_first_beacon_follows_the_victory_immediately() -> None:
    """The lease needs its grants."""
    rig = Rig()
    rig.advance(PROMISE_MS + 100)
    effects = [e for e in rig.log if isinstance(e, fx.Send)]
    kinds = [type(e.message) for e in effects if isinstance(e.message, Vote | Beacon)]
    assert kinds == [Vote, Vote, Beacon, Beacon]
    assert state(rig) == "COORDINATOR"


def test_epoch_is_the_term_in_which_the_tenure_began() -> None:
    """Hooks get it as their fencing token."""
    rig = leader()
    (escalate,) = all_of(rig.log, packets.Escalate)
    assert escalate.epoch == rig.node.status()["term"] == rig.node.status()["epoch"] == 8
    assert notes(rig, "escalated") == [{"epoch": "8", "term": "8"}]


def test_there_is_no_escalation_without_a_beacon_quorum_in_this_tenure() -> None:
    """Votes alone are not enough."""
    rig = Rig()
    rig.unanswered.add(Beacon)
    elected(rig)
    wait_until(rig, won(rig), VOTE_WAIT_MS - 1)
    assert phase(rig) == "elected"
    assert all_of(rig.log, packets.Escalate) == []


@pytest.mark.parametrize("left_ms", [TIMING.min_left_ns / MS, TIMING.min_left_ns / MS - 1])
def test_min_left_is_exact(left_ms: float) -> None:
    """One ms less is too little."""
    rig = Rig(settings(timing=replace(TIMING, vote_wait_ns=5_000 * MS)))
    rig.unanswered.add(Beacon)
    elected(rig)
    leadership = rig.parts.leadership
    assert leadership is not None
    beacon = sent(rig.log, Beacon)[0][1]
    rig.mute.add(packets.OpenRound)
    wait_until(rig, beacon.sent, SOFT_MS - left_ms)
    rig.hear("b", grant_to(beacon, "b"))
    assert bool(all_of(rig.log, packets.Escalate)) is (left_ms >= TIMING.min_left_ns / MS)


@pytest.mark.parametrize("lack", ["guardian", "health", "probe"])
def test_there_is_no_escalation_while_a_precondition_is_unmet(lack: str) -> None:
    """The guardian must be off, the node healthy, and the VIP unanswered."""
    rig = Rig(settings(has_vip=lack == "probe"))
    rig.unanswered.add(Beacon)
    elected(rig, packets.ProbeVip)
    if lack == "guardian":
        rig.parts.guardian.is_off = False
    elif lack == "health":
        rig.parts.eligibility._penalty_until_ns = rig.now.boot_ns + 10**10
    beacon = sent(rig.log, Beacon)[0][1]
    rig.hear("b", grant_to(beacon, "b"))
    assert phase(rig) == "elected"
    assert all_of(rig.log, packets.Escalate) == []


def test_an_escalation_timeout_causes_resignation_and_a_penalty() -> None:
    """The guardian has vote_wait after the victory, and the time for a write, to escalate."""
    rig = elected(Rig(), packets.Escalate)
    assert phase(rig) == "escalating"
    rig.unanswered.add(PreVote)
    wait_until(rig, won(rig), VOTE_WAIT_MS + WRITE_TIMEOUT_NS / MS - 1)
    assert phase(rig) == "escalating"
    rig.advance(1)
    assert [note["reason"] for note in notes(rig, "resigns")] == ["not_escalated"]
    assert rig.node.status()["unfit"] == "its last escalation failed"
    assert sent(rig.log, Release)


def test_a_refused_escalation_is_tried_again_at_the_next_grant() -> None:
    """OFF(n) is the refusal."""
    rig = elected(Rig(), packets.Escalate)
    (first,) = all_of(rig.log, packets.Escalate)
    rig.step(packets.Off(first.n))
    assert phase(rig) == "elected"
    rig.mute.clear()
    rig.advance(BEACON_MS)
    assert phase(rig) == "escalated"
    assert len(all_of(rig.log, packets.Escalate)) == 2


def test_a_refused_escalation_is_not_repeated_with_the_same_round() -> None:
    """Its ticket has expired, and so would that of the next round meanwhile."""
    rig = elected(Rig(), packets.Escalate)
    rig.unanswered.add(Beacon)
    (first,) = all_of(rig.log, packets.Escalate)
    rig.step(packets.Off(first.n))
    rig.advance(BEACON_MS)
    assert all_of(rig.log, packets.Escalate) == [first]


def test_a_round_that_was_granted_meanwhile_is_tried_immediately() -> None:
    """Its ticket is still valid, but not until the next round."""
    rig = elected(Rig(), packets.Escalate)
    (first,) = all_of(rig.log, packets.Escalate)
    rig.advance(BEACON_MS)
    (second,) = all_of(rig.step(packets.Off(first.n)), packets.Escalate)
    assert second.round > first.round


def test_a_stale_off_does_not_answer_an_escalation() -> None:
    """The guardian sent it before it read the ESCALATE."""
    rig = elected(Rig(), packets.Escalate)
    (escalate,) = all_of(rig.log, packets.Escalate)
    rig.step(packets.Off(escalate.n - 1))
    assert phase(rig) == "escalating"
    assert not rig.parts.guardian.is_off


def test_an_unsolicited_off_makes_the_leader_resign_with_release() -> None:
    """The guardian went off by itself."""
    rig = leader()
    start = len(rig.log)
    rig.step(packets.Off(rig.parts.guardian._n))
    assert notes(rig, "resigns")[-1]["reason"] == "guardian_went_off"
    assert {peer for peer, _ in sent(rig.log[start:], Release)} == {"b", "c"}
    assert rig.parts.leadership is None


def test_the_guardians_reason_reaches_every_node() -> None:
    """An operator may ask any node why the VIP moved."""
    rig = leader()
    start = len(rig.log)
    rig.step(packets.Off(rig.parts.guardian._n, "gate_shut; it woke 300 ms late"))
    reason = "guardian_went_off: gate_shut; it woke 300 ms late"
    assert {release.reason for _, release in sent(rig.log[start:], Release)} == {reason}


# --- rounds and the lease


def test_a_round_goes_out_every_beacon_interval() -> None:
    rig = leader()
    start = len(rig.log)
    rig.advance(5 * BEACON_MS)
    rounds = [m.round for peer, m in sent(rig.log[start:], Beacon) if peer == "b"]
    assert len(rounds) == 5
    assert rounds == sorted(set(rounds))


def test_a_round_without_a_quorum_is_followed_by_new_ones_until_one_is_granted() -> None:
    """Each is a new round, so the lease counts from its own sending."""
    rig = leader()
    rig.unanswered.add(Beacon)
    start = len(rig.log)
    rig.advance(BEACON_MS)
    rounds = [m for peer, m in sent(rig.log[start:], Beacon) if peer == "b"]
    gaps = [later.sent.boot_ns - m.sent.boot_ns for m, later in pairwise(rounds)]
    assert len(gaps) >= 2
    assert {round(gap / MS) for gap in gaps} == {REPEAT_MS}
    assert len({m.round for m in rounds}) == len(rounds)
    rig.unanswered.clear()
    rig.advance(REPEAT_MS + 1)
    start = len(rig.log)
    rig.advance(2 * BEACON_MS)
    assert len({m.round for _, m in sent(rig.log[start:], Beacon)}) == 2, "back to the usual pace"


def test_vips_are_announced_again_when_a_connection_is_back() -> None:
    """The part of the network that was cut off does not know where the VIPs are."""
    rig = leader()
    assert packets.Reannounce() in rig.step(ev.LinkOpened("b"))
    follower = Rig()
    assert packets.Reannounce() not in follower.step(ev.LinkOpened("b"))


def test_a_slow_guardian_delays_rounds_and_never_doubles_them() -> None:
    """Its late answer must still belong to the newest request."""
    rig = leader()
    rig.mute.add(packets.OpenRound)
    rig.advance(2.5 * BEACON_MS)
    asked = all_of(rig.log, packets.OpenRound)[-1]
    start = len(rig.log)
    rig.step(packets.RoundOpened(asked.no, asked.round))
    assert len(sent(rig.log[start:], Beacon)) == 2


def test_each_move_of_the_lease_extends_the_deadline() -> None:
    """The guardian gets the round from which the lease counts."""
    rig = leader()
    start = len(rig.log)
    rig.advance(3 * BEACON_MS)
    extends = all_of(rig.log[start:], packets.Extend)
    beacons = {m.round: m.sent for _, m in sent(rig.log, Beacon)}
    assert len(extends) == 3
    assert all(beacons[e.round] == e.s and e.epoch == 8 for e in extends)


def test_a_node_that_is_a_quorum_alone_extends_after_each_round() -> None:
    """It needs no GRANT."""
    rig = Rig(settings(names="ab", members=members("ab", a={"weight": 3}, b={"weight": 2})))
    rig.cut.add("b")
    rig.advance(3000)
    assert phase(rig) == "escalated"
    start = len(rig.log)
    rig.advance(3 * BEACON_MS)
    assert len(all_of(rig.log[start:], packets.Extend)) == 3


def test_a_lost_lease_gives_up_at_soft_and_releases_when_off() -> None:
    """The RELEASE must wait for OFF."""
    rig = leader()
    rig.advance(0.1)
    leadership = rig.parts.leadership
    assert leadership is not None
    assert leadership.lease.start is not None
    rig.cut = {"b", "c"}
    rig.mute.add(packets.Deescalate)
    left_ms = leadership.lease.left_ns(rig.now) / MS
    rig.advance(left_ms - 1)
    assert phase(rig) == "escalated"
    start = len(rig.log)
    rig.advance(1)
    (off,) = all_of(rig.log[start:], packets.Deescalate)
    assert phase(rig) == "resigning"
    assert state(rig) == "COORDINATOR"
    assert sent(rig.log[start:], Release) == []
    rig.step(packets.Off(off.n))
    assert len(sent(rig.log[start:], Release)) == 2
    assert state(rig) == "WAITING_FOR_QUORUM"


def test_a_resigning_leader_counts_nothing_any_more() -> None:
    """A late grant must not keep it on."""
    rig = leader()
    beacon = sent(rig.log, Beacon)[-1][1]
    rig.mute.update({packets.Deescalate, packets.OpenRound})
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "test"))
    assert phase(rig) == "resigning"
    start = len(rig.log)
    rig.hear("c", grant_to(beacon, "c"))
    rig.step(packets.RoundOpened(beacon.tenure.no, beacon.round + 1))
    rig.advance(50)
    assert all_of(rig.log[start:], packets.Extend) == []
    assert sent(rig.log[start:], Beacon) == []
    leadership = rig.parts.leadership
    assert leadership is not None
    assert leadership.phase is LeadershipPhase.RESIGNING
    assert leadership.reason_to_resign(rig.now) is None


def test_a_leader_whose_guardian_is_silent_for_soft_sends_no_release() -> None:
    """It is unknown whether anything is off."""
    rig = leader()
    rig.mute.update({packets.Extend, packets.OpenRound, packets.Deescalate})
    start, asked = len(rig.log), rig.now
    rig.parts.guardian.asked(asked)
    rig.advance(600)
    lease = rig.parts.leadership.lease if rig.parts.leadership else None
    assert lease is not None
    lease.start = LeaseRound(999, rig.now)  # otherwise the lease would end first
    wait_until(rig, asked, SOFT_MS - 1)
    assert phase(rig) == "escalated"
    rig.advance(1)
    assert notes(rig, "resigns")[-1]["reason"] == "guardian_silent"
    assert len(all_of(rig.log[start:], packets.Deescalate)) == 1
    assert sent(rig.log[start:], Release) == []
    assert rig.parts.leadership is None
    assert state(rig) == "LOADING"


def test_a_tenure_ends_after_hard_if_the_guardian_does_not_deescalate() -> None:
    """The node must neither wait forever nor say that it is off."""
    rig = leader()
    rig.mute.update({packets.Deescalate, packets.OpenRound})
    rig.parts.guardian.answered()
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "x"))
    rig.advance(TIMING.hard_ns / MS - 1)
    assert phase(rig) == "resigning"
    rig.advance(1)
    assert rig.parts.leadership is None
    assert "GUARDIAN_SILENT" in dict(rig.node.status()["alarms"])
    assert sent(rig.log, Release) == []
    rig.step(packets.Off(rig.parts.guardian._n))
    assert "GUARDIAN_SILENT" not in dict(rig.node.status()["alarms"])


# --- the VIP probe


def test_an_escalation_has_more_time_while_another_machine_has_the_vip() -> None:
    """After vote_wait + 2 s, two long probes have decided."""
    rig = Rig(settings(has_vip=True))
    rig.vip_answered = True
    elected(rig, packets.ProbeVip)
    rig.parts.probe.finished(rig.parts.probe._rid, answered=True, detail="x")
    leadership = rig.parts.leadership
    assert leadership is not None
    rig.mute.add(packets.ProbeVip)
    rig.unanswered.add(PreVote)
    wait_until(rig, won(rig), VOTE_WAIT_MS + PROBE_GRACE_NS / MS - 1)
    assert phase(rig) == "elected"
    rig.advance(1)
    assert notes(rig, "resigns")[-1]["reason"] == "not_escalated"


# --- answers that come too late


def test_answers_that_come_in_another_phase_change_nothing() -> None:
    """Each answer is for one phase."""
    rig = leader()
    leadership = rig.parts.leadership
    assert leadership is not None
    leadership.refused(rig.now)
    leadership.escalated(rig.now)
    assert phase(rig) == "escalated"
    assert len(notes(rig, "escalated")) == 1


def test_a_resigning_leader_acts_on_no_lease() -> None:
    """The same for a leader whose lease is over."""
    rig = leader()
    leadership = rig.parts.leadership
    assert leadership is not None
    rig.parts.out.drain()
    leadership.act_on_lease(rig.now._replace(boot_ns=rig.now.boot_ns + TIMING.soft_ns))
    leadership.phase = LeadershipPhase.RESIGNING
    leadership.act_on_lease(rig.now)
    assert rig.parts.out.drain() == ()


def test_a_leader_without_a_lease_yet_has_a_next_step() -> None:
    """Its escalation has a time limit in any case."""
    rig = Rig()
    rig.unanswered.add(Beacon)
    elected(rig)
    leadership = rig.parts.leadership
    assert leadership is not None
    leadership.lease.start = None
    assert leadership.next_ns(rig.now) <= won(rig).boot_ns + TIMING.vote_wait_ns


# --- re-election in place


def reelection(rig: Rig, *, by: str = "b", term: int = 20, **changes: Any) -> list[fx.Effect]:
    """A member that is stuck in a higher term refuses a beacon."""
    nack = replace(Nack(term, leading=False, reason="term"), **changes)
    return rig.hear(by, nack)


def test_a_member_stuck_in_a_higher_term_rejoins_by_reelection_without_an_outage() -> None:
    """Tenure and epoch stay the same, only the term is new."""
    rig = leader()
    tenure = sent(rig.log, Beacon)[-1][1].tenure
    start = len(rig.log)
    reelection(rig)
    votes = sent(rig.log[start:], Vote)
    assert [(peer, v.term, v.tenure) for peer, v in votes] == [("b", 21, tenure), ("c", 21, tenure)]
    rig.advance(BEACON_MS)
    beacon = sent(rig.log, Beacon)[-1][1]
    assert (beacon.term, beacon.epoch, beacon.tenure) == (21, 8, tenure)
    assert all_of(rig.log[start:], packets.Deescalate) == []
    assert phase(rig) == "escalated"
    assert notes(rig, "reelected") == [{"term": "21", "was": "8", "epoch": "8"}]


def test_the_old_term_stays_valid_until_the_new_one_has_a_quorum() -> None:
    """Otherwise a lost vote would cost leadership."""
    rig = leader()
    rig.unanswered.add(Vote)
    reelection(rig)
    rig.advance(2 * BEACON_MS)
    assert sent(rig.log, Beacon)[-1][1].term == 8
    asked = [peer for peer, v in sent(rig.log, Vote) if v.term == 21]
    assert len(asked) >= 4
    assert phase(rig) == "escalated"


def test_its_vote_is_asked_for_only_when_durable() -> None:
    """As for any other VOTE."""
    rig = leader()
    rig.mute.add(fx.Save)
    start = len(rig.log)
    reelection(rig)
    rig.advance(BEACON_MS)
    assert sent(rig.log[start:], Vote) == []
    save = all_of(rig.log[start:], fx.Save)[-1]
    rig.step(ev.Saved(save.ticket))
    assert {v.term for _, v in sent(rig.log[start:], Vote)} == {21}


@pytest.mark.parametrize(
    ("what", "change"),
    [
        ("a term that is not higher", {"term": 8}),
        ("another list", {"reason": "members"}),
    ],
)
def test_a_nack_that_needs_no_reelection_is_ignored(what: str, change: dict[str, Any]) -> None:
    """Its reason is `members`, or its term is not higher."""
    rig = leader()
    reelection(rig, **change)
    assert rig.parts.store.term == 8, what


def test_a_nack_that_names_the_own_pending_term_is_ignored() -> None:
    """The voter got this term from this very leader."""
    rig = leader()
    rig.unanswered.add(Vote)
    reelection(rig)
    rig.advance(SOFT_MS + 10)
    reelection(rig, by="c", term=21)
    assert rig.parts.store.term == 21


def test_reelections_come_at_most_once_per_soft() -> None:
    """Otherwise two stuck members could drive the term up without end."""
    rig = leader()
    reelection(rig)
    reelection(rig, by="c", term=30)
    assert rig.parts.store.term == 21
    rig.advance(SOFT_MS)
    reelection(rig, by="c", term=30)
    assert rig.parts.store.term == 31


def test_there_is_no_reelection_without_a_live_lease() -> None:
    """A leader without a lease must resign."""
    rig = leader()
    leadership = rig.parts.leadership
    assert leadership is not None
    leadership.reelect(Nack(20, leading=False, reason="term"), rig.now)
    assert rig.parts.store.term == 21
    rig = leader()
    leadership = rig.parts.leadership
    assert leadership is not None
    rig.cut = {"b", "c"}
    late = rig.now._replace(boot_ns=rig.now.boot_ns + TIMING.soft_ns)
    leadership.reelect(Nack(20, leading=False, reason="term"), late)
    assert rig.parts.store.term == 8


def test_a_grant_of_a_vote_renews_the_lease_too() -> None:
    """Votes and beacons of a tenure share one sequence of rounds."""
    rig = leader()
    rig.unanswered.add(Beacon)
    reelection(rig)
    start = len(rig.log)
    rig.advance(BEACON_MS)
    rig.hear("b", hello("b"))
    assert phase(rig) == "escalated"
    assert rig.parts.leadership is not None
    assert rig.parts.leadership.term == 21
    assert start


def test_only_peers_that_have_not_voted_are_asked_again() -> None:
    """Each time in a new round."""
    given = settings(names="abcde", members=members("abcde"))
    rig = Rig(given)
    rig.advance(3000)
    assert phase(rig) == "escalated"
    rig.unanswered.add(Vote)
    reelection(rig)
    rig.advance(10)
    asked = {peer: v for peer, v in sent(rig.log, Vote) if v.term == 21}
    rig.hear("b", grant_to(asked["b"], "b"))
    assert rig.parts.leadership is not None
    assert rig.parts.leadership.term == 8
    start = len(rig.log)
    rig.advance(BEACON_MS)
    assert [peer for peer, _ in sent(rig.log[start:], Vote)] == ["c", "d", "e"]
    rig.hear("c", grant_to(asked["c"], "c"))
    assert rig.parts.leadership.term == 21


def test_the_vote_of_a_removed_member_does_not_count_for_a_reelection() -> None:
    """A new member could reuse its name."""
    rig = leader(settings(names="abcde"))
    rig.unanswered.add(Vote)
    reelection(rig)
    rig.advance(10)
    asked = {peer: v for peer, v in sent(rig.log, Vote) if v.term == 21}
    rig.hear("b", grant_to(asked["b"], "b"))
    rig.parts.leadership.forget("b")
    rig.hear("c", grant_to(asked["c"], "c"))
    assert rig.parts.leadership.term == 8
    rig.hear("d", grant_to(asked["d"], "d"))
    assert rig.parts.leadership.term == 21
