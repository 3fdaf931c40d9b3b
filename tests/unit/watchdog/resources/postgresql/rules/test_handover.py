"""Planned switchovers: the primary shuts down cleanly, and the successor has all WAL."""

from tests.unit.watchdog.resources.postgresql.rules.cluster import Cluster
from watchdog.child.resource_api import ClusterView, PeerView
from watchdog.resources.postgresql.rules import payload as payload_format
from watchdog.resources.postgresql.rules.choice import Candidate
from watchdog.resources.postgresql.rules.payload import DetachedState, KeeperPayload, WalPosition
from watchdog.resources.postgresql.rules.server import ServerRole, ServerState


def settled(names: str = "abc") -> Cluster:
    """Return a cluster whose VIPs point to the primary on `a`."""
    cluster = Cluster(names)
    assert cluster.settle() == "a"
    return cluster


def test_the_named_standby_takes_over_with_all_wal() -> None:
    """The old primary becomes its standby."""
    cluster = settled()
    cluster.switch_over("c")
    assert cluster.settle() == "c"
    assert cluster.holders == ["a", "c"]
    assert cluster.nodes["a"].orders == ["shutdown", "start", "follow"]
    assert cluster.nodes["c"].orders[-1:] == ["promote"]
    assert "detach" not in cluster.nodes["b"].orders + cluster.nodes["c"].orders
    assert [cluster.nodes[name].upstream for name in "ab"] == ["c", "c"]


def test_the_successor_stays_eligible_while_the_old_primary_resigns() -> None:
    """The old primary's payload no longer has a position, but it is still the coordinator."""
    cluster = settled()
    successor = cluster.nodes["b"]
    record = successor.stored.record
    assert record is not None

    def reason_after(answer: Candidate | None, wal_position: WalPosition | None) -> str:
        sent = payload_format.write(
            KeeperPayload(record, DetachedState(record.epoch, answer), wal_position)
        )
        successor.validator.on_cluster_view(ClusterView(0, "a", 3, (PeerView("a", 1, sent),), 1))
        return successor.validator.decide().ineligible_text

    assert reason_after(None, WalPosition(record.timeline, 100, is_final=True)) == ""
    assert reason_after(None, None) == ""
    runs_again = Candidate("a", record.system, record.timeline, 0)
    assert reason_after(runs_again, None) == "PostgreSQL: a standby of a"


def test_a_switchover_without_a_target_chooses_a_standby_with_all_wal() -> None:
    """`b` comes first in the file, but it does not follow."""
    cluster = settled()
    cluster.change("b", role=ServerRole.ABSENT)
    cluster.nodes["b"].is_broken = True
    cluster.switch_over()
    assert cluster.settle() == "c"


def test_a_standby_that_cannot_follow_is_found_before_anything_stops() -> None:
    """The primary runs on, and the operator gets the reason."""
    cluster = settled()
    cluster.change("b", position=50)
    cluster.switch_over("b")
    assert cluster.settle() == "a"
    assert cluster.failures == ["the standby of b has not replayed all WAL of this node"]
    assert cluster.nodes["a"].orders == []


def test_the_old_primary_remains_coordinator_if_its_successor_is_lost_after_the_shutdown() -> None:
    """It is promoted again in the same epoch."""
    cluster = settled()
    shut_down = cluster._shut_down

    def lost_meanwhile(node, server):
        cluster.lose("b")
        return shut_down(node, server)

    cluster._shut_down = lost_meanwhile
    cluster.switch_over("b")
    assert cluster.settle() == "a"
    assert cluster.failures == ["b has no standby that follows this node"]
    assert cluster.nodes["a"].orders == ["shutdown", "resume", "promote"]
    assert (cluster.epoch, cluster.nodes["a"].server.timeline) == (1, 2)
    assert cluster.nodes["w"].stored.record.timeline == 2


def test_a_coordinator_whose_server_does_not_restart_resigns() -> None:
    """Another node has all its data."""
    cluster = settled()
    shut_down = cluster._shut_down

    def lost_meanwhile(node, server):
        cluster.lose("b")
        return shut_down(node, server)

    cluster._shut_down = lost_meanwhile
    cluster.nodes["a"].is_broken = True
    cluster.switch_over("b")
    for _ in range(3):
        cluster.settle()
    assert cluster.holder == "c"


