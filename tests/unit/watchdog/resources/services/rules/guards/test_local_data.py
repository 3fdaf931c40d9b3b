"""Each condition under which the local data gains or loses its rank, one at a time."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import (
    EARLIER,
    LATER,
    MYSQL,
    NOW,
    PLAIN,
    RECORD,
    REDIS,
    UNREAD,
    G,
    at,
    live,
    local,
    primary,
    restarted,
)
from watchdog.observation import Unknown
from watchdog.plan.services import CATCH_UP_MS
from watchdog.resources.services.rules import phases
from watchdog.resources.services.rules.evidence import (
    BEHIND_MS,
    FRESH_MS,
    LAG_MAX_MS,
    LagLimit,
    Mark,
    ReceiptTimes,
    ReplicaProgress,
    verified,
)
from watchdog.resources.services.rules.payload import (
    DataRank,
    ServiceRow,
)
from watchdog.resources.services.rules.rank import (
    LOGGED_AFTER_MS,
    SAVED_AFTER_MS,
    STALL_MS,
    DataFacts,
    Idle,
    LocalData,
    Replicating,
    Writing,
    forced,
    is_split,
    promotion_of,
    ranks_after_reboot,
    tracked,
    unverified,
)
from watchdog.resources.services.rules.state import AgentVerdict, DataStamp, PeerDisks

DRBD = replace(MYSQL, target="/drbd")
FOLLOWING = Replicating(("b", promotion_of(live().rank)), ReplicaProgress(is_redis=False))
PROMOTED = local(phase=phases.Promoted(), epoch=3)
UNREADABLE = Unknown("the stamp", "I/O error")
STEADY = Writing(frozenset())


def after(own, other=None, service=None, role=FOLLOWING, passed_ms=1, **changes):
    leader = "b" if other and other.row.state == "promoted" else ""
    facts = DataFacts(
        "a", service or local(), {"b": other} if other else {}, leader, RECORD, NOW, False
    )
    return tracked(LocalData(own.rank, role, NOW - passed_ms), facts._replace(**changes))


def test_a_reboot_ends_what_was_only_in_memory():
    rank = live(is_syncing=True, is_forced=True).rank
    assert ranks_after_reboot({"db": rank}) == {"db": restarted().rank}


def test_an_operators_choice_outranks_every_known_generation():
    rank = forced(LocalData(live(is_syncing=True).rank, recorded=LATER), 1, is_held=False).rank
    assert rank.generation > LATER
    assert rank == live(rank.generation, saved=rank.generation, is_source=True, is_forced=True).rank


def test_an_operators_choice_lapses_when_another_node_is_promoted():
    own, stopped = live(is_forced=True), local(phase=phases.Stopped())
    assert after(own, service=stopped).rank.is_forced
    assert not after(own, primary(), stopped).rank.is_forced
    assert not after(own, primary()).rank.is_forced


def test_an_unreadable_stamp_matters_only_for_a_server_that_has_restarted():
    service = local(stamp=UNREADABLE)
    assert unverified(service, restarted().rank)
    assert unverified(local(sample=at(1), stamp=UNREADABLE), DataRank())
    assert not unverified(service, DataRank())
    assert not unverified(service, live().rank)
    assert not unverified(service._replace(phase=phases.Stopped()), restarted().rank)


def test_the_newest_generation_is_learned_from_peers_and_records_but_not_from_a_claim():
    assert after(live(), live(LATER, saved=LATER)).rank[1:3] == (LATER, LATER)
    newer = RECORD._replace(generation=LATER)
    assert after(live(), record=newer).rank.newest == LATER
    assert after(live(), record=newer._replace(is_claim=True)).rank.newest == G


def test_an_agent_counts_as_scoring_until_a_primary_runs_without_any_score():
    assert after(live(), live(score=0)).rank.has_scores
    assert after(live(), service=local(agent=AgentVerdict(0))).rank.has_scores
    assert after(live(), live(has_scores=True)).rank.has_scores
    assert not after(live(has_scores=True), primary()).rank.has_scores
    assert not after(live(has_scores=True), service=PROMOTED).rank.has_scores


def test_a_replica_may_have_copied_the_disk_of_its_restarted_primary():
    former = restarted(is_source=True)
    assert not after(live(), former, role=Idle()).rank.is_live
    assert not after(live(is_syncing=True), former).rank.is_live
    assert after(live(), former).rank.is_live
    for own in (live(is_source=True), live(LATER)):
        assert after(own, former, role=Idle()).rank.is_live
    for other in (restarted(), live(is_source=True), restarted(is_source=True, state="stopped")):
        assert after(live(), other, role=Idle()).rank.is_live


def test_only_a_live_server_that_answers_shows_that_it_is_meant_to_be_empty():
    empty = local(sample=at(0, is_empty=True))
    assert after(live(), service=empty).rank.was_empty
    assert not after(restarted(), service=empty).rank.was_empty
    assert after(live(was_empty=True)).rank.was_empty


def test_a_primary_must_show_the_last_stamp_that_its_replicas_have_seen():
    own, service = restarted(is_source=True), local(stamp=DataStamp(5, G))
    assert not after(own, live(source_stamp=6), service).rank.generation
    assert after(own, live(EARLIER, source_stamp=6), service).rank.generation
    assert after(restarted(stamp=6, is_forced=True), service=service).rank.generation
    assert after(
        restarted(stamp=6), service=service._replace(phase=phases.Stopped())
    ).rank.generation
    assert after(live(stamp=6), service=service).rank == live(stamp=6, stamp_generation=G).rank


def test_a_stamp_voids_confirms_or_restores_a_rank():
    rank = DataRank(7, 7, is_source=True, stamp=5)
    assert verified(rank, DataStamp(4, 7)) == DataRank(0, 7, stamp=5)
    assert verified(rank, DataStamp(6, 7)) == rank._replace(stamp=6, stamp_generation=7)
    assert verified(rank, DataStamp(6, 8)) == DataRank(8, 8, stamp=6, stamp_generation=8)
    assert verified(DataRank(7), DataStamp(1)) == DataRank(7)
    assert verified(DataRank(7), DataStamp(2, 7)) == DataRank(7, stamp=2, stamp_generation=7)
    recovered = DataRank(7, 7, is_source=True, source_stamp=6)
    assert verified(DataRank(), DataStamp(6, 8, is_source=True)) == recovered


@pytest.mark.parametrize("serial", [5, 6, 7, 90])
def test_a_stamp_of_an_earlier_installation_voids_the_rank_until_the_data_is_put_back(serial):
    rank = DataRank(7, 7, is_source=True, stamp=5, stamp_generation=7)
    snapshot = DataStamp(serial, 6, is_source=True)
    voided = verified(rank, snapshot)
    assert voided == verified(voided, snapshot) == DataRank(0, 7, stamp=5, stamp_generation=7)
    assert verified(voided, DataStamp(5, 7, is_source=True)) == rank


@pytest.mark.parametrize(
    ("before", "stamp", "expected"),
    [
        pytest.param(G - 1, DataStamp(6, G), G, id="renewed"),
        pytest.param(G - 2, DataStamp(6, G - 1), G - 1, id="the generation changed meanwhile"),
        pytest.param(G - 1, DataStamp(90, G - 2), G - 1, id="left over from a snapshot"),
        pytest.param(G + 1, DataStamp(5, G + 1), G, id="after a split, the other side won"),
        pytest.param(0, DataStamp(5, G - 1), G - 1, id="an upgrade from 0.5.0"),
    ],
)
def test_a_live_instance_expects_only_a_generation_that_later_stamps_have(before, stamp, expected):
    assert (
        after(live(stamp_generation=before), service=local(stamp=stamp)).rank.stamp_generation
        == expected
    )


@pytest.mark.parametrize("stamp", [DataStamp(1), DataStamp(90, G - 2)], ids=["first", "a backup"])
def test_a_new_installation_expects_its_first_generation_at_once(stamp):
    assert after(live(stamp=0), service=local(stamp=stamp)).rank.stamp_generation == G


@pytest.mark.parametrize(("expected", "serial", "generation"), [(5, 6, 7), (5, 7, 0), (1, 3, 0)])
@pytest.mark.parametrize("stamped", [0, 2, 6], ids=["0.5.0", "an old image", "the last generation"])
def test_a_rank_expects_its_own_generation_after_the_next_stamp(
    expected, serial, generation, stamped
):
    rank, stamp = DataRank(7, 7, stamp=expected, stamp_generation=stamped), DataStamp(serial, 6)
    assert verified(verified(rank, stamp), stamp).generation == generation


def test_a_lapsed_forced_promotion_loses_its_rank_if_the_state_file_was_behind():
    """Its stamp cannot be distinguished from that of a snapshot."""
    rank = DataRank(7, 7, stamp=5, stamp_generation=6)
    assert not verified(rank, DataStamp(90, 6)).generation


def test_the_first_stamp_needs_no_generation():
    rank = DataRank(7, 7, stamp=1, stamp_generation=7)
    assert verified(rank, DataStamp(1)) == rank
    assert not verified(rank, DataStamp(2, 6)).generation


@pytest.mark.parametrize(
    ("expected", "stamp"),
    [
        pytest.param(5, DataStamp(5, 6), id="not renewed yet"),
        pytest.param(5, DataStamp(6, 6), id="being written when the generation began"),
        pytest.param(5, DataStamp(90, 7), id="the state file is behind"),
        pytest.param(0, DataStamp(90, 6), id="left over from before a downgrade to 0.4.0"),
    ],
)
def test_a_stamp_of_the_present_data_keeps_the_rank(expected, stamp):
    rank = DataRank(7, 7, stamp=expected, stamp_generation=6 if expected else 0)
    assert verified(rank, stamp) == rank._replace(
        stamp=stamp.serial, stamp_generation=stamp.generation
    )


def test_a_promotion_begins_a_generation_once():
    for own in (primary(G - 1), primary(is_forced=True), primary(is_live=False), live()):
        assert after(own, service=PROMOTED).rank == primary(LATER).rank
    assert after(primary(), service=PROMOTED, role=STEADY).rank == primary().rank
    assert after(live(), service=PROMOTED._replace(epoch=0)).rank == live().rank
    assert after(live(), service=PROMOTED._replace(phase=phases.Promoting())).rank == live().rank


def test_a_primary_begins_a_generation_when_it_may_have_lost_a_replica():
    def advance(other, role, **changes):
        return after(primary(), other, PROMOTED, role, **changes).rank.generation - G

    both = after(primary(), live(), PROMOTED).role
    assert both.receipts.reached_ms == {"b": NOW}
    assert advance(live(), both) == advance(None, both, is_disabled=True) == 0
    assert advance(live(), Idle()) == advance(live(is_syncing=True), both) == 1
    assert advance(live(state="stopped"), both._replace(replicas=frozenset())) == 1


def test_a_stall_of_the_primarys_runner_does_not_count_as_lag():
    service = local(MYSQL, phases.Promoted(), at(9), epoch=3)
    for passed_ms, counted_ms in ((7, 7), (LAG_MAX_MS, STALL_MS)):
        assert after(primary(), None, service, STEADY, passed_ms).role.limit.clock_ms == counted_ms


def test_a_complete_replica_keeps_up_only_while_it_is_in_contact():
    ahead, measured = primary(G + 1, at(9)), local(MYSQL)
    assert after(live(), ahead).rank == live(G + 1, source_stamp=5).rank
    for own in (restarted(), live(is_syncing=True)):
        assert after(own, ahead, measured).rank.generation == G
    assert after(live(), ahead, passed_ms=STALL_MS).has_new_source
    assert not after(live(), primary(), passed_ms=STALL_MS).has_new_source
    assert after(live(), primary(LATER)).rank == live(newest=LATER, is_syncing=True).rank
    assert after(live(), primary(), local(phase=phases.Running())).rank.is_syncing


@pytest.mark.parametrize("plan", [PLAIN, MYSQL], ids=["unmeasured", "measured"])
def test_a_replica_becomes_complete_only_with_a_readable_stamp(plan):
    own, source = restarted(EARLIER, is_syncing=True, is_source=True), primary(G, at(9))
    assert after(own, source, local(plan, sample=at(9))).rank == live().rank
    assert after(own, source, local(plan, sample=at(9), stamp=UNREADABLE)).rank == own.rank
    assert not after(restarted(), source, local(plan, sample=at(9))).rank.is_live


def test_a_replica_with_foreign_rows_or_too_much_lag_is_not_complete():
    source, service = primary(G, at(9)), local(MYSQL, sample=at(9))
    foreign = service._replace(stamp=DataStamp(1, is_foreign=True))
    assert after(live(is_syncing=True), source, foreign).rank.is_syncing
    source = source._replace(row=ServiceRow("promoted", lagging="a"))
    assert after(live(), source, service).rank.is_syncing


def test_a_replica_that_is_left_behind_loses_its_standing():
    role = FOLLOWING._replace(progress=ReplicaProgress(False, behind_ms=NOW - BEHIND_MS))
    found = after(live(), primary(G, at(9)), local(MYSQL, sample=at(8, is_detached=True)), role)
    assert (found.rank.is_live, found.rank.is_syncing) == (False, True)


def test_only_a_mariadb_that_lacks_writes_and_does_not_follow_is_left_behind():
    def is_left(own, source, *, is_redis=False, is_syncing=True):
        progress = ReplicaProgress(is_redis).after(own, Mark(G, source, NOW), is_syncing=is_syncing)
        assert not progress.is_left_behind(NOW + BEHIND_MS - 1)
        return progress.is_left_behind(NOW + BEHIND_MS)

    assert is_left(at(8), at(9))
    assert not is_left(at(8), at(9), is_redis=True)
    assert not is_left(at(8), at(9), is_syncing=False)
    for own, source in ((UNREAD, at(9)), (at(8), None), (at(9), at(9))):
        assert not is_left(own, source)


def test_a_replica_needs_a_position_of_the_primary_and_a_new_one_must_have_applied_it():
    def has(own, mark, instance=None):
        return ReplicaProgress(False, (Mark(G, mark, NOW),)).reached(own, (instance or live()).rank)

    assert has(at(1), None)
    for own in (UNREAD, at(1, is_stopped=True)):
        assert not has(own, None)
    for own, mark in ((UNREAD, at(0)), (at(9), UNREAD), (at(9, applied={"0-2": 9}), at(9))):
        assert not has(own, mark)
    for proven, unproven in ((restarted(), restarted(0)), (live(stamp=0), restarted(stamp=0))):
        assert has(at(9, applied={}), at(9), proven)
        assert not has(at(9, applied={}), at(9), unproven)


def test_a_position_is_a_target_for_a_limited_time():
    progress = ReplicaProgress(False, (Mark(G, at(8), 0),))
    for now, own, reached in ((CATCH_UP_MS - 1, 8, G), (CATCH_UP_MS, 8, 0), (1, 9, G + 1)):
        later = progress.after(at(own), Mark(G + 1, at(9), now), is_syncing=True)
        assert later.reached(at(own), live().rank) == reached


def test_a_replica_that_has_the_new_replication_id_does_not_lag():
    renamed = at(0, received={"0-2": 9})
    limit = LagLimit().after(at(9), {}, 0).after(renamed, {"b": renamed, "c": UNREAD}, LAG_MAX_MS)
    assert limit.lagging == {"c"}


def test_only_the_clean_stop_of_a_live_instance_saves_its_generation():
    def is_saved(own, *course):
        role = Idle()
        for phase in course:
            data = after(own, service=local(phase=phase), role=role)
            own, role = own._replace(rank=data.rank), data.role
        assert (own.rank.is_live, own.rank.is_syncing) == (False, False)
        return own.rank.saved == G + 1

    clean, stopped = phases.Stopping("running"), phases.Stopped()
    assert is_saved(live(G + 1), clean, clean, stopped)
    assert not is_saved(restarted(G + 1), clean, stopped)
    assert not is_saved(live(G + 1), phases.Stopping("failed"), stopped)
    assert not is_saved(live(G + 1), clean, phases.StopFailed(), stopped)


@pytest.mark.parametrize(
    ("service", "is_quiet", "needed_ms"),
    [
        (local(), False, SAVED_AFTER_MS),
        (local(MYSQL), False, LOGGED_AFTER_MS),
        (local(DRBD), False, LOGGED_AFTER_MS),
        (local(REDIS, sample=at(1)), False, LOGGED_AFTER_MS),
        (local(REDIS, sample=at(1, is_volatile=True)), False, SAVED_AFTER_MS),
        (local(REDIS), False, SAVED_AFTER_MS),
        (PROMOTED._replace(plan=REDIS), False, LOGGED_AFTER_MS),
        (PROMOTED._replace(plan=REDIS), True, SAVED_AFTER_MS),
    ],
)
def test_a_generation_is_saved_sooner_by_a_server_that_logs_its_writes(
    service, is_quiet, needed_ms
):
    role = STEADY._replace(receipts=ReceiptTimes(is_quiet=is_quiet))
    data, saved = LocalData(primary(G + 1).rank, role, has_aof=True), []
    for now in (NOW, NOW + needed_ms - 1, NOW + needed_ms):
        data = tracked(data, DataFacts("a", service, {}, "", RECORD, now, False))
        saved.append(data.rank.saved)
    assert saved == [G, G, G + 1]


def test_time_saves_nothing_that_is_already_saved_or_no_longer_in_memory():
    assert after(live()).unsaved is after(restarted(G + 1)).unsaved is None


def test_one_restarted_primary_among_the_peers_casts_doubt_on_a_replica():
    data = after(live(), role=Idle(), peers={"b": restarted(is_source=True), "c": live()})
    assert (data.rank.is_live, data.has_new_source) == (False, False)


def test_a_replica_that_lacks_only_recent_writes_does_not_lag():
    assert not LagLimit().after(at(9), {"b": at(8)}, 0).lagging


def test_a_replica_is_credited_with_the_time_of_a_recent_position_that_it_reaches():
    def read(receipts, count, ms, **replicas):
        service = local()._replace(
            reading=local(sample=at(count)).reading._replace(sampled_ms=NOW + ms)
        )
        return receipts.after(service, replicas, NOW + ms)

    receipts = read(ReceiptTimes(), 8, 0)
    assert read(receipts, 9, LAG_MAX_MS - 1, b=at(8), c=at(7)).reached_ms == {"b": NOW}
    assert not read(receipts, 9, LAG_MAX_MS, b=at(8)).reached_ms
    assert len(read(receipts, 8, 1).marks) == 1


def test_a_primary_that_writes_again_takes_back_no_time_from_its_replicas():
    quiet, replicas = local(sample=at(9), wrote_ms=NOW + 2 * FRESH_MS), {"b": at(9)}
    receipts = ReceiptTimes().after(quiet, replicas, 2 * NOW)
    receipts = receipts.after(quiet._replace(wrote_ms=3 * NOW), replicas, 3 * NOW)
    assert receipts.reached_ms == {"b": 2 * NOW}


def test_a_replica_that_was_changed_by_hand_does_not_regain_its_rank():
    service = local(MYSQL, sample=at(9), stamp=DataStamp(5, G))
    tampered = service._replace(reading=service.reading._replace(is_tampered=True))
    role = FOLLOWING._replace(progress=ReplicaProgress(False, (Mark(G, at(9), NOW),)))
    voided = restarted(0, is_syncing=True, stamp=7, stamp_generation=G)
    for own in (live(stamp_generation=G), live(is_source=True, stamp_generation=G), voided):
        assert after(own, None, tampered, role).rank == voided.rank
    being_written = service._replace(stamp=DataStamp(6, G))
    assert not after(voided, None, being_written, Idle()).rank.generation
    chosen = live(is_forced=True, stamp_generation=G)
    assert after(chosen, None, tampered).rank == chosen.rank


def test_a_lagging_replica_is_complete_again_once_it_has_reached_a_recent_position():
    source = primary(G, at(9))._replace(row=ServiceRow("promoted", lagging="a"))
    role = after(live(), source, local(MYSQL, sample=at(8))).role
    own, service = live(is_syncing=True), local(MYSQL, sample=at(9))
    assert not after(own, primary(G, at(10)), service, role).rank.is_syncing


@pytest.mark.parametrize(
    ("plan", "state", "expected"),
    [(DRBD, "promoted", G + 1), (DRBD, "demoting", G), (PLAIN, "demoting", G + 1)],
)
def test_a_replica_is_not_credited_with_a_generation_that_may_have_excluded_it(
    plan, state, expected
):
    source = live(G + 1, state=state, is_source=True)
    assert after(live(), source, local(plan)).rank.generation == expected


@pytest.mark.parametrize(
    ("own", "phase", "epoch", "expected"),
    [
        pytest.param(primary(), phases.Promoted(), 2, G + 1, id="the primary"),
        pytest.param(primary(), phases.Promoted(), 0, G, id="without a lease"),
        pytest.param(primary(), phases.Promoting(), 3, G, id="before its next promotion"),
        pytest.param(live(), phases.Demoting(), 3, G, id="after a cancelled promotion"),
    ],
)
def test_only_a_serving_primary_begins_a_generation_by_excluding_its_replica(
    own, phase, epoch, expected
):
    service = local(DRBD, phase, epoch=epoch, peer_disks=PeerDisks.OUTDATED)
    assert after(own, None, service, STEADY).rank.generation == expected


@pytest.mark.parametrize(("plan", "expected"), [(DRBD, G + 1), (PLAIN, G)])
def test_only_drbd_can_gain_and_lose_a_replica_between_two_reports(plan, expected):
    service = PROMOTED._replace(plan=plan, peer_disks=PeerDisks.CURRENT)
    assert after(primary(), live(is_syncing=True), service, STEADY).rank.generation == expected


def test_a_primary_counts_as_having_served_alone_until_its_peer_is_complete():
    own = primary(was_alone=True)
    assert after(own, live(is_syncing=True), PROMOTED).rank.was_alone
    assert not after(own, live(), PROMOTED).rank.was_alone


def test_a_primary_is_held_once_the_other_side_of_a_takeover_has_promoted():
    own = restarted(is_source=True, side=1)
    assert not after(own, live(), side=2).rank.was_held
    assert after(own, live(LATER), side=2).rank.was_held


def test_a_former_primary_remembers_its_side_until_it_sees_a_successor_there():
    def is_held_after(successor):
        own, stopped = restarted(is_source=True, side=1), local(phase=phases.Stopped())
        own = own._replace(rank=after(own, successor, stopped, side=1).rank)
        return after(own, successor, stopped, side=2).rank.was_held

    assert is_held_after(live(LATER))
    assert not is_held_after(primary(LATER))


def test_a_held_primary_is_held_again_if_a_repeated_forced_promotion_lapses():
    data = forced(forced(LocalData(primary().rank), 3, is_held=True), 3, is_held=False)
    assert not is_split(data, is_pair=False)
    assert is_split(LocalData(ranks_after_reboot({"db": data.rank})["db"]), is_pair=False)
