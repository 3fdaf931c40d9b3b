"""A node behind 1:1 NAT takes part in the cluster, although it does not have its address."""

from typing import Final

from harness.cluster import diagnosed, open_cluster
from harness.deadlines import until
from harness.hosts import Hosts, create_hosts
from watchdog.cli.demo.lab import INTERFACE, run

PRIVATE: Final = "192.168.7.2"
NAT: Final = """
table ip nat {
    chain in { type nat hook prerouting priority -100; iifname eth0 dnat to 192.168.7.2; }
    chain out { type nat hook postrouting priority 100; oifname eth0 masquerade; }
}
"""


def _hide(hosts: Hosts, name: str, router: str) -> None:
    """Give the address of `name` to `router`, and connect the node behind it."""
    node, outer = (hosts.lab.places[one].namespace for one in (name, router))
    run(["ip", "-n", node, "link", "del", INTERFACE])
    outside = f"""addr flush dev {INTERFACE}
        addr add {hosts.address(name)}/24 dev {INTERFACE}
        link add inner type veth peer name {INTERFACE} netns {node}
        addr add 192.168.7.1/24 dev inner
        link set inner up
    """
    inside = f"""addr add {PRIVATE}/24 dev {INTERFACE}
        link set {INTERFACE} up
        route add default via 192.168.7.1
    """
    run(["ip", "-n", outer, "-batch", "-"], outside)
    run(["ip", "-n", node, "-batch", "-"], inside)
    run(hosts.lab.command(router, ["sysctl", "-q", "net.ipv4.ip_forward=1"]))
    run(
        hosts.lab.command(
            router,
            ["nft", "-f", "-"],
        ),
        NAT,
    )


def test_a_witness_and_a_member_behind_nat_replace_the_coordinator() -> None:
    """Whichever of the two dials, both ends of their connection are translated."""
    listens = {"beta": PRIVATE, "gamma": "0.0.0.0"}
    nodes = {"alpha": "priority = 2", "gamma": 'role = "witness"'}
    with (
        create_hosts(outsiders=("nat-beta", "nat-gamma")) as hosts,
        open_cluster(hosts, nodes=nodes) as cluster,
        diagnosed(cluster, lambda: None),
    ):
        cluster.start("alpha")
        for name, listen in listens.items():
            _hide(hosts, name, f"nat-{name}")
            cluster.start(name, "--set", f"cluster.listen={listen}")
        options = "--config", str(cluster.cluster.config("gamma")), "--node", "gamma"
        check = cluster.cluster.command("gamma", "check", *options, "--set=cluster.listen=0.0.0.0")
        report = run(check)
        assert "`gamma` is assumed to be behind 1:1 NAT" in report
        assert "IN_NW_TROUBLE" not in report

        def uses_udp(name: str) -> bool:
            rows = [row for row in cluster.status(name)["nodes"] if row["name"] != name]
            return all(row["udp"] for row in rows)

        old = cluster.wait_healthy()
        until("heartbeats over UDP", lambda: uses_udp(old))
        cluster.cut("alpha" if old == "alpha" else "nat-beta")
        cluster.wait_coordinator(other_than=old)
