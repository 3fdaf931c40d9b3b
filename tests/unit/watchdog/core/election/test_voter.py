"""The promise of a voter: when it is given, when it ends, and what a RELEASE does.

What the node has on disk, and when.
"""

from dataclasses import replace

import pytest

from tests.unit.watchdog.core.support import (
    DIGEST,
    OTHER_DIGEST,
    PROMISE_MS,
    READY,
    START,
    TIMING,
    after,
    beacon,
    fit_parts,
    hello,
    inc_of,
    parts_of,
    ready,
    record,
    release,
    settings,
    tenure,
    vote,
)
from watchdog.child.packets import Welcome
from watchdog.core.effects import HardState
from watchdog.core.election.voter import BAD_DISK_EXIT_NS, StableStore, Voter
from watchdog.core.members.roster import INCARNATIONS_MAX
from watchdog.core.messages import GONE_NO, Release, Tenure
from watchdog.core.settings import LENT_MAX_MS, covering_ms, promise_covers
from watchdog.timing.instant import MS


def ledger_of(loaded: HardState | None = None) -> StableStore:
    """The ledger of a node that started with this record."""
    return StableStore(settings(), loaded or record(), START)


def test_a_node_starts_from_what_it_loaded() -> None:
    """It keeps term, vote, longest promise and seq."""
    store = ledger_of(record(seq=9, term=12, voted_for="c"))
    assert (store.seq, store.term, store.voted_for) == (9, 12, "c")
    assert store.max_promise_ms == TIMING.promise_ms
    assert store.durable_seq == 9
    assert not store.has_written


def test_a_blank_node_has_nothing_durable() -> None:
    """So no message that relies on the disk may leave."""
    store = StableStore(settings(), None, START)
    assert store.durable_seq == 0
    assert not store.holds_term(0)
    assert not store.holds_vote(0, "a")
    assert not store.holds_promise(0)


def test_a_vote_is_durable_only_after_its_write() -> None:
    """VOTE and GRANT wait for it."""
    store = ledger_of()
    store.vote(8, "b")
    save = store.next_save(START)
    assert save is not None
    assert (save.record.term, save.record.voted_for, save.record.seq) == (8, "b", 6)
    assert save.record.digest == DIGEST
    assert not store.holds_vote(8, "b")
    assert not store.holds_term(8)
    store.saved(save.ticket)
    assert store.holds_vote(8, "b")
    assert not store.holds_vote(8, "c")
    assert store.holds_term(8)
    assert not store.holds_term(9)
    assert store.has_written


def test_one_write_is_in_flight_and_the_rest_goes_into_one_next_write() -> None:
    """A slow disk must not build up a backlog."""
    store = ledger_of()
    store.vote(8, "b")
    first = store.next_save(START)
    assert first is not None
    for term in (9, 10, 11):
        store.adopt(term)
        assert store.next_save(START) is None
    store.saved(first.ticket)
    assert store.holds_vote(8, "b")
    second = store.next_save(START)
    assert second is not None
    assert (second.record.term, second.record.voted_for, second.record.seq) == (11, None, 7)
    store.saved(second.ticket)
    assert store.next_save(START) is None


def test_an_unchanged_record_is_not_written() -> None:
    """So the renewal of a promise needs no write."""
    store = ledger_of(record(voted_for="b"))
    store.vote(7, "b")
    store.adopt(7)
    store.promise(TIMING.promise_ms, START)
    assert store.next_save(START) is None
    store.touch()
    assert store.next_save(START) is not None


def test_the_vote_of_a_term_is_never_given_twice() -> None:
    """That would be an internal error, and stops the node."""
    store = ledger_of(record(voted_for="b"))
    with pytest.raises(AssertionError, match="second vote"):
        store.vote(7, "c")
    with pytest.raises(AssertionError, match="second vote"):
        store.vote(6, "c")


def test_terms_only_rise() -> None:
    """Epochs are terms, and fencing tokens must rise."""
    with pytest.raises(AssertionError, match="only rise"):
        ledger_of().adopt(6)


def test_adopting_the_own_term_keeps_the_vote_unless_it_is_blocked() -> None:
    """A node that has recovered has no vote left in its term."""
    store = ledger_of(record(voted_for="b"))
    store.adopt(7)
    assert store.voted_for == "b"
    store.adopt(7, "!")
    assert store.voted_for == "!"
    store.adopt(8)
    assert store.voted_for is None


