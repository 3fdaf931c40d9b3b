"""When and how a node stands for election."""

from dataclasses import replace
from typing import Any, Final

import pytest

from tests.unit.watchdog.core.support import (
    OTHER_DIGEST,
    PROMISE_MS,
    READY,
    TIMING,
    beacon,
    fit_parts,
    grant_to,
    hear_all,
    hello,
    members,
    pre_vote,
    ready,
    release,
    save_all,
    sent,
    settings,
    tenure,
    vote,
)
from watchdog.child.packets import OpenRound
from watchdog.core.components import NodeComponents
from watchdog.core.election.candidacy import CandidacyPhase
from watchdog.core.election.stable_store import WRITE_TIMEOUT_NS
from watchdog.core.messages import PreVote, PreVoteReply, Release, Vote
from watchdog.core.settings import LENT_MAX_MS
from watchdog.timing.instant import MS

JITTER_MS: Final = TIMING.jitter_ns / MS
SLOT_MS: Final = TIMING.slot_ns / MS
WINDOW_MS: Final = TIMING.window_ns / MS


def free(parts: NodeComponents, ms: float = 0) -> NodeComponents:
    """The same node, with its last promise ended at `ms`."""
    parts.voter.free_since = ready(ms)
    hear_all(parts, ready(ms))
    return parts


def start_ms(parts: NodeComponents, ms: float = 0) -> float:
    """When the node may ask for pre-votes, in ms after READY."""
    return (parts.candidacy.start_ns(ready(ms)) - READY.boot_ns) / MS


def standing(parts: NodeComponents) -> NodeComponents:
    """The same node as a candidate: its vote is durable, and its first round is sent."""
    parts.candidacy.stand(READY)
    save_all(parts, READY)
    parts.candidacy.vote_is_durable(READY)
    parts.candidacy.round_opened(1, 1, READY)
    return parts


# --- when


def test_the_best_starts_immediately_and_the_others_by_slots() -> None:
    """The start is t0 + rank * slot + jitter."""
    ranks = {
        name: start_ms(free(fit_parts(name, given=settings(name)))) // SLOT_MS for name in "abc"
    }
    assert ranks == {"a": 0, "b": 1, "c": 2}


def test_the_jitter_is_drawn_again_after_each_promise() -> None:
    """So two candidates that start together do not do so again."""
    parts = free(fit_parts())
    drawn = set()
    for _ in range(20):
        parts.candidacy.redraw()
        drawn.add(start_ms(parts))
    assert len(drawn) > 5
    assert all(0 <= ms <= JITTER_MS for ms in drawn)


def test_priority_decides_who_starts_first() -> None:
    """A higher priority is better, wherever the node is in the table."""
    parts = free(fit_parts())
    parts.roster.hello_received("c", hello("c", priority=1), READY)
    assert start_ms(parts) >= SLOT_MS


def test_a_deprioritized_node_starts_after_the_window() -> None:
    """It ranks behind all others, and waits for t0 + window at least."""
    parts = free(fit_parts())
    parts.eligibility.stand_down(READY)
    assert start_ms(parts) >= 2 * SLOT_MS
    for name in "bc":
        parts.roster.peers[name].is_ranked = False
    assert start_ms(parts) == WINDOW_MS


def test_a_node_does_not_start_under_a_promise() -> None:
    for node in "ab":
        parts = free(fit_parts())
        assert parts.candidacy.may_start(READY)
        parts.voter.give(tenure(node), 1, READY)
        assert not parts.candidacy.may_start(READY)


def test_a_node_does_not_start_without_a_quorum_or_if_it_is_ineligible() -> None:
    """The node could not win, and would only disturb the others."""
    parts = free(fit_parts())
    parts.eligibility.is_stopping = True
    assert not parts.candidacy.may_start(READY)
    parts = free(fit_parts())
    parts.roster.forget_hellos()
    assert not parts.candidacy.may_start(READY)


