"""What a MariaDB server notes in its rank, so that it is still known after a crash."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import (
    MYSQL,
    RECORD,
    G,
    at,
    live,
    local,
    restarted,
)
from tests.unit.watchdog.resources.services.rules.guards.test_local_data import after
from watchdog.resources.services.rules.rank import Idle

MARIADB = replace(MYSQL, kind="builtin", target="mariadb")
SERVICE = local(MARIADB, sample=at(8))
OWN_CLAIM = RECORD._replace(primary="a", is_claim=True)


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
