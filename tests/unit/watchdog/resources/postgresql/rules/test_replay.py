"""Failover and switchover with standbys whose replay is behind, blocked, paused or delayed."""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.cluster import Cluster
from watchdog.resources.postgresql.rules.server import ReplayState
from watchdog.resources.postgresql.rules.synchronous import SynchronousStandbys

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
