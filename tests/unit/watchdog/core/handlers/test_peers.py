"""What a node does with each message of a peer."""

from dataclasses import replace
from typing import Any

import pytest

from tests.unit.watchdog.core.rig import Rig, all_of, leader, standby, state
from tests.unit.watchdog.core.support import (
    BEACON_MS,
    OTHER_DIGEST,
    PROMISE_MS,
    TIMING,
    beacon,
    grant_to,
    hello,
    inc_of,
    pre_vote,
    record,
    release,
    sent,
    state_reply,
    tenure,
    vote,
)
from watchdog.child import packets
from watchdog.conditions.alarms import AlarmName
from watchdog.core import effects as fx
from watchdog.core import events as ev
from watchdog.core.handlers.peers import PLAUSIBLE_MAX
from watchdog.core.messages import (
    GONE_NO,
    CheckReply,
    CheckRequest,
    Grant,
    HistoryReply,
    HistoryRequest,
    Message,
    Nack,
    PreVote,
    PreVoteReply,
    Release,
    ResignRequest,
    StateReply,
    StateRequest,
    Tenure,
    Transfer,
    Vote,
)
from watchdog.timing.instant import MS
from watchdog.wire import codec


def grants(effects: list[fx.Effect]) -> list[tuple[str, int, int, bool]]:
    """(peer, term, round, is_vote) of every GRANT."""
    return [(peer, g.term, g.round, g.is_vote) for peer, g in sent(effects, Grant)]


def nacks(effects: list[fx.Effect]) -> list[tuple[str, str]]:
    """(peer, reason) of every NACK."""
    return [(peer, n.reason) for peer, n in sent(effects, Nack)]


def save_now(rig: Rig) -> list[fx.Effect]:
    """Finish the write in flight."""
    return rig.step(ev.Saved(all_of(rig.log, fx.Save)[-1].ticket))


# --- which messages are accepted


@pytest.mark.parametrize(
    "message",
    [vote("b"), beacon("b"), pre_vote("b"), StateRequest(1, 0)],
    ids=lambda m: type(m).__name__,
)
def test_a_message_of_a_process_that_is_not_current_is_ignored(message: Message) -> None:
    """Its incarnation is not that of the latest HELLO."""
    rig = standby()
    rig.hear("b", hello("b", life=1), life=1)
    assert rig.hear("b", message) == []


def test_a_message_before_any_hello_is_ignored() -> None:
    rig = Rig()
    assert rig.hear("b", beacon("b")) == []


def test_a_node_that_is_not_a_member_is_ignored() -> None:
    """It is in the file, but not yet in the stored list of members."""
    rig = standby()
    assert rig.hear("x", hello("x")) == []
    assert rig.hear("x", beacon("x")) == []


def test_any_message_is_a_sign_of_life() -> None:
    rig = standby()
    rig.cut.add("b")
    rig.advance(TIMING.reach_ns / MS - 20)
    rig.hear("b", StateRequest(1, 0))
    rig.advance(40)
    assert rig.parts.roster.is_reachable("b", rig.now)


@pytest.mark.parametrize("message", [vote("c"), beacon("c"), pre_vote("c"), release("c")])
def test_a_message_about_the_tenure_of_another_node_is_ignored(message: Message) -> None:
    """The sender must be the node of the tenure."""
    rig = standby()
    rig.hear("c", beacon("c", number=1))
    if isinstance(message, Release):
        rig.hear("b", message)
        assert rig.parts.voter.promise is not None
    else:
        assert rig.hear("b", message) == []


# --- VOTE


def test_a_vote_is_granted_only_when_it_is_durable() -> None:
    """Otherwise the node could vote a second time after a restart."""
    rig = standby()
    rig.mute.add(fx.Save)
    effects = rig.hear("b", vote("b"))
    assert grants(effects) == []
    (save,) = all_of(effects, fx.Save)
    assert (save.record.term, save.record.voted_for) == (8, "b")
    assert rig.parts.voter.follows() == "b"
    assert grants(save_now(rig)) == [("b", 8, 1, True)]


