"""Blank, lost or foreign state, and how a node accepts another list of members."""

from dataclasses import replace
from typing import Any, Final

import pytest

from tests.unit.watchdog.core.support import (
    BEACON_MS,
    OTHER_DIGEST,
    PROMISE_MS,
    TIMING,
    WALL_MS,
    after,
    hear_all,
    hello,
    inc_of,
    members,
    parts_of,
    record,
    save_all,
    sent,
    settings,
    state_reply,
)
from watchdog.child.packets import Welcome
from watchdog.conditions.alarms import AlarmName
from watchdog.core.components import NodeComponents
from watchdog.core.effects import BLOCKED
from watchdog.core.election.bootstrap import RecoveryState
from watchdog.core.members.membership import Membership
from watchdog.core.messages import StateReply, StateRequest
from watchdog.core.settings import LENT_MAX_MS

OVER_MS: Final = PROMISE_MS + 1
"""When the sit-out of a node that started at START is over."""
LATE_MS: Final = OVER_MS + BEACON_MS
"""One interval after the first question: rule (i), which keeps the term, has had its time."""
ALONE_MS: Final = LENT_MAX_MS + 2 * BEACON_MS + 1
"""When a node may recover although a member is silent: it has asked again, and waited as above."""
OLD: Final = (("a", 1), ("b", 1), ("c", 1))


def blank(names: str = "abc") -> NodeComponents:
    """An amnesiac node after its sit-out. It has just asked its peers."""
    given = settings(names=names, members=members(names))
    parts = parts_of(amnesiac=True, given=given)
    parts.guardian.welcomed(Welcome(0, off_clean=True))
    hear_all(parts, after(OVER_MS))
    parts.bootstrap.tick(after(OVER_MS))
    return parts


def outlived(names: str = "abc") -> NodeComponents:
    """The same so late that all forgotten promises are over, whatever the timing of the others."""
    parts = blank(names)
    for ms in (LENT_MAX_MS, LENT_MAX_MS + BEACON_MS):
        parts.bootstrap.tick(after(ms))
    return parts


def intact() -> NodeComponents:
    """A node that has loaded its state and is still sitting out."""
    parts = parts_of()
    hear_all(parts, after(0))
    parts.bootstrap.tick(after(0))
    return parts


def accepting() -> NodeComponents:
    """A node started with --accept-membership: five members instead of three."""
    given = settings(members=members("abcde"), old_members=OLD)
    parts = parts_of(loaded=record(), given=given)
    save_all(parts, after(0))
    hear_all(parts, after(OVER_MS))
    parts.bootstrap.tick(after(OVER_MS))
    return parts


def receive_reply(
    parts: NodeComponents, node: str, ms: float = LATE_MS, **changes: Any
) -> RecoveryState:
    """A member answers the newest request. Returns the memory of the node after that."""
    answer = state_reply(parts.bootstrap._rid, node, inc=inc_of(node), **changes)
    parts.bootstrap.answered(node, answer, after(ms))
    return parts.bootstrap.recovery


def answer_of(parts: NodeComponents, seq: int = 0, ms: float = OVER_MS) -> StateReply:
    """The answer of this node to a request of b."""
    parts.out.drain()
    parts.bootstrap.answer("b", StateRequest(4, seq), after(ms))
    ((peer, reply),) = sent(parts.out.drain(), StateReply)
    assert (peer, reply.rid) == ("b", 4)
    return reply


# --- asking


def test_a_node_without_state_queries_peers_only_after_its_sit_out() -> None:
    """Only then are the promises that it has forgotten over."""
    parts = parts_of(amnesiac=True)
    assert parts.voter.is_amnesiac
    assert parts.bootstrap.next_ns(after(0)) is None
    parts.bootstrap.tick(after(PROMISE_MS - 1))
    assert parts.out.drain() == ()
    parts.bootstrap.tick(after(PROMISE_MS))
    asked = sent(parts.out.drain(), StateRequest)
    assert [peer for peer, _ in asked] == ["b", "c"]
    assert {request.seq for _, request in asked} == {0}


def test_a_node_without_state_repeats_its_query_each_interval_with_the_same_rid() -> None:
    """An answer may get lost."""
    parts = blank()
    first = sent(parts.out.drain(), StateRequest)[0][1].rid
    parts.bootstrap.tick(after(OVER_MS + BEACON_MS - 1))
    assert sent(parts.out.drain(), StateRequest) == []
    assert parts.bootstrap.next_ns(after(OVER_MS)) == after(OVER_MS + BEACON_MS).boot_ns
    parts.bootstrap.tick(after(OVER_MS + BEACON_MS))
    assert {request.rid for _, request in sent(parts.out.drain(), StateRequest)} == {first}


