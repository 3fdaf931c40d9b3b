"""When the flushed position is stored, and what follows if the server falls short of it."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    EPOCH,
    HELD,
    NEXT,
    NOW,
    POSITION,
    PRIMARY,
    RECORD,
    REQUEST,
    TIMELINE,
    cases,
    detached,
    leader,
    orphan,
    standby,
    vary,
)
from watchdog.resources.postgresql.rules.machine import selection
from watchdog.resources.postgresql.rules.machine.flush_mark import (
    INTERVAL_MS,
    WAL_PAGE,
    FlushSample,
    to_store,
)
from watchdog.resources.postgresql.rules.machine.provenance import observed_provenance
from watchdog.resources.postgresql.rules.payload import WalPosition
from watchdog.resources.postgresql.rules.server import Provenance
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy

MARKED = {"policy": CommitPolicy(names="*"), "flushed": POSITION}
DUE = FlushSample(RECORD, NOW - INTERVAL_MS)


@cases("state", primary=leader(**MARKED), standby=standby(**MARKED))
def test_the_position_is_sampled_once_per_interval(state):
    sample = DUE.after(state.view)
    assert sample.position == POSITION
    later = vary(state, position=POSITION + 8, now_ms=NOW + INTERVAL_MS - 1)
    assert sample.after(later.view) == sample


@cases(
    "state",
    asynchronous=standby(),
    failover=orphan(**MARKED),
    handing_over=leader(**MARKED, preparation=REQUEST),
    switchover=standby(**MARKED, a={"wal_position": WalPosition(TIMELINE, POSITION)}),
    just_elected=leader(**MARKED, epoch=NEXT, record={"epoch": NEXT}),
    perhaps_within_a_record=standby(**MARKED, position=WAL_PAGE),
    crashed=standby(**MARKED, server=CRASHED),
    asynchronous_and_unmeasured=standby(is_reached_outdated=True),
    another_node_is_elected=standby(**MARKED, coordinator="c"),
    primary_on_another_timeline=leader(**MARKED, timeline=TIMELINE + 1),
    standby_on_an_older_timeline=standby(**MARKED, timeline=TIMELINE - 1),
)
def test_no_position_is_sampled(state):
    assert DUE.after(state.view).position == 0


@cases(
    ("changes", "record", "declared_in", "mark"),
    reelected=({}, RECORD._replace(epoch=NEXT), 0, POSITION),
    promoted=({}, RECORD._replace(timeline=TIMELINE + 1), 0, 0),
    declared=({}, RECORD, NEXT, 0),
    held=({"provenance": HELD.provenance}, RECORD, 0, 0),
)
def test_the_mark_lasts_as_long_as_the_primarys_history(changes, record, declared_in, mark):
    assert to_store(FlushSample(), standby(**MARKED, **changes).view, record, declared_in) == mark


@cases(
    ("receiver", "counts"),
    intact=(detached(), True),
    shorter=(detached(position=POSITION - 1), False),
    older_timeline=(detached(timeline=TIMELINE - 1), False),
)
def test_a_standby_counts_in_a_failover_only_if_it_reaches_its_mark(receiver, counts):
    assert bool(selection.own_answer(orphan(**MARKED, receiver=receiver)).answer) == counts


@cases(("mark", "restored_in"), intact=(POSITION, 0), shorter=(POSITION + 1, EPOCH))
def test_a_primary_that_runs_below_its_mark_is_restored(mark, restored_in):
    found = observed_provenance(Provenance(TIMELINE), PRIMARY, leader(flushed=mark).view)
    assert found.restored_in == restored_in


def test_no_new_mark_delays_a_failover_once_the_primarys_keeper_is_silent():
    assert DUE.after(standby(**MARKED, a=None).view).position == 0


DOUBTED = MARKED | {"policy": CommitPolicy(names="*", waits=False)}


@cases(("position", "counts"), intact=(POSITION, True), shorter=(POSITION - 1, False))
def test_the_mark_still_applies_if_later_commits_may_not_have_waited(position, counts):
    state = orphan(**DOUBTED, receiver=detached(position=position))
    assert bool(selection.own_answer(state).answer) == counts


@cases(("is_outdated", "mark"), in_doubt=(True, POSITION), asynchronous=(False, 0))
def test_the_mark_advances_while_the_policy_is_only_in_doubt(is_outdated, mark):
    assert DUE.after(standby(**DOUBTED, is_reached_outdated=is_outdated).view).position == mark


@cases(("position", "mark"), idle=(POSITION, POSITION), went_back=(POSITION - 1, 0))
def test_a_sample_is_discarded_only_if_the_server_no_longer_has_that_wal(position, mark):
    sample = DUE.after(standby(**MARKED).view)
    assert sample.after(standby(**MARKED, position=position).view).position == mark


@cases(
    "changes",
    no_mark={"flushed": 0},
    asynchronous={"policy": CommitPolicy()},
    later_primary={"c": {"record": {"epoch": NEXT, "timeline": TIMELINE + 1, "node": "c"}}},
)
def test_a_standby_that_is_behind_counts_unless_a_mark_covers_the_last_primarys_commits(changes):
    state = orphan(**MARKED, receiver=detached(timeline=TIMELINE - 1))
    assert selection.own_answer(vary(state, **changes)).answer