def test_a_node_waits_while_the_votes_are_reserved_for_another() -> None:
    """The successor that the last leader named goes first."""
    parts = free(fit_parts())
    assert not parts.candidacy.is_reserved_for_another()
    parts.voter.release(release("b", successor="a"), READY)
    assert not parts.candidacy.is_reserved_for_another()
    parts.voter.release(release("c", successor="b"), READY)
    assert parts.candidacy.is_reserved_for_another()


# --- pre-vote


def test_a_pre_vote_asks_all_members_and_changes_nothing() -> None:
    """No node changes its state because of a pre-vote."""
    parts = free(fit_parts())
    assert not parts.candidacy.ask_pre_votes(READY)
    asked = sent(parts.out.drain(), PreVote)
    assert [peer for peer, _ in asked] == ["b", "c"]
    assert {ask.next_term for _, ask in asked} == {8}
    assert parts.store.term == 7
    assert parts.voter.promise is None
    assert parts.candidacy.poll is CandidacyPhase.PRE_VOTE


def test_a_node_that_is_a_quorum_alone_needs_no_pre_vote() -> None:
    """This is the tie-breaker of a cluster with two nodes."""
    pair = settings(members=members("ab", a={"weight": 3}, b={"weight": 2}))
    parts = free(fit_parts(given=pair))
    assert parts.candidacy.ask_pre_votes(READY)
    assert sent(parts.out.drain(), PreVote) == []


def test_asking_again_waits_for_a_random_retry() -> None:
    """The wait is between retry_min and retry_max."""
    parts = free(fit_parts())
    parts.candidacy.ask_pre_votes(ready(40))
    waited = start_ms(parts, 40) - 40
    assert TIMING.retry_min_ns / MS <= waited <= TIMING.retry_max_ns / MS


def reply(parts: NodeComponents, peer: str, *, ok: bool, **changes: Any) -> bool:
    """Count the answer of a peer to the current pre-vote."""
    assert parts.candidacy.pre is not None
    made = PreVoteReply(parts.candidacy.pre.rid, ok, 7, "" if ok else "better", 0)
    changed = replace(made, **changes)
    return parts.candidacy.count_pre_vote(peer, changed, ready(50))


def test_a_quorum_of_pre_votes_wins() -> None:
    """The node's own one counts too."""
    parts = free(fit_parts())
    parts.candidacy.ask_pre_votes(READY)
    assert not reply(parts, "b", ok=True, rid=0)
    assert reply(parts, "b", ok=True)


def test_a_pre_vote_that_cannot_be_won_ends() -> None:
    parts = free(fit_parts())
    parts.candidacy.ask_pre_votes(READY)
    assert not reply(parts, "b", ok=False)
    assert parts.candidacy.poll is CandidacyPhase.PRE_VOTE
    assert not reply(parts, "c", ok=False)
    assert parts.candidacy.poll is None


def test_a_refusal_with_a_higher_term_is_a_hint_for_the_next() -> None:
    """The next term is max(term, hint) + 1. The hint itself is never adopted."""
    parts = free(fit_parts())
    parts.candidacy.ask_pre_votes(READY)
    reply(parts, "b", ok=False, term=40)
    reply(parts, "c", ok=False, term=30)
    assert parts.candidacy.next_term() == 41
    assert parts.store.term == 7
    parts.candidacy.stand(READY)
    assert parts.store.term == 41
    assert parts.candidacy.next_term() == 42


def test_a_refusal_under_a_promise_says_when_to_ask_again() -> None:
    """`retry_ms` is what is left of that promise."""
    parts = free(fit_parts())
    parts.candidacy.ask_pre_votes(ready(40))
    parts.candidacy._retry_ns = ready(190).boot_ns
    reply(parts, "b", ok=False, retry_ms=20)
    assert start_ms(parts, 50) == 70.5
    reply(parts, "c", ok=False, retry_ms=900)
    assert start_ms(parts, 50) == 70.5


# --- answering a pre-vote


def refusal(parts: NodeComponents, ms: float = 0, **changes: Any) -> str:
    """The reason why b would not get the vote of this node."""
    parts.out.drain()
    hear_all(parts, ready(ms))
    parts.candidacy.answer_pre_vote("b", pre_vote("b", **changes), ready(ms))
    ((peer, answer),) = sent(parts.out.drain(), PreVoteReply)
    assert peer == "b"
    assert answer.ok is (not answer.reason)
    assert answer.term == parts.store.term
    return answer.reason


