"""Latent faults of the network: between the survivors, and on the interface of the VIPs."""

from typing import Final

from harness.cluster import VIPS
from tests.nemesis import faults
from tests.nemesis.faults import Does, Injection
from tests.nemesis.latent.cluster import ip, namespace_of
from tests.nemesis.latent.fault import SINGLE_VOTERS, STANDBYS, Feature, LatentFault, lasting
from tests.nemesis.testbed import JUDGE
from watchdog.cli.demo.lab import INTERFACE, VIP, bridge_port, run

PRIVATE: Final = (Feature.PRIVATE_NETWORK,)
NO_ARP_REPLIES: Final = f"""
table netdev latent {{
    chain ingress {{
        type filter hook ingress device {INTERFACE} priority 0; arp operation reply drop
    }}
}}
"""


def _nft(namespace: str, text: str) -> None:
    run(["ip", "netns", "exec", namespace, "nft", "-f", "-"], text)


def firewall(**rules: str) -> Does:
    """Add a rule to each given chain of the victim. `{peer}` is the other survivor's address."""

    def add(it: Injection) -> None:
        (peer,) = (name for name in it.others if name != it.leader)
        address = it.testbed.cluster.cluster.layout.addresses[peer]
        chains = "".join(
            f"chain {hook} {{ type filter hook {hook} priority 0; {rule.format(peer=address)}; }}\n"
            for hook, rule in rules.items()
        )
        _nft(namespace_of(it.testbed, it.victim), f"table inet latent {{\n{chains}}}\n")

    return lasting(add)


def blocked(packets: str) -> Does:
    """Drop the matching packets between the two survivors, in both directions."""
    return firewall(
        input=f"ip saddr {{peer}} {packets} drop", output=f"ip daddr {{peer}} {packets} drop"
    )


def on_victim(*commands: str) -> Does:
    """Run `ip` commands on the victim."""
    return lasting(lambda it: ip(namespace_of(it.testbed, it.victim), *commands))


def flush_ruleset(it: Injection) -> None:
    """What a reload of the firewall does first."""
    _nft(namespace_of(it.testbed, it.victim), "flush ruleset\n")


def disable_ipv6(it: Injection) -> None:
    setting = f"echo 1 > /proc/sys/net/ipv6/conf/{INTERFACE}/disable_ipv6"
    run(it.testbed.cluster.lab.command(it.victim, ["sh", "-c", setting]))


def cache_arp(it: Injection) -> None:
    """The switch answers ARP requests for the VIP from its cache, as with EVPN ARP suppression."""
    network = it.testbed.cluster.lab.network
    # The observer would attribute these replies to the dead node. Its UDP probes still work.
    _nft(namespace_of(it.testbed, JUDGE), NO_ARP_REPLIES)
    ip(
        network,
        *(
            f"link set {bridge_port(n)} type bridge_slave proxy_arp_wifi on"
            for n in it.testbed.names
        ),
        f"neigh replace {VIP} lladdr {it.testbed.network_faults.mac(it.leader)} dev br0 nud stale",
    )


def add_foreign_holder(it: Injection) -> None:
    """A machine outside of the cluster gets the IPv4 VIP as a static address."""
    ip(it.testbed.cluster.lab.network, f"addr add {VIPS[0]} dev br0")


DOWN: Final = f"link set {INTERFACE} down"
NETWORK_FAULTS: Final = (
    LatentFault("survivors-cut", blocked(""), SINGLE_VOTERS),
    LatentFault("survivors-cut-one-way", firewall(input="ip saddr {peer} drop"), SINGLE_VOTERS),
    LatentFault("survivors-cut-tcp", blocked("meta l4proto tcp"), SINGLE_VOTERS),
    LatentFault("survivors-cut-udp", blocked("meta l4proto udp"), SINGLE_VOTERS),
    LatentFault("firewall-flushed", lasting(flush_ruleset), STANDBYS),
    LatentFault("interface-down", on_victim(DOWN), STANDBYS, PRIVATE),
    LatentFault("interface-no-carrier", faults.unplugged, STANDBYS, PRIVATE),
    LatentFault(
        "interface-renamed",
        on_victim(DOWN, f"link set {INTERFACE} name ens3", "link set ens3 up"),
        STANDBYS,
        PRIVATE,
    ),
    LatentFault("interface-deleted", on_victim(f"link del {INTERFACE}"), STANDBYS, PRIVATE),
    LatentFault("interface-without-ipv6", lasting(disable_ipv6), STANDBYS),
    LatentFault("arp-cache", lasting(cache_arp), ("standby", "one"), pairs=False),
    LatentFault("foreign-holder", lasting(add_foreign_holder), ("standby", "one"), pairs=False),
    LatentFault(
        "other-interface-no-carrier",
        on_victim("link add spare0 type veth peer name spare1", "link set spare0 up"),
        STANDBYS,
        is_harmless=True,
    ),
    LatentFault("witness-vip-interface-down", on_victim(DOWN), ("witness",), PRIVATE, True),
)
