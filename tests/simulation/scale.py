"""`python -m tests.simulation.scale --nodes 3,101`: clusters of many nodes, in the simulator.

The machine of the leader loses power. How long does it take until another node leads, and until it
serves the VIP? And how many messages and how much CPU time does a node need per second
without faults? (The time of the production steps, codec and guardian, without sockets and TLS.)
Prints one JSON object per size. Exit code 1: an election took longer than `--most` seconds.
"""

import argparse
import json
import sys
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Final

from tests.simulation.context import Violation
from tests.simulation.directed import led, quiet_world
from tests.simulation.world import World
from watchdog.timing.instant import MS, SECOND

STEP_NS: Final = MS
SETTLES_NS: Final = 2 * SECOND
QUIET_NS: Final = 5 * SECOND
WAIT_NS: Final = 30 * SECOND
NODES: Final = "3,5,9,31,101"


@dataclass(slots=True)
class ScaleRow:
    """The results for one size of cluster."""

    nodes: int
    profile: str
    promise_s: float
    elect_s: float = 0.0
    """From the death of the leader to the next coordinator."""
    serve_s: float = 0.0
    """From the same moment until the VIP is served again."""
    first_leader_s: float = 0.0
    """From the start of all machines, with empty disks."""
    messages_per_node_second: float = 0.0
    steps_per_node_second: float = 0.0
    cpu_ms_per_node_second: float = 0.0
    election_messages_per_node: float = 0.0
    election_cpu_ms_per_node: float = 0.0


def _leader(world: World) -> str | None:
    return next((m.name for m in world.voters if m.node and m.node.is_coordinator), None)


def _wait(world: World, is_there: str) -> float:
    start = world.heap.now
    while world.heap.now - start < WAIT_NS:
        if (_leader(world) if is_there == "leader" else world.holder) is not None:
            return (world.heap.now - start) / SECOND
        world.advance(STEP_NS)
    raise Violation("progress", f"no {is_there} within {WAIT_NS // SECOND} s")


def measure(nodes: int, profile: str, seed: int) -> ScaleRow:
    """Run one cluster."""
    world = quiet_world(seed, profile=profile, topology=str(nodes))
    row = ScaleRow(nodes, profile, world.mix.timing.promise_ns / SECOND)
    led(world)
    row.first_leader_s = round(world.heap.now / SECOND, 3)
    world.advance(SETTLES_NS)
    context, node_seconds = world.context, nodes * QUIET_NS / SECOND
    sends, steps, cpu = context.sends, context.steps, time.process_time()
    world.advance(QUIET_NS)
    row.messages_per_node_second = round((context.sends - sends) / node_seconds, 1)
    row.steps_per_node_second = round((context.steps - steps) / node_seconds, 1)
    row.cpu_ms_per_node_second = round((time.process_time() - cpu) * 1000 / node_seconds, 3)
    leader = led(world)
    sends, cpu = context.sends, time.process_time()
    leader.lose_power()
    row.elect_s = round(_wait(world, "leader"), 3)
    row.serve_s = round(row.elect_s + _wait(world, "holder"), 3)
    row.election_messages_per_node = round((context.sends - sends) / nodes, 1)
    row.election_cpu_ms_per_node = round((time.process_time() - cpu) * 1000 / nodes, 1)
    return row


def main(arguments: Sequence[str] | None = None) -> int:
    """Print all rows. Returns 1 if an election was too slow."""
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.scale", description=__doc__)
    parser.add_argument("--nodes", default=NODES, help="sizes, separated by commas")
    parser.add_argument("--profile", default="default")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--most", type=float, default=3.0, help="seconds that an election may take")
    options = parser.parse_args(arguments)
    slowest = 0.0
    for nodes in map(int, options.nodes.split(",")):
        row = measure(nodes, options.profile, options.seed)
        slowest = max(slowest, row.elect_s)
        print(json.dumps(asdict(row)), flush=True)
    return 1 if slowest > options.most else 0


if __name__ == "__main__":
    sys.exit(main())