def third() -> NodeComponents:
    """Node c, which ranks behind a and b, long after the window."""
    return free(fit_parts("c", given=settings("c")), -1000)


def test_a_pre_vote_is_granted_after_the_window() -> None:
    """Priority never decides whether an election can succeed."""
    assert refusal(third()) == ""


@pytest.mark.parametrize(("ms", "reason"), [(WINDOW_MS - 1, "better"), (WINDOW_MS, "")])
def test_a_voter_waits_for_a_better_candidate_within_the_window(ms: float, reason: str) -> None:
    """Here a is preferred to b."""
    parts = free(third(), 0)
    assert refusal(parts, ms) == reason


def test_a_voter_that_is_better_itself_refuses_within_the_window() -> None:
    """Node a is about to campaign itself."""
    parts = free(fit_parts())
    for name in "bc":
        parts.roster.hello_received(name, hello(name), READY)
    assert refusal(parts) == "better"
    parts.eligibility.stand_down(READY)
    assert refusal(parts) == ""


def test_a_vote_reservation_overrides_window_and_rank() -> None:
    """The last leader has named this node."""
    parts = free(third(), 0)
    parts.voter.release(release("a", successor="b"), READY)
    assert refusal(parts) == ""


def test_an_active_promise_refuses_even_a_new_process_of_its_holder() -> None:
    """The answer contains what is left of the promise."""
    parts = third()
    parts.voter.give(tenure("b"), 1, READY)
    parts.candidacy.answer_pre_vote("b", pre_vote("b", tenure=tenure("b", 2)), ready(0.5))
    ((_, answer),) = sent(parts.out.drain(), PreVoteReply)
    assert (answer.reason, answer.retry_ms) == ("promised", PROMISE_MS)


@pytest.mark.parametrize(
    "change",
    [
        {"next_term": 6},
        {"digest": OTHER_DIGEST},
        {"hard_ms": LENT_MAX_MS},
        {"tenure": tenure("b", life=1)},
    ],
)
def test_a_pre_vote_needs_everything_that_a_vote_needs(change: dict[str, Any]) -> None:
    """Otherwise the vote that follows would be refused."""
    assert refusal(third(), **change) == "refused"


def test_a_candidate_refuses_others() -> None:
    """It has promised itself."""
    parts = third()
    parts.candidacy.stand(READY)
    assert refusal(parts) == "candidate"


# --- after a formation


@pytest.mark.parametrize(("better", "slots"), [("", None), ("b", 0), ("bc", 1), ("w", None)])
def test_a_fresh_cluster_lets_its_preferred_nodes_be_first(better: str, slots: int | None) -> None:
    """All nodes are ready immediately, so priority needs a delay to work."""
    changes = {name: {"priority": 5} for name in better}
    changes["w"] = {"priority": 5, "witness": True}
    given = settings(members=members("abcw", **changes))
    parts = free(fit_parts(given=given))
    parts.candidacy.yield_to_preferred(READY)
    waited_ms = (parts.candidacy._retry_ns - READY.boot_ns) / MS
    if slots is None:
        assert parts.candidacy._retry_ns == 0
    else:
        least = TIMING.beacon_ns / MS + WINDOW_MS + slots * SLOT_MS
        assert least <= waited_ms <= least + JITTER_MS


# --- vote


def test_a_candidate_promises_itself_and_spends_its_vote_first() -> None:
    """A ballot without the node's own promise breaks an invariant."""
    parts = fit_parts()
    parts.candidacy.stand(READY)
    ballot = parts.candidacy.ballot
    assert ballot is not None
    assert parts.voter.is_promised_to(ballot.tenure)
    assert (parts.store.term, parts.store.voted_for) == (8, "a")
    assert parts.candidacy.poll is CandidacyPhase.VOTE


