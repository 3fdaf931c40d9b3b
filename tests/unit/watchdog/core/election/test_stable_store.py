"""What the node has on disk, and when."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.core.support import (
    DIGEST,
    OTHER_DIGEST,
    START,
    TIMING,
    after,
    record,
    settings,
)
from watchdog.core.effects import HardState
from watchdog.core.election.stable_store import BAD_DISK_EXIT_NS, StableStore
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


def test_a_vote_that_was_stored_in_advance_does_not_bind_the_process() -> None:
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


def test_a_write_with_a_shorter_promise_under_way_keeps_a_longer_one_waiting() -> None:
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
