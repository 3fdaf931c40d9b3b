"""An operator declares the primary's node off while it is only cut off, so both sides get writes.

Two holders are expected here. But when the sides meet, no write may be discarded unasked.
"""

from harness.cluster import VIPS, diagnosed, open_cluster
from harness.hosts import create_hosts
from harness.processes import put_script
from harness.safety import expect_safe
from tests.system.operator_actions import is_alone, quorumdog
from tests.system.services.managed import Managed
from tests.system.services.test_promotion import AGENT, TABLE, wait_complete


def split(lab, old, new, other):
    for name in old, other:
        lab.cluster.block(new, name)
        lab.cluster.block(name, new)

    def is_promoted():
        quorumdog(lab.cluster, new, "service", "promote", "db")
        return lab.row(new, "db").get("state") == "promoted"

    lab.wait(lambda: is_alone(lab.status(new)))
    lab.command(new, "form", "--without", f"{old},{other}", "--yes")
    lab.wait(is_promoted)
    for name in old, new:
        lab.file(name, "db.memory").write_text(name)
    for name in old, other:
        lab.cluster.unblock(new, name)
        lab.cluster.unblock(name, new)


def test_a_primary_that_has_served_beside_its_successor_stays_stopped_until_it_may_rejoin():
    with (
        create_hosts(("alpha", "beta", "gamma")) as hosts,
        open_cluster(hosts, vips=VIPS, tables=TABLE) as cluster,
    ):
        lab = Managed(cluster)
        for name in cluster.names:
            put_script(lab.file(name, "db"), AGENT)
        cluster.cluster.start_all()
        try:
            with diagnosed(cluster, lambda: None):
                old, new, other = wait_complete(lab)
                split(lab, old, new, other)
                lab.wait(lambda: lab.file(other, "db.memory").read_text() == new)
                lab.wait(lambda: f"service rejoin db` on {old}" in str(lab.status(new)))
                kept = lab.file(old, "db.memory").read_text()
                expect_safe(kept == old, "its writes were discarded without an operator's consent")
                lab.command(old, "service", "rejoin", "db")
                lab.wait(lambda: lab.file(old, "db.memory").read_text() == new)
        finally:
            cluster.stop_all()
