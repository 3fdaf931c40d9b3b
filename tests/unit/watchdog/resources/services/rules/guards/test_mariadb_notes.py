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
from watchdog.resources.services.rules.rank import DataFacts, Idle, LocalData, tracked
from watchdog.resources.services.rules.state import DataStamp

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
    expected = restarted(generation, newest=G + 1, is_syncing=True)
    assert after(live(), RECOVERED, service).rank == expected.rank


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
