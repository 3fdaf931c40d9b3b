"""Failover and switchover with standbys whose replay is behind, blocked, paused or delayed.

Promotions that fail or are interrupted, and what a promotion reports as lost.
"""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.cluster import Cluster
from watchdog.resources.postgresql.rules.actions import Promote
from watchdog.resources.postgresql.rules.server import PrimaryRecord, ReplayState
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy, SynchronousStandbys

ANY_ONE = SynchronousStandbys(1, ("a", "b", "c"))
DELAYED = {"replay": ReplayState.DELAYED, "apply_delay": "1h", "backlog": 10}


def settled(synchronous=ANY_ONE):
    """A cluster whose primary is `a`."""
    cluster = Cluster(synchronous=synchronous)
    assert cluster.settle() == "a"
    return cluster


def test_a_restarted_standby_counts_as_missing_until_it_knows_the_end_of_its_wal():
    """It may have acknowledged commits that it has not replayed yet."""
    cluster = settled()
    cluster.change("c", position=50, is_end_known=False, replay=ReplayState.RUNNING)
    cluster.lose("a")
    assert cluster.settle() is None
    assert "waits for c or a" in cluster.why("b")
    cluster.change("c", position=120, is_end_known=True, replay=ReplayState.IDLE)
    assert cluster.settle() == "c"


@pytest.mark.parametrize(
    "state", [DELAYED, {"replay": ReplayState.PAUSED}, {"replay": ReplayState.BLOCKED}]
)
def test_an_awaited_standby_is_made_to_replay(state):
    """And keeps its delay for the future."""
    cluster = settled()
    cluster.change("c", is_end_known=False, **state)
    cluster.lose("a")
    assert cluster.settle() == "b"
    assert cluster.nodes["c"].server.apply_delay == state.get("apply_delay", "")
    assert cluster.nodes["c"].stored.suspended_delay == ""


@pytest.mark.parametrize("position", [100, 120])
def test_a_delayed_standby_hands_its_wal_to_another_one(position):
    """Its delay survives the failover."""
    cluster = settled()
    cluster.change("b", position=position, **DELAYED)
    cluster.lose("a")
    assert cluster.settle() == "c"
    assert cluster.nodes["c"].server.position == position
    assert "setapplydelay" not in cluster.nodes["b"].orders


def test_a_delayed_standby_is_promoted_if_its_wal_cannot_be_fetched():
    """The commits matter more than the delay."""
    cluster = settled()
    cluster.copy = lambda *_: None
    cluster.change("b", position=120, **DELAYED)
    cluster.lose("a")
    assert cluster.settle() == "b"


@pytest.mark.parametrize("position", [100, 120])
def test_a_drained_standby_hands_its_wal_to_another_one(position):
    """If it were chosen, no node could become coordinator."""
    cluster = settled()
    cluster.nodes["b"].is_drained = True
    cluster.change("b", position=position)
    cluster.lose("a")
    assert cluster.settle() == "c"
    assert cluster.nodes["c"].server.position == position


@pytest.mark.parametrize(("ahead", "promoted"), [(0, "c"), (10, "b")])
def test_a_failing_provider_counts_only_between_standbys_with_the_same_wal(ahead, promoted):
    cluster = settled()
    cluster.nodes["b"].provider_fails = True
    cluster.change("b", position=cluster.nodes["c"].server.position + ahead)
    cluster.lose("a")
    assert cluster.settle() == promoted


def test_a_delayed_standby_catches_up_when_commits_wait_for_it():
    """It connects to the new primary only at the end of its own WAL."""
    cluster = settled()
    cluster.change("c", **DELAYED)
    cluster.lose("a")
    assert cluster.settle() == "b"
    assert cluster.nodes["c"].is_stalled
    cluster.nodes["b"].has_standbys = False
    cluster.settle()
    assert not cluster.nodes["c"].is_stalled
    assert cluster.nodes["c"].server.apply_delay == "1h"


def test_the_next_keeper_restores_a_suspended_delay():
    """It was stored before it was changed."""
    cluster = settled()
    node = cluster.nodes["c"]
    node.stored = node.stored._replace(suspended_delay="1h")
    node.start()
    cluster.settle()
    assert (node.server.apply_delay, node.stored.suspended_delay) == ("1h", "")


