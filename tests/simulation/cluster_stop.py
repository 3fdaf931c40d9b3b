"""Stops all daemons of a cluster in a random order, and checks that no workload is killed."""

from random import Random
from typing import Any, Final

from tests.simulation.context import Violation
from tests.simulation.victims import down_ns
from watchdog.timing.instant import MS, SECOND

World = Any
CLEAN_STOP: Final = "stopping all daemons kills no workload"
GAPS_NS: Final = (MS, 300 * MS, 3 * SECOND)
STOP_MAX_NS: Final = 120 * SECOND
KILLS: Final = ("lease_lost", "guardian_went_off")
"""How the reasons begin with which a coordinator leaves without stopping its workloads first."""


def stop_all(world: World, rng: Random) -> bool:
    """An operator stops all daemons, at once or some time apart, and starts them again."""
    gap_ns = rng.choice(GAPS_NS)
    for machine in world.voters:
        world.later(rng.randrange(gap_ns), machine.stop_service)
        world.later(gap_ns + 2 * SECOND + down_ns(rng), machine.start_service)
    return True


def expect_clean_stop(world: World, rng: Random) -> None:
    """Stop the daemons of a cluster without faults, and wait until all have exited."""

    def saw_end(process: Any, why: str) -> None:
        if why.startswith(KILLS):
            raise Violation(CLEAN_STOP, f"{process.name} gives up: {why}")

    def wait_for(machines: list[Any]) -> None:
        until_ns = world.heap.now + STOP_MAX_NS
        while running := [machine.name for machine in machines if machine.guardian is not None]:
            if world.heap.now > until_ns:
                raise Violation("a stop is bounded", f"{running} still run")
            world.advance(20 * MS)

    world.context.watch.gave_up.append(saw_end)
    gap_ns = rng.choice((*GAPS_NS, None))  # None: each command waits for the previous one
    for machine in rng.sample(world.voters, len(world.voters)):
        machine.stop_service()
        if gap_ns is None:
            wait_for([machine])
        else:
            world.advance(rng.randrange(gap_ns))
    wait_for(world.voters)
    world.context.watch.gave_up.remove(saw_end)