def test_a_failed_write_is_never_tried_again_and_makes_the_disk_bad() -> None:
    """After one failure, a later fdatasync may report success without writing the data."""
    store = ledger_of()
    store.vote(8, "b")
    save = store.next_save(START)
    assert save is not None
    store.save_failed(save.ticket, after(5))
    assert store.is_bad(after(5))
    assert store.next_save(after(6)) is None
    store.saved(save.ticket)
    assert not store.holds_vote(8, "b")


def test_an_answer_for_an_unknown_ticket_is_ignored() -> None:
    """Only the write in flight can be answered."""
    store = ledger_of()
    store.vote(8, "b")
    save = store.next_save(START)
    assert save is not None
    store.saved(save.ticket + 1)
    store.save_failed(save.ticket + 1, START)
    assert not store.holds_term(8)
    assert not store.is_bad(START)
    store.saved(save.ticket)
    store.saved(save.ticket)
    assert store.holds_term(8)


def test_a_write_that_takes_ten_seconds_makes_the_disk_bad() -> None:
    """Until it is done. The time is measured by the faster clock."""
    store = ledger_of()
    assert not store.is_bad(after(99_999))
    store.touch()
    save = store.next_save(START)
    assert save is not None
    assert not store.is_bad(after(9_999))
    assert store.is_bad(after(10_000))
    assert store.is_bad(after(1, 10_000))
    store.saved(save.ticket)
    assert not store.is_bad(after(10_000))


def stored_vote(store: StableStore) -> tuple[int, str | None]:
    """Finish the next write, and return the term and the vote in it."""
    save = store.next_save(START)
    assert save is not None
    store.saved(save.ticket)
    return save.record.term, save.record.voted_for


def test_a_vote_that_was_stored_in_advance_is_cast_without_a_write() -> None:
    store = ledger_of(record(term=12, voted_for="c"))
    store.store_next_vote("b")
    assert stored_vote(store) == (13, "b")
    assert (store.term, store.voted_for) == (12, "c")
    store.vote(13, "b")
    assert store.holds_vote(13, "b")
    assert store.next_save(START) is None


def test_a_node_may_vote_for_another_candidate_after_storing_a_vote_in_advance() -> None:
    store = ledger_of(record(term=12, voted_for="c"))
    store.store_next_vote("b")
    stored_vote(store)
    store.vote(13, "c")
    assert not store.holds_vote(13, "c")
    assert stored_vote(store) == (13, "c")


def test_a_vote_is_not_durable_while_a_write_replaces_it() -> None:
    """After a power failure the node would otherwise vote twice in term 13."""
    store = ledger_of(record(term=12, voted_for="c"))
    store.store_next_vote("b")
    stored_vote(store)
    store.adopt(13)
    assert store.next_save(START) is not None
    store.vote(13, "b")
    assert not store.holds_vote(13, "b")


def test_a_node_exits_ten_seconds_after_its_disk_failed() -> None:
    """The next process tries the disk again before it relies on it."""
    store = ledger_of()
    assert not store.is_lost(after(99_999))
    store.touch()
    save = store.next_save(START)
    assert save is not None
    store.save_failed(save.ticket, after(0))
    assert not store.is_lost(after(BAD_DISK_EXIT_NS / MS - 1))
    assert store.is_lost(after(BAD_DISK_EXIT_NS / MS))


def test_a_longer_promise_is_written_before_it_is_given() -> None:
    """The next process must sit out for long enough."""
    store = ledger_of()
    store.promise(5000, START)
    assert not store.holds_promise(5000)
    save = store.next_save(START)
    assert save is not None
    store.saved(save.ticket)
    assert store.holds_promise(5000)
    assert not store.holds_promise(5001)


def test_longer_promises_of_an_earlier_process_are_forgotten_once_they_ran_out() -> None:
    """By the slower clock. Then the sit-out of the next process can be shorter."""
    store = ledger_of(replace(record(), max_promise_ms=5000))
    store.forget_longer_promises(after(9999, 5000), TIMING.promise_ms)
    assert store.max_promise_ms == 5000
    store.forget_longer_promises(after(5001), TIMING.promise_ms)
    assert store.max_promise_ms == TIMING.promise_ms
    assert store.next_save(START) is not None