def test_votes_are_requested_only_when_the_candidates_own_vote_is_durable() -> None:
    """After a restart the node could otherwise vote a second time in this term."""
    parts = fit_parts()
    parts.candidacy.stand(READY)
    parts.out.drain()
    parts.candidacy.vote_is_durable(READY)
    assert parts.out.drain() == ()
    save_all(parts, READY)
    parts.candidacy.vote_is_durable(READY)
    assert parts.out.drain() == (OpenRound(1, 1),)
    parts.candidacy.vote_is_durable(READY)
    assert parts.out.drain() == ()


def test_votes_leave_when_the_guardian_has_opened_the_round() -> None:
    """The clocks for `sent` are read after that."""
    parts = standing(fit_parts())
    votes = sent(parts.out.drain(), Vote)
    assert [peer for peer, _ in votes] == ["b", "c"]
    assert all((v.term, v.round, v.sent) == (8, 1, READY) for _, v in votes)
    assert not parts.candidacy.round_opened(1, 1, ready(9))
    assert parts.out.drain() == ()


def test_a_quorum_of_votes_wins() -> None:
    """The node's own weight counts, because it has promised itself."""
    parts = standing(fit_parts())
    ((_, ask), _) = sent(parts.out.drain(), Vote)
    assert parts.candidacy.count_vote("b", grant_to(ask, "b"), ready(2))


def test_a_grant_of_a_beacon_or_another_term_is_no_vote() -> None:
    """Only a GRANT to a VOTE of this term counts."""
    parts = standing(fit_parts())
    ((_, ask), _) = sent(parts.out.drain(), Vote)
    good = grant_to(ask, "b")
    assert not parts.candidacy.count_vote("b", replace(good, is_vote=False), ready(2))
    assert not parts.candidacy.count_vote("b", replace(good, term=7), ready(2))
    assert not parts.candidacy.count_vote("b", replace(good, tenure=tenure("a", 9)), ready(2))
    assert parts.candidacy.count_vote("b", good, ready(2))


def test_votes_do_not_win_if_the_candidate_has_not_promised_itself() -> None:
    """The node's own weight counts only while its promise is to this tenure."""
    parts = standing(fit_parts())
    ((_, ask), _) = sent(parts.out.drain(), Vote)
    parts.voter.promise = None
    assert not parts.candidacy.count_vote("b", grant_to(ask, "b"), ready(2))


def test_all_peers_are_asked_again_each_interval_in_a_new_round() -> None:
    """That renews the promises of those who have voted, while others wait for their disks."""
    given = settings(names="abcde", members=members("abcde"))
    parts = standing(fit_parts(given=given))
    votes = dict(sent(parts.out.drain(), Vote))
    parts.candidacy.count_vote("b", grant_to(votes["b"], "b"), ready(2))
    beacon_ms = TIMING.beacon_ns / MS
    parts.candidacy.tick(ready(beacon_ms - 1))
    assert parts.out.drain() == ()
    parts.candidacy.tick(ready(beacon_ms))
    assert parts.out.drain() == (OpenRound(1, 2),)
    parts.candidacy.tick(ready(beacon_ms + 1))
    assert parts.out.drain() == ()
    parts.candidacy.round_opened(1, 2, ready(beacon_ms + 1))
    again = sent(parts.out.drain(), Vote)
    assert [(peer, v.round) for peer, v in again] == [(peer, 2) for peer in "bcde"]


# --- the end of a candidacy


def test_a_candidacy_without_a_quorum_is_released_after_vote_wait() -> None:
    """Otherwise its voters would be bound for a whole promise."""
    parts = standing(fit_parts())
    parts.out.drain()
    vote_wait_ms = TIMING.vote_wait_ns / MS
    parts.candidacy.tick(ready(vote_wait_ms - 1))
    assert parts.candidacy.ballot is not None
    parts.candidacy.tick(ready(vote_wait_ms))
    assert parts.candidacy.ballot is None
    released = sent(parts.out.drain(), Release)
    assert [peer for peer, _ in released] == ["b", "c"]
    assert all(not r.was_on and not r.gone and r.tenure.no == 1 for _, r in released)
    assert parts.voter.promise is None
    assert parts.voter.is_released(tenure("a"))


