"""`synchronous_fallback` with two real servers and a witness."""

from harness.safety import expect_rows, expect_safe
from tests.system.postgresql.test_cluster import rows, site
from watchdog.cli.demo.lab import VIP

NAMES = "ANY 1 (alpha, beta)"
WAIT_S = 90


def test_commits_continue_without_the_standby_which_is_then_not_promoted() -> None:
    with site("auto", NAMES, "gamma", "synchronous_fallback = true\n") as (cluster, databases):

        def wait_for_status(name: str, text: str) -> None:
            cluster.wait(text, lambda: text in str(cluster.cluster.status(name)), WAIT_S)

        def is_current() -> bool:
            stored = cluster.log("alpha").rpartition("event=line_stored")[2].partition("\n")[0]
            return "alone=false" in stored

        cluster.wait("a current standby", is_current, WAIT_S)
        databases.instance("alpha").configure("work_mem = 64 MB\n")  # this blocks every reload
        cluster.lab.cut("beta")
        insert = "insert into rows select 1 returning n"
        cluster.wait("a commit", lambda: databases.try_query(VIP, insert) == "1", WAIT_S)
        databases.acknowledged.add(1)
        wait_for_status("gamma", "standby_incomplete")
        assert "event=configuration_repaired" in cluster.log("alpha")

        cluster.lab.cut("alpha")
        cluster.lab.heal("beta")
        wait_for_status("beta", "may have accepted writes without this standby")
        expect_safe("beta" not in databases.primaries(), "the outdated standby was promoted")

        cluster.lab.heal("alpha")
        cluster.wait("a current standby", is_current, WAIT_S)
        assert databases.query(VIP, "show synchronous_standby_names") == NAMES
        expect_rows({1}, rows(databases))