def test_a_longer_promise_of_this_process_is_remembered_until_it_has_run_out() -> None:
    """A holder with a slower timing may renew it for hours."""
    store = ledger_of()
    for ms in (100_000, 200_000):
        store.promise(5000, after(ms))
    store.forget_longer_promises(after(205_000), TIMING.promise_ms)
    assert store.max_promise_ms == 5000
    store.forget_longer_promises(after(205_001), TIMING.promise_ms)
    assert store.max_promise_ms == TIMING.promise_ms


def test_the_seq_is_raised_above_what_peers_remember() -> None:
    """The next record gets the highest seq + 1."""
    store = ledger_of()
    store.raise_seq(40)
    store.raise_seq(30)
    store.touch()
    save = store.next_save(START)
    assert save is not None
    assert save.record.seq == 41


def test_the_old_list_is_kept_until_the_new_one_is_accepted() -> None:
    """So a restart in the middle continues the change."""
    old = (("a", 1), ("b", 1))
    store = StableStore(settings(old_members=old), record(), START)
    assert store.old_members == old
    again = StableStore(settings(), replace(record(), old_members=old), START)
    assert again.old_members == old
    foreign = StableStore(
        settings(), replace(record(), old_members=old, digest=OTHER_DIGEST), START
    )
    assert foreign.old_members == ()
    again.membership_accepted()
    save = again.next_save(START)
    assert save is not None
    assert save.record.old_members == ()
    assert save.record.members == (("a", 1), ("b", 1), ("c", 1))


def test_a_long_promise_is_not_durable_while_a_shorter_one_is_being_written() -> None:
    """After a power cut the next process would sit out for too short a time."""
    store = ledger_of(replace(record(), max_promise_ms=5000))
    store.forget_longer_promises(after(5001), TIMING.promise_ms)
    shorter = store.next_save(after(5001))
    assert shorter is not None
    store.promise(5000, after(5002))
    assert not store.holds_promise(5000)
    assert store.holds_promise(TIMING.promise_ms)
    store.saved(shorter.ticket)
    assert not store.holds_promise(5000)
    longer = store.next_save(after(5003))
    assert longer is not None
    store.saved(longer.ticket)
    assert store.holds_promise(5000)


def test_a_failed_write_with_a_shorter_promise_may_be_on_disk() -> None:
    """The next process reads whichever record is there."""
    store = ledger_of(replace(record(), max_promise_ms=5000))
    store.forget_longer_promises(after(5001), TIMING.promise_ms)
    shorter = store.next_save(after(5001))
    assert shorter is not None
    store.save_failed(shorter.ticket, after(5002))
    assert not store.holds_promise(5000)


@pytest.mark.parametrize(("write_ms", "limit_ms"), [(5, 30_000), (280, 30_000), (3_000, 300_000)])
def test_a_slow_write_raises_the_time_limit_of_a_promotion(write_ms: int, limit_ms: int) -> None:
    store = ledger_of()
    store.touch()
    store.next_save(START)
    store.time_write(after(write_ms))
    assert store.stretched(30_000 * MS) == limit_ms * MS
    assert store.stretched(0) == 0, "a node without PostgreSQL gets no extra time"


def test_a_slow_write_raises_the_time_limit_to_five_minutes_at_most_and_for_as_long() -> None:
    store = ledger_of()
    store.touch()
    store.next_save(START)
    store.time_write(after(9_000))
    store.forget_slow_writes(after(308_999))
    assert store.stretched(30_000 * MS) == 300_000 * MS
    store.forget_slow_writes(after(309_000))
    assert store.stretched(30_000 * MS) == 30_000 * MS


@pytest.mark.parametrize(("voted_for", "term"), [("b", 7), ("a", 6)])
def test_only_the_own_vote_of_the_current_term_can_be_withdrawn(voted_for: str, term: int) -> None:
    store = ledger_of(record(term=7, voted_for=voted_for))
    store.withdraw_own_vote(term)
    assert (store.term, store.voted_for) == (7, voted_for)
    assert store.next_save(START) is None


def test_a_second_report_of_a_finished_write_is_not_timed() -> None:
    store = ledger_of()
    store.touch()
    store.saved(store.next_save(START).ticket)
    store.time_write(after(9_000))
    assert store.slow_write_ns == 0


