"""`synchronous_fallback` with two real servers and a witness."""

import os
import signal
from contextlib import contextmanager, suppress

from harness.safety import expect_rows, expect_safe
from tests.system.operator_actions import wait_switchover_ready
from tests.system.postgresql.replicating import RECEIVER
from tests.system.postgresql.test_cluster import rows, site
from tests.system.postgresql.test_readiness import frozen
from watchdog.cli.demo.lab import VIP

NAMES = "ANY 1 (alpha, beta)"
SHOW = "show synchronous_standby_names"
IS_REPLACED = """
select current_setting('synchronous_standby_names') <> 'old'
   and not exists (select from pg_file_settings where setting = 'old')
"""
WAIT_S = 90


def wait_for_current_standby(cluster, primary):
    def is_current() -> bool:
        stored = cluster.log(primary).rpartition("event=line_stored")[2].partition("\n")[0]
        return f'line="{primary}, ' in stored and "alone=false" in stored

    cluster.wait("a current standby", is_current, WAIT_S)


def wait_for_commit(cluster, databases, row):
    insert = f"insert into rows select {row} returning n"
    cluster.wait("a commit", lambda: databases.try_query(VIP, insert) == str(row), WAIT_S)
    databases.acknowledged.add(row)


@contextmanager
def fallback_site():
    with site("auto", NAMES, "gamma", "synchronous_fallback = true\n") as (cluster, databases):
        wait_for_current_standby(cluster, "alpha")
        yield cluster, databases


def test_commits_continue_without_the_standby_which_is_then_not_promoted() -> None:
    with fallback_site() as (cluster, databases):

        def wait_for_status(name: str, text: str) -> None:
            cluster.wait(text, lambda: text in str(cluster.cluster.status(name)), WAIT_S)

        databases.instance("alpha").configure("work_mem = 64 MB\n")  # this blocks every reload
        cluster.lab.cut("beta")
        wait_for_commit(cluster, databases, 1)
        wait_for_status("gamma", "standby_incomplete")
        assert "event=configuration_repaired" in cluster.log("alpha")

        cluster.lab.cut("alpha")
        cluster.lab.heal("beta")
        wait_for_status("beta", "may have accepted writes without this standby")
        expect_safe("beta" not in databases.primaries(), "the outdated standby was promoted")

        cluster.lab.heal("alpha")
        wait_for_current_standby(cluster, "alpha")
        assert databases.query(VIP, SHOW) == NAMES
        expect_rows({1}, rows(databases))


def test_a_standby_copies_the_configured_list_during_a_fallback() -> None:
    """The primary shows an empty list then, which would be permanent after a promotion."""
    with fallback_site() as (cluster, databases):
        beta = databases.address("beta")
        with frozen(int(databases.query(beta, RECEIVER))):
            wait_for_commit(cluster, databases, 1)
            databases.alter("beta", synchronous_standby_names="old")
            cluster.wait("a copy", lambda: databases.query(beta, IS_REPLACED) == "t", WAIT_S)
            assert databases.query(VIP, SHOW) == ""
            assert databases.query(beta, SHOW) == NAMES


def test_a_standby_without_a_list_inherits_it_after_an_outage_of_all_nodes() -> None:
    """Versions up to 0.5.0 can leave a standby in that state."""
    with fallback_site() as (cluster, databases):
        wait_for_commit(cluster, databases, 1)
        wait_switchover_ready(cluster, "gamma", seconds=WAIT_S)
        for name in cluster.names:
            for pid in cluster.cluster.running[name].family():
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGSTOP)
        databases.fleet.kill("alpha")
        for name in cluster.names:
            cluster.cluster.running[name].kill()
        databases.alter("beta", synchronous_standby_names="")
        # Unlike a power loss, the kill leaves the address behind the gate until it expires.
        cluster.wait("no holder", lambda: not cluster.holding(), WAIT_S)
        cluster.start("beta")
        cluster.start("gamma")
        wait_for_commit(cluster, databases, 2)
        cluster.start("alpha")
        wait_for_current_standby(cluster, "beta")
        assert databases.query(VIP, SHOW) == NAMES
