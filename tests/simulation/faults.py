"""Faults of machines, disks and clocks. See also `cuts` and `operator_faults`.

Each fault is a function (world, rng) that returns whether it could happen. `FAULTS` has its name. A
fault ends by itself, or by `World.heal`. Half of them hit the holder of the VIP.
"""

from collections.abc import Callable
from random import Random
from typing import Any, Final

from tests.simulation import cluster_stop, cuts, members, operator_faults
from tests.simulation.clocks import slewed_ppm
from tests.simulation.machine import Machine
from tests.simulation.mix import KINDS
from tests.simulation.victims import (
    FREEZE_MAX_NS,
    down_ns,
    freeze_ns,
    holder_or_any,
    victim,
)
from watchdog.core.events import Command
from watchdog.system import slot_format
from watchdog.timing.instant import MS, SECOND

World = Any
"""tests.simulation.world.World, which imports this module."""
Fault = Callable[[World, Random], bool]


# --- processes and power


def node_crash(world: World, rng: Random) -> bool:
    """SIGKILL the node process."""
    machine = victim(world, rng)
    machine.kill_node()
    return True


def guardian_crash(world: World, rng: Random) -> bool:
    """SIGKILL the guardian."""
    victim(world, rng).crash_guardian()
    return True


def both_crash(world: World, rng: Random) -> bool:
    """SIGKILL both at once."""
    machine = victim(world, rng)
    machine.kill_node()
    machine.crash_guardian()
    return True


def cycle_power(world: World, machine: Machine, down: int) -> None:
    """Switch the machine off, and on again after `down` ns."""
    machine.lose_power()
    world.later(down, machine.power_on)


def power_loss(world: World, rng: Random) -> bool:
    """A machine loses its power for a while."""
    cycle_power(world, victim(world, rng), down_ns(rng))
    return True


def node_freeze(world: World, rng: Random) -> bool:
    """SIGSTOP the node process."""
    machine = victim(world, rng)
    if machine.node is not None:
        machine.node.freeze(freeze_ns(world, rng))
    return machine.node is not None


def guardian_freeze(world: World, rng: Random) -> bool:
    """SIGSTOP the guardian."""
    machine = victim(world, rng)
    if machine.guardian is not None:
        machine.guardian.freeze(freeze_ns(world, rng))
    return machine.guardian is not None


def freeze_both(world: World, rng: Random) -> bool:
    """Freeze all of user space except the sentinel. The kernel keeps running."""
    machine = victim(world, rng)
    duration = freeze_ns(world, rng)
    if machine.guardian is not None:
        machine.guardian.freeze(duration)
    if machine.node is not None:
        machine.node.freeze(duration)
    return machine.guardian is not None


def freeze_everything(world: World, rng: Random) -> bool:
    """All processes of a node stop, its sentinel too. Only the gate is left."""
    machine = victim(world, rng)
    if not machine.kernel.has_gate or machine.guardian is None:
        return False
    duration = freeze_ns(world, rng)
    for process in (machine.guardian, machine.node, machine.sentinel):
        if process is not None:
            process.freeze(duration)
    return True


def sentinel_crash(world: World, rng: Random) -> bool:
    """SIGKILL the sentinel. With a gate, its guardian may be frozen, or be killed too."""
    machine = victim(world, rng)
    is_alone = machine.guardian is None or machine.guardian.frozen
    if machine.sentinel is None or (is_alone and not machine.kernel.has_gate):
        return False
    machine.crash_sentinel()
    if machine.kernel.has_gate and rng.random() < 0.3:
        machine.crash_guardian()
    return True


def rules_flushed(world: World, rng: Random) -> bool:
    """`nft flush ruleset` removes the gate. Guardian and sentinel run and can make it again."""
    machine = victim(world, rng)
    guards = (machine.guardian, machine.sentinel)
    if not machine.kernel.has_gate or any(g is None or g.frozen for g in guards):
        return False
    machine.kernel.flush_rules()
    world.context.watch.tell(world.context.watch.held, machine)
    return True


def rules_reloaded(world: World, rng: Random) -> bool:
    """Another program keeps reloading thousands of rules, which delays every call."""
    machine = victim(world, rng)
    machine.is_nft_busy = True
    world.later(int(rng.expovariate(1 / (4 * SECOND))), setattr, machine, "is_nft_busy", False)
    return bool(machine.is_gated)


