"""Single conditions and deadlines of the lease, the ballot and the leader."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.core.parts import acknowledge, hear, lead, ns, taken
from tests.unit.watchdog.core.support import (
    DIGEST,
    OTHER_DIGEST,
    READY,
    beacon,
    fit_parts,
    grant_to,
    inc_of,
    pre_vote,
    ready,
    release,
    save_all,
    sent,
    settings,
    tenure,
    vote,
)
from watchdog.child.packets import (
    Escalate,
    Extend,
    Reannounce,
)
from watchdog.core.election.handover import FAILBACK
from watchdog.core.election.leadership import ROUNDS_MAX, Lease
from watchdog.core.messages import (
    GONE_NO,
    Beacon,
    Nack,
    PreVoteReply,
    Release,
    Vote,
)
from watchdog.status.reasons import ReasonCode
from watchdog.timing.instant import SECOND


def leading(peers="b", **changes):
    parts = fit_parts(given=settings(**changes))
    leadership = lead(parts)
    acknowledge(leadership, peers)
    parts.guardian.answered()
    parts.out.drain()
    return parts, leadership


def heartbeat(leadership, ms):
    leadership.beacon(ready(ms))
    leadership.round_opened(1, leadership.lease.newest.round + 1, ready(ms))


def standing(*, has_asked=True):
    parts = fit_parts()
    parts.candidacy.stand(READY)
    if has_asked:
        save_all(parts, READY)
        parts.candidacy.vote_is_durable(READY)
        parts.candidacy.round_opened(1, 1, READY)
    return parts, parts.candidacy


def grant(peer="b", number=1, ms=0, **changes):
    return replace(grant_to(beacon("a", number=number, sent=ready(ms)), peer), **changes)


# --- the lease


def test_a_lease_reports_each_extension_once():
    parts, leadership = leading("")
    assert not Lease(parts.ctx, tenure("a")).is_granted
    lease = leadership.lease
    assert not lease.recount()
    lease.credit("b", grant(), READY)
    assert [lease.recount(), lease.recount()] == [True, False]
    heartbeat(leadership, 200)
    assert not lease.recount()


def test_a_lease_that_needs_a_router_expects_an_answer_to_its_first_round():
    parts = fit_parts()
    parts.roster.set_tie_breaker(is_me=True, needs_gateway=True)
    assert Lease(parts.ctx, tenure("a")).expects_grant


def test_a_refusal_stands_until_a_newer_heartbeat_is_acknowledged():
    _, leadership = leading()
    leadership.lease.refusals["b"] = "promise"
    acknowledge(leadership)
    assert leadership.lease.refusals
    heartbeat(leadership, 200)
    acknowledge(leadership)
    assert not leadership.lease.refusals


def test_only_the_latest_heartbeats_can_be_acknowledged():
    _, leadership = leading()
    for _ in range(ROUNDS_MAX):
        heartbeat(leadership, 0)
    assert [leadership.lease.counts("c", grant("c", n), READY) for n in (1, 2)] == [False, True]


def test_a_removed_voter_supports_nothing():
    _parts, leadership = leading("bc", names="abcde")
    leadership.lease.refusals["b"] = "term"
    leadership.reelect_above(8, READY)
    leadership.granted("b", grant(term=9, is_vote=True), READY)
    leadership.forget("b")
    leadership.granted("c", grant("c", term=9, is_vote=True), READY)
    assert (leadership.lease.followers(READY), leadership.lease.refusals) == ({"a", "c"}, {})
    assert (leadership.has_beacon_quorum(), leadership.term) == (False, 8)


@pytest.mark.parametrize(
    ("names", "end"), [("abcdefghi", "i: granted none"), ("abcdefghij", "1 more")]
)
def test_the_log_names_eight_voters_and_counts_the_rest(names, end):
    assert leading(names=names)[1].lease.why_lost(READY).endswith(f"; {end}")


def test_a_voter_that_refused_before_it_exited_is_reported_as_refusing():
    parts, leadership = leading()
    for peer in "bc":
        parts.voter.release(release(peer, GONE_NO), READY)
    leadership.lease.refusals["c"] = "term"
    replies = leadership.lease.last_replies(ready(900))
    assert [tuple(reply) for reply in replies] == [("b", 900, True, ""), ("c", None, False, "term")]


# --- the ballot


def test_standing_ends_the_pre_vote_and_so_does_abandoning():
    candidacy = fit_parts().candidacy
    for end in (candidacy.abandon, candidacy.stand):
        candidacy.ask_pre_votes(READY)
        end(READY)
        assert candidacy.pre is None


@pytest.mark.parametrize(("ok", "term"), [(True, 8), (False, 21)])
def test_only_a_refused_pre_vote_raises_the_next_term(ok, term):
    candidacy = fit_parts().candidacy
    assert not candidacy.count_pre_vote("b", PreVoteReply(1, ok, 20, "", 0), READY)
    assert candidacy.next_term() == term


@pytest.mark.parametrize(
    ("left_out", "digest", "term"),
    [("b", OTHER_DIGEST, 0), ("b", DIGEST, 7), ("c", OTHER_DIGEST, 7)],
)
def test_the_term_is_hidden_from_a_node_that_does_not_know_that_it_was_left_out(
    left_out, digest, term
):
    parts = fit_parts()
    parts.roster.left_out = (left_out,)
    parts.candidacy.answer_pre_vote("b", pre_vote(digest=digest), READY)
    assert sent(parts.out.drain(), PreVoteReply)[0][1].term == term


@pytest.mark.parametrize(
    ("rival", "yields"),
    [
        (beacon(), True),
        (vote(), False),
        (beacon(term=7), False),
        (beacon(digest=OTHER_DIGEST), False),
        (beacon("c"), False),
    ],
)
def test_a_candidate_that_has_asked_for_votes_yields_only_to_a_current_leader(rival, yields):
    parts, candidacy = standing()
    parts.voter.release(release("c"), READY)
    candidacy.yield_to(rival, READY)
    assert (candidacy.ballot is None, parts.store.voted_for) == (yields, "a")


def test_a_candidate_that_still_waits_for_its_disk_may_vote_for_a_rival_in_the_same_term():
    parts, candidacy = standing(has_asked=False)
    candidacy.yield_to(vote(), READY)
    assert parts.voter.may_vote(vote(), READY)


@pytest.mark.parametrize(
    ("is_vote", "term", "wins"), [(True, 8, True), (False, 8, False), (True, 7, False)]
)
def test_only_a_vote_in_the_term_of_the_ballot_counts(is_vote, term, wins):
    assert standing()[1].count_vote("b", grant(is_vote=is_vote, term=term), READY) is wins


def test_a_vote_request_is_repeated_only_after_the_guardian_has_registered_the_last():
    parts, candidacy = standing()
    hear(parts, term=8, leader="a")
    parts.out.drain()
    candidacy.vote_is_durable(READY)
    assert not candidacy.round_opened(2, 1, READY)
    for ms, rounds, next_ms in ((199, 0, 200), (200, 1, 400), (400, 0, 800)):
        candidacy.tick(ready(ms))
        assert (len(parts.out.drain()), candidacy.next_ns(ready(ms))) == (rounds, ns(next_ms))


@pytest.mark.parametrize("voter", ["silent", "disconnected", "too slow"])
def test_a_candidate_stops_waiting_for_the_disk_of_a_voter(voter):
    parts, candidacy = standing()
    ms = 20_000 if voter == "too slow" else 700
    hear(parts, 0 if voter == "silent" else ms, term=8, leader="a")
    if voter == "disconnected":
        parts.roster.link_closed("b", inc_of("b"))
    candidacy.tick(ready(ms))
    assert candidacy.ballot is None


@pytest.mark.parametrize(("is_writing", "ms"), [(True, 10_000), (False, 20_000)])
def test_a_candidate_waits_a_limited_time_for_its_own_disk(is_writing, ms):
    parts, candidacy = standing(has_asked=False)
    if is_writing:
        parts.store.next_save(READY)
    candidacy.tick(ready(ms - 1))
    assert candidacy.next_ns(ready(ms - 1)) == ns(ms + 199)
    candidacy.tick(ready(ms))
    assert candidacy.ballot is None
    assert {message.gone for _, message in sent(parts.out.drain(), Release)} == {False}


def test_a_candidacy_ends_with_the_promise_to_itself():
    parts, candidacy = standing(has_asked=False)
    parts.voter.expire(ready(2000))
    candidacy.tick(ready(2000))
    assert candidacy.ballot is None


# --- the leader


@pytest.mark.parametrize(
    "missing",
    [
        "guardian.is_connected",
        "guardian.is_off",
        "eligibility.is_healthy",
        "eligibility.ready_epoch",
    ],
)
def test_the_vips_wait_for_each_precondition(missing):
    parts, leadership = leading("", has_keeper=True)
    parts.eligibility.elsewhere, parts.eligibility.ready_epoch = None, 8
    name, fact = missing.split(".")
    part = getattr(parts, name)
    value = getattr(part, fact)
    setattr(part, fact, 0)
    acknowledge(leadership)
    assert not taken(parts, Escalate)
    setattr(part, fact, value)
    leadership.managers_ready(ready(540))  # leaves exactly the shortest usable lease
    assert taken(parts, Escalate)


def test_a_resigning_leader_neither_sends_nor_counts_heartbeats():
    parts, leadership = leading()
    leadership.beacon(READY)
    parts.resign(FAILBACK, READY)
    parts.out.drain()
    leadership.round_opened(1, 2, READY)
    acknowledge(leadership, "c")
    assert (parts.out.drain(), leadership.lease.followers(READY)) == ((), {"a", "b"})


def test_a_round_that_the_leader_has_not_opened_is_not_sent():
    parts, leadership = leading()
    leadership.round_opened(1, 7, READY)
    assert not parts.out.drain()


@pytest.mark.parametrize(("ms", "count"), [(1099, 1), (1100, 0)])
def test_a_renewal_reaches_the_guardian_once_and_only_while_it_is_valid(ms, count):
    parts, leadership = leading()
    heartbeat(leadership, 200)
    leadership.lease.credit("b", grant(number=2, ms=200), ready(200))
    leadership.lease.recount()
    leadership.escalated(ready(ms))
    assert len(taken(parts, Extend)) == count
    leadership.act_on_lease(ready(ms))
    assert not taken(parts, Extend)


@pytest.mark.parametrize("event", ["probe_ended", "managers_ready"])
def test_the_time_to_acquire_the_vips_restarts_when_an_obstacle_ends(event):
    _, leadership = leading("", ready_wait_ns=SECOND)
    getattr(leadership, event)(ready(100))
    assert [leadership.reason_to_resign(ready(ms)) for ms in (499, 500)] == [
        None,
        ReasonCode.NOT_ESCALATED,
    ]


@pytest.mark.parametrize(("wait_ns", "reason"), [(0, ReasonCode.NOT_ESCALATED), (SECOND, None)])
def test_a_promotion_extends_the_time_to_acquire_the_vips(wait_ns, reason):
    parts, leadership = leading(ready_wait_ns=wait_ns)
    heartbeat(leadership, 10_400)
    acknowledge(leadership)
    parts.guardian.answered()
    assert leadership.reason_to_resign(ready(10_500)) is reason


def test_a_refused_request_extends_that_time_by_its_own_duration():
    _, leadership = leading("")
    leadership.granted("b", grant(), ready(100))
    leadership.refused(ready(150))
    leadership.beacon(ready(150))
    assert leadership.next_ns(ready(150)) == ns(450)


def test_a_refused_request_is_repeated_at_once_if_the_lease_was_renewed_meanwhile():
    parts, leadership = leading()
    heartbeat(leadership, 200)
    acknowledge(leadership)
    parts.guardian.went_off(9)
    leadership.refused(ready(200))
    assert [request.round for request in taken(parts, Escalate)] == [2]


def test_a_leader_resigns_when_its_guardian_has_been_silent_for_a_lease():
    _, leadership = leading()
    heartbeat(leadership, 100)
    heartbeat(leadership, 900)
    acknowledge(leadership)
    assert leadership.next_ns(ready(900)) == ns(1000)
    assert leadership.reason_to_resign(ready(1000)) is ReasonCode.GUARDIAN_SILENT


@pytest.mark.parametrize(
    ("ms", "term", "pending"), [(899, 20, 11), (900, 10, 11), (900, 11, 12), (1100, 20, 11)]
)
def test_a_reelection_restarts_only_for_a_higher_term_after_a_pause_and_under_a_lease(
    ms, term, pending
):
    _, leadership = leading()
    leadership.reelect_above(10, READY)
    heartbeat(leadership, 200)
    acknowledge(leadership)
    leadership.reelect(Nack(term, leading=False, reason="term"), ready(ms))
    assert leadership.pending_term() == pending


def test_a_reelection_asks_for_votes_once_its_own_is_durable_and_counts_only_those():
    parts, leadership = leading()
    leadership.reelect_above(8, READY)
    leadership.vote_is_durable(READY)
    leadership.beacon(READY)
    save_all(parts, READY)
    leadership.vote_is_durable(READY)
    leadership.round_opened(1, 2, READY)
    assert not sent(parts.out.drain(), Vote)
    leadership.tick(READY)
    leadership.round_opened(1, 3, READY)
    assert len(sent(parts.out.drain(), Vote)) == 2
    for term, pending in ((8, 9), (9, None)):
        leadership.granted("b", grant(term=term, is_vote=True), READY)
        assert (leadership.term, leadership.pending_term()) == (term, pending)


def test_a_stored_member_list_counts_only_from_a_voter_that_supports_the_current_lease():
    _, leadership = leading("")
    leadership.granted("b", grant(stored=DIGEST), READY)
    heartbeat(leadership, 200)
    leadership.granted("c", grant("c", 2, 200, stored=DIGEST), ready(200))
    assert leadership.lease.stored_by(ready(200)) == {"c"}


def test_an_acknowledgement_from_another_process_of_a_voter_is_not_a_heartbeat_quorum():
    _, leadership = leading("")
    leadership.granted("b", grant(voter_inc=inc_of("b", 1)), READY)
    assert not leadership.has_beacon_quorum()


@pytest.mark.parametrize(
    ("is_on", "has_restarted", "count"), [(True, False, 1), (True, True, 0), (False, False, 0)]
)
def test_held_vips_are_announced_again_for_a_late_follower_unless_it_has_just_started(
    is_on, has_restarted, count
):
    parts, leadership = leading()
    parts.guardian.is_on = is_on
    if has_restarted:
        leadership.lease.peer_started("c")
    acknowledge(leadership, "cc")
    assert len(taken(parts, Reannounce)) == count


def test_a_reelection_does_not_discard_the_heartbeat_that_the_guardian_is_registering():
    parts, leadership = leading()
    leadership.reelect_above(8, READY)
    leadership.beacon(READY)
    save_all(parts, READY)
    leadership.vote_is_durable(READY)
    leadership.round_opened(1, 2, READY)
    assert len(sent(parts.out.drain(), Beacon)) == 2


@pytest.mark.parametrize(("followers", "asked"), [("b", ["b"]), ("", [])])
def test_a_reelection_asks_only_known_processes_and_only_under_a_lease(followers, asked):
    parts, leadership = leading(followers)
    parts.roster.peers["c"].inc = None
    leadership.reelect_above(8, READY)
    save_all(parts, READY)
    leadership.vote_is_durable(READY)
    leadership.round_opened(1, 2, READY)
    assert [peer for peer, _ in sent(parts.out.drain(), Vote)] == asked


def test_the_votes_give_the_winner_a_lease_before_its_first_heartbeat():
    parts, candidacy = standing()
    assert candidacy.count_vote("b", grant(is_vote=True), READY)
    parts.win(READY)
    assert parts.leadership.lease.left_ns(READY) == parts.ctx.timing.soft_ns


def test_a_heartbeat_is_still_sent_if_the_guardian_registers_it_after_the_next_is_due():
    parts, leadership = leading()
    leadership.beacon(ready(200))
    leadership.tick(ready(400))
    leadership.round_opened(1, 2, ready(400))
    assert len(sent(parts.out.drain(), Beacon)) == 2