def test_the_daemon_of_the_coordinator_stops_after_its_server() -> None:
    """The best standby follows; the server stays down until quorumdog runs again."""
    cluster = settled()
    cluster.switch_over(must=True)
    assert cluster.settle() == "b"
    assert cluster.nodes["a"].server.is_shut_down
    cluster.bring_back("a")
    assert cluster.settle() == "b"
    assert cluster.nodes["a"].upstream == "b"


def test_the_last_daemon_stops_its_server_without_a_successor() -> None:
    """No server may accept writes without a lease."""
    cluster = settled()
    cluster.lose("b")
    cluster.change("c", role=ServerRole.ABSENT)
    cluster.nodes["c"].is_broken = True
    cluster.switch_over(must=True)
    assert cluster.settle() is None
    assert cluster.nodes["a"].server.is_shut_down


def test_the_last_daemon_to_restart_with_failover_off_leaves_its_primary_running() -> None:
    """No other node would promote a standby, so the server could only be missed."""
    cluster = settled()
    for name in "bca":
        cluster.nodes[name].is_manual = True
        if name == "a":
            cluster.switch_over(must=True)
            assert cluster.settle() is None
            assert cluster.nodes["a"].server.role is ServerRole.PRIMARY
            assert cluster.nodes["a"].orders == ["leave"]
            cluster.bring_back("a")
        cluster.nodes[name].start()
        assert cluster.settle() == "a"


def test_a_server_is_shut_down_if_another_node_may_still_promote_one() -> None:
    """It may only be out of reach."""
    cluster = settled()
    cluster.nodes["b"].is_manual = True
    cluster.nodes["b"].start()
    cluster.lose("c")
    cluster.switch_over(must=True)
    cluster.settle()
    assert cluster.nodes["a"].orders == ["shutdown"]


def test_a_crash_during_the_shutdown_is_an_ordinary_failure() -> None:
    """Nothing was proved, so the standbys are asked."""
    cluster = settled()

    def crashes(node, server):
        node.server = server._replace(role=ServerRole.ABSENT)

    cluster._shut_down = crashes
    cluster.switch_over("c")
    assert cluster.settle() == "b"
    assert cluster.nodes["b"].orders[-2:] == ["detach", "promote"]


def test_during_a_pause_a_server_that_is_restarted_moves_nothing() -> None:
    """And nothing starts a server that an operator has stopped."""
    cluster = settled()
    cluster.is_paused = True
    cluster.settle()
    cluster.change("a", role=ServerRole.ABSENT, is_shut_down=True)
    cluster.change("b", role=ServerRole.ABSENT, is_shut_down=True)
    assert cluster.settle() == "a"
    assert "nothing moves during the pause" in cluster.nodes["a"].validator.decide().warning
    assert "start" not in cluster.nodes["a"].orders + cluster.nodes["b"].orders
    cluster.change("a", role=ServerRole.PRIMARY, is_shut_down=False)
    cluster.is_paused = False
    assert cluster.settle() == "a"
    assert (cluster.epoch, cluster.nodes["b"].upstream) == (1, "a")


def test_the_end_of_a_pause_waits_for_the_next_poll() -> None:
    """The server may have been started since the last one."""
    cluster = settled()
    cluster.is_paused = True
    cluster.settle()
    cluster.change("a", role=ServerRole.ABSENT, is_shut_down=True)
    cluster.settle()
    validator = cluster.nodes["a"].validator
    validator.on_cluster_view(validator.cluster._replace(paused=False))
    assert validator.decide().ineligible_text == ""
    assert validator.is_urgent
    validator.on_poll(ServerState(ServerRole.ABSENT, "it does not run"), 1)
    assert "it does not run" in validator.decide().ineligible_text


def test_a_server_that_is_down_after_the_pause_moves_the_vips() -> None:
    """The announced work is over."""
    cluster = settled()
    cluster.is_paused = True
    cluster.settle()
    cluster.change("a", role=ServerRole.ABSENT, is_shut_down=True)
    cluster.settle()
    cluster.is_paused = False
    assert cluster.settle() == "b"
