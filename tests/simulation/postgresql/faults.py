"""Faults of PostgreSQL and of the keeper. The general ones are in `tests.simulation.faults`."""

from random import Random
from typing import Any, Final

from tests.simulation.faults import Fault, cycle_power
from tests.simulation.postgresql.server import FULL_SPEED, WRITE_MAX, PostgresServer
from tests.simulation.victims import down_ns, holder_or_any, victim
from watchdog.core.maintenance import PAUSE
from watchdog.resources.postgresql.rules.server import KeeperRecord
from watchdog.timing.instant import MS, SECOND

World = Any
HOUR_NS: Final = 3600 * SECOND


def _duration_ns(rng: Random) -> int:
    """On both sides of the keeper's timeouts."""
    return int(rng.choice((1, 4, 12, 40)) * rng.uniform(0.5, 1.5) * SECOND)


def _set_for_a_while(world: World, rng: Random, name: str, value: object, normal: object) -> bool:
    server = rng.choice(world.servers)
    setattr(server, name, value)
    server.trace(f"{name} = {value}")
    world.later(_duration_ns(rng), setattr, server, name, normal)
    return True


def _standby(world: World, rng: Random) -> PostgresServer | None:
    found = [one for one in world.servers if one.accepts_connections and one.instance.in_recovery]
    return rng.choice(found) if found else None


def server_killed(world: World, rng: Random) -> bool:
    """SIGKILL all processes of a server."""
    server = victim(world, rng).postgres
    was_running = server.instance is not None
    server.kill()
    return was_running


def backend_crash(world: World, rng: Random) -> bool:
    """A server goes through crash recovery under the same postmaster."""
    server = victim(world, rng).postgres
    server.signal_postmaster(server.crash_backend)
    return server.instance is not None


def server_stopped(world: World, rng: Random) -> bool:
    """An operator runs `pg_ctl stop`."""
    server = victim(world, rng).postgres
    server.signal_postmaster(server.shut_down)
    return server.instance is not None


def postmaster_hangs(world: World, rng: Random) -> bool:
    """SIGSTOP a postmaster."""
    server = victim(world, rng).postgres
    if server.instance is not None:
        server.instance.is_hung = True
        server.trace("postmaster hangs")
        world.later(_duration_ns(rng), server.continue_postmaster)
    return server.instance is not None


def slow_replay(world: World, rng: Random) -> bool:
    """A standby replays more slowly than the primary writes."""
    return _set_for_a_while(
        world, rng, "replay_speed", WRITE_MAX // rng.choice((4, 32)), FULL_SPEED
    )


