"""Routes and labels come and go with the VIPs, and the machine's own routes stay as they were."""

import re
import sys
from pathlib import Path

import pytest

from harness.cluster import run_cluster
from tests.system.operations.test_reload import edit, reload
from tests.system.operator_actions import quorumdog
from watchdog.cli.demo.lab import VIP, VIP6, run

CLEAR_VIPS = Path(__file__).parents[3] / "packaging" / "clear_vips.py"
PROBE_SOURCE = """
import socket
from watchdog.guardian.network.link import source_for
print(socket.inet_ntoa(source_for("eth0", bytes([10, 77, 0, 1]), 0, is_routed=True).packed))
"""
OWN = (
    "default via 10.77.0.1",
    "192.0.2.0/24 via 10.77.0.1",
    "::/0 via fd77::1",
    "2001:db8:1::/48 via fd77::1 expires 9000",
)
ROUTES = [
    f"10.77.0.0/24 dev eth0 src {VIP}",
    "default gw 10.77.0.2",
    "192.0.2.0/24 via 10.77.0.1",
    f"src {VIP} to 0.0.0.0/0 via 10.77.0.1 table 1000 metric 5 mtu 1400",
    "10.1.0.0/16 via 10.9.9.9",
    "10.9.9.9",
    "10.2.0.0/16 via 10.77.0.2 or 10.77.0.3",
    "10.3.0.0/16 via 10.8.8.8 onlink",
    "blackhole 198.51.100.0/24",
    "local 203.0.113.0/24 dev lo",
    "default via fe80::2",
    f"fd77::/64 src {VIP6}",
    f"2001:db8:1::/48 via fd77::1 src {VIP6}",
    "2001:db8:2::/48 nexthop via fd77::2 weight 2 nexthop via fd77::3",
    "unreachable 2001:db8:3::/48",
]


def tables(routes, label=":web"):
    return (
        f'[vip.four]\naddress = "{VIP}/24"\ninterface = "eth0"\nlabel = "{label}"\n'
        f'routes = {routes}\n[vip.six]\naddress = "{VIP6}/64"\ninterface = "eth0"\n'
    )


def ip(cluster, name, words):
    return run(cluster.lab.command(name, ["ip", "-o", *words.split()]))


def ours(cluster, name):
    return sorted(ip(cluster, name, "route show table all proto 113").splitlines())


def main_table(cluster, name):
    """Without the VIP's IPv6 subnet route, which the kernel keeps until it expires."""
    text = ip(cluster, name, "route") + ip(cluster, name, "-6 route")
    return re.sub(r"\d+sec|.*metric 100000.*\n", "", text)


def nodes(count, routes):
    return run_cluster(count, start=False, vips=(), watched=(VIP, VIP6), tables=tables(routes))


def test_routes_follow_the_vip_whatever_ends_the_lease():
    with nodes(3, ROUTES) as cluster:
        wait = cluster.cluster.interrupt.wait
        for name in cluster.names:
            for route in OWN:
                ip(cluster, name, f"route add {route}")
        before = {name: main_table(cluster, name) for name in cluster.names}
        cluster.cluster.start_all()
        leader = cluster.wait_healthy()
        held = ours(cluster, leader)
        assert len(held) == len(ROUTES)
        assert VIP in ip(cluster, leader, "address show label eth0:web")
        assert f"src {VIP} " in ip(cluster, leader, "route get 10.77.0.1")
        source = run(cluster.lab.command(leader, [sys.executable, "-c", PROBE_SOURCE]))
        assert source.strip() == cluster.address(leader), "probes do not depend on the VIP"
        assert "via 10.77.0.2 " in ip(cluster, leader, "route get 10.200.0.1")
        assert "via fe80::2 " in ip(cluster, leader, "route get 2001:db8:9::1")

        ip(cluster, leader, f"address del {VIP}/24 dev eth0")
        ip(cluster, leader, f"address del {VIP6}/64 dev eth0")
        ip(cluster, leader, "route del blackhole 198.51.100.0/24")
        wait("the restored routes", lambda: ours(cluster, leader) == held, 10)
        assert VIP in ip(cluster, leader, "address show label eth0:web")

        def successor_of(old):
            new = cluster.wait_coordinator(other_than=old)
            assert (ours(cluster, old), ours(cluster, new)) == ([], held)
            assert main_table(cluster, old) == before[old]
            return new

        assert quorumdog(cluster, leader, "switchover").returncode == 0
        frozen = successor_of(leader)
        cluster.freeze(frozen, "guardian")
        successor_of(frozen)
        cluster.thaw(frozen, "guardian")
        killed = cluster.wait_coordinator()
        cluster.kill(killed, "guardian")
        successor_of(killed)
        cluster.expect_one_holder()
        assert not any(re.search("route_(failed|left)", cluster.log(n)) for n in cluster.names)


