"""How the data of one instance stands to that of another, for each engine."""

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import (
    EARLIER,
    LATER,
    MYSQL,
    REDIS,
    G,
    at,
    choice,
    live,
    restarted,
)
from tests.unit.watchdog.resources.services.rules.test_drbd import DISCONNECTED, plan
from watchdog.resources.services.rules.comparison import Order


@pytest.mark.parametrize(
    ("own", "order"),
    [
        (at(10), Order.AHEAD),
        (at(9), Order.EQUAL),
        (at(8), Order.BEHIND),
        (at(0, received={"0-2": 9}), Order.UNKNOWN),
    ],
)
def test_a_replica_is_behind_only_one_that_has_received_more(own, order):
    """Otherwise two replicas with different histories would bar each other."""
    assert choice(live(G, own), live(G, at(9)), plan=REDIS).compare("a", "b") is order


@pytest.mark.parametrize(("own", "is_behind"), [(restarted, True), (live, False)])
def test_a_replica_of_an_earlier_primary_can_bar_only_a_restarted_mariadb(own, is_behind):
    found = choice(own(G, at(8)), restarted(EARLIER, at(9)), plan=MYSQL, ignores_scores=True)
    assert (found.compare("a", "b") is Order.BEHIND) == is_behind


@pytest.mark.parametrize(
    ("changes", "order"),
    [
        ({}, Order.BEHIND),
        ({"generation": LATER}, Order.UNKNOWN),
        ({"is_source": True}, Order.UNKNOWN),
    ],
    ids=["its secondary", "the secondary of a later primary", "another former primary"],
)
def test_a_demoted_drbd_primary_bars_only_its_own_disconnected_secondary(changes, order):
    found = choice(live(score=DISCONNECTED, **changes), live(is_source=True), plan=plan())
    assert found.compare("a", "b") is order