def test_an_answer_to_another_request_does_not_count() -> None:
    """Only answers to requests sent after the sit-out count."""
    parts = blank()
    for rid in (0, 2):
        for node in "bc":
            parts.bootstrap.answered(node, state_reply(rid, node), after(OVER_MS))
    assert parts.bootstrap.recovery is RecoveryState.AMNESIAC


def test_replies_are_ignored_before_a_query_was_sent() -> None:
    parts = parts_of(amnesiac=True)
    parts.bootstrap.answered("b", state_reply(0), after(0))
    assert parts.bootstrap.waiting_for() == ["b", "c"]


# --- recovering


def test_recovery_from_enough_intact_peers_takes_their_highest_term() -> None:
    """Every quorum with a contains b, so the clocks are not needed."""
    heavy = settings(members=members("abc", b={"weight": 3}))
    parts = parts_of(amnesiac=True, given=heavy)
    hear_all(parts, after(OVER_MS))
    parts.bootstrap.tick(after(OVER_MS))
    assert receive_reply(parts, "c", term=30, amnesiac=True) is RecoveryState.AMNESIAC
    assert receive_reply(parts, "b", term=9) is RecoveryState.INTACT
    assert parts.store.term == 30


def test_recovery_by_clock_needs_a_quorum_of_replies_and_one_intact_peer() -> None:
    """Three of five answer, and one has intact state: the term comes from the clock."""
    parts = outlived("abcde")
    assert receive_reply(parts, "b", ALONE_MS, term=9) is RecoveryState.AMNESIAC
    assert receive_reply(parts, "c", ALONE_MS, term=11, amnesiac=True) is RecoveryState.INTACT
    assert parts.store.term == WALL_MS + round(ALONE_MS)


def test_a_silent_member_delays_recovery_until_the_longest_lease_has_expired() -> None:
    """Its timing may be the slowest, and this node has forgotten what it promised."""
    parts = blank()
    assert receive_reply(parts, "b", LENT_MAX_MS - 1, term=9) is RecoveryState.AMNESIAC
    assert receive_reply(parts, "b", LENT_MAX_MS, term=9) is RecoveryState.AMNESIAC
    parts.out.drain()
    parts.bootstrap.tick(after(LENT_MAX_MS + 1))
    asked = sent(parts.out.drain(), StateRequest)
    assert {request.rid for _, request in asked} == {2}, "what was said before does not count"
    assert receive_reply(parts, "b", ALONE_MS, term=9) is RecoveryState.INTACT


def test_a_silent_witness_does_not_delay_recovery() -> None:
    """A witness never leads, so no promise is held by it."""
    given = settings(members=members("abc", c={"witness": True}))
    parts = parts_of(amnesiac=True, given=given)
    hear_all(parts, after(OVER_MS))
    parts.bootstrap.tick(after(OVER_MS))
    assert receive_reply(parts, "b", term=9) is RecoveryState.INTACT


def test_recovery_by_clock_waits_one_interval_for_more_intact_peers() -> None:
    """With b alone, the term would come from the clock. The answer of c arrives in time."""
    parts = blank()
    assert receive_reply(parts, "b", ms=LATE_MS - 1, term=9) is RecoveryState.AMNESIAC
    assert receive_reply(parts, "c", ms=LATE_MS - 1, term=11) is RecoveryState.INTACT
    assert parts.store.term == 11


def test_recovery_by_clock_needs_every_voter_if_none_has_intact_state() -> None:
    """Blank nodes with an edited file must not form a cluster beside the old members."""
    parts = blank()
    assert receive_reply(parts, "b", amnesiac=True, term=0) is RecoveryState.AMNESIAC
    assert parts.bootstrap.waiting_for() == ["c"]
    assert receive_reply(parts, "c", amnesiac=True, term=0) is RecoveryState.INTACT
    assert parts.bootstrap.waiting_for() == []


def test_recovery_by_clock_takes_a_term_that_no_epoch_has_reached() -> None:
    """The highest of answers, last epoch and unix_ms, so that epochs never fall."""
    parts = blank()
    receive_reply(parts, "b", amnesiac=True, term=0)
    receive_reply(parts, "c", amnesiac=True, term=0)
    assert parts.store.term == WALL_MS + round(LATE_MS)
    parts = blank()
    receive_reply(parts, "b", amnesiac=True, term=2 * WALL_MS)
    receive_reply(parts, "c", amnesiac=True, term=0)
    assert parts.store.term == 2 * WALL_MS


