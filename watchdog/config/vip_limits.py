"""Limits on the number of VIPs and of their routes and interfaces.

The lease reserves `drop` for removing the VIPs (docs/internals/election.md, I2), and that takes
longer the more there are. A file with too many is refused. `drop` does not grow with them, because
a reload may add VIPs but cannot change the timing.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from watchdog.config.errors import OptionProblem
from watchdog.config.schema import NodeConfig, VipConfig
from watchdog.plan.model import ROUTES_MAX, VIPS_MAX, RoutePlan, routes_from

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


def route_count_errors(
    routes: Iterable[RoutePlan], vip_count: int, drop_ms: int
) -> Iterator[OptionProblem]:
    """Each next hop counts like a VIP, because it takes as long to renew and to remove."""
    count = sum(len(route.hops) or 1 for route in routes)
    if count > ROUTES_MAX:
        what = f"the VIPs have {count} routes, but at most {ROUTES_MAX} are supported"
        yield OptionProblem(("vip",), what, hint="combine them, or use a routing daemon")
    elif count and count + vip_count > (most := max(ALWAYS_ALLOWED, VIPS_PER_MS * drop_ms)):
        yield OptionProblem(
            ("vip",),
            f"there are {count + vip_count} VIPs and routes, but this timing allows {most}",
            f"removing them may take longer than the {drop_ms} ms that the lease reserves for it",
            f'write drop = "{-(-(count + vip_count) // VIPS_PER_MS)}ms" in [timing], and restart',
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
    """Refuse VIPs that the running daemon does not support, whatever the new timing allows."""
    count, most = len(wanted["vips"]), running.get("vips_max", ALWAYS_ALLOWED)
    routes = routes_from(wanted["routes"])
    yield from route_count_errors(routes, count, running["timing_ms"]["drop"])
    if "routes" not in running and (routes or any("label" in vip for vip in wanted["vips"])):
        yield OptionProblem(
            ("vip",),
            "the running daemon does not support `routes` and `label`",
            "its main process is still that of an earlier version",
            "restart the daemon on each node, standbys first",
        )
    if count > most:
        yield OptionProblem(
            ("vip",),
            f"there are {count} VIPs, but the running daemon supports {most}",
            "it was started with a shorter `timing.drop`"
            if "vips_max" in running
            else "its main process is still that of an earlier version",
            "restart the daemon on each node, standbys first",
        )
