"""Limits on the number of VIPs and of their interfaces.

The lease reserves `drop` for removing the VIPs (docs/internals/election.md, I2), and that takes
longer the more there are. A file with too many is refused. `drop` does not grow with them, because
a reload may add VIPs but cannot change the timing.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from watchdog.config.errors import OptionProblem
from watchdog.config.schema import NodeConfig, VipConfig
from watchdog.plan.model import VIPS_MAX

VIPS_PER_MS: Final = 3
"""A removal takes about a fifth of this; it may also have to wait for a renewal of the VIPs."""
ALWAYS_ALLOWED: Final = 16
"""The limit of versions up to 0.2.0, which had it with any timing."""
INTERFACES_MAX: Final = 64
"""The guardian keeps two sockets open for each, and a netfilter chain has at most 255 devices."""


def vips_max(drop_ms: int) -> int:
    return min(VIPS_MAX, max(ALWAYS_ALLOWED, VIPS_PER_MS * drop_ms))


def count_errors(count: int, drop_ms: int) -> Iterator[OptionProblem]:
    if count > vips_max(drop_ms):
        yield OptionProblem(
            ("vip",),
            f"there are {count} VIPs, but this timing allows {vips_max(drop_ms)}",
            f"removing them may take longer than the {drop_ms} ms that the lease reserves for it",
            f'write drop = "{-(-count // VIPS_PER_MS)}ms" in [timing], or choose a slower timing',
        )


def interface_errors(
    nodes: Mapping[str, NodeConfig], vips: Mapping[str, VipConfig]
) -> Iterator[OptionProblem]:
    most = max(
        (len({vip.interface_on(node) for vip in vips.values()}) for node in nodes), default=0
    )
    if most > INTERFACES_MAX:
        yield OptionProblem(
            ("vip",),
            f"the VIPs are on {most} interfaces, but at most {INTERFACES_MAX} are supported",
            hint="move some of them to a second cluster (`quorumdog init --name NAME`)",
        )


def reload_errors(running: Mapping[str, Any], wanted: Mapping[str, Any]) -> Iterator[OptionProblem]:
    """Refuse more VIPs than the running daemon supports, whatever the new file's timing allows."""
    count, most = len(wanted["vips"]), running.get("vips_max", ALWAYS_ALLOWED)
    if count > most:
        yield OptionProblem(
            ("vip",),
            f"there are {count} VIPs, but the running daemon supports {most}",
            "it was started with a shorter `timing.drop`"
            if "vips_max" in running
            else "its main process is still that of an earlier version",
            "restart the daemon on each node, standbys first",
        )
