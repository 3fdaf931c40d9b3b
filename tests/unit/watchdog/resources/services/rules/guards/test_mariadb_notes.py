"""What a MariaDB server notes in its rank, so that it is still known after a crash."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import (
    EARLIER,
    LATER,
    MYSQL,
    NOW,
    RECORD,
    UNREAD,
    G,
    at,
    live,
    local,
    primary,
    restarted,
)
from tests.unit.watchdog.resources.services.rules.guards.test_local_data import UNREADABLE, after
from watchdog.resources.services.rules import phases
from watchdog.resources.services.rules.gtid_domains import RESET, must_note_check
from watchdog.resources.services.rules.rank import (
    DataFacts,
    Idle,
    LocalData,
    cannot_continue,
    tracked,
)
from watchdog.resources.services.rules.record import matches
from watchdog.resources.services.rules.state import DataStamp, LogStart

MARIADB = replace(MYSQL, kind="builtin", target="mariadb")
SERVICE = local(MARIADB, sample=at(8))
OWN_CLAIM = RECORD._replace(primary="a", is_claim=True)
DETACHED = at(9, is_detached=True)
CRASHED, DEMOTED = restarted(is_source=True), live(G, DETACHED, is_source=True)
RECOVERED = primary(G + 1, at(8), recovered=G + 1, domains={"0": 0})
FOREIGN = DataStamp(5, G, is_foreign=True)


def test_a_successor_notes_its_gtid_domains_only_if_a_primary_has_restarted():
    def noted(other):
        rank = after(live(), other, SERVICE, Idle(), record=OWN_CLAIM).rank
        return rank.recovered, set(rank.domains)

    assert noted(restarted(is_source=True)) == (G + 1, {"0"})
    assert noted(live(is_source=True)) == (0, set())


@pytest.mark.parametrize(
    ("former", "state", "end"),
    [(live, "running", 9), (restarted, "stopped", 9), (restarted, "running", 0)],
    ids=["demoted", "stopped", "restarted"],
)
def test_the_last_position_of_a_primary_counts_unless_it_has_restarted(former, state, end):
    service = local(MARIADB, sample=at(8, is_final=False))
    other = former(G, at(9, is_detached=True), state, is_source=True)
    assert after(live(), other, service, Idle()).rank.end == end


@pytest.mark.parametrize(("is_claim", "ended"), [(False, G + 1), (True, G)])
def test_a_replica_that_has_applied_everything_is_not_credited_with_a_claim(is_claim, ended):
    record = RECORD._replace(generation=G + 1, is_claim=is_claim)
    rank = after(live(), None, SERVICE, Idle(), record=record).rank
    assert (rank.ended, rank.end) == (ended, 8)


@pytest.mark.parametrize(
    ("other", "service", "record"),
    [
        pytest.param(restarted(), SERVICE, OWN_CLAIM, id="only a replica has restarted"),
        pytest.param(CRASHED, SERVICE, OWN_CLAIM._replace(primary="c"), id="another successor"),
        pytest.param(CRASHED, local(MARIADB), OWN_CLAIM, id="the server does not answer"),
        pytest.param(
            CRASHED, SERVICE._replace(phase=phases.Promoting()), OWN_CLAIM, id="it may be writable"
        ),
    ],
)
def test_no_replica_is_refused_by_a_needless_or_unreliable_note_of_domains(other, service, record):
    assert not after(live(), other, service, Idle(), record=record).rank.recovered


@pytest.mark.parametrize(
    ("stamp", "recovered"),
    [(DataStamp(5, G), G + 1), (FOREIGN, 0), (UNREADABLE, 0)],
    ids=["verified", "foreign", "unreadable"],
)
def test_only_a_replica_with_verified_data_passes_the_check_of_its_domains(stamp, recovered):
    assert after(restarted(), RECOVERED, SERVICE._replace(stamp=stamp)).rank.recovered == recovered


@pytest.mark.parametrize(("stamp", "generation"), [(DataStamp(5, G), G), (FOREIGN, 0)])
def test_a_replica_with_a_discarded_domain_stays_incomplete_at_the_position_of_its_primary(
    stamp, generation
):
    """It keeps its generation, without which it would pass the check, until the stamp bars it."""
    service = local(MARIADB, sample=at(8, applied={"0-1": 8, "7-1": 1}), stamp=stamp)
    expected = restarted(generation, newest=G + 1, is_syncing=True, stamp_generation=G)
    assert after(live(stamp_generation=G), RECOVERED, service).rank == expected.rank


def test_a_replica_with_a_discarded_domain_is_not_ready_even_before_it_follows():
    service = local(MARIADB, phases.Running(), at(8, applied={"0-1": 8, "7-1": 1}))
    assert not after(live(), RECOVERED, service, Idle()).rank.is_live


@pytest.mark.parametrize(
    "other",
    [
        pytest.param(live(G, DETACHED), id="a replica"),
        pytest.param(live(EARLIER, DETACHED, is_source=True), id="an earlier primary"),
        pytest.param(live(G, at(9), is_source=True), id="not read-only"),
        pytest.param(live(G, at(0, is_detached=True), is_source=True), id="no position"),
    ],
)
def test_no_other_position_limits_what_a_replica_may_have_confirmed(other):
    assert not after(live(), other, local(MARIADB), Idle()).rank.ended


def test_a_backup_of_the_primary_does_not_lower_what_a_replica_must_have():
    backup = restarted(G, at(3, is_detached=True), "stopped", is_source=True)
    peers = {"b": DEMOTED, "c": backup}
    assert after(live(), None, local(MARIADB), Idle(), peers=peers).rank.end == 9


@pytest.mark.parametrize("sample", [UNREAD._replace(is_final=True), at(8, has_relay_log=True)])
def test_a_replica_notes_its_own_position_only_once_it_has_applied_its_relay_log(sample):
    assert not after(live(), None, local(MARIADB, sample=sample), Idle()).rank.ended


@pytest.mark.parametrize(("phase", "end"), [(phases.Running(), 8), (phases.Stopped(), 0)])
def test_a_replica_that_is_no_longer_live_notes_its_position_unless_it_has_restarted(phase, end):
    data = after(live(), None, local(MARIADB), Idle())
    for service in (local(MARIADB, phase), SERVICE):
        data = tracked(data, DataFacts("a", service, {"b": CRASHED}, "", RECORD, NOW, False))
    assert (data.rank.is_live, data.rank.end) == (False, end)


def test_the_noted_position_lapses_when_a_server_can_confirm_or_write_commits_again():
    assert not after(live(ended=G, end=8), primary(), SERVICE).rank.ended
    assert not after(primary(ended=G, end=8), None, SERVICE, Idle()).rank.ended


def demotion_after(*reports):
    data = LocalData(live().rank)
    for peers in reports:
        leader = next((name for name, x in peers.items() if x.row.state == "promoted"), "")
        data = tracked(data, DataFacts("a", SERVICE, peers, leader, RECORD, NOW, False))
    return data.demotion


@pytest.mark.parametrize(
    "other",
    [
        pytest.param(live(G, DETACHED, "promoting", is_source=True), id="being promoted"),
        pytest.param(live(G, DETACHED), id="it has not written the data"),
        pytest.param(restarted(G, DETACHED, is_source=True), id="restarted"),
        pytest.param(live(is_source=True), id="no position"),
        pytest.param(live(G, at(9), is_source=True), id="not read-only"),
    ],
)
def test_only_a_demoted_primary_shows_its_last_commit(other):
    assert demotion_after({"b": other}) is None


def test_the_last_commit_of_a_demoted_primary_is_remembered_until_the_next_promotion():
    assert demotion_after({"b": DEMOTED}, {"b": CRASHED}) == (G, DETACHED.received)
    assert demotion_after({"b": DEMOTED}, {"b": primary(LATER)}) is None


@pytest.mark.parametrize(
    ("rank", "reset_in", "expected"),
    [
        pytest.param(primary(domains={"0": 0}), G, (G + 1, G + 1, {RESET: G + 1}), id="just now"),
        pytest.param(primary(), G - 1, (G, 0, {}), id="already noted"),
        pytest.param(live(), G, (G, 0, {}), id="not the primary"),
        pytest.param(primary(0), 0, (0, 0, {}), id="without a rank"),
    ],
)
def test_a_reset_begins_a_generation_in_which_all_domains_are_new(rank, reset_in, expected):
    service = SERVICE._replace(reading=SERVICE.reading._replace(reset_in=reset_in))
    found = after(rank, None, service, Idle()).rank
    assert (found.generation, found.recovered, found.domains) == expected


@pytest.mark.parametrize(("reset", "generation"), [(G, G + 1), (G + 1, G)])
def test_a_silent_replica_is_not_credited_with_the_generation_of_a_reset(reset, generation):
    """With that generation, it would pass the check of its domains."""
    source = primary(G + 1, at(1), recovered=reset, domains={RESET: reset})
    assert after(live(), source, local(MARIADB)).rank.generation == generation


NEW_LOG = SERVICE._replace(reading=SERVICE.reading._replace(log_start=LogStart((30,), False)))
CRASHED_AT_20 = restarted(is_source=True, origin=20, stamp=5)


@pytest.mark.parametrize(
    ("service", "expected"),
    [
        pytest.param(NEW_LOG._replace(stamp=DataStamp(5, G)), (G + 1, 30, G + 1), id="reset"),
        pytest.param(SERVICE._replace(stamp=DataStamp(5, G)), (G, 20, 0), id="unreadable log"),
        pytest.param(NEW_LOG._replace(stamp=UNREADABLE), (G, 20, 0), id="unreadable stamp"),
        pytest.param(NEW_LOG._replace(phase=phases.Stopped()), (G, 20, 0), id="not started yet"),
        pytest.param(NEW_LOG._replace(stamp=DataStamp()), (0, 0, 0), id="rebuilt"),
    ],
)
def test_a_restarted_primary_notes_a_reset_once_its_stamp_has_confirmed_its_data(service, expected):
    found = after(CRASHED_AT_20, None, service, Idle()).rank
    assert (found.generation, found.origin, found.domains.get(RESET, 0)) == expected
    assert found.newest <= max(G, found.generation)


def test_a_reset_that_the_session_has_shown_is_not_noted_again_from_the_files():
    seen = SERVICE._replace(reading=SERVICE.reading._replace(reset_in=G))
    former = primary(origin=20)
    for service in (seen, NEW_LOG):
        former = former._replace(rank=after(former, None, service, Idle()).rank)
    assert (former.rank.generation, former.rank.origin) == (G + 1, 30)


@pytest.mark.parametrize(
    ("origin", "start", "expected"),
    [
        pytest.param(0, LogStart((30,), True), (0, True), id="it has never been the primary"),
        pytest.param(20, LogStart((20,), False, True), (20, True), id="its own commit is the last"),
        pytest.param(20, LogStart((20,), False), (0, True), id="it has applied a newer one"),
        pytest.param(20, None, (20, True), id="unreadable"),
        pytest.param(20, LogStart((30,), True), (20, False), id="it has lost its position"),
    ],
)
def test_a_replica_needs_its_binary_log_while_its_own_commit_is_the_last(origin, start, expected):
    service = SERVICE._replace(reading=SERVICE.reading._replace(log_start=start))
    found = after(live(origin=origin), primary(), service).rank
    assert (found.origin, found.is_live) == expected
    assert (found.generation, found.domains) == (G, {})


def test_a_rank_that_could_outlast_a_rebuild_notes_no_origin():
    former = restarted(is_source=True, stamp=0)
    assert not after(former, None, NEW_LOG._replace(stamp=DataStamp(1)), Idle()).rank.origin


@pytest.mark.parametrize(
    ("make", "generation", "reset", "stamp", "expected"),
    [
        pytest.param(restarted, G + 1, G + 1, 4, False, id="a snapshot"),
        pytest.param(restarted, G + 1, G + 1, 5, True, id="the current data"),
        pytest.param(restarted, G + 1, G, 4, True, id="it has served in that generation"),
        pytest.param(live, G + 1, G + 1, 4, True, id="it has kept running"),
    ],
)
def test_a_reset_does_not_make_a_snapshot_of_the_primary_match_the_record(
    make, generation, reset, stamp, expected
):
    rank = make(generation, is_source=True, stamp=stamp, domains={RESET: reset}).rank
    assert matches(RECORD._replace(primary="b", stamp=5), "b", rank) == expected


@pytest.mark.parametrize(
    ("joined", "recovered"),
    [(G, 0), (G + 1, G + 1), (0, G + 1)],
    ids=["before the reset", "after the reset", "not yet"],
)
def test_a_first_sync_that_began_before_a_reset_does_not_pass_the_check(joined, recovered):
    source = primary(G + 1, at(8), recovered=G + 1, domains={RESET: G + 1})
    service = SERVICE._replace(stamp=DataStamp(joined=joined))
    assert after(restarted(0), source, service).rank.recovered == recovered


RESTORED_ON = [
    pytest.param(restarted(G, stamp=9), id="a replica that was never checked"),
    pytest.param(restarted(G + 1, stamp=9, recovered=G + 1), id="a rebuilt replica"),
    pytest.param(restarted(0, stamp=9, recovered=G + 1), id="during a rebuild"),
    pytest.param(
        restarted(G + 1, stamp=3, stamp_generation=G + 1, recovered=G + 1), id="reinstalled"
    ),
]
WITH_NEW_DOMAIN = at(8, applied={"0-1": 8, "7-1": 1})


@pytest.mark.parametrize("node", RESTORED_ON)
@pytest.mark.parametrize(("taken", "is_refused"), [(G, True), (G + 1, False)])
def test_a_restored_snapshot_is_refused_only_if_it_predates_a_reset(node, taken, is_refused):
    source = primary(G + 1, at(8), recovered=G + 1, domains={RESET: G + 1})
    service = SERVICE._replace(stamp=DataStamp(5, taken))
    rank = after(node, source, service).rank
    assert cannot_continue(rank, service, source.rank) == is_refused


@pytest.mark.parametrize("node", RESTORED_ON)
@pytest.mark.parametrize(
    ("stamp", "sample", "is_refused"),
    [
        pytest.param(DataStamp(5, G), at(8), False, id="an ordinary snapshot"),
        pytest.param(DataStamp(5, G), WITH_NEW_DOMAIN, True, id="it has that domain"),
        pytest.param(DataStamp(joined=G), WITH_NEW_DOMAIN, True, id="taken in a first sync"),
        pytest.param(DataStamp(5, G, joined=G + 1), WITH_NEW_DOMAIN, False, id="received later"),
    ],
)
def test_a_restored_snapshot_is_refused_only_with_a_discarded_domain(
    node, stamp, sample, is_refused
):
    service = local(MARIADB, sample=sample, stamp=stamp)
    rank = after(node, RECOVERED, service).rank
    assert cannot_continue(rank, service, RECOVERED.rank) == is_refused


@pytest.mark.parametrize(
    ("stamp", "sample", "is_due"),
    [
        pytest.param(DataStamp(), UNREAD, True, id="a dump"),
        pytest.param(DataStamp(5, G), at(8), True, id="a snapshot from before the recovery"),
        pytest.param(DataStamp(joined=G), at(8), True, id="the primary recovers in a first sync"),
        pytest.param(DataStamp(5, G), UNREAD, False, id="its domains are unknown"),
        pytest.param(DataStamp(5, G, joined=G + 1), at(8), False, id="already noted"),
        pytest.param(DataStamp(1, is_foreign=True), at(8), False, id="foreign"),
    ],
)
def test_a_stamp_notes_a_check_once_for_each_recovery_of_the_primary(stamp, sample, is_due):
    assert must_note_check(stamp, sample, RECOVERED.rank) == is_due
