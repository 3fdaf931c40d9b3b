"""Checks that a cluster fails over and switches over in time while its disks stay slow.

Each limit is the time with fast disks plus a number of syncs (docs/internals/election.md, "Slow
disks").
"""

from collections.abc import Callable
from random import Random
from typing import Any, Final

from tests.simulation.context import Violation
from tests.simulation.machine import Machine
from watchdog.core.events import Command
from watchdog.quorum import Weights
from watchdog.timing.instant import MS, SECOND

World = Any
"""tests.simulation.world.World, which imports this module."""
CHECKER: Final = "progress with slow disks"
SYNC_MAX_NS: Final = 3 * SECOND
STEP_NS: Final = 10 * MS
START_SYNCS: Final = 7
FAILOVER_SYNCS: Final = 3
CONTESTED_SYNCS: Final = 5
"""For a failover in which several nodes can become candidates without each other's vote."""
SWITCHOVER_SYNCS: Final = 2
"""All of them precede the release of the VIP."""


def slow_down(machines: list[Machine], rng: Random, sync_ns: int) -> None:
    """Make each sync on some or all of `machines` take `sync_ns`, or a random time up to it."""
    count = rng.choice((len(machines), rng.randint(1, len(machines))))
    for machine in rng.sample(machines, count):
        machine.disk.sync_range_ns = rng.choice((MS, sync_ns, sync_ns)), sync_ns


def moves_with_slow_disks(world: World) -> None:
    """The cluster starts, switches over and fails over twice, and its disks never recover."""
    rng, timing = world.rng, world.mix.timing
    sync_ns = rng.choice((100 * MS, 250 * MS, SECOND, SYNC_MAX_NS, SYNC_MAX_NS))
    slow_down(world.voters, rng, sync_ns)
    for machine in world.voters:
        machine.hook_lengths = (0.3,)  # after a failed hook, the successor waits for the promises
    started_ns = 5 * SECOND + 2 * timing.promise_ns + _election_ns(world) + START_SYNCS * sync_ns
    _wait(world, "a coordinator after the start", lambda: world.holder, started_ns)
    for _ in range(2):
        _expect_steady(world, 2 * sync_ns)
        _switch_over(world, sync_ns)
        _expect_steady(world, rng.randrange(2 * sync_ns))
        _fail_over(world, sync_ns)


def _election_ns(world: World) -> int:
    """The time from the end of the last promise to the VIP, with fast disks and a split vote."""
    timing = world.mix.timing
    waits_ns = timing.window_ns + len(world.voters) * timing.slot_ns + timing.retry_max_ns
    return waits_ns + timing.vote_wait_ns + timing.probe_ns + 200 * MS


def _wait(world: World, what: str, is_done: Callable[[], object], limit_ns: int) -> None:
    until_ns = world.heap.now + limit_ns
    while not is_done():
        if world.heap.now > until_ns:
            disks = {m.name: m.disk.sync_range_ns for m in world.voters}
            raise Violation(CHECKER, f"no {what} within {limit_ns // MS} ms; syncs in ns: {disks}")
        world.advance(STEP_NS)


def _expect_steady(world: World, extra_ns: int) -> None:
    """The VIP stays where it is, for long enough that a restarted node becomes eligible."""
    holder, escalations = world.holder, world.context.escalations
    world.advance(2 * world.mix.timing.promise_ns + 6 * SECOND + extra_ns)
    if world.holder is not holder or world.context.escalations != escalations:
        raise Violation(CHECKER, f"{holder.name} has lost the VIP without a fault")


def _members(world: World) -> dict[str, Any]:
    return {member.name: member for member in world.file.members}


def _switch_over(world: World, sync_ns: int) -> None:
    holder, timing = world.holder, world.mix.timing
    others = [m for m in world.voters if m is not holder and not _members(world)[m.name].witness]
    target = world.rng.choice(others)
    world.rng.choice(world.voters).command(Command.SWITCHOVER, target.name)
    stored_ns = 100 * MS + timing.deesc_ns + SWITCHOVER_SYNCS * sync_ns
    _wait(world, f"release by {holder.name}", lambda: world.holder is not holder, stored_ns)
    epoch_ns = sync_ns if world.file.has_hook else 0  # it is not stored in advance then
    outage_ns = 100 * MS + timing.deesc_ns + epoch_ns
    _wait(world, f"switchover to {target.name}", lambda: world.holder is target, outage_ns)


def _fail_over(world: World, sync_ns: int) -> None:
    holder, members = world.holder, _members(world)
    weights = Weights({name: member.weight for name, member in members.items()})
    survivors = {name for name in members if name != holder.name}
    if not weights.has_quorum(survivors):
        return
    is_contested = any(weights.has_quorum(survivors - {name}) for name in survivors)
    syncs = CONTESTED_SYNCS if is_contested else FAILOVER_SYNCS
    holder.lose_power()
    limit_ns = world.mix.timing.promise_ns + _election_ns(world) + syncs * sync_ns
    _wait(world, f"failover from {holder.name}", lambda: world.holder, limit_ns)
    holder.power_on()