def test_recovery_by_clock_takes_the_latest_time_of_all_replies() -> None:
    """The clock of a new machine may say 1970. Node c knows the term, but is silent."""
    parts = outlived()
    parts.bootstrap._wall_ms = 0
    assert (
        receive_reply(parts, "b", ALONE_MS, term=WALL_MS - 5000, wall_ms=WALL_MS + 7)
        is RecoveryState.INTACT
    )
    assert parts.store.term == WALL_MS + 7


def test_the_term_is_never_below_the_guardians_last_epoch() -> None:
    """The guardian has its own file, which may still be there."""
    parts = blank()
    parts.guardian.welcomed(Welcome(3 * WALL_MS, off_clean=True))
    receive_reply(parts, "b", term=9)
    receive_reply(parts, "c", term=9)
    assert parts.store.term == 3 * WALL_MS


def test_form_recovers_without_the_missing_members() -> None:
    """But not without a quorum."""
    parts = outlived()
    assert parts.bootstrap.force()
    assert parts.bootstrap.recovery is RecoveryState.AMNESIAC
    assert receive_reply(parts, "b", ALONE_MS, amnesiac=True, term=0) is RecoveryState.INTACT


def test_form_does_nothing_on_a_node_with_intact_state() -> None:
    assert not intact().bootstrap.force()


def test_a_recovered_node_has_no_vote_in_its_term_and_writes_first() -> None:
    """It may have voted in that term before it lost its state."""
    parts = blank()
    receive_reply(parts, "b", term=9)
    receive_reply(parts, "c", term=9)
    assert parts.store.voted_for == BLOCKED
    assert not parts.voter.is_amnesiac
    assert parts.store.max_promise_ms == TIMING.promise_ms
    assert not parts.bootstrap.is_over
    save_all(parts, after(OVER_MS))
    assert parts.bootstrap.is_over
    assert parts.store.holds_vote(parts.store.term, BLOCKED)


def test_an_answer_that_remembers_longer_promises_prolongs_the_sit_out() -> None:
    """After it, the node asks again."""
    parts = blank()
    receive_reply(parts, "b", max_promise_ms=5000)
    assert receive_reply(parts, "c", ms=OVER_MS + 1) is RecoveryState.AMNESIAC
    assert parts.voter.is_sitting_out(after(4999))
    parts.out.drain()
    parts.bootstrap.tick(after(4999))
    assert parts.out.drain() == ()
    parts.bootstrap.tick(after(5000))
    assert {request.rid for _, request in sent(parts.out.drain(), StateRequest)} == {2}
    receive_reply(parts, "b", ms=5000 + BEACON_MS, max_promise_ms=5000)
    assert (
        receive_reply(parts, "c", ms=5000 + BEACON_MS, max_promise_ms=5000) is RecoveryState.INTACT
    )
    assert parts.store.max_promise_ms == 5000


def test_answers_during_a_new_sit_out_do_not_count() -> None:
    """The clock has jumped since the request."""
    parts = blank()
    parts.voter.restart_sitout(after(OVER_MS))
    assert receive_reply(parts, "b") is RecoveryState.AMNESIAC
    assert receive_reply(parts, "c") is RecoveryState.AMNESIAC


def test_a_member_with_another_list_is_waited_for() -> None:
    """Until it answers with the same list. An alarm says so."""
    parts = blank()
    receive_reply(parts, "c", digest=OTHER_DIGEST)
    assert receive_reply(parts, "b", term=9) is RecoveryState.AMNESIAC
    assert AlarmName.MEMBERS_DIFFER in parts.out.alarms
    assert parts.bootstrap.waiting_for() == ["c"]
    assert receive_reply(parts, "c", term=9) is RecoveryState.INTACT
    assert AlarmName.MEMBERS_DIFFER not in parts.out.alarms


def test_a_blank_member_with_another_list_does_not_matter() -> None:
    """It has no state under any list."""
    parts = blank()
    receive_reply(parts, "c", digest=OTHER_DIGEST, amnesiac=True)
    assert receive_reply(parts, "b", term=9) is RecoveryState.INTACT


@pytest.mark.parametrize(("spread_ms", "alarm"), [(2000, False), (2001, True), (-2201, True)])
def test_wall_clocks_far_apart_are_an_alarm(spread_ms: int, alarm: bool) -> None:
    """The first term comes from them. The reply may be 200 ms old."""
    parts = blank()
    receive_reply(parts, "b", wall_ms=WALL_MS + round(LATE_MS) + spread_ms)
    assert (AlarmName.WALL_CLOCKS_DIFFER in parts.out.alarms) is alarm