SLOWEST_MS = max(ms for ms in range(LENT_MAX_MS) if covering_ms(ms) <= LENT_MAX_MS)
"""The longest `hard` that a voter with another timing covers."""


def voter_of() -> Voter:
    """A voter that is free to promise anything to b and c."""
    return fit_parts().voter


def granted(voter: Voter, no: int = 1, number: int = 1, ms: float = 0) -> Voter:
    """The same voter after a promise to b."""
    voter.give(tenure("b", no), number, ready(ms))
    return voter


# --- may_promise, line by line


def test_an_eligible_voter_may_promise_any_member() -> None:
    assert voter_of().may_promise(tenure("b"), 1, DIGEST)


def test_a_node_without_state_promises_nothing() -> None:
    """It may have promised another node before."""
    voter = voter_of()
    voter.is_amnesiac = True
    assert not voter.may_promise(tenure("b"), 1, DIGEST)


def test_a_tenure_under_another_list_gets_no_promise() -> None:
    """Quorums of two lists need not have a voter in common."""
    assert not voter_of().may_promise(tenure("b"), 1, OTHER_DIGEST)


def test_a_voter_that_is_not_off_promises_only_itself() -> None:
    """While the guardian holds anything, this node still relies on the promises of others."""
    parts = fit_parts()
    parts.guardian.is_off = False
    assert not parts.voter.may_promise(tenure("b"), 1, DIGEST)
    assert parts.voter.may_promise(tenure("a"), 1, DIGEST)


def test_a_released_tenure_gets_no_promise() -> None:
    """It has ended forever. A later one of the same process has not."""
    voter = voter_of()
    voter.release(release("b", no=3), READY)
    assert not voter.may_promise(tenure("b", 3), 9, DIGEST)
    assert not voter.may_promise(tenure("b", 2), 9, DIGEST)
    assert voter.may_promise(tenure("b", 4), 1, DIGEST)


def test_only_the_current_incarnation_gets_a_promise() -> None:
    """A late request of a dead process must not move a promise back."""
    parts = fit_parts()
    parts.roster.hello_received("b", hello("b", life=1), READY)
    assert not parts.voter.may_promise(tenure("b"), 1, DIGEST)
    assert parts.voter.may_promise(tenure("b", life=1), 1, DIGEST)


@pytest.mark.parametrize(
    ("no", "number", "allowed"),
    [(2, 5, False), (2, 4, False), (1, 9, False), (2, 6, True), (3, 0, True)],
)
def test_a_promise_moves_only_to_a_newer_round(no: int, number: int, allowed: bool) -> None:
    """A duplicate or late round would count from an older instant."""
    assert granted(voter_of(), no=2, number=5).may_promise(tenure("b", no), number, DIGEST) is (
        allowed
    )


def test_rounds_granted_are_remembered_after_the_promise_expired() -> None:
    """An old beacon that arrives later must not be granted again."""
    voter = granted(voter_of(), number=5)
    voter.expire(ready(PROMISE_MS))
    assert voter.promise is None
    assert not voter.may_promise(tenure("b"), 5, DIGEST)
    assert voter.may_promise(tenure("b"), 6, DIGEST)


def test_an_active_promise_refuses_every_other_node() -> None:
    """A voter has at most one promise at a time."""
    voter = granted(voter_of())
    assert not voter.may_promise(tenure("c"), 1, DIGEST)
    assert not voter.may_promise(tenure("a"), 1, DIGEST)


def test_the_holder_itself_may_renew_with_a_new_tenure() -> None:
    """The holder is compared by node: it knows that its older tenure is over."""
    assert granted(voter_of()).may_promise(tenure("b", 2), 1, DIGEST)


# --- expiry


def test_a_promise_ends_by_the_slower_clock() -> None:
    """A voter must keep it for long enough."""
    voter = granted(voter_of())
    assert voter.expire(ready(2 * PROMISE_MS, PROMISE_MS - 1)) is None
    assert voter.expire(ready(PROMISE_MS - 1, 2 * PROMISE_MS)) is None
    assert voter.promise is not None
    assert voter.expire(ready(2 * PROMISE_MS, PROMISE_MS)) == "b"
    assert voter.promise is None


