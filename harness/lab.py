"""The demo's virtual network, with the faults that only tests and benchmarks use. Needs `nft`."""

from collections.abc import Sequence
from typing import Final

from watchdog.cli.demo.lab import NETNS_FOLDER, Lab, bridge_port, run

_CUTS: Final = """
table bridge quorumdog {
    set cut { type ifname . ifname; }
    chain forward {
        type filter hook forward priority 0; policy accept;
        iifname . oifname @cut drop
    }
}
"""


class FaultLab(Lab):
    """A `Lab` that can also block traffic between two nodes and switch a carrier off."""

    def __init__(self, prefix: str, names: Sequence[str], *, keeps_cgroups: bool = False) -> None:
        super().__init__(prefix, names)
        self.keeps_cgroups = keeps_cgroups
        """Enter namespaces with nsenter, because `ip netns exec` mounts a /sys without cgroups."""
        self._has_cuts = False

    def command(self, name: str, argv: Sequence[str]) -> list[str]:
        if self.keeps_cgroups:
            return ["nsenter", f"--net={NETNS_FOLDER / self.places[name].namespace}", "--", *argv]
        return super().command(name, argv)

    def block(self, source: str, target: str) -> None:
        """Drop all frames from one node to another, in this direction only."""
        if not self._has_cuts:
            run(["ip", "netns", "exec", self.network, "nft", "-f", "-"], _CUTS)
            self._has_cuts = True
        self._change_cut("add", source, target)

    def unblock(self, source: str, target: str) -> None:
        """Stop dropping frames from `source` to `target`."""
        self._change_cut("delete", source, target)

    def _change_cut(self, action: str, source: str, target: str) -> None:
        pair = f'{{ "{bridge_port(source)}" . "{bridge_port(target)}" }}'
        nft = ["nft", action, "element", "bridge", "quorumdog", "cut", pair]
        run(["ip", "netns", "exec", self.network, *nft])

    def set_carrier(self, name: str, *, up: bool) -> None:
        """Switch the carrier of a node on or off, like a cable that is plugged in or out."""
        self._in_network(f"link set {bridge_port(name)} {'up' if up else 'down'}")

    def addresses(self, name: str) -> str:
        return run(["ip", "-n", self.places[name].namespace, "-o", "addr", "show"])
