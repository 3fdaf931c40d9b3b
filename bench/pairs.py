"""Compares a quorumdog pair with a keepalived pair: the outage, and the time with two holders.

It uses the testbed, observer and evaluation of `bench.peers`. The gateway is a host of its own,
so it can fail while the client still reaches the VIP.
"""

import os
import signal
from collections.abc import Mapping
from functools import partial
from itertools import permutations
from typing import Any, Final

from bench.peers import keepalived, quorumdog, table
from bench.peers import measure as peers
from bench.peers.faults import FAULTS, LASTS_S, LINGER_S, Fault, Peer
from bench.peers.testbed import PeerTestbed
from bench.peers.variants import Variant
from harness.hosts import NAMES
from watchdog.cli.demo.lab import VIP
from watchdog.cli.demo.scenario import children

PAIR: Final = NAMES[:2]
ROUTER: Final = "router"
REP_MAX_S: Final = 240.0
SPLIT: Final = "layer 2 split, both reach the gateway"


def _power_off(testbed: PeerTestbed, _peer: Peer, node: str) -> None:
    testbed.signal(node, signal.SIGSTOP)
    testbed.lab.cut(node)
    testbed.signal(node, signal.SIGKILL)
    if f" {VIP}/" in testbed.lab.addresses(node):
        testbed.lab.remove_address(node, f"{VIP}/24")


def _power_on(testbed: PeerTestbed, peer: Peer, node: str) -> None:
    testbed.lab.heal(node)
    peer.start(node)


def _shut_down(testbed: PeerTestbed, _peer: Peer, node: str) -> None:
    """Send SIGTERM to the main process, which this benchmark has started itself."""
    (main,) = set(testbed.daemons(node)) & set(children(os.getpid()))
    os.kill(main, signal.SIGTERM)


def _add_firewall(testbed: PeerTestbed, _peer: Peer, _node: str) -> None:
    for node, other in permutations(PAIR):
        testbed.lab.add_firewall(node, other)


def _remove_firewall(testbed: PeerTestbed, _peer: Peer, _node: str) -> None:
    for node in PAIR:
        testbed.lab.remove_firewall(node)


POWER_LOSS: Final = Fault(_power_off, _power_on, LASTS_S, LINGER_S)
CLEAN_STOP: Final = Fault(_shut_down, lambda _, peer, node: peer.start(node), 3.0)
PAIR_FAULTS: Final = {
    "standby loses power": POWER_LOSS._replace(lasts_s=5.0, is_fixed=True, hits_standby=True),
    "standby stopped": CLEAN_STOP._replace(is_fixed=True, hits_standby=True),
    "switchover": FAULTS["switchover"],
    "service killed": FAULTS["service killed"],
    "holder stopped": CLEAN_STOP,
    "holder loses power": POWER_LOSS,
    "holder cut off silently": FAULTS["silent cut"],
    "gateway down": Fault(
        lambda testbed, _, __: testbed.lab.cut(ROUTER),
        lambda testbed, _, __: testbed.lab.heal(ROUTER),
        5.0,
        is_fixed=True,
    ),
    "firewall between the nodes": Fault(_add_firewall, _remove_firewall, LASTS_S, is_fixed=True),
    SPLIT: FAULTS["cut from peers"]._replace(is_fixed=True, leaves_alarm=True),
}


def _quorumdog(testbed: PeerTestbed, mode: str) -> quorumdog.Quorumdog:
    gateway = f'gateway = ["{testbed.address(ROUTER)}"]' if mode == "gateway" else ""
    return quorumdog.Quorumdog(testbed, "default", f'two_node = "{mode}"\n{gateway}')


VARIANTS: Final = (
    *(
        Variant("quorumdog", mode, partial(_quorumdog, mode=mode), (), mode, waits_s=LASTS_S)
        for mode in ("gateway", "manual")
    ),
    Variant(
        "keepalived",
        "default",
        partial(keepalived.Keepalived, settings=keepalived.DEFAULT),
        keepalived.PACKAGES,
        "adverts each 1 s",
    ),
)


def measure(reps: int) -> dict[str, Any]:
    """Run all variants at the same time. Two holders in `SPLIT` are expected in gateway mode."""
    wanted = peers.Selection(reps, 0.0, frozenset(), PAIR_FAULTS, PAIR, (ROUTER,), REP_MAX_S)
    return peers.measure(wanted, (VARIANTS,), tolerated=("gateway", SPLIT))


def text(results: Mapping[str, Any]) -> str:
    title = f"two nodes, each fault {results['reps']} times"
    return "\n".join(["", title, *table.faults(results), "", *table.problems(results)])