def test_an_expired_promise_starts_the_election_delays_without_its_holder() -> None:
    """t0 is the end of the promise. The silent holder has no rank."""
    parts = fit_parts()
    granted(parts.voter)
    parts.voter.expire(ready(PROMISE_MS))
    assert parts.voter.free_since == ready(PROMISE_MS)
    assert not parts.roster.peers["b"].is_ranked
    assert parts.roster.peers["c"].is_ranked


def test_the_own_promise_expires_like_any_other() -> None:
    """A node that promised itself and lost its rounds may vote for another one then."""
    voter = voter_of()
    voter.give(tenure("a"), 1, READY)
    assert voter.expire(ready(PROMISE_MS)) == "a"


def test_the_remaining_time_is_zero_without_a_promise() -> None:
    """The answer to a pre-vote carries it as retry_ms."""
    voter = voter_of()
    assert voter.promise_left_ns(READY) == 0
    assert granted(voter).promise_left_ns(ready(1000)) == TIMING.promise_ns - 1000 * MS


def test_a_node_follows_the_holder_of_its_promise() -> None:
    """The coordinator that a node knows is the holder of its promise."""
    voter = voter_of()
    assert voter.follows() is None
    voter.give(tenure("a"), 1, READY)
    assert voter.follows() is None
    voter.expire(ready(PROMISE_MS))
    assert granted(voter, ms=PROMISE_MS).follows() == "b"


# --- may_vote


def test_an_eligible_voter_votes_in_a_higher_term_and_in_its_own_if_free() -> None:
    """One vote per term."""
    parts = fit_parts()
    assert parts.store.term == 7
    assert parts.voter.may_vote(vote("b", 8), READY)
    assert parts.voter.may_vote(vote("b", 7), READY)
    assert not parts.voter.may_vote(vote("b", 6), READY)


def test_the_vote_of_a_term_is_spent_once() -> None:
    """It is stored. The same candidate may get the same answer again."""
    voter = fit_parts(loaded=record(voted_for="c")).voter
    assert not voter.may_vote(vote("b", 7), READY)
    assert voter.may_vote(vote("c", 7), READY)
    assert voter.may_vote(vote("b", 8), READY)


def test_a_recovered_node_has_no_vote_left_in_its_term() -> None:
    """It cannot know for which node it voted."""
    assert not fit_parts(loaded=record(voted_for="!")).voter.may_vote(vote("b", 7), READY)


def test_no_vote_during_the_sit_out() -> None:
    """A promise of an earlier process may still stand."""
    parts = parts_of()
    parts.guardian.welcomed(Welcome(0, off_clean=True))
    parts.roster.hello_received("b", hello("b"), after(0))
    assert not parts.voter.may_vote(vote("b"), after(PROMISE_MS - 1))
    assert parts.voter.may_vote(vote("b"), after(PROMISE_MS))


def test_no_vote_with_a_bad_disk() -> None:
    """A vote that is not durable could be given twice."""
    parts = fit_parts()
    parts.store.failed_at = READY
    assert not parts.voter.may_vote(vote("b"), READY)


def test_a_vote_is_refused_if_no_promise_can_cover_the_candidates_hard_deadline() -> None:
    """The longest promise of this voter does not cover its hard bound."""
    voter = voter_of()
    assert voter.may_vote(vote("b", hard_ms=SLOWEST_MS), READY)
    assert not voter.may_vote(vote("b", hard_ms=SLOWEST_MS + 1), READY)


def test_no_vote_that_would_break_the_promise() -> None:
    """VOTE and BEACON obey the same rule."""
    assert not granted(voter_of()).may_vote(vote("c", 9), READY)


def test_a_vote_reservation_is_for_one_node_and_expires() -> None:
    """A named successor goes first, for a moment."""
    voter = voter_of()
    voter.release(release("b", successor="c"), READY)
    assert not voter.may_vote(vote("b", 9, tenure=tenure("b", 2)), READY)
    assert voter.may_vote(vote("c", 9), READY)
    voter.expire(ready(TIMING.reserve_ns / MS))
    assert voter.may_vote(vote("b", 9, tenure=tenure("b", 2)), READY)


# --- refusal_of


def test_a_beacon_of_an_equal_or_higher_term_is_granted() -> None:
    voter = voter_of()
    assert voter.refusal_of(beacon("b", 7), READY) == ""
    assert voter.refusal_of(beacon("b", 9), READY) == ""