def vip_removed(world: World, rng: Random) -> bool:
    """An operator removes the VIP from its holder."""
    machine = holder_or_any(world, rng)
    was_here = machine.kernel.has_vip
    machine.kernel.remove_vip()
    return bool(was_here)


def freeze_at_act(world: World, rng: Random) -> bool:
    """SIGSTOP the guardian exactly between its decision to escalate and the action.

    This needs a gate: without one, an address that is added so late stays until the next check.
    """
    machine = rng.choice(world.voters)
    if machine.guardian is None or not machine.is_gated:
        return False
    machine.guardian.freeze_at_act = freeze_ns(world, rng)
    return True


def freeze_and_cut(world: World, rng: Random) -> bool:
    """Stop the guardian, then its node, then the network. Old grants wait for the guardian."""
    machine = holder_or_any(world, rng)
    if machine.guardian is None or machine.node is None:
        return False
    promise = world.mix.timing.promise_ns
    duration = int(rng.uniform(0.2, 0.7) * promise)
    machine.guardian.freeze(duration)
    world.later(rng.randrange(duration), machine.node.freeze, min(4 * promise, FREEZE_MAX_NS))
    if rng.random() < 0.7:
        world.later(duration, world.network.isolate, machine.index)
    return True


def freeze_while_resigning(world: World, rng: Random) -> bool:
    """Stop the guardian at the moment when its node resigns."""
    machine = holder_or_any(world, rng)
    if machine.guardian is None:
        return False
    target = rng.choice([None, *(m.name for m in world.voters)])
    machine.command(Command.SWITCHOVER, target)
    duration = int(rng.uniform(0.05, 0.6) * world.mix.timing.promise_ns)
    world.later(rng.randrange(3 * MS), machine.guardian.freeze, duration)
    return True


# --- state


def wipe(world: World, machine: Machine, rng: Random) -> None:
    """Replace the disk while the machine is off. Often the guardian's file is lost too."""
    world.context.watch.tell(world.context.watch.state_gone, machine, "lost")
    machine.disk.node_file.wipe()
    machine.work = None
    if rng.random() < 2 / 3:
        machine.disk.guardian_file.wipe()


def state_lost(world: World, rng: Random) -> bool:
    """A machine loses its power, and starts again with an empty disk."""
    machine = victim(world, rng)
    cycle_power(world, machine, down_ns(rng))
    wipe(world, machine, rng)
    return True


def old_copy(world: World, rng: Random) -> bool:
    """An operator puts an older copy of the state back."""
    machine = victim(world, rng)
    file = machine.disk.node_file
    if not file.history:
        return False
    cycle_power(world, machine, down_ns(rng))
    world.context.watch.tell(world.context.watch.state_gone, machine, "old copy")
    file.data = rng.choice(file.history)
    return True


def state_corrupt(world: World, rng: Random) -> bool:
    """One slot or both are damaged."""
    machine = victim(world, rng)
    cycle_power(world, machine, down_ns(rng))
    world.context.watch.tell(world.context.watch.state_gone, machine, "corrupt")
    for slot in rng.choice(((0,), (1,), (0, 1))):
        machine.disk.node_file.flip(rng, slot_format.offset(slot), 160)
        if rng.random() < 0.3:
            machine.disk.guardian_file.flip(rng, slot_format.offset(slot), 120)
    return True


