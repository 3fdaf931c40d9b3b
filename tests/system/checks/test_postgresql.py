"""PostgreSQL behind the VIP: its processes are watched, and psql asks it.

The death of a process is an event. A server that hangs or refuses is only noticed by asking it. The
checkpointer is found by the node's `cluster_name`, because here all nodes share one process table.
"""

import os
import signal
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

import pytest

from harness.cluster import SystemCluster, run_cluster
from harness.postgresql import postgresql
from tests.system.fleet import check, moves, nothing_moves, served_by, started
from tests.system.observers import Scenario, scenario
from tests.system.programs import Postgresql

CHECKS: Final = """
[check.postgres]
process = "{bin}/postgres -D {home}/pg"

[check.postgres-whole]
process = ["{bin}/postgres -D {home}/pg", "postgres: {home}: checkpointer"]
absent_for = "10s"

[check.checkpointer]
process = "postgres: {home}: checkpointer"
on_fail = "report"

[check.postgres-answers]
command = ["{bin}/psql", "-XAt", "-h", "127.0.0.1", "-U", "postgres", "-c", "select 6 * 7"]
output = "^42$"
every = "1s"
timeout = "1s"
fails = 3
rises = 1
"""


@dataclass(frozen=True)
class CheckedCluster:
    """A cluster whose nodes run PostgreSQL."""

    cluster: SystemCluster
    database: Postgresql


@pytest.fixture(scope="module")
def site() -> Iterator[CheckedCluster]:
    """Three nodes, each with a database. Every test leaves them healthy."""
    tables = CHECKS.replace("{bin}", os.path.dirname(postgresql("postgres")))  # noqa: PTH120
    with run_cluster(3, start=False, tables=tables) as cluster:
        database = Postgresql(cluster)
        with started(cluster, database.fleet):
            yield CheckedCluster(cluster, database)
            cluster.expect_one_holder()


def test_a_killed_postmaster_loses_the_vip(site: CheckedCluster) -> None:
    """By the event of its death. The database of the next node answers a query over the VIP."""
    with scenario(site.cluster) as run:
        moves(run, site.database.fleet, site.database.postmaster_killed, "postgres: ")


def test_a_stopped_postmaster_loses_the_vip(site: CheckedCluster) -> None:
    """The process exists, but a query hangs."""
    with scenario(site.cluster) as run:
        moves(run, site.database.fleet, site.database.postmaster_stopped, "postgres-answers: ")
        assert "event=check_down" in run.log(run.leader)
        assert "check=postgres " not in _downs(run.log(run.leader))


def test_a_postgresql_that_does_not_start_with_its_configuration_loses_the_vip(
    site: CheckedCluster,
) -> None:
    """As after an error in the file and a restart."""
    with scenario(site.cluster) as run:
        moves(run, site.database.fleet, site.database.broken, "postgres: ")


def test_a_postgresql_that_refuses_all_users_loses_the_vip(site: CheckedCluster) -> None:
    """It accepts connections, but refuses a query."""
    with scenario(site.cluster) as run:
        moves(run, site.database.fleet, site.database.shut_out, "postgres-answers: exit code 2")


def test_a_checkpointer_that_its_postmaster_starts_again_moves_nothing(
    site: CheckedCluster,
) -> None:
    """Its death is noticed, and `absent_for` waits for a new one.

    The postmaster is stopped for a moment, because a new checkpointer would otherwise be there at
    once.
    """
    cluster, database = site.cluster, site.database
    with scenario(cluster) as run:
        name, before = run.leader, database.checkpointer(run.leader)
        assert before is not None
        _wait_checkpointer(run, name, "up")
        goes_on = database.postmaster_stopped(name)
        try:
            os.kill(before, signal.SIGKILL)
            _wait_checkpointer(run, name, "down")
        finally:
            goes_on()
        run.wait("another one", lambda: database.checkpointer(name) not in {None, before})
        served_by(run, database.fleet, name)
        assert cluster.wait_healthy() == name
        nothing_moves(run)
        assert "check=postgres" not in _downs(run.log(name))


def _wait_checkpointer(run: Scenario, name: str, verdict: str) -> None:
    run.wait(
        f"the checkpointer's check is {verdict}",
        lambda: check(run.cluster, name, "checkpointer")["verdict"] == verdict,
    )


def _downs(log: str) -> str:
    return "\n".join(line for line in log.splitlines() if "event=check_down" in line)