def test_a_beacon_is_granted_during_the_sit_out() -> None:
    """The sit-out prevents only votes: a promise that is given now always binds."""
    parts = parts_of()
    parts.guardian.welcomed(Welcome(0, off_clean=True))
    parts.roster.hello_received("b", hello("b"), after(1))
    assert parts.voter.is_sitting_out(after(2))
    assert parts.voter.refusal_of(beacon("b", 7), after(2)) == ""


def test_a_beacon_of_a_lower_term_is_refused_unless_voted_for_and_promised() -> None:
    """During a re-election in place the old term goes on."""
    parts = fit_parts()
    assert parts.voter.refusal_of(beacon("b", 6), READY) == "term"
    parts.store.vote(9, "b")
    assert parts.voter.refusal_of(beacon("b", 8), READY) == "term"
    parts.voter.give(tenure("b"), 1, READY)
    assert parts.voter.refusal_of(beacon("b", 8), READY) == ""
    parts.store.vote(10, "c")
    assert parts.voter.refusal_of(beacon("b", 8), READY) == "term"


def test_a_beacon_with_another_member_list_is_refused_for_that_reason() -> None:
    """The leader must not take this for a higher term."""
    assert voter_of().refusal_of(beacon("b", digest=OTHER_DIGEST), READY) == "members"


def test_a_beacon_of_a_holder_that_outlasts_the_promise_is_refused() -> None:
    """The reason `promise` makes the leader hand over."""
    assert voter_of().refusal_of(beacon("b", hard_ms=SLOWEST_MS), READY) == ""
    assert voter_of().refusal_of(beacon("b", hard_ms=SLOWEST_MS + 1), READY) == "promise"


# --- a holder with another timing


def test_a_promise_covers_the_hard_deadline_of_its_holder() -> None:
    """While a slower timing is rolled out, the files of the nodes differ."""
    voter = voter_of()
    voter.give(tenure("b"), 1, READY, hard_ms=2000)
    assert voter.promise is not None
    assert promise_covers(voter.promise.ms, 2000)
    assert not promise_covers(voter.promise.ms - 1, 2000)
    assert voter.expire(ready(PROMISE_MS + 1)) is None
    assert not voter.may_promise(tenure("c"), 1, DIGEST)
    assert voter.expire(ready(voter.promise.ms)) == "b"


def test_a_promise_is_never_shorter_than_this_nodes_own() -> None:
    """A holder with a faster timing gets no shorter promise."""
    voter = voter_of()
    voter.give(tenure("b"), 1, READY, hard_ms=100)
    assert voter.promise is not None
    assert voter.promise.ms == TIMING.promise_ms


def test_the_next_process_sits_out_the_longest_promise() -> None:
    """Its length is on disk before the promise is given. The same is true after a suspend."""
    parts = fit_parts()
    voter = parts.voter
    voter.give(tenure("b"), 1, READY, hard_ms=2000)
    assert parts.store.max_promise_ms == voter.required_sitout_ms > TIMING.promise_ms
    assert not parts.store.holds_promise(voter.required_sitout_ms)
    voter.restart_sitout(READY)
    assert voter.sitout_left_ns(READY) == voter.required_sitout_ms * MS


def test_the_stored_wait_never_drops_below_the_active_promise() -> None:
    """One promise has expired; a shorter one to another member has not."""
    parts = fit_parts()
    parts.voter.give(tenure("b"), 1, READY, hard_ms=5000)
    long_ms = parts.voter.required_sitout_ms
    parts.voter.expire(ready(long_ms))
    parts.voter.give(tenure("c"), 1, ready(long_ms), hard_ms=2000)
    parts.store.forget_longer_promises(ready(long_ms + 1), parts.voter.required_sitout_ms)
    assert (
        TIMING.promise_ms < parts.store.max_promise_ms == parts.voter.required_sitout_ms < long_ms
    )


def test_a_hello_shows_how_long_a_promise_the_peer_needs() -> None:
    """A node that lost its state is told how long it may have promised."""
    parts = fit_parts()
    assert parts.voter.needed_ms == TIMING.promise_ms
    parts.roster.hello_received("b", hello("b", hard_ms=2000), READY)
    assert promise_covers(parts.voter.needed_ms, 2000)
    parts.roster.hello_received("b", hello("b", hard_ms=600_000), READY)
    assert parts.voter.needed_ms == LENT_MAX_MS


