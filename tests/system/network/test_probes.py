"""The other nodes find a wrong VLAN and a closed port, blame the right node, and move nothing."""

import subprocess
import sys

from harness.cluster import SystemCluster, run_cluster
from tests.system.operator_actions import expect_no_complaints, quorumdog
from watchdog.cli.demo.lab import run

WITNESS = "gamma"
PUBLIC = """
[vip.web]
address = "10.78.0.100/24"
interface = "eth1"
[vip.web6]
address = "fd78::100/64"
interface = "eth1"
"""
SERVER = "import signal, socket; server = socket.create_server(('', 8080)); signal.pause()"


def expect(cluster: SystemCluster, *wanted: str) -> None:
    """Wait until every node reports exactly these faults, and no probe is pending."""

    def agrees(name: str) -> bool:
        body = cluster.status(name)
        faults = (x for x in body["failover"]["problems"] if x["severity"] in ("outage", "problem"))
        rows = [row for vip in body["vips"] for row in vip["probes"]]
        is_settled = rows and not any(row["pending"] for row in rows)
        return is_settled and {f"{x['node']} {x['code']}" for x in faults} == set(wanted)

    cluster.wait(f"problems {wanted}", lambda: all(map(agrees, cluster.names)), 25)


def switch_port(cluster: SystemCluster, name: str, setting: str) -> None:
    run(["ip", "-n", cluster.lab.network, "link", "set", f"s-{name}", *setting.split()])


def test_a_fault_on_the_clients_network_is_attributed_to_the_node_that_has_it() -> None:
    options = {"watched": ("10.78.0.100",), "nodes": {WITNESS: 'role = "witness"'}}
    with run_cluster(3, start=False, vips=(), tables=PUBLIC, **options) as cluster:
        cluster.lab.add_second_network(cluster.names)
        cluster.cluster.start_all()
        leader = cluster.wait_healthy()
        (standby,) = set(cluster.names) - {leader, WITNESS}
        expect(cluster)
        before = cluster.status(leader)
        assert [row["ok"] for vip in before["vips"] for row in vip["probes"]] == [True] * 4
        expect_no_complaints(cluster)

        switch_port(cluster, standby, "master br0")  # where the coordinator answers ARP too
        expect(cluster, f"{standby} vip_network")
        switch_port(cluster, standby, "master br1")
        expect(cluster)
        switch_port(cluster, leader, "nomaster")
        expect(cluster, f"{leader} vip_unreachable")
        switch_port(cluster, leader, "master br1")

        file = cluster.cluster.config(standby)
        text = file.read_text(encoding="utf-8").replace("[vip.web]", "[vip.web]\nprobe = 8080")
        file.write_text(text, encoding="utf-8")
        assert quorumdog(cluster, standby, "reload").returncode == 0
        expect(cluster, f"{leader} service_unreachable")
        with subprocess.Popen(
            cluster.lab.command(leader, [sys.executable, "-c", SERVER])
        ) as server:
            try:
                expect(cluster)
            finally:
                server.kill()
        after = cluster.status(leader)
        assert (after["epoch"], after["alarms"]) == (before["epoch"], before["alarms"])
        assert "VIP_C" not in cluster.log(leader).upper()
