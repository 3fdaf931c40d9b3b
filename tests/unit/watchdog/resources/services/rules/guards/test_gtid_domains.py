"""When a MariaDB replica has a GTID domain that the crash recovery of a primary has discarded."""

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import G, at, live, primary
from watchdog.resources.services.rules.gtid_domains import has_discarded, noted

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
