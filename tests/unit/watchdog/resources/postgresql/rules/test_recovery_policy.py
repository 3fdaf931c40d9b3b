"""A server that is down is started as a standby, never as a primary.

Restored data is kept until an operator has chosen, and either choice is carried out.
"""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.cluster import Cluster
from watchdog.resources.postgresql.rules.machine.recovery import RIVAL_POLLS
from watchdog.resources.postgresql.rules.server import DataOrigin, Provenance, ServerRole
from watchdog.resources.postgresql.rules.synchronous import SynchronousStandbys


def settled() -> Cluster:
    """Return a cluster whose VIPs point to the primary on `a`."""
    cluster = Cluster()
    assert cluster.settle() == "a"
    return cluster


def test_a_killed_primary_comes_back_as_a_standby() -> None:
    """Another one has taken over by then."""
    cluster = settled()
    cluster.crash("a")
    assert cluster.settle() == "b"
    assert cluster.nodes["a"].orders[:1] == ["start"]
    assert (cluster.nodes["a"].server.role, cluster.nodes["a"].upstream) == (
        ServerRole.STANDBY,
        "b",
    )


def test_a_server_with_diverged_wal_is_rebuilt() -> None:
    """The old primary has commits that no standby received."""
    cluster = settled()
    cluster.change("a", position=150)
    cluster.crash("a")
    assert cluster.settle() == "b"
    assert cluster.nodes["a"].orders == ["start", "follow"]
    assert not cluster.nodes["a"].is_stalled


def test_after_an_outage_of_all_nodes_the_last_primary_is_started_elected_and_promoted() -> None:
    """Only the last primary is certain to have every commit."""
    cluster = settled()
    cluster.lose("a", "b", "c", "w")
    for name in "bcwa":
        if name != "w":
            cluster.nodes[name].server = cluster.nodes[name].server._replace(role=ServerRole.ABSENT)
        cluster.bring_back(name)
    assert cluster.settle() == "a"
    assert cluster.nodes["a"].orders == ["start", "detach", "promote"]
    assert [cluster.nodes[name].upstream for name in "bc"] == ["a", "a"]


def test_a_server_that_never_belonged_to_the_cluster_is_left_alone() -> None:
    """It may be the only primary, which its owner has not started yet."""
    cluster = Cluster()
    for name in "abc":
        cluster.crash(name)
    assert cluster.settle() is None
    assert all(node.orders == [] for node in cluster.nodes.values())


def test_a_daemon_that_starts_promotes_nothing_beside_a_primary() -> None:
    """Its server follows the one that is in charge."""
    cluster = settled()
    cluster.lose("c")
    cluster.crash("c")
    cluster.bring_back("c")
    assert cluster.settle() == "a"
    assert cluster.nodes["c"].orders[-2:] == ["start", "follow"]


def settle_often(cluster: Cluster) -> str | None:
    """Advance the clock by several consecutive polls."""
    for _ in range(RIVAL_POLLS):
        cluster.settle()
    return cluster.holder


def test_an_old_primary_that_was_started_at_boot_is_stopped_and_rejoined() -> None:
    """Otherwise clients that connect to it directly would write for ever."""
    cluster = settled()
    cluster.lose("a")
    assert cluster.settle() == "b"
    cluster.bring_back("a")
    assert cluster.settle() == "b"
    assert cluster.nodes["a"].server.role is ServerRole.PRIMARY, "one poll is not enough"
    assert settle_often(cluster) == "b"
    assert (cluster.nodes["a"].server.role, cluster.nodes["a"].upstream) == (
        ServerRole.STANDBY,
        "b",
    )
    assert cluster.nodes["a"].orders == ["rejoin", "follow"]


def test_a_standby_that_was_promoted_beside_the_primary_is_rejoined_on_request() -> None:
    """Also if its keeper was restarted since."""
    cluster = settled()
    cluster.change("c", role=ServerRole.PRIMARY, timeline=2)
    cluster.nodes["c"].start()
    assert settle_often(cluster) == "a"
    assert cluster.nodes["c"].server.role is ServerRole.ABSENT
    cluster.nodes["c"].keeper.rejoin(is_accepted=True)
    cluster.settle()
    assert (cluster.nodes["c"].server.role, cluster.nodes["c"].server.timeline) == (
        ServerRole.STANDBY,
        1,
    )


def test_neither_of_two_primaries_at_the_first_start_is_stopped() -> None:
    """No operator has decided yet which data is authoritative."""
    cluster = Cluster()
    cluster.change("b", role=ServerRole.PRIMARY, timeline=2)
    assert settle_often(cluster) == "a"
    assert cluster.nodes["b"].orders == []
    assert "two primaries run, on b and on a" in cluster.nodes["b"].keeper.report().warning
    cluster.crash("b")
    assert (cluster.settle(), cluster.nodes["b"].orders) == ("a", [])
    cluster.nodes["b"].keeper.rejoin(is_accepted=True)
    assert cluster.settle() == "a"
    assert cluster.nodes["b"].server.role is ServerRole.STANDBY