def test_the_promise_stands_while_the_vote_waits_for_the_disk() -> None:
    """A second request must not see the state from before the first."""
    rig = standby()
    rig.mute.add(fx.Save)
    rig.hear("b", vote("b"))
    assert grants(rig.hear("c", vote("c", term=9))) == []
    assert grants(save_now(rig)) == [("b", 8, 1, True)]


def test_a_candidate_that_cannot_hear_of_an_unconfirmed_stop_gets_no_vote_until_it_ends() -> None:
    """It would start a service that may still run on the other node."""
    rig = standby()
    rig.hear("b", hello("b", unreachable=("c",)))
    rig.hear("c", hello("c", unstopped=True))
    assert grants(rig.hear("b", vote("b"))) == []
    assert rig.node.status()["term"] == 7
    rig.hear("c", hello("c"))
    assert grants(rig.hear("b", vote("b"))) == [("b", 8, 1, True)]


def test_a_vote_and_a_beacon_of_one_round_wait_together() -> None:
    """A re-election in place asks for both immediately, and needs both answers."""
    rig = standby()
    rig.hear("b", vote("b"))
    rig.mute.add(fx.Save)
    rig.hear("b", vote("b", term=21, round=2))
    effects = rig.hear("b", beacon("b", round=2))
    assert sorted(grants(effects) + grants(save_now(rig))) == [
        ("b", 8, 2, False),
        ("b", 21, 2, True),
    ]


def test_a_grant_whose_promise_ended_meanwhile_is_not_sent() -> None:
    """A grant relies on its promise."""
    rig = standby()
    rig.mute.add(fx.Save)
    rig.hear("b", vote("b"))
    rig.hear("b", release("b"))
    assert grants(save_now(rig)) == []


def test_a_grant_whose_term_was_left_meanwhile_is_not_sent() -> None:
    """A vote of an older term is worth nothing."""
    rig = standby()
    rig.mute.add(fx.Save)
    rig.hear("b", vote("b"))
    rig.parts.store.adopt(20)
    assert grants(save_now(rig)) == []


def test_a_copy_of_the_round_granted_last_is_answered_again() -> None:
    """With the same GRANT. The promise does not get longer."""
    rig = standby()
    first = grants(rig.hear("b", vote("b")))
    promise = rig.parts.voter.promise
    assert promise is not None
    since = promise.since
    rig.advance(30)
    assert grants(rig.hear("b", vote("b"))) == first == [("b", 8, 1, True)]
    assert rig.parts.voter.promise is not None
    assert rig.parts.voter.promise.since == since
    rig.advance(PROMISE_MS)
    assert grants(rig.hear("b", vote("b"))) == []


def test_a_refused_vote_gets_no_answer() -> None:
    """Only a BEACON gets a NACK."""
    rig = standby()
    rig.hear("b", vote("b"))
    assert [e for e in rig.hear("c", vote("c", term=9)) if isinstance(e, fx.Send)] == []


def test_a_vote_for_another_node_ends_the_pre_vote_of_this_one() -> None:
    """This node has promised another one."""
    rig = standby()
    rig.parts.candidacy.ask_pre_votes(rig.now)
    rig.hear("b", vote("b"))
    assert rig.parts.candidacy.poll is None


def test_a_leader_does_not_vote() -> None:
    """It has promised itself."""
    rig = leader()
    assert rig.hear("b", vote("b", term=99)) == []
    assert rig.hear("b", pre_vote("b", next_term=99)) == []


def test_the_term_of_a_refused_request_is_never_adopted() -> None:
    """So a node that comes back does not disturb the others."""
    rig = standby()
    rig.hear("b", vote("b"))
    rig.hear("c", vote("c", term=99))
    rig.hear("c", pre_vote("c", next_term=99))
    rig.hear("c", hello("c", term=99))
    rig.hear("c", beacon("c", term=99))
    assert rig.parts.store.term == 8


# --- BEACON


def test_a_beacon_of_the_same_term_is_granted_immediately() -> None:
    """A renewal needs no write."""
    rig = standby()
    rig.hear("b", beacon("b", term=7))
    rig.mute.add(fx.Save)
    effects = rig.hear("b", beacon("b", term=7, number=3))
    assert grants(effects) == [("b", 7, 3, False)]
    assert all_of(effects, fx.Save) == []