@pytest.mark.parametrize(("behind_ms", "alarm"), [(2000, False), (2001, True)])
def test_an_immediate_reply_shows_a_clock_that_is_behind(behind_ms: int, alarm: bool) -> None:
    parts = blank()
    receive_reply(parts, "b", OVER_MS, wall_ms=WALL_MS + round(OVER_MS) - behind_ms)
    assert (AlarmName.WALL_CLOCKS_DIFFER in parts.out.alarms) is alarm


@pytest.mark.parametrize("has_reconnected", [False, True])
def test_a_delayed_reply_is_not_taken_for_a_wrong_clock(has_reconnected: bool) -> None:
    """But a peer that has just connected cannot have written its reply long ago."""
    parts = blank()
    parts.roster.peers["b"].is_linked = not has_reconnected
    parts.bootstrap.tick(after(OVER_MS + 1000))
    parts.roster.peers["b"].is_linked = True
    parts.bootstrap.tick(after(OVER_MS + 5000))
    receive_reply(parts, "b", OVER_MS + 5001, wall_ms=WALL_MS + round(OVER_MS))
    assert (AlarmName.WALL_CLOCKS_DIFFER in parts.out.alarms) is has_reconnected


# --- intact state


def test_a_node_with_intact_state_also_queries_peers_and_writes_once_while_loading() -> None:
    """So a broken disk is noticed in time."""
    parts = intact()
    asked = sent(parts.out.drain(), StateRequest)
    assert {request.seq for _, request in asked} == {5}
    assert parts.bootstrap.next_ns(after(0)) == after(BEACON_MS).boot_ns
    parts.bootstrap.tick(after(OVER_MS))
    assert parts.bootstrap.next_ns(after(OVER_MS)) is None
    assert not parts.bootstrap.is_over
    save_all(parts, after(OVER_MS))
    assert parts.bootstrap.is_over
    parts.bootstrap.tick(after(OVER_MS + 1))
    assert parts.store.next_save(after(OVER_MS + 1)) is None


def test_state_stays_intact_if_no_peer_remembers_a_newer_one() -> None:
    """The same seq does not mean that the state is an old copy."""
    parts = intact()
    assert receive_reply(parts, "b", ms=1, remembered_seq=5) is RecoveryState.INTACT
    assert parts.out.alarms == {}


def test_a_restored_old_copy_counts_as_lost_state_during_the_sit_out() -> None:
    """A peer remembers a higher seq of this node."""
    parts = intact()
    assert receive_reply(parts, "b", ms=1, remembered_seq=6) is RecoveryState.AMNESIAC
    assert parts.voter.is_amnesiac
    assert AlarmName.STATE_ROLLED_BACK in parts.out.alarms
    hear_all(parts, after(OVER_MS))
    parts.bootstrap.tick(after(OVER_MS))
    receive_reply(parts, "b", remembered_seq=6, term=9)
    assert receive_reply(parts, "c", term=9) is RecoveryState.INTACT
    save = parts.store.next_save(after(OVER_MS))
    assert save is not None
    assert save.record.seq == 7
    assert save.record.voted_for == BLOCKED


def test_a_higher_answer_after_the_sit_out_only_raises_the_seq_and_alarms() -> None:
    """The node may have voted by then."""
    parts = intact()
    assert receive_reply(parts, "b", ms=OVER_MS, remembered_seq=60) is RecoveryState.INTACT
    assert AlarmName.STATE_ROLLED_BACK in parts.out.alarms
    assert parts.store.seq == 60


# --- answering


def test_the_answer_contains_the_state_of_the_node() -> None:
    """Its seq, term, longest promise, list of members and wall clock."""
    reply = answer_of(intact())
    assert (reply.inc, reply.seq, reply.term) == (inc_of("a"), 5, 7)
    assert (reply.max_promise_ms, reply.amnesiac) == (TIMING.promise_ms, False)
    assert reply.wall_ms == WALL_MS + round(OVER_MS)
    assert answer_of(blank()).amnesiac


def test_the_answer_contains_the_longest_promise_ever_made() -> None:
    """It may have been made to a node that has lost its disk since."""
    parts = parts_of(loaded=replace(record(), max_promise_ms=5000))
    assert answer_of(parts).max_promise_ms == 5000


def test_the_answer_contains_the_seq_of_earlier_processes_of_the_asker() -> None:
    """What the current process of that node has reported does not count."""
    parts = intact()
    parts.roster.hello_received("b", hello("b", seq=40), after(1))
    assert answer_of(parts, seq=41).remembered_seq == 0
    parts.roster.hello_received("b", hello("b", life=1, seq=30), after(2))
    assert answer_of(parts, seq=30).remembered_seq == 41


