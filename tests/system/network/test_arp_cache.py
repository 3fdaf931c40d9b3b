"""An ARP or NDP answer from a cache or a proxy blocks no failover, but one from a host does."""

import select
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import pytest

from harness.cluster import run_cluster
from harness.deadlines import until
from harness.hosts import Hosts, create_hosts
from harness.pair import run_pair
from harness.power_switch import FENCE_LINE, power_switch
from tests.system.network.test_second_link import PING
from watchdog.cli.demo.lab import INTERFACE, VIP, VIP6, bridge_port, run
from watchdog.cli.demo.observer import inside
from watchdog.guardian.network import arp
from watchdog.guardian.network.link import BURST, Suspect, find_holders

PACKED: Final = {
    VIP: socket.inet_pton(socket.AF_INET, VIP),
    VIP6: socket.inet_pton(socket.AF_INET6, VIP6),
}
FIREWALL: Final = """
table inet closed {
    chain input {
        type filter hook input priority 0; policy drop;
        icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept
        %s
    }
}
"""


@pytest.fixture
def hosts() -> Iterator[Hosts]:
    """alpha examines the answers that come with the MAC address of beta."""
    with create_hosts(("alpha", "beta")) as made:
        yield made


def _on(hosts: Hosts, name: str, *commands: str) -> None:
    namespace = hosts.lab.places[name].namespace if name else hosts.lab.network
    run(["ip", "-n", namespace, "-batch", "-"], "\n".join(commands) + "\n")


def _mac(hosts: Hosts, name: str) -> str:
    return run(hosts.lab.command(name, ["ip", "-br", "link", "show", INTERFACE])).split()[2]


def _cache(hosts: Hosts, name: str) -> None:
    """Make the bridge answer every request for the VIPs with the MAC address of `name`."""
    mac, port = _mac(hosts, name), bridge_port(name)
    _on(hosts, "", *(f"neigh replace {vip} lladdr {mac} dev br0 nud stale" for vip in PACKED))
    _on(hosts, "", f"link set {port} type bridge_slave proxy_arp_wifi on")
    run(hosts.as_client("bridge", "fdb", "replace", mac, "dev", port, "master", "static"))


def _hold(hosts: Hosts) -> None:
    add = f"addr add {{}} dev {INTERFACE}"
    _on(hosts, "beta", add.format(f"{VIP}/24"), add.format(f"{VIP6}/64") + " nodad")


def _close_firewall(hosts: Hosts, exception: str = "") -> None:
    run(hosts.lab.command("beta", ["nft", "-f", "-"]), FIREWALL % exception)


def _suppress_ndp(hosts: Hosts) -> None:
    _on(hosts, "", f"link set {bridge_port('beta')} type bridge_slave neigh_suppress on")


def _holders(hosts: Hosts) -> list[str]:
    """The VIPs that beta has, as alpha judges it."""
    mac = bytes.fromhex(_mac(hosts, "beta").replace(":", ""))
    suspects = {Suspect(INTERFACE, arp.VipClaim(mac, one)): vip for vip, one in PACKED.items()}
    found = inside(hosts.lab.places["alpha"].namespace, lambda: find_holders(list(suspects), 9000))
    return [suspects[suspect] for suspect in found]


def test_a_host_is_a_holder_even_if_its_firewall_drops_everything(hosts: Hosts) -> None:
    assert _holders(hosts) == []
    _hold(hosts)
    _close_firewall(hosts)
    assert _holders(hosts) == [VIP, VIP6]