def test_the_first_beacon_of_a_higher_term_is_granted_when_that_is_durable() -> None:
    """The record has the new term, and no vote."""
    rig = standby()
    rig.mute.add(fx.Save)
    effects = rig.hear("b", beacon("b", term=9))
    assert grants(effects) == []
    (save,) = all_of(effects, fx.Save)
    assert (save.record.term, save.record.voted_for) == (9, None)
    assert grants(rig.hear("b", beacon("b", term=9, number=3))) == []
    assert grants(save_now(rig)) == [("b", 9, 3, False)]


def test_the_first_grant_with_a_longer_promise_waits_for_the_disk() -> None:
    """The next process must know how long to sit out."""
    rig = Rig(loaded=replace(record(), max_promise_ms=10))
    rig.mute.add(fx.Save)
    rig.hear("b", hello("b"))
    effects = rig.hear("b", beacon("b", term=7))
    assert grants(effects) == []
    assert all_of(effects, fx.Save)[0].record.max_promise_ms == TIMING.promise_ms
    assert grants(save_now(rig)) == [("b", 7, 2, False)]


def test_a_copy_of_a_beacon_is_answered_again() -> None:
    """A beacon may arrive by UDP and by TCP."""
    rig = standby()
    once = grants(rig.hear("b", beacon("b")))
    assert once == grants(rig.hear("b", beacon("b"))) == [("b", 8, 2, False)]


def test_a_connection_that_comes_back_revives_no_released_tenure() -> None:
    """An old BEACON after its RELEASE would otherwise cost the others a whole promise."""
    rig = standby()
    rig.hear("b", beacon("b", number=2))
    rig.hear("b", release("b"))
    rig.step(ev.LinkClosed("b", inc_of("b"), "reset"))
    rig.step(ev.LinkOpened("b"))
    effects = rig.hear("b", beacon("b", number=3))
    assert (grants(effects), nacks(effects)) == ([], [("b", "promised")])
    assert rig.parts.voter.promise is None


def test_a_connection_that_comes_back_leaves_the_promise_as_it_was() -> None:
    """An older round of the holder does not renew it, and no other node gets it."""
    rig = standby()
    rig.hear("b", beacon("b", number=3))
    held = rig.parts.voter.promise
    for peer in ("b", "c"):
        rig.step(ev.LinkClosed(peer, inc_of(peer), "reset"))
        rig.step(ev.LinkOpened(peer))
    assert grants(rig.hear("b", beacon("b", number=2))) == []
    assert grants(rig.hear("c", vote("c", term=9))) == []
    assert rig.parts.voter.promise is held


def test_a_refused_beacon_gets_a_nack_with_the_voters_term_and_the_reason() -> None:
    """So the leader learns of a higher term."""
    rig = standby()
    effects = rig.hear("b", beacon("b", term=6))
    assert sent(effects, Nack) == [("b", Nack(7, leading=False, reason="term"))]


def test_a_granted_beacon_ends_the_pre_vote_of_this_node() -> None:
    rig = standby()
    rig.parts.candidacy.ask_pre_votes(rig.now)
    rig.hear("b", beacon("b"))
    assert rig.parts.candidacy.poll is None
    assert rig.node.status()["phase"] == "following"


def test_a_beacon_is_granted_by_a_node_that_is_loading() -> None:
    """With intact state, the sit-out prevents only votes."""
    rig = Rig()
    rig.hear("b", hello("b"))
    assert grants(rig.hear("b", beacon("b", term=7))) == [("b", 7, 2, False)]
    assert grants(rig.hear("b", vote("b", term=9, number=3))) == []
    assert state(rig) == "LOADING"


def test_a_blank_node_grants_no_beacon() -> None:
    """An amnesiac node grants nothing at all."""
    rig = Rig(amnesiac=True)
    rig.hear("b", hello("b"))
    assert nacks(rig.hear("b", beacon("b"))) == [("b", "promised")]


def test_a_node_without_quorum_follows_a_beacon() -> None:
    """The grant takes it from WAITING_FOR_QUORUM to STANDBY."""
    rig = Rig()
    rig.cut.update("bc")
    rig.advance(2000)
    assert state(rig) == "WAITING_FOR_QUORUM"
    rig.hear("b", hello("b", quorum_connected=False))
    rig.parts.roster.peers["c"].heard_ns = None
    rig.hear("b", beacon("b"))
    assert state(rig) == "STANDBY"


