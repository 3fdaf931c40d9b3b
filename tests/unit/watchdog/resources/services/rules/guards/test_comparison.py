"""How the data of one instance stands to that of another, for each engine."""

from dataclasses import replace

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
from watchdog.resources.services.rules.gtid_domains import RESET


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


@pytest.mark.parametrize(
    ("has_fallback", "generation", "count", "is_source", "orders"),
    [
        (True, G + 1, 3, True, (Order.UNKNOWN, Order.UNKNOWN)),
        (True, G + 1, 9, True, (Order.EQUAL, Order.EQUAL)),
        (True, G + 1, 10, True, (Order.UNKNOWN, Order.AHEAD)),
        (True, G, 3, True, (Order.AHEAD, Order.BEHIND)),
        (True, G + 1, 3, False, (Order.AHEAD, Order.BEHIND)),
        (False, G + 1, 3, True, (Order.AHEAD, Order.BEHIND)),
    ],
    ids=["reset", "idle", "ahead", "not outdated", "another replica", "no fallback"],
)
def test_higher_gtids_do_not_put_an_outdated_replica_ahead_of_its_primary(
    has_fallback, generation, count, is_source, orders
):
    mariadb = replace(MYSQL, synchronous_fallback=has_fallback)
    other = restarted(generation, at(count), is_source=is_source)
    found = choice(live(G, at(9)), other, plan=mariadb, ignores_scores=True)
    assert (found.compare("a", "b"), found.compare("b", "a")) == orders


@pytest.mark.parametrize("ignores_scores", [True, False], ids=["built-in", "OCF"])
@pytest.mark.parametrize(
    ("replica", "domains", "order"),
    [
        (restarted(G, at(9)), {RESET: G + 1}, Order.UNKNOWN),
        (restarted(G, at(9)), {}, Order.AHEAD),
        (restarted(G + 1, at(9)), {RESET: G + 1}, Order.AHEAD),
        (restarted(G, at(9), recovered=G + 1), {RESET: G + 1}, Order.AHEAD),
    ],
    ids=["reset", "only a crash", "rebuilt", "checked"],
)
def test_gtids_from_before_a_reset_are_not_compared(replica, domains, order, ignores_scores):
    former = restarted(G + 1, at(3), is_source=True, recovered=G + 1, domains=domains)
    found = choice(replica, former, plan=MYSQL, ignores_scores=ignores_scores)
    assert found.compare("a", "b") is order
    assert found.compare("b", "a") is (Order.BEHIND if order is Order.AHEAD else order)