def test_a_host_behind_a_firewall_is_a_holder_although_it_announces_the_vip(hosts: Hosts) -> None:
    """Its announcements arrive together with the decoys, but do not answer them."""
    _hold(hosts)
    _close_firewall(hosts)
    mac = bytes.fromhex(_mac(hosts, "beta").replace(":", ""))
    namespace = hosts.lab.places["beta"].namespace
    is_done = threading.Event()

    def announce() -> None:
        """Send one burst, as a coordinator does, when the first decoy arrives."""
        while not is_done.is_set():
            if select.select([packet], [], [], 0.05)[0] and packet.recv(2048)[38:42] == PACKED[VIP]:
                for frame in arp.announcements(mac, PACKED[VIP]) * BURST:
                    packet.send(frame)
                return

    with inside(namespace, lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)) as packet:
        packet.bind((INTERFACE, arp.ETH_ARP))
        thread = threading.Thread(target=announce)
        thread.start()
        try:
            assert _holders(hosts) == [VIP, VIP6]
        finally:
            is_done.set()
            thread.join()


@pytest.mark.parametrize(
    "allowed", ["tcp dport 9000 accept", "meta l4proto { icmp, ipv6-icmp } accept"]
)
def test_behind_a_cache_only_a_host_that_has_the_vip_is_a_holder(
    hosts: Hosts, allowed: str
) -> None:
    """The host gets no direct requests, so only its IP replies can reveal it."""
    _cache(hosts, "beta")
    _suppress_ndp(hosts)
    _close_firewall(hosts, allowed)
    drop = """table netdev deaf { chain in {
        type filter hook ingress device eth0 priority 0
        ether daddr != ff:ff:ff:ff:ff:ff arp operation request drop
        icmpv6 type nd-neighbor-solicit drop
    }
    }"""
    run(hosts.lab.command("beta", ["nft", "-f", "-"]), drop)
    assert _holders(hosts) == []
    _hold(hosts)
    assert _holders(hosts) == [VIP, VIP6]


def test_the_one_vip_that_a_host_has_is_found_among_256_cached_answers(hosts: Hosts) -> None:
    mac, port = _mac(hosts, "beta"), bridge_port("beta")
    vips = [VIP, *(f"198.51.100.{number}" for number in range(255))]
    _cache(hosts, "beta")
    _on(hosts, "", *(f"neigh replace {vip} lladdr {mac} dev br0 nud stale" for vip in vips))
    _on(hosts, "", f"link set {port} type bridge_slave neigh_suppress on")
    _hold(hosts)
    claims = (arp.VipClaim(bytes.fromhex(mac.replace(":", "")), socket.inet_aton(v)) for v in vips)
    suspects = [Suspect(INTERFACE, claim) for claim in claims]
    found = inside(hosts.lab.places["alpha"].namespace, lambda: find_holders(suspects, 9000))
    assert found == suspects[:1]


def test_a_router_that_answers_as_a_proxy_is_not_a_holder(hosts: Hosts) -> None:
    _on(
        hosts,
        "beta",
        "link add far type veth peer name end",
        "link set far up",
        "link set end up",
        *(f"route add {vip} dev far" for vip in PACKED),
        f"neigh add proxy {VIP6} dev {INTERFACE}",
    )
    settings = "ipv4.ip_forward", "ipv6.conf.all.forwarding", "ipv6.conf.all.proxy_ndp"
    run(hosts.lab.command("beta", ["sysctl", "-q", *(f"net.{name}=1" for name in settings)]))
    mac = bytes.fromhex(_mac(hosts, "beta").replace(":", ""))
    with _responder(hosts.lab.places["beta"].namespace, INTERFACE, mac):
        assert _holders(hosts) == []
        _close_firewall(hosts)
        run(hosts.lab.command("beta", ["sysctl", "-q", "net.ipv4.ip_forward=0"]))
        assert _holders(hosts) == [VIP], "a proxy that never reveals itself counts as a holder"