def test_a_grant_is_withheld_while_a_quorum_calls_the_leader_dead() -> None:
    """There is no NACK: the leader is asked to resign."""
    rig = standby()
    rig.hear("b", beacon("b"))
    rig.step(ev.LifecheckReported("b", ev.Verdict.DEAD, "test"))
    rig.hear("c", hello("c", verdicts=("b",)))
    effects = rig.hear("b", beacon("b", number=3))
    assert grants(effects) == []
    assert nacks(effects) == []
    assert [peer for peer, r in sent(effects, ResignRequest) if r.by_verdict] == ["b"]
    assert rig.parts.voter.follows() == "b"


# --- the rest


def test_a_pre_vote_reply_counts_only_while_this_node_may_stand() -> None:
    """It may have promised another node since the request."""
    rig = standby()
    rig.parts.candidacy.ask_pre_votes(rig.now)
    pre = rig.parts.candidacy.pre
    assert pre is not None
    rig.parts.eligibility.start_penalty(rig.now)
    effects = rig.hear("b", PreVoteReply(pre.rid, ok=True, term=7, reason="", retry_ms=0))
    assert sent(effects, Vote) == []
    assert rig.parts.candidacy.ballot is None


def test_a_leader_ignores_late_pre_vote_replies() -> None:
    assert leader().hear("b", PreVoteReply(1, ok=False, term=99, reason="", retry_ms=0)) == []


def test_an_unexpected_grant_is_ignored() -> None:
    rig = standby()
    assert rig.hear("b", grant_to(vote("a"), "b")) == []


def test_an_exit_release_counts_although_its_process_is_not_current() -> None:
    """It can only name an incarnation that has exited."""
    rig = standby()
    rig.hear("b", beacon("b"))
    rig.hear("b", hello("b", life=1), life=1)
    assert rig.parts.voter.follows() == "b"
    gone = Release(Tenure("b", inc_of("b"), GONE_NO), 0, None, gone=True)
    rig.hear("b", gone)
    assert rig.parts.voter.promise is None


def test_the_reservation_ends_when_the_successor_becomes_ineligible() -> None:
    """The named successor cannot take over."""
    rig = standby()
    rig.hear("b", release("b", successor="c"))
    assert rig.parts.voter.reserve is not None
    rig.hear("c", hello("c", eligible=False))
    assert rig.parts.voter.reserve is None


def test_alarms_of_a_peer_are_logged_when_they_change() -> None:
    """So the log of one node shows the whole cluster."""
    rig = standby()
    for alarms in (("X",), ("X",), ("X", "Y"), ()):
        rig.hear("b", hello("b", alarms=alarms))
    noted = [
        dict(n.fields)["alarms"] for n in all_of(rig.log, fx.LogEvent) if n.name == "peer_alarms"
    ]
    assert noted == ["X", "X,Y"]


def test_a_hello_of_another_list_changes_nothing_else() -> None:
    rig = standby()
    rig.hear("b", release("b", successor="c"))
    rig.hear("c", hello("c", eligible=False, digest=OTHER_DIGEST))
    assert rig.parts.voter.reserve is not None


def test_a_state_request_is_answered() -> None:
    """In every state but network trouble."""
    rig = standby()
    ((peer, reply),) = sent(rig.hear("b", StateRequest(9, 0)), StateReply)
    assert (peer, reply.rid, reply.term) == ("b", 9, 7)


def test_in_network_trouble_only_releases_and_hellos_are_processed() -> None:
    """They stay true after the trouble."""
    rig = standby()
    rig.hear("b", beacon("b"))
    rig.step(ev.UplinkChanged(up=False, why="carrier lost"))
    rig.advance(TIMING.reach_ns / MS)
    assert state(rig) == "IN_NW_TROUBLE"
    assert rig.hear("b", beacon("b", number=9)) == []
    rig.hear("b", release("b"))
    assert rig.parts.voter.promise is None
    rig.hear("b", hello("b", life=1), life=1)
    assert rig.parts.roster.current_inc("b") == inc_of("b", 1)