def test_queries_are_terminated_only_when_the_primary_changes():
    """Otherwise `max_standby_streaming_delay` decides."""
    cluster = settled()
    cluster.change("b", replay=ReplayState.BLOCKED, backlog=10)
    cluster.settle()
    assert "terminatequeries" not in cluster.nodes["b"].orders
    cluster.switch_over("b")
    assert cluster.settle() == "b"


@pytest.mark.parametrize(
    ("state", "why"),
    [
        (DELAYED, "delayed standby"),
        ({"replay": ReplayState.PAUSED}, "paused"),
        ({"replay": ReplayState.RUNNING, "backlog": 10}, "not replayed"),
        ({"why": "no pg_hba.conf entry"}, "cannot lead"),
    ],
)
def test_a_switchover_checks_its_target_before_the_primary_stops(state, why):
    """The refusal has the reason."""
    cluster = settled()
    cluster.change("b", **state)
    cluster.switch_over("b")
    assert cluster.settle() == "a"
    assert why in cluster.failures[0]
    assert cluster.nodes["a"].orders == []


def test_a_large_incomplete_record_is_not_a_backlog():
    """The startup process reads it again and again, and is idle only for a moment."""
    cluster = settled()
    for name in "bc":
        cluster.change(name, position=40 << 20, backlog=30 << 20)
        cluster.change(name, replay=ReplayState.RUNNING)
    cluster.lose("a")
    assert cluster.settle() == "b"


def test_a_switchover_does_not_rely_on_the_polls_from_before_it():
    """Replay was paused and the primary has written since."""
    cluster = settled()
    primary, target = cluster.nodes["a"], cluster.nodes["b"]
    primary.server = primary.server._replace(position=110)
    target.server = target.server._replace(position=110, backlog=10, replay=ReplayState.PAUSED)
    cluster.switch_over("b")
    assert cluster.settle() == "a"
    assert (len(cluster.failures), primary.orders) == (1, [])


NAMES = "ANY 1 (a, b, c)"


def instead_of_promotion(cluster, replacement):
    """Run `replacement` in place of the next promotion."""
    obey = cluster.obey

    def intercept(node, action):
        if not isinstance(action, Promote):
            return obey(node, action)
        cluster.obey = obey
        return replacement(node, action)

    cluster.obey = intercept


@pytest.mark.parametrize("is_keeper_restarted", [False, True])
def test_a_standby_whose_promotion_has_not_completed_is_stopped(is_keeper_restarted):
    """The request stays pending inside the server."""
    cluster = settled()

    def time_out(node, action):
        node.keeper.begun(action)
        node.orders.clear()
        if is_keeper_restarted:
            node.start()
            cluster.leader = None
        else:
            node.keeper.failed(action, "timed out")

    instead_of_promotion(cluster, time_out)
    cluster.lose("a")
    assert cluster.settle() is not None
    assert cluster.nodes["b"].orders[:2] == ["stop", "start"]


def test_a_fork_is_remembered_when_the_server_merely_starts_as_a_standby():
    """Another node has begun a timeline with the same number, and this one had claimed its own."""
    cluster = settled(SynchronousStandbys())
    cluster.lose("b")
    cluster.crash("a")
    cluster.epoch = next(cluster._epochs)
    assert cluster.settle() == "c"
    node = cluster.nodes["b"]
    node.stored, node.upstream = (
        node.stored._replace(record=PrimaryRecord(2, 7, 2, "b"), fork=2),
        None,
    )
    cluster.change("b", timeline=2)
    node.orders.clear()
    cluster.bring_back("b")
    assert cluster.settle() == "c"
    assert (node.orders, node.stored.fork) == (["rejoin", "follow"], 0)


def promotion_after(policy, position=100, lag_max=None):
    """Lose a primary whose standbys have not copied its settings. Return the promotion, if any."""
    cluster, found = Cluster(), []
    for name in "bc":
        cluster.nodes[name].keeper.configure(lag_max=lag_max)
    cluster.settle()
    cluster.change("a", policy=policy, position=position)
    cluster.settle()
    instead_of_promotion(cluster, lambda _, action: found.append(action))
    cluster.lose("a")
    cluster.settle()
    return next(iter(found), None)


@pytest.mark.parametrize(
    ("policy", "lost"),
    [(CommitPolicy(NAMES), 0), (CommitPolicy(NAMES, waits=False), None), (CommitPolicy(), None)],
)
def test_a_loss_of_zero_is_reported_only_if_commits_waited(policy, lost):
    """The primary's last reported position is up to a second old."""
    promotion = promotion_after(policy)
    assert (promotion.lost, promotion.names) == (lost, policy.names)


