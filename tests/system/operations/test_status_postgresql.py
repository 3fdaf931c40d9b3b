"""The text of `status` in a real cluster with PostgreSQL, a check and a service."""

import re
from contextlib import ExitStack

from harness.databases import Databases
from harness.deadlines import until
from tests.system.operator_actions import quorumdog
from tests.system.postgresql.test_cluster import TABLE
from tests.system.services.managed import managed, table

TABLES = TABLE % "auto" + table("app") + '[check.disk]\ncommand = "/bin/true"\n'


def status(cluster, name):
    """The text, without the warning that a machine gets if it lacks the package's user."""
    return re.sub(
        r"warning: .* runs as root\nremedy: .*\n", "", quorumdog(cluster, name, "status").stdout
    )


def test_every_node_shows_a_healthy_cluster_in_the_same_few_lines(monkeypatch) -> None:
    monkeypatch.setenv("COLUMNS", "100")

    def create(lab):
        databases = Databases(lab.cluster, "", witnesses=1)
        stack.callback(databases.fleet.end)
        databases.create()

    with (
        ExitStack() as stack,
        managed(TABLES, before_start=create, nodes={"gamma": 'role = "witness"'}) as lab,
    ):
        cluster, shown = lab.cluster, []

        def all_agree():
            shown[:] = (status(cluster, name) for name in cluster.names)
            is_probed = "from beta and gamma reach PostgreSQL" in shown[0]
            return len({text.partition("\n\n")[2] for text in shown}) == 1 and is_probed

        cluster.wait_healthy(60)
        until("the same text on all nodes", all_agree, 30)
        lines = shown[0].splitlines()
        assert len(lines) <= 12, shown[0]
        assert max(map(len, lines)) <= 100, shown[0]
        assert " ".join(lines[4].split()).endswith("COORDINATOR primary 1 - 1 up app")
        assert "asynchronous standby" in lines[5]
        assert "failover: ready (beta)" in lines
        assert "warning" not in shown[0]
