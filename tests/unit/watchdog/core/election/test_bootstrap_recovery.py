"""Which replies let a node with lost or outdated state vote again, and in which term."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.core.parts import hear
from tests.unit.watchdog.core.support import (
    CLUSTER,
    OTHER_DIGEST,
    READY,
    START,
    TIMING,
    after,
    fit_parts,
    hear_all,
    members,
    parts_of,
    ready,
    record,
    save_all,
    sent,
    settings,
    state_reply,
)
from watchdog.conditions.alarms import AlarmName
from watchdog.core.effects import BLOCKED
from watchdog.core.members.membership import Membership
from watchdog.core.messages import StateReply, StateRequest

OLD = (("a", 1), ("b", 1), ("d", 1))


class Recovering:
    """Node a has lost its state, and has sent its first query at READY."""

    def __init__(self, *, amnesiac=True, ms=0, **changes):
        self.parts = parts_of(amnesiac=amnesiac, given=settings(**changes))
        self.rule, self.rid = self.parts.bootstrap, 0
        self.tick(ms)

    def tick(self, ms):
        self.rule.tick(ready(ms))
        requests = sent(self.parts.out.drain(), StateRequest)
        self.rid = requests[-1][1].rid if requests else self.rid
        return bool(requests)

    def reply(self, peers, ms=0, **fields):
        for peer in peers:
            self.rule.answered(peer, state_reply(self.rid, peer, **fields), ready(ms))

    @property
    def votes(self):
        return not self.parts.voter.is_amnesiac


def test_replies_under_an_earlier_member_list_do_not_count():
    node = Recovering()
    node.reply("b")
    node.reply("c", digest=OTHER_DIGEST)
    node.rule.members_changed(READY)
    assert node.rule.waiting_for() == ["b", "c"]
    assert node.tick(1)
    node.rule.force()
    node.reply("b", 1)
    assert node.rule.may_form(ready(1))
    assert not node.votes, "c may lead with any timing"


def test_a_peer_with_other_members_blocks_the_recovery_until_it_agrees():
    node = Recovering()
    node.reply("c")
    node.reply("c", digest=OTHER_DIGEST)
    node.reply("b", 200)
    assert (node.votes, node.rule.may_form(READY), node.rule.waiting_for()) == (False, False, ["c"])
    node.reply("c", 200)
    assert (node.votes, node.rule.may_form(READY)) == (True, False)
    assert AlarmName.MEMBERS_DIFFER not in node.parts.out.alarms


def test_a_longer_promise_is_stored_and_waited_for_before_any_reply_counts():
    node = Recovering()
    assert not node.rule.may_form(READY)
    node.reply("b")
    node.reply("c", max_promise_ms=5000)
    assert (node.rule.may_form(READY), node.parts.store.max_promise_ms) == (False, 5000)
    node.reply("bc", 3000)
    assert not node.votes
    node.tick(3000)
    node.reply("bc", 3000)
    assert node.votes


def test_without_one_peer_only_replies_after_the_longest_lease_count():
    node = Recovering()
    node.reply("b", 7750)
    assert node.tick(7750)
    node.reply("b", 7949)
    assert not node.votes, "c gets one interval, because its reply would preserve the term"
    node.tick(7950)
    assert node.votes
    assert node.parts.store.max_promise_ms == TIMING.promise_ms


@pytest.mark.parametrize(
    ("names", "mode", "skips"),
    [("ab", "manual", True), ("ab", "", False), ("abc", "manual", False)],
)
def test_only_a_node_that_may_have_led_alone_skips_terms(names, mode, skips):
    node = Recovering(names=names, two_node=mode)
    node.reply(names[1:])
    assert node.parts.store.term == (node.rule.unix_ms(READY) if skips else 7)


@pytest.mark.parametrize("offset_ms", [-2001, -2000, 2000, 2001])
def test_clocks_may_differ_by_two_seconds(offset_ms):
    node = Recovering()
    node.reply("b", wall_ms=node.rule.unix_ms(READY) + offset_ms)
    assert (AlarmName.WALL_CLOCKS_DIFFER in node.parts.out.alarms) is (abs(offset_ms) > 2000)


def test_a_restored_copy_is_not_written_or_trusted_until_the_recovered_term_is_on_disk():
    node = Recovering(amnesiac=False, ms=-2000)
    store = node.parts.store
    store.touch()
    save_all(node.parts, START)
    node.reply("b", -2000, remembered_seq=9)
    store.touch()
    assert (store.next_save(READY), node.votes, node.rule.is_over) == (None, False, False)
    node.reply("bc")
    assert not node.votes
    node.tick(0)
    node.reply("bc", term=20)
    assert (node.votes, node.rule.is_over) == (True, False)
    save_all(node.parts, READY)
    assert node.rule.is_over


def test_a_late_reply_does_not_accuse_a_recovered_node_of_a_rollback():
    node = Recovering()
    node.reply("bcb", remembered_seq=9)
    assert AlarmName.STATE_ROLLED_BACK not in node.parts.out.alarms


def test_an_untrusted_record_is_neither_relied_on_nor_overwritten():
    store = parts_of(loaded=record(), amnesiac=True).store
    store.touch()
    assert (store.holds_term(7), store.next_save(READY)) == (False, None)


def test_the_record_number_in_a_query_is_reported_to_the_next_process_of_that_peer():
    parts = fit_parts()
    parts.bootstrap.answer("b", StateRequest(1, 9), READY)
    hear(parts, life=1, hard_ms=5000)
    parts.bootstrap.answer("b", StateRequest(1, 2), READY)
    _, reply = sent(parts.out.drain(), StateReply)[-1]
    assert (reply.remembered_seq, reply.max_promise_ms) == (9, parts.voter.length_ms(5000))


@pytest.mark.parametrize(
    ("term", "epoch", "stored"), [(7, 7, (7, None)), (9, 0, (9, BLOCKED)), (7, 9, (9, BLOCKED))]
)
def test_a_new_member_list_applies_after_a_second_sit_out_in_the_highest_term(term, epoch, stored):
    node = Recovering(amnesiac=False, old_members=(("a", 1), ("b", 1), ("d", 1)))
    store, node.parts.guardian.last_epoch = node.parts.store, epoch
    node.reply("b")
    save_all(node.parts, READY)
    node.reply("cb", term=term)
    node.reply("b", 1249)
    assert not node.votes
    node.tick(1250)
    assert (node.votes, store.old_members, (store.term, store.voted_for)) == (True, (), stored)


@pytest.mark.parametrize(("configured", "votes"), [("abc", True), ("abcd", False)])
def test_a_configured_node_that_may_know_a_newer_list_blocks_the_recovery(configured, votes):
    node = Recovering(file_entries=tuple(member.entry for member in members(configured)))
    node.reply("bc", amnesiac=True)
    assert node.votes is votes


@pytest.mark.parametrize("is_changing", [False, True])
def test_a_silent_member_blocks_the_recovery_during_a_change_of_voters(is_changing):
    node = Recovering()
    entries = node.parts.roster.membership.entries
    node.parts.roster.use(Membership(0, 7, 1, entries, entries[:2] if is_changing else ()))
    for ms in (20_000, 21_000, 22_000):  # any promise to the silent c has ended
        node.tick(ms)
        node.reply("b", ms, digest=node.parts.roster.digest)
    assert node.votes is not is_changing


@pytest.mark.parametrize(
    ("configured", "is_blank", "votes"),
    [("abc", False, True), ("abd", False, False), ("ab", True, False)],
)
def test_a_silent_voter_blocks_the_recovery_if_the_configured_members_differ(
    configured, is_blank, votes
):
    node = Recovering(file_entries=tuple(member.entry for member in members(configured)))
    for ms in (20_000, 21_000, 22_000):  # any promise to the silent c has ended
        node.tick(ms)
        node.reply("b", ms, amnesiac=is_blank)
    assert node.votes is votes


def test_a_damaged_state_file_is_rewritten_even_if_the_recovery_changes_nothing():
    parts = parts_of(loaded=record(voted_for=BLOCKED), amnesiac=True)
    parts.bootstrap.tick(READY)
    for peer, request in sent(parts.out.drain(), StateRequest):
        parts.bootstrap.answered(peer, state_reply(request.rid, peer), READY)
    save_all(parts, READY)
    assert parts.bootstrap.is_over


@pytest.mark.parametrize(("reply_ms", "waits"), [(-2000, True), (0, False)])
def test_a_longer_promise_prolongs_the_sit_out_of_an_intact_node_but_starts_none(reply_ms, waits):
    node = Recovering(amnesiac=False, ms=-2000)
    node.reply("b", reply_ms, max_promise_ms=5000)
    assert node.parts.voter.is_sitting_out(after(4999)) is waits


def test_an_earlier_query_does_not_hide_a_clock_that_is_behind():
    node = Recovering()
    hear_all(node.parts, READY)
    node.tick(200)
    node.rule.members_changed(ready(5000))
    node.tick(5000)
    node.reply("b", 5000, wall_ms=node.rule.unix_ms(ready(2000)))
    assert AlarmName.WALL_CLOCKS_DIFFER in node.parts.out.alarms


def test_accepting_a_member_list_with_a_damaged_state_file_allows_no_second_vote():
    node = Recovering(old_members=OLD)
    store = node.parts.store
    node.reply("bc")
    save_all(node.parts, READY)
    node.reply("b")
    assert not node.votes
    node.tick(1250)
    assert (node.votes, store.old_members, store.term, store.voted_for) == (True, (), 7, BLOCKED)


def test_a_damaged_state_file_does_not_end_the_wait_for_the_old_members():
    old = (("a", 1), ("x", 1), ("y", 1))
    node = Recovering(old_members=old)
    for ms in range(0, 30_000, 1000):
        node.tick(ms)
        node.reply("bc", ms, amnesiac=True)
        save_all(node.parts, READY)
    assert (node.votes, node.parts.store.durable.old_members) == (False, old)


@pytest.mark.parametrize("is_stored", [True, False])
def test_a_new_address_is_not_written_before_a_peer_relies_on_it(is_stored):
    old = Membership(1, 0, 0, tuple(member.entry for member in members()))
    new = old.replaced_by((*old.entries[:2], old.entries[2]._replace(address="192.0.2.9")))
    loaded = replace(record(), digest=old.digest(CLUSTER), membership=new if is_stored else old)
    parts = parts_of(loaded=loaded, given=settings(membership=new, old_members=loaded.members))
    assert (parts.store.next_save(START) is not None) is is_stored


def test_a_peer_that_accepts_a_different_list_no_longer_counts_as_switched():
    node = Recovering(amnesiac=False, old_members=OLD)
    node.reply("b", amnesiac=True)
    node.reply("b", amnesiac=True, digest=OTHER_DIGEST)
    assert "b" in node.rule.waiting_for()
    assert AlarmName.MEMBERS_DIFFER in node.parts.out.alarms


def test_a_node_stops_waiting_for_the_old_members_once_it_adopts_the_clusters_list():
    node = Recovering(amnesiac=False, old_members=OLD)
    assert not node.votes
    node.rule.members_changed(READY)
    assert (node.votes, node.rule.waiting_for()) == (True, [])


@pytest.mark.parametrize(("seq", "votes"), [(0, False), (1, True)])
def test_an_old_member_counts_only_once_it_has_stored_the_new_list(seq, votes):
    node = Recovering(amnesiac=False, old_members=(("a", 1), ("b", 1), ("d", 1)))
    for ms in range(0, 5000, 500):
        node.tick(ms)
        node.reply("b", ms, amnesiac=True, seq=seq)
        save_all(node.parts, READY)
    assert node.votes is votes
    assert node.parts.bootstrap.waiting_for() == ([] if votes else ["b", "c"])


def test_a_damaged_state_file_is_written_again_even_if_the_recovery_changes_no_term():
    node = Recovering(old_members=OLD)
    store = node.parts.store
    store.term, store.voted_for, store.max_promise_ms = 7, BLOCKED, TIMING.promise_ms
    node.reply("bc")
    assert store.next_save(READY)