@pytest.mark.parametrize("waits", [True, False])
def test_the_lag_limit_also_applies_with_synchronous_names(waits):
    """Any session may have turned `synchronous_commit` off."""
    assert promotion_after(CommitPolicy(NAMES, waits), 500, lag_max=100) is None
    assert promotion_after(CommitPolicy(NAMES, waits), 500, lag_max=400).lost == 400


def test_standbys_that_were_cut_off_learn_their_lag_from_the_witness():
    """They have seen the primary leading, but long ago."""
    cluster = Cluster("ab")
    cluster.nodes["b"].keeper.configure(lag_max=64 << 20)
    cluster.settle()
    cluster.lose("b")
    cluster.change("a", position=1 << 30)
    cluster.settle()
    cluster.lose("a")
    cluster.nodes["b"].is_up = True
    assert cluster.settle() is None
    assert "b lacks" in cluster.why("b")


@pytest.mark.parametrize("names", [("east", "west"), ("same", "same")])
def test_standbys_with_their_own_application_names_are_recognised(names):
    """A name that two standbys share must not make one of them stand for both."""
    cluster = Cluster(synchronous=SynchronousStandbys(1, names))
    for node, name in zip("bc", names, strict=True):
        cluster.change(node, policy=CommitPolicy(application_name=name))
    cluster.settle()
    cluster.nodes["v"] = cluster.nodes["w"]
    cluster.lose("a", "c")
    assert cluster.settle() is None
    cluster.bring_back("c")
    assert cluster.settle() == "b"


def test_a_last_primary_that_was_restored_from_a_backup_is_not_preferred():
    """Its standbys have commits that it has forgotten."""
    cluster = settled()
    for name in "bc":
        cluster.change(name, position=1 << 30)
    cluster.change("a", role=cluster.nodes["b"].server.role)
    assert cluster.settle() == "b"


@pytest.mark.parametrize("position", [100, 120])
def test_another_standby_is_tried_when_a_promotion_keeps_failing(position):
    """The disk of b is full, so its server exits. If it is ahead, c fetches its WAL."""
    cluster = settled()
    obey = cluster.obey

    def exit_instead(node, action):
        if node.name != "b" or not isinstance(action, Promote):
            return obey(node, action)
        node.keeper.begun(action)
        cluster.crash("b")
        return node.keeper.failed(action, "the server has closed the connection")

    cluster.obey = exit_instead
    cluster.change("b", position=position)
    cluster.lose("a")
    assert cluster.settle() == "c"
    assert cluster.nodes["c"].server.position == position


@pytest.mark.parametrize("position", [100, 120])
def test_a_failover_completes_if_every_standby_must_be_restarted_first(position):
    """Both hang in the WAL archive until then."""
    cluster = settled()
    obey, hanging = cluster.obey, {"b", "c"}

    def fail_once(node, action):
        if node.name not in hanging or not isinstance(action, Promote):
            return obey(node, action)
        hanging.remove(node.name)
        node.keeper.begun(action)
        return node.keeper.failed(action, "it hangs in restore_command")

    cluster.obey = fail_once
    cluster.change("b", position=position)
    cluster.lose("a")
    assert cluster.nodes[cluster.settle()].server.position == position
    assert not hanging


def test_the_application_name_of_a_server_is_remembered_while_it_is_down():
    """Only c has confirmed the last commits, under the name that all standbys share."""
    cluster = Cluster()
    for name in "abc":
        cluster.change(name, policy=CommitPolicy("ANY 1 (standby)", application_name="standby"))
    cluster.change("a", senders=("standby", "standby"))
    assert cluster.settle() == "a"
    cluster.nodes["c"].is_broken = True
    cluster.crash("c")
    cluster.settle()
    cluster.lose("a")
    assert cluster.settle() is None
    assert "waits for c or a" in cluster.why("b")


@pytest.mark.parametrize(
    ("position", "can_fetch", "promoted"), [(100, True, "c"), (120, True, "c"), (120, False, "b")]
)
def test_a_standby_that_is_reported_dead_is_promoted_only_to_save_commits(
    position, can_fetch, promoted
):
    cluster = settled()
    cluster.nodes["b"].is_called_dead = True
    if not can_fetch:
        cluster.copy = lambda *_: None
    cluster.change("b", position=position)
    cluster.lose("a")
    assert cluster.settle() == promoted
    assert cluster.nodes[promoted].server.position == position