def test_a_standby_that_was_promoted_while_all_daemons_were_stopped_keeps_its_data() -> None:
    """It may have the newest commits, although the old primary was elected first."""
    cluster = settled()
    cluster.lose("a", "b", "c", "w")
    cluster.nodes["b"].server = cluster.nodes["b"].server._replace(
        role=ServerRole.PRIMARY, timeline=2
    )
    for name in "acwb":
        cluster.bring_back(name)
        cluster.settle()
    assert settle_often(cluster) == "a"
    assert "rejoin" not in cluster.nodes["b"].orders
    assert cluster.nodes["b"].server.role is ServerRole.ABSENT
    assert cluster.nodes["b"].keeper.problem.code == "restored"


def test_during_a_pause_a_second_primary_is_left_alone() -> None:
    """An operator is at work."""
    cluster = settled()
    cluster.is_paused = True
    cluster.change("c", role=ServerRole.PRIMARY, timeline=2)
    settle_often(cluster)
    assert "rejoin" not in cluster.nodes["c"].orders


RESTORING = DataOrigin(40, needs_recovery=True, is_restoring=True)


def stopped() -> Cluster:
    """Return a synchronous cluster whose daemons were all stopped, with `a` as the last primary."""
    cluster = Cluster(synchronous=SynchronousStandbys(1, ("a", "b", "c")))
    assert cluster.settle() == "a"
    cluster.nodes["b"].is_drained = cluster.nodes["c"].is_drained = True
    cluster.switch_over(must=True)
    assert settle_often(cluster) is None
    cluster.lose(*"abcw")
    for node in cluster.nodes.values():
        node.is_drained, node.orders = False, []
    return cluster


def start(cluster: Cluster, names: str) -> str | None:
    for name in names:
        cluster.bring_back(name)
    return cluster.settle()


def restore(cluster: Cluster, name: str, **server: object) -> None:
    cluster.nodes[name].upstream, cluster.nodes[name].orders = None, []
    restored = {"role": ServerRole.PRIMARY, "position": 50, "is_shut_down": False}
    cluster.change(name, **restored | server)


def take_over(cluster: Cluster, name: str) -> str | None:
    is_done, text = cluster.nodes[name].keeper.take_over(is_accepted=True)
    assert is_done, text
    return cluster.settle()


def test_after_a_clean_stop_synchronous_standbys_wait_for_the_last_primary():
    cluster = stopped()
    assert start(cluster, "bcw") is None
    assert "stopped on purpose" in cluster.why("b")
    restore(cluster, "a", timeline=2)
    assert start(cluster, "a") == "a"


def test_after_a_clean_stop_an_operator_can_give_up_the_last_primary():
    cluster = stopped()
    start(cluster, "bcw")
    assert take_over(cluster, "c") == "c"


@pytest.mark.parametrize(
    ("name", "server"),
    [
        ("a", {}),
        ("a", {"role": ServerRole.ABSENT, "is_shut_down": True}),
        ("a", {"position": 500, "origin": DataOrigin(backup=40)}),
        ("a", {"position": 500, "system": 8}),
        ("b", {"timeline": 2}),
    ],
    ids=["snapshot", "cold copy", "base backup", "pg_upgrade", "on a standby's node"],
)
def test_no_node_leads_until_ambiguous_data_is_declared_the_primary(name, server):
    cluster = stopped()
    restore(cluster, name, **server)
    assert start(cluster, "abcw") is None
    assert cluster.nodes[name].orders == []
    assert cluster.nodes[name].keeper.take_over(is_accepted=False)[0]
    assert cluster.settle() is None
    assert take_over(cluster, name) == name
    assert cluster.nodes["c"].orders.count("rejoin") == 1
    assert cluster.nodes["w"].stored.record.system == server.get("system", 7)


def test_a_node_that_missed_a_declaration_accepts_the_new_system_identifier():
    cluster = stopped()
    restore(cluster, "a", system=8)
    start(cluster, "abc")
    take_over(cluster, "a")
    start(cluster, "w")
    assert cluster.nodes["w"].stored.record == cluster.nodes["a"].stored.record


def test_a_primary_can_be_declared_with_failover_off():
    cluster = settled()
    cluster.lose(*"abcw")
    for node in cluster.nodes.values():
        node.is_manual = True
    restore(cluster, "a", system=8)
    assert start(cluster, "abcw") is None
    assert take_over(cluster, "a") == "a"


