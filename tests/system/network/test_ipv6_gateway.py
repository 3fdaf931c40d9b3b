"""A client keeps its IPv6 default route through a VIP that a pair of routers shares."""

import socket
import struct
from pathlib import Path
from typing import Final

from harness.cluster import run_cluster
from harness.deadlines import until
from tests.system.operator_actions import switch_over
from watchdog.cli.demo.lab import INTERFACE, run
from watchdog.cli.demo.observer import inside

GATEWAY: Final = "fe80::1"


def _forward() -> None:
    Path("/proc/sys/net/ipv6/conf/all/forwarding").write_text("1")


def _advertise_router() -> None:
    """Send a router advertisement that is valid for 30 minutes, as radvd does."""
    index = socket.if_nametoindex(INTERFACE)
    with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as icmp:
        icmp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
        icmp.bind((GATEWAY, 0, 0, index))
        icmp.sendto(struct.pack("!B3xBxH8x", 134, 64, 1800), ("ff02::1", 0, 0, index))


def test_a_client_keeps_its_default_route_across_a_switchover() -> None:
    with run_cluster(2, start=False, vips=(f"{GATEWAY}/64",), serves=False) as cluster:
        places, client = cluster.lab.places, ["ip", "-n", cluster.lab.network, "-6"]
        for place in places.values():
            inside(place.namespace, _forward)
        cluster.cluster.start_all()
        old = cluster.wait_healthy()
        inside(places[old].namespace, _advertise_router)
        until("the route", lambda: GATEWAY in run([*client, "route", "show", "default"]))

        switch_over(cluster, old, "--wait")
        new = places[cluster.wait_coordinator(other_than=old)]
        mac = run(["ip", "-n", new.namespace, "-br", "link", "show", INTERFACE]).split()[2]
        until("the announcement", lambda: mac in run([*client, "neigh", "show", GATEWAY]))
        assert GATEWAY in run([*client, "route", "show", "default"])
