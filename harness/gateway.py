"""A pair with `two_node = "gateway"`, and a third host on its network as the gateway.

Faults: `cluster.cut(ROUTER)` is a gateway outage, `cluster.cut(node)` isolates a node,
`cluster.lab.add_firewall(node, peer)` passes ARP, and `cluster.block` both ways splits layer 2.
"""

from contextlib import AbstractContextManager
from typing import Any, Final

from harness.cluster import SystemCluster, run_cluster
from watchdog.cli.demo.lab import FIRST_HOST, SUBNET, SUBNET6

ROUTER: Final = "router"
ROUTER_ADDRESS: Final = f"{SUBNET}.{FIRST_HOST + 2}"
ROUTER_ADDRESS6: Final = f"{SUBNET6}{FIRST_HOST + 2:x}"


def run_gateway_pair(
    gateways: tuple[str, ...] = (ROUTER_ADDRESS,), cluster: str = "", **options: Any
) -> AbstractContextManager[SystemCluster]:
    """`cluster` has more lines for `[cluster]`; `options` go to `run_cluster`."""
    listed = ", ".join(f'"{address}"' for address in gateways)
    lines = f'two_node = "gateway"\ngateway = [{listed}]\n{cluster}'
    return run_cluster(2, outsiders=(ROUTER,), cluster=lines, **options)