def test_a_voter_with_a_failed_disk_grants_renewals_but_no_new_term() -> None:
    """Renewals need no disk, but a new term must be durable."""
    parts = fit_parts()
    parts.store.failed_at = READY
    assert parts.voter.refusal_of(beacon("b", 7), READY) == ""
    assert parts.voter.refusal_of(beacon("b", 8), READY) == "storage"


def test_a_beacon_is_refused_during_a_promise_to_another_node() -> None:
    """Safety rests on this rule."""
    assert granted(voter_of()).refusal_of(beacon("c", 99), READY) == "promised"


# --- copies


def test_only_a_repeat_of_the_last_granted_round_counts_as_a_duplicate() -> None:
    """It is answered again, and does not move the promise."""
    voter = voter_of()
    assert not voter.is_copy(tenure("b"), 1)
    granted(voter, number=2)
    assert voter.is_copy(tenure("b"), 2)
    assert not voter.is_copy(tenure("b"), 1)
    assert not voter.is_copy(tenure("b", 2), 2)
    voter.expire(ready(PROMISE_MS))
    assert not voter.is_copy(tenure("b"), 2)


# --- the sit-out


def test_the_sit_out_ends_by_the_slower_clock() -> None:
    """Neither a slewed clock nor a suspend shortens it."""
    voter = parts_of().voter
    assert voter.is_sitting_out(after(9000, PROMISE_MS - 1))
    assert voter.is_sitting_out(after(PROMISE_MS - 1, 9000))
    assert not voter.is_sitting_out(after(9000, PROMISE_MS))
    voter.expire(after(9001, PROMISE_MS + 1))
    assert voter.free_since == after(9001, PROMISE_MS + 1)
    assert voter.sitout_left_ns(after(0)) == 0


def test_the_sit_out_is_as_long_as_the_longest_promise_ever_made() -> None:
    """An earlier process may have promised more than the current file says."""
    loaded = record()
    longer = type(loaded)(5, 7, None, 5000, loaded.digest, loaded.members)
    voter = parts_of(loaded=longer).voter
    assert voter.is_sitting_out(after(4999))
    assert not voter.is_sitting_out(after(5000))


def test_a_peer_that_remembers_longer_promises_prolongs_the_sit_out() -> None:
    """A voter with a new disk has forgotten them."""
    voter = parts_of(amnesiac=True).voter
    assert not voter.prolong_sitout(TIMING.promise_ms, after(0))
    assert voter.prolong_sitout(5000, after(PROMISE_MS + 1))
    assert voter.is_sitting_out(after(4999))
    assert not voter.is_sitting_out(after(5000))


def test_extending_the_wait_after_a_start_to_a_past_time_has_no_effect() -> None:
    """Time that has passed counts."""
    voter = parts_of(amnesiac=True).voter
    assert voter.prolong_sitout(5000, after(6000))
    assert not voter.is_sitting_out(after(6000))


def test_a_suspend_starts_the_sit_out_again() -> None:
    """It is unknown how much of it the machine was suspended."""
    voter = voter_of()
    voter.restart_sitout(READY)
    assert voter.is_sitting_out(ready(PROMISE_MS - 1))
    assert not voter.is_sitting_out(ready(PROMISE_MS))


def test_the_length_of_a_promise_is_stored_for_the_next_process() -> None:
    """max_promise_ms must be durable before the first longer grant leaves."""
    parts = fit_parts(loaded=record())
    parts.store.max_promise_ms = 0
    granted(parts.voter)
    assert parts.store.max_promise_ms == TIMING.promise_ms


# --- releases


def test_a_release_ends_the_promise_to_its_tenure() -> None:
    """Its holder is off, so another node can have the promise immediately."""
    voter = granted(voter_of())
    assert voter.release(release("b"), ready(10))
    assert voter.promise is None
    assert voter.free_since == ready(10)
    assert voter.may_promise(tenure("c"), 1, DIGEST)


def test_a_release_of_an_older_tenure_does_not_end_a_newer_promise() -> None:
    """Otherwise a late RELEASE would end a promise that still binds."""
    voter = granted(voter_of(), no=2)
    assert not voter.release(release("b", no=1), READY)
    assert voter.promise is not None