@pytest.mark.parametrize("role", [ServerRole.ABSENT, ServerRole.STARTING, ServerRole.STANDBY])
def test_an_unfinished_restore_is_left_alone_and_awaited(role):
    cluster = stopped()
    restore(cluster, "a", role=role, origin=RESTORING)
    assert start(cluster, "abcw") is None
    assert cluster.nodes["a"].orders == []
    assert not cluster.nodes["a"].keeper.take_over(is_accepted=True)[0]
    restore(cluster, "a", timeline=2, origin=DataOrigin(40))
    assert cluster.settle() == "a"


@pytest.mark.parametrize("origin", [RESTORING, DataOrigin(is_incomplete=True)])
def test_a_restore_is_awaited_after_its_pause_has_expired_and_its_node_is_lost(origin):
    cluster = settled()
    cluster.is_paused = True
    cluster.settle()
    restore(cluster, "a", role=ServerRole.ABSENT, origin=origin)
    assert cluster.settle() == "a"
    cluster.is_paused = False
    assert cluster.settle() is None
    cluster.lose("a")
    assert cluster.settle() is None
    assert take_over(cluster, "b") == "b"


def test_an_old_primary_that_was_cloned_while_its_daemon_was_down_is_started():
    cluster = settled()
    cluster.lose("a")
    cluster.settle()
    restore(cluster, "a", role=ServerRole.ABSENT, origin=DataOrigin(40, needs_recovery=True))
    assert start(cluster, "a") == "b"
    assert cluster.nodes["a"].orders == ["start", "follow"]


def held(timeline: int = 2) -> Cluster:
    """Return a cluster in which `b` leads on timeline 2, and has stopped the restored `c`."""
    cluster = settled()
    cluster.crash("a")
    assert cluster.settle() == "b"
    restore(cluster, "c", timeline=timeline)
    assert settle_often(cluster) == "b"
    assert start(cluster, "c") == "b"
    assert cluster.nodes["c"].orders == ["stop"]
    return cluster


@pytest.mark.parametrize("timeline", [1, 2, 3])
def test_a_held_server_can_replace_the_primary_whatever_its_timeline(timeline):
    cluster = held(timeline)
    assert take_over(cluster, "c") == "c"
    assert settle_often(cluster) == "c"
    assert {cluster.nodes[name].server.position for name in "abc"} == {50}


def test_a_held_server_rejoins_only_after_the_confirmation():
    cluster = held()
    keeper = cluster.nodes["c"].keeper
    for is_accepted, orders in ((False, ["stop"]), (True, ["stop", "rejoin", "follow"])):
        assert keeper.rejoin(is_accepted=is_accepted)[0]
        assert (cluster.settle(), cluster.nodes["c"].orders) == ("b", orders)
    assert keeper.problem is None
    assert not keeper.rejoin(is_accepted=True)[0]


def test_a_held_server_does_not_delay_a_failover():
    cluster = held()
    cluster.lose("b")
    assert cluster.settle() == "a"


def test_a_declared_server_that_cannot_start_leaves_the_cluster_to_the_others():
    cluster = held()
    cluster.nodes["c"].is_broken = True
    assert take_over(cluster, "c") == "b"
    assert cluster.nodes["c"].keeper.state.is_held


def test_a_manual_clone_ends_the_hold():
    cluster = held()
    cluster.change("c", role=ServerRole.STANDBY)
    cluster.connect(cluster.nodes["c"], "b")
    settle_often(cluster)
    assert not cluster.nodes["c"].keeper.state.is_held


def test_an_old_primary_with_the_state_of_an_earlier_release_rejoins():
    cluster = settled()
    cluster.lose("a")
    cluster.settle()
    node = cluster.nodes["a"]
    node.stored = node.stored._replace(provenance=Provenance())
    start(cluster, "a")
    settle_often(cluster)
    assert node.orders == ["rejoin", "follow"]


@pytest.mark.parametrize("is_stop_seen", [True, False])
def test_an_older_copy_that_is_started_during_a_pause_waits_for_the_operator(is_stop_seen):
    cluster = settled()
    cluster.is_paused = True
    cluster.settle()
    if is_stop_seen:
        cluster.change("a", role=ServerRole.ABSENT, is_shut_down=True)
        cluster.settle()
    restore(cluster, "a")
    cluster.settle()
    cluster.is_paused = False
    assert settle_often(cluster) is None
    assert take_over(cluster, "a") == "a"


def test_a_pause_does_not_protect_an_old_primary_that_is_started_beside_its_successor():
    cluster = settled()
    cluster.is_paused = True
    cluster.settle()
    cluster.lose("a")
    successor = cluster.settle()
    assert successor in ("b", "c")
    cluster.change("a", role=ServerRole.PRIMARY)
    start(cluster, "a")
    assert settle_often(cluster) == successor
    assert cluster.nodes["a"].server.role is ServerRole.ABSENT
    assert "rejoin" not in cluster.nodes["a"].orders