def test_a_hello_is_handled_before_the_other_messages() -> None:
    """`_dispatch` gets it only by mistake, and ignores it."""
    rig = standby()
    rig.node._peer_handler._dispatch("b", hello("b", eligible=False), rig.now)
    assert rig.parts.roster.is_candidate("b", rig.now)


# --- two leaders


def meet(rig: Rig, term: int, **changes: Any) -> list[fx.Effect]:
    """A beacon of b arrives at this leader."""
    return rig.hear("b", beacon("b", term=term, **changes))


def test_a_leader_with_a_lower_term_gets_a_nack() -> None:
    """The leader with the higher term answers NACK."""
    rig = leader()
    effects = meet(rig, 7)
    assert sent(effects, Nack) == [("b", Nack(8, leading=True, reason="term"))]
    assert rig.node.status()["phase"] == "escalated"


@pytest.mark.parametrize("term", [8, 20])
def test_a_leader_that_hears_an_equal_or_higher_term_resigns_with_an_alarm(term: int) -> None:
    """Correct leases exclude this: a clock is wrong, or the state was copied."""
    rig = leader()
    effects = meet(rig, term)
    assert AlarmName.SPLIT_BRAIN in dict(rig.node.status()["alarms"])
    assert len(all_of(effects, packets.Deescalate)) == 1
    assert sent(effects, Nack) == [], "a successor of version 0.5.0 would resign"
    assert (rig.parts.store.term, rig.parts.candidacy.next_term()) == (8, term + 1)
    assert rig.parts.leadership is None


def test_a_leader_with_another_list_of_members_causes_no_resignation() -> None:
    """Its BEACON has another digest and is refused."""
    rig = leader()
    assert nacks(meet(rig, 20, digest=OTHER_DIGEST)) == [("b", "members")]
    assert rig.node.status()["phase"] == "escalated"


def test_a_resigning_leader_that_meets_another_goes_on_resigning() -> None:
    rig = leader()
    rig.mute.add(packets.Deescalate)
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "x"))
    assert all_of(meet(rig, 20), packets.Deescalate) == []


def test_a_nack_from_a_higher_leader_causes_resignation_and_gets_no_reply() -> None:
    rig = leader()
    effects = rig.hear("b", Nack(20, leading=True, reason="term"))
    assert len(all_of(effects, packets.Deescalate)) == 1
    assert sent(effects, Nack) == []
    assert AlarmName.SPLIT_BRAIN in dict(rig.node.status()["alarms"])


def test_a_leader_stays_when_a_rival_of_version_0_5_resigns() -> None:
    rig = leader()
    assert rig.hear("b", Nack(20, leading=True, reason=AlarmName.SPLIT_BRAIN)) == []
    rig.hear("b", Nack(20, leading=False, reason="term"))
    rig.advance(PROMISE_MS)
    assert (rig.parts.leadership.epoch, rig.parts.leadership.term) == (8, 21)


def test_a_known_successor_counts_from_the_epoch_of_the_tenure() -> None:
    """It answers a beacon of this tenure, which may have been re-elected since."""
    rig = leader()
    rig.hear("c", Nack(20, leading=False, reason="term"))
    rig.advance(2 * BEACON_MS)
    assert rig.parts.leadership is not None
    assert rig.parts.leadership.term == 21
    rig.hear("b", Nack(15, leading=True, reason="term"))
    rig.hear("b", Nack(8, leading=True, reason="superseded"))
    assert rig.node.status()["phase"] == "escalated"
    rig.hear("b", Nack(9, leading=True, reason="superseded"))
    assert rig.parts.leadership is None


def test_a_nack_at_a_resigning_leader_does_nothing() -> None:
    rig = leader()
    rig.mute.add(packets.Deescalate)
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "x"))
    assert rig.hear("b", Nack(20, leading=True, reason="term")) == []


def test_a_nack_raises_the_next_term_of_a_node_that_does_not_lead() -> None:
    """The next candidacy must use a higher term."""
    rig = standby()
    rig.hear("b", Nack(40, leading=False, reason="term"))
    assert rig.parts.candidacy.next_term() == 41