def test_unix_time_is_read_once_and_advanced_by_boottime() -> None:
    """Because the wall clock may jump."""
    assert intact().bootstrap.unix_ms(after(5000, 10)) == WALL_MS + 5000


# --- accepting another list


def test_a_node_that_is_accepting_a_member_list_answers_as_if_it_had_no_state() -> None:
    """Until enough members of the old list have changed over."""
    parts = accepting()
    assert parts.voter.is_amnesiac
    assert answer_of(parts).amnesiac
    assert parts.bootstrap.waiting_for() == ["b", "c", "d", "e"]


def test_an_accepting_node_keeps_silent_until_its_switch_is_durable() -> None:
    """Other nodes count on the new list then, and a crash must not bring back the old one."""
    given = settings(members=members("abcde"), old_members=OLD)
    parts = parts_of(loaded=record(), given=given)
    parts.bootstrap.answer("b", StateRequest(4, 0), after(1))
    assert parts.out.drain() == ()
    save = parts.store.next_save(after(1))
    assert save is not None
    assert save.record.old_members == OLD


def test_only_old_members_count_toward_accepting_a_new_member_list() -> None:
    """Only the old list counts: d and e have never promised anything under it."""
    parts = accepting()
    assert receive_reply(parts, "d", amnesiac=True) is RecoveryState.ACCEPTING
    assert receive_reply(parts, "e", amnesiac=True) is RecoveryState.ACCEPTING


def test_the_new_list_is_used_a_sit_out_after_the_old_one_has_lost_its_quorum() -> None:
    """The promises of earlier processes of the counted members must be over too."""
    parts = accepting()
    assert receive_reply(parts, "b", amnesiac=True) is RecoveryState.ACCEPTING
    end_ms = LATE_MS + PROMISE_MS
    parts.bootstrap.tick(after(end_ms - 1))
    assert parts.bootstrap.recovery is RecoveryState.ACCEPTING
    parts.bootstrap.tick(after(end_ms))
    assert parts.bootstrap.recovery is RecoveryState.INTACT
    assert parts.store.old_members == ()
    assert parts.store.voted_for is None
    assert not parts.voter.is_amnesiac


def test_a_member_that_still_uses_the_old_list_is_not_counted() -> None:
    """Its answer has another digest."""
    parts = accepting()
    assert receive_reply(parts, "b", digest=OTHER_DIGEST) is RecoveryState.ACCEPTING
    parts.bootstrap.tick(after(OVER_MS + 3 * PROMISE_MS))
    assert parts.bootstrap.recovery is RecoveryState.ACCEPTING
    assert AlarmName.MEMBERS_DIFFER in parts.out.alarms


def test_an_unfinished_switch_is_finished_by_the_next_process() -> None:
    """The record contains the old list."""
    given = settings(members=members("abcde"))
    loaded = replace(record(), old_members=OLD)
    assert parts_of(loaded=loaded, given=given).bootstrap.recovery is RecoveryState.ACCEPTING


@pytest.mark.parametrize("trouble", ["sitting out", "not written"])
def test_nothing_is_accepted_in_a_sit_out_or_before_the_switch_is_durable(trouble: str) -> None:
    """Enough members have changed over, but this node is not ready itself."""
    parts = accepting()
    if trouble == "sitting out":
        parts.voter.restart_sitout(after(OVER_MS))
    else:
        parts.store.has_written = False
    receive_reply(parts, "b", amnesiac=True)
    assert not parts.bootstrap._is_counted


def test_accepting_a_member_list_raises_the_term_to_the_guardians_epoch() -> None:
    """Epochs must never fall."""
    parts = accepting()
    parts.guardian.welcomed(Welcome(50, off_clean=True))
    receive_reply(parts, "b", amnesiac=True)
    parts.bootstrap.tick(after(LATE_MS + PROMISE_MS))
    assert (parts.store.term, parts.store.voted_for) == (50, BLOCKED)


def test_after_an_online_change_an_answer_with_another_list_is_ignored_silently() -> None:
    """One of the two nodes will adopt the list of the other."""
    parts = blank()
    parts.roster.use(Membership(0, 7, 1, parts.roster.membership.entries))
    for name in "bc":
        assert receive_reply(parts, name, digest=OTHER_DIGEST) is RecoveryState.AMNESIAC
    assert AlarmName.MEMBERS_DIFFER not in parts.out.alarms
    assert receive_reply(parts, "c", digest=parts.roster.digest) is RecoveryState.INTACT