def majority_wiped(world: World, rng: Random) -> bool:
    """Within 0.4 s most machines lose their disks, and the holder is cut off."""
    voters: list[Machine] = world.voters
    holder = holder_or_any(world, rng)
    others = [m for m in voters if m is not holder]
    chosen = others if rng.random() < 0.7 else rng.sample(voters, len(voters) // 2 + 1)
    for machine in chosen:
        world.later(rng.randrange(400 * MS), _wipe_now, world, machine, rng)
    if rng.random() < 0.7:
        world.network.isolate(holder.index)
    return True


def _wipe_now(world: World, machine: Machine, rng: Random) -> None:
    cycle_power(world, machine, rng.randrange(50 * MS, 400 * MS))
    wipe(world, machine, rng)


def fsync_delay(world: World, rng: Random) -> bool:
    """A disk needs 50 ms to 2 s for each sync."""
    machine = victim(world, rng)
    machine.disk.is_slow = True
    world.later(int(rng.expovariate(1 / (8 * SECOND))), setattr, machine.disk, "is_slow", False)
    return True


def fsync_error(world: World, rng: Random) -> bool:
    """Each sync of a disk fails."""
    machine = victim(world, rng)
    machine.disk.fails = True
    world.later(int(rng.expovariate(1 / (4 * SECOND))), setattr, machine.disk, "fails", False)
    return True


# --- clocks


def switchover_in_trouble(world: World, rng: Random) -> bool:
    """An operator orders a switchover, and while the holder prepares it something else happens."""
    holder, late_ns = holder_or_any(world, rng), rng.randrange(SECOND)
    target = rng.choice([machine for machine in world.voters if machine is not holder])
    holder.command(Command.SWITCHOVER, target.name)
    what = rng.randrange(5)
    if what == 0:
        world.later(late_ns, lambda: holder.node and holder.node.freeze(freeze_ns(world, rng)))
    elif what == 1:
        world.later(late_ns, world.network.isolate, holder.index)
        world.later(late_ns + freeze_ns(world, rng), world.network.restore, holder.index)
    elif what == 2:
        world.later(late_ns, cycle_power, world, target, down_ns(rng))
    elif what == 3:
        world.later(late_ns, rng.choice(world.voters).command, Command.SWITCHOVER)
    else:
        world.later(late_ns, holder.stop_service)
        world.later(late_ns + SECOND + down_ns(rng), holder.start_service)
    return True


def wall_stepped(world: World, rng: Random) -> bool:
    """A wall clock is set wrong. The next process reads it."""
    machine = rng.choice(world.voters)
    world.context.wall_offsets_ms[machine.index] = rng.randint(-15_000, 15_000)
    return True


def clock_drift(world: World, rng: Random) -> bool:
    """Both clocks change their rates within rho. BOOTTIME may be slewed by 1/12 for a while."""
    machine = victim(world, rng)
    if machine.kernel.suspended:
        return False
    rates = [rng.choice((-10_000, 10_000, rng.randint(-10_000, 10_000))) for _ in range(2)]
    if rng.random() < 0.3:
        rates[0] = slewed_ppm(rates[1], rng.choice((-1, 1)))
    machine.clock.set_rates(world.heap.now, *rates)
    return True


def suspend(world: World, rng: Random) -> bool:
    """Suspend to RAM: the RAW clock stops, BOOTTIME does not."""
    machine = victim(world, rng)
    if not machine.power or machine.kernel.suspended:
        return False
    machine.suspend()
    world.network.isolate(machine.index)
    world.later(freeze_ns(world, rng), _resume, world, machine)
    return True


def _resume(world: World, machine: Machine) -> None:
    if machine.kernel.suspended:
        world.network.restore(machine.index)
        machine.resume()


_ALL: Final[tuple[Fault, ...]] = (
    node_crash,
    guardian_crash,
    both_crash,
    power_loss,
    node_freeze,
    guardian_freeze,
    freeze_both,
    freeze_everything,
    sentinel_crash,
    rules_flushed,
    rules_reloaded,
    vip_removed,
    freeze_at_act,
    freeze_and_cut,
    freeze_while_resigning,
    state_lost,
    old_copy,
    state_corrupt,
    majority_wiped,
    cuts.loss,
    cuts.long_loss,
    cuts.tcp_stalled,
    cuts.udp_blocked,
    cuts.duplication,
    cuts.reordering,
    cuts.delay,
    cuts.late_grants,
    cuts.one_way,
    cuts.symmetric,
    cuts.bridge,
    cuts.ring,
    cuts.random_cuts,
    wall_stepped,
    operator_faults.membership_edit,
    operator_faults.timing_growing,
    operator_faults.timing_shrinking,
    fsync_delay,
    fsync_error,
    clock_drift,
    suspend,
    operator_faults.health_flap,
    operator_faults.verdicts,
    operator_faults.vetoes,
    operator_faults.priority_lowered,
    operator_faults.lifecheck_gone,
    operator_faults.service_dies,
    operator_faults.uplink_down,
    cuts.hangs_on_one,
    operator_faults.switchover,
    operator_faults.resigns,
    operator_faults.stop,
    operator_faults.escalation_fails,
    operator_faults.vip_links_down,
    operator_faults.stranger_comes,
    operator_faults.service_moves,
    operator_faults.drained,
    operator_faults.paused,
    operator_faults.switchover_planned,
    operator_faults.keeper_gone,
    switchover_in_trouble,
    members.change_ordered,
    cluster_stop.stop_all,
)
FAULTS: Final[dict[str, Fault]] = dict(zip(KINDS, _ALL, strict=True))
