"""Stopping all daemons shuts the primary down cleanly, and the cluster returns by itself."""

from harness.safety import expect_rows
from tests.system.postgresql.test_cluster import insert, rows, site, wait_for_insert
from watchdog.resources.postgresql import files, postmaster
from watchdog.resources.postgresql.rules.control_data import SHUT_DOWN


def test_stopping_the_standbys_first_writes_a_shutdown_checkpoint():
    """Each command waits for the previous one, as with Ansible."""
    with site("auto") as (cluster, databases):
        databases.is_lossless = True
        primary, *standbys = cluster.names
        confirmed = {row for row in range(1, 10) if insert(databases, row)}
        for name in standbys:
            assert cluster.stop(name, 60) == 0
        data = databases.data(primary)
        assert postmaster.find(data) is None
        assert files.control_of(data).state == SHUT_DOWN
        assert cluster.stop(primary, 60) == 0
        assert "event=lease_lost" not in cluster.log(primary)
        for name in cluster.names:
            cluster.start(name)
        wait_for_insert(cluster, databases, 100)
        expect_rows(confirmed | {100}, rows(databases))
