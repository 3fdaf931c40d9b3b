"""Faults of a replicated service and its data. The general ones are in `simulation.faults`."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any, Final

from tests.simulation.faults import Fault, cycle_power, wipe
from tests.simulation.services.data import DataDirectory
from tests.simulation.services.server import Server
from watchdog.timing.instant import MS, SECOND

World = Any


def _duration_ns(rng: Random) -> int:
    """On both sides of the runner's timeouts."""
    return int(rng.choice((1, 4, 15, 40)) * rng.uniform(0.5, 1.5) * SECOND)


def _victim(world: World, rng: Random) -> Server:
    return (rng.random() < 0.4 and world.primary) or rng.choice(world.servers)


def _set_for_a_while(name: str, value: object, normal: object, world: World, rng: Random) -> bool:
    server = rng.choice(world.servers)
    setattr(server, name, value)
    server.trace(f"{name} = {value}")
    world.later(_duration_ns(rng), setattr, server, name, normal)
    return True


# --- what can happen to the data of a stopped server


def empty_directory(_: World, server: Server) -> None:
    server.data = DataDirectory()


def unmounted_disk(_: World, server: Server) -> None:
    server.unmounted, server.data = server.unmounted or server.data, DataDirectory()


def restored_directory(world: World, server: Server) -> None:
    server.data = world.backups[server].copy()


def older_files(world: World, server: Server) -> None:
    """The data files are restored from a backup, and the stamp stays."""
    server.data = replace(world.backups[server], stamp=server.data.stamp)


def reinstalled_machine(world: World, server: Server) -> None:
    empty_directory(world, server)
    forget_state(world, server.machine)


def forget_state(world: World, machine: Any) -> None:
    """Only one machine in a round loses the daemon's files: a quorum cannot survive more."""
    if world.amnesiac in (None, machine):
        world.amnesiac, world.may_skip_terms = machine, True
        machine.lose_power()
        wipe(world, machine, world.rng)
        machine.keeper.stored = None


Damage = Callable[[World, Server], None]
DAMAGES: Final = (
    empty_directory,
    unmounted_disk,
    restored_directory,
    older_files,
    reinstalled_machine,
)


def damage(world: World, server: Server, how: Damage) -> None:
    server.kill()
    how(world, server)
    world.damaged.add(server)
    world.checker.heirs.discard(server)
    server.trace(how.__name__)


def _damaged(how: Damage, world: World, rng: Random) -> bool:
    server = _victim(world, rng)
    if rng.random() < 0.3:
        blackout(world, rng)
    elif rng.random() < 0.5 or how is reinstalled_machine:
        cycle_power(world, server.machine, _duration_ns(rng))
    damage(world, server, how)
    return True


# --- processes, power and network


def state_files_lost(world: World, rng: Random) -> bool:
    machine = rng.choice(world.machines)
    cycle_power(world, machine, _duration_ns(rng))
    forget_state(world, machine)
    world.checker.heirs.discard(machine.server)
    machine.server.trace("state files lost")
    return True


def service_killed(world: World, rng: Random) -> bool:
    server = _victim(world, rng)
    was_running = server.process is not None
    server.kill()
    return was_running


def blackout(world: World, rng: Random) -> bool:
    """All machines lose power, and boot in any order."""
    for machine in world.machines:
        cycle_power(world, machine, _duration_ns(rng))
    return True


def _stall(name: str, world: World, rng: Random) -> bool:
    server = _victim(world, rng)
    if (run := server.process) is None or (
        name == "runs_script" and not world.engine.plan.is_redis
    ):
        return False
    setattr(run, name, True)
    server.trace(name)
    world.later(_duration_ns(rng), setattr, run, name, False)
    return True


def rack_outage(world: World, rng: Random) -> bool:
    """Some machines lose power together, and return together."""
    down_ns = _duration_ns(rng)
    for machine in rng.sample(world.machines, max(1, len(world.machines) - rng.choice((1, 1, 2)))):
        cycle_power(world, machine, down_ns)
    return True


def replica_left_behind(world: World, rng: Random) -> bool:
    """A replica is away, and the primary fails at about the time of its return."""
    if (primary := world.primary) is None:
        return False
    server = rng.choice([x for x in world.servers if x is not primary])
    machine, network, away_ns = server.machine, world.network, _duration_ns(rng)
    link = partial(setattr, server, "is_link_broken")
    isolation = partial(network.isolate, machine.index), partial(network.restore, machine.index)
    breakage = [(partial(link, True), partial(link, False))] if world.engine.plan.lag_unit else []
    begin, end = rng.choice((isolation, *breakage, (machine.lose_power, machine.power_on)))
    begin()
    world.later(away_ns, end)
    failure_ns = away_ns + rng.randrange(-SECOND, 2 * SECOND)
    world.later(failure_ns, cycle_power, world, primary.machine, _duration_ns(rng))
    return True


def new_primary_fails(world: World, rng: Random) -> bool:
    """The next server that is promoted loses a process or its power at about that moment."""

    def watch() -> None:
        for machine in world.machines:
            if machine.kernel.permitted_epoch and not machine.server.is_primary:
                outage = partial(cycle_power, world, machine, _duration_ns(rng))
                failure = rng.choice((outage, machine.server.kill, machine.crash_guardian))
                world.later(rng.randrange(3 * SECOND), failure)
                return
        world.later(100 * MS, watch)

    watch()
    return True


def runner_hangs(world: World, rng: Random) -> bool:
    runner = (machine := rng.choice(world.machines)).keeper
    if runner.loop is not None:
        runner.loop.is_frozen = True
        machine.server.trace("runner hangs")
        world.later(_duration_ns(rng), runner.thaw)
    return runner.loop is not None


def service_command(world: World, rng: Random) -> bool:
    runner = rng.choice(world.servers).machine.keeper
    runner.command(rng.choice(("restart", "stop")))
    world.later(_duration_ns(rng), runner.command, "start")
    return runner.link is not None


DAMAGE_FAULTS: Final = {how.__name__.replace("_", " "): partial(_damaged, how) for how in DAMAGES}
NEED_EVIDENCE: Final = "broken link", "slow link", *DAMAGE_FAULTS
"""The faults that only a position or a stamp can reveal."""
SERVICE_FAULTS: Final[dict[str, Fault]] = {
    "broken link": partial(_set_for_a_while, "is_link_broken", True, False),
    "slow link": partial(_set_for_a_while, "is_link_slow", True, False),
    "apply error": partial(_set_for_a_while, "is_apply_broken", True, False),
    "slow apply": partial(_set_for_a_while, "is_apply_slow", True, False),
    "slow agent": partial(_set_for_a_while, "slowness_s", 8.0, 0.0),
    "no clients": partial(_set_for_a_while, "has_clients", False, True),
    **DAMAGE_FAULTS,
    **{
        fault.__name__.replace("_", " "): fault
        for fault in (
            state_files_lost,
            service_killed,
            blackout,
            replica_left_behind,
            new_primary_fails,
            runner_hangs,
            service_command,
        )
    },
}
RACK_OUTAGE: Final = "rack outage"
FURTHER_FAULTS: Final[dict[str, Fault]] = {
    RACK_OUTAGE: rack_outage,
    "server frozen": partial(_stall, "is_frozen"),
    "long script": partial(_stall, "runs_script"),
    "too many clients": partial(_set_for_a_while, "has_too_many_clients", True, False),
    "data disk full": partial(_set_for_a_while, "is_disk_full", True, False),
}
"""The seeds of `draw_service` omit these, so that each keeps its meaning."""
