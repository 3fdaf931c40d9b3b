"""Single conditions of the stored state, the promise, and the voter's view of its guardian."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.core.parts import follow, hear, ns
from tests.unit.watchdog.core.support import (
    DIGEST,
    OTHER_DIGEST,
    READY,
    START,
    after,
    beacon,
    fit_parts,
    inc_of,
    parts_of,
    ready,
    record,
    release,
    settings,
    tenure,
    vote,
)
from tests.unit.watchdog.core.two_node.pair import pair_parts
from watchdog.child.packets import (
    Welcome,
)
from watchdog.core.effects import BLOCKED
from watchdog.core.election.guardian_state import GuardianState, LeaseRound
from watchdog.core.election.voter import StableStore
from watchdog.core.members.roster import INCARNATIONS_MAX
from watchdog.core.messages import (
    GONE_NO,
)
from watchdog.timing.instant import SECOND


@pytest.mark.parametrize(("digest", "is_kept"), [(DIGEST, True), (OTHER_DIGEST, False)])
def test_a_stored_mode_and_an_unfinished_change_belong_to_their_member_list(digest, is_kept):
    stored = replace(record(), digest=digest, two_node="fence", old_members=(("a", 1),))
    store = StableStore(settings(), stored, START)
    assert bool(store.two_node) is bool(store.old_members) is is_kept


def test_a_store_without_a_record_holds_nothing():
    store = StableStore(settings(), None, START)
    store.agree_on("fence")
    held = store.holds_term(0), store.holds_vote(0, "a"), store.holds_promise(0)
    assert not any([*held, store.durable_two_node, store.stored_list, store.has_written])


def test_a_mode_counts_only_if_both_the_disk_and_the_write_in_progress_have_it():
    store = pair_parts("fence").store
    store.agree_on("")
    store.next_save(READY)
    store.agree_on("fence")
    assert store.durable_two_node == ""


def test_another_pair_must_agree_again():
    store = pair_parts("fence").store
    for names, mode in (("ab", "fence"), ("ac", "")):
        store.use(settings(names=names).first_list()[0])
        assert store.two_node == mode


def test_replaced_members_are_written_even_during_a_recovery_and_block_the_term():
    parts = parts_of(amnesiac=True)
    parts.store.replace_members(settings(names="ab").first_list()[0], 20)
    stored = parts.store.next_save(READY).record
    assert (stored.term, stored.voted_for, len(stored.members)) == (20, BLOCKED, 2)


def test_a_vote_for_the_next_term_survives_changes_within_this_term():
    store = fit_parts().store
    store.store_next_vote("c")
    store.vote(7, "b")
    store.adopt(7)
    assert (store.voted_for, store.next_vote) == ("b", "c")


def test_a_long_promise_stays_on_disk_until_its_last_renewal_has_expired():
    store = fit_parts().store
    store.promise(5000, READY)
    store.promise(5000, ready(1000))
    for ms, promise_ms in ((6000, 5000), (6001, 1250)):
        store.forget_longer_promises(ready(ms), 1250)
        assert store.max_promise_ms == promise_ms


def test_a_slow_write_extends_timeouts_for_five_minutes():
    store = fit_parts().store
    store.touch()
    store.next_save(READY)
    store.time_write(ready(250))
    for ms, limit_s in ((300_249, 25), (300_250, 1)):
        store.forget_slow_writes(ready(ms))
        assert (store.stretched(SECOND), store.stretched(0)) == (limit_s * SECOND, 0)


def test_the_result_of_another_write_changes_nothing():
    store = fit_parts().store
    for is_idle in (True, False):
        store.saved(99)
        store.save_failed(99, READY)
        assert (store.is_settled, store.is_bad(READY)) == (is_idle, False)
        store.touch()
        assert not store.is_settled
        store.next_save(READY)
    assert [store.is_lost(ready(ms)) for ms in (19_999, 20_000)] == [False, True]


def test_a_sit_out_that_has_ended_resumes_for_a_longer_promise():
    prolonged, restarted = fit_parts(), fit_parts()
    prolonged.voter.expire(READY)
    prolonged.voter.prolong_sitout(5000, READY)
    assert prolonged.voter.next_ns(READY) == after(5000).boot_ns
    restarted.store.promise(5000, READY)
    restarted.voter.restart_sitout(READY)
    assert restarted.voter.next_ns(READY) == ns(5000)


def test_a_longer_promise_that_has_just_expired_does_not_delay_the_next_election():
    voter = fit_parts().voter
    voter.expire(READY)
    voter.prolong_sitout(5000, after(5000))
    voter.expire(after(5000))
    assert voter.free_since == READY


def test_a_voter_wakes_for_the_first_restriction_that_ends():
    parts = fit_parts()
    assert parts.voter.next_ns(after(1250)) is None
    parts.voter.release(release(successor="c"), READY)
    parts.voter.restart_sitout(READY)
    follow(parts, 100, "c")
    assert parts.voter.next_ns(ready(100)) == ns(500)
    parts.voter.expire(ready(500))
    assert parts.voter.next_ns(ready(500)) == ns(1250)


def test_the_timing_of_a_disconnected_peer_still_counts():
    parts = fit_parts()
    hear(parts, hard_ms=5000)
    parts.roster.link_closed("b", inc_of("b"))
    assert 5000 < parts.voter.needed_ms < 5200


def test_a_leader_with_another_member_list_keeps_its_lease_but_gets_no_vote():
    parts = fit_parts()
    assert not parts.voter.may_promise(tenure(), 2, OTHER_DIGEST)
    follow(parts)
    assert parts.voter.refusal_of(beacon(digest=OTHER_DIGEST), READY) == ""
    assert not parts.voter.may_vote(vote(number=2, digest=OTHER_DIGEST), READY)


@pytest.mark.parametrize(
    ("followed", "voted", "refusal"), [("b", "b", ""), ("b", "c", "term"), ("c", "b", "term")]
)
def test_an_older_term_is_accepted_only_from_the_leader_that_is_being_reelected(
    followed, voted, refusal
):
    parts = fit_parts()
    follow(parts, peer=followed)
    parts.store.vote(9, voted)
    assert parts.voter.refusal_of(beacon(), READY) == refusal


def test_a_copy_has_the_tenure_and_the_round_of_the_promise():
    parts = fit_parts()
    follow(parts)
    copies = [parts.voter.is_copy(tenure(no=no), n) for no, n in ((1, 1), (2, 1), (1, 2))]
    assert copies == [True, False, False]


def test_a_reservation_ends_with_the_exit_of_the_successor_and_is_not_renewed_by_a_copy():
    voter = fit_parts().voter
    voter.release(release(successor="c"), READY)
    voter.release(release("b", GONE_NO), READY)
    assert voter.reserve.node == "c"
    voter.release(release("c", GONE_NO), READY)
    voter.release(release(successor="c"), READY)
    assert voter.reserve is None


def test_a_repeated_exit_notice_ends_a_reservation_that_was_made_after_the_first():
    voter = fit_parts().voter
    voter.release(release("c", GONE_NO), READY)
    voter.release(release(successor="c"), READY)
    voter.release(release("c", GONE_NO), READY)
    assert voter.reserve is None


def test_a_voter_that_supports_another_leader_reserves_nothing():
    parts = fit_parts()
    follow(parts, peer="c")
    parts.voter.release(release(successor="a"), READY)
    assert parts.voter.reserve is None


def test_a_guardian_has_no_safeguards_until_it_reports_them():
    guardian = GuardianState()
    assert not any(
        [guardian.is_connected, guardian.is_off, guardian.has_gate, guardian.has_watchdog]
    )
    guardian.welcomed(Welcome(0, off_clean=True, gate=True, watchdog=True))
    assert (guardian.has_gate, guardian.has_watchdog) == (True, True)


def test_a_failed_removal_overrides_a_late_confirmation_of_the_vips():
    guardian = fit_parts().guardian
    n = guardian.escalate(1, 8, LeaseRound(1, READY), READY).n
    assert guardian.awaits_reply
    assert guardian.escalated(n)
    assert guardian.failed_to_go_off(n, "busy")
    assert (guardian.escalated(n), guardian.is_on, guardian.off_failed) == (False, False, "busy")
    guardian.answered()
    guardian.went_off(guardian.deescalate("again", READY).n)
    assert (guardian.awaits_reply, guardian.off_failed) == (True, "")


def test_a_voter_forgets_the_process_whose_last_release_is_the_oldest():
    voter = fit_parts().voter
    lives = [*range(INCARNATIONS_MAX), 0, INCARNATIONS_MAX]
    for no, life in enumerate(lives, 1):
        voter.release(release(no=no, life=life), READY)
    assert [voter.is_released(tenure(life=life)) for life in range(3)] == [True, False, True]
