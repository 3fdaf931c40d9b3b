"""A second link must not keep the VIP on a primary whose replication used the lost network."""

from harness.postgresql import psql
from tests.system.network.test_second_link import PAIR, WITNESS, set_second_addresses, wait_links_up
from tests.system.postgresql.test_cluster import insert, site, wait_for_insert
from watchdog.cli.demo.lab import VIP


def test_a_primary_that_cannot_hand_over_through_the_second_link_is_failed_over() -> None:
    with site("auto", witness=WITNESS) as (cluster, databases):
        first, second = PAIR
        cluster.lab.add_second_network(PAIR)
        for name in PAIR:
            set_second_addresses(cluster, name, 4)
        wait_links_up(cluster)
        assert insert(databases, 1)
        cluster.lab.set_carrier(first, up=False)
        databases.run(first, *psql(f"host={cluster.address(first)}", "checkpoint"))  # unreplicated
        cluster.wait_coordinator(other_than=first, seconds=40)
        wait_for_insert(cluster, databases, 2)
        assert databases.name_at(VIP) == second
        assert "event=second_link_suspended" in cluster.log(first)
        cluster.lab.set_carrier(first, up=True)
        cluster.wait("both links", lambda: "event=second_link_resumed" in cluster.log(first), 20)
