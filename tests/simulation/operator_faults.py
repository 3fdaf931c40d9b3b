"""Random lifecheck verdicts, operator commands and configuration changes.

These are not failures, but any of them can happen while a fault is active.
"""

from dataclasses import replace
from random import Random
from typing import Any, Final

from tests.simulation import cuts
from tests.simulation.machine import Machine
from tests.simulation.mix import PROFILES, timing_of
from tests.simulation.victims import down_ns, holder_or_any, victim
from watchdog.core import maintenance
from watchdog.core.events import Command, VipLinksChanged
from watchdog.core.health.eligibility import USABLE
from watchdog.timing.instant import MS, SECOND

World = Any
"""tests.simulation.world.World, which imports this module."""

WORK_MAX_MS: Final = 30_000
"""The maximum duration of a maintenance command."""

# --- lifecheck, uplink, operators


def health_flap(world: World, rng: Random) -> bool:
    """A lifecheck reports its own node dead, and later alive."""
    machine = victim(world, rng)
    machine.lifecheck.set_health(healthy=False)
    late = int(rng.expovariate(1 / (4 * SECOND)))
    world.later(late, lambda: machine.lifecheck.set_health(healthy=True))
    return True


def verdicts(world: World, rng: Random) -> bool:
    """Lifechecks report members dead: the holder, or all but themselves."""
    voters: list[Machine] = world.voters
    holder = holder_or_any(world, rng)
    only_holder = rng.random() < 0.6
    for machine in voters:
        if rng.random() < 0.8:
            dead = [holder] if only_holder else [m for m in voters if m is not machine]
            machine.lifecheck.set_dead(frozenset(m.name for m in dead if m is not machine))
            late = int(rng.expovariate(1 / (5 * SECOND)))
            world.later(late, machine.lifecheck.set_dead, frozenset())
    return True


def vetoes(world: World, rng: Random) -> bool:
    """Ping targets are silent: for the holder, or for most members at once."""
    holder, only_holder = holder_or_any(world, rng), rng.random() < 0.5
    for machine in world.voters:
        if machine is holder or (not only_holder and rng.random() < 0.7):
            _stand(world, machine, rng, machine.lifecheck.handicap, "targets are silent")
    return True


def service_moves(world: World, rng: Random) -> bool:
    """The service that the VIP follows moves. In between it runs on no node, or on two."""
    voters: list[Machine] = world.voters
    at_ns = 0
    for _ in range(rng.randint(1, 3)):
        place = rng.choice([*voters, None])
        for machine in voters:
            elsewhere = "" if machine is place else "the service is elsewhere"
            late_ns = at_ns + int(rng.expovariate(1 / SECOND))
            world.later(late_ns, machine.lifecheck.set_place, elsewhere)
        at_ns += int(rng.expovariate(1 / (3 * SECOND)))
    for machine in voters:
        world.later(at_ns + 3 * SECOND, machine.lifecheck.set_place, "")
    return True


def priority_lowered(world: World, rng: Random) -> bool:
    """A failing check lowers a priority."""
    machine = victim(world, rng)
    _stand(world, machine, rng, rng.choice((5, 15, 100)), machine.lifecheck.veto)
    return True


def _stand(world: World, machine: Machine, rng: Random, handicap: int, veto: str) -> None:
    machine.lifecheck.set_standing(handicap, veto)
    late = int(rng.expovariate(1 / (4 * SECOND)))
    world.later(late, machine.lifecheck.set_standing, 0, "")


def lifecheck_gone(world: World, rng: Random) -> bool:
    """A lifecheck process dies. It is back at once, or after a while."""
    machine = victim(world, rng)
    machine.lifecheck.stop()
    world.later(int(rng.expovariate(1 / (2 * SECOND))), machine.lifecheck.start)
    return True


def keeper_gone(world: World, rng: Random) -> bool:
    """A keeper dies. It is back at once, or after a while."""
    machine = victim(world, rng)
    if not machine.file.has_keeper:
        return False
    machine.keeper.stop()
    world.later(int(rng.expovariate(1 / SECOND)), machine.keeper.start)
    return True


def service_dies(world: World, rng: Random) -> bool:
    """The service that the escalation hook started has ended. Or an old report of this is late."""
    machine = holder_or_any(world, rng)
    if machine.node is None:
        return False
    epoch = int(machine.node.node.status()["epoch"])
    machine.lifecheck.service_died(max(1, epoch - (rng.random() < 0.2)))
    world.escalation_failed = True
    return True


def uplink_down(world: World, rng: Random) -> bool:
    """The interface of the cluster network loses its carrier."""
    machine = victim(world, rng)
    cuts.uplink_lost(world, machine, int(rng.choice((0.01, 0.3, 1, 3)) * rng.uniform(5e8, 15e8)))
    return True


def vip_links_down(world: World, rng: Random) -> bool:
    """The interface of the VIP loses its carrier or is removed: the holder's, or those of most."""
    holder, only_holder = holder_or_any(world, rng), rng.random() < 0.5
    for machine in world.voters:
        if machine is holder or (not only_holder and rng.random() < 0.7):
            link = VipLinksChanged(1, is_missing=rng.random() < 0.2, why="simulated")
            world.later(rng.randrange(2 * SECOND), machine.set_vip_link, link)
            late = 2 * SECOND + int(rng.expovariate(1 / (4 * SECOND)))
            world.later(late, machine.set_vip_link, USABLE)
    world.escalation_failed = True
    return True


