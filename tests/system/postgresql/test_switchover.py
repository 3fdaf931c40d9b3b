"""Planned switchovers of a real PostgreSQL server: no row is lost, and the way back works.

The standbys are asynchronous, so only the order of the steps protects the last rows.
"""

from contextlib import closing

import pytest

from harness.safety import expect_rows
from tests.system.operator_actions import quorumdog
from tests.system.postgresql.test_cluster import insert, rows, site, wait_for_insert
from watchdog.cli.demo.lab import VIP
from watchdog.resources.postgresql.admin.installation import ADOPTION_FILE, AdoptionFile


@pytest.mark.postgresql_short
def test_a_switchover_and_an_orderly_stop_lose_no_row() -> None:
    """The old primary follows the new one, without an operator."""
    with site("auto") as (cluster, databases):
        databases.is_lossless = True
        first, second, third = cluster.names
        confirmed = {row for row in range(1, 20) if insert(databases, row)}
        assert quorumdog(cluster, first, "reload").returncode == 0
        assert "reload_incomplete" not in cluster.log(first), "the keeper takes the plan"
        done = quorumdog(cluster, first, "switchover", "--to", second, "--wait")
        assert done.returncode == 0, done.stdout + done.stderr
        wait_for_insert(cluster, databases, 100)
        assert databases.name_at(VIP) == second
        expect_rows(confirmed, rows(databases))
        address = cluster.lab.places[first].address
        cluster.cluster.interrupt.wait(
            "the old primary as a standby",
            lambda: databases.ask(address, "select max(n) from rows") == "100",
            30,
        )
        assert insert(databases, 101)
        cluster.stop(second, 60)
        wait_for_insert(cluster, databases, 102)
        assert databases.name_at(VIP) in (first, third)
        expect_rows(confirmed | {100, 101}, rows(databases))


@pytest.mark.parametrize("is_adopted", [True, False], ids=["adopted", "killed_before_adoption"])
def test_a_primary_that_is_replaced_during_a_pause_restarts_as_a_standby(is_adopted: bool) -> None:
    """A pause does not prevent the failover from a node that is cut off."""
    with site("auto") as (cluster, databases):
        first = cluster.names[0]
        assert quorumdog(cluster, first, "pause", "--for", "10m").returncode == 0
        databases.fleet.kill(first)
        if not is_adopted:  # as if the first "adopt" job had been too slow to see it running
            path = cluster.folder / first / "data" / ADOPTION_FILE
            with closing(AdoptionFile.open(str(path), 30)) as file:
                file.update(data="", node="")
        cluster.pause(1)
        signal_file = databases.data(first) / "standby.signal"
        assert not signal_file.exists()
        cluster.cut(first)
        cluster.cluster.interrupt.wait("standby.signal", signal_file.exists, 30)


def test_during_a_pause_a_restart_of_the_primary_moves_nothing() -> None:
    """It comes back as the primary that it was, and no daemon starts it before its operator."""
    with site("auto") as (cluster, databases):
        first = cluster.names[0]
        assert insert(databases, 1)
        assert quorumdog(cluster, first, "pause", "--for", "10m").returncode == 0
        databases.fleet.kill(first)
        cluster.pause(2)
        assert cluster.holding() == {first}
        assert databases.name_at(VIP) == "", "nothing has started it"
        databases.fleet.start(first)
        wait_for_insert(cluster, databases, 2)
        assert databases.name_at(VIP) == first
        assert quorumdog(cluster, first, "resume").returncode == 0
        cluster.pause(2)
        assert insert(databases, 3)
        assert databases.name_at(VIP) == first