def test_a_release_of_another_incarnation_does_not_end_the_promise() -> None:
    """An exit release can only name a process that has ended."""
    parts = fit_parts()
    parts.roster.hello_received("b", hello("b", life=1), READY)
    parts.voter.give(tenure("b", life=1), 1, READY)
    gone = Release(Tenure("b", inc_of("b"), GONE_NO), 0, None, gone=True)
    assert not parts.voter.release(gone, READY)
    assert parts.voter.promise is not None


def test_a_release_of_an_older_tenure_does_not_lower_what_is_released() -> None:
    """The highest number per incarnation counts."""
    voter = voter_of()
    voter.release(release("b", no=5), READY)
    voter.release(release("b", no=2), READY)
    assert voter.is_released(tenure("b", 5))


def test_only_the_first_release_of_a_tenure_makes_a_reservation() -> None:
    """It is sent three times, and a late copy must not stop another election."""
    voter = granted(voter_of())
    voter.release(release("b", successor="c"), READY)
    assert voter.reserve is not None
    voter.expire(ready(TIMING.reserve_ns / MS))
    voter.release(release("b", successor="c"), ready(TIMING.reserve_ns / MS))
    assert voter.reserve is None


@pytest.mark.parametrize(("reason", "is_kept"), [("check failed", False), ("", True)])
def test_a_resignation_ends_a_reservation_but_a_lost_election_does_not(reason, is_kept):
    voter = voter_of()
    voter.release(release("b", successor="c"), READY)
    voter.release(replace(release("c"), reason=reason), READY)
    assert (voter.reserve is not None) == is_kept


def test_a_late_copy_of_a_resignation_does_not_end_a_later_reservation() -> None:
    voter, resignation = voter_of(), replace(release("c"), reason="check failed")
    voter.release(resignation, READY)
    voter.release(release("b", successor="c"), READY)
    voter.release(resignation, READY)
    assert voter.reserve is not None


def test_a_release_makes_no_reservation_while_another_promise_stands() -> None:
    """The voter is not free."""
    voter = granted(voter_of())
    voter.release(release("c", successor="a"), READY)
    assert voter.reserve is None


def test_a_release_drops_its_holder_from_the_ranking_if_it_is_current() -> None:
    """Until its next HELLO no node waits for it."""
    parts = fit_parts()
    parts.voter.release(release("b"), READY)
    assert not parts.roster.peers["b"].is_ranked
    parts.roster.hello_received("c", hello("c", life=1), READY)
    parts.voter.release(release("c"), READY)
    assert parts.roster.peers["c"].is_ranked


def test_a_release_of_the_node_itself_needs_no_peer() -> None:
    """A leader applies its own RELEASE to itself."""
    voter = voter_of()
    voter.give(tenure("a"), 1, READY)
    assert voter.release(release("a"), READY)
    assert voter.promise is None


def test_an_exit_release_retires_the_process_and_cancels_votes_reserved_for_it() -> None:
    """A dead process is never current again, and takes nothing over."""
    parts = fit_parts()
    parts.voter.release(release("b", successor="c"), READY)
    gone = Release(Tenure("c", inc_of("c"), GONE_NO), 0, None, gone=True)
    parts.voter.release(gone, READY)
    assert parts.voter.reserve is None
    assert not parts.roster.hello_received("c", hello("c"), READY)
    assert parts.roster.hello_received("c", hello("c", life=1), READY)


def test_a_reservation_of_another_node_is_kept() -> None:
    """Only trouble of the successor itself ends its reservation."""
    voter = voter_of()
    voter.release(release("b", successor="c"), READY)
    voter.cancel_reservation("b")
    assert voter.reserve is not None
    voter.cancel_reservation("c")
    assert voter.reserve is None


def test_the_memory_of_dead_processes_is_limited() -> None:
    """The newest sixteen incarnations of each node are kept."""
    voter = voter_of()
    dead = tenure("b")
    for life in range(1, 3 * INCARNATIONS_MAX):
        dead = Tenure("b", life.to_bytes(16, "big"), 1)
        voter.release(Release(dead, 0, None, gone=False), READY)
        voter.give(dead, 1, READY)
    assert len(voter._released["b"]) == len(voter._granted["b"]) == INCARNATIONS_MAX
    assert voter.is_released(dead)
