"""The record that keeps a replica of the mysql agent at its position.

The scores that follow from the attributes of the mariadb agent.
"""

import pytest

from watchdog.resources.services.rules.agent_view import BinlogSource, GtidElection


def test_a_replica_keeps_its_position_until_the_next_promotion() -> None:
    attributes = {"forever::db_REPL_INFO": "10.0.0.1|binlog.1|4"}
    source, alone = BinlogSource("db", "b", attributes), {"b": "starting"}
    assert (source.primary, source.states_for_start(alone)) == ("", alone)
    attributes[source.key] = source.record_for("a")
    assert (source.primary, source.states_for_start(alone)) == ("a", alone | {"a": "promoted"})
    assert source.states_for_start({"c": "promoted"}) == {"c": "promoted"}
    attributes["forever::db_REPL_INFO"] = "10.0.0.1|binlog.2|4"
    assert (source.primary, source.states_for_start(alone)) == ("", alone)


RUNNING = dict.fromkeys("abc", "running")
CHOICE = {"reboot:a:master-db": "100"}
FIRST_START = {"reboot:b:db-waiting-for-first-master": "true"}


def election(gtids, more=None, states=RUNNING, **options) -> GtidElection:
    """The election on b. `gtids` has the sequence number of each node that has published one."""
    attributes = {f"reboot:{node}:db-gtid": f"0-1-{number}" for node, number in gtids.items()}
    found = GtidElection("db", "b", states, attributes | (more or {}), 3, has_primary=False)
    return found._replace(**options)


def test_a_tie_does_not_defeat_a_switchover() -> None:
    vote = election({"a": 7, "b": 7, "c": 6}, CHOICE)
    assert (vote.newest, vote.score, vote.promotion_wait({})) == (["a", "b"], 100, None)


def test_an_instance_that_is_behind_waits_until_the_scores_show_that() -> None:
    vote = election({"a": 10, "b": 9, "c": 9}, CHOICE)
    assert (vote.score, vote.promotion_wait({"a": 1}).text) == (1, "db has newer transactions on a")
    assert not vote.promotion_wait({"a": 100})


def test_an_instance_that_is_behind_waits_for_the_scores_of_all_that_are_ahead() -> None:
    """The first score may be that of a former primary, which the promotion policy ignores."""
    vote = election({"a": 10, "b": 9, "c": 10}, CHOICE)
    assert vote.promotion_wait({"a": 100, "c": 1})
    assert not vote.promotion_wait({"a": 100, "c": 100})


def test_a_choice_without_all_running_instances_is_dropped() -> None:
    """Beside a score, the agent of the late instance would never publish its GTID."""
    vote = election({"a": 7, "b": 8}, {"reboot:b:master-db": "100"})
    assert (vote.newest, vote.corrections) == ([], {"reboot:b:master-db": ""})
    assert vote.is_premature("reboot:a:master-db", "100")
    assert not election({"a": 7, "b": 8, "c": 1}).is_premature("reboot:b:master-db", "100")


@pytest.mark.parametrize(
    ("number", "more", "options", "is_decided"),
    [
        (5, {}, {}, False),
        (5, {}, {"was_primary": True}, True),
        (0, {}, {}, True),
        (0, FIRST_START, {}, False),
    ],
)
def test_only_empty_servers_and_the_last_primary_skip_the_agents_election(
    number, more, options, is_decided
):
    vote = election({"b": number, "c": number}, more, RUNNING | {"a": "stopped"}, **options)
    assert (not vote.promotion_wait({})) == is_decided


def test_a_replica_keeps_nothing_from_an_earlier_election() -> None:
    left = {"reboot:b:master-db": "100", **FIRST_START}
    vote = election({"b": 3}, left, RUNNING | {"a": "promoted"}, has_primary=True)
    assert (vote.corrections, vote.score) == (dict.fromkeys(vote.attributes, ""), 1)


def test_a_gtid_does_not_count_before_the_relay_log_is_applied() -> None:
    vote = election({"b": 3, "c": 3}, states={"b": "running", "c": "running"}, has_primary=True)
    assert vote.corrections == {"reboot:b:db-gtid": ""}


@pytest.mark.parametrize(("received", "newest"), [(6, "b"), (7, "b"), (8, "c")])
def test_a_replica_with_a_backlog_is_awaited_only_if_it_has_received_more(received, newest):
    vote = election({"b": 7}, states=RUNNING | {"a": "stopped"}, applying={"c": received})
    assert (vote.newest, not vote.promotion_wait({})) == ([newest], newest == "b")


def test_the_promoted_instance_gets_a_score() -> None:
    vote = election({}, states=RUNNING | {"b": "promoting"})
    assert vote.corrections == {"reboot:b:master-db": "100"}


def test_a_promotion_waits_for_the_gtid_of_an_instance_that_is_starting():
    """Crash recovery removes transactions from a primary that this replica may have received."""
    vote = election({"a": 6, "b": 7}, CHOICE, states=RUNNING | {"c": "starting"})
    assert vote.promotion_wait({})
    assert not vote._replace(states=RUNNING | {"c": "failed"}).promotion_wait({})