@pytest.mark.parametrize("cleaner", ["sentinel", "unit", "next start"])
def test_reloaded_routes_are_removed_after_a_crash_although_the_file_lacks_them(cleaner):
    with nodes(1, ROUTES[:2]) as cluster:
        cluster.cluster.start_all()
        name = cluster.wait_coordinator()
        label = ":new" if cleaner == "unit" else ":web"
        assert "vip.four: changed" in reload(cluster, name, tables=tables(ROUTES[2:], label))
        assert len(ours(cluster, name)) == len(ROUTES[2:])
        assert VIP in ip(cluster, name, f"address show label eth0{label}")
        edit(cluster, name, tables=tables([]))
        cluster.kill(name, "guardian" if cleaner == "sentinel" else "all")
        wait, daemon = cluster.cluster.interrupt.wait, cluster.cluster.running[name]
        wait("its exit", lambda: daemon.exit_code is not None, 10)
        if cleaner == "unit":
            argv = [sys.executable, str(CLEAR_VIPS), str(cluster.cluster.config(name))]
            run(cluster.lab.command(name, argv))
        elif cleaner == "next start":
            cluster.start(name)
        wait("the removal", lambda: ours(cluster, name) == [], 20)


def test_a_route_that_cannot_be_added_is_reported_on_every_node_and_moves_nothing():
    routes = ["10.1.0.0/16 via 10.9.9.9", "::/0 via fd77::2 metric 1024", "default via 10.77.0.1"]
    with nodes(2, routes) as cluster:
        wait = cluster.cluster.interrupt.wait
        for name in cluster.names:
            ip(cluster, name, "route add ::/0 via fd77::1")
        cluster.cluster.start_all()
        leader = cluster.wait_coordinator()
        warnings = quorumdog(cluster, leader, "check").stdout
        assert "10.9.9.9 is not in a network of any interface" in warnings
        assert "another route to ::/0 has the metric 1024" in warnings

        def reported():
            problems = cluster.status(leader)["failover"]["problems"]
            return {one["node"] for one in problems if one["code"] == "route_failed"}

        wait("the alarms", lambda: reported() == {*cluster.names}, 20)
        status = quorumdog(cluster, leader, "status")
        print(warnings, status.stdout)
        assert status.returncode == 1
        assert "10.1.0.0/16 via 10.9.9.9 cannot be added" in status.stdout
        assert len(ours(cluster, leader)) == 1
        edit(cluster, leader, tables=tables(["default dev eth7"]))
        assert "eth7 does not exist" in quorumdog(cluster, leader, "reload").stderr
        edit(cluster, leader)
        for name in cluster.names:
            ip(cluster, name, "route add 10.9.9.9 dev eth0")
            ip(cluster, name, "route del ::/0 via fd77::1")
        wait("the end of the alarms", lambda: not reported(), 20)
        assert len(ours(cluster, leader)) == len(routes)
        wait(
            "both nodes have reported their new routes",
            lambda: "route_missing" not in str(cluster.status(leader)["failover"]),
            20,
        )


@pytest.mark.parametrize("end", ["stop", "guardian", "all"])
def test_an_ipv6_vip_on_loopback_leaves_no_route_that_hides_its_next_holder(end):
    vips = {"host": "fd00:100::1/128", "subnet": "fd00:200::1/64"}
    text = "".join(f'[vip.{k}]\naddress = "{v}"\ninterface = "lo"\n' for k, v in vips.items())
    with run_cluster(1, start=False, vips=(), watched=(VIP,), tables=text) as cluster:
        (name,) = cluster.names
        ip(cluster, name, "address add fd00:200::2/64 dev lo")
        before = ip(cluster, name, "-6 route")
        cluster.start(name)
        cluster.wait("the VIPs", lambda: ip(cluster, name, "-6 route").count(" 100000") == 2, 20)
        if end == "stop":
            assert cluster.stop(name) == 0
        else:
            cluster.kill(name, end)
        if end == "all":
            daemon = cluster.cluster.running[name]
            cluster.wait("its exit", lambda: daemon.exit_code is not None, 10)
            cluster.wait("the expiry", lambda: not ip(cluster, name, "addr show lo dynamic"), 20)
            edit(cluster, name, tables=text + '[check.no]\ncommand = ["/bin/false"]\n')
            cluster.start(name)
        cluster.wait("no route of a VIP", lambda: ip(cluster, name, "-6 route") == before, 10)
