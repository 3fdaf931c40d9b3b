"""Promotions that fail or are interrupted, and what a promotion reports as lost."""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.cluster import Cluster
from tests.unit.watchdog.resources.postgresql.rules.test_replay import settled
from watchdog.resources.postgresql.rules.actions import Promote
from watchdog.resources.postgresql.rules.durability import CommitPolicy
from watchdog.resources.postgresql.rules.record import PrimaryRecord
from watchdog.resources.postgresql.rules.synchronous import SynchronousStandbys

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
        node.validator.begun(action)
        node.orders.clear()
        if is_keeper_restarted:
            node.start()
            cluster.leader = None
        else:
            node.validator.failed(action, "timed out")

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
        node.stored._replace(line=PrimaryRecord(2, 7, 2, "b"), fork=2),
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
        cluster.nodes[name].validator._takeover.selection.lag_max = lag_max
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
    cluster.nodes["b"].validator._takeover.selection.lag_max = 64 << 20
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
        node.validator.begun(action)
        cluster.crash("b")
        return node.validator.failed(action, "the server has closed the connection")

    cluster.obey = exit_instead
    cluster.change("b", position=position)
    cluster.lose("a")
    assert cluster.settle() == "c"
    assert cluster.nodes["c"].server.position == position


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