def overload(world: World, rng: Random) -> bool:
    """Each standby falls behind, in replay or in receiving. Often an outage follows."""
    duration_ns = rng.randrange(2 * SECOND, 20 * SECOND)
    effects = (("replay_speed", WRITE_MAX // 16, FULL_SPEED), ("is_cut_off", True, False))
    for server in world.servers:
        name, value, normal = rng.choice(effects)
        setattr(server, name, value)
        server.trace(f"{name} = {value}")
        world.later(2 * duration_ns, setattr, server, name, normal)
    if rng.random() < 0.5:
        world.later(duration_ns, rack_outage, world, rng)
    return True


def slow_server(world: World, rng: Random) -> bool:
    """Starts, shutdowns and promotions take long, some longer than their timeouts."""
    return _set_for_a_while(world, rng, "slowness_ns", _duration_ns(rng) * 5 // 4, 0)


def data_disk_hangs(world: World, rng: Random) -> bool:
    """A server completes no write."""
    return _set_for_a_while(world, rng, "is_disk_hung", True, False)


def slow_data_disk(world: World, rng: Random) -> bool:
    """Each sync of a server takes up to 3 s."""
    return _set_for_a_while(world, rng, "sync_ns", rng.randrange(3 * SECOND), 0)


def checkpointer_busy(world: World, rng: Random) -> bool:
    """A change of the standby list has no effect for a while."""
    running = [server for server in world.servers if server.instance is not None]
    for server in running:
        server.occupy_checkpointer(_duration_ns(rng))
    return bool(running)


def replication_cut(world: World, rng: Random) -> bool:
    """A standby stops receiving WAL."""
    return _set_for_a_while(world, rng, "is_cut_off", True, False)


def clients_idle(world: World, rng: Random) -> bool:
    """A server gets no writes."""
    return _set_for_a_while(world, rng, "has_clients", False, True)


def long_query(world: World, rng: Random) -> bool:
    """A query blocks replay. Healing does not end it."""
    if server := _standby(world, rng):
        server.instance.query_until_ns = world.heap.now + rng.choice((_duration_ns(rng), HOUR_NS))
        server.trace("a query blocks replay")
    return server is not None


def replay_paused(world: World, rng: Random) -> bool:
    """`pg_wal_replay_pause()`. Healing does not resume it."""
    if server := _standby(world, rng):
        server.instance.is_paused = True
        server.trace("replay paused")
    return server is not None


def keeper_hangs(world: World, rng: Random) -> bool:
    """SIGSTOP a keeper."""
    keeper = victim(world, rng).keeper
    if keeper.loop is not None:
        keeper.loop.is_frozen = True
        keeper.loop.machine.postgres.trace("keeper hangs")
        world.later(_duration_ns(rng), keeper.thaw)
    return keeper.loop is not None


def daemon_freezes(world: World, rng: Random) -> bool:
    """Guardian, sentinel, node process and keeper stop. Only the gate is left."""
    machine = victim(world, rng)
    if not machine.kernel.has_gate or machine.guardian is None:
        return False
    machine.freeze_daemon(_duration_ns(rng))
    return True


def rack_outage(world: World, rng: Random) -> bool:
    """The primary and other machines lose power together, and boot at different times."""
    primary = holder_or_any(world, rng)
    others = [machine for machine in world.voters if machine is not primary]
    cycle_power(world, primary, _duration_ns(rng))
    for machine in rng.sample(others, rng.randint(1, len(others))):
        cycle_power(world, machine, down_ns(rng))
    return True


def promotion_disturbed(world: World, rng: Random) -> bool:
    """The next server that is asked to promote loses a process, its network or its power."""

    def watch() -> None:
        for server in world.servers:
            run = server.instance
            if run is not None and run.in_recovery and run.promotion_requested_ns is not None:
                world.later(rng.randrange(300 * MS), _disturb, world, server.machine, rng)
                return
        world.later(50 * MS, watch)

    watch()
    return True


def planned_restart(world: World, rng: Random) -> bool:
    """A step of `quorumdog postgresql restart`, which is often disturbed."""
    server = rng.choice(world.servers)
    if server.accepts_writes:
        server.machine.plan_work(PAUSE, None, rng.choice((1500, 2500, 10_000)))
    world.later(SECOND, server.machine.keeper.restart_server)
    if rng.random() < 0.6:
        world.later(rng.randrange(SECOND, 3 * SECOND), _disturb, world, victim(world, rng), rng)
    return True


def _disturb(world: World, machine: Any, rng: Random) -> None:
    network = world.network
    begin, end = rng.choice(
        (
            (machine.lose_power, machine.power_on),
            (machine.keeper.stop, machine.keeper.start),
            (machine.stop_service, machine.start_service),
            (lambda: network.isolate(machine.index), lambda: network.restore(machine.index)),
            (machine.crash_guardian, None),
            (machine.kill_node, None),
            (machine.postgres.kill, None),
        )
    )
    machine.postgres.trace(f"disturbed: {begin.__name__}")
    begin()
    if end is not None:
        world.later(_duration_ns(rng), end)


def fallback_disturbed(world: World, rng: Random) -> bool:
    """The standby is away. A node fails around the start or the end of the fallback."""
    if (standby := _standby(world, rng)) is None:
        return False
    away_ns, network = rng.randrange(2 * SECOND, 20 * SECOND), world.network
    standby.is_cut_off = True
    if rng.random() < 0.7:
        network.isolate(standby.machine.index)
        world.later(away_ns, network.restore, standby.machine.index)
    world.later(away_ns + rng.choice((0, 5 * SECOND)), setattr, standby, "is_cut_off", False)
    failure_ns = away_ns + rng.randrange(-2 * SECOND, 4 * SECOND)
    world.later(failure_ns, cycle_power, world, holder_or_any(world, rng), _duration_ns(rng))
    if rng.random() < 0.5:
        world.later(rng.randrange(away_ns), _disturb, world, rng.choice(world.voters), rng)
    return True


def witness_wiped(world: World, rng: Random) -> bool:
    """The witness boots without its keeper's state file."""
    (witness,) = (machine for machine in world.machines if not machine.has_server)
    cycle_power(world, witness, down_ns(rng))
    witness.keeper.stored = KeeperRecord()
    return True


FALLBACK_FAULTS: Final[dict[str, Fault]] = {
    "fallback disturbed": fallback_disturbed,
    "witness wiped": witness_wiped,
}
"""For `synchronous_fallback` with a witness."""
POSTGRES_FAULTS: Final[dict[str, Fault]] = {
    fault.__name__.replace("_", " "): fault
    for fault in (
        server_killed,
        backend_crash,
        server_stopped,
        postmaster_hangs,
        slow_replay,
        overload,
        slow_server,
        replication_cut,
        clients_idle,
        long_query,
        replay_paused,
        keeper_hangs,
        rack_outage,
        promotion_disturbed,
        data_disk_hangs,
        slow_data_disk,
        daemon_freezes,
        planned_restart,
        checkpointer_busy,
    )
}
