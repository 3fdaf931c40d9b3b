"""Which servers may have the only copy of a commit, and what a promotion does about it."""

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import (
    EARLIER,
    REDIS,
    UNREAD,
    G,
    at,
    cause,
    choice,
    decided,
    live,
    restarted,
)
from tests.unit.watchdog.resources.services.rules.guards.test_builtin import mariadb
from watchdog.resources.services.rules.confirmed_commits import loss, must_skip_gtids, wait
from watchdog.resources.services.rules.gtid_domains import RESET
from watchdog.resources.services.rules.payload import ServiceRecord


def test_a_restarted_primary_with_more_commits_is_awaited_while_a_replica_is_down():
    own, former = live(G, at(8)), restarted(G, at(9), is_source=True)
    why = decided(mariadb(own, former, absent="c")).why
    assert (cause(why), why.other) == ("OLDER_DATA", "b")
    assert (cause(why.remedy), why.remedy.other) == ("AWAIT_OR_FORCE", "b")
    assert not decided(mariadb(own, former, own)).why


def test_a_demoted_primary_with_more_commits_is_left_to_the_comparison():
    found = mariadb(live(G, at(8)), live(G, at(9), is_source=True), absent="c")
    assert decided(found).rule == "not_a_candidate"
    assert not wait(found)


@pytest.mark.parametrize(
    ("other", "why"),
    [
        pytest.param(live(G, UNREAD), "NODES_ABSENT", id="it does not answer"),
        pytest.param(live(G, at(8), "stopping"), "NODES_ABSENT", id="its position may be old"),
        pytest.param(live(G, at(8)), None, id="it has nothing more"),
        pytest.param(live(EARLIER, at(9)), None, id="it has never followed that primary"),
    ],
)
def test_without_the_primary_a_replica_is_awaited_if_it_may_have_confirmed_more(other, why):
    assert cause(wait(mariadb(live(G, at(8)), other, primary="c", absent="c"))) == why


def test_the_gtids_of_an_empty_server_do_not_hold_up_the_first_promotion():
    own, other = (restarted(0, at(n, is_empty=True), newest=0, saved=0, stamp=0) for n in (1, 2))
    claim = ServiceRecord(G, 1, 0, "c", ("a", "b"), is_claim=True)
    assert not decided(mariadb(own, other, absent="c")._replace(record=claim)).why


def test_a_server_that_turns_out_to_be_mysql_does_not_wait_for_positions():
    found = mariadb(live(), live(), primary="c", absent="c")
    assert wait(found)
    assert not wait(found._replace(service=found.service._replace(lacks_position=True)))


@pytest.mark.parametrize(
    ("source_stamp", "skips"), [(5, True), (0, False)], ids=["lost state file", "never served"]
)
def test_a_restarted_primary_skips_gtids_only_if_a_stamp_shows_that_it_served(source_stamp, skips):
    own = restarted(G, at(8), is_source=True, stamp=0, source_stamp=source_stamp)
    assert must_skip_gtids(mariadb(own, absent="b")) == skips


def test_the_promotion_of_redis_reports_a_loss_only_if_it_lacks_writes():
    def text(written):
        return loss(choice(live(G, at(8)), plan=REDIS, source_position={"0-1": written}))

    assert text(8) == ""
    assert "lost at least 2 bytes" in text(10)


def test_a_primary_without_its_binary_log_does_not_vouch_for_a_replica():
    former = restarted(G + 1, at(0), is_source=True, recovered=G + 1, domains={RESET: G + 1})
    assert cause(wait(mariadb(live(G, at(8)), former, absent="c"))) == "NODES_ABSENT"
    assert not wait(mariadb(live(G, at(8)), former, live(G, at(8))))
