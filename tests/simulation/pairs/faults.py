"""The faults and operator actions that only a pair has."""

from itertools import permutations
from random import Random
from typing import Any, Final

from tests.simulation.faults import FAULTS, cycle_power
from tests.simulation.pairs import mix
from tests.simulation.pairs.machine import PairMachine
from tests.simulation.victims import down_ns, holder_or_any
from watchdog.child.packets import ASK_ECHO, ASK_NEIGHBOUR
from watchdog.core.events import Command
from watchdog.timing.instant import MS, SECOND

World = Any
"""tests.simulation.pairs.world.PairWorld, which imports this module."""
POLL_NS: Final = 20 * MS


def peer_of(world: World, machine: PairMachine) -> PairMachine | None:
    """The other voter, if `machine` runs and counts itself as one of two."""
    name = machine.node and machine.node.node._parts.roster.pair_peer
    return world.machines[machine.node._peers[name]] if name else None


def operator_takes_over(world: World, rng: Random) -> bool:
    """The operator finds one node off or suspended, and keeps it so until the command returns.

    The node then comes back, usually without a connection to its peer.
    """
    survivor = rng.choice(world.voters)
    lost = peer_of(world, survivor)
    if lost is None or not survivor.mode_in_effect or any(m.is_kept_down for m in world.machines):
        return False
    if rng.random() < 0.5:
        lost.lose_power()
    else:
        lost.suspend()
    lost.is_kept_down = True
    world.network.isolate(lost.index)
    late_ns = int(rng.uniform(1.0, 2.5) * world.slowest.promise_ns) + SECOND
    world.heap.after(late_ns, _give_command, world, survivor, lost, rng.random() < 0.3)
    return True


def _give_command(world: World, survivor: PairMachine, lost: PairMachine, reconnect: bool) -> None:
    node = survivor.node
    # Without a mode, the command would remove the peer's vote permanently.
    if node is not None and not node.frozen and survivor.mode_in_effect:
        survivor.continue_without(lost.name)

    def wait_for_reply() -> None:
        if node is not None and node.alive and node.node._operator_takeover._request is not None:
            world.heap.after(POLL_NS, wait_for_reply)
            return
        lost.is_kept_down = False
        if reconnect:
            world.network.restore(lost.index)
        lost.resume()
        lost.power_on()

    wait_for_reply()


def mode_changed(world: World, rng: Random) -> bool:
    """The files get another mode, one after the other. Often the second one is late."""
    mode = rng.choice(("", world.mix.two_node, *mix.MODES))
    first, *others = rng.sample(world.voters, len(world.voters))
    first.reload_mode(mode)
    for machine in others:
        world.later(int(rng.expovariate(1 / SECOND)), machine.reload_mode, mode)
    return True


def handover_then_cut(world: World, rng: Random) -> bool:
    """A switchover or a stop is interrupted by a partition, a crash or a loss of power."""
    holder = holder_or_any(world, rng)
    if rng.random() < 0.7:
        holder.command(Command.SWITCHOVER)
    else:
        holder.stop_service()
        world.later(SECOND + down_ns(rng), holder.start_service)
    late_ns, hit = int(rng.expovariate(1 / (30 * MS))), rng.choice(world.voters)
    world.later(late_ns, lambda: world.network.isolate(hit.index, into=rng.random() < 0.7))
    if rng.random() < 0.3:
        world.later(late_ns, hit.kill_node)
    elif rng.random() < 0.4:
        world.later(late_ns, cycle_power, world, hit, down_ns(rng))
    return True


def boots_alone(world: World, rng: Random) -> bool:
    """A machine, often the holder, boots again and does not reach its peer."""
    machine = holder_or_any(world, rng)
    world.network.isolate(machine.index)
    cycle_power(world, machine, down_ns(rng))
    return True


def holder_falls_silent(world: World, rng: Random) -> bool:
    """The holder loses its power or its network, for long enough to be replaced."""
    holder = holder_or_any(world, rng)
    away_ns = int(rng.uniform(1, 5) * world.slowest.promise_ns) + rng.randrange(4 * SECOND)
    if rng.random() < 0.3:
        cycle_power(world, holder, away_ns)
    else:
        world.network.isolate(holder.index)
        world.later(away_ns, world.network.restore, holder.index)
    return True


def firewall(world: World, rng: Random) -> bool:
    """No message passes between the nodes, but ARP does. This also plugs in isolated machines."""
    indexes = [machine.index for machine in world.machines]
    for index in indexes:
        world.network.restore(index)
    world.network.cut(list(permutations(indexes, 2)))
    world.later(int(rng.expovariate(1 / (15 * SECOND))), world.network.restore, indexes[0])
    return True


def gateway_down(world: World, rng: Random) -> bool:
    """The gateway answers no request, or only one kind."""
    network, both = world.network, {ASK_ECHO, ASK_NEIGHBOUR}
    network.gateway_answers = set(rng.sample(sorted(both), rng.randrange(2)))
    world.later(int(rng.expovariate(1 / (4 * SECOND))), setattr, network, "gateway_answers", both)
    return True


PAIR_FAULTS: Final = FAULTS | {
    mix.OPERATOR: operator_takes_over,
    mix.MODE_CHANGED: mode_changed,
    mix.HANDOVER_CUT: handover_then_cut,
    mix.BOOTS_ALONE: boots_alone,
    mix.HOLDER_SILENT: holder_falls_silent,
    mix.FIREWALL: firewall,
    mix.GATEWAY_DOWN: gateway_down,
}