@contextmanager
def _responder(namespace: str, interface: str, mac: bytes) -> Iterator[None]:
    """Answer ARP requests for the VIP with `mac`, if they are broadcast or sent to `mac`."""
    packet = inside(namespace, lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0))
    packet.bind((interface, 3))
    is_done = threading.Event()

    def serve() -> None:
        while not is_done.is_set():
            if not select.select([packet], [], [], 0.05)[0]:
                continue
            frame = packet.recv(2048)
            is_request = frame[12:14] + frame[20:22] == b"\x08\x06\0\x01"
            is_question = frame[38:42] == PACKED[VIP] != frame[28:32]
            if is_request and is_question and frame[:6] in (arp.BROADCAST, mac):
                answer = b"\0\x02" + mac + PACKED[VIP] + frame[22:32]
                packet.send(frame[6:12] + mac + frame[12:20] + answer)

    thread = threading.Thread(target=serve)
    thread.start()
    try:
        yield
    finally:
        is_done.set()
        thread.join()
        packet.close()


def test_a_cached_answer_for_a_dead_node_blocks_neither_a_failover_nor_a_restart() -> None:
    """After a restart no node remembers whose MAC address it is."""
    with run_cluster(3, ask_every_ms=3_600_000) as cluster:
        dead = cluster.wait_healthy()
        others = [name for name in cluster.names if name != dead]
        _cache(cluster, dead)
        cluster.kill(dead, "all")
        _on(cluster, dead, f"addr flush dev {INTERFACE}")
        successor = cluster.wait_coordinator(other_than=dead)
        assert "vip_answer_ignored" in cluster.log(successor)

        for name in sorted(others, key=lambda name: name == successor):
            cluster.stop(name)
        _cache(cluster, dead)
        before = {name: len(cluster.log(name)) for name in others}
        for name in others:
            cluster.start(name)
        successor = cluster.wait_coordinator(other_than=dead)
        assert "vip_answer_ignored" in cluster.log(successor)[before[successor] :]
        assert not any("arp_cache" in cluster.log(name) for name in cluster.names)


def test_a_cache_that_would_pass_for_the_coordinator_raises_an_alarm_in_advance() -> None:
    with run_cluster(1, start=False) as cluster:
        (name,) = cluster.names

        def is_alarmed() -> bool:
            return "ARP_CACHE" in " ".join(cluster.status(name)["warnings"])

        mac = bytes.fromhex(_mac(cluster, name).replace(":", ""))
        with _responder(cluster.lab.network, bridge_port(name), mac):
            cluster.start(name)
            cluster.wait_coordinator()
            until("the alarm", is_alarmed)
        until("the end of the alarm", lambda: not is_alarmed())


def test_on_conflict_takeover_tolerates_an_arp_proxy_but_not_a_cache_in_a_pair() -> None:
    options = {"cluster": f'{FENCE_LINE}on_conflict = "takeover"', "tables": PING, "start": False}
    with run_pair("fence", **options) as pair, power_switch(pair):
        pair.cluster.start_all()
        leader = pair.wait_healthy()

        def alarms() -> dict[str, str]:
            return {one["name"]: one["text"] for one in pair.status(leader)["alarms"]}

        with _responder(pair.lab.network, bridge_port(leader), bytes.fromhex("020000000001")):
            until("the first answer", lambda: "VIP_CONFLICT" in alarms())
            until("its excuse", lambda: not alarms())
        mac = bytes.fromhex(_mac(pair, leader).replace(":", ""))
        with _responder(pair.lab.network, bridge_port(leader), mac):
            until("the cache", lambda: "ARP_CACHE" in alarms())
            assert pair.status(leader)["failover"]["state"] == "not_ready"


def test_a_holder_detects_another_host_with_its_vips_by_ip_replies(hosts: Hosts) -> None:
    _hold(hosts)
    add = f"addr add {{}} dev {INTERFACE}"
    _on(
        hosts, "alpha", add.format(f"{VIP}/24"), add.format(f"{VIP6}/64") + " nodad preferred_lft 0"
    )
    mac = bytes.fromhex(_mac(hosts, "beta").replace(":", ""))
    suspects = [Suspect(INTERFACE, arp.VipClaim(mac, packed)) for packed in PACKED.values()]
    namespace = hosts.lab.places["alpha"].namespace
    assert inside(namespace, lambda: find_holders(suspects, 9000, by_ip=True)) == suspects
