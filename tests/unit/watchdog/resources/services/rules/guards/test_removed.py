"""For how long a promotion waits for a MariaDB server that has left the cluster."""

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import ADDRESSES, service
from tests.unit.watchdog.resources.services.rules.guards.support import (
    NOW,
    RECORD,
    REDIS,
    at,
    choice,
    election,
    live,
    peer,
    primary,
)
from watchdog.resources.services.rules.choice import Occupied
from watchdog.resources.services.rules.recorder import Recorder
from watchdog.resources.services.rules.survey import REMOVED_MS, refreshed

MARIADB = service("db", where="promoted", kind="builtin", target="mariadb")


def without_c(found, now=NOW):
    servers = {name: ADDRESSES[name] for name in "ab"}
    view = election(peer("b", primary()), servers=servers, coordinator="b")
    found = found._replace(data=found.data._replace(now=NOW))
    return refreshed(found, Recorder("db", RECORD, RECORD), view, now, is_current=True).removed


@pytest.mark.parametrize(("plan", "removed"), [(MARIADB, {"c": 0}), (REDIS, {})])
def test_a_removed_server_is_remembered_only_if_it_could_confirm_commits(plan, removed):
    assert without_c(choice(live(), primary(), live(), plan=plan)) == removed
    assert without_c(choice(live(), primary(), plan=plan, unread=["c"])) == removed


def test_only_the_time_with_a_primary_counts():
    found = choice(live(), primary(sample=at(1, confirming=0)), plan=MARIADB, removed={"c": 5})
    assert without_c(found, NOW + 100) == {"c": 5}
    assert without_c(found._replace(seat=Occupied("b", {})), NOW + 100) == {"c": 105}


@pytest.mark.parametrize(
    ("links", "replica", "served_ms"),
    [
        (1, at(1, confirming=1, is_receiving=True), 105),
        (2, at(1, confirming=1, is_receiving=True), 0),
        (1, at(1, confirming=0, is_receiving=True), 0),
        (1, at(1, is_receiving=True), 105),
        (1, at(1, is_receiving=True, is_detached=True), 0),
        (0, at(1), 105),
        (1, at(1), 0),
        (1, None, 0),
        (-1, at(1, confirming=1, is_receiving=True), 5),
    ],
)
def test_the_time_counts_only_while_members_account_for_all_links(links, replica, served_ms):
    instances = live(sample=replica), primary(sample=at(1, confirming=links))
    found = choice(*instances, plan=MARIADB, removed={"c": 5}, seat=Occupied("b", {}))
    assert without_c(found, NOW + 100) == {"c": served_ms}


@pytest.mark.parametrize(("served_ms", "is_kept"), [(REMOVED_MS - 1, True), (REMOVED_MS, False)])
def test_it_is_forgotten_after_20_s(served_ms, is_kept):
    found = choice(live(), primary(), plan=MARIADB, removed={"c": served_ms})
    assert bool(without_c(found)) == is_kept
