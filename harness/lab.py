"""The demo's virtual network, with the faults that only tests and benchmarks use. Needs `nft`."""

from collections.abc import Sequence
from typing import Final

from watchdog.cli.demo.host import Feature, has
from watchdog.cli.demo.lab import FIRST_HOST, NETNS_FOLDER, Lab, bridge_port, run

SECOND_SUBNET: Final = "10.78.0"
SECOND_SUBNET6: Final = "fd78::"
SECOND_INTERFACE: Final = "eth1"

_CUTS: Final = """
table bridge quorumdog {
    set cut { type ifname . ifname; }
    chain forward {
        type filter hook forward priority 0; policy accept;
        iifname . oifname @cut drop
    }
}
"""

_FIREWALL: Final = """
table inet firewall {{
    chain input {{
        type filter hook input priority 0; policy accept;
        ip saddr {at.address} drop
        ip6 saddr {at.address6} drop
    }}
    chain output {{
        type filter hook output priority 0; policy accept;
        ip daddr {at.address} drop
        ip6 daddr {at.address6} drop
    }}
}}
"""


def _port(name: str, *, second: bool) -> str:
    return f"s-{name}"[:15] if second else bridge_port(name)


class FaultLab(Lab):
    """A `Lab` that can also block traffic between two nodes and switch a carrier off.

    With `second=True`, a fault strikes the network of `add_second_network`.
    """

    def __init__(self, prefix: str, names: Sequence[str], *, keeps_cgroups: bool = False) -> None:
        super().__init__(prefix, names, has_ipv6=has(Feature.IPV6))
        self.keeps_cgroups = keeps_cgroups
        """Enter namespaces with nsenter, because `ip netns exec` mounts a /sys without cgroups."""
        self._has_cuts = False

    def command(self, name: str, argv: Sequence[str]) -> list[str]:
        if self.keeps_cgroups:
            return ["nsenter", f"--net={NETNS_FOLDER / self.places[name].namespace}", "--", *argv]
        return super().command(name, argv)

    def add_second_network(self, names: Sequence[str]) -> None:
        """Connect `names` by another bridge, which has no client. Reverse paths are filtered."""
        self._in_network("link add br1 type bridge mcast_snooping 0", "link set br1 up")
        for name in names:
            namespace, port = self.places[name].namespace, _port(name, second=True)
            wire = f"link add {port} netns {self.network} type veth peer name {SECOND_INTERFACE}"
            run(["ip", *wire.split(), "netns", namespace])
            batch = (
                f"addr add {self.second_address(name)}/24 dev {SECOND_INTERFACE}\n"
                f"addr add {self.second_address(name, 6)}/64 dev {SECOND_INTERFACE} nodad\n"
                f"link set {SECOND_INTERFACE} up\n"
            )
            run(["ip", "-n", namespace, "-batch", "-"], batch)
            run(self.command(name, ["tee", "/proc/sys/net/ipv4/conf/all/rp_filter"]), "1")
            self._in_network(f"link set {port} master br1", f"link set {port} up")

    def second_address(self, name: str, family: int = 4) -> str:
        host = FIRST_HOST + self.places[name].nsid
        return f"{SECOND_SUBNET}.{host}" if family == 4 else f"{SECOND_SUBNET6}{host:x}"

    def block(self, source: str, target: str, *, second: bool = False) -> None:
        """Drop all frames from one node to another, in this direction only."""
        if not self._has_cuts:
            run(["ip", "netns", "exec", self.network, "nft", "-f", "-"], _CUTS)
            self._has_cuts = True
        self._change_cut("add", source, target, second=second)

    def unblock(self, source: str, target: str, *, second: bool = False) -> None:
        """Stop dropping frames from `source` to `target`."""
        self._change_cut("delete", source, target, second=second)

    def _change_cut(self, action: str, source: str, target: str, *, second: bool) -> None:
        pair = f'{{ "{_port(source, second=second)}" . "{_port(target, second=second)}" }}'
        nft = ["nft", action, "element", "bridge", "quorumdog", "cut", pair]
        run(["ip", "netns", "exec", self.network, *nft])

    def add_firewall(self, name: str, peer: str) -> None:
        """Make a node drop all IP packets from and to `peer`'s own addresses. ARP still passes."""
        rules = _FIREWALL.format(at=self.places[peer])
        run(self.command(name, ["nft", "-f", "-"]), rules)

    def remove_firewall(self, name: str) -> None:
        run(self.command(name, ["nft", "delete", "table", "inet", "firewall"]))

    def set_carrier(self, name: str, *, up: bool, second: bool = False) -> None:
        """Switch the carrier of a node on or off, like a cable that is plugged in or out."""
        self._in_network(f"link set {_port(name, second=second)} {'up' if up else 'down'}")

    def addresses(self, name: str) -> str:
        return run(["ip", "-n", self.places[name].namespace, "-o", "addr", "show"])