def stranger_comes(world: World, rng: Random) -> bool:
    """One or two machines outside of the cluster answer for the VIP for a while."""
    stranger = bytes((6, 0, 0, 0, 0, rng.randrange(2))) + bytes(16)
    strangers: list[bytes] = world.context.strangers
    if stranger in strangers:
        return False
    strangers.append(stranger)
    world.later(int(rng.expovariate(1 / (15 * SECOND))), strangers.remove, stranger)
    return True


def switchover(world: World, rng: Random) -> bool:
    """An operator names the next coordinator, on any node."""
    target = rng.choice(world.voters).name
    rng.choice(world.voters).command(Command.SWITCHOVER, target)
    return True


def resigns(world: World, rng: Random) -> bool:
    """An operator requests a switchover to the best node."""
    rng.choice(world.voters).command(Command.SWITCHOVER)
    return True


def _span_ms(rng: Random) -> int:
    return min(WORK_MAX_MS, 1_000 + int(rng.expovariate(1 / 10_000)))


def drained(world: World, rng: Random) -> bool:
    """An operator drains a node, often the holder, from any node, or ends this early."""
    machine, typed_on = victim(world, rng), rng.choice(world.voters)
    typed_on.plan_work(maintenance.DRAIN, machine.name, _span_ms(rng))
    if rng.random() < 0.3:
        late, place = int(rng.expovariate(1 / (5 * SECOND))), rng.choice(world.voters)
        world.later(late, place.plan_work, maintenance.DRAIN, machine.name, 0)
    return True


def paused(world: World, rng: Random) -> bool:
    """An operator pauses the cluster, and sometimes a second one does so at the same time."""
    for machine in rng.sample(world.voters, rng.choice((1, 1, 2))):
        machine.plan_work(maintenance.PAUSE, None, _span_ms(rng))
    if rng.random() < 0.3:
        late, place = int(rng.expovariate(1 / (5 * SECOND))), rng.choice(world.voters)
        world.later(late, place.plan_work, maintenance.PAUSE, None, 0)
    return True


def switchover_planned(world: World, rng: Random) -> bool:
    """An operator plans a switchover, to a named node or to the best one."""
    target = rng.choice((None, rng.choice(world.voters).name))
    rng.choice(world.voters).plan_work(maintenance.SWITCHOVER, target, _span_ms(rng))
    return True


def stop(world: World, rng: Random) -> bool:
    """An operator stops the service and starts it again."""
    machine = victim(world, rng)
    machine.stop_service()
    world.later(SECOND + down_ns(rng), machine.start_service)
    return True


def escalation_fails(world: World, rng: Random) -> bool:
    """The next escalation hooks fail or hang, or the VIP cannot be added."""
    machine = victim(world, rng)
    machine.hook_fails = rng.randint(1, 2)
    world.escalation_failed = True
    return True


# --- changes of configuration


def membership_edit(world: World, rng: Random) -> bool:
    """A change from 3 to 5 nodes: one more node restarts with the new file and accepts it."""
    if world.is_edited or not world.mix.spare:
        return False
    for machine in world.machines[world.mix.size :]:
        machine.file = world.edited
        machine.power_on()
    machine = rng.choice(world.machines[: world.mix.size])
    machine.file = world.edited
    machine.accept_membership = rng.random() < 0.8
    machine.stop_service()
    world.later(rng.randrange(SECOND, 2 * SECOND), machine.start_service)
    return True


def _roll_timing(world: World, rng: Random, *, growing: bool) -> bool:
    """Restart node by node with another timing: the holder first, last, or at any place.

    Often this stops half way. Then the timings differ until all is healed.
    """
    now_ns = world.file.timing.hard_ns
    rows = [(timing_of(profile, has_hook=hook), hook) for profile, hook, _ in PROFILES]
    fit = [row for row in rows if (row[0].hard_ns > now_ns if growing else row[0].hard_ns < now_ns)]
    if not fit:
        return False
    # A fast profile has more steps a second, and its other half of the run is as long: it is rare.
    timing, has_hook = rng.choices(fit, [timing.beacon_ns for timing, _ in fit])[0]
    voters = sorted(world.voters, key=lambda m: rng.random())
    order = rng.choice((-1, 0, 1))
    voters.sort(key=lambda m: order * m.is_on)
    if rng.random() < 0.5:
        voters = voters[: rng.randrange(1, len(voters) + 1)]
    world.file = replace(world.file, timing=timing, has_hook=has_hook)
    world.edited = replace(world.edited, timing=timing, has_hook=has_hook)
    world.slowest = max(world.slowest, timing, key=lambda one: one.promise_ns)
    step = rng.randrange(SECOND, SECOND + 3 * timing.promise_ns)
    for number, machine in enumerate(voters):
        world.later(number * step, _restart_with, world, machine)
    return True


def _restart_with(world: World, machine: Machine) -> None:
    file = replace(world.file, members=machine.file.members)
    if machine.file != file:
        machine.file = file
        machine.stop_service()
        world.later(900 * MS, machine.start_service)


def timing_growing(world: World, rng: Random) -> bool:
    """`hard` and `promise` grow: a slower profile, or a new de-escalation hook."""
    return _roll_timing(world, rng, growing=True)


def timing_shrinking(world: World, rng: Random) -> bool:
    """`hard` and `promise` shrink: a faster profile, or no de-escalation hook any more."""
    return _roll_timing(world, rng, growing=False)
