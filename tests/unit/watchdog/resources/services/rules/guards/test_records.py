"""Each condition for reading, writing and trusting a record, one at a time."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import (
    LATER,
    MYSQL,
    NOW,
    RECORD,
    REDIS,
    G,
    at,
    choice,
    election,
    live,
    peer,
    primary,
    restarted,
)
from watchdog.child.resource_api import PeerFence
from watchdog.resources.services.rules import admission, record, recorder, released
from watchdog.resources.services.rules.contact import (
    OPERATOR_WAIT_MS,
    SLACK_MS,
    PeerContact,
    PrimaryContact,
)
from watchdog.resources.services.rules.evidence import (
    LAG_MAX_MS,
)
from watchdog.resources.services.rules.payload import (
    DataRank,
    RecordCopy,
    RunnerPeer,
    ServiceRecord,
    ServiceRow,
)
from watchdog.resources.services.rules.recorder import (
    GRACE_MS,
    STAMP_PERIOD_MS,
    Claiming,
    Following,
    Listing,
    Recorder,
    Relaying,
    Serving,
)

NONE, INFERRED = ServiceRecord(), ServiceRecord(G, 0, G, "b")
CLAIM = ServiceRecord(LATER - 1, 2, G, "b", ("a",), is_claim=True)
OURS = ServiceRecord(G, 1, G, "a", ("b",))
NEXT = OURS._replace(serial=2)
ALONE = NEXT._replace(replicas=(), is_alone=True)
SERVING = Serving({"b": Listing(G, NOW)}, 4, NOW, NOW)
COVERED = PrimaryContact().covered(NOW)
COVER_MS = LAG_MAX_MS + GRACE_MS
OLD_WITNESS = RunnerPeer("c", None, is_witness=True)


def kept(stored=OURS, **changes):
    return Recorder("db", stored, stored)._replace(**changes)


def test_a_live_instance_matches_with_the_generation_or_while_it_is_listed():
    grown = RECORD._replace(generation=G + 1)
    assert record.matches(RECORD, "c", live().rank)
    assert record.matches(grown, "a", live().rank)
    assert not record.matches(grown, "c", live().rank)
    assert not record.matches(grown, "a", live(G - 1, saved=0).rank)
    outdated = live(saved=G + 1).rank
    assert record.matches(CLAIM, "b", outdated)
    assert not record.matches(CLAIM, "a", outdated)
    assert not record.matches(grown, "b", outdated)


def test_a_restarted_instance_matches_only_with_the_recorded_stamp():
    def matches(**changes):
        return record.matches(RECORD._replace(stamp=5), "b", restarted(**changes).rank)

    assert matches(is_source=True)
    assert matches(source_stamp=5)
    assert matches(stamp=0)
    assert matches(generation=G + 1)
    assert not matches()
    assert not matches(is_source=True, stamp=4)
    assert not matches(stamp=0, source_stamp=4)


def test_only_a_primary_that_lost_its_state_file_may_be_a_generation_behind():
    rank = restarted(G - 1, is_source=True, stamp=0).rank
    assert record.matches(RECORD, "b", rank)
    assert not record.matches(RECORD, "a", rank)
    assert not record.matches(RECORD, "b", rank._replace(is_source=False))
    assert not record.matches(RECORD, "b", rank._replace(stamp=5))


@pytest.mark.parametrize(
    ("listed", "found", "expected"),
    [(live(), "abc", "ab"), (restarted(), "ab", "ab"), (restarted(), "abc", "")],
)
def test_without_positions_an_unlisted_replica_is_never_admitted(listed, found, expected):
    instances = {"a": listed, "b": restarted(), "c": live(G - 1)}
    assert admission.despite_unknown_saving(choice(*instances.values()), {*found}) == {*expected}


@pytest.mark.parametrize(
    ("listed", "unlisted", "expected"),
    [
        (restarted(unlogged=G), live(G - 1), ""),
        (restarted(unlogged=G), restarted(G - 1), ""),
        (restarted(unlogged=G - 1), live(G - 1), "abc"),
        (restarted(unlogged=G, is_forced=True), live(G - 1), "ab"),
        (live(unlogged=G), live(G - 1), "ab"),
        (restarted(), live(G - 2), ""),
    ],
)
def test_snapshots_cannot_be_compared_with_a_replica_left_behind(listed, unlisted, expected):
    instances = {"a": listed, "b": restarted(unlogged=G - 1), "c": unlisted}
    found = choice(*instances.values(), plan=REDIS)
    assert admission.despite_snapshot(found, {*instances}) == {*expected}


def test_an_unlisted_instance_is_admitted_only_beside_a_matching_one():
    def admits(other, sample=None, last=RECORD):
        own = restarted(0, saved=G - 1)
        found = choice(own, restarted(G, sample), other, plan=MYSQL, record=last)
        return "c" in admission.by_record(found)

    assert admits(live(G - 1))
    assert not admits(live(G - 2))
    assert not admits(live(G - 1), last=CLAIM)
    assert admits(live(G), last=CLAIM.shortened())
    assert not admits(live(G), last=CLAIM._replace(replicas=()))  # as version 0.5.0 writes it
    assert not admits(live(G - 1), last=RECORD._replace(generation=G + 1))
    assert admits(restarted(G - 1, at(9)), at(9))
    for sample in (at(10), at(0), at(9, is_final=False)):
        assert not admits(restarted(G - 1, at(9)), sample)
    for other in (restarted(0, at(9)), restarted(G - 1)):
        assert not admits(other, at(9))


def test_an_unwatched_primary_is_the_only_choice_unless_it_cannot_be_compared():
    def left(own, former, found="ab", *, keeps=False):
        return admission.despite_gap(choice(own, former, plan=MYSQL if keeps else REDIS), {*found})

    assert left(live(), live()) == left(restarted(), restarted()) == {"b"}
    assert left(live(), restarted(), keeps=True) == {"b"}
    assert left(restarted(), restarted(state="starting"), "a") == {"b"}
    assert left(live(), restarted()) == left(restarted(), restarted(), "a") == set()


def test_only_data_that_was_read_is_a_rival_of_the_first_primary():
    def rivals(own, other):
        return record.first_rivals("a", {"a": live(0, own), "b": live(0, other)})

    assert rivals(at(1), at(2)) == rivals(at(2, tables=1), at(2, tables=1)) == ["b"]
    for unread in (None, at(2, is_known=False)):
        assert rivals(unread, at(3)) == rivals(at(1), unread) == []
    assert not rivals(at(1), at(2, is_empty=True))


def test_a_record_covers_the_primary_by_a_current_voter_a_quorum_or_the_primary_itself():
    def is_covered(other, last=RECORD, **changes):
        return record.is_covered("db", RecordCopy(RECORD), last, election(other, **changes))

    assert is_covered(peer("c"))
    assert not is_covered(peer("c", has_gap=True))
    assert not is_covered(peer("c", record=NONE))
    assert not is_covered(peer("c"), RECORD._replace(exempt=("c",)))
    assert is_covered(peer("c", has_gap=True, is_current=True))
    assert not is_covered(peer("c", record=OURS, has_gap=True, is_current=True))
    assert is_covered(peer("b"), pair_peer="b")
    assert not is_covered(peer("b"), RECORD._replace(serial=2), pair_peer="b")


def test_a_record_is_certain_only_with_a_quorum_that_vouches_for_it():
    def judged(last, other, ranked="", **flags):
        return record.certainty(
            "db", RecordCopy(last, **flags), last, {*ranked}, election(other)
        ).name

    blank, exempting = peer("c", record=NONE), RECORD._replace(exempt=("c",))
    assert judged(RECORD, peer("c")) == judged(RECORD, peer("b", has_gap=True)) == "CERTAIN"
    assert judged(INFERRED, blank, "c") == "CERTAIN"
    assert judged(RECORD, blank, "c", is_current=True) == "UNKNOWN"
    assert judged(RECORD, OLD_WITNESS, is_current=True) == "UNKNOWN"
    assert judged(INFERRED, peer("c", has_gap=True)) == judged(INFERRED, OLD_WITNESS) == "UNKNOWN"
    assert judged(INFERRED, RunnerPeer("c", None), is_current=True) == "UNKNOWN"
    for last, other in ((INFERRED, blank), (exempting, blank), (exempting, OLD_WITNESS)):
        assert judged(last, other, is_current=True) == "UNRECORDED"
    assert not record.exempt_witnesses(INFERRED, election(blank))


def test_a_promotion_by_a_released_version_supersedes_the_record():
    assert released.in_force(RECORD, live(G + 1).rank) == RECORD
    assert released.in_force(CLAIM, live(LATER).rank) == CLAIM
    assert released.in_force(RECORD, live(LATER, saved=0).rank) == ServiceRecord(LATER, 0, G)
    assert released.in_force(INFERRED, live(G + 1).rank) == ServiceRecord(G + 1, 0, G)


def test_a_record_is_inferred_only_from_the_live_primary_of_a_released_version():
    def heard(one, coordinator="b"):
        return recorder.follow(
            kept(NONE), election(peer("b", one, None), coordinator=coordinator)
        ).wanted

    assert heard(primary()) == INFERRED
    assert heard(primary(), "c") == heard(live()) == NONE
    assert heard(primary(G - 1)) == heard(primary(is_live=False)) == NONE


def test_a_peer_of_version_0_2_0_is_complete_until_it_restarts():
    for row in (ServiceRow("promoted"), ServiceRow("running", starts=1)):
        assert released.assumed_rank(row, 1, G) == DataRank(G, is_live=True)
    for row in (ServiceRow("stopped", starts=1), ServiceRow("running", starts=2)):
        assert released.assumed_rank(row, 1, G) == DataRank()


def test_a_new_record_is_announced_only_from_the_disk_unless_that_is_overdue():
    def shown(phase):
        return kept(wanted=NEXT, phase=phase).copy[:3]

    assert shown(Following()) == (NEXT, False, False)
    assert shown(Claiming(3)) == (OURS, True, False)
    assert shown(SERVING) == (OURS, True, True)
    assert shown(Relaying()) == shown(replace(SERVING, is_overdue=True)) == (NEXT, False, True)
    assert kept(phase=Claiming(3)).copy.is_announced


def test_a_record_is_confirmed_once_a_quorum_has_it_on_disk():
    stored = election(peer("c", record=OURS))
    assert kept().is_confirmed(stored, ())
    assert not kept(NONE, wanted=OURS).is_confirmed(stored, ())
    for other in (peer("c"), peer("c", record=OURS, is_stored=False)):
        assert not kept().is_confirmed(election(other), ())
    deciding = election(pair_peer="b", vote_source="fence")
    assert kept().is_confirmed(deciding, ["b"])
    assert not kept().is_confirmed(deciding, [])
    assert not kept().is_confirmed(election(pair_peer="b"), ["b"])


def test_a_gap_is_closed_by_a_released_primary_or_a_former_one_without_a_gap():
    def has_gap(*others):
        return recorder.listen(kept(RECORD), election(*others), NOW).contact.has_gap

    assert not has_gap(peer("b"))
    assert not has_gap(peer("b", primary(), None), peer("c", record=None))
    assert has_gap(peer("b", live(), None), OLD_WITNESS)
    for change in ({"pulse": 1}, {"has_gap": True}, {"record": CLAIM}):
        assert has_gap(peer("b", primary(), **change))
    closed = recorder.restored("db", RecordCopy(OURS, is_current=True))
    assert not recorder.listen(closed, election(), NOW).contact.has_gap


def test_only_a_former_primary_without_a_gap_closes_its_record():
    states = kept(contact=COVERED), kept(), kept(RECORD, contact=COVERED)
    closed = [recorder.pulse(x, {}, election(), NOW, is_active=False).is_closed for x in states]
    assert closed == [True, False, False]


def test_the_cover_ends_a_fixed_time_after_the_slowest_listed_replica():
    def until_ms(state, reached=(), *, is_active=True, **changes):
        return recorder.pulse(
            state, dict(reached), election(**changes), NOW, is_active=is_active
        ).contact.until_ms

    serving = kept(OURS._replace(replicas=("b", "c")), phase=SERVING)
    assert until_ms(serving, {"b": NOW, "c": NOW - 5}) == NOW - 5 + COVER_MS
    assert not until_ms(serving, {"b": NOW, "c": NOW - COVER_MS})
    assert not until_ms(serving, {"b": NOW, "c": NOW}, has_stalled=True)
    claiming = kept(phase=Claiming(3))
    assert until_ms(claiming, is_active=False) == until_ms(kept(contact=COVERED)) == NOW + COVER_MS
    assert not until_ms(claiming)
    assert not until_ms(claiming._replace(wanted=NEXT), is_active=False)


def test_pulses_are_sent_four_times_per_cover_and_for_each_new_record():
    state = recorder.pulse(kept(contact=COVERED), {}, election(), NOW, is_active=True)
    assert (state.copy.pulse, state.copy.cover_ms) == (NOW, COVER_MS)
    due = NOW + COVER_MS // 4
    for wanted, now, pulse in ((OURS, due - 1, NOW), (OURS, due, due), (NEXT, NOW + 1, NOW + 1)):
        later = recorder.pulse(state._replace(wanted=wanted), {}, election(), now, is_active=True)
        assert later.copy.pulse == pulse
    assert PrimaryContact().pulsed(1, is_urgent=False).pulse == 1


def test_a_claim_lists_the_complete_nodes_and_is_renewed_only_if_it_is_superseded():
    complete = {"a": live(), "b": live(G - 1)}
    state = recorder.claim(kept(), complete, election(epoch=3))
    assert state.wanted == ServiceRecord(LATER - 1, 2, G - 1, "a", ("b",), is_claim=True)
    assert recorder.claim(state, complete, election(epoch=3)) == state
    newer = peer("b", record=RECORD._replace(generation=LATER))
    assert recorder.claim(state, complete, election(newer, epoch=3)).wanted.generation > LATER


def served(state, after_ms=0, view=None, silent=()):
    view = view or election(peer("c", record=NONE))
    return recorder.serve(state, {"a": primary()}, view, silent, NOW + after_ms)


def test_a_replica_leaves_the_record_after_a_grace_period_and_only_with_a_quorum():
    early, late = (served(kept(phase=SERVING), ms) for ms in (GRACE_MS - 1, GRACE_MS))
    assert (early.wanted, early.phase.is_overdue) == (OURS, False)
    assert (late.wanted, late.phase.is_overdue) == (ALONE, True)
    assert served(kept(phase=SERVING), GRACE_MS, election()).wanted == OURS


def test_a_replica_needs_the_current_generation_to_enter_the_record_but_not_to_stay():
    def listed(node, instance):
        instances, view = {"a": primary(), node: instance}, election(peer("c", record=OURS))
        state = recorder.serve(kept(phase=SERVING), instances, view, (), NOW + 1)
        return state.phase.replicas.get(node) == (instance.rank.generation, NOW + 1)

    assert listed("b", live(G - 1))
    assert listed("c", live(G))
    assert not listed("c", live(G - 1))
    assert not listed("c", live(G, is_syncing=True))


def test_a_primary_continues_only_its_own_record_and_overwrites_no_newer_one():
    older = OURS._replace(oldest=G - 1, stamp=3)
    assert served(kept(older)).wanted == older
    assert served(kept(RECORD._replace(stamp=3))).wanted == ALONE
    assert served(kept(OURS._replace(serial=0))).wanted == OURS
    assert served(kept(CLAIM)).wanted == CLAIM


def test_a_stamp_is_recorded_when_the_replicas_have_long_had_it():
    times = STAMP_PERIOD_MS - 1, STAMP_PERIOD_MS
    assert [served(kept(phase=SERVING), ms).wanted.stamp for ms in times] == [0, 4]


def test_a_long_silent_witness_is_exempt_until_it_has_the_record():
    view = election(RunnerPeer("b", None), OLD_WITNESS)
    state = served(kept(), 0, view, "bc")
    assert state.wanted.exempt == served(state).wanted.exempt == ("c",)
    assert not served(kept(), 0, view).wanted.exempt
    assert not served(state, 0, election(peer("c", record=state.wanted))).wanted.exempt


def test_only_a_pulse_that_was_seen_to_change_extends_the_cover():
    def until_ms(heard, cover_ms=9, **changes):
        view, copy = election(coordinator="b", **changes), RecordCopy(pulse=2, cover_ms=cover_ms)
        return PrimaryContact(heard=heard).after(view, NOW, copy, is_informed=True).until_ms

    assert until_ms(("b", 1)) == NOW + 9
    assert until_ms(("b", 2)) is until_ms(("c", 1)) is None
    assert until_ms(("b", 1), 0) is until_ms(("b", 1), has_stalled=True) is None


def test_a_voter_has_a_gap_if_a_primary_may_serve_beyond_the_cover():
    def after(ms, name, contact=COVERED, *, is_informed=False, **changes):
        view = election(peer("c"), coordinator=name, silence_ms=9, **changes)
        found = contact.after(view, NOW + ms, None, is_informed=is_informed)
        return found.is_current, found.has_gap, found.until_ms - NOW

    assert after(9, "b") == after(9, None) == (True, False, 0)
    assert after(10, "b") == after(10, "a", COVERED._replace(pulse=1)) == (False, True, 0)
    assert after(10, None) == after(10, "c") == (False, False, 0)
    assert after(9, "c") == after(9, "b", is_informed=True) == (True, False, 9 + SLACK_MS)
    assert after(0, "c", has_stalled=True) == (True, True, 0)


@pytest.mark.parametrize(
    ("changes", "extra_ms"),
    [({}, 0), ({"two_node": "fence"}, 7), ({"vote_source": "operator"}, 9 + OPERATOR_WAIT_MS)],
)
def test_a_pair_node_stays_current_as_long_as_a_takeover_needs(changes, extra_ms):
    view, contact = election(silence_ms=9, fence_delay_ms=7, **changes), PeerContact(True, NOW)
    last_ms = NOW + 9 + SLACK_MS + extra_ms
    assert contact.is_in_time(view, last_ms)
    assert not contact.is_in_time(view, last_ms + 1)
    assert contact.is_in_time(view._replace(vote_since_ms=last_ms), 2 * NOW)


def test_a_power_off_that_began_in_time_may_take_any_time():
    off, done = PeerFence(no=1, action="off"), PeerFence(no=1)
    contact = PeerContact(True, NOW).after(election(peer_fence=off), NOW, is_promoted=False)
    assert contact.is_in_time(election(peer_fence=off), 2 * NOW)
    assert contact.is_in_time(election(peer_fence=done, vote_source="fence"), 2 * NOW)
    for fence in (done, off._replace(no=2)):
        assert not contact.is_in_time(election(peer_fence=fence), 2 * NOW)


def test_a_pair_node_that_was_away_or_stalled_does_not_trust_what_it_hears():
    def after(*peers, is_promoted=False, **changes):
        return PeerContact(True, 1).after(election(*peers, **changes), 2, is_promoted=is_promoted)[
            :2
        ]

    assert after(peer("b")) == after(is_promoted=True) == (True, 2)
    assert after(was_away=True, vote_source="fence") == (True, 2)
    assert after() == after(peer("b"), has_stalled=True) == (True, 1)
    assert after(peer("b"), was_away=True) == (False, None)


def test_a_voter_hears_the_pulses_of_the_coordinator():
    state = kept(RECORD)
    for pulse in (1, 2):
        view = election(peer("b", pulse=pulse, cover_ms=9), coordinator="b")
        state = recorder.listen(state, view, NOW)
    assert state.contact.until_ms == NOW + 9


def test_a_voter_stores_only_an_announced_record():
    view = election(peer("b", is_announced=True), peer("c", record=CLAIM))
    assert recorder.follow(kept(NONE), view).wanted == RECORD


def test_a_primary_that_lost_its_state_file_stores_its_record_again():
    assert served(kept(NONE), 0, election(peer("c", record=OURS))).wanted == OURS


def test_only_a_node_with_a_record_has_a_digest():
    assert [bool(recorder.digest([kept(x)])) for x in (NONE, OURS)] == [False, True]


def test_an_exclusion_replaces_only_the_newest_record_of_the_local_primary():
    assert recorder.exclude(kept(), G, election()).wanted == ALONE
    assert recorder.exclude(kept(RECORD), G, election()).wanted == RECORD
    assert recorder.exclude(kept(), G, election(peer("c", record=CLAIM))).wanted == OURS


def test_a_command_has_no_warning_about_old_witnesses_if_a_quorum_or_every_server_has_it():
    assert released.witness_warning(election(OLD_WITNESS), "a")
    assert not released.witness_warning(election(peer("b", live(), None)), "a")
    assert not released.witness_warning(election(OLD_WITNESS, servers={"a": "::1"}), "a")
