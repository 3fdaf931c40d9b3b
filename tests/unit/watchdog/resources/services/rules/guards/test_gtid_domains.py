"""When a MariaDB replica has a GTID domain that the crash recovery of a primary has discarded."""

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import G, at, live, primary
from watchdog.resources.services.rules.gtid_domains import (
    after_reset,
    has_discarded,
    noted,
    predates_reset,
)

ONE_DOMAIN, TWO_DOMAINS = at(8), at(8, applied={"0-1": 8, "7-1": 1})
RECOVERED = noted(primary().rank, ONE_DOMAIN, G + 1)


@pytest.mark.parametrize(
    ("replica", "sample", "is_foreign"),
    [
        pytest.param(live(), TWO_DOMAINS, True, id="it had the domain before the crash"),
        pytest.param(live(), ONE_DOMAIN, False, id="it has only what the primary kept"),
        pytest.param(live(G + 1), TWO_DOMAINS, False, id="it got the domain afterwards"),
        pytest.param(live(recovered=G + 1), TWO_DOMAINS, False, id="it has passed this check"),
        pytest.param(live(0), TWO_DOMAINS, False, id="it may be from a later backup"),
    ],
)
def test_a_replica_is_refused_only_if_it_would_skip_new_commits(replica, sample, is_foreign):
    assert has_discarded(replica.rank, sample, RECOVERED) == is_foreign


def test_a_reset_discards_every_domain_and_is_remembered_after_a_crash():
    reset = after_reset(RECOVERED._replace(generation=G + 2))
    for note in (reset, noted(reset, ONE_DOMAIN, G + 3)):
        assert has_discarded(live(G + 1).rank, ONE_DOMAIN, note)
        assert not has_discarded(live(G + 2).rank, ONE_DOMAIN, note)
        assert predates_reset(live(G + 1).rank, note)


def test_a_former_primary_is_refused_if_its_successor_does_not_continue_its_reset_log():
    former = after_reset(primary(G + 1).rank)
    assert has_discarded(former, at(0), primary(G + 2).rank)
    assert not has_discarded(former._replace(generation=0), at(0), primary(G + 2).rank)
    assert not has_discarded(former, ONE_DOMAIN, former._replace(generation=G + 2))
    assert not has_discarded(former._replace(is_source=False), ONE_DOMAIN, primary(G + 2).rank)


def test_a_server_without_gtids_is_refused_after_a_later_reset_of_its_primary():
    former, successor = (after_reset(primary(G + n).rank) for n in (1, 2))
    assert has_discarded(former, at(0, applied={}, received={}), successor)