def test_an_abandoned_candidacy_waits_before_the_next() -> None:
    """The wait is random, so that two candidates do not collide again."""
    parts = standing(fit_parts())
    parts.candidacy.abandon(ready(300))
    assert start_ms(parts, 300) >= 300 + TIMING.retry_min_ns / MS


def test_a_candidacy_whose_disk_hangs_ends_when_the_write_times_out() -> None:
    """No VOTE was ever sent. Until then the candidate renews its promise to itself."""
    parts, timeout_ms = fit_parts(), WRITE_TIMEOUT_NS // MS
    parts.candidacy.stand(READY)
    parts.store.next_save(READY)
    for ms in range(500, timeout_ms, 500):
        parts.voter.expire(ready(ms))
        parts.candidacy.tick(ready(ms))
    assert parts.candidacy.ballot is not None
    parts.candidacy.tick(ready(timeout_ms))
    assert parts.candidacy.ballot is None


def test_a_candidate_that_lost_its_own_promise_gives_up() -> None:
    """A ballot without the node's own promise breaks an invariant."""
    parts = standing(fit_parts())
    parts.voter.expire(ready(PROMISE_MS))
    parts.candidacy.tick(ready(PROMISE_MS))
    assert parts.candidacy.ballot is None


def test_abandoning_without_a_candidacy_sends_nothing() -> None:
    """Several reasons to abandon may come in one step."""
    parts = free(fit_parts())
    parts.candidacy.ask_pre_votes(READY)
    parts.out.drain()
    parts.candidacy.abandon(READY)
    parts.candidacy.abandon(READY)
    assert parts.out.drain() == ()
    assert parts.candidacy.poll is None


def test_every_candidacy_has_a_tenure_of_its_own() -> None:
    """`no` rises with every candidacy."""
    parts = standing(fit_parts())
    parts.candidacy.abandon(READY)
    parts.candidacy.stand(ready(100))
    assert parts.candidacy.ballot is not None
    assert parts.candidacy.ballot.tenure.no == 2


# --- time


def test_the_next_step_is_due_at_the_start_the_round_or_the_end() -> None:
    """Whichever comes first."""
    parts = free(fit_parts())
    assert parts.candidacy.next_ns(READY) == parts.candidacy.start_ns(READY)
    parts.voter.release(release("b", successor="c"), READY)
    assert parts.candidacy.next_ns(READY) is None
    parts.voter.reserve = None
    parts.candidacy.stand(READY)
    renewal_ns = READY.boot_ns + TIMING.beacon_ns
    assert parts.candidacy.next_ns(READY) == renewal_ns
    save_all(parts, READY)
    parts.candidacy.vote_is_durable(READY)
    assert parts.candidacy.next_ns(READY) == renewal_ns, "the guardian must answer"
    parts.candidacy.round_opened(1, 1, READY)
    assert parts.candidacy.next_ns(READY) == ready(TIMING.beacon_ns / MS).boot_ns
    parts.candidacy.tick(ready(TIMING.beacon_ns / MS))
    parts.candidacy.round_opened(1, 2, ready(TIMING.beacon_ns / MS))
    assert parts.candidacy.next_ns(ready(210)) == ready(TIMING.vote_wait_ns / MS).boot_ns


def test_a_candidate_that_has_asked_for_votes_yields_to_a_leader_but_keeps_its_vote() -> None:
    """A peer may have seen that vote."""
    parts = standing(fit_parts())
    parts.candidacy.yield_to(vote("b"), READY)
    assert parts.candidacy.ballot is not None
    parts.candidacy.yield_to(beacon("b"), READY)
    assert parts.candidacy.ballot is None
    assert (parts.store.term, parts.store.voted_for) == (8, "a")


def test_a_candidate_does_not_yield_to_a_late_heartbeat_of_a_released_tenure() -> None:
    parts = fit_parts()
    parts.voter.release(release("b"), READY)
    standing(parts).candidacy.yield_to(beacon("b"), READY)
    assert parts.candidacy.ballot is not None
