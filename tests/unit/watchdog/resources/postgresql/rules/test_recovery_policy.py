"""A server that is down is started as a standby, never as a primary."""

from tests.unit.watchdog.resources.postgresql.rules.cluster import Cluster
from watchdog.resources.postgresql.rules.recovery_policy import RIVAL_POLLS
from watchdog.resources.postgresql.rules.server import ServerRole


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


def test_a_server_with_wal_of_its_own_is_rebuilt() -> None:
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
    assert cluster.nodes["a"].server.role is ServerRole.PRIMARY, "one look is not enough"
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
    cluster.nodes["c"].validator.hold.discard(is_accepted=True)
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
    assert "two primaries run, on b and on a" in cluster.nodes["b"].validator.decide().warning
    cluster.crash("b")
    assert (cluster.settle(), cluster.nodes["b"].orders) == ("a", [])
    cluster.nodes["b"].validator.hold.discard(is_accepted=True)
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
    assert cluster.nodes["b"].validator.hold.problem.code == "restored"


def test_during_a_pause_a_second_primary_is_left_alone() -> None:
    """An operator is at work."""
    cluster = settled()
    cluster.is_paused = True
    cluster.change("c", role=ServerRole.PRIMARY, timeline=2)
    settle_often(cluster)
    assert "rejoin" not in cluster.nodes["c"].orders