LAST = 2**64 - 1
REFUSALS: list[Message] = [
    Nack(LAST, leading=False, reason="term"),
    Nack(LAST, leading=True, reason="term"),
    PreVoteReply(1, ok=False, term=LAST, reason="", retry_ms=0),
]


def check_bytes(rig: Rig) -> None:
    """Every message that was sent can be encoded. Otherwise the shell would crash."""
    for send in all_of(rig.log, fx.Send):
        codec.encode(send.message)


@pytest.mark.parametrize("message", REFUSALS)
def test_the_last_term_of_64_bits_does_not_raise_the_next_term(message: Message) -> None:
    """The next term would exceed 64 bits: every candidate would crash, after each restart again."""
    rig = standby()
    effects = rig.hear("b", message)
    assert [effect.peer for effect in all_of(effects, fx.CloseLink)] == ["b"]
    rig.unanswered.clear()
    rig.advance(3000)
    assert rig.node.status()["phase"] == "escalated"
    check_bytes(rig)


def test_a_leader_is_not_reelected_above_the_last_term() -> None:
    """Such a NACK would make it vote for itself in a term that no record can hold."""
    rig = leader()
    rig.hear("b", Nack(LAST, leading=False, reason="term"))
    rig.advance(1000)
    assert rig.node.status()["term"] < PLAUSIBLE_MAX
    assert rig.node.status()["phase"] == "escalated"
    check_bytes(rig)


def test_a_request_of_the_last_term_is_not_stored() -> None:
    """After a granted BEACON, the term of the whole cluster could never rise again."""
    rig = standby()
    for message in (beacon(term=LAST), vote(term=LAST), pre_vote(next_term=LAST)):
        assert all_of(rig.hear("b", message), fx.CloseLink)
    assert rig.parts.store.term < PLAUSIBLE_MAX


def test_an_impossible_wall_clock_sets_no_term() -> None:
    """A node without state begins with the latest clock of all who answer."""
    rig = Rig(amnesiac=True)
    rig.unanswered.add(StateRequest)
    asked = all_of(rig.advance(3000), fx.Send)
    rids = [send.message.rid for send in asked if isinstance(send.message, StateRequest)]
    assert all_of(rig.hear("b", state_reply(rids[-1], "b", wall_ms=LAST)), fx.CloseLink)
    assert rig.parts.store.term < PLAUSIBLE_MAX


def test_an_implausibly_high_sequence_number_is_not_adopted() -> None:
    """The next record would need a number that cannot be written."""
    rig = Rig()
    rig.unanswered.add(StateRequest)
    asked = all_of(rig.advance(300), fx.Send)
    rids = [send.message.rid for send in asked if isinstance(send.message, StateRequest)]
    rig.hear("b", state_reply(rids[-1], "b", remembered_seq=LAST))
    assert rig.parts.store.seq < PLAUSIBLE_MAX


def test_a_transfer_from_an_unknown_node_is_not_remembered() -> None:
    """Otherwise a peer with a bug could fill the memory with releases of invented nodes."""
    rig = standby()
    rig.unanswered.add(PreVote)
    before = set(rig.parts.voter._released)
    rig.hear("b", vote(transfer=Tenure("zulu", b"z" * 16, GONE_NO)))
    assert set(rig.parts.voter._released) == before


def test_a_long_lifecheck_reason_is_truncated_to_fit_the_ready_message() -> None:
    """READY has room for 256 characters. The lifecheck may send more."""
    rig = standby()
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "x" * 1000))
    rig.hear("b", Transfer(tenure("b")))
    check_bytes(rig)


@pytest.mark.parametrize(
    "message",
    [
        HistoryRequest(1, 0, 0),
        HistoryReply(1, 0, 0, ()),
        CheckRequest(1, "web", (), 0),
        CheckReply(1, "ok", ""),
    ],
    ids=lambda m: type(m).__name__,
)
def test_a_message_for_the_shell_only_shows_that_its_sender_is_alive(message: Message) -> None:
    rig = leader()
    rig.cut.add("b")
    rig.advance(PROMISE_MS)
    assert not rig.parts.roster.is_reachable("b", rig.now)
    effects = rig.hear("b", message)
    assert rig.parts.roster.is_reachable("b", rig.now)
    assert all_of(effects, fx.Send) == []
